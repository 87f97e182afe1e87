//! JSON as the formats read and write it: numbers keep their digits, and objects keep their order.

mod append;
mod document;
mod scalars;

pub(crate) use append::{Text, append, append_front};
pub(crate) use document::{Document, Items, Json, Members, Style};
pub(crate) use millstream_value::Number;
pub(crate) use scalars::{
    expected, read_base64, read_f32, read_f64, read_integer, write_base64, write_f32, write_f64,
    write_integer, write_string, write_utf8,
};

/// Returns the text without the byte order mark of UTF-8.
pub(crate) fn without_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
}
