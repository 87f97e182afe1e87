//! Problems in a pipeline file: the error, its position and a remedy.

pub use millstream_api::error::{FileProblem as Problem, Place, Severity};

use super::invisible::visible;
use crate::passwords::hide_passwords;
use crate::printable::printable;

/// Maximum length of a message.
const MESSAGE_BYTES_MAX: usize = 8 * 1024;

/// Collects the problems of one file.
#[derive(Debug)]
pub struct Problems {
    file: String,
    pub(super) list: Vec<Problem>,
}

impl Problems {
    pub fn new(file: &str) -> Self {
        Self { file: file.to_owned(), list: Vec::new() }
    }

    pub fn error(&mut self, place: Place, message: impl Into<String>, remedy: Option<String>) {
        self.add(Severity::Error, place, message.into(), remedy);
    }

    pub fn warning(&mut self, place: Place, message: impl Into<String>, remedy: Option<String>) {
        self.add(Severity::Warning, place, message.into(), remedy);
    }

    /// Reports that a result can be wrong, unless the file says how it is meant. The first edition only gets a warning,
    /// because release 0.4 ran such files, and some of them are right.
    pub(super) fn doubt(&mut self, edition: u8, place: Place, message: String, remedy: String) {
        let severity = if edition == 1 { Severity::Warning } else { Severity::Error };
        self.add(severity, place, message, Some(remedy));
    }

    pub fn error_count(&self) -> usize {
        self.list.iter().filter(|problem| problem.severity == Severity::Error).count()
    }

    fn add(&mut self, severity: Severity, place: Place, message: String, remedy: Option<String>) {
        // Messages can quote names from untrusted components.
        let message = printable(&visible(&hide_passwords(&message)), MESSAGE_BYTES_MAX);
        self.list.push(Problem { severity, file: self.file.clone(), place, message, remedy });
    }

    /// Returns the problems in the order of the file.
    pub fn into_sorted(mut self) -> Vec<Problem> {
        self.list.sort_by_key(|problem| problem.place);
        self.list
    }
}

/// Returns a remedy that names the candidate of which `name` is most likely a misspelling.
pub fn did_you_mean<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<String> {
    nearest(name, candidates).map(|candidate| format!("did you mean {candidate:?}?"))
}

/// Returns the candidate of which `name` is most likely a misspelling.
pub(super) fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let (distance, candidate) = candidates.map(|candidate| (distance(name, candidate), candidate)).min()?;
    (distance <= 1 + candidate.len() / 3).then_some(candidate)
}

/// Returns the Levenshtein distance. Compares only the beginning of long names, so that the time is limited.
fn distance(a: &str, b: &str) -> usize {
    const COMPARED_MAX: usize = 64;
    let beginning = |name: &str| name.chars().take(COMPARED_MAX).collect::<String>();
    strsim::levenshtein(&beginning(a), &beginning(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspellings_are_recognized_and_other_words_are_not() {
        let keys = || ["topics", "plugins", "stages"].into_iter();
        assert_eq!(did_you_mean("topcis", keys()).as_deref(), Some("did you mean \"topics\"?"));
        assert_eq!(did_you_mean("stage", keys()).as_deref(), Some("did you mean \"stages\"?"));
        assert_eq!(did_you_mean("colour", keys()), None);
    }
}
