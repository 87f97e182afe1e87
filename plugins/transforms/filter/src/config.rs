//! The pipeline's `config:`.

use std::cmp::Ordering;

use millstream_sdk::{ConfigSchema, FieldPath, JsonFields};
use regex_lite::Regex;
use serde::Deserialize;
use serde_json::Value;

use crate::Subject;
use crate::condition::{Condition, Limit};

/// The keys are described on the crate's page.
#[derive(Clone, Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The header that is compared, in the place of a field.
    header: Option<String>,
    /// The field that is compared: a dotted path, or a JSON pointer.
    pub(crate) field: Option<String>,
    /// The handling of records that match. The opposite happens to the others. Default: `keep`.
    #[serde(default)]
    pub(crate) action: Action,
    /// Matches this value, which may be null.
    #[serde(default, deserialize_with = "present")]
    equals: Option<Value>,
    /// Matches any other value, and a field that is missing.
    #[serde(default, deserialize_with = "present")]
    not_equals: Option<Value>,
    /// Matches each value of this list.
    #[serde(rename = "in")]
    one_of: Option<Vec<Value>>,
    /// Matches text that begins with this.
    starts_with: Option<String>,
    /// The same as starts_with: it takes no pattern. `validate` and `apply` warn if it looks like one.
    pub(crate) matches: Option<String>,
    /// Matches text in which this regular expression is found. `^` and `$` anchor it.
    regex: Option<String>,
    /// `true` matches a field that is there, `false` one that is missing.
    exists: Option<bool>,
    /// Matches greater numbers.
    gt: Option<Value>,
    /// Matches this number and greater ones.
    gte: Option<Value>,
    /// Matches smaller numbers.
    lt: Option<Value>,
    /// Matches this number and smaller ones.
    lte: Option<Value>,
}

/// Decides what happens to a record that matches. The opposite happens to all others.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Action {
    #[default]
    Keep,
    Drop,
}

/// The fields in an envelope's `source`. An ordinary row may have an object of that name, too.
const SOURCE_FIELDS: &str = "change_lsn collection commit_lsn commit_scn connector db event_serial_no file gtid index \
    keyspace lsid lsn name ord pos query row row_id rs schema scn sequence server_id shard snapshot table thread ts_ms ts_ns \
    ts_us txId txnNumber user_name version vgtid xmin";

impl Config {
    /// Returns true if it looks at the kind or the origin of a captured change, and not at the row as it is now.
    pub(crate) fn selects_changes(&self) -> bool {
        let mut steps = self.field.iter().flat_map(|path| path.split(['.', '/']));
        let first = steps.find(|step| !matches!(*step, "" | "payload"));
        match (first, steps.next()) {
            (Some("op" | "__op" | "before"), _) | (Some("after"), None) => true,
            (Some("source"), Some(name)) => SOURCE_FIELDS.split(' ').any(|known| known == name),
            _ => self.header.as_deref() == Some(millstream_sdk::description::CHANGE_HEADER),
        }
    }

    /// Returns the subject as a warning names it.
    pub(crate) fn subject_name(&self) -> String {
        match &self.header {
            Some(name) => format!("the header {name:?}"),
            None => format!("the field {:?}", self.field.as_deref().unwrap_or_default()),
        }
    }

    pub(crate) fn check(&self) -> Result<(Subject, Vec<Condition>), String> {
        let subject = match (&self.header, &self.field) {
            (Some(name), None) => Subject::Header(name.clone()),
            (None, Some(path)) => {
                let mut field = JsonFields::default();
                let path = FieldPath::new(path).map_err(|error| format!("`field`: {error}"))?;
                field.add_path(path.clone());
                Subject::Field(field, path)
            }
            (Some(_), Some(_)) => {
                return Err("both `header` and `field` are given: use one of them".to_owned());
            }
            (None, None) => return Err("neither `header` nor `field` is given: use one of them".to_owned()),
        };
        let conditions: Vec<_> = [
            self.equals.clone().map(Condition::Equals),
            self.not_equals.clone().map(Condition::NotEquals),
            self.one_of.clone().map(Condition::In),
            self.starts_with.clone().map(Condition::StartsWith),
            self.matches.clone().map(Condition::StartsWith),
            self.regex.as_deref().map(regex).transpose()?.map(Condition::Regex),
            self.exists.map(Condition::Exists),
            limit("gt", self.gt.as_ref(), Ordering::is_gt)?,
            limit("gte", self.gte.as_ref(), Ordering::is_ge)?,
            limit("lt", self.lt.as_ref(), Ordering::is_lt)?,
            limit("lte", self.lte.as_ref(), Ordering::is_le)?,
        ]
        .into_iter()
        .flatten()
        .collect();
        if conditions.is_empty() {
            return Err(
                "there is no condition: use equals, not_equals, in, starts_with, regex, exists, gt, gte, lt or lte"
                    .to_owned(),
            );
        }
        let values = self.equals.iter().chain(&self.not_equals).chain(self.one_of.iter().flatten());
        match values.into_iter().find(|value| value.is_array() || value.is_object()) {
            Some(value) => {
                Err(format!("can't compare with {value}: use text, a number, true, false or null"))
            }
            None => Ok((subject, conditions)),
        }
    }
}

fn regex(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern)
        .map_err(|error| format!("`regex` is {pattern:?}, which is not a valid regular expression: {error}"))
}

/// Reads the number of `gt` and the like, which may be in quotes.
fn limit(name: &str, value: Option<&Value>, test: fn(Ordering) -> bool) -> Result<Option<Condition>, String> {
    let Some(value) = value else { return Ok(None) };
    let limit = Limit::of(value).ok_or_else(|| format!("`{name}` is {value}: use a number"))?;
    Ok(Some(Condition::Compare(limit, test)))
}

/// Returns `Some` for a null in the configuration, for which an `Option` would be `None`.
fn present<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}
