//! Escape sequences in arguments, for characters that are hard to type, such as a tab.

use std::iter::Peekable;
use std::str::Chars;

/// Replaces the escape sequences of a text. A backslash that begins none stays.
pub(crate) fn unescape(text: &str) -> String {
    let mut chars = text.chars().peekable();
    std::iter::from_fn(|| Some(unescaped(chars.next()?, &mut chars))).collect()
}

/// Returns the character that `first` stands for. If it begins an escape sequence, this takes the end of that from `rest`.
pub(crate) fn unescaped(first: char, rest: &mut Peekable<Chars<'_>>) -> char {
    match rest.next_if(|next| first == '\\' && matches!(next, 'n' | 't' | '\\')) {
        Some('n') => '\n',
        Some('t') => '\t',
        _ => first,
    }
}

#[cfg(test)]
mod tests {
    use super::unescape;

    #[test]
    fn escape_sequences_are_replaced() {
        for (text, plain) in
            [("\\t", "\t"), ("a\\\\n", "a\\n"), ("\\x\\", "\\x\\"), (" | ", " | "), ("\t", "\t")]
        {
            assert_eq!(unescape(text), plain, "{text}");
        }
    }
}
