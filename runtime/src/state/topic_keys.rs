//! Knows in which partitions a topic has its keys, by reading it beside the stage's port.
//!
//! While one known partitioner explains all keys, none is in two partitions, and nothing else is stored. Otherwise the topic
//! is read again, to *list* the places of each key.

use std::collections::{BTreeSet, HashMap};
use std::hash::BuildHasher as _;
use std::ops::Range;

use foldhash::fast::RandomState;
use millstream_description::CHANGE_HEADER;
use millstream_port::{Changelog, Changelogs, StateError};
use millstream_record::Record;

use super::equal_keys::{index_entry, style_of};
use super::side_read::{ANSWER_TIME_MAX, Progress, READ_TIME_MAX, read};
use super::table_rows::is_truncate;
use crate::growth::CopiedRows;
use crate::partitioner::Partitioner;

/// The most keys whose partitions are stored. Each takes about 40 bytes of memory.
pub(super) const KEYS_MAX: usize = 3_000_000;
/// So many records show the partitioner with which a topic begins.
const FIRST_RECORDS: usize = 256;
/// The most reads that search for them. A topic may have only a few keys, which several partitioners explain.
const FIRST_READS_MAX: usize = 16;
/// The most bytes of the keys in an index.
const INDEX_BYTES_MAX: usize = 64 * KEYS_MAX;
/// One of so many styles is neither the plain one, nor that of any given key. So further ones change nothing.
const STYLES_MAX: usize = 3;

/// The least that a read must store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Detail {
    Partitioners,
    Places,
    /// The places, and an index of the keys that are not [plain](super::equal_keys).
    Index,
}

/// The last record of a key in one partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    pub(super) is_tombstone: bool,
}

/// By the hash of a key.
#[derive(Default)]
struct Places {
    first: HashMap<u64, Place, RandomState>,
    further: HashMap<u64, Vec<Place>, RandomState>,
    index: Option<BTreeSet<Vec<u8>>>,
    index_bytes: usize,
    lacks_keys: bool,
}

/// See the module's documentation. Its futures may be dropped at any time.
pub(super) struct TopicKeys {
    /// Names the topic, and the stage as its reader.
    reader: Changelog,
    /// The records that are listed.
    rows: CopiedRows,
    /// The offsets that count, by partition.
    ranges: Vec<Range<i64>>,
    progress: Vec<Progress>,
    topic_id: Option<String>,
    /// Those that explain each key so far.
    partitioners: Vec<Partitioner>,
    /// The first styles of its keys, if it is a table for lookups.
    styles: Option<Vec<u64>>,
    records: usize,
    /// The timestamp of its last TRUNCATE.
    truncated_ms: Option<i64>,
    places: Option<Places>,
}

/// Returns the ranges of a topic in which all offsets count.
pub(super) fn all_offsets(partitions: i32) -> Vec<Range<i64>> {
    (0..partitions).map(|_| 0..i64::MAX).collect()
}

impl Places {
    fn put(&mut self, key: &[u8], new: Place) {
        let (hash, has_room) = (self.first.hasher().hash_one(key), self.first.len() < KEYS_MAX);
        match self.first.get_mut(&hash) {
            Some(first) if first.partition == new.partition => *first = new,
            Some(_) => {
                let further = self.further.entry(hash).or_default();
                further.retain(|place| place.partition != new.partition);
                further.push(new);
            }
            None if has_room => drop(self.first.insert(hash, new)),
            None => self.lacks_keys = true,
        }
        let Some((index, entry)) = self.index.as_mut().and_then(|index| Some((index, index_entry(key)?)))
        else {
            return;
        };
        self.lacks_keys |= self.index_bytes >= INDEX_BYTES_MAX;
        if !self.lacks_keys && index.insert(entry) {
            self.index_bytes += key.len();
        }
    }
}

impl TopicKeys {
    pub(super) fn new(reader: Changelog, rows: CopiedRows, ranges: Vec<Range<i64>>) -> Self {
        let from_start = |range: &Range<i64>| Progress::from_offset(range.start);
        Self {
            reader,
            rows,
            progress: ranges.iter().map(from_start).collect(),
            ranges,
            topic_id: None,
            partitioners: Partitioner::ALL.into(),
            styles: None,
            records: 0,
            truncated_ms: None,
            places: None,
        }
    }

    pub(super) fn noting_styles(self, notes: bool) -> Self {
        Self { styles: notes.then(Vec::new), ..self }
    }

    pub(super) fn styles(&self) -> &[u64] {
        self.styles.as_deref().unwrap_or_default()
    }

    /// It is empty before a read with [`Detail::Index`].
    pub(super) fn index(&self) -> &BTreeSet<Vec<u8>> {
        static EMPTY: BTreeSet<Vec<u8>> = BTreeSet::new();
        self.places.as_ref().and_then(|places| places.index.as_ref()).unwrap_or(&EMPTY)
    }

    /// False if a tombstone or a later TRUNCATE has deleted it.
    pub(super) fn is_row(&self, place: &Place) -> bool {
        !place.is_tombstone && self.truncated_ms <= Some(place.timestamp)
    }

    pub(super) fn ranges(&self) -> &[Range<i64>] {
        &self.ranges
    }

    pub(super) fn partitions(&self) -> i32 {
        i32::try_from(self.ranges.len()).expect("it was a number of partitions")
    }

    pub(super) fn partitioners(&self) -> &[Partitioner] {
        &self.partitioners
    }

    /// Rules out all other partitioners, for keys that the caller has seen.
    pub(super) fn keep_only(&mut self, left: &[Partitioner]) {
        self.partitioners.retain(|each| left.contains(each));
    }

    /// Returns a place for each partition that has the key. Only listed keys have any.
    pub(super) fn places_of(&self, key: &[u8]) -> impl Iterator<Item = &Place> {
        self.places.iter().flat_map(move |places| {
            let hash = places.first.hasher().hash_one(key);
            places.first.get(&hash).into_iter().chain(places.further.get(&hash).into_iter().flatten())
        })
    }

    /// True if the list has no room for all keys.
    pub(super) fn lacks_keys(&self) -> bool {
        self.places.as_ref().is_some_and(|places| places.lacks_keys)
    }

    /// Reads until the first records show one partitioner or none, or else to the end. All readers of a topic thus take the same
    /// partitioner for granted.
    pub(super) async fn read_first(&mut self, logs: &dyn Changelogs) -> Result<(), StateError> {
        let is_shown = |keys: &Self| keys.partitioners.len() < 2 && keys.records >= FIRST_RECORDS;
        let (mut unreadable, mut reads) = (Ok(()), 0);
        for partition in 0..self.partitions() {
            while !is_shown(self) && !self.partitioners.is_empty() && reads < FIRST_READS_MAX {
                // The next partition can stand in for one whose broker is away.
                let reading = tokio::time::timeout(READ_TIME_MAX, self.read_on(logs, partition)).await;
                match reading.unwrap_or_else(|_| Err(self.too_slow(partition))) {
                    Ok(false) => reads += 1,
                    Ok(true) => break,
                    Err(error) => {
                        unreadable = Err(error);
                        break;
                    }
                }
            }
        }
        if self.partitioners.len() < 2 { Ok(()) } else { unreadable }
    }

    /// Reads all records that the topic has now. Also lists their keys if no partitioner explains them.
    pub(super) async fn read_all(&mut self, logs: &dyn Changelogs, detail: Detail) -> Result<(), StateError> {
        let ends = logs.ends(&self.reader, &Vec::from_iter(0..self.partitions())).await?;
        if *self.topic_id.get_or_insert_with(|| ends.topic_id.clone()) != ends.topic_id {
            *self = Self { topic_id: Some(ends.topic_id), ..self.unread() };
        }
        let must_list = |keys: &Self| match &keys.places {
            None => detail >= Detail::Places || keys.partitioners.is_empty(),
            Some(places) => detail == Detail::Index && places.index.is_none(),
        };
        loop {
            if must_list(self) {
                let places =
                    Places { index: (detail == Detail::Index).then(BTreeSet::new), ..Places::default() };
                (self.progress, self.places) = (self.unread().progress, Some(places));
            }
            for (partition, end) in (0..).zip(&ends.offsets) {
                while self.progress[index(partition)].next_offset < *end && !must_list(self) {
                    let reading = tokio::time::timeout(ANSWER_TIME_MAX, self.read_on(logs, partition)).await;
                    if reading.map_err(|_| self.too_slow(partition))?? {
                        break;
                    }
                }
            }
            if !must_list(self) {
                return Ok(());
            }
        }
    }

    /// Adds the keys of about a MiB. Returns true if no more can be read now.
    async fn read_on(&mut self, logs: &dyn Changelogs, partition: i32) -> Result<bool, StateError> {
        let (mut progress, end) =
            (self.progress[index(partition)].clone(), self.ranges[index(partition)].end);
        if progress.next_offset >= end {
            return Ok(true);
        }
        progress.bytes = 0;
        let news = match read(logs, &Changelog { partition, ..self.reader.clone() }, progress).await {
            // The topic was created again, or has deleted records during the read.
            Err(StateError::Damaged(reason)) => {
                *self = self.unread();
                return Err(StateError::Unavailable(reason));
            }
            news => news?,
        };
        news.for_each_at(end, |record, offset, timestamp| {
            self.add(record, Place { partition, offset, timestamp, is_tombstone: record.value.is_none() });
        });
        // Records that can't be read yet belong to an open transaction, so no stage has them.
        let is_at_end = news.is_complete || news.progress.bytes == 0;
        self.progress[index(partition)] = news.progress;
        Ok(is_at_end)
    }

    fn add(&mut self, record: &Record<'_>, place: Place) {
        let Some(key) = record.key else {
            let mark = record.headers.clone().last_of(CHANGE_HEADER.as_bytes()).and_then(|of| of.value);
            if is_truncate(mark, record.value) {
                self.truncated_ms = self.truncated_ms.max(Some(place.timestamp));
            }
            return;
        };
        let count = self.partitions();
        self.records += 1;
        self.partitioners.retain(|each| each.partition(key, count) == place.partition);
        if let Some(styles) = self.styles.as_mut().filter(|styles| styles.len() < STYLES_MAX) {
            styles.extend(Some(style_of(key)).filter(|style| !styles.contains(style)));
        }
        if let Some(places) = self.places.as_mut().filter(|_| self.rows.has(record.value, &record.headers)) {
            places.put(key, place);
        }
    }

    fn unread(&self) -> Self {
        Self::new(self.reader.clone(), self.rows, self.ranges.clone()).noting_styles(self.styles.is_some())
    }

    fn too_slow(&self, partition: i32) -> StateError {
        StateError::Unavailable(format!("can't read the keys of {}-{partition} in time", self.reader.topic))
    }
}

fn index(partition: i32) -> usize {
    partition.unsigned_abs() as usize
}
