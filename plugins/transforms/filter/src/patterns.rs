//! Warns about a pattern in `matches`, which compares the beginning of a text.

/// Parts of regular expressions and wildcards that are rare at the beginning of ordinary text.
const SIGNS: [&str; 12] = ["*", "|", ".+", "]+", "]?", "]{", ")+", ")?", "(?", "[^", r"\.", r"\/"];
const CLASSES: [&str; 7] = [r"\d", r"\w", r"\s", r"\S", "0-9]", "a-z", "A-Z"];

pub(crate) fn warning(text: &str) -> Option<String> {
    looks_like_pattern(text).then(|| {
        format!(
            "\"matches\" looks like a pattern, but it holds only for text that begins with exactly \"{text:.100}\"; write \
             \"regex\" for a regular expression, or \"starts_with\" for a prefix"
        )
    })
}

fn looks_like_pattern(text: &str) -> bool {
    let is_anchored = text.starts_with('^') || (text.len() > 1 && text.ends_with('$'));
    // Brackets around a word, like `[ERROR]`, begin many lines of logs. Around digits, they are a choice.
    let bracketed = text.split('[').skip(1).filter_map(|rest| Some(rest.split_once(']')?.0));
    let mut bracketed = bracketed.filter(|inner| (1..=4).contains(&inner.len()));
    is_anchored
        || SIGNS.iter().chain(&CLASSES).any(|sign| text.contains(sign))
        || bracketed.any(|inner| inner.contains('-') || inner.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_told_from_ordinary_prefixes() {
        for text in
            ["^/api/", "/api/.*", "/api/*", r"\.png$", "GET|POST", r"/v\d", "[45]0", "5[0-4]", "[a-z]", "a.+"]
        {
            assert!(looks_like_pattern(text), "{text}");
        }
        for text in
            ["", "/api/", "/search?q=", "10.0.", "[ERROR]", "[INFO] a", "$", "$5", "+49", "Mozilla/5.0 (X11"]
        {
            assert!(!looks_like_pattern(text), "{text}");
        }
    }
}
