//! The first rows of each group: top N, deduplication, and the row of a result's key.
//!
//! A member is the row's place in the order, and then the row, which begins at the entry's mark. So ties don't depend on arrival.

use millstream_sdk::{Error, Result};
use millstream_sql_program::Top;
use millstream_sql_value::{Failure, Value};

use crate::agenda::Due;
use crate::bags::{Bags, Entry};
use crate::context::{Context, Cursor, Operator, Task};
use crate::rows::{Map, decoded, malformed};

/// One call may have to take all of its rows back, and write them again.
const LIST_BYTES_MAX: i64 = 12_000_000;

pub(super) struct Ranking {
    plan: Top,
    rows: Bags,
    /// The first rows that the groups had before this call.
    before: Map<Vec<Vec<u8>>>,
    member: Vec<u8>,
}

impl Ranking {
    pub(super) fn open(plan: Top) -> Result<Self> {
        Ok(Self { plan, rows: Bags::open("rows")?, before: Map::default(), member: Vec::new() })
    }

    /// Returns the first rows of a group, and deletes those that can't become one of them.
    fn first_rows(&mut self, key: &[u8]) -> Result<Vec<Vec<u8>>> {
        let limit = self.plan.limit + usize::from(self.plan.is_unique);
        let mut rows = Vec::new();
        let mut bytes = 0;
        self.rows.walk(key, &[], |entry| {
            let count = entry.count.min((limit - rows.len()) as i64);
            let row = entry.member.get(entry.mark as usize..).ok_or_else(malformed)?;
            bytes += count * row.len() as i64;
            if bytes > LIST_BYTES_MAX {
                return Err(Error::stop(format!(
                    "a top list has more than {LIST_BYTES_MAX} bytes: select fewer rows or columns"
                )));
            }
            rows.extend((0..count).map(|_| row.to_vec()));
            if !self.plan.keeps_all {
                entry.count = count;
            }
            Ok(!self.plan.keeps_all || rows.len() < limit)
        })?;
        Ok(rows)
    }

    fn emit(&self, (index, bytes): (usize, &Vec<u8>), weight: i64, ctx: &mut Context<'_, '_>) -> Result<()> {
        let mut row = decoded(bytes)?;
        if index == self.plan.limit {
            let reason =
                "two rows of the result have the same key: correct `key`, or the primary key of an input";
            return ctx.fail(Failure(reason.to_owned()), &row, weight);
        }
        row.extend(self.plan.is_numbered.then_some(Value::Int(index as i64 + 1)));
        ctx.emit(&mut row, weight)
    }

    fn emit_difference(&self, old: &[Vec<u8>], new: &[Vec<u8>], ctx: &mut Context<'_, '_>) -> Result<()> {
        let has_places = self.plan.is_numbered || self.plan.is_unique;
        let mut changes = Vec::with_capacity(old.len() + new.len());
        for (rows, weight) in [(old, -1), (new, 1)] {
            changes.extend(
                rows.iter()
                    .enumerate()
                    .map(|(index, row)| ((if has_places { index } else { 0 }, row), weight)),
            );
        }
        changes.sort_unstable();
        for equal in changes.chunk_by(|one, next| one.0 == next.0) {
            match equal.iter().map(|(_, weight)| weight).sum() {
                0 => {}
                weight => self.emit(equal[0].0, weight, ctx)?,
            }
        }
        Ok(())
    }
}

impl Operator for Ranking {
    fn row(
        &mut self,
        task: &Task<'_>,
        (bytes, count): (&[u8], i64),
        _: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool> {
        let key = task.key();
        let row = decoded(bytes)?;
        let mut due_ms = None;
        if let Some(window) = &self.plan.closes {
            due_ms = ctx.closing(window, task, &row, count)?;
            if due_ms.is_none() {
                return Ok(true);
            }
        }
        if !self.before.contains_key(key) {
            let rows = self.first_rows(key)?;
            rows.iter().for_each(|row| ctx.spend(row.len()));
            if let Some(due_ms) = due_ms.filter(|_| rows.is_empty()) {
                ctx.shared.agenda.add(due_ms, key, &[])?;
            }
            self.before.insert(key.to_vec(), rows);
        }
        self.member.clear();
        self.plan.order.iter().for_each(|by| by.write(&row, &mut self.member));
        let mark = self.member.len() as i64;
        self.member.extend_from_slice(bytes);
        self.rows.add(key, Entry { member: &self.member, payload: &[], count, mark })?;
        Ok(true)
    }

    fn due(&mut self, due: &Due<'_>, ctx: &mut Context<'_, '_>) -> Result<bool> {
        self.first_rows(due.name())?.iter().enumerate().try_for_each(|row| self.emit(row, 1, ctx))?;
        self.rows.walk(due.name(), &[], |entry| {
            entry.count = 0;
            Ok(true)
        })
    }

    fn end_call(&mut self, ctx: &mut Context<'_, '_>) -> Result<i64> {
        for (key, old) in std::mem::take(&mut self.before) {
            let new = self.first_rows(&key)?;
            if self.plan.closes.is_none() && old != new {
                self.emit_difference(&old, &new, ctx)?;
            }
        }
        self.rows.flush()
    }
}
