//! The rules of the registry. Each function takes the state and a request, and returns records and an answer. Pure.

pub(crate) mod delete;
pub(crate) mod register;
pub(crate) mod settings;
mod unsupported;

use crate::error::RegistryError;
use crate::json::Mode;
use crate::record::Record;
use crate::state::{State, Version};

const SUBJECT_BYTES_MAX: usize = 1_024;

/// An answer that is true once the records are in the log.
#[derive(Debug)]
pub(crate) struct Change<T> {
    pub(crate) records: Vec<Record>,
    pub(crate) answer: T,
}

impl<T> Change<T> {
    pub(crate) fn none(answer: T) -> Self {
        Self { records: Vec::new(), answer }
    }

    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Change<U> {
        Change { records: self.records, answer: convert(self.answer) }
    }
}

/// Finds a version by its number, or else the latest one.
pub(crate) fn find_version<'a>(
    state: &'a State,
    subject: &str,
    number: Option<i32>,
    with_deleted: bool,
) -> Result<&'a Version, RegistryError> {
    let latest = state.versions(subject, with_deleted).next_back();
    let latest = latest.ok_or_else(|| RegistryError::NoSubject(subject.to_owned()))?;
    let Some(number) = number else { return Ok(latest) };
    let found = state.any_version(subject, number).filter(|found| with_deleted || !found.is_deleted);
    found.ok_or(RegistryError::NoVersion(number))
}

fn check_subject(subject: &str) -> Result<(), RegistryError> {
    Err(RegistryError::InvalidSubject(match subject {
        "" | "*" | "__GLOBAL" | "__EMPTY" => "this name is reserved",
        _ if subject.len() > SUBJECT_BYTES_MAX => "it has more than 1024 bytes",
        _ if subject.contains(char::is_control) => "it has a control character",
        _ if subject.starts_with(":.") => return Err(RegistryError::Context),
        _ => return Ok(()),
    }))
}

fn check_writable(state: &State, subject: Option<&str>) -> Result<(), RegistryError> {
    match state.mode(subject) {
        Mode::ReadWrite | Mode::Import => Ok(()),
        Mode::ReadOnly | Mode::ReadOnlyOverride => {
            let scope = subject.map_or_else(|| "the registry".to_owned(), |name| format!("subject {name:?}"));
            Err(RegistryError::NotPermitted(format!(
                "{scope} is in read-only mode: set the mode READWRITE first"
            )))
        }
    }
}
