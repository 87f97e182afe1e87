//! GROUP BY. A group is written once for each call that changes it, or once when its window closes.

use millstream_sdk::description::START_TIMER;
use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;
use millstream_sql_program::{Aggregate, Sort};
use millstream_sql_value::{Value, read_int};

use crate::agenda::Due;
use crate::bags::{Bags, Entry};
use crate::context::{Context, Cursor, Operator, Task};
use crate::group::Group;
use crate::rows::{Map, ONLY_KEY, decoded, entry, malformed};
use crate::totals::Running;

pub(super) struct Groups {
    plan: Aggregate,
    stored: State<Bytes>,
    /// A group has one bag for all of its totals.
    values: Bags,
    /// The groups that this call has used.
    open: Map<Group>,
}

impl Groups {
    pub(super) fn open(plan: Aggregate) -> Result<Self> {
        Ok(Self { plan, stored: State::open("groups")?, values: Bags::open("values")?, open: Map::default() })
    }
}

/// Adds a value to a total that keeps its values, or takes it back.
///
/// The members of an extreme begin with the total's index. Those of a distinct value end with it, so that totals of the same
/// column change the same page.
fn change_value(
    values: &mut Bags,
    bag: &[u8],
    (index, total): (u16, &mut Running),
    value: Value,
    count: i64,
) -> Result<()> {
    let mut member = Vec::with_capacity(32);
    if let Running::Extreme(best, better) = total {
        let prefix = index.to_be_bytes();
        member.extend(prefix);
        let order = Sort { column: 0, is_descending: better.is_gt(), has_nulls_first: false };
        order.write(std::slice::from_ref(&value), &mut member);
        let mark = member.len() as i64;
        value.write(&mut member);
        values.add(bag, Entry { member: &member, payload: &[], count, mark })?;
        if best.is_null() || value.compare(best) != better.reverse() {
            let first = values.first(bag, &prefix, |entry| match entry.member.starts_with(&prefix) {
                true => Value::read(&mut entry.member.get(entry.mark as usize..)?),
                false => Some(Value::Null),
            })?;
            *best = first.unwrap_or(Some(Value::Null)).ok_or_else(malformed)?;
        }
        return Ok(());
    }
    member.push(u8::MAX);
    value.write_key(&mut member);
    member.extend(index.to_be_bytes());
    // A sum must take back the spelling that it has added: 1.0 is not 1.00.
    let mut payload = Vec::new();
    let mut added = None;
    if let Running::Sum(..) = total {
        value.write(&mut payload);
        added = values.get(bag, &member)?.and_then(|mut entry| Value::read(&mut entry.payload));
    }
    let before = values.add(bag, Entry { member: &member, payload: &payload, count, mark: 0 })?;
    if before == 0 || before + count == 0 {
        total.add(&added.unwrap_or(value), count.signum());
    }
    Ok(())
}

impl Operator for Groups {
    fn row(
        &mut self,
        task: &Task<'_>,
        (columns, rows): (&[u8], i64),
        _: &mut Cursor,
        ctx: &mut Context<'_, '_>,
    ) -> Result<bool> {
        let key = task.key();
        let group = entry(&mut self.open, key, || Group::read(&self.plan.totals, self.stored.get(key)?))?;
        if let Some(window) = &self.plan.closes {
            let Some(due_ms) = ctx.closing(window, task, &decoded(columns)?, rows)? else { return Ok(true) };
            if group.rows == 0 {
                ctx.shared.agenda.add(due_ms, key, &[])?;
            }
        }
        let earlier = self.plan.earlier.iter().find(|earlier| earlier.id == task.message.id);
        let count = earlier.map_or(self.plan.totals.len(), |earlier| earlier.totals);
        let mut rest = group.add((columns, rows), task.message.extra, count)?;
        while let Some(index) = read_int(&mut rest) {
            let (value, count) = Value::read(&mut rest).zip(read_int(&mut rest)).ok_or_else(malformed)?;
            let total = group.totals.get_mut(index as usize).ok_or_else(malformed)?;
            change_value(&mut self.values, key, (index as u16, total), value, count)?;
        }
        Ok(true)
    }

    fn prefetch(&self, names: &[&[u8]]) -> Result<()> {
        self.stored.prefetch_keys(names.iter().copied())
    }

    fn due(&mut self, due: &Due<'_>, ctx: &mut Context<'_, '_>) -> Result<bool> {
        let key = due.name();
        if self.plan.totals.iter().any(|total| total.keeps_values) {
            let is_empty = self.values.walk(key, &[], |entry| {
                entry.count = 0;
                ctx.spend(entry.member.len());
                Ok(ctx.has_room())
            })?;
            if !is_empty {
                return Ok(false);
            }
        }
        let group = entry(&mut self.open, key, || Group::read(&self.plan.totals, self.stored.get(key)?))?;
        group.rows = 0;
        group.emit(1, ctx).map(|()| true)
    }

    fn timer(&mut self, key: &[u8], _: &mut Context<'_, '_>) -> Result<()> {
        if self.plan.is_global && key == START_TIMER {
            entry(&mut self.open, ONLY_KEY, || Group::read(&self.plan.totals, self.stored.get(ONLY_KEY)?))?;
        }
        Ok(())
    }

    fn rewrite(&mut self, next: &mut Vec<u8>, ctx: &mut Context<'_, '_>) -> Result<bool> {
        for stored in self.stored.range(next.clone(), [u8::MAX; 64])? {
            let (key, bytes) = stored?;
            if !ctx.has_room() {
                *next = key;
                return Ok(false);
            }
            let group = Group::read(&self.plan.totals, Some(bytes))?;
            if let Some(results) = &mut ctx.emitter.sink.results {
                results.erase(&decoded(&group.columns)?);
            }
            group.emit(1, ctx)?;
        }
        Ok(true)
    }

    fn end_call(&mut self, ctx: &mut Context<'_, '_>) -> Result<i64> {
        let mut added = self.values.flush()?;
        for (key, mut group) in self.open.drain(..) {
            let now = (group.rows > 0 || self.plan.is_global).then(|| group.to_bytes());
            if now == group.before {
                continue;
            }
            added += i64::from(now.is_some()) - i64::from(group.before.is_some());
            if self.plan.closes.is_none() && now.is_some() {
                group.emit(1, ctx)?;
            }
            if self.plan.closes.is_none() && group.before.is_some() {
                Group::read(&self.plan.totals, group.before.take())?.emit(-1, ctx)?;
            }
            match now {
                Some(bytes) => self.stored.put(key, bytes)?,
                None => self.stored.delete(key)?,
            }
        }
        Ok(added)
    }
}
