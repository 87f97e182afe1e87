//! Session windows. Each open session has a deadline that is not later than its end.

use millstream_sdk::Result;
use millstream_sql_program::Sessions;
use millstream_sql_value::Value;

use crate::agenda::Due;
use crate::bags::{Bags, Entry};
use crate::context::{Context, Cursor, Operator, Task};
use crate::rows::{decoded, first_number, ordered};

pub(super) struct OpenSessions {
    plan: Sessions,
    /// The member is a session's end, and the mark its start.
    spans: Bags,
    /// By their times.
    rows: Bags,
}

impl OpenSessions {
    pub(super) fn open(plan: Sessions) -> Result<Self> {
        Ok(Self { plan, spans: Bags::open("sessions")?, rows: Bags::open("rows")? })
    }

    /// Returns the start and the end of the first session that ends after a time.
    fn session_after(&mut self, key: &[u8], time_us: i64) -> Result<Option<(i64, i64)>> {
        self.spans
            .first(key, &ordered(time_us + 1), |span| Ok((span.mark, first_number(span.member)?)))?
            .transpose()
    }

    fn due_ms(&self, end_us: i64) -> i64 {
        self.plan.time.due_ms(end_us - 1)
    }
}

impl Operator for OpenSessions {
    fn row(
        &mut self,
        task: &Task<'_>,
        (bytes, _): (&[u8], i64),
        _: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool> {
        let key = task.key();
        let row = decoded(bytes)?;
        let Some(time_us) = ctx.time_of(&self.plan.time, &row)? else { return Ok(true) };
        // Outside of an open session, such a row may belong to one that was written.
        if self.plan.time.due_ms(time_us) <= task.time_ms {
            let around = self.session_after(key, time_us)?;
            if around
                .is_none_or(|(start_us, end_us)| start_us > time_us || self.due_ms(end_us) <= task.time_ms)
            {
                return ctx.late(task, &row, 1).map(|()| true);
            }
        }
        let mut start_us = time_us;
        let mut end_us = time_us.saturating_add(self.plan.gap_us);
        let mut is_new = true;
        self.spans.walk(key, &ordered(time_us + 1), |span| {
            if span.mark >= end_us {
                return Ok(false);
            }
            start_us = start_us.min(span.mark);
            end_us = end_us.max(first_number(span.member)?);
            is_new = false;
            span.count = 0;
            Ok(true)
        })?;
        self.spans.add(key, Entry { member: &ordered(end_us), payload: &[], count: 1, mark: start_us })?;
        self.rows.add(key, Entry::once(&ctx.member(time_us), bytes))?;
        if is_new {
            ctx.shared.agenda.add(self.due_ms(end_us), key, &[])?;
        }
        ctx.shared.agenda.expect(self.due_ms(end_us));
        Ok(true)
    }

    fn due(&mut self, due: &Due<'_>, ctx: &mut Context<'_, '_>) -> Result<bool> {
        let key = due.name();
        while let Some((start_us, end_us)) = self.session_after(key, i64::MIN)? {
            if self.due_ms(end_us) > due.at {
                ctx.shared.agenda.add(self.due_ms(end_us), key, &[])?;
                break;
            }
            self.rows.walk(key, &ordered(start_us), |entry| {
                if !ctx.has_room() || first_number(entry.member)? >= end_us {
                    return Ok(false);
                }
                entry.count = 0;
                let mut row = decoded(entry.payload)?;
                row.extend([start_us, end_us].map(Value::Timestamp));
                ctx.emit(&mut row, 1).map(|()| true)
            })?;
            if !ctx.has_room() {
                return Ok(false);
            }
            self.spans.add(key, Entry { member: &ordered(end_us), count: -1, ..Entry::default() })?;
        }
        Ok(true)
    }

    fn end_call(&mut self, _: &mut Context<'_, '_>) -> Result<i64> {
        Ok(self.spans.flush()? + self.rows.flush()?)
    }
}
