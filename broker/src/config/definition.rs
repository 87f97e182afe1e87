//! The definition of one key, and the check of a value against it.

use std::fmt;

use millstream_units::{UnitError, in_unit_of_key};

use super::listener_settings::InvalidPlainUsers;
use super::value::ConfigValue;

/// A row of the table.
#[derive(Debug)]
pub struct ConfigDef {
    /// Kafka's name, or Millstream's own if Kafka has none.
    pub name: &'static str,
    pub config_type: ConfigType,
    /// The default as text; `None` is Kafka's null.
    pub default: Option<&'static str>,
    pub valid: Valid,
    pub effect: Effect,
    /// The broker keys that a topic key falls back to, the strongest first.
    pub synonyms: &'static [Synonym],
    pub doc: &'static str,
    /// Checks that the text can be read as the key's Rust type.
    pub(super) parses: fn(&str) -> Result<(), InvalidValue>,
}

/// Kafka's `ConfigDef.Type`; the numbers are DescribeConfigs' (KIP-569).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigType {
    Boolean = 1,
    String = 2,
    Int = 3,
    Short = 4,
    Long = 5,
    Double = 6,
    List = 7,
}

impl fmt::Display for ConfigType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Boolean => "boolean",
            Self::String => "string",
            Self::Int => "int",
            Self::Short => "short",
            Self::Long => "long",
            Self::Double => "double",
            Self::List => "list",
        })
    }
}

/// The effect of a key on the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Served,
    /// Stored, checked and reported, so that Kafka's tools work, but nothing reads it.
    Accepted,
}

/// The valid values, beyond the type.
#[derive(Debug, Clone, Copy)]
pub enum Valid {
    Any,
    AtLeast(i64),
    Between(i64, i64),
    Ratio,
    OneOf(&'static [&'static str]),
    /// Each element of a list.
    EachOf(&'static [&'static str]),
    /// `*`, or `partition:broker` pairs.
    ThrottledReplicas,
}

/// A broker key that a topic key falls back to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Synonym {
    pub name: &'static str,
    pub unit: Unit,
}

/// The unit of a synonym, compared with the topic key's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Same,
    /// The topic key counts milliseconds.
    Minutes,
    Hours,
}

impl Unit {
    /// Converts the synonym's text to the topic key's unit. A negative number means no limit in both.
    pub fn convert(self, text: &str) -> String {
        let factor = match self {
            Self::Same => return text.to_owned(),
            Self::Minutes => 60_000,
            Self::Hours => 3_600_000,
        };
        match text.trim().parse::<i64>() {
            Ok(n) if n >= 0 => n.saturating_mul(factor).to_string(),
            _ => text.to_owned(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error(transparent)]
    PlainUsers(#[from] InvalidPlainUsers),
    #[error("unknown key {name:?}{}", did_you_mean(.nearest))]
    Unknown { name: String, nearest: Option<&'static str> },
    #[error("invalid value {value:?} for configuration {name}: {reason}")]
    Invalid { name: &'static str, value: String, reason: InvalidValue },
    /// A broker key that can't change while the broker runs.
    #[error(
        "{name} can't be set while the broker runs: set it in the broker's configuration, and restart the broker"
    )]
    ReadOnly { name: String },
    /// A key of topics, or a key in minutes or hours, among the defaults of topics.
    #[error("{name} can't be set for all brokers while they run: set {instead} instead")]
    OtherKey { name: String, instead: &'static str },
    #[error("{name} is a key of Apache Kafka that Millstream does not use")]
    Unused { name: String },
    #[error(
        "{name} can't be set for one broker, because a topic must follow the same rules on all of them: set it for all \
         brokers (--entity-default), or for the topic"
    )]
    OfOneBroker { name: String },
    #[error("{what} need cluster level {level}: {remedy}")]
    Level { what: &'static str, level: i32, remedy: String },
    #[error("{0} groups have a configuration already: delete the keys of groups that are no longer used")]
    TooManyGroups(usize),
    /// A group's value that is outside the bounds in the broker's configuration.
    #[error("{name} must be from {min} to {max}: the brokers' {min_key} and {max_key} set these bounds")]
    OutOfBounds { name: &'static str, min: i32, max: i32, min_key: &'static str, max_key: &'static str },
    /// Each value is valid, but not together with the other one.
    #[error("{name} is {value:?}, which {conflict}")]
    Conflict { name: &'static str, value: String, conflict: &'static str },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    #[error("not a number of type {0}")]
    NotANumber(ConfigType),
    #[error(transparent)]
    Unit(UnitError),
    #[error("expected true or false")]
    NotABoolean,
    #[error("the value must be at least {0}")]
    TooSmall(i64),
    #[error("the value must be no more than {0}")]
    TooLarge(i64),
    #[error("the value must lie between 0 and 1")]
    NotARatio,
    #[error("expected one of {}", .0.join(", "))]
    NotOneOf(&'static [&'static str]),
    #[error("an entry of the list is empty")]
    EmptyEntry,
    #[error("{0:?} is listed twice")]
    Duplicate(String),
    #[error("expected * or partition:broker pairs")]
    NotThrottledReplicas,
    #[error("expected PLAINTEXT://host:port")]
    NotAListener,
    #[error("expected name:protocol pairs")]
    NotAListenerProtocol,
    #[error("unknown security protocol {0:?}; valid are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL")]
    SecurityProtocol(String),
    #[error("expected host:port")]
    NotAnAddress,
}

fn did_you_mean(nearest: &Option<&'static str>) -> String {
    nearest.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default()
}

impl ConfigDef {
    /// Checks a value of a file or the environment, which may be a time like `30s` or a size like `50MiB`. Replaces such
    /// a value by its number, because Kafka's clients expect numbers from DescribeConfigs.
    pub(super) fn convert_and_validate(&self, text: &mut String) -> Result<(), ConfigError> {
        let invalid = |reason| ConfigError::Invalid { name: self.name, value: text.clone(), reason };
        if matches!(self.config_type, ConfigType::Int | ConfigType::Long)
            && let Some(number) =
                in_unit_of_key(self.name, text).map_err(InvalidValue::Unit).map_err(invalid)?
        {
            *text = number.to_string();
        }
        self.validate(text)
    }

    /// Checks the type first, then the range.
    pub fn validate(&self, text: &str) -> Result<(), ConfigError> {
        (self.parses)(text)
            .and_then(|()| self.valid.check(text.trim()))
            .map_err(|reason| ConfigError::Invalid { name: self.name, value: text.to_owned(), reason })
    }
}

impl Valid {
    fn check(self, text: &str) -> Result<(), InvalidValue> {
        match self {
            Self::Any => Ok(()),
            Self::AtLeast(min) => at_least(text, min),
            Self::Between(min, max) => {
                at_least(text, min)?;
                if i64::parse(text)? > max { Err(InvalidValue::TooLarge(max)) } else { Ok(()) }
            }
            Self::Ratio => {
                if (0.0..=1.0).contains(&f64::parse(text)?) {
                    Ok(())
                } else {
                    Err(InvalidValue::NotARatio)
                }
            }
            Self::OneOf(allowed) => one_of(text, allowed),
            Self::EachOf(allowed) => {
                Vec::<String>::parse(text)?.iter().try_for_each(|entry| one_of(entry, allowed))
            }
            Self::ThrottledReplicas => throttled_replicas(text),
        }
    }
}

fn at_least(text: &str, min: i64) -> Result<(), InvalidValue> {
    if i64::parse(text)? < min { Err(InvalidValue::TooSmall(min)) } else { Ok(()) }
}

fn one_of(text: &str, allowed: &'static [&'static str]) -> Result<(), InvalidValue> {
    if allowed.contains(&text) { Ok(()) } else { Err(InvalidValue::NotOneOf(allowed)) }
}

fn throttled_replicas(text: &str) -> Result<(), InvalidValue> {
    let pair = |entry: &String| {
        let (partition, broker) = entry.split_once(':')?;
        partition.parse::<u32>().ok()?;
        broker.parse::<u32>().ok()
    };
    if text == "*" || Vec::<String>::parse(text)?.iter().all(|entry| pair(entry).is_some()) {
        Ok(())
    } else {
        Err(InvalidValue::NotThrottledReplicas)
    }
}

/// A longer name is not a typing error, and a comparison would take long: its time grows with the lengths of both
/// names.
const TYPO_BYTES_MAX: usize = 64;

/// Returns the known name closest to `name`, if it is close enough for a typing error.
pub(super) fn nearest(name: &str, known: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    let allowed = (name.len() / 4).clamp(1, 6);
    if name.len() > TYPO_BYTES_MAX {
        return None;
    }
    known
        .map(|candidate| (strsim::levenshtein(name, candidate), candidate))
        .filter(|(distance, _)| *distance <= allowed)
        .min()
        .map(|(_, candidate)| candidate)
}
