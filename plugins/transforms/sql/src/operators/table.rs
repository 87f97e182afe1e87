//! Turns the upserts of a table into rows with weights. It keeps each row as it was passed on, so the retraction equals it, even
//! if a user's function has changed since.

use millstream_sdk::prelude::*;
use millstream_sdk::state::Value as Stored;
use millstream_sql_value::{read_bytes, write_bytes};
use table_rows::{Truncates, WORK, check_same_partition, check_same_table};

use crate::context::{Context, Cursor, Operator, Task};
use crate::rows::{decoded, malformed};
use crate::upsert::Upsert;

const STORE: &str = "rows";

pub(super) struct Table {
    has_versions: bool,
    rows: State<Kept>,
    truncates: Truncates,
    added: i64,
}

#[derive(Clone)]
struct Kept {
    upsert: Upsert,
    /// `None` for a row without a key that a filter drops.
    row: Option<Vec<u8>>,
}

impl Stored for Kept {
    fn encode(&self) -> Result<Vec<u8>, String> {
        let mut bytes = self.upsert.to_bytes();
        self.row.iter().for_each(|row| write_bytes(&mut bytes, row));
        Ok(bytes)
    }

    fn decode(mut bytes: &[u8]) -> Result<Self, String> {
        let upsert = Upsert::read(&mut bytes).ok_or("it is not a row of a table")?;
        Ok(Self { upsert, row: read_bytes(&mut bytes).map(Vec::from) })
    }
}

impl Kept {
    /// Emits the copy with this number. A row with a key has only the copy 0.
    fn emit(&self, key: &[u8], copy: i64, weight: i64, ctx: &mut Context<'_, '_>) -> Result<()> {
        let Some(row) = &self.row else { return Ok(()) };
        let row_key = ctx.target.row_key.insert(key.to_vec());
        if copy > 0 {
            row_key.extend(format!(" {copy}").bytes());
        }
        ctx.emit(&mut decoded(row)?, weight)
    }
}

impl Table {
    pub(super) fn open(has_versions: bool) -> Result<Self> {
        Ok(Self { has_versions, rows: State::open(STORE)?, truncates: Truncates::open(STORE)?, added: 0 })
    }

    fn delete(&mut self, key: &[u8], old: &Kept, ctx: &mut Context<'_, '_>) -> Result<()> {
        let copies = old.upsert.copies;
        (copies.min(1)..=copies).try_for_each(|copy| old.emit(key, copy, -1, ctx))?;
        self.added -= 1;
        self.rows.delete(key)
    }

    fn replace(&mut self, task: &Task<'_>, row: Option<&[u8]>, ctx: &mut Context<'_, '_>) -> Result<()> {
        let upsert = Upsert::read(&mut { task.message.extra }).ok_or_else(malformed)?;
        let Some(key) = task.key else { return self.truncates.add(upsert.origin, &mut ctx.shared.timers) };
        ctx.target.deleted_ms = (self.has_versions && row.is_none()).then_some(upsert.origin.at);
        let mut old = self.rows.get(key)?;
        if let Some(kept) = &old {
            check_same_table(&kept.upsert.origin, &upsert.origin)?;
            check_same_partition(&kept.upsert.origin, &upsert.origin)?;
            if self.truncates.have_deleted(&kept.upsert.origin)? {
                self.delete(key, kept, ctx)?;
                old = None;
            }
        }
        if self.truncates.have_deleted(&upsert.origin)? {
            return Ok(());
        }
        let mut new = Kept { upsert, row: row.map(Vec::from) };
        match (&old, upsert.copies) {
            (None, ..0) => {
                return Err(Error::stop(
                    "a change has no key, and its `before` is not a row of the table: write the records \
                     with keys, or with whole old rows to one partition",
                ));
            }
            (None, 0) if row.is_none() => return Ok(()),
            (None, copies) => new.emit(key, copies, 1, ctx)?,
            (Some(old), copies) if row.is_none() && old.upsert.copies + copies == 0 => {
                return self.delete(key, old, ctx);
            }
            (Some(old), 0) if old.row == new.row => {}
            (Some(old), 0) => {
                if !self.has_versions {
                    old.emit(key, 0, -1, ctx)?;
                }
                new.emit(key, 0, 1, ctx)?;
            }
            (Some(old), copies) => {
                new.row.clone_from(&old.row);
                new.upsert.copies += old.upsert.copies;
                new.emit(key, new.upsert.copies.max(old.upsert.copies), copies, ctx)?;
            }
        }
        self.added += i64::from(old.is_none());
        self.rows.put(key, new)
    }
}

impl Operator for Table {
    fn take(&mut self, task: &Task<'_>, cursor: &mut Cursor, ctx: &mut Context<'_, '_>) -> Result<bool> {
        match task.message.rows().next() {
            Some(row) => self.row(task, row, cursor, ctx),
            None if task.key.is_none() && self.has_versions => Err(Error::stop(
                "a join as of a time can't follow a TRUNCATE of its table: capture the table into a new topic",
            )),
            None => self.replace(task, None, ctx).map(|()| true),
        }
    }

    fn row(
        &mut self,
        task: &Task<'_>,
        (row, _): (&[u8], i64),
        _: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool> {
        self.replace(task, Some(row), ctx).map(|()| true)
    }

    fn timer(&mut self, key: &[u8], ctx: &mut Context<'_, '_>) -> Result<()> {
        if key == WORK {
            for (key, _) in
                self.truncates.next_rows(&self.rows, &mut ctx.shared.timers, |kept| kept.upsert.origin)?
            {
                let old = self.rows.get(&key)?.ok_or_else(malformed)?;
                self.delete(&key, &old, ctx)?;
            }
        }
        Ok(())
    }

    fn end_call(&mut self, _: &mut Context<'_, '_>) -> Result<i64> {
        Ok(std::mem::take(&mut self.added))
    }
}
