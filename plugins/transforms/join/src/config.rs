//! The pipeline's `config:`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use millstream_sdk::schema::{Either, OneOrMany};
use millstream_sdk::window::configured_time;
use millstream_sdk::{ConfigSchema, Error, Record, Result, metrics};
use record_identity::By;
use serde::Deserialize;
use serde_json::Value;

use crate::LATE_RECORDS;
use crate::json::Json;

/// The slices of time in a record's wait. With fewer of them, expired records stay on disk longer.
const SLICES: i64 = 8;

#[derive(Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The two topics, or {NAME: TOPIC, NAME: TOPIC} with names for the output.
    #[schema(Either<Vec<String>, BTreeMap<String, String>>)]
    topics: Value,
    /// The longest time between two records that belong together, like 10m. Without it, two tables are joined.
    #[schema(Option<String>)]
    within: Option<Value>,
    /// For tables: {NAME: FIELD}, the foreign key with which the rows of one refer to the other. It can be a list.
    /// Default: the keys are joined.
    by: Option<BTreeMap<String, By>>,
    /// The name whose records are versions of rows. Each record of the other topic gets the version of its time.
    as_of: Option<String>,
    /// The time by which a record may be out of order in the partition that its producer wrote. Default: `0s`.
    #[schema(Option<String>)]
    grace: Option<Value>,
    /// The names whose records are also written without a partner, with null in its place. One name makes a left join,
    /// and both make an outer join.
    #[schema(Option<OneOrMany<String>>)]
    unmatched: Option<Value>,
    /// The handling of a record that may have missed a partner. `join` pairs it with the partners that still wait.
    /// Default: `join`.
    #[serde(default)]
    late: Late,
}

/// Decides what happens to a record that may have missed a partner.
#[derive(Clone, Copy, Debug, Default, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Late {
    /// It is joined with the partners that are left.
    #[default]
    Join,
    Drop,
    Reject,
}

#[derive(Clone, Debug)]
pub(crate) enum Mode {
    Window,
    AsOf,
    /// `by` is empty for a join by the keys of both.
    Tables {
        by: Vec<String>,
    },
}

/// A checked configuration.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) sides: [Side; 2],
    pub(crate) mode: Mode,
    /// The side whose records look up those of the other.
    pub(crate) main: usize,
    /// The longest time between two records that belong together.
    pub(crate) within_ms: i64,
    /// The time after which a record no longer waits for another one.
    pub(crate) wait_ms: i64,
    pub(crate) late: Late,
}

/// One of the two topics.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Side {
    pub(crate) topic: String,
    /// The name of its values in the output, as JSON.
    pub(crate) name: String,
    /// True if its records are also written without a partner.
    pub(crate) writes_unmatched: bool,
}

impl Config {
    pub(crate) fn check(&self) -> Result<Plan, String> {
        let [first, second] = topics(&self.topics)?;
        if first.1 == second.1 {
            return Err(format!("`topics` names {:?} twice: a join needs two topics", first.1));
        }
        let unmatched = self.unmatched.as_ref().map_or(Ok(Vec::new()), |value| {
            let names = By::deserialize(value).map(By::paths);
            names.map_err(|_| format!("`unmatched` is {value}: use names of `topics`, like [orders]"))
        })?;
        if let Some(unknown) = unmatched.iter().find(|name| **name != first.0 && **name != second.0) {
            let (first, second) = (&first.0, &second.0);
            return Err(format!("`unmatched` names {unknown:?}: use {first:?}, {second:?} or both"));
        }
        let (mode, main) = self.mode([&first, &second], &unmatched)?;
        let side = |(name, topic): (String, String)| Side {
            topic,
            writes_unmatched: unmatched.contains(&name),
            name: Value::from(name).to_string(),
        };
        let within_ms = self.within.as_ref().map_or(Ok(0), |within| time("within", within))?;
        let grace_ms = self.grace.as_ref().map_or(Ok(0), |grace| time("grace", grace))?;
        Ok(Plan {
            sides: [side(first), side(second)],
            within_ms,
            wait_ms: within_ms.saturating_add(grace_ms),
            late: self.late,
            mode,
            main,
        })
    }

    fn mode(&self, sides: [&(String, String); 2], unmatched: &[String]) -> Result<(Mode, usize), String> {
        let side_of = |key: &str, name: &String| {
            let side = sides.iter().position(|side| side.0 == *name);
            side.ok_or_else(|| format!("`{key}` names {name:?}: use {:?} or {:?}", sides[0].0, sides[1].0))
        };
        self.by.iter().flatten().try_for_each(|(name, _)| side_of("by", name).map(drop))?;
        let by: Vec<_> = self
            .by
            .iter()
            .flatten()
            .map(|(name, by)| (name, by.clone().paths()))
            .filter(|(_, by)| *by != ["$key"])
            .collect();
        let (mode, main) = match (&self.within, &self.as_of, &by[..]) {
            (Some(_), None, []) => return Ok((Mode::Window, 0)),
            (None, Some(name), []) => (Mode::AsOf, 1 - side_of("as_of", name)?),
            (Some(_), Some(_), _) => {
                return Err("`within` and `as_of` are two kinds of join: delete one".into());
            }
            (None, None, _) if self.grace.is_some() => return Err("`grace` needs `within` or `as_of`".into()),
            (None, None, []) => return Ok((Mode::Tables { by: Vec::new() }, 0)),
            (None, None, [(name, by)]) if !by.is_empty() => {
                (Mode::Tables { by: by.clone() }, side_of("by", name)?)
            }
            (None, None, _) => {
                return Err("`by` must name fields of one table, like {order: customer_id}".into());
            }
            _ => return Err("with `within` or `as_of`, move `by` from `config` to the stage".into()),
        };
        if unmatched.contains(&sides[1 - main].0) {
            return Err(format!("with `by` or `as_of`, `unmatched` can only be {:?}", sides[main].0));
        }
        Ok((mode, main))
    }
}

impl Plan {
    pub(crate) fn side_of(&self, topic: &str) -> Option<usize> {
        self.sides.iter().position(|side| side.topic == topic)
    }

    pub(crate) fn writes_unmatched(&self, topic: &str) -> bool {
        self.sides.iter().any(|side| side.writes_unmatched && side.topic == topic)
    }

    /// Returns the length of a slice of time, whose records can share a page.
    pub(crate) fn slice_ms(&self) -> i64 {
        (self.wait_ms / SLICES).max(1)
    }

    pub(crate) fn side_of_record(&self, record: &Record<'_>) -> Result<usize> {
        let topic = record.topic();
        self.side_of(topic)
            .ok_or_else(|| Error::stop(format!("the stage reads {topic:?}, which is not in `topics`")))
    }

    /// Returns the side of a record that needs a timestamp.
    pub(crate) fn side_of_timed(&self, record: &Record<'_>) -> Result<usize> {
        let side = self.side_of_record(record)?;
        if record.timestamp() < 0 {
            return Err(Error::reject("it has no timestamp, so it can't be joined"));
        }
        Ok(side)
    }

    /// Counts a late record with this timestamp. Returns false if it is dropped.
    pub(crate) fn takes_late(&self, at: i64) -> Result<bool> {
        metrics::counter(LATE_RECORDS, 1)?;
        match self.late {
            Late::Join => Ok(true),
            Late::Drop => Ok(false),
            Late::Reject => Err(Error::reject(format!(
                "it is late: the join window of its time {at} has closed; a longer `grace` keeps it open"
            ))),
        }
    }

    /// Returns the timestamps of the records that belong to one with the timestamp `at`.
    pub(crate) fn partner_times(&self, at: i64) -> RangeInclusive<i64> {
        at.saturating_sub(self.within_ms)..=at.saturating_add(self.within_ms)
    }

    /// Returns the first time at which a record no longer waits.
    pub(crate) fn end_of_wait(&self, at: i64) -> i64 {
        at.saturating_add(self.wait_ms).saturating_add(1)
    }

    /// Returns the value of an output. `side` is the topic of `value`, and `partner` is from the other one.
    pub(crate) fn output(&self, side: usize, value: &Json, partner: Option<&Json>) -> Vec<u8> {
        self.pair(side, value.text().as_bytes(), partner.map_or("null", Json::text).as_bytes())
    }

    /// The same as [`Self::output`], for the bytes of JSON.
    pub(crate) fn pair(&self, side: usize, value: &[u8], partner: &[u8]) -> Vec<u8> {
        let [first, second] = if side == 0 { [value, partner] } else { [partner, value] };
        let [first_name, second_name] = self.sides.each_ref().map(|side| side.name.as_bytes());
        [b"{", first_name, b":", first, b",", second_name, b":", second, b"}"].concat()
    }
}

/// Reads two topics with their names in the output.
fn topics(value: &Value) -> Result<[(String, String); 2], String> {
    let pair = |name: &str, topic: &Value| Some((name.to_owned(), topic.as_str()?.to_owned()));
    let topics: Option<Vec<(String, String)>> = match value {
        Value::Array(topics) => topics.iter().map(|topic| pair(topic.as_str()?, topic)).collect(),
        Value::Object(topics) => topics.iter().map(|(name, topic)| pair(name, topic)).collect(),
        _ => None,
    };
    topics.and_then(|topics| topics.try_into().ok()).ok_or_else(|| {
        format!("`topics` is {value}: use two topics, like [orders, payments] or {{order: orders, payment: payments}}")
    })
}

/// Reads a time in milliseconds.
fn time(name: &str, value: &Value) -> Result<i64, String> {
    Ok(i64::try_from(configured_time(name, value)?.as_millis()).unwrap_or(i64::MAX))
}
