//! The value of a record as a part of JSON.

use std::borrow::Cow;
use std::rc::Rc;

use millstream_sdk::{Error, Result, check_json_nesting, json_trimmed};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

/// A record's value as it stands in the output.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Json(Rc<RawValue>);

fn text_of(value: &[u8]) -> Result<&str> {
    let text = str::from_utf8(value)
        .map_err(|_| Error::reject("the value is not text, so it can't be a part of JSON"))?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
}

/// Returns the text of [`Json::new`], mostly without a copy.
pub(crate) fn json_of(value: &[u8]) -> Result<Cow<'_, str>> {
    match json_trimmed(text_of(value)?) {
        Some(json) => Ok(Cow::Borrowed(json)),
        None => Ok(Cow::Owned(Json::new(value)?.text().to_owned())),
    }
}

impl Json {
    /// Returns JSON unchanged, and other text as a string.
    pub(crate) fn new(value: &[u8]) -> Result<Self> {
        let text = text_of(value)?;
        check_json_nesting(text.as_bytes())?;
        let json = serde_json::from_str::<Box<RawValue>>(text).or_else(|_| to_raw_value(text))?;
        Ok(Self(json.into()))
    }

    pub(crate) fn text(&self) -> &str {
        self.0.get()
    }
}

impl AsRef<str> for Json {
    fn as_ref(&self) -> &str {
        self.text()
    }
}
