//! Escape sequences in arguments, for characters that are hard to type, such as a tab.

/// Returns the character that a backslash followed by `behind` stands for, if any.
pub(crate) fn escaped(behind: char) -> Option<char> {
    match behind {
        'n' => Some('\n'),
        't' => Some('\t'),
        '\\' => Some('\\'),
        _ => None,
    }
}

/// Replaces the escape sequences of a text. A backslash that begins none stays.
pub(crate) fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        let escape = if char == '\\' { chars.peek().copied().and_then(escaped) } else { None };
        if escape.is_some() {
            chars.next();
        }
        plain.push(escape.unwrap_or(char));
    }
    plain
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
