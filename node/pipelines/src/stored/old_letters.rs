//! Notes the ends of a query's dead letter topic when the query starts over. It then reads the records of the letters
//! before these ends again, so a replay would count them twice.

use millstream_client::Offsets;
use millstream_runtime::stage::StoredName;
use uuid::Uuid;

use crate::backend::{DocumentError, Documents, Snapshot};

/// The kind of the document. It has the stored name of the query, and holds the topic's id and its ends.
const OLD_LETTERS: &str = "pipeline-old-letters";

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

/// Returns partitions of a dead letter topic, each with the offset before which the letters of a query are outdated.
pub fn old_letters(snapshot: &Snapshot, query: &StoredName, topic: &str) -> Vec<(i32, i64)> {
    let document = snapshot.document(OLD_LETTERS, &query.to_string());
    let noted: Option<(Uuid, Vec<_>)> = document.and_then(|of| serde_json::from_slice(of.bytes).ok());
    let noted = noted.filter(|(id, _)| snapshot.topic(topic).is_some_and(|topic| topic.id == *id));
    noted.map(|(_, ends)| ends).unwrap_or_default()
}
