//! The tables of a shadow. A row may change between the calls of the two versions, so the second gets the rows of the first.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};

use millstream_planner::stage::EqualKeys;
use millstream_port::StateError;
use parking_lot::Mutex;

use super::{Parts, Table};
use crate::state::entry::Entry;
use crate::state::equal_keys::QUERY;
use crate::state::snapshot::{MOVED, size_of_entry};

/// The most memory for the rows of one batch.
const BYTES_MAX: usize = 64 << 20;

/// The start, the end and the most rows of a scan.
type Scan = (Vec<u8>, Option<Vec<u8>>, usize);

pub(super) struct PinnedRows {
    /// A stage that stops waits for all owners of its tables.
    parts: Weak<Parts>,
    equal_keys: Option<Arc<EqualKeys>>,
    read: Mutex<ReadRows>,
}

#[derive(Default)]
struct ReadRows {
    by_key: HashMap<Vec<u8>, Option<Entry>>,
    by_scan: HashMap<Scan, Vec<(Vec<u8>, Entry)>>,
    bytes: usize,
}

impl Table {
    /// Returns a table that repeats its answers until `unpin`. Its clones share them.
    pub(in crate::state) fn pinned(&self) -> Self {
        let parts = self.pinned.as_ref().map_or_else(|| Arc::downgrade(&self.parts), |of| of.parts.clone());
        let pinned = PinnedRows { parts, equal_keys: self.equal_keys.clone(), read: Mutex::default() };
        Self { parts: Arc::default(), pinned: Some(Arc::new(pinned)), ..self.clone() }
    }

    /// Returns the rows that it repeats.
    pub(in crate::state) fn pinned_rows(&self) -> Vec<(Vec<u8>, Entry)> {
        let Some(read) = self.pinned.as_ref().map(|pinned| pinned.read.lock()) else { return Vec::new() };
        let found = read
            .by_key
            .iter()
            .filter_map(|(key, row)| Some((key.strip_prefix(QUERY).unwrap_or(key).to_vec(), row.clone()?)));
        found.chain(read.by_scan.values().flatten().filter(|(key, _)| key != QUERY).cloned()).collect()
    }

    pub(in crate::state) fn unpin(&self) {
        if let Some(pinned) = &self.pinned {
            *pinned.read.lock() = ReadRows::default();
        }
    }
}

impl PinnedRows {
    fn live(&self, read: &ReadRows) -> Result<Table, StateError> {
        if read.bytes > BYTES_MAX {
            return Err(StateError::Fatal(format!("a batch reads more than {BYTES_MAX} bytes of a table")));
        }
        let parts = self.parts.upgrade().ok_or_else(|| StateError::Fatal(MOVED.to_owned()))?;
        // No check follows the lookups of a shadow.
        Ok(Table { parts, equal_keys: self.equal_keys.clone(), is_partitioned: false, pinned: None })
    }

    pub(super) fn look_up(
        &self,
        keys: &[Vec<u8>],
        bytes_max: usize,
    ) -> Result<Option<Vec<Option<Entry>>>, StateError> {
        let mut read = self.read.lock();
        let missing: Vec<_> = keys.iter().filter(|key| !read.by_key.contains_key(*key)).cloned().collect();
        let Some(rows) = self.live(&read)?.look_up(&missing, bytes_max)? else { return Ok(None) };
        for (key, row) in missing.into_iter().zip(rows) {
            read.bytes += size_of_entry(&key, row.as_ref());
            read.by_key.insert(key, row);
        }
        let rows = keys.iter().map(|key| &read.by_key[key]);
        let bytes: usize = rows.clone().flatten().map(|row| row.bytes.len()).sum();
        Ok((bytes <= bytes_max).then(|| rows.cloned().collect()))
    }

    pub(super) fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        expected: usize,
        each: &mut dyn FnMut(&[u8], &Entry) -> ControlFlow<()>,
    ) -> Result<(), StateError> {
        let mut read = self.read.lock();
        let scan = (start.to_vec(), end.map(<[u8]>::to_vec), expected);
        if let Some(rows) = read.by_scan.get(&scan) {
            let _ = rows.iter().try_for_each(|(key, row)| each(key, row));
            return Ok(());
        }
        let mut rows = Vec::new();
        read.bytes += size_of_entry(start, None) + end.map_or(0, <[u8]>::len);
        self.live(&read)?.scan(start, end, expected, &mut |key, row| {
            read.bytes += size_of_entry(key, Some(row));
            rows.push((key.to_vec(), row.clone()));
            each(key, row)
        })?;
        read.by_scan.insert(scan, rows);
        Ok(())
    }
}
