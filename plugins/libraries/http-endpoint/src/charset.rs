//! Decodes the text of a response.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use millstream_sdk::run::http::Response;

/// Decodes a body by its byte order mark, or else by the charset of its `Content-Type`. No character is ever replaced.
pub fn text_of(response: &Response) -> Result<Cow<'_, str>, String> {
    let label = response.header("content-type").and_then(charset);
    let (encoding, body) = match Encoding::for_bom(response.body()) {
        Some((encoding, length)) => (Some(encoding), &response.body()[length..]),
        None => (label.map_or(Some(UTF_8), |label| Encoding::for_label(label.as_bytes())), response.body()),
    };
    let as_declared = || encoding?.decode_without_bom_handling_and_without_replacement(body);
    let as_utf_8 = || str::from_utf8(body).ok().map(Cow::Borrowed);
    // Many servers declare ISO-8859-1 or ASCII whatever they send, and real text in it is hardly ever valid UTF-8.
    let text = if encoding == Some(WINDOWS_1252) {
        as_utf_8().or_else(as_declared)
    } else {
        as_declared().or_else(as_utf_8)
    };
    text.ok_or_else(|| match encoding {
        Some(encoding) => format!("the answer is not {}", encoding.name()),
        None => "the answer is not UTF-8, and the charset of its Content-Type is unknown".to_owned(),
    })
}

fn charset(content_type: &str) -> Option<&str> {
    let mut parameters = content_type.split(';').filter_map(|parameter| parameter.split_once('='));
    let (_, label) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"))?;
    Some(label.trim().trim_matches(['"', '\'']))
}
