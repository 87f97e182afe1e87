//! The structured data of RFC 5424: `[origin ip="10.0.0.1"][meta sequenceId="7"]`.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// Returns a JSON object with an object for each element, and the message behind them. A parameter that is there several
/// times is a list.
pub(super) fn parse(mut rest: &str) -> Option<(String, &str)> {
    let mut elements: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    while let Some(element) = rest.strip_prefix('[') {
        let (id, mut after) = element.split_at(element.find([' ', ']']).filter(|end| *end > 0)?);
        let parameters = elements.entry(id).or_default();
        rest = loop {
            after = after.trim_start_matches(' ');
            if let Some(behind) = after.strip_prefix(']') {
                break behind;
            }
            let (name, quoted) = after.split_once("=\"").filter(|(name, _)| !name.contains([' ', ']']))?;
            let (text, behind) = in_quotes(quoted)?;
            after = behind;
            match parameters.entry(name).or_insert(Value::Null) {
                Value::Array(texts) => texts.push(text.into()),
                none @ Value::Null => *none = text.into(),
                first => *first = Value::Array(vec![first.take(), text.into()]),
            }
        };
    }
    let json = serde_json::to_string(&elements).ok().filter(|_| !elements.is_empty())?;
    Some((json, rest.strip_prefix(' ').unwrap_or(rest)))
}

/// Reads a text up to its closing quote. Returns it, and the rest behind the quote.
fn in_quotes(inner: &str) -> Option<(String, &str)> {
    let (mut text, mut characters) = (String::new(), inner.chars());
    loop {
        match characters.next()? {
            '"' => return Some((text, characters.as_str())),
            '\\' if characters.as_str().starts_with(['"', '\\', ']']) => text.extend(characters.next()),
            other => text.push(other),
        }
    }
}
