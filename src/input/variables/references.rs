//! Finds `${NAME}` and `${NAME:-value}` in a text.

use std::ops::Range;

pub(super) struct Reference<'a> {
    pub(super) range: Range<usize>,
    pub(super) form: Form<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form<'a> {
    Variable {
        name: &'a str,
        default: Option<&'a str>,
    },
    /// `$${` before a name, which stands for the text `${`.
    Escape,
    /// It begins like a variable, such as `${NAME:value}`.
    Malformed,
}

pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && name_at(text) == text
}

/// Returns the references in their order. Each is on one line. `${` without a name behind it is text, as in `${1}`.
pub(super) fn find(text: &str) -> Vec<Reference<'_>> {
    let (mut found, mut next) = (Vec::new(), 0);
    while let Some(start) = text[next..].find("${").map(|at| next + at) {
        let is_escaped = text[next..start].ends_with('$');
        next = start + 2;
        let name = name_at(&text[next..]);
        if name.is_empty() {
            continue;
        }
        if is_escaped {
            found.push(Reference { range: start - 1..next, form: Form::Escape });
            continue;
        }
        next += name.len();
        let (rest, is_closed) = until_closed(&text[next..]);
        let form = match rest.strip_prefix(":-") {
            default if is_closed && (rest.is_empty() || default.is_some()) => {
                Form::Variable { name, default }
            }
            _ => Form::Malformed,
        };
        found.push(Reference { range: start..if is_closed { next + rest.len() + 1 } else { next }, form });
        next += rest.len() + usize::from(is_closed);
    }
    found
}

/// Returns the name with which the text begins; an empty one if there is none.
fn name_at(text: &str) -> &str {
    let length = text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count();
    if text.starts_with(|first: char| first.is_ascii_digit()) { "" } else { &text[..length] }
}

/// Returns the text before the closing brace and true, or else the rest of the line and false.
fn until_closed(text: &str) -> (&str, bool) {
    let mut open = 0_usize;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'\n' | b'\r' => return (&text[..at], false),
            b'}' if open == 0 => return (&text[..at], true),
            b'}' => open -= 1,
            b'{' => open += 1,
            _ => {}
        }
    }
    (text, false)
}
