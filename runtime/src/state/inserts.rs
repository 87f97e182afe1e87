//! Checks that no row of a compacted topic changes, for a stage whose results could not follow that.
//!
//! The state has the offset at which each key came. A record with a known key and another offset is an update or a delete.
//! So a record may be checked twice, and its key may be committed before its results.
//!
//! A stage can get the check after it has counted rows: with an upgrade, when its input becomes compacted, or when
//! `read: events` is removed. So the state also notes the offset before which it has all keys, and the records between that
//! offset and the stage's position are read again, for the check only.

use std::sync::Arc;

use millstream_port::{Changelog, ChangelogPart, Changelogs, OutputBatch, StateError};
use millstream_record::{Compression, RecordBatch, RecordIter};

use super::call::StateChanges;
use super::changelog;
use super::changes::Changes;
use super::entry::Entry;
use super::key::{INSERTED, KEYS_BEFORE, key_of};
use super::local_store::StateBackend;
use super::lookup::Lookup;
use super::partition::PartitionState;
use super::sampling::{KeyCheck, KeysFrom};
use crate::batch::{InputBatch, UNCOMPRESSED_BYTES_MAX};
use crate::clock::SharedClock;

/// The check of one input. The stage's tasks on this node share it.
pub(crate) struct InsertCheck {
    /// Names the input's first partition, and the stage as its reader.
    input: Changelog,
    logs: Arc<dyn Changelogs>,
    /// A key in two partitions would look new in both. None if the stage checks each key for that.
    places: Option<KeyCheck>,
    protects: Protects,
}

/// The results that a change would make wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protects {
    /// Those that are made of the stage's own outputs.
    Outputs,
    /// The same, if they are totals that were begun without the check.
    OldTotals,
    /// Those of the stages that wait for this one, which is not in the file.
    OtherStages,
}

/// A record with a key.
struct Row {
    /// Its key in the state.
    key: Vec<u8>,
    offset: i64,
    is_tombstone: bool,
}

/// The progress of the search for the keys that the state of a partition lacks.
pub(crate) struct EarlierKeys {
    /// The offset after the last record that was found.
    next_offset: i64,
    /// The offset of the next read.
    next_read: i64,
    /// The position of the stage.
    end: i64,
    /// True if compaction may have removed a record from the last read.
    has_gap: bool,
}

impl InsertCheck {
    pub(crate) fn new(
        backend: &StateBackend,
        clock: &SharedClock,
        input: Changelog,
        protects: Protects,
        has_exact_places: bool,
        has_split_keys: bool,
    ) -> Self {
        let topics = vec![Arc::clone(&input.topic)];
        let mut places =
            KeyCheck::new(backend.clone(), Arc::clone(clock), topics, &[], KeysFrom::Producers, true);
        (places.is_before_shuffle, places.skips_input) = (true, has_exact_places);
        Self {
            input,
            logs: Arc::clone(&backend.changelogs),
            places: (!has_split_keys).then_some(places),
            protects,
        }
    }

    pub(crate) fn topic(&self) -> &Arc<str> {
        &self.input.topic
    }

    pub(crate) fn warning(&self) -> Option<String> {
        self.places.as_ref()?.warning()
    }

    /// Returns the changes that store the keys of a batch. Fails with [`StateError::Fatal`] if it changes a known row.
    pub(crate) async fn check(
        &self,
        state: &Arc<PartitionState>,
        input: &InputBatch,
    ) -> Result<StateChanges, StateError> {
        let mut rows = Vec::with_capacity(input.len());
        for record in &input.records {
            let (key, value, _) = input.fields(record).fields();
            rows.extend(self.row(key, value, input.offset(record)));
        }
        let keys = StateChanges::of_host(Arc::clone(state), self.new_keys(state, &rows)?);
        if let Some(places) = &self.places {
            places.check_rows(input, &keys).await.map_err(StateError::Fatal)?;
        }
        Ok(keys)
    }

    /// Notes that the state has the keys of all records before an offset.
    pub(crate) fn note_passed(&self, state: &PartitionState, offset: i64) {
        let mut changes = Changes::default();
        changes.put(&progress_key(self.topic()), &entry_of(offset));
        state.apply(changes, None);
    }

    /// Begins the search for the keys of the records that the stage has passed without the check.
    pub(crate) fn earlier_keys(&self, state: &PartitionState) -> Result<EarlierKeys, StateError> {
        // Without a position, the stage begins with the first record.
        let position = state.positions().into_iter().find(|(topic, _)| topic == self.topic());
        let end = position.map_or(0, |(_, offset)| offset);
        let start = state.get(&progress_key(self.topic()))?.as_ref().and_then(offset_in).unwrap_or(0);
        Ok(EarlierKeys { next_offset: start, next_read: start, end, has_gap: false })
    }

    /// Reads the next of those records, and returns the changes that store their keys. Fails with [`StateError::Fatal`] if a
    /// row has changed, or if a key may be lost.
    pub(crate) async fn read_earlier(
        &self,
        state: &Arc<PartitionState>,
        search: &mut EarlierKeys,
    ) -> Result<StateChanges, StateError> {
        let input = Changelog { partition: state.partition(), ..self.input.clone() };
        let bounds = self.logs.bounds(&input).await?;
        // A row that retention has deleted can't be updated: its key begins a new row.
        search.next_offset = search.next_offset.max(bounds.start_offset);
        search.next_read = search.next_read.max(bounds.start_offset);
        search.has_gap = false;
        let mut rows = Vec::new();
        if search.next_read < bounds.stable_offset {
            let part = self.logs.read(&input, search.next_read).await?;
            search.next_read = search.next_read.max(part.next_offset);
            rows = self.rows_in(&part, search);
        } else if bounds.stable_offset >= search.end {
            // No record follows the last one that was found.
            search.next_offset = search.end;
        } else {
            let reason = format!("topic {} can't be read up to offset {} yet", input.topic, search.end);
            return Err(StateError::Unavailable(reason));
        }
        // Compaction removes a record only for a later one with its key. If the stage has passed all records, then it has
        // passed that one, and the search finds the key there. But totals that have counted both stay wrong for ever.
        let has_old_totals = self.protects == Protects::OldTotals;
        if search.has_gap && (has_old_totals || self.logs.bounds(&input).await?.stable_offset > search.end) {
            let reset = if has_old_totals { String::new() } else { format!("{}; or ", self.reset()) };
            return Err(StateError::Fatal(format!(
                "compaction has removed rows of {} that this stage may have counted, so it can't tell their updates from \
                 new rows: {reset}{}",
                input.topic,
                self.remedy()
            )));
        }
        let mut keys = self.new_keys(state, &rows)?;
        keys.put(&progress_key(self.topic()), &entry_of(search.next_offset.min(search.end)));
        Ok(StateChanges::of_host(Arc::clone(state), keys))
    }

    fn rows_in(&self, part: &ChangelogPart, search: &mut EarlierKeys) -> Vec<Row> {
        let mut rows = Vec::new();
        for batch in RecordBatch::batches(&part.batches).map_while(Result::ok) {
            let Ok(section) = batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX) else {
                // The stage could not read this batch either, so it has counted none of its rows.
                search.pass(batch.base_offset(), part);
                search.next_offset = search.next_offset.max(batch.next_offset());
                continue;
            };
            for record in RecordIter::new(&section).map_while(Result::ok) {
                let offset = batch.offset_of(&record);
                if (search.next_offset..search.end).contains(&offset) && !batch.is_control() {
                    rows.extend(self.row(record.key, record.value, offset));
                }
                search.pass(offset, part);
            }
        }
        rows
    }

    fn row(&self, key: Option<&[u8]>, value: Option<&[u8]>, offset: i64) -> Option<Row> {
        // The name of a topic has no slash, so the keys of two inputs stay apart.
        Some(Row {
            key: key_of(INSERTED, &key_of(self.topic(), key?)),
            offset,
            is_tombstone: value.is_none(),
        })
    }

    fn new_keys(&self, state: &PartitionState, rows: &[Row]) -> Result<Changes, StateError> {
        let mut stored = Lookup::new(rows.iter().map(|row| row.key.as_slice()).collect(), usize::MAX);
        state.look_up(&Changes::default(), &mut stored)?;
        let mut keys = Changes::with_capacity(rows.len());
        for (at, row) in rows.iter().enumerate() {
            // If the batch is repeated, a tombstone can come before the row that the state has.
            let is_changed = |first: i64| first < row.offset || (first > row.offset && !row.is_tombstone);
            if keys.get(&row.key).is_some() || stored.value(at).and_then(offset_in).is_some_and(is_changed) {
                return Err(StateError::Fatal(format!(
                    "the record at offset {} of {}-{} updates or deletes a row of a compacted topic, and the pipeline \
                     can't take the old row out of its results: {}",
                    row.offset,
                    self.topic(),
                    state.partition(),
                    self.remedy()
                )));
            }
            if !row.is_tombstone {
                keys.put(&row.key, &entry_of(row.offset));
            }
        }
        Ok(keys)
    }

    fn remedy(&self) -> String {
        let as_events = "write \"read: events\" in the stage, to count each record";
        match self.protects {
            Protects::Outputs => as_events.to_owned(),
            Protects::OldTotals => format!(
                "write \"read: table\" in the stage of the totals, apply the file, {}; or {as_events}",
                self.reset()
            ),
            Protects::OtherStages => {
                "write \"read: events\" in the stages that count these rows, to count each record".to_owned()
            }
        }
    }

    fn reset(&self) -> String {
        format!(
            "pause the pipeline and run `millstream pipeline reset {} --to beginning`",
            self.input.pipeline
        )
    }
}

impl EarlierKeys {
    pub(crate) fn is_complete(&self) -> bool {
        self.next_offset >= self.end
    }

    /// Moves behind a record. In a part without gaps, the missing offsets are those of aborted transactions.
    fn pass(&mut self, offset: i64, part: &ChangelogPart) {
        self.has_gap |= self.next_offset < offset.min(self.end) && part.has_gaps;
        self.next_offset = self.next_offset.max(offset + 1);
    }
}

/// Returns the record for an empty changelog which says that no row of an input before `offset` is in the results.
pub fn inserts_begin(changelog: &str, input: &str, partition: i32, offset: i64, now_ms: i64) -> OutputBatch {
    let mut changes = Changes::default();
    changes.put(&progress_key(input), &entry_of(offset));
    let (records, bytes) = changelog::encode(&changes, Compression::None, now_ms).remove(0);
    OutputBatch { topic: changelog.into(), partition, records, bytes }
}

fn progress_key(input: &str) -> Vec<u8> {
    key_of(KEYS_BEFORE, input.as_bytes())
}

fn entry_of(offset: i64) -> Entry {
    Entry { bytes: offset.to_string().into_bytes(), ..Entry::default() }
}

fn offset_in(entry: &Entry) -> Option<i64> {
    str::from_utf8(&entry.bytes).ok()?.parse().ok()
}
