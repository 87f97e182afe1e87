//! Functions of strings.

use super::{Function, functions};
use crate::limits;
use crate::value::{Error, Result, Text, Value};

pub(super) const ALL: &[Function] = functions! {
    "tostring" / 0 => |input, _| Ok(Value::String(input.to_text())),
    "tojson" / 0 => |input, _| Ok(input.to_json().into()),
    "fromjson" / 0 => |input, _| from_json(&input),
    "tonumber" / 0 => |input, _| to_number(input),
    "utf8bytelength" / 0 => |input, _| Ok(Value::count(text(&input, "utf8bytelength")?.len())),
    "ascii_downcase" / 0 => |input, _| Ok(text(&input, "ascii_downcase")?.to_ascii_lowercase().into()),
    "ascii_upcase" / 0 => |input, _| Ok(text(&input, "ascii_upcase")?.to_ascii_uppercase().into()),
    "explode" / 0 => |input, _| Ok(text(&input, "explode")?.chars().map(|c| Value::count(c as usize)).collect()),
    "implode" / 0 => |input, _| implode(&input),
    "startswith" / 1 => |input, arguments| has_affix(&input, &arguments[0], "startswith", |a, b| a.starts_with(b)),
    "endswith" / 1 => |input, arguments| has_affix(&input, &arguments[0], "endswith", |a, b| a.ends_with(b)),
    "ltrimstr" / 1 => |input, arguments| Ok(without(input, &arguments[0], |a, b| a.strip_prefix(b))),
    "rtrimstr" / 1 => |input, arguments| Ok(without(input, &arguments[0], |a, b| a.strip_suffix(b))),
    "trim" / 0 => |input, _| Ok(text(&input, "trim")?.trim().into()),
    "ltrim" / 0 => |input, _| Ok(text(&input, "ltrim")?.trim_start().into()),
    "rtrim" / 0 => |input, _| Ok(text(&input, "rtrim")?.trim_end().into()),
    "split" / 1 => |input, arguments| split(input, &arguments[0]),
    "join" / 1 => |input, arguments| join(&input, &arguments[0]),
    "indices" / 1 => |input, arguments| indices(&input, &arguments[0]),
    "index" / 1 => |input, arguments| indices(&input, &arguments[0])?.get(&Value::Number(0.0)),
    "rindex" / 1 => |input, arguments| indices(&input, &arguments[0])?.get(&Value::Number(-1.0)),
    "_log" / 0 => |input, _| {
        millstream_sdk::log::info(&*input.to_text());
        Ok(input)
    },
};

fn text<'v>(input: &'v Value, function: &str) -> Result<&'v Text> {
    input.as_text().ok_or_else(|| Error::str(format_args!("{function} input must be a string")))
}

fn from_json(input: &Value) -> Result {
    let json = input.as_text().ok_or_else(|| input.error("only strings can be parsed"))?;
    Value::parse(json.strip_prefix('\u{feff}').unwrap_or(json))
        .map_err(|error| input.error(format_args!("cannot be parsed: {error}")))
}

fn to_number(input: Value) -> Result {
    if input.as_number().is_some() {
        return Ok(input);
    }
    let number = input.as_text().and_then(|text| Value::parse_number(text.trim_ascii()));
    number.ok_or_else(|| input.error("cannot be parsed as a number"))
}

fn implode(input: &Value) -> Result {
    let codes = input.as_array().ok_or_else(|| Error::str("implode input must be an array"))?;
    let character = |code: &Value| match code.as_number() {
        Some(code) => {
            Ok(char::from_u32(code as u32).filter(|_| code >= 0.0).unwrap_or(char::REPLACEMENT_CHARACTER))
        }
        None => Err(code.error("can't be imploded, unicode codepoint needs to be numeric")),
    };
    codes.iter().map(character).collect::<Result<String>>().map(Value::from)
}

fn has_affix(input: &Value, affix: &Value, function: &str, test: fn(&str, &str) -> bool) -> Result {
    let result = input.as_text().zip(affix.as_text()).map(|(text, affix)| test(text, affix).into());
    result.ok_or_else(|| Error::str(format_args!("{function}() requires string inputs")))
}

fn without(input: Value, affix: &Value, strip: for<'t> fn(&'t str, &str) -> Option<&'t str>) -> Value {
    let rest =
        input.as_text().zip(affix.as_text()).and_then(|(text, affix)| Some(text.part(strip(text, affix)?)));
    rest.map_or(input, Value::String)
}

fn split(input: Value, separator: &Value) -> Result {
    if input.as_text().and(separator.as_text()).is_none() {
        return Err(Error::str("split input and separator must be strings"));
    }
    input / separator.clone()
}

fn join(input: &Value, separator: &Value) -> Result {
    let mut joined = String::new();
    for (at, element) in input.contents()?.iter().enumerate() {
        let cannot_add = |joined: &str, part| Err(Value::from(joined).error_with(part, "cannot be added"));
        match separator {
            Value::String(separator) if at > 0 => joined.push_str(separator),
            _ if at == 0 || separator.is_null() => {}
            _ => return cannot_add(&joined, separator),
        }
        match element {
            Value::Null => {}
            Value::Array(_) | Value::Object(_) => return cannot_add(&joined, element),
            _ => joined.push_str(&element.to_text()),
        }
        if !limits::allow_text(joined.len()) {
            break;
        }
    }
    Ok(joined.into())
}

/// Returns the places of a part. In a string, they count characters, as slices do.
fn indices(input: &Value, part: &Value) -> Result {
    match (input, part) {
        (Value::String(text), Value::String(part)) => {
            let places = text.char_indices().enumerate();
            let places =
                places.filter(|(_, (byte, _))| !part.is_empty() && text[*byte..].starts_with(&**part));
            Ok(places.map(|(at, _)| Value::count(at)).collect())
        }
        (Value::Array(_), _) if part.as_array().is_none() => input.get(&Value::array(vec![part.clone()])),
        _ => input.get(part),
    }
}
