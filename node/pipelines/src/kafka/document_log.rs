//! The documents, as the records of a compacted partition give them. Pure.
//!
//! Kafka has no compare-and-set. So a writer reads to the end, checks its condition, and writes into its record the
//! offset that the record must get. If another record came in between, the offset differs, and all readers ignore the
//! record. A reader needs no other record to see that, so compaction changes no outcome.
//!
//! Each record has a key of its own: otherwise compaction would replace a document by a later record that has lost.
//! Each write begins with tombstones for the records that have lost or were replaced. The record that deletes a
//! document stays, so that an older version can't come back.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millstream_client::{NewRecord, ReadRecord};
use serde::{Deserialize, Serialize};

use crate::backend::Document;

/// The limit for the tombstones of one write.
const TOMBSTONES_MAX: usize = 100;

/// The first line of a record's value. The document follows.
#[derive(Serialize, Deserialize)]
struct Head {
    kind: String,
    name: String,
    /// The record takes effect only at this offset.
    offset: i64,
    is_deleted: bool,
}

#[derive(Clone)]
struct Newest {
    key: String,
    version: u64,
    /// None if the document is deleted.
    bytes: Option<Bytes>,
}

impl Newest {
    fn document(&self) -> Option<Document<'_>> {
        Some(Document { version: self.version, bytes: self.bytes.as_ref()? })
    }
}

#[derive(Clone, Default)]
pub(super) struct DocumentLog {
    /// By kind and name.
    newest: BTreeMap<String, BTreeMap<String, Newest>>,
    /// The keys of the records that nobody needs, and that have no tombstone yet.
    garbage: BTreeSet<String>,
    /// The offset after the records that were read.
    pub(super) end: i64,
}

impl DocumentLog {
    pub(super) fn read(&mut self, ReadRecord { offset, key, value }: ReadRecord) {
        let Some(value) = value else {
            self.garbage.remove(&key);
            return;
        };
        let Some(line) = value.iter().position(|byte| *byte == b'\n') else { return };
        // A record that a later release has written is left alone.
        let Ok(head) = serde_json::from_slice::<Head>(&value[..line]) else { return };
        if head.offset != offset {
            self.garbage.insert(key);
            return;
        }
        let bytes = (!head.is_deleted).then(|| value.slice(line + 1..));
        let newest = Newest { key, version: offset.unsigned_abs() + 1, bytes };
        let replaced = self.newest.entry(head.kind).or_default().insert(head.name, newest);
        self.garbage.extend(replaced.map(|replaced| replaced.key));
    }

    pub(super) fn document(&self, kind: &str, name: &str) -> Option<Document<'_>> {
        self.newest.get(kind)?.get(name)?.document()
    }

    pub(super) fn documents<'a>(
        &'a self,
        kind: &str,
    ) -> impl Iterator<Item = (&'a str, Document<'a>)> + use<'a> {
        let all = self.newest.get(kind).into_iter().flatten();
        all.filter_map(|(name, newest)| Some((name.as_str(), newest.document()?)))
    }

    /// Returns the version of a document's newest record, if that record has one of these keys.
    pub(super) fn version_of(&self, kind: &str, name: &str, keys: &[String]) -> Option<u64> {
        let newest = self.newest.get(kind)?.get(name)?;
        keys.contains(&newest.key).then_some(newest.version)
    }

    /// Returns the batch that writes or deletes a document. It takes effect if it is appended at `self.end`.
    pub(super) fn write(&self, key: String, kind: &str, name: &str, bytes: Option<&[u8]>) -> Vec<NewRecord> {
        let mut records: Vec<NewRecord> =
            self.garbage.iter().take(TOMBSTONES_MAX).map(|key| (key.clone(), None)).collect();
        let offset = self.end + records.len() as i64;
        let head = Head { kind: kind.to_owned(), name: name.to_owned(), offset, is_deleted: bytes.is_none() };
        let value = [&super::to_json(&head)[..], b"\n", bytes.unwrap_or_default()].concat();
        records.push((key, Some(value)));
        records
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replay<'a>(records: impl IntoIterator<Item = &'a ReadRecord>) -> DocumentLog {
        let mut log = DocumentLog::default();
        for record in records {
            log.read(record.clone());
            log.end = record.offset + 1;
        }
        log
    }

    fn shown(log: &DocumentLog) -> Vec<(String, u64, Vec<u8>)> {
        log.documents("k").map(|(name, of)| (name.to_owned(), of.version, of.bytes.to_vec())).collect()
    }

    /// Keeps the last record of each key among the first `cleaned`, as Kafka does, and drops the tombstones there.
    fn compacted(records: &[ReadRecord], cleaned: usize) -> Vec<&ReadRecord> {
        let stays = |at: usize, record: &ReadRecord| {
            at >= cleaned
                || record.value.is_some()
                    && records[at + 1..cleaned].iter().all(|later| later.key != record.key)
        };
        records
            .iter()
            .enumerate()
            .filter(|(at, record)| stays(*at, record))
            .map(|(_, record)| record)
            .collect()
    }

    #[test]
    fn of_writers_that_have_read_the_same_only_the_first_wins_also_after_compaction() {
        let (mut records, mut expected) = (Vec::new(), BTreeMap::new());
        for round in 0..40_usize {
            let seen = replay(&records);
            for writer in 0..=round % 3 {
                let name = ["a", "b", "c"][(round * 7 + writer * round / 2) % 3];
                let text = format!("{round}\n{writer}").into_bytes();
                let bytes = (round % 5 != 3).then_some(text);
                for (key, value) in seen.write(format!("{round}-{writer}"), "k", name, bytes.as_deref()) {
                    records.push(ReadRecord {
                        offset: records.len() as i64,
                        key,
                        value: value.map(Bytes::from),
                    });
                }
                match bytes {
                    _ if writer > 0 => {}
                    Some(bytes) => {
                        drop(expected.insert(name, (name.to_owned(), records.len() as u64, bytes)))
                    }
                    None => drop(expected.remove(name)),
                }
            }
            let expected: Vec<_> = expected.values().cloned().collect();
            for cleaned in (0..=records.len()).step_by(7) {
                assert_eq!(shown(&replay(compacted(&records, cleaned))), expected, "{round} {cleaned}");
            }
        }
        assert!(compacted(&records, records.len()).len() <= 6, "three documents, and the last garbage");
    }
}
