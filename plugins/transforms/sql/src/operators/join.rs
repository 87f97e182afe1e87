//! All joins on equal keys. Each side keeps its rows, and an entry's mark counts the entries that it matches.
//!
//! Within a time, rows are sorted by their times and forgotten when no partner can come any more. Only then is a row written alone,
//! so that no result changes. Rows that wait for the totals of their window lie in the agenda until it closes.

use std::iter::repeat_n;

use millstream_sdk::Result;
use millstream_sql_program::wire::{NULL_KEY, RIGHT, read_row};
use millstream_sql_program::{Join, JoinKind, Within};
use millstream_sql_value::Value;

use crate::agenda::Due;
use crate::bags::{Bags, Entry};
use crate::context::{Context, Cursor, Operator, Task};
use crate::rows::{Row, all_hold, decoded, first_number, malformed, ordered};
use crate::totals::too_many;

const LEFT: usize = 0;
/// The deadline of a waiting row is named by its sequence number and its key.
const SEQUENCE_BYTES: usize = 8;

pub(super) struct Sides {
    plan: Join,
    sides: [Bags; 2],
    pair: Row,
}

/// A row that is added or taken back.
struct Change<'a> {
    side: usize,
    row: &'a [u8],
    weight: i64,
    /// 1 if it makes a new entry, -1 if it removes one, and otherwise 0.
    entries: i64,
    /// The latest time of its partners.
    until_us: Option<i64>,
}

impl Sides {
    pub(super) fn open(plan: Join) -> Result<Self> {
        Ok(Self { plan, sides: [Bags::open("left")?, Bags::open("right")?], pair: Row::new() })
    }

    /// Emits the effects of a change on the other side, and counts its partners in the cursor.
    fn meet(
        &mut self,
        key: &[u8],
        change: &Change<'_>,
        cursor: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool> {
        let Self { plan, sides, pair } = self;
        let other = 1 - change.side;
        let from = std::mem::take(&mut cursor.next);
        let mut is_done = true;
        let mut own = Row::new();
        sides[other].walk(key, &from, |entry| {
            if change.until_us.is_some() && Some(first_number(entry.member)?) > change.until_us {
                return Ok(false);
            }
            if !ctx.has_room() {
                cursor.next = entry.member.to_vec();
                is_done = false;
                return Ok(false);
            }
            let partner = if plan.merges[other] { entry.member } else { entry.payload };
            ctx.spend(partner.len());
            if own.is_empty() {
                own = decoded(change.row)?;
            }
            pair.clear();
            pair.extend_from_slice(if change.side == LEFT { &own } else { &[] });
            read_row(partner, pair).ok_or_else(malformed)?;
            pair.extend_from_slice(if change.side == LEFT { &[] } else { &own });
            match all_hold(&plan.conditions, pair) {
                Ok(true) => {}
                Err(failure) if change.entries != 0 => {
                    return ctx.fail(failure, pair, change.entries).map(|()| true);
                }
                _ => return Ok(true),
            }
            cursor.count += 1;
            if let Some(within) = &plan.within {
                let own_us = within.times[change.side].time_of(&own).unwrap_or(0);
                stamp(within, own_us.max(first_number(entry.member)?), ctx);
            }
            if plan.kind.has_pairs() {
                ctx.emit(pair, change.weight.checked_mul(entry.count).ok_or_else(too_many)?)?;
            }
            if plan.kind.writes_alone(other) {
                let was_matched = entry.mark > 0;
                entry.mark += change.entries;
                if was_matched != (entry.mark > 0) && plan.within.is_none() {
                    emit_alone(plan, other, (partner, -entry.count), was_matched, ctx)?;
                    emit_alone(plan, other, (partner, entry.count), !was_matched, ctx)?;
                }
            }
            Ok(true)
        })?;
        Ok(is_done)
    }
}

/// Gives the next results this time, unless they belong to a window, or another operator reads them.
fn stamp(within: &Within, time_us: i64, ctx: &mut Context<'_, '_>) {
    if within.keeps_times && ctx.shared.delay_ms > 0 && (0..i64::MAX).contains(&time_us) {
        ctx.target.at = time_us / 1000;
    }
}

/// Emits the result that a row has beside its pairs.
fn emit_alone(
    plan: &Join,
    side: usize,
    (row, weight): (&[u8], i64),
    is_matched: bool,
    ctx: &mut Context<'_, '_>,
) -> Result<()> {
    let has_result = plan.kind == JoinKind::Mark || is_matched == (plan.kind == JoinKind::Semi);
    if !has_result || !plan.kind.writes_alone(side) {
        return Ok(());
    }
    let mut result = Row::from_iter(repeat_n(Value::Null, side * plan.widths[LEFT]));
    read_row(row, &mut result).ok_or_else(malformed)?;
    if plan.kind.has_pairs() {
        result.resize(plan.widths.iter().sum(), Value::Null);
    } else if plan.kind == JoinKind::Mark {
        result.push(Value::Bool(is_matched));
    }
    ctx.emit(&mut result, weight)
}

/// Returns the earliest and the latest time of a row's partners.
fn reach(within: &Within, side: usize, time_us: i64) -> [i64; 2] {
    match side {
        LEFT => [within.most_us, within.least_us].map(|difference| time_us.saturating_sub(difference)),
        _ => [within.least_us, within.most_us].map(|difference| time_us.saturating_add(difference)),
    }
}

/// Returns the event time at which all partners of a row have arrived.
fn expiry_ms(within: &Within, side: usize, time_us: i64) -> i64 {
    within.times[1 - side].due_ms(reach(within, side, time_us)[1])
}

impl Operator for Sides {
    fn row(
        &mut self,
        task: &Task<'_>,
        (row, weight): (&[u8], i64),
        cursor: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool> {
        let key = task.key();
        let side = usize::from(task.message.flags & RIGHT);
        let time_us = match &self.plan.within {
            Some(within) => within.times[side].time_of(&decoded(row)?),
            None => Some(0),
        };
        if let Some((within, time_us)) = self.plan.within.as_ref().zip(time_us)
            && ctx.shared.delay_ms > 0
        {
            if within.keeps_times {
                stamp(within, time_us, ctx);
            } else {
                // The totals of a window arrive with the time of their deadline, which lies in a later window.
                ctx.target.at = ctx.target.at.min(expiry_ms(within, side, time_us) - ctx.shared.delay_ms);
            }
        }
        let Some(time_us) = time_us.filter(|_| task.message.flags & NULL_KEY == 0) else {
            return emit_alone(&self.plan, side, (row, weight), false, ctx).map(|()| true);
        };
        let mut change = Change { side, row, weight, entries: 1, until_us: None };
        if let Some(within) = &self.plan.within {
            if within.times[side].due_ms(time_us) <= task.time_ms {
                return ctx.late(task, &decoded(row)?, 1).map(|()| true);
            }
            if within.waiting == Some(side) {
                let name = [&ctx.member(time_us)[SEQUENCE_BYTES..], key].concat();
                return ctx.shared.agenda.add(expiry_ms(within, side, time_us), &name, row).map(|()| true);
            }
            let [earliest_us, latest_us] = reach(within, side, time_us);
            change.until_us = Some(latest_us);
            if cursor.next.is_empty() {
                cursor.next = ordered(earliest_us).to_vec();
            }
        }
        let mut partners = None;
        if self.plan.merges[side]
            && let Some(known) = self.sides[side].get(key, row)?
        {
            change.entries = -i64::from(known.count == -weight);
            partners = Some(known.mark);
        }
        if (self.plan.kind.has_pairs() || change.entries != 0) && !self.meet(key, &change, cursor, ctx)? {
            return Ok(false);
        }
        let mark = partners.unwrap_or(cursor.count);
        if self.plan.merges[side] {
            self.sides[side].add(key, Entry { member: row, payload: &[], count: weight, mark })?;
        } else {
            let member = ctx.member(time_us);
            let member = if self.plan.within.is_some() { &member } else { &member[8..] };
            self.sides[side].add(key, Entry { member, payload: row, count: weight, mark })?;
        }
        match &self.plan.within {
            Some(within @ Within { waiting: Some(_), .. }) => {
                ctx.shared.agenda.add_last(expiry_ms(within, side, time_us), key)?;
            }
            Some(within) => ctx.shared.agenda.add(expiry_ms(within, side, time_us), key, &[])?,
            None => emit_alone(&self.plan, side, (row, weight), mark > 0, ctx)?,
        }
        Ok(true)
    }

    fn prefetch(&self, names: &[&[u8]]) -> Result<()> {
        if let Some(Within { waiting: Some(side), .. }) = self.plan.within {
            return self.sides[1 - side].prefetch(names.iter().filter_map(|name| name.get(SEQUENCE_BYTES..)));
        }
        self.sides.iter().try_for_each(|rows| rows.prefetch(names.iter().copied()))
    }

    fn due(&mut self, due: &Due<'_>, ctx: &mut Context<'_, '_>) -> Result<bool> {
        let within = self.plan.within.as_ref().ok_or_else(malformed)?;
        if let Some(side) = within.waiting.filter(|_| !due.payload.is_empty()) {
            let change = Change { side, row: due.payload, weight: 1, entries: 1, until_us: None };
            let mut cursor = Cursor::default();
            // There is room for one partner.
            self.meet(&due.name()[SEQUENCE_BYTES..], &change, &mut cursor, ctx)?;
            return emit_alone(&self.plan, side, (change.row, 1), cursor.count > 0, ctx).map(|()| true);
        }
        for (side, rows) in
            self.sides.iter_mut().enumerate().filter(|(side, _)| within.waiting != Some(*side))
        {
            rows.walk(due.name(), &[], |entry| {
                if !ctx.has_room() || expiry_ms(within, side, first_number(entry.member)?) > due.at {
                    return Ok(false);
                }
                entry.count = 0;
                ctx.spend(entry.payload.len());
                stamp(within, first_number(entry.member)?, ctx);
                emit_alone(&self.plan, side, (entry.payload, 1), entry.mark > 0, ctx).map(|()| true)
            })?;
        }
        Ok(ctx.has_room())
    }

    fn end_call(&mut self, _: &mut Context<'_, '_>) -> Result<i64> {
        self.sides.iter_mut().map(Bags::flush).sum()
    }
}
