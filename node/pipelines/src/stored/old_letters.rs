//! Notes the dead letters whose records a stage has read again, after a reset or in a build. A replay would count them
//! twice.

use std::collections::BTreeMap;
use std::ops::Range;

use millstream_client::Offsets;
use millstream_runtime::stage::StoredName;
use uuid::Uuid;

use crate::backend::{DocumentError, Documents, Snapshot};

/// The kind of the document that release 0.4 knows. It has the stored name of a query, and holds the id of its dead letter
/// topic, and the ends that this had when the query last started over.
const OLD_LETTERS: &str = "pipeline-old-letters";
/// The kind of the document for any part. It has the part's stored name, and holds a list of [`Reread`].
const REREAD_LETTERS: &str = "pipeline-reread-letters";
/// The oldest entries are forgotten beyond this number.
const REREAD_MAX: usize = 64;

/// The id of a dead letter topic, and a range of offsets for each of its partitions.
pub(crate) type Reread = (Uuid, Vec<Range<i64>>);

pub(crate) async fn note_old_letters(
    documents: &dyn Documents,
    query: &StoredName,
    topic: Uuid,
    ends: Offsets,
) -> Result<(), DocumentError> {
    let ends: Vec<(i32, i64)> = ends.into_iter().map(|(of, end)| (of.partition, end)).collect();
    let bytes = serde_json::to_vec(&(topic, ends)).expect("numbers are JSON");
    documents.put(OLD_LETTERS, &query.to_string(), bytes, None).await.map(drop)
}

pub(crate) async fn note_reread_letters(
    documents: &dyn Documents,
    part: &str,
    topic: Uuid,
    offsets: Vec<Range<i64>>,
) -> Result<(), DocumentError> {
    if offsets.iter().all(Range::is_empty) {
        return Ok(());
    }
    let mut noted = reread(&documents.snapshot(), part);
    let is_covered =
        |earlier: &[Range<i64>]| earlier.iter().zip(&offsets).all(|(old, new)| new.start <= old.start);
    noted.retain(|(id, earlier)| *id != topic || !is_covered(earlier));
    noted.push((topic, offsets));
    noted.drain(..noted.len().saturating_sub(REREAD_MAX));
    let bytes = serde_json::to_vec(&noted).expect("numbers are JSON");
    documents.put(REREAD_LETTERS, part, bytes, None).await.map(drop)
}

/// Takes back all notes of a part but these, because it has returned to the state of a checkpoint.
pub(crate) async fn restore_old_letters(
    documents: &dyn Documents,
    part: &str,
    saved: &[Reread],
) -> Result<(), DocumentError> {
    if all_old_letters(&documents.snapshot(), part) == saved {
        return Ok(());
    }
    documents.put(REREAD_LETTERS, part, serde_json::to_vec(saved).expect("numbers are JSON"), None).await?;
    match documents.delete(OLD_LETTERS, part, None).await {
        Ok(()) | Err(DocumentError::Missing(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

fn reread(snapshot: &Snapshot, part: &str) -> Vec<Reread> {
    let document = snapshot.document(REREAD_LETTERS, part);
    document.and_then(|of| serde_json::from_slice(of.bytes).ok()).unwrap_or_default()
}

/// Returns the notes of both documents of a part.
pub(crate) fn all_old_letters(snapshot: &Snapshot, part: &str) -> Vec<Reread> {
    let document = snapshot.document(OLD_LETTERS, part);
    let ends: Option<(Uuid, Vec<(i32, i64)>)> = document.and_then(|of| serde_json::from_slice(of.bytes).ok());
    let of_query = ends.map(|(id, ends)| {
        let ends = BTreeMap::from_iter(ends);
        let partitions = 0..=ends.keys().max().copied().unwrap_or(0);
        (id, partitions.map(|partition| 0..ends.get(&partition).copied().unwrap_or(0)).collect())
    });
    of_query.into_iter().chain(reread(snapshot, part)).collect()
}

/// Returns partitions of a dead letter topic, each with offsets at which the letters of a part are outdated.
pub fn old_letters(snapshot: &Snapshot, part: &StoredName, topic: &str) -> Vec<(i32, Range<i64>)> {
    offsets_in(snapshot, all_old_letters(snapshot, &part.to_string()), topic)
}

/// Returns the partitions and offsets that some notes have for a dead letter topic.
pub(crate) fn offsets_in(snapshot: &Snapshot, notes: Vec<Reread>, topic: &str) -> Vec<(i32, Range<i64>)> {
    let is_meant = |(id, _): &Reread| snapshot.topic(topic).is_some_and(|topic| topic.id == *id);
    notes.into_iter().filter(is_meant).flat_map(|(_, ranges)| (0..).zip(ranges)).collect()
}
