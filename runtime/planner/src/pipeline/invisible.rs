//! Finds characters in YAML that look like a space or like nothing. They come with text that is copied from web pages,
//! chats and word processors, and YAML takes them for a part of a key or a value.

use super::problem::{Place, Problem, Problems};

/// Most lines that are reported.
const LINES_MAX: usize = 5;
/// Characters that a message shows on either side.
const CONTEXT_CHARS: usize = 24;

pub const REMEDY: &str =
    "replace it with an ordinary space or delete it; if it is meant, write the text in quotes";

/// Returns the name of a character that can't be seen, or can't be told from a space.
fn name(character: char) -> Option<&'static str> {
    Some(match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
        '\u{3000}' => "an ideographic space",
        '\u{200b}' | '\u{2060}' | '\u{feff}' => "a zero-width space",
        '\u{ad}' => "a soft hyphen",
        '\u{85}' | '\u{2028}' | '\u{2029}' => "a Unicode line break",
        '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{205f}' => "a typographic space",
        '\u{180e}' | '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2061}'..='\u{2069}' => {
            "an invisible character"
        }
        '\t' | '\r' | '\n' => return None,
        _ if character.is_control() => "a control character",
        _ => return None,
    })
}

/// Returns `text` with the codes of such characters in their place, like `<U+00A0>`. Control characters stay.
pub(super) fn visible(text: &str) -> String {
    let shown = |character: char| match name(character).filter(|_| !character.is_control()) {
        Some(_) => format!("<U+{:04X}>", u32::from(character)),
        None => character.to_string(),
    };
    if text.is_ascii() { text.to_owned() } else { text.chars().map(shown).collect() }
}

/// Returns the place and a message for the first such character of each line, outside of quotes and comments.
pub(super) fn find(text: &str) -> Vec<(Place, String)> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let describe = |(line, text): (u64, &str)| {
        let characters: Vec<char> = text.chars().collect();
        let (at, name) = first_in(&characters)?;
        // A part of a URL could be its password.
        let context = if text.contains('@') { 0 } else { CONTEXT_CHARS };
        let around = &characters[at.saturating_sub(context)..characters.len().min(at + 1 + context)];
        let message = format!(
            "the line has {name} (U+{:04X}), which YAML takes for text: `{}`",
            u32::from(characters[at]),
            visible(String::from_iter(around).trim_matches(' '))
        );
        Some((Place { line, column: at as u64 + 1 }, message))
    };
    (1..).zip(text.lines()).filter_map(describe).take(LINES_MAX).collect()
}

/// Returns them as errors, for a file that has others. They are the most likely cause of these.
pub(super) fn errors(file: &str, text: &str) -> Vec<Problem> {
    let mut problems = Problems::new(file);
    for (place, message) in find(text) {
        problems.error(place, message, Some(REMEDY.to_owned()));
    }
    problems.list
}

fn first_in(line: &[char]) -> Option<(usize, &'static str)> {
    let mut quote = None;
    let mut characters = line.iter().copied().enumerate();
    while let Some((at, character)) = characters.next() {
        let before = at.checked_sub(1).map_or(' ', |before| line[before]);
        match (quote, character) {
            (Some('"'), '\\') => _ = characters.next(),
            (Some(open), _) => quote = Some(open).filter(|open| *open != character),
            (None, '"' | '\'') if " \t[{,:'".contains(before) => quote = Some(character),
            (None, '#') if matches!(before, ' ' | '\t') => return None,
            // Emoji and some scripts need joiners between their characters.
            (None, '\u{200c}' | '\u{200d}') if !before.is_ascii() => {}
            (None, _) => {
                if let Some(name) = name(character) {
                    return Some((at, name));
                }
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    #[test]
    fn a_file_that_is_refused_shows_the_character() {
        let text = "pipeline: p\nstages:\n  s:\n    from:\u{a0}a\n    to: b\n";
        let problems: Vec<_> = parse("p.yaml", text).unwrap_err().iter().map(ToString::to_string).collect();
        let expect = "p.yaml:4:10: error: the line has a no-break space (U+00A0), which YAML takes for text: \
                      `from:<U+00A0>a`; replace it";
        assert!(problems[0].starts_with(expect), "{problems:?}");
    }

    #[test]
    fn a_file_that_can_be_read_keeps_the_places_for_a_warning() {
        let text = "pipeline: p\nviews: {v: {from: a, plugin: builtin:mask, config: {hide: [a,\u{200b}b]}}}";
        let found = parse("p.yaml", text).unwrap().invisible;
        assert_eq!(
            found.iter().map(|(place, _)| *place).collect::<Vec<_>>(),
            [Place { line: 2, column: 62 }]
        );
    }

    #[test]
    fn quotes_and_comments_may_have_them() {
        let text = "\u{feff}a: \"1\\\"\u{a0}\" # 2\u{a0}\r\nb: ['it''s\u{3000}', 👩\u{200d}🔬]\n#\u{a0}";
        assert_eq!(find(text), []);
        assert_eq!(find("a: it's\u{a0}\nb: \"c\"\u{2003}# d\n\u{a0} e: 1").len(), 3);
    }
}
