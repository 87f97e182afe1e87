//! Joins each event with the version of its own time. The event waits in the agenda until all earlier versions have arrived.

use millstream_sdk::Result;
use millstream_sql_program::AsOf;
use millstream_sql_program::wire::{NULL_KEY, RIGHT};
use millstream_sql_value::{Value, read_int};

use crate::agenda::Due;
use crate::bags::{Bags, Entry};
use crate::context::{Context, Cursor, Operator, Task};
use crate::rows::{Row, all_hold, decoded, malformed, ordered};

pub(super) struct Versions {
    pub(super) plan: AsOf,
    /// The latest comes first. The mark of a delete is -1.
    pub(super) versions: Bags,
}

impl Versions {
    fn emit(&self, mut row: Row, partner: Option<Row>, ctx: &mut Context<'_, '_>) -> Result<bool> {
        let width = row.len();
        if let Some(partner) = partner {
            row.extend(partner);
            match all_hold(&self.plan.conditions, &row) {
                Ok(true) => return ctx.emit(&mut row, 1).map(|()| true),
                Ok(false) => row.truncate(width),
                Err(failure) => return ctx.fail(failure, &row, 1).map(|()| true),
            }
        }
        if self.plan.is_outer {
            row.resize(width + self.plan.right_width, Value::Null);
            ctx.emit(&mut row, 1)?;
        }
        Ok(true)
    }
}

impl Operator for Versions {
    fn row(
        &mut self,
        task: &Task<'_>,
        (bytes, weight): (&[u8], i64),
        _: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool> {
        let is_version = task.message.flags & RIGHT != 0;
        let row = decoded(bytes)?;
        let mut time_us = self.plan.times[usize::from(is_version)].time_of(&row);
        if weight < 0 {
            let deleted_ms = read_int(&mut { task.message.extra }).unwrap_or(ctx.target.at);
            time_us = time_us.max(Some(deleted_ms.saturating_mul(1000)));
        }
        let Some(time_us) = time_us.filter(|_| task.message.flags & NULL_KEY == 0) else {
            return if is_version { Ok(true) } else { self.emit(row, None, ctx) };
        };
        let due_ms = self.plan.times[1].due_ms(time_us);
        let member = ctx.member(time_us);
        if !is_version {
            ctx.shared.agenda.add(due_ms, &[&member[8..], task.key()].concat(), bytes)?;
            return Ok(true);
        }
        // Later events still need it.
        if due_ms <= ctx.shared.agenda.span.passed {
            ctx.late(task, &row, 1)?;
        }
        let member = member.map(|byte| !byte);
        // A delete has its record's timestamp, which can be later than the time of the row that is inserted next.
        self.versions.walk(task.key(), &[], |latest| {
            if latest.mark < 0 && weight > 0 && *latest.member < member[..] {
                latest.count = 0;
            }
            Ok(latest.count == 0)
        })?;
        self.versions.add(task.key(), Entry { member: &member, payload: bytes, count: 1, mark: weight })?;
        Ok(true)
    }

    fn prefetch(&self, names: &[&[u8]]) -> Result<()> {
        self.versions.prefetch(names.iter().map(|name| &name[8..]))
    }

    fn due(&mut self, due: &Due<'_>, ctx: &mut Context<'_, '_>) -> Result<bool> {
        let row = decoded(due.payload)?;
        let time_us = self.plan.times[0].time_of(&row).ok_or_else(malformed)?;
        let from = ordered(time_us.saturating_sub(self.plan.is_strict.into())).map(|byte| !byte);
        let read = |version: Entry<'_>| (version.mark > 0).then(|| decoded(version.payload));
        let partner = self.versions.first(&due.name()[8..], &from, read)?.flatten().transpose()?;
        self.emit(row, partner, ctx)
    }

    fn end_call(&mut self, _: &mut Context<'_, '_>) -> Result<i64> {
        self.versions.flush()
    }
}
