//! The fields of a line, their types, and their JSON.

use std::borrow::Cow;

use millstream_sdk::ConfigSchema;
use millstream_sdk::{Decimal, JsonObject, Result, check_json_nesting};
use serde::Deserialize;
use serde_json::value::RawValue;

/// Most characters of a text in a reason.
const SHOWN_CHARS_MAX: usize = 80;

#[derive(Clone, Debug)]
pub(crate) enum Value<'a> {
    Null,
    Text(Cow<'a, str>),
    /// Valid JSON.
    Json(Cow<'a, str>),
}

/// Names and values, in the order of the line. No name is there twice.
pub(crate) struct Fields<'a>(pub(crate) Vec<(&'a str, Value<'a>)>);

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Type {
    #[serde(alias = "string")]
    Text,
    #[serde(alias = "int")]
    Integer,
    #[serde(alias = "float")]
    Number,
    #[serde(alias = "bool")]
    Boolean,
    Json,
}

impl<'a> From<Option<&'a str>> for Value<'a> {
    fn from(text: Option<&'a str>) -> Self {
        text.map_or(Self::Null, |text| Self::Text(text.into()))
    }
}

impl Value<'_> {
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Null => None,
            Self::Text(text) | Self::Json(text) => Some(text),
        }
    }

    fn json(&self) -> Cow<'_, str> {
        match self {
            Self::Null => "null".into(),
            Self::Text(text) => quoted(text).into(),
            Self::Json(json) => Cow::Borrowed(json),
        }
    }
}

impl<'a> Fields<'a> {
    pub(crate) fn get(&mut self, name: &str) -> Option<&mut Value<'a>> {
        self.0.iter_mut().find(|(other, _)| *other == name).map(|(_, value)| value)
    }

    /// Returns a JSON object.
    pub(crate) fn json(&self) -> String {
        let mut json = String::from("{");
        for (at, (name, value)) in self.0.iter().enumerate() {
            json.extend([if at == 0 { "" } else { "," }, &quoted(name), ":", &value.json()]);
        }
        json + "}"
    }

    /// Returns an object with these fields, which replace those of the same names.
    pub(crate) fn added_to(&self, mut object: JsonObject<'_>) -> Result<String> {
        self.0.iter().try_for_each(|(name, value)| object.set_json(name, &value.json()))?;
        Ok(object.to_string())
    }
}

impl Type {
    /// Returns a value with this type. The error continues the field's name.
    pub(crate) fn convert<'a>(self, value: &Value<'a>) -> Result<Value<'a>, String> {
        let Some(text) = value.text() else { return Ok(Value::Null) };
        let (what, json) = match (self, text.trim()) {
            (Self::Text, _) => return Ok(Value::Text(text.to_owned().into())),
            (_, "" | "-" | "null") => return Ok(Value::Null),
            (Self::Integer, text) => ("an integer", number(text).filter(|json| !json.contains(['.', 'e']))),
            (Self::Number, text) => ("a number", number(text)),
            (Self::Boolean, text) => ("true or false", boolean(text).map(|truth| truth.to_string())),
            (Self::Json, text) => {
                let is_json = check_json_nesting(text.as_bytes()).is_ok()
                    && serde_json::from_str::<&RawValue>(text).is_ok();
                // In valid JSON, line breaks are only between the tokens.
                ("JSON", is_json.then(|| text.replace(['\r', '\n'], " ")))
            }
        };
        let reason =
            || format!("is {}, which is not {what}: change its entry in `types`", quoted(&shown(text)));
        json.map(|json| Value::Json(json.into())).ok_or_else(reason)
    }
}

/// Returns the JSON of numbers like `+7`, `007`, `.5` and `5.`, too. No digit is lost.
fn number(text: &str) -> Option<String> {
    let number = millstream_sdk::Number::parse(text).filter(|number| i32::try_from(number.exponent).is_ok());
    number.map(|number| Decimal::from(number).to_string())
}

fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Returns a text as JSON.
pub(crate) fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("a text is JSON")
}

/// Returns the beginning of a text, for a reason.
pub(crate) fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
