//! Recognizes records that name a schema, for a plugin that expects text. The runtime decodes nothing.

use std::borrow::Cow;

use millstream_record::RecordBody;

use crate::outputs::cut;
use crate::own_plugins::DECODE;
use crate::plugin::Plugin;

pub(crate) const KEY_SCHEMA_HEADER: &[u8] = b"__key_schema_id";
pub(crate) const VALUE_SCHEMA_HEADER: &[u8] = b"__value_schema_id";

/// The words of a reason that complains about bytes. The last ones are those of Rust's JSON parser.
const ABOUT_BYTES: [&str; 4] = ["json", "utf-8", "utf8", "line 1 column 1"];

/// Returns true if a key or a value of this record may name a schema: by its first byte, or in this header.
pub(crate) fn may_name_schema(record: RecordBody<'_>, bytes: Option<&[u8]>, header: &[u8]) -> bool {
    let (_, _, mut headers) = record.fields();
    matches!(bytes, Some([0 | 1, _, _, _, _, ..])) || headers.any(|of| of.key == header)
}

/// Puts a remedy before the reason of a plugin that has taken a value with a schema for text.
pub(crate) fn with_remedy<'a>(reason: &'a str, record: RecordBody<'_>, plugin: &Plugin) -> Cow<'a, str> {
    let (_, value, mut headers) = record.fields();
    let schema = match value {
        _ if plugin.reads_schemas() || reason.contains(DECODE) => return reason.into(),
        _ if headers.any(|header| header.key == VALUE_SCHEMA_HEADER) => "has a schema".to_owned(),
        Some(&[0, 0, high, middle, low, ..]) if [high, middle, low] != [0; 3] => {
            format!("begins with schema id {}", u32::from_be_bytes([0, high, middle, low]))
        }
        _ => return reason.into(),
    };
    let lowercase = reason.to_ascii_lowercase();
    if !ABOUT_BYTES.iter().any(|words| lowercase.contains(words)) {
        return reason.into();
    }
    let remedy = match plugin.runner() {
        Some(_) => format!("let the sink read a view with {DECODE}"),
        None => format!("put {DECODE} before this plugin"),
    };
    cut(&format!("the value {schema}: {remedy} ({reason})")).into()
}
