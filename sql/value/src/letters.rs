//! The case and the classes of characters, as in the locale C.UTF-8. A character never becomes several.

pub(crate) fn lower(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

pub(crate) fn upper(c: char) -> char {
    let mut mapped = c.to_uppercase();
    if mapped.len() == 1 {
        return mapped.next().unwrap_or(c);
    }
    // Greek letters with an iota below also have a single capital, a few code points later.
    (c..).skip(8).take(2).find(|capital| lower(*capital) == c).unwrap_or(c)
}

pub(crate) fn lowercase(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_lowercase() } else { text.chars().map(lower).collect() }
}

pub(crate) fn uppercase(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_uppercase() } else { text.chars().map(upper).collect() }
}

/// Digits of other scripts count as letters. Fractions and superscripts don't.
pub(crate) fn is_letter(c: char) -> bool {
    let is_digit = match c as u32 {
        code @ 0x966..0xdf0 => (0x66..0x70).contains(&(code & 0x7f)),
        0x660..0xf2a | 0x1040..0x109a | 0x17e0..0x17ea | 0x1810..0x19da | 0x1a80..0x1c5a | 0xff10..0xff1a => {
            c.is_numeric()
        }
        _ => false,
    };
    is_digit || c.is_alphabetic()
}

pub(crate) fn is_alphanumeric(c: char) -> bool {
    c.is_ascii_digit() || is_letter(c)
}

pub(crate) fn is_word(c: char) -> bool {
    c == '_' || is_alphanumeric(c)
}

pub(crate) fn is_space(c: char) -> bool {
    c.is_whitespace() && !matches!(c, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}')
}
