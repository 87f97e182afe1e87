//! Fixes a range of offsets before any of its objects is written.
//!
//! A claim is the object `_millstream/claims/TOPIC-PARTITION-KEY/OFFSET`, where KEY is the partition's progress key and
//! OFFSET that of the first record which is not committed. Only one writer can create it. The names and contents of the
//! range's objects follow from the claim and the records. So after a crash, the next owner writes just the missing ones.
//!
//! A claim is deleted once the next range is committed. A former owner could then create it again, with another end. So a
//! writer proves that it still owns the partition after it has the claim, and before it writes an object.
//!
//! The last claim stays, and tells a restored cluster how far the old one has come. The objects
//! `_millstream/keys/GROUP/TOPIC-PARTITION/KEY` lead to that claim.

use millstream_sdk::prelude::*;
use millstream_sdk::run::{Partition, connector};
use serde::{Deserialize, Serialize};

use crate::store::{HIDDEN, Store};

/// A range of offsets, and its objects.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Claim {
    pub(crate) first: i64,
    /// The offset after the last record.
    pub(crate) next: i64,
    /// A hash of the settings that decide the names and contents of the objects.
    pub(crate) layout: String,
    pub(crate) objects: Vec<String>,
}

/// The last claim of a partition.
#[derive(Default)]
pub(crate) struct LastClaim {
    /// The offset in its name.
    pub(crate) start: Option<i64>,
    /// Set if it covers the first record that is not committed.
    pub(crate) unfinished: Option<Claim>,
}

/// The claims of a partition.
pub(crate) struct Claims<'a> {
    store: &'a Store<'a>,
    partition: &'a Partition,
    folder: String,
}

impl<'a> Claims<'a> {
    pub(crate) fn new(store: &'a Store<'a>, partition: &'a Partition, progress_key: &str) -> Self {
        let topic = path_template::escaped(partition.topic.as_bytes());
        let folder = format!("{HIDDEN}/claims/{topic}-{}-{progress_key}/", partition.partition);
        Self { store, partition, folder }
    }

    /// Returns the last claim up to `offset`, the first record that is not committed, and deletes older ones. It is not
    /// the record at which the claim was made if retention or compaction has removed that.
    pub(crate) fn last(&self, sink: &mut Sink, offset: i64, layout: &str) -> Result<LastClaim> {
        let mut starts = self.starts(sink)?;
        starts.retain(|start| *start <= offset);
        starts.sort_unstable();
        let Some(last) = starts.pop() else { return Ok(LastClaim::default()) };
        starts.iter().try_for_each(|start| self.release(sink, *start))?;
        match self.read(sink, last)?.filter(|claim| claim.next > offset) {
            // With the new settings, the records go to other objects.
            Some(claim) if claim.layout != layout => {
                self.commit(sink, offset)?;
                log::info(format!(
                    "the settings have changed: replacing the objects from offset {offset} on"
                ));
                claim.objects.iter().try_for_each(|key| self.store.delete(Some(sink), key))?;
                self.release(sink, last).map(|()| LastClaim::default())
            }
            unfinished => Ok(LastClaim { start: Some(last), unfinished }),
        }
    }

    fn starts(&self, sink: &mut Sink) -> Result<Vec<i64>> {
        let names = self.store.list(Some(sink), &self.folder)?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Registers a new progress key. Stops the sink instead if this cluster was restored, and the old one has claimed
    /// `offset`. It may have had other records there, so these can't be skipped.
    pub(crate) fn register(&self, sink: &mut Sink, key: &str, offset: i64) -> Result<()> {
        let Partition { topic, partition } = self.partition;
        let group = path_template::escaped(connector::identity().group.unwrap_or_default().as_bytes());
        let folder =
            format!("{HIDDEN}/keys/{group}/{}-{partition}/", path_template::escaped(topic.as_bytes()));
        let known = self.store.list(Some(sink), &folder)?;
        if known.iter().any(|known| known == key) {
            return Ok(());
        }
        // If this cluster has written the partition, the key is new because of a reset.
        let takes_over = key
            .split_once('F')
            .is_some_and(|(_, cluster)| !known.iter().any(|known| known.ends_with(cluster)));
        let mut ahead = Vec::new();
        for old_key in known.into_iter().filter(|_| takes_over) {
            let old = Claims::new(self.store, self.partition, &old_key);
            let Some(start) = old.starts(sink)?.into_iter().max() else { continue };
            let Some(claim) = old.read(sink, start)?.filter(|claim| claim.next > offset) else { continue };
            let last = claim.next - 1;
            ahead.push(format!("{offset} to {last} of {topic}-{partition}, to objects named *-{old_key}.*"));
        }
        if !ahead.is_empty() {
            return Err(Error::stop(format!(
                "before the restore, the old cluster wrote the offsets {}. \
                 To write this cluster's records from there on: pause the sink, delete the objects \
                 of all partitions that would be duplicated, delete {HIDDEN}/keys/{group}/ below the prefix, and resume it",
                ahead.join(", and ")
            )));
        }
        self.store.create(Some(sink), (&format!("{folder}{key}"), "application/json"), b"{}", false).map(drop)
    }

    /// Claims a range whose first record is at `offset`. Returns true if the claim has existed, and so may its objects.
    pub(crate) fn take(&self, sink: &mut Sink, offset: i64, claim: &Claim) -> Result<bool> {
        let (key, body) = (self.key(offset), serde_json::to_vec(claim).map_err(Error::stop)?);
        let has_existed = !self.store.create(Some(sink), (&key, "application/json"), &body, false)?;
        let is_same = |found: Claim| {
            (found.first, found.next, &found.layout) == (claim.first, claim.next, &claim.layout)
        };
        if has_existed && !self.read(sink, offset)?.is_some_and(is_same) {
            // The next instance writes that range.
            return Err(Error::retry("another member of the group has begun to write the same records"));
        }
        self.commit(sink, offset).map(|()| has_existed)
    }

    /// Commits an offset. This fails unless the partition is still this member's.
    pub(crate) fn commit(&self, sink: &mut Sink, next: i64) -> Result<()> {
        match sink.commit_offsets(&[(self.partition.clone(), next)])? {
            true => Ok(()),
            false => Err(taken_over()),
        }
    }

    pub(crate) fn release(&self, sink: &mut Sink, offset: i64) -> Result<()> {
        self.store.delete(Some(sink), &self.key(offset))
    }

    fn read(&self, sink: &mut Sink, offset: i64) -> Result<Option<Claim>> {
        let key = self.key(offset);
        let damaged =
            |_| Error::stop(format!("the object {key} is damaged: delete it, and accept duplicates"));
        self.store
            .get(Some(sink), &key)?
            .map(|body| serde_json::from_slice(&body).map_err(damaged))
            .transpose()
    }

    fn key(&self, offset: i64) -> String {
        format!("{}{offset:020}", self.folder)
    }
}

pub(crate) fn taken_over() -> Error {
    Error::retry("another member of the group has taken over the partitions")
}
