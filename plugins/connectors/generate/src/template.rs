//! JSON in which texts like `$sequence` and objects like `{$choice: [a, b]}` stand for values that change.

use jiff::Timestamp;
use serde_json::{Map, Value};

use crate::random::Random;

const KNOWN: &str = "use $sequence, $time, $time_ms, $uuid, {$sequence: FIRST}, {$integer: [1, 6]}, {$number: [0, 1]}, \
                     {$choice: [a, b]} or {$text: [PART, PART]}; write $$ for a dollar sign";

/// A number with its decimals has up to 15 digits, which floating point keeps.
const SCALED_MAX: f64 = 1e15;
const DECIMALS_MAX: u64 = 9;

pub(crate) enum Template {
    Fixed(Value),
    List(Vec<Self>),
    Object(Vec<(String, Self)>),
    Sequence {
        first: i64,
    },
    Time,
    TimeMs,
    Uuid,
    Integer {
        least: i64,
        greatest: i64,
    },
    /// The bounds are multiplied by `scale`, a power of ten.
    Number {
        least: i64,
        greatest: i64,
        scale: f64,
    },
    /// Each choice has the sum of the weights up to its own.
    Choice(Vec<(f64, Self)>),
    Text(Vec<Self>),
}

/// The inputs of one record.
pub(crate) struct Draw {
    pub(crate) index: u64,
    pub(crate) time: Timestamp,
    pub(crate) random: Random,
}

impl Template {
    /// Reads a template. `path` is its place in the configuration.
    pub(crate) fn new(json: &Value, path: &str) -> Result<Self, String> {
        match json {
            Value::String(text) if is_function(text) => match text.as_str() {
                "$sequence" => Ok(Self::Sequence { first: 1 }),
                "$time" => Ok(Self::Time),
                "$time_ms" => Ok(Self::TimeMs),
                "$uuid" => Ok(Self::Uuid),
                _ => Err(format!("`{path}` is {json}: {KNOWN}")),
            },
            Value::String(text) => Ok(Self::Fixed(unescaped(text).into())),
            Value::Array(elements) => Self::all(elements, path).map(Self::List),
            Value::Object(fields) => match fields.keys().find(|name| is_function(name)) {
                Some(name) => Self::function(name, fields, path),
                None => {
                    let field = |(name, json): (&String, _)| {
                        Ok((unescaped(name).to_owned(), Self::new(json, &format!("{path}.{name}"))?))
                    };
                    let mut fields = fields.iter().map(field).collect::<Result<Vec<_>, String>>()?;
                    // The fields draw their random numbers in this order.
                    fields.sort_by(|(name, _), (other, _)| name.cmp(other));
                    Ok(Self::Object(fields))
                }
            },
            _ => Ok(Self::Fixed(json.clone())),
        }
    }

    fn all(elements: &[Value], path: &str) -> Result<Vec<Self>, String> {
        elements.iter().enumerate().map(|(at, json)| Self::new(json, &format!("{path}.{at}"))).collect()
    }

    fn function(name: &str, fields: &Map<String, Value>, path: &str) -> Result<Self, String> {
        let list = fields[name].as_array().map_or(&[][..], Vec::as_slice);
        let (option, made, advice) = match name {
            "$sequence" => {
                ("", fields[name].as_i64().map(|first| Self::Sequence { first }), "write {$sequence: 1000}")
            }
            "$integer" => ("", Self::integer(list), "write {$integer: [LEAST, GREATEST]}"),
            "$number" => (
                "decimals",
                Self::number(list, fields.get("decimals")),
                "write {$number: [LEAST, GREATEST], decimals: 2}, with up to 9 decimals and 15 digits",
            ),
            "$choice" => (
                "weights",
                Self::choice(Self::all(list, path)?, fields.get("weights")),
                "write {$choice: [a, b]}, or {$choice: [a, b], weights: [9, 1]} with a weight for each",
            ),
            "$text" => {
                let parts = Some(Self::all(list, path)?).filter(|parts| !parts.is_empty());
                ("", parts.map(Self::Text), "write {$text: [user-, $sequence]}")
            }
            _ => ("", None, KNOWN),
        };
        let made = made.filter(|_| fields.keys().all(|key| key == name || key == option));
        made.ok_or_else(|| format!("`{path}` is {}: {advice}", Value::from(fields.clone())))
    }

    fn integer(bounds: &[Value]) -> Option<Self> {
        let [least, greatest] = bounds else { return None };
        let (least, greatest) = (least.as_i64()?, greatest.as_i64()?);
        (least <= greatest).then_some(Self::Integer { least, greatest })
    }

    fn number(bounds: &[Value], decimals: Option<&Value>) -> Option<Self> {
        let [least, greatest] = bounds else { return None };
        let decimals =
            decimals.map_or(Some(2), Value::as_u64).filter(|decimals| *decimals <= DECIMALS_MAX)?;
        let scale = 10_u64.pow(u32::try_from(decimals).ok()?) as f64;
        let (low, high) = (least.as_f64()?, greatest.as_f64()?);
        let scaled = |bound: f64| Some((bound * scale).round()).filter(|scaled| scaled.abs() <= SCALED_MAX);
        let (least, greatest) = (scaled(low)?, scaled(high)?);
        // A bound with more decimals may have been rounded outwards.
        let least = least as i64 + i64::from(least / scale < low);
        let greatest = greatest as i64 - i64::from(greatest / scale > high);
        (least <= greatest).then_some(Self::Number { least, greatest, scale })
    }

    fn choice(choices: Vec<Self>, weights: Option<&Value>) -> Option<Self> {
        let weight = |json: &Value| json.as_f64().filter(|weight| *weight >= 0.0);
        let mut sums: Vec<f64> = match weights {
            Some(weights) => weights.as_array()?.iter().map(weight).collect::<Option<_>>()?,
            None => vec![1.0; choices.len()],
        };
        let mut sum = 0.0;
        for weight in &mut sums {
            sum += *weight;
            *weight = sum;
        }
        (sums.len() == choices.len() && sum.is_normal())
            .then(|| Self::Choice(sums.into_iter().zip(choices).collect()))
    }

    pub(crate) fn make(&self, draw: &mut Draw) -> Value {
        match self {
            Self::Fixed(json) => json.clone(),
            Self::List(elements) => elements.iter().map(|element| element.make(draw)).collect(),
            Self::Object(fields) => {
                fields.iter().map(|(name, field)| (name.clone(), field.make(draw))).collect()
            }
            Self::Sequence { first } => first.wrapping_add_unsigned(draw.index).into(),
            Self::Time => format!("{:.3}", draw.time).into(),
            Self::TimeMs => draw.time.as_millisecond().into(),
            Self::Uuid => {
                let (high, low) = (draw.random.bits() & !0xf000 | 0x4000, draw.random.bits() >> 2 | 1 << 63);
                let hex = format!("{high:016x}{low:016x}");
                [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-").into()
            }
            Self::Integer { least, greatest } => draw.random.between(*least, *greatest).into(),
            Self::Number { least, greatest, scale } => {
                (draw.random.between(*least, *greatest) as f64 / scale).into()
            }
            Self::Choice(choices) => {
                let last = choices.len() - 1;
                let drawn = draw.random.fraction() * choices[last].0;
                choices[choices.partition_point(|(sum, _)| *sum <= drawn).min(last)].1.make(draw)
            }
            Self::Text(parts) => parts.iter().map(|part| text(part.make(draw))).collect::<String>().into(),
        }
    }
}

/// True for a dollar sign and a letter. So a price like `$5` is a plain text.
fn is_function(text: &str) -> bool {
    text.strip_prefix('$').is_some_and(|name| name.starts_with(|first: char| first.is_ascii_alphabetic()))
}

fn unescaped(text: &str) -> &str {
    text.strip_prefix('$').filter(|rest| rest.starts_with('$')).unwrap_or(text)
}

/// Returns a text without quotes, and other values as JSON.
pub(crate) fn text(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}
