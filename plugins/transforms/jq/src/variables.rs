//! The variables that a program starts with: the parts of the record, and `args`.

use std::collections::BTreeMap;

use millstream_sdk::{Header, Number, Record};

use crate::mode;
use crate::value::{Member, Text, Value};

pub(crate) enum Variable {
    OfRecord(fn(&Record<'_>) -> Result<Value, String>),
    Constant(Value),
}

const OF_RECORD: [(&str, Variable); 6] = [
    ("$key", Variable::OfRecord(key)),
    ("$headers", Variable::OfRecord(|record| Ok(Value::object(record.headers().map(header).collect())))),
    ("$topic", Variable::OfRecord(|record| Ok(record.topic().into()))),
    ("$partition", Variable::OfRecord(|record| Ok(i64::from(record.partition()).into()))),
    ("$offset", Variable::OfRecord(|record| Ok(record.offset().into()))),
    ("$time", Variable::OfRecord(|record| Ok(record.timestamp().into()))),
];

/// Returns all variables, each with its name.
pub(crate) fn all(args: &BTreeMap<String, serde_json::Value>) -> Result<Vec<(String, Variable)>, String> {
    let mut all: Vec<_> = OF_RECORD.into_iter().map(|(name, variable)| (name.to_owned(), variable)).collect();
    let mut named = Vec::new();
    for (name, value) in args {
        let variable = format!("${name}");
        if name.starts_with('$') {
            return Err(format!("`args` has {name}: write the name without $"));
        }
        if name == "ARGS" || all.iter().any(|(other, _)| *other == variable) {
            return Err(format!(
                "`args` has {name}, but every program has {variable} already: choose another name"
            ));
        }
        if mode::is_exact() && may_be_rounded(value) {
            return Err(format!(
                "{name} of `args` has a number of more than 15 digits, which may have been rounded: put the number \
                 in quotes, and read it with `tonumber`"
            ));
        }
        let value = Value::parse(&value.to_string())?;
        named.push((Text::from(name.as_str()), value.clone()));
        all.push((variable, Variable::Constant(value)));
    }
    let args = Value::object_of([("positional", Value::array(Vec::new())), ("named", Value::object(named))]);
    all.push(("$ARGS".to_owned(), Variable::Constant(args)));
    Ok(all)
}

/// The configuration holds numbers as floating point numbers, unless they are integers of 64 bits.
fn may_be_rounded(value: &serde_json::Value) -> bool {
    let is_long = |number: Number<'_>| number.significant().digit_count() > f64::DIGITS as usize;
    match value {
        serde_json::Value::Array(elements) => elements.iter().any(may_be_rounded),
        serde_json::Value::Object(members) => members.values().any(may_be_rounded),
        _ => value.is_f64() && Number::parse(&value.to_string()).is_some_and(is_long),
    }
}

impl Variable {
    pub(crate) fn value(&self, record: &Record<'_>) -> Result<Value, String> {
        match self {
            Self::OfRecord(read) => read(record),
            Self::Constant(value) => Ok(value.clone()),
        }
    }
}

/// With U+FFFD in the place of other bytes, different keys could become equal.
fn key(record: &Record<'_>) -> Result<Value, String> {
    let key = record.key().map(std::str::from_utf8).transpose();
    Ok(key.map_err(|_| "the key is not UTF-8, so it can't be $key: use a field of the value")?.into())
}

/// Bytes that are not UTF-8 become U+FFFD, so that one binary header does not make the others unreadable.
pub(crate) fn header(header: Header<'_>) -> Member {
    let value = header.value.map(String::from_utf8_lossy);
    (String::from_utf8_lossy(header.key).as_ref().into(), value.as_deref().into())
}
