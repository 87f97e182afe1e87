//! The pipeline's `config:`.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use millstream_sdk::ConfigSchema;
use millstream_sdk::schema::{Either, OneOrMany};
use millstream_sdk::window::{Period, Zone, configured_period as period, configured_time as time};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::totals::Kind;

/// Most entries of a top list.
const TOP_MAX: usize = 1000;

/// The keys are described on the crate's page.
#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The fields that make a group. `{first: 10, of: time}` takes the first 10 characters of a text, such as the day
    /// of a time. `[]` makes one group of all records. Default: the record's key.
    #[schema(Option<OneOrMany<Either<String, GroupByFields>>>)]
    by: Option<Value>,
    /// `1m` gives tumbling windows. `1d`, `1w` and `1mo`, or `day`, `week` and `month`, follow the calendar.
    /// `{hopping: 5m, every: 1m}` begins a window of five minutes each minute. `{session: 30s}` ends when a group has
    /// had no record for 30 s. Default: none, so totals run from the beginning.
    #[schema(Option<Either<String, WindowFields>>)]
    window: Option<Value>,
    /// The time zone in which windows begin, like `Asia/Tokyo` or `+09:00`. Default: `UTC`.
    zone: Option<Value>,
    /// The time for which a window stays open for late records. Default: `0s`.
    grace: Option<Value>,
    /// `close` writes one result when the window closes, and `change` writes a result for each record. Without a
    /// window, `batch` writes one for each group in a batch of events. Default: `close` with a window, otherwise `change`.
    emit: Option<Emit>,
    /// The handling of a record whose windows are all closed. It is counted as late. So is one that misses only some
    /// hopping windows, but it stays in the others. Default: `drop`.
    late: Option<Late>,
    /// `count` adds each update and delete like any other record. With `stop`, the totals are those of the table, or
    /// the stage stops. Default: `count` if `by` has the field `op`, otherwise `stop`.
    changes: Option<Changes>,
    /// The fields of the output, each with `count` or a function like `{sum: FIELD}`, `{percentile: 99, of: FIELD}` or
    /// `{top: 10, of: FIELD}`. Other functions are min, max, average, count, distinct, first and last. Required.
    #[serde(default)]
    #[schema(BTreeMap<String, Either<String, FunctionFields>>)]
    values: BTreeMap<String, Value>,
}

/// Decides when results are written.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Emit {
    Close,
    Change,
    Batch,
}

/// Decides what happens to records whose windows are closed.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Late {
    #[default]
    Drop,
    Reject,
}

/// Decides what happens to records that replace or remove an earlier one.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Changes {
    Stop,
    Count,
}

/// A checked configuration.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The fields of the group, or `None` for the record's key.
    pub(crate) by: Option<Vec<GroupBy>>,
    pub(crate) window: Option<WindowPlan>,
    pub(crate) emit: Emit,
    pub(crate) changes: Changes,
    pub(crate) values: BTreeMap<String, Function>,
}

/// A field of `by`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupBy {
    pub(crate) path: String,
    /// If it is set, only so many characters of a text count. The first 10 of a time are its day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) first: Option<NonZeroUsize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WindowPlan {
    pub(crate) span: Span,
    pub(crate) zone: Option<Zone>,
    pub(crate) grace: Duration,
    pub(crate) late: Late,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Span {
    /// Windows of a size, of which one begins so often.
    Hopping {
        size: Period,
        every: Period,
    },
    Session {
        gap: Duration,
    },
}

/// How a value is made. The texts are the paths of fields.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Function {
    Count,
    Average(String),
    /// The count, the sum, the minimum or the maximum of a field, or the number of its different values.
    Total(Kind, String),
    /// The first or the last value of a field.
    Edge(Kind, String, Nulls),
    Percentile(f64, String),
    /// The values of a field with the most records, or with the greatest sums of another field.
    Top {
        length: usize,
        of: String,
        sum: Option<String>,
    },
}

/// Decides whether a record without the field can be the first or the last one.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Nulls {
    #[default]
    Skip,
    Keep,
}

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct GroupByFields {
    first: NonZeroUsize,
    of: String,
}

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct WindowFields {
    tumbling: Option<Value>,
    hopping: Option<Value>,
    every: Option<Value>,
    session: Option<Value>,
}

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct FunctionFields {
    count: Option<String>,
    sum: Option<String>,
    min: Option<String>,
    max: Option<String>,
    average: Option<String>,
    percentile: Option<f64>,
    distinct: Option<String>,
    top: Option<usize>,
    first: Option<String>,
    last: Option<String>,
    nulls: Option<Nulls>,
    of: Option<String>,
}

impl Config {
    /// Returns the size of the windows, if one begins at each multiple of it.
    pub(crate) fn aligned_window_ms(&self) -> Option<u64> {
        const DAY_MS: u64 = 86_400_000;
        let size = time("window", self.window.as_ref().filter(|_| self.zone.is_none())?).ok()?;
        u64::try_from(size.as_millis()).ok().filter(|size| DAY_MS.checked_rem(*size) == Some(0))
    }

    pub(crate) fn check(self) -> Result<Plan, String> {
        let span = self.window.as_ref().map(span).transpose()?;
        let zone = self.zone.as_ref().map(zone).transpose()?;
        let window = match (span, &self.grace, self.late) {
            (Some(span), grace, late) => {
                let grace = grace.as_ref().map_or(Ok(Duration::ZERO), |grace| time("grace", grace))?;
                Some(WindowPlan { span, zone, grace, late: late.unwrap_or_default() })
            }
            (None, Some(_), _) => return Err("`grace` needs a `window`".to_owned()),
            (None, _, Some(_)) => return Err("`late` needs a `window`".to_owned()),
            (None, None, None) if zone.is_some() => return Err("`zone` needs a `window`".to_owned()),
            (None, None, None) => None,
        };
        let emit = match (self.emit, &window) {
            (Some(Emit::Close), None) => {
                return Err("`emit` is close, but there is no `window` that closes: use change".to_owned());
            }
            (Some(Emit::Batch), Some(_)) => {
                return Err(
                    "`emit` is batch, which is for totals without a `window`: use close or change".to_owned()
                );
            }
            (emit, window) => emit.unwrap_or(if window.is_some() { Emit::Close } else { Emit::Change }),
        };
        if self.values.is_empty() {
            return Err("there are no `values`: name one, like {requests: count}".to_owned());
        }
        let values = self.values.into_iter().map(|(name, value)| {
            let function = function(&value).map_err(|error| format!("`values`, {name:?}: {error}"))?;
            Ok((name, function))
        });
        let values: BTreeMap<_, _> = values.collect::<Result<_, String>>()?;
        let by = self.by.as_ref().map(groups).transpose()?;
        let mut names: Vec<&str> = if window.is_some() { vec!["start", "end"] } else { Vec::new() };
        for name in by.iter().flatten().map(|field| &field.path).chain(values.keys()) {
            if names.contains(&name.as_str()) {
                return Err(format!(
                    "the output would have two fields {name:?}: name it once in `by`, or use another name in `values`"
                ));
            }
            names.push(name);
        }
        let is_by_operation = by.iter().flatten().any(|field| matches!(&*field.path, "op" | "payload.op"));
        let changes = self.changes.unwrap_or(if is_by_operation { Changes::Count } else { Changes::Stop });
        Ok(Plan { by, window, emit, changes, values })
    }
}

impl Function {
    /// Returns the paths of the fields that it reads.
    pub(crate) fn paths(&self) -> Vec<&str> {
        match self {
            Self::Count => Vec::new(),
            Self::Top { of, sum, .. } => [of].into_iter().chain(sum).map(String::as_str).collect(),
            Self::Total(_, path)
            | Self::Average(path)
            | Self::Percentile(_, path)
            | Self::Edge(_, path, _) => vec![path],
        }
    }
}

/// Reads one field, or a list.
fn groups(value: &Value) -> Result<Vec<GroupBy>, String> {
    let fields: Option<Vec<GroupBy>> = match value {
        Value::Array(fields) => fields.iter().map(group).collect(),
        field => group(field).map(|field| vec![field]),
    };
    fields.ok_or_else(|| {
        format!("`by` is {value}: use a list of fields, like [status] or [{{first: 10, of: time}}]")
    })
}

fn group(value: &Value) -> Option<GroupBy> {
    if let Value::String(path) = value {
        return Some(GroupBy { path: path.clone(), first: None });
    }
    let GroupByFields { first, of } = GroupByFields::deserialize(value).ok()?;
    Some(GroupBy { path: of, first: Some(first) })
}

fn span(value: &Value) -> Result<Span, String> {
    if !value.is_object() {
        let size = period("window", value)?;
        return Ok(Span::Hopping { size, every: size });
    }
    let fields = WindowFields::deserialize(value).map_err(|error| format!("`window`: {error}"))?;
    match fields {
        WindowFields { tumbling: Some(size), hopping: None, every: None, session: None } => {
            let size = period("tumbling", &size)?;
            Ok(Span::Hopping { size, every: size })
        }
        WindowFields { tumbling: None, hopping: Some(size), every: Some(every), session: None } => {
            Ok(Span::Hopping { size: period("hopping", &size)?, every: period("every", &every)? })
        }
        WindowFields { tumbling: None, hopping: None, every: None, session: Some(gap) } => {
            Ok(Span::Session { gap: time("session", &gap)? })
        }
        _ => Err(format!("`window` is {value}: use 1m, {{hopping: 5m, every: 1m}} or {{session: 30s}}")),
    }
}

fn zone(value: &Value) -> Result<Zone, String> {
    let advice = "use a name like Asia/Tokyo, or an offset in quotes like \"+09:00\"";
    let text = value.as_str().ok_or_else(|| format!("`zone` is {value}: {advice}"))?;
    Zone::parse(text).map_err(|error| format!("`zone`: {error}"))
}

fn function(value: &Value) -> Result<Function, String> {
    const ADVICE: &str = "use count, or one of {sum: FIELD}, {min: FIELD}, {max: FIELD}, {average: FIELD}, \
                          {count: FIELD}, {percentile: 99, of: FIELD}, {distinct: FIELD}, {top: 10, of: FIELD}, \
                          {first: FIELD} and {last: FIELD}";
    match value {
        Value::String(name) if name == "count" => return Ok(Function::Count),
        Value::Object(_) => {}
        _ => return Err(format!("it is {value}: {ADVICE}")),
    }
    let mut fields = FunctionFields::deserialize(value).map_err(|error| error.to_string())?;
    if fields.nulls.is_some() && fields.first.is_none() && fields.last.is_none() {
        return Err("`nulls` needs `first` or `last`".to_owned());
    }
    let top = fields.top.map(|length| match fields.of.take() {
        Some(of) if (1..=TOP_MAX).contains(&length) => {
            Ok(Function::Top { length, of, sum: fields.sum.take() })
        }
        Some(_) => Err(format!("`top` is {length}: use 1 to {TOP_MAX}")),
        None => Err("a top list needs a field: write it like {top: 10, of: FIELD}".to_owned()),
    });
    let percentile = match (fields.percentile, fields.of) {
        (Some(percent), Some(field)) if (0.0..=100.0).contains(&percent) => {
            Some(Function::Percentile(percent, field))
        }
        (Some(percent), Some(_)) => return Err(format!("`percentile` is {percent}: use 0 to 100")),
        (None, None) => None,
        _ => return Err("a percentile needs a field: write it like {percentile: 99, of: FIELD}".to_owned()),
    };
    let functions = [
        fields.count.map(|path| Function::Total(Kind::Count, path)),
        fields.sum.map(|path| Function::Total(Kind::Sum, path)),
        fields.min.map(|path| Function::Total(Kind::Min, path)),
        fields.max.map(|path| Function::Total(Kind::Max, path)),
        fields.average.map(Function::Average),
        percentile,
        fields.distinct.map(|path| Function::Total(Kind::Distinct, path)),
        top.transpose()?,
        fields.first.map(|path| Function::Edge(Kind::First, path, fields.nulls.unwrap_or_default())),
        fields.last.map(|path| Function::Edge(Kind::Last, path, fields.nulls.unwrap_or_default())),
    ];
    let mut functions = functions.into_iter().flatten();
    match (functions.next(), functions.next()) {
        (Some(function), None) => Ok(function),
        _ => Err(format!("it is {value}: {ADVICE}")),
    }
}
