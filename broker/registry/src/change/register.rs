//! Registers, looks up and checks schemas.

use std::sync::{Arc, OnceLock};

use serde_json::Value;

use super::{Change, check_subject, check_writable, find_version, unsupported};
use crate::error::RegistryError;
use crate::json::{Guid, Level, Mode, NewSchema, Schema};
use crate::parsed::Candidate;
use crate::record::Key;
use crate::state::{State, Stored, Version, missing};

/// The size limit of a schema's record. It fits into a batch of a topic with default settings.
const RECORD_BYTES_MAX: usize = 1_000_000;
/// The size limit of all versions, which each broker keeps in memory.
const STATE_BYTES_MAX: usize = 512 << 20;

/// The outcome of a check.
#[derive(Debug, Clone)]
pub enum Verdict {
    /// This live version has the schema.
    Exists(Version),
    /// The schema would be a new version.
    Compatible,
    Incompatible(Vec<String>),
}

/// Parses the schema of a request.
pub(crate) fn candidate(
    state: &State,
    subject: &str,
    new: &NewSchema,
    normalize: bool,
) -> Result<Candidate, RegistryError> {
    if new.schema.text.len() > RECORD_BYTES_MAX {
        return Err(too_large());
    }
    let normalize = normalize || state.setting(subject, "normalize") == Some(&Value::Bool(true));
    Candidate::new(state, new.schema.clone(), normalize)
}

/// Returns the highest version that has the schema.
pub(crate) fn look_up<'a>(
    state: &'a State,
    subject: &str,
    new: &NewSchema,
    normalize: bool,
    with_deleted: bool,
) -> Result<&'a Version, RegistryError> {
    find_version(state, subject, None, with_deleted)?;
    let candidate = candidate(state, subject, new, normalize)?;
    let mut versions = state.versions(subject, with_deleted).rev();
    let found = versions.find(|version| candidate.finds(state, &version.stored));
    found.ok_or_else(|| candidate.parsed().err().unwrap_or(RegistryError::NoSchema))
}

pub(crate) fn check(
    state: &State,
    subject: &str,
    new: &NewSchema,
    level: Option<Level>,
) -> Result<Verdict, RegistryError> {
    check_subject(subject)?;
    let candidate = candidate(state, subject, new, false)?;
    if let Some(found) = state.versions(subject, false).rfind(|one| candidate.finds(state, &one.stored)) {
        return Ok(Verdict::Exists(found.clone()));
    }
    check_writable(state, Some(subject))?;
    candidate.check_new(state)?;
    unsupported::check_version(&candidate.schema)?;
    let level = level.unwrap_or_else(|| state.level(subject));
    let messages = candidate.conflicts(state, level, state.versions(subject, false).rev());
    Ok(if messages.is_empty() { Verdict::Compatible } else { Verdict::Incompatible(messages) })
}

pub(crate) fn register(
    state: &State,
    subject: &str,
    new: &NewSchema,
    normalize: bool,
) -> Result<Change<Version>, RegistryError> {
    check_subject(subject)?;
    let mut candidate = candidate(state, subject, new, normalize)?;
    let is_import = state.mode(Some(subject)) == Mode::Import;
    // Clients write -1 or 0 for a number that they leave to the registry.
    let id = new.id.filter(|id| *id > 0 || (is_import && *id == 0));
    let number = new.version.filter(|number| *number > 0);
    let is_it = |one: &&Version| {
        id.is_none_or(|id| id == one.stored.id)
            && number.is_none_or(|number| number == one.number)
            && candidate.finds(state, &one.stored)
    };
    if let Some(found) = state.versions(subject, false).rfind(is_it) {
        return Ok(Change::none(found.clone()));
    }
    if !is_import || new.schema.text.trim().is_empty() {
        candidate.parsed()?;
    }
    check_writable(state, Some(subject))?;
    let last = state.versions(subject, true).next_back().map_or(0, |last| last.number);
    let next = || last.checked_add(1).ok_or_else(|| refused("the subject has used its last version number"));
    let (stored, number) = match (id, is_import) {
        (Some(id), true) => {
            let number = number.map_or_else(next, Ok)?;
            if state.any_version(subject, number).is_some_and(|taken| taken.stored.id != id) {
                return Err(refused(format!("version {number} of subject {subject:?} has another schema")));
            }
            (imported(state, id, new, candidate)?, number)
        }
        (None, false) => {
            let next = next()?;
            if number.is_some_and(|number| number != next) {
                return Err(RegistryError::InvalidSchema(format!("the subject's next version is {next}")));
            }
            check_new_version(state, subject, &candidate)?;
            candidate.inherit(state.latest(subject));
            state.add_settings(subject, &mut candidate.schema);
            // The request lacks what the settings have added to its version.
            let is_repeated = |one: &&Version| number.is_none() && candidate.equals(state, &one.stored);
            if let Some(found) = state.versions(subject, false).rfind(is_repeated) {
                return Ok(Change::none(found.clone()));
            }
            (with_id(state, candidate)?, next)
        }
        (Some(_), false) => {
            return Err(refused(format!("subject {subject:?} is not in import mode: send no id")));
        }
        (None, true) => return Err(refused(format!("subject {subject:?} is in import mode: send an id"))),
    };
    let version = Version { subject: subject.into(), number, is_deleted: false, stored };
    let record = Key::Schema { subject: subject.to_owned(), version: number }.with(&version.body());
    let bytes = record.value.as_ref().map_or(0, Vec::len);
    if bytes > RECORD_BYTES_MAX {
        return Err(too_large());
    }
    if state.bytes() + bytes > STATE_BYTES_MAX {
        let why = format!("all versions have more than {STATE_BYTES_MAX} bytes: delete some permanently");
        return Err(RegistryError::TooLarge(why));
    }
    Ok(Change { records: vec![record], answer: version })
}

fn check_new_version(state: &State, subject: &str, candidate: &Candidate) -> Result<(), RegistryError> {
    candidate.check_new(state)?;
    unsupported::check_version(&candidate.schema)?;
    for to in &candidate.schema.references {
        if state.version(&to.subject, to.version).is_none() {
            return Err(missing(&to.name, &to.subject, to.version));
        }
    }
    let level = state.level(subject);
    let messages = candidate.conflicts(state, level, state.versions(subject, false).rev());
    match messages.is_empty() {
        true => Ok(()),
        false => Err(RegistryError::Incompatible { subject: subject.to_owned(), level, messages }),
    }
}

/// Returns the schema with the id that it has in any subject, or else with the next one.
fn with_id(state: &State, candidate: Candidate) -> Result<Arc<Stored>, RegistryError> {
    let equal = state.all_versions().map(|one| &one.stored).filter(|stored| candidate.equals(state, stored));
    if let Some(stored) = equal.min_by_key(|stored| stored.id) {
        return Ok(Arc::clone(stored));
    }
    let id = state.last_id().checked_add(1).ok_or_else(|| refused("the registry has used its last id"))?;
    Ok(stored(id, None, candidate.schema))
}

/// An imported schema keeps its text, and so its GUID.
fn imported(
    state: &State,
    id: i32,
    new: &NewSchema,
    mut candidate: Candidate,
) -> Result<Arc<Stored>, RegistryError> {
    match state.schema(id) {
        Some(known) if candidate.equals(state, known) => Ok(Arc::clone(known)),
        Some(_) => {
            Err(refused(format!("Overwrite new schema with id {id} is not permitted: another schema has it")))
        }
        None => {
            candidate.restore_text();
            Ok(stored(id, new.guid.as_deref().and_then(Guid::parse), candidate.schema))
        }
    }
}

fn stored(id: i32, guid: Option<Guid>, schema: Schema) -> Arc<Stored> {
    Arc::new(Stored { id, guid: guid.unwrap_or_else(|| schema.guid()), schema, hash: OnceLock::new() })
}

fn refused(why: impl Into<String>) -> RegistryError {
    RegistryError::NotPermitted(why.into())
}

fn too_large() -> RegistryError {
    RegistryError::TooLarge(format!(
        "the schema has more than {RECORD_BYTES_MAX} bytes: split it with references"
    ))
}
