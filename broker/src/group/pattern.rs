//! Compiles the patterns with which members subscribe to topics.
//!
//! A pattern has RE2's syntax, and must match a whole name. `regex-lite` matches it in linear time. Its syntax is
//! nearly the same, and the differences that matter for names of topics are rewritten here.

use std::time::Duration;

use regex_lite::{Regex, RegexBuilder};

/// Limit for the text of a pattern.
const PATTERN_BYTES_MAX: usize = 16 * 1024;

/// Limit for a compiled pattern. The time that a name takes depends on its size.
const COMPILED_BYTES_MAX: usize = 512 * 1024;

/// Unicode's classes, as far as names of topics have their characters, with the POSIX class of the same ones.
const UNICODE_CLASSES: [(&str, &str); 6] =
    [("L", "alpha"), ("Latin", "alpha"), ("Ll", "lower"), ("Lu", "upper"), ("N", "digit"), ("Nd", "digit")];

/// Kafka's INVALID_REGULAR_EXPRESSION.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PatternError {
    #[error(
        "the topic pattern has {0} bytes, and the limit is {PATTERN_BYTES_MAX}: subscribe to the topics by name"
    )]
    TooLong(usize),
    #[error(
        "the topic pattern is too large when it is compiled: use fewer or smaller repetitions like {{100}}"
    )]
    TooLarge,
    #[error("the topic pattern is not a valid regular expression in RE2's syntax: {0}")]
    Invalid(String),
    #[error(
        "the topic pattern takes more than {time_max:?} to match {topics} topics: simplify it, or subscribe to the \
         topics by name"
    )]
    TooSlow { time_max: Duration, topics: usize },
}

pub(super) fn check_length(pattern: &str) -> Result<(), PatternError> {
    if pattern.len() > PATTERN_BYTES_MAX { Err(PatternError::TooLong(pattern.len())) } else { Ok(()) }
}

/// Compiles a pattern that has passed [`check_length`].
pub(super) fn compile(pattern: &str) -> Result<Regex, PatternError> {
    let build = |pattern: &str| {
        RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| {
            match error.to_string() {
                reason if reason.contains("size limit") => PatternError::TooLarge,
                reason => PatternError::Invalid(reason),
            }
        })
    };
    let pattern = rewrite(pattern);
    // `a)|(b` is invalid only without the parentheses around it.
    build(&pattern)?;
    let whole = build(&format!("^(?:{pattern})$"))?;
    // Only a comment of the flag `x`, which RE2 lacks, hides a group from `rewrite`.
    if whole.captures_len() > 1 {
        Err(PatternError::Invalid("unrecognized inline flag".to_owned()))
    } else {
        Ok(whole)
    }
}

/// Returns the pattern in the syntax of `regex-lite`. Its groups capture nothing, because a search needs memory for
/// each group in each state.
fn rewrite(mut rest: &str) -> String {
    let (mut text, mut is_in_class) = (String::new(), false);
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        let (rewritten, length) = match first {
            '\\' => escape(after, is_in_class),
            '(' if !is_in_class => group(after),
            '[' if is_in_class => match after.strip_prefix(':').and_then(|class| class.split_once(":]")) {
                Some((name, _)) => (format!("[:{name}:]"), name.len() + 3),
                None => (r"\[".to_owned(), 0),
            },
            '[' => {
                is_in_class = true;
                let start =
                    ["^]", "]"].into_iter().find(|start| after.starts_with(start)).unwrap_or_default();
                (format!("[{start}"), start.len())
            }
            other => {
                is_in_class &= other != ']';
                (other.to_string(), 0)
            }
        };
        text.push_str(&rewritten);
        rest = &after[length..];
    }
    text
}

/// Rewrites the start of a group. Returns it, and the number of bytes of `after` that it replaces.
fn group(after: &str) -> (String, usize) {
    let named = after.strip_prefix("?P<").or_else(|| after.strip_prefix("?<"));
    let name = named.and_then(|named| named.split_once('>'));
    match name.filter(|(name, _)| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_')) {
        Some((_, rest)) => ("(?:".to_owned(), after.len() - rest.len()),
        None if after.starts_with('?') => ("(".to_owned(), 0),
        None => ("(?:".to_owned(), 0),
    }
}

/// Rewrites an escape. Returns it, and the number of bytes of `after` that it replaces.
fn escape(after: &str, is_in_class: bool) -> (String, usize) {
    if let Some(quoted) = after.strip_prefix('Q').filter(|_| !is_in_class) {
        let (literal, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
        return (regex_lite::escape(literal), after.len() - rest.len());
    }
    if let Some((class, rest)) = unicode_class(after) {
        return (if is_in_class { class } else { format!("[{class}]") }, after.len() - rest.len());
    }
    match after.chars().next() {
        // The dash in `[\w-.]` begins no range.
        Some(class @ ('d' | 'D' | 's' | 'S' | 'w' | 'W')) if is_in_class && after[1..].starts_with('-') => {
            (format!(r"\{class}\-"), 2)
        }
        Some(other) => (format!(r"\{other}"), other.len_utf8()),
        None => (r"\".to_owned(), 0),
    }
}

/// Reads a class like `pL` or `P{Lu}`. Returns the POSIX class, and the text behind it.
fn unicode_class(text: &str) -> Option<(String, &str)> {
    let after = text.strip_prefix(['p', 'P'])?;
    let (name, rest) = match after.strip_prefix('{') {
        Some(braced) => braced.split_once('}')?,
        None => after.split_at_checked(1)?,
    };
    let (_, class) = UNICODE_CLASSES.iter().find(|(known, _)| *known == name.trim_start_matches('^'))?;
    let negation = if text.starts_with('P') == name.starts_with('^') { "" } else { "^" };
    Some((format!("[:{negation}{class}:]"), rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        for (pattern, matching, other) in [
            ("orders-.*", "orders-1", "old-orders-1"),
            ("a|ab", "ab", "abc"),
            // librdkafka joins the patterns of a subscription like this.
            ("(^a.*)|(^b$)", "b", "bc"),
            ("(?i)Orders", "oRDERS", "order"),
            (r"\Qa.b\E.", "a.bc", "a-bc"),
            (r"x\Qa.b", "xa.b", "xa-b"),
            (r"[\w-.]+", "a-b.c", "a/"),
            (r"[](]a[^](]", "(ab", "(a("),
            (r"[[:digit:](]+(x)", "1(x", "?x"),
            (r"\p{Lu}\pL[\pN_]\PL\p{^Ll}", "Aa1-B", "Aa1-b"),
            (r"(?P<kind>a)(?<rest>b)\(", "ab(", "ab"),
        ] {
            let regex = compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn invalid_and_large_patterns_are_refused() {
        let deep = "(".repeat(5_000) + &")".repeat(5_000);
        for pattern in ["(", "a)|(b", "*", "[a", r"a\", r"(a)\1", "(?!a).*", "(?<=a>)b", "(?x)#[\n(a)", &deep]
        {
            assert!(matches!(compile(pattern), Err(PatternError::Invalid(_))), "{pattern}");
        }
        for pattern in ["(a{1000}){1000}", "((){4000000000}){4000000000}"] {
            assert_eq!(compile(pattern).err(), Some(PatternError::TooLarge));
        }
        assert_eq!(check_length(&"a".repeat(20_000)), Err(PatternError::TooLong(20_000)));
    }

    #[test]
    fn a_list_of_hundreds_of_names_fits() {
        let names: Vec<_> = (0..400).map(|number| format!(r"company\.sales\.orders-{number}")).collect();
        let pattern = names.join("|");
        assert_eq!(check_length(&pattern), Ok(()));
        assert!(compile(&pattern).unwrap().is_match("company.sales.orders-399"));
    }

    proptest! {
        #[test]
        fn any_quoted_text_matches_only_itself(text in r"[\\\[\](){}:?<>^$*|.pPQLwé-]{0,12}") {
            // As a pattern, it may be invalid, but must cause no panic.
            let _either = compile(&text);
            let regex = compile(&format!(r"\Q{text}\E")).unwrap();
            prop_assert!(regex.is_match(&text) && !regex.is_match(&(text + "x")));
        }
    }
}
