//! The documents with the progress of groups. A cluster has a limited number of documents, so all groups share 256.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::progress::Progress;
use super::{Input, Key};
use crate::backend::{DocumentError, Documents, Snapshot};

const KIND: &str = "input-progress";
/// How often a write may be overtaken. Each time, another write has succeeded.
const ATTEMPTS_MAX: usize = 16;

/// Returns the first offset of each partition whose tombstones an applied stage still needs, by the topic's id.
pub fn unread_tombstones(snapshot: &Snapshot) -> BTreeMap<Uuid, Vec<i64>> {
    let mut unread = BTreeMap::<Uuid, Vec<i64>>::new();
    for progress in all(snapshot).into_iter().filter(Progress::holds_tombstones) {
        let offsets = progress.passed.offsets;
        // The result has the length of the shorter list, because a missing partition was not read at all.
        let lowest = match unread.get(&progress.source_id) {
            Some(others) => others.iter().zip(&offsets).map(|(other, own)| *other.min(own)).collect(),
            None => offsets,
        };
        unread.insert(progress.source_id, lowest);
    }
    unread
}

pub(super) fn all(snapshot: &Snapshot) -> Vec<Progress> {
    snapshot.documents(KIND).flat_map(|(_, document)| parse(document.bytes)).collect()
}

pub(super) fn find(snapshot: &Snapshot, key: &Key) -> Option<Progress> {
    parse(snapshot.document(KIND, &name_of(key))?.bytes).into_iter().find(|progress| progress.key() == *key)
}

/// Changes the progress in an input. Returns the result.
pub(super) async fn change(
    documents: &dyn Documents,
    input: &Input,
    change: impl Fn(&mut Progress),
) -> Result<Option<Progress>, DocumentError> {
    let changed = |stored| {
        let mut progress = Progress::of(input, stored);
        change(&mut progress);
        Some(progress)
    };
    update(documents, &input.key, changed).await
}

/// Forgets the marks and the losses. An entry stays, because a group without one counts as unwatched so far.
pub(super) async fn restart(documents: &dyn Documents, key: &Key) -> Result<(), DocumentError> {
    update(documents, key, |_| Some(Progress::new(key.clone(), Uuid::nil()))).await.map(drop)
}

/// Replaces the progress with this key, unless it is equal. None deletes it. Returns the result.
pub(super) async fn update(
    documents: &dyn Documents,
    key: &Key,
    replace: impl Fn(Option<Progress>) -> Option<Progress>,
) -> Result<Option<Progress>, DocumentError> {
    let name = name_of(key);
    let mut attempts = 0;
    loop {
        let snapshot = documents.snapshot();
        let mut entries = snapshot.document(KIND, &name).map(|of| parse(of.bytes)).unwrap_or_default();
        let before = entries.extract_if(.., |progress| progress.key() == *key).next();
        let after = replace(before.clone());
        if after == before {
            return Ok(after);
        }
        entries.extend(after.clone());
        let bytes = serde_json::to_vec(&entries).expect("names and numbers are JSON");
        attempts += 1;
        match documents.put(KIND, &name, bytes, Some(snapshot.version(KIND, &name))).await {
            Err(DocumentError::Conflict(_)) if attempts < ATTEMPTS_MAX => {}
            put => return put.map(|_| after),
        }
    }
}

fn name_of((group, topic): &Key) -> String {
    format!("{:02x}", Sha256::digest(format!("{group}/{topic}"))[0])
}

fn parse(bytes: &[u8]) -> Vec<Progress> {
    serde_json::from_slice(bytes).unwrap_or_default()
}
