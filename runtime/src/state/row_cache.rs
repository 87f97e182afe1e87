//! The rows that were found in the local store of a table. Plugins look the same keys up again and again, and a row in memory
//! is found several times as fast.

use super::budget::StateBudget;
use super::changes::Changes;
use super::lookup::Lookup;
use super::pool::MemoryLease;

/// The memory of a row besides its key and its value, and how much more than that its vectors may have allocated.
const ROW_OVERHEAD_BYTES: u64 = 40;
const CAPACITY_FACTOR: u64 = 2;

/// Each row equals that of the local store, unless a change that the store lacks hides it.
#[derive(Default)]
pub(super) struct RowCache {
    rows: Changes,
    memory: Option<MemoryLease>,
    /// Counts the writes of the local store.
    writes: u64,
}

impl RowCache {
    /// Looks up the keys with these indexes, and removes those that are found. Returns the number for [`add`](Self::add).
    pub(super) fn look_up(&self, lookup: &mut Lookup<'_>, wanted: &mut Vec<usize>) -> u64 {
        lookup.in_layer(&self.rows, wanted);
        self.writes
    }

    /// Adds the rows that the local store has had for the keys with these indexes, unless it was written meanwhile. If there
    /// is no room for them, forgets all rows.
    pub(super) fn add(&mut self, lookup: &Lookup<'_>, asked: &[usize], writes: u64, budget: &StateBudget) {
        if writes != self.writes {
            return;
        }
        let found = || asked.iter().filter_map(|at| Some((lookup.key(*at), lookup.value(*at)?)));
        let new: u64 =
            found().map(|(key, row)| (key.len() + row.bytes.len()) as u64 + ROW_OVERHEAD_BYTES).sum();
        let (needed, (pool, share)) = ((self.rows.held_bytes() + new) * CAPACITY_FACTOR, budget.rows());
        self.memory = None;
        self.memory = Some(pool.lease(needed.min(share), 0)).filter(|memory| memory.bytes() == needed);
        if self.memory.is_some() {
            found().for_each(|(key, row)| self.rows.put(key, row));
        } else {
            self.rows = Changes::default();
        }
    }

    /// Forgets all rows, because the local store has changed.
    pub(super) fn note_write(&mut self) {
        *self = Self { writes: self.writes + 1, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::super::entry::Entry;
    use super::*;

    const KEY: &[u8] = b"key";

    /// Returns a look-up that has found a row of this size.
    fn found(bytes: usize) -> Lookup<'static> {
        let (mut store, mut lookup) = (Changes::default(), Lookup::new(vec![KEY], usize::MAX));
        store.put(KEY, &Entry { bytes: vec![0; bytes], ..Entry::default() });
        lookup.in_layer(&store, &mut vec![0]);
        lookup
    }

    #[test]
    fn a_row_is_kept_until_a_write_and_only_within_the_budget() {
        let (mut cache, budget) = (RowCache::default(), StateBudget::new(8000));
        let has_row = |cache: &RowCache| {
            let mut lookup = Lookup::new(vec![KEY], usize::MAX);
            cache.look_up(&mut lookup, &mut vec![0]);
            (lookup.value(0).is_some(), budget.taken() > 0)
        };
        cache.add(&found(10), &[0], 0, &budget);
        assert_eq!(has_row(&cache), (true, true));
        cache.note_write();
        assert_eq!(has_row(&cache), (false, false));
        cache.add(&found(10), &[0], 0, &budget);
        assert_eq!(has_row(&cache), (false, false), "it was read before the write");
        cache.add(&found(10), &[0], 1, &budget);
        assert_eq!(has_row(&cache), (true, true));
        cache.add(&found(1000), &[0], 1, &budget);
        assert_eq!(has_row(&cache), (false, false));
    }
}
