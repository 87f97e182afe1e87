//! Fields in quotes.
//!
//! Apache writes `\"` for a quote and `\\` for a backslash, and nginx writes `\x22` and `\x5C`. Both write `\xhh` for
//! bytes that are not printable. Other servers escape nothing. So a quote closes the field only if the right text
//! follows it.

use std::borrow::Cow;

use millstream_sdk::find_byte;

/// The text that must follow a quote that closes the field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closing {
    /// A space and a status. This is for the request, whose text any client can choose.
    BeforeStatus,
    /// A space and another quote.
    BeforeQuote,
    /// A space or the end of the line. The quote may also be missing, because loggers truncate long lines.
    AtEnd,
}

/// Splits `inside`, the text after an opening quote, into the field and the text after its closing quote.
pub(crate) fn split(inside: &[u8], closing: Closing) -> Option<(&[u8], &[u8])> {
    let split_at = |at: usize| (&inside[..at], &inside[at + 1..]);
    let mut at = 0;
    let mut might_close = None;
    while let Some(skipped) = inside.get(at..).and_then(|rest| find_byte(rest, *b"\"\\")) {
        at += skipped;
        match inside[at] {
            b'\\' => at += 1,
            b'"' if closes(&inside[at + 1..], closing) => return Some(split_at(at)),
            b'"' if matches!(inside[at + 1..], [] | [b' ', ..]) && might_close.is_none() => {
                might_close = Some(at)
            }
            _ => {}
        }
        at += 1;
    }
    match closing {
        // The next field reports an error in the text after it.
        Closing::BeforeStatus | Closing::BeforeQuote => might_close.map(split_at),
        Closing::AtEnd => Some((inside, &[])),
    }
}

fn closes(rest: &[u8], closing: Closing) -> bool {
    match (closing, rest) {
        (Closing::BeforeStatus, [b' ', a, b, c, b' ', ..]) => {
            [a, b, c].iter().all(|byte| byte.is_ascii_digit())
        }
        (Closing::BeforeQuote, [b' ', b'"', ..]) | (Closing::AtEnd, [] | [b' ', ..]) => true,
        _ => false,
    }
}

/// Returns the field without its escapes. Invalid escapes stay as they are.
pub(crate) fn unescape(field: &[u8]) -> Cow<'_, [u8]> {
    let Some(first) = find_byte(field, *b"\\") else {
        return Cow::Borrowed(field);
    };
    let mut plain = field[..first].to_vec();
    let mut rest = &field[first..];
    while let Some((&byte, behind)) = rest.split_first() {
        let escape = if byte == b'\\' { escaped(behind) } else { None };
        let (byte, length) = escape.unwrap_or((byte, 0));
        plain.push(byte);
        rest = &behind[length..];
    }
    Cow::Owned(plain)
}

/// Returns the byte for the escape after a backslash, and the length of the escape.
fn escaped(behind: &[u8]) -> Option<(u8, usize)> {
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    match *behind {
        [b'x', high, low, ..] => Some((digit(high)? << 4 | digit(low)?, 3)),
        [byte @ (b'"' | b'\\'), ..] => Some((byte, 1)),
        [b'n', ..] => Some((b'\n', 1)),
        [b'r', ..] => Some((b'\r', 1)),
        [b't', ..] => Some((b'\t', 1)),
        [b'v', ..] => Some((0x0b, 1)),
        [b'f', ..] => Some((0x0c, 1)),
        [b'b', ..] => Some((0x08, 1)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_undone() {
        let check = |field: &str, expect: &[u8]| assert_eq!(*unescape(field.as_bytes()), *expect, "{field}");
        check("plain", b"plain");
        check(r#"say \"hi\" \\o/"#, br#"say "hi" \o/"#);
        check(r"\x22\x5C\xc3\xA9\t", b"\"\\\xc3\xa9\t");
        check(r"C:\Users \xzz \x4", br"C:\Users \xzz \x4");
        check("end\\", b"end\\");
    }

    #[test]
    fn a_quote_closes_a_field_if_the_right_text_follows() {
        let check = |inside: &str, closing, expect: Option<(&str, &str)>| {
            let expect = expect.map(|(field, rest)| (field.as_bytes(), rest.as_bytes()));
            assert_eq!(split(inside.as_bytes(), closing), expect, "{inside}");
        };
        check(r#"GET /"a" HTTP/1.1" 404 -"#, Closing::BeforeStatus, Some((r#"GET /"a" HTTP/1.1"#, " 404 -")));
        check(r#"GET /" OK 5"#, Closing::BeforeStatus, Some(("GET /", " OK 5")));
        check(r#"\"" 200 5"#, Closing::BeforeStatus, Some((r#"\""#, " 200 5")));
        check(r#"GET /\" 200 5"#, Closing::BeforeStatus, None);
        check(r#"a "b" c" "agent""#, Closing::BeforeQuote, Some((r#"a "b" c"#, r#" "agent""#)));
        check("agent\" 0.003", Closing::AtEnd, Some(("agent", " 0.003")));
        check("cut o", Closing::AtEnd, Some(("cut o", "")));
    }
}
