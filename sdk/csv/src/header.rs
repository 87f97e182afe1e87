//! The line that names the columns.

use crate::{SEPARATORS, fields, first_line};

/// The header line of a file, while its other lines are read.
#[derive(Clone, Debug)]
pub struct Header {
    text: Vec<u8>,
    separator: char,
    /// Folded and sorted.
    names: Vec<String>,
}

impl Header {
    #[must_use]
    pub fn new(text: Vec<u8>) -> Self {
        let first = candidates(&text).next().unwrap_or_default();
        let splits = SEPARATORS.into_iter().map(|separator| (separator, names(first, separator)));
        let (separator, names) = splits.max_by_key(|(_, names)| names.len()).unwrap_or_default();
        Self { text, separator, names }
    }

    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// Makes `line` the header line if it has the same names, as where two files were joined. Returns true if the text
    /// has changed.
    pub fn follow(&mut self, line: &[u8]) -> bool {
        if self.names.len() < 2 {
            return false;
        }
        // The first field tells most rows from a header.
        let first = line.split(|byte| char::from(*byte) == self.separator).next().unwrap_or_default();
        let first: String = folded(String::from_utf8_lossy(first).trim_matches(['"', '\u{feff}'])).collect();
        let is_header = self.names.iter().any(|name| name.starts_with(&first))
            && names(line, self.separator) == self.names
            && candidates(&self.text).next() != Some(line);
        if is_header {
            line.clone_into(&mut self.text);
        }
        is_header
    }
}

/// Returns the lines of a guessed header. Usually there is one.
pub fn candidates(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let first = first_line(text, false, true);
    std::iter::successors(first, |(_, rest)| first_line(rest, false, true)).map(|(line, _)| line)
}

/// Returns true if two names differ only in case, spaces, underscores and hyphens.
#[must_use]
pub fn is_same_name(one: &str, other: &str) -> bool {
    folded(one).eq(folded(other)) && folded(one).next().is_some()
}

fn folded(name: &str) -> impl Iterator<Item = char> {
    let counts =
        |character: &char| !character.is_whitespace() && !matches!(character, '_' | '-' | '\u{200b}');
    name.chars().filter(counts).flat_map(char::to_lowercase)
}

fn names(line: &[u8], separator: char) -> Vec<String> {
    let line = String::from_utf8_lossy(line);
    let names = fields(&line, separator).unwrap_or_default();
    let mut names: Vec<String> = names.iter().map(|name| folded(name).collect()).collect();
    names.retain(|name| !name.is_empty());
    names.sort_unstable();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_with_the_same_names_is_the_next_header() {
        let mut header = Header::new(b"lat;lon".to_vec());
        for line in ["lat;lon", "1;2", "lon;2", "", ";", "lon;lat;height"] {
            assert!(!header.follow(line.as_bytes()), "{line}");
        }
        let next = "\u{feff}\"LON\"; Lat;".as_bytes();
        assert!(header.follow(next));
        assert_eq!(header.text(), next);
    }

    #[test]
    fn names_are_compared_without_case_and_spaces() {
        assert!(is_same_name("EventID", " Event id\u{a0}") && is_same_name("größe_cm", "GRÖßE-CM"));
        assert!(!is_same_name("lat", "latitude") && !is_same_name("", " "));
    }
}
