//! GROUP BY over hopping windows. A row is added to one pane, which is as long as the slide. A closing window adds up its panes.

use millstream_sdk::Result;
use millstream_sql_program::Panes;
use millstream_sql_value::Value;

use crate::agenda::Due;
use crate::bags::{Bags, Entry};
use crate::context::{Context, Cursor, Operator, Task};
use crate::group::Group;
use crate::rows::{decoded, first_number, ordered};

/// Panes and windows are known by their starts.
pub(super) struct OpenPanes {
    pub(super) plan: Panes,
    /// A member has the pane, and its first window that was open for these rows. The mark is the next window that needs it.
    pub(super) panes: Bags,
}

impl OpenPanes {
    /// Returns the distance from the start of a pane or a window to the column that closes it.
    fn to_closing_us(&self, length_us: i64) -> i64 {
        if self.plan.ends.contains(&self.plan.closes.column) { length_us } else { 0 }
    }

    fn due_ms(&self, window: i64) -> i64 {
        self.plan.closes.due_ms(window + self.to_closing_us(self.plan.size_us))
    }

    fn set_window(&self, row: &mut [Value], window: i64) {
        for (columns, time_us) in [(&self.plan.starts, window), (&self.plan.ends, window + self.plan.size_us)]
        {
            columns.iter().for_each(|column| row[*column] = Value::Timestamp(time_us));
        }
    }

    fn next_window(&mut self, key: &[u8], ctx: &mut Context<'_, '_>) -> Result<Option<i64>> {
        let mut next = None;
        self.panes.walk(key, &[], |pane| {
            ctx.spend(0);
            let window = *next.insert(pane.mark.min(next.unwrap_or(i64::MAX)));
            Ok(first_number(pane.member)? < window + self.plan.size_us)
        })?;
        Ok(next)
    }

    fn close(&mut self, key: &[u8], window: i64, ctx: &mut Context<'_, '_>) -> Result<()> {
        let mut group = Group::new(&self.plan.totals);
        self.panes.walk(key, &[], |pane| {
            let start = first_number(pane.member)?;
            if pane.mark == window {
                group.add_stored(pane.payload)?;
                ctx.spend(pane.payload.len());
                pane.mark += self.plan.slide_us;
                pane.count = i64::from(pane.mark <= start);
            }
            Ok(start < window + self.plan.size_us)
        })?;
        let mut row = decoded(&group.columns)?;
        self.set_window(&mut row, window);
        group.emit_behind(row, 1, ctx)
    }
}

impl Operator for OpenPanes {
    fn row(
        &mut self,
        task: &Task<'_>,
        (columns, rows): (&[u8], i64),
        _: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool> {
        let key = task.key();
        let mut row = decoded(columns)?;
        let Some(time_us) = ctx.time_of(&self.plan.closes, &row)? else { return Ok(true) };
        let pane = time_us - self.to_closing_us(self.plan.slide_us);
        let mut window = pane + self.plan.slide_us - self.plan.size_us;
        while self.due_ms(window) <= task.time_ms {
            self.set_window(&mut row, window);
            ctx.late(task, &row, rows)?;
            ctx.spend(0);
            if window == pane {
                return Ok(true);
            }
            window += self.plan.slide_us;
        }
        let mut group = Group::new(&self.plan.totals);
        self.panes.walk(key, &ordered(pane), |known| {
            let is_same = first_number(known.member)? == pane;
            if is_same && known.mark == window {
                group.add_stored(known.payload)?;
                known.count = 0;
            }
            Ok(is_same)
        })?;
        if group.rows == 0 {
            ctx.shared.agenda.add(self.due_ms(window), key, &[])?;
            ctx.shared.agenda.expect(self.due_ms(pane));
        }
        group.add((columns, rows), task.message.extra, self.plan.totals.len())?;
        let member = [pane, window].map(ordered);
        self.panes
            .add(key, Entry { mark: window, ..Entry::once(member.as_flattened(), &group.to_bytes()) })
            .map(|_| true)
    }

    fn prefetch(&self, names: &[&[u8]]) -> Result<()> {
        self.panes.prefetch(names.iter().copied())
    }

    fn due(&mut self, due: &Due<'_>, ctx: &mut Context<'_, '_>) -> Result<bool> {
        let key = due.name();
        // Results are written in the order of their windows. For another operator, all windows that have ended close at once.
        let until_ms = if ctx.emitter.sink.regroups() { ctx.shared.time_ms } else { due.at };
        let timestamp = ctx.target.at;
        let mut has_closed = false;
        while let Some(window) = self.next_window(key, ctx)? {
            if self.due_ms(window) > until_ms {
                // Otherwise an equal deadline has done this.
                if has_closed {
                    ctx.shared.agenda.add(self.due_ms(window), key, &[])?;
                }
                break;
            }
            if has_closed && !ctx.has_room() {
                return Ok(false);
            }
            ctx.target.at = timestamp + (self.due_ms(window) - due.at).max(0);
            self.close(key, window, ctx)?;
            has_closed = true;
        }
        Ok(true)
    }

    fn end_call(&mut self, _: &mut Context<'_, '_>) -> Result<i64> {
        self.panes.flush()
    }
}
