//! The interface between the driver and an operator.

use millstream_sdk::prelude::*;
use millstream_sql_program::wire::Message;
use millstream_sql_program::{Deadline, Late};
use millstream_sql_value::{Failure, Value};
use serde::{Deserialize, Serialize};

use crate::agenda::{Agenda, Due};
use crate::emitter::Emitter;
use crate::failures::{Failures, NO_TIME, shown};
use crate::rows::{Row, Target, ordered};

/// So many bytes count as the work for one row.
const BYTES_OF_WORK: usize = 256;

/// A method that returns false has run out of room, and is called again before any other work is done.
pub(crate) trait Operator {
    /// Takes a record in.
    fn take(&mut self, task: &Task<'_>, cursor: &mut Cursor, ctx: &mut Context<'_, '_>) -> Result<bool> {
        for (row, weight) in task.message.rows().skip(cursor.rows) {
            if !self.row(task, (row, weight), cursor, ctx)? {
                return Ok(false);
            }
            *cursor = Cursor { rows: cursor.rows + 1, ..Cursor::default() };
        }
        Ok(true)
    }

    fn row(
        &mut self,
        task: &Task<'_>,
        row: (&[u8], i64),
        cursor: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool>;

    /// Handles a deadline of the agenda. Unlike with other methods, records can come in between.
    fn due(&mut self, _due: &Due<'_>, _ctx: &mut Context<'_, '_>) -> Result<bool> {
        Ok(true)
    }

    /// Reads the state of the deadlines with these names, in one call of the host.
    fn prefetch(&self, _names: &[&[u8]]) -> Result<()> {
        Ok(())
    }

    /// Handles another timer.
    fn timer(&mut self, _key: &[u8], _ctx: &mut Context<'_, '_>) -> Result<()> {
        Ok(())
    }

    /// Writes all results again, from the key `next` on.
    fn rewrite(&mut self, _next: &mut Vec<u8>, _ctx: &mut Context<'_, '_>) -> Result<bool> {
        Ok(true)
    }

    /// Emits and stores the changes of a call. Returns the change in the number of its entries.
    fn end_call(&mut self, ctx: &mut Context<'_, '_>) -> Result<i64>;
}

/// A record of the shuffle.
pub(crate) struct Task<'a> {
    /// It is `None` only for a TRUNCATE.
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) message: Message<'a>,
    /// The event time at which it arrived. Earlier deadlines may have been handled.
    pub(crate) time_ms: i64,
}

impl Task<'_> {
    pub(crate) fn key(&self) -> &[u8] {
        self.key.unwrap_or_default()
    }
}

/// The progress in a task.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    rows: usize,
    /// The first member that the present row has not met yet.
    pub(crate) next: Vec<u8>,
    pub(crate) count: i64,
}

/// The state that all operators have in common.
pub(crate) struct Shared {
    pub(crate) agenda: Agenda,
    pub(crate) failures: Failures,
    pub(crate) timers: Timers,
    pub(crate) late: Option<Late>,
    /// The event time from the timestamp of a result to its deadline.
    pub(crate) delay_ms: i64,
    pub(crate) sequence: i64,
    /// The event time up to which deadlines are being handled.
    pub(crate) time_ms: i64,
    /// The rows that this call may still read or write.
    pub(crate) room: usize,
}

pub(crate) struct Context<'a, 'o> {
    pub(crate) shared: &'a mut Shared,
    pub(crate) emitter: &'a mut Emitter,
    pub(crate) target: Target<'a, 'o>,
}

impl Context<'_, '_> {
    /// Passes a row on. It has the same columns afterwards.
    pub(crate) fn emit(&mut self, row: &mut Row, weight: i64) -> Result<()> {
        let width = row.len();
        match self.emitter.prepare(row) {
            Ok(passes) => {
                let copies = self.emitter.write(passes.then_some(row), weight, &mut self.target)?;
                self.spend(
                    (copies + 1) * row.iter().map(Value::size).sum::<usize>() + copies * BYTES_OF_WORK,
                );
            }
            Err(failure) => self.fail(failure, &row[..width], weight)?,
        }
        row.truncate(width);
        Ok(())
    }

    pub(crate) fn fail(&mut self, failure: Failure, row: &[Value], weight: i64) -> Result<()> {
        self.report(failure, (row, weight), None)
    }

    fn report(&mut self, failure: Failure, row: (&[Value], i64), description: Option<&str>) -> Result<()> {
        self.spend(16 * BYTES_OF_WORK);
        self.shared.sequence += 1;
        let Shared { failures, timers, sequence, .. } = self.shared;
        let number = sequence.wrapping_add(self.target.record.offset() << 20);
        failures.add(failure, row, description, (self.target.at, number), timers)
    }

    pub(crate) fn late(&mut self, task: &Task<'_>, row: &[Value], rows: i64) -> Result<()> {
        millstream_sdk::metrics::counter("late_records", rows.unsigned_abs())?;
        if self.shared.late != Some(Late::Reject) {
            return Ok(());
        }
        let description = str::from_utf8(task.message.description).ok().filter(|text| !text.is_empty());
        let passed = match description {
            Some(_) => format!("the group ({})", shown(&[], row)),
            // An earlier plan has added them up.
            None if rows > 1 => format!("{rows} rows of this group"),
            None => "the row".to_owned(),
        };
        self.report(
            Failure(format!("late: event time has passed {passed}; raise `grace`")),
            (row, rows),
            description,
        )
    }

    /// Returns the time of a row, or reports that it has none.
    pub(crate) fn time_of(&mut self, time: &Deadline, row: &[Value]) -> Result<Option<i64>> {
        let found = time.time_of(row).filter(|time_us| ![i64::MIN, i64::MAX].contains(time_us));
        if found.is_none() {
            self.fail(Failure(NO_TIME.to_owned()), row, 1)?;
        }
        Ok(found)
    }

    /// Returns the event time at which the window of some rows closes, or reports that they have no open one.
    pub(crate) fn closing(
        &mut self,
        window: &Deadline,
        task: &Task<'_>,
        row: &[Value],
        rows: i64,
    ) -> Result<Option<i64>> {
        match self.time_of(window, row)?.map(|time_us| window.due_ms(time_us)) {
            Some(due_ms) if due_ms <= task.time_ms => self.late(task, row, rows).map(|()| None),
            open => Ok(open),
        }
    }

    /// Returns a new member that sorts by this number, and then by its arrival.
    pub(crate) fn member(&mut self, number: i64) -> [u8; 16] {
        self.shared.sequence += 1;
        let mut member = [0; 16];
        member[..8].copy_from_slice(&ordered(number));
        member[8..].copy_from_slice(&ordered(self.shared.sequence));
        member
    }

    /// Counts the work for a row of this size.
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.shared.room = self.shared.room.saturating_sub(1 + bytes / BYTES_OF_WORK);
    }

    pub(crate) fn has_room(&self) -> bool {
        self.shared.room > 0
    }
}
