//! Finds the ends of lines, which may have line breaks in quotes.

use crate::SEPARATORS;

/// A quote that is open for more bytes is taken for an ordinary character.
const QUOTED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The position of a byte in relation to the quotes of its line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Quote {
    /// At the beginning of a field.
    #[default]
    Start,
    /// In a field without quotes.
    Outside,
    Inside,
    /// After a quote that closes the field, unless another quote follows.
    Closed,
}

impl Quote {
    /// Returns the position after `byte`.
    #[must_use]
    pub fn after(self, byte: u8) -> Self {
        match (self, byte) {
            (Self::Inside, b'"') => Self::Closed,
            (Self::Inside, _) | (Self::Start | Self::Closed, b'"') => Self::Inside,
            _ if SEPARATORS.contains(&char::from(byte)) => Self::Start,
            _ => Self::Outside,
        }
    }
}

/// Splits `text` into its first line and the rest, without the byte between them. Returns `None` if the line has not
/// ended yet. A line feed ends a line, and with `at_returns` a carriage return does too. In a line with a quote that does
/// not end where a field does, quotes are ordinary characters.
#[must_use]
pub fn first_line(text: &[u8], at_returns: bool, is_complete: bool) -> Option<(&[u8], &[u8])> {
    let is_end = |byte: u8| byte == b'\n' || (at_returns && byte == b'\r');
    let split = |end: usize| (&text[..end], &text[end + 1..]);
    let rest = (is_complete && !text.is_empty()).then_some((text, &[][..]));
    let without_quotes = || text.iter().position(|byte| is_end(*byte)).map(split).or(rest);
    let mut quote = Quote::Start;
    for (at, &byte) in text.iter().enumerate() {
        let before = quote;
        quote = quote.after(byte);
        if quote != Quote::Inside && is_end(byte) {
            return Some(split(at));
        }
        let is_stray = before == Quote::Closed && quote == Quote::Outside && !byte.is_ascii_whitespace();
        if is_stray || (quote == Quote::Inside && at > QUOTED_BYTES_MAX) {
            return without_quotes();
        }
    }
    if quote == Quote::Inside && is_complete { without_quotes() } else { rest }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, at_returns: bool, expect: &[&str]) {
        let (mut rest, mut lines) = (text.as_bytes(), Vec::new());
        while let Some((line, after)) = first_line(rest, at_returns, true) {
            lines.push(str::from_utf8(line).unwrap());
            rest = after;
        }
        assert_eq!(lines, expect);
    }

    #[test]
    fn a_line_break_in_quotes_does_not_end_the_line() {
        check(
            "1,\"a\n\"\"b\"\"\n\"\r\n\n2,5\" pipe\n3",
            false,
            &["1,\"a\n\"\"b\"\"\n\"\r", "", "2,5\" pipe", "3"],
        );
        check("a;b\r\"c\nd\";\"e\rf\"\r", true, &["a;b", "\"c\nd\";\"e\rf\""]);
        assert_eq!(first_line(b"1,\"a\nb", false, false), None);
        assert_eq!(first_line(b"1,2", false, false), None);
    }

    #[test]
    fn a_stray_quote_does_not_join_lines() {
        check("1,\"open\n2,b\n", false, &["1,\"open", "2,b"]);
        check("1,\"open\n2,\"b\"\n", false, &["1,\"open", "2,\"b\""]);
    }
}
