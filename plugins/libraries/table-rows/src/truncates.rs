//! The last TRUNCATE of a table. Rows from before it can still arrive, and later ones may have overtaken it.

use millstream_sdk::description::Origin;
use millstream_sdk::prelude::*;
use millstream_sdk::state::Value;
use serde::{Deserialize, Serialize};

use crate::{STEP_ROWS, WORK, check_same_table, continue_at_once};

pub struct Truncates {
    table: &'static str,
    last: State<Truncate>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Truncate {
    origin: Origin,
    /// The rows from this key on are not compared with it yet.
    next: Option<Vec<u8>>,
}

impl Truncates {
    /// `table` is the name of the store that has the rows.
    pub fn open(table: &'static str) -> Result<Self> {
        Ok(Self { table, last: State::open(&format!("{table}.truncate"))? })
    }

    /// Notes a TRUNCATE, and sets the timer [`WORK`].
    pub fn add(&mut self, origin: Origin, timers: &mut Timers) -> Result<()> {
        self.last.get(self.table)?.iter().try_for_each(|last| check_same_table(&last.origin, &origin))?;
        // A later one has overtaken it.
        if self.have_deleted(&origin)? {
            return Ok(());
        }
        self.last.put(self.table, Truncate { origin, next: Some(Vec::new()) })?;
        continue_at_once(timers, WORK)
    }

    pub fn have_deleted(&self, row: &Origin) -> Result<bool> {
        self.last
            .get(self.table)?
            .map_or(Ok(false), |last| row.is_deleted_by(&last.origin).map_err(Error::stop))
    }

    /// Returns the keys of some rows to delete, each with the time of the TRUNCATE. Sets the timer again until none is left.
    pub fn next_rows<T: Value>(
        &mut self,
        rows: &State<T>,
        timers: &mut Timers,
        origin_of: fn(T) -> Origin,
    ) -> Result<Vec<(Vec<u8>, i64)>> {
        let Some(Truncate { origin, next: Some(start) }) = self.last.get(self.table)? else {
            return Ok(Vec::new());
        };
        let (mut deleted, mut next) = (Vec::new(), None);
        for (count, entry) in rows.range(start, [u8::MAX; 256])?.enumerate() {
            let (key, row) = entry?;
            if count == STEP_ROWS {
                next = Some(key);
                continue_at_once(timers, WORK)?;
                break;
            }
            if origin_of(row).is_deleted_by(&origin).map_err(Error::stop)? {
                deleted.push((key, origin.at));
            }
        }
        self.last.put(self.table, Truncate { origin, next })?;
        Ok(deleted)
    }
}
