//! Formats like `@csv` and `@base64`.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{GeneralPurpose, general_purpose};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{Function, functions};
use crate::limits;
use crate::value::{Result, Value};

pub(super) const ALL: &[Function] = functions! {
    "@text" / 0 => |input, _| Ok(Value::String(input.to_text())),
    "@json" / 0 => |input, _| Ok(input.to_json().into()),
    "@html" / 0 => |input, _| Ok(escaped(&input.to_text(), HTML).into()),
    "@uri" / 0 => |input, _| Ok(uri(&input.to_text()).into()),
    "@base64" / 0 => |input, _| Ok(general_purpose::STANDARD.encode(input.to_text().as_bytes()).into()),
    "@base64d" / 0 => |input, _| from_base64(&input),
    "@csv" / 0 => |input, _| row(&input, "csv", ",", "", |text| format!("\"{}\"", text.replace('"', "\"\""))),
    "@tsv" / 0 => |input, _| row(&input, "tsv", "\t", "", |text| escaped(text, TSV)),
    "@sh" / 0 => |input, _| {
        let words = if input.as_array().is_some() { input } else { Value::array(vec![input]) };
        row(&words, "sh", " ", "null", |text| format!("'{}'", text.replace('\'', "'\\''")))
    },
};

const HTML: &[(char, &str)] =
    &[('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('\'', "&apos;"), ('"', "&quot;")];
const TSV: &[(char, &str)] = &[('\\', "\\\\"), ('\t', "\\t"), ('\r', "\\r"), ('\n', "\\n")];

/// Replaces characters, in the order of `escapes`.
fn escaped(text: &str, escapes: &[(char, &str)]) -> String {
    escapes.iter().fold(text.to_owned(), |text, (character, escape)| text.replace(*character, escape))
}

fn uri(text: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED).collect()
}

fn from_base64(input: &Value) -> Result {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&STANDARD, general_purpose::NO_PAD.with_decode_allow_trailing_bits(true));
    let text = input.to_text();
    let bytes = LENIENT.decode(text.split('=').next().unwrap_or_default());
    let bytes = bytes.map_err(|_| input.error("is not valid base64 data"))?;
    Ok(String::from_utf8_lossy(&bytes).as_ref().into())
}

fn row(input: &Value, format: &str, separator: &str, null: &str, quote: fn(&str) -> String) -> Result {
    let cells = input
        .as_array()
        .ok_or_else(|| input.error(format_args!("cannot be {format}-formatted, only array")))?;
    let mut row = String::new();
    for (at, cell) in cells.iter().enumerate() {
        row.push_str(if at == 0 { "" } else { separator });
        match cell {
            _ if !limits::allow_text(row.len()) => break,
            Value::Null => row.push_str(null),
            Value::Number(number) if number.is_nan() => row.push_str(null),
            Value::String(text) => row.push_str(&quote(text)),
            Value::Array(_) | Value::Object(_) => {
                return Err(cell.error(format_args!("is not valid in a {format} row")));
            }
            _ => row.push_str(&cell.to_json()),
        }
    }
    Ok(row.into())
}
