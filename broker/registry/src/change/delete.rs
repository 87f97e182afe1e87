//! Soft and permanent deletes of versions and subjects.

use serde_json::json;

use super::{Change, check_writable, find_version};
use crate::error::RegistryError;
use crate::json::{Mode, VersionBody};
use crate::record::{Key, Record};
use crate::state::{State, Version};

/// Deletes a version, or else the latest one. Answers with its number.
pub(crate) fn version(
    state: &State,
    subject: &str,
    number: Option<i32>,
    is_permanent: bool,
) -> Result<Change<i32>, RegistryError> {
    let found = find_version(state, subject, number, is_permanent || number.is_some())?;
    match (found.is_deleted, is_permanent) {
        (true, false) => return Err(RegistryError::VersionDeleted(subject.to_owned(), found.number)),
        (false, true) => return Err(RegistryError::VersionLive(subject.to_owned(), found.number)),
        _ => check_writable(state, Some(subject))?,
    }
    check_unused(state, found, is_permanent, |_| false)?;
    if is_permanent {
        return Ok(Change { records: removal(state, &[found]), answer: found.number });
    }
    let mut records = vec![key_of(found).with(&VersionBody { deleted: true, ..found.body() })];
    if state.versions(subject, false).count() == 1 {
        records.extend(end_of_settings(state, subject));
    }
    Ok(Change { records, answer: found.number })
}

/// Deletes all versions of a subject. Answers with their numbers.
pub(crate) fn subject(
    state: &State,
    subject: &str,
    is_permanent: bool,
) -> Result<Change<Vec<i32>>, RegistryError> {
    let last = find_version(state, subject, None, true)?.number;
    match (state.latest(subject), is_permanent) {
        (None, false) => return Err(RegistryError::SubjectDeleted(subject.to_owned())),
        (Some(_), true) => return Err(RegistryError::SubjectLive(subject.to_owned())),
        _ => check_writable(state, Some(subject))?,
    }
    let versions: Vec<&Version> = state.versions(subject, is_permanent).collect();
    for version in &versions {
        check_unused(state, version, is_permanent, |referrer| *referrer.subject == *subject)?;
    }
    let mut records = match is_permanent {
        true => removal(state, &versions),
        // Compaction keeps only the last of these records, so it covers the versions of earlier ones too.
        false => {
            let key = Key::DeleteSubject { subject: subject.to_owned() };
            vec![key.with(&json!({ "subject": subject, "version": last }))]
        }
    };
    records.extend(end_of_settings(state, subject));
    Ok(Change { records, answer: versions.iter().map(|version| version.number).collect() })
}

/// The id of a soft deleted schema still resolves, so its references can't be deleted permanently.
fn check_unused(
    state: &State,
    version: &Version,
    is_permanent: bool,
    goes_too: impl Fn(&Version) -> bool,
) -> Result<(), RegistryError> {
    match state.referrers(version).any(|by| (is_permanent || !by.is_deleted) && !goes_too(by)) {
        true => Err(RegistryError::Referenced(version.subject.to_string(), version.number)),
        false => Ok(()),
    }
}

/// Returns the tombstones, after a record that keeps the highest id through compaction.
fn removal(state: &State, versions: &[&Version]) -> Vec<Record> {
    let last_id = Key::last_id().with(&json!({ "id": state.last_id() }));
    let tombstones = versions.iter().flat_map(|version| state.tombstones(&key_of(version)));
    std::iter::once(last_id).chain(tombstones).collect()
}

/// A subject without live versions loses its level and its mode. An import may go on after it has deleted a version.
fn end_of_settings(state: &State, name: &str) -> Vec<Record> {
    let subject = Some(name.to_owned());
    let config = state.own_config(Some(name)).map(|_| Key::Config { subject: subject.clone() });
    let mode = state.own_mode(Some(name)).filter(|mode| *mode != Mode::Import);
    let keys = config.into_iter().chain(mode.map(|_| Key::Mode { subject }));
    keys.flat_map(|key| state.tombstones(&key)).collect()
}

fn key_of(version: &Version) -> Key {
    Key::Schema { subject: version.subject.to_string(), version: version.number }
}
