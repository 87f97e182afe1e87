//! Gives an operator its records and deadlines, and bounds the work of each call.
//!
//! One row can have a million partners. A record that is not finished waits in the state, all later ones queue behind it, and a
//! timer continues the work. So an operator sees one change at a time, whatever the size of the calls.

use std::ops::Range;

use millstream_sdk::description::WAITING_STORE;
use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;
use millstream_sql_program::wire::Message;
use millstream_sql_program::{self as program, Answer, Program};
use millstream_sql_value::{read_bytes, read_int, write_bytes, write_int};
use serde::{Deserialize, Serialize};
use table_rows::{WORK, begin_work, continue_at_once};

use crate::agenda::{Agenda, DueGroup, Span};
use crate::bundles::BUNDLE_ROWS;
use crate::context::{Context, Cursor, Operator, Shared, Task};
use crate::emitter::Emitter;
use crate::failures::Failures;
use crate::rows::{Target, malformed, message, ordered};
use crate::{functions, operators};

/// The rows that a call may read or write, and those in addition for each of its records.
const ROOM_OF_CALL: usize = if cfg!(test) { 20 } else { 20_000 };
const ROOM_OF_RECORD: usize = if cfg!(test) { 1 } else { 16 };
/// The name of a store, and its only key.
const META: &str = "meta";

pub(crate) struct Driver {
    shared: Shared,
    work: Work,
    results_id: u32,
    metas: State<Meta>,
    waiting: State<i64>,
    /// The summary at the beginning of this call. `None` between calls.
    before: Option<Meta>,
}

struct Work {
    id: u32,
    /// The ids of the queries whose state and records it takes, too.
    earlier: Vec<u32>,
    operator: Box<dyn Operator>,
    answer: Option<Answer>,
    waits: bool,
    queue: State<Bytes>,
    meta: Meta,
}

/// The summary of a partition's state. It is deleted with the last entry.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Meta {
    id: u32,
    results_id: u32,
    entries: i64,
    sequence: i64,
    /// The latest timestamp of its records.
    latest: i64,
    /// The numbers of the records that wait, and the progress in the first one.
    queued: Range<i64>,
    cursor: Cursor,
    /// The first key whose result an earlier query has written.
    outdated: Option<Vec<u8>>,
    agenda: Span,
}

impl Meta {
    fn is_busy(&self) -> bool {
        self.outdated.is_some() || !self.queued.is_empty()
    }

    fn is_used(&self) -> bool {
        self.entries > 0 || self.is_busy()
    }
}

impl Driver {
    pub(crate) fn open(program: &Program, operator: &program::Operator) -> Result<Self> {
        Ok(Self {
            shared: Shared {
                agenda: Agenda::open()?,
                failures: Failures::open(program)?,
                timers: Timers::open()?,
                late: program.late,
                delay_ms: program.delay_ms,
                sequence: 0,
                time_ms: 0,
                room: 0,
            },
            work: Work {
                id: program.id,
                earlier: match operator {
                    program::Operator::Aggregate(plan) => plan.earlier.iter().map(|of| of.id).collect(),
                    _ => Vec::new(),
                },
                operator: operators::open(operator.clone())?,
                answer: if let program::Operator::Answers(answer) = operator {
                    Some(answer.clone())
                } else {
                    None
                },
                waits: operator.waits(),
                queue: State::open("queue")?,
                meta: Meta::default(),
            },
            results_id: program.results_id,
            metas: State::open(META)?,
            waiting: State::open(WAITING_STORE)?,
            before: None,
        })
    }

    fn begin_call(&mut self) -> Result<()> {
        let new = || Meta { id: self.work.id, results_id: self.results_id, ..Meta::default() };
        let mut meta = self.metas.get(META)?.unwrap_or_else(new);
        if meta.id != self.work.id && !self.work.earlier.contains(&meta.id) {
            return Err(table_rows::changed("another query"));
        }
        self.before = Some(meta.clone());
        meta.id = self.work.id;
        if meta.results_id != self.results_id {
            meta.results_id = self.results_id;
            meta.outdated = Some(Vec::new());
        }
        self.shared.sequence = meta.sequence;
        self.shared.agenda.span = meta.agenda;
        self.shared.room = ROOM_OF_CALL;
        self.work.meta = meta;
        Ok(())
    }

    pub(crate) fn record<'a>(&'a mut self, emitter: &'a mut Emitter, target: Target<'a, '_>) -> Result<()> {
        if self.before.is_none() {
            self.begin_call()?;
        }
        let record = target.record;
        let ctx = &mut Context { shared: &mut self.shared, emitter, target };
        if record.timer().is_none() {
            return self.work.arrive(record, ctx);
        }
        if record.key() == Some(WORK) {
            begin_work(&mut ctx.shared.timers)?;
        }
        ctx.target.at = self.work.meta.latest;
        self.work.operator.timer(record.key().unwrap_or_default(), ctx)?;
        if self.work.rewrite(ctx)? && self.work.take_queued(ctx)? {
            self.work.meet_deadlines(ctx)?;
        }
        Ok(())
    }

    pub(crate) fn end_call<'a>(
        &'a mut self,
        emitter: &'a mut Emitter,
        mut target: Target<'a, '_>,
    ) -> Result<()> {
        let Some(before) = self.before.take() else { return Ok(()) };
        let has_fired = target.record.timer().is_some();
        let meta = &mut self.work.meta;
        if has_fired {
            target.at = if meta.latest > 0 { meta.latest } else { self.shared.timers.wall_time() };
        }
        meta.entries +=
            self.work.operator.end_call(&mut Context { shared: &mut self.shared, emitter, target })?;
        meta.entries += self.shared.agenda.flush(before.agenda, has_fired, &mut self.shared.timers)?;
        meta.sequence = self.shared.sequence;
        meta.agenda = self.shared.agenda.span;
        if meta.is_busy() {
            continue_at_once(&mut self.shared.timers, WORK)?;
            self.waiting.put("count", (meta.queued.end - meta.queued.start).max(1))?;
        } else if before.is_busy() {
            self.waiting.delete("count")?;
        }
        match meta.is_used() {
            true if *meta != before => self.metas.put(META, meta.clone()),
            false if before.is_used() => self.metas.delete(META),
            _ => Ok(()),
        }
    }
}

impl Work {
    fn message<'v>(&self, value: Option<&'v [u8]>) -> Result<Message<'v>> {
        message(value, self.id).or_else(|error| {
            value.and_then(Message::read).filter(|of| self.earlier.contains(&of.id)).ok_or(error)
        })
    }

    fn event_time(&self, ctx: &Context<'_, '_>) -> Result<i64> {
        Ok(if self.waits { ctx.shared.timers.event_time()?.unwrap_or(0) } else { 0 })
    }

    fn arrive(&mut self, record: &Record<'_>, ctx: &mut Context<'_, '_>) -> Result<()> {
        let answered =
            self.answer.as_ref().map(|answer| functions::answered(answer, record, self.id)).transpose()?;
        let value = answered.as_deref().or(record.value());
        let task = Task { key: record.key(), message: self.message(value)?, time_ms: self.event_time(ctx)? };
        self.meta.latest = self.meta.latest.max(record.timestamp());
        if !self.meta.is_busy() && ctx.has_room() {
            ctx.shared.room += ROOM_OF_RECORD * task.message.rows().take(BUNDLE_ROWS).count().max(1);
            if self.take(&task, ctx)? {
                return Ok(());
            }
        }
        let mut bytes = Vec::new();
        for number in [record.timestamp(), task.time_ms, task.key.is_some().into()] {
            write_int(&mut bytes, number);
        }
        write_bytes(&mut bytes, task.key());
        bytes.extend_from_slice(value.unwrap_or_default());
        self.queue.put(ordered(self.meta.queued.end), Bytes(bytes))?;
        self.meta.queued.end += 1;
        Ok(())
    }

    fn take(&mut self, task: &Task<'_>, ctx: &mut Context<'_, '_>) -> Result<bool> {
        let is_done = self.operator.take(task, &mut self.meta.cursor, ctx)?;
        if is_done {
            self.meta.cursor = Cursor::default();
        }
        Ok(is_done)
    }

    fn rewrite(&mut self, ctx: &mut Context<'_, '_>) -> Result<bool> {
        let Some(next) = &mut self.meta.outdated else { return Ok(true) };
        let is_clear = !next.is_empty() || ctx.shared.failures.clear(&mut ctx.shared.timers)?;
        if is_clear && self.operator.rewrite(next, ctx)? {
            self.meta.outdated = None;
        }
        Ok(self.meta.outdated.is_none())
    }

    fn take_queued(&mut self, ctx: &mut Context<'_, '_>) -> Result<bool> {
        while !self.meta.queued.is_empty() && ctx.has_room() {
            let name = ordered(self.meta.queued.start);
            let bytes = self.queue.get(name)?.ok_or_else(malformed)?;
            let mut rest = &bytes[..];
            let mut number = || read_int(&mut rest).ok_or_else(malformed);
            ctx.target.at = number()?;
            let time_ms = number()?;
            let has_key = number()? != 0;
            let key = read_bytes(&mut rest).filter(|_| has_key);
            if !self.take(&Task { key, message: self.message(Some(rest))?, time_ms }, ctx)? {
                break;
            }
            // It has also read some pages.
            ctx.spend(bytes.len() + 1024);
            self.queue.delete(name)?;
            self.meta.queued.start += 1;
        }
        Ok(self.meta.queued.is_empty())
    }

    fn meet_deadlines(&mut self, ctx: &mut Context<'_, '_>) -> Result<()> {
        let time_ms = self.event_time(ctx)?;
        ctx.shared.time_ms = time_ms;
        let mut group = ctx.shared.agenda.next(&DueGroup::default(), 0, time_ms)?;
        let mut continues = true;
        while continues && !group.is_empty() {
            self.operator.prefetch(&Vec::from_iter(group.iter().map(|due| due.name())))?;
            let mut handled = 0;
            for due in group.iter() {
                if ctx.shared.agenda.is_overtaken(&due) {
                    break;
                }
                ctx.target.at = due.at - ctx.shared.delay_ms;
                continues = ctx.has_room() && self.operator.due(&due, ctx)?;
                if !continues {
                    break;
                }
                ctx.spend(due.payload.len());
                handled += 1;
            }
            group = ctx.shared.agenda.next(&group, handled, time_ms)?;
        }
        Ok(())
    }
}
