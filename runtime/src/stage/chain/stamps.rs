//! The timestamps of one batch on its way through a chain: those that `time:` sets, and those that the partition's clock
//! follows.

use millstream_record::RecordBody;

use super::{Chain, lineage, next_input};
use crate::batch::InputBatch;
use crate::outputs::{OutputRecord, Transformed};
use crate::stage::rejection::Rejection;
use crate::time::TimeField;

/// The timestamps of the records of one batch.
#[derive(Default)]
pub(in crate::stage) struct Stamps {
    /// The time of each record of the stage's input. None if `time:` has not found one in it.
    entered: Vec<Option<i64>>,
    /// The records that reach the plugin with timers, or else leave the chain: the index of each one's origin, and its time.
    passed: Vec<(u32, i64)>,
    /// The times that a plugin has reported.
    ticks: Vec<i64>,
    /// True if all of them are the timestamps of their records. None without ticks.
    pub(in crate::stage) ticks_agree: Option<bool>,
}

impl Stamps {
    /// Begins a batch. With a field, returns the batch with the times that can be read already: a plugin may still have to parse
    /// the other records.
    pub(in crate::stage) fn begin(
        &mut self,
        input: &InputBatch,
        field: Option<&TimeField>,
    ) -> Option<InputBatch> {
        self.passed.clear();
        self.ticks.clear();
        self.ticks_agree = None;
        self.entered.clear();
        let Some(field) = field else {
            self.entered.extend(input.records.iter().map(|record| Some(record.timestamp)));
            return None;
        };
        self.entered
            .extend(input.records.iter().map(|record| field.read(input.fields(record).fields().1).ok()));
        Some(with_times(input, (0..).zip(self.entered.iter().copied())))
    }

    /// True if all records of the stage's input have a time.
    pub(in crate::stage) fn are_complete(&self) -> bool {
        self.entered.iter().all(Option::is_some)
    }

    /// Returns the batch with the times that were missing at the beginning. Records that have none now are rejected.
    pub(in crate::stage) fn complete(
        &self,
        batch: &InputBatch,
        field: &TimeField,
        rejected: &mut Vec<Rejection>,
    ) -> InputBatch {
        let time = |(index, record)| {
            let origin = lineage(batch, index).origin;
            if self.entered[origin as usize].is_some() {
                return Some((index, None));
            }
            let read = field.read(batch.fields(record).fields().1);
            let read = read.map_err(|reason| {
                rejected.push(Rejection { lacks_time: true, ..Rejection::new(origin, None, reason.into()) })
            });
            Some((index, Some(read.ok()?)))
        };
        with_times(batch, (0..).zip(&batch.records).filter_map(time))
    }

    /// Notes the records that reach the plugin with timers.
    pub(in crate::stage) fn pass_batch(&mut self, batch: &InputBatch) {
        let passed =
            (0..).zip(&batch.records).map(|(index, record)| (lineage(batch, index).origin, record.timestamp));
        self.passed.extend(passed);
    }

    /// Notes the records that a plugin has made of a batch.
    pub(in crate::stage) fn pass_outputs(&mut self, batch: &InputBatch, out: &Transformed) {
        self.passed.extend(out.outputs.iter().map(|OutputRecord { index, timestamp, .. }| {
            (lineage(batch, *index).origin, timestamp.unwrap_or(batch.records[*index as usize].timestamp))
        }));
    }

    /// Removes the outputs without key, value and headers, and notes their times.
    pub(super) fn take_ticks(&mut self, batch: &InputBatch, out: &mut Transformed) {
        out.outputs.retain(|output| {
            let record = &batch.records[output.index as usize];
            let body = output.body.map_or_else(|| batch.body(record), |body| body.of(&out.payload));
            let is_tick =
                matches!(RecordBody::trusted(body).fields(), (None, None, headers) if headers.len() == 0);
            if is_tick {
                let time = output.timestamp.unwrap_or(record.timestamp);
                let entered = self.entered[lineage(batch, output.index).origin as usize];
                self.ticks_agree = Some(self.ticks_agree != Some(false) && entered == Some(time));
                self.ticks.push(time);
            }
            !is_tick
        });
    }

    pub(in crate::stage) fn ticks(&self) -> impl Iterator<Item = i64> {
        self.ticks.iter().copied()
    }

    pub(in crate::stage) fn entered(&self) -> impl Iterator<Item = i64> {
        self.entered.iter().flatten().copied()
    }

    pub(in crate::stage) fn passed(&self) -> impl Iterator<Item = i64> {
        self.passed.iter().map(|(_, time)| *time)
    }

    /// True if a record of the stage's input has not passed.
    pub(in crate::stage) fn has_dropped(&self) -> bool {
        self.passed.chunk_by(|one, next| one.0 == next.0).count() < self.entered.len()
    }

    /// True if a plugin has changed the timestamp of a record.
    pub(in crate::stage) fn are_moved(&self) -> bool {
        self.passed.iter().any(|(origin, time)| self.entered[*origin as usize] != Some(*time))
    }

    /// Returns the time with which a record of the stage's input has reached the plugin with timers.
    pub(in crate::stage) fn at_timers(&self, origin: u32) -> i64 {
        // Mostly, each record has passed.
        if let Some((_, time)) = self.passed.get(origin as usize).filter(|(other, _)| *other == origin) {
            return *time;
        }
        let found = self.passed.binary_search_by_key(&origin, |(origin, _)| *origin);
        found.map_or(i64::MIN, |at| self.passed[at].1)
    }
}

/// Returns the records with these indexes, and with these times if they have one.
fn with_times(batch: &InputBatch, times: impl Iterator<Item = (u32, Option<i64>)>) -> InputBatch {
    let output =
        |(index, timestamp)| OutputRecord { index, topic: None, partition: None, timestamp, body: None };
    next_input(batch, &Transformed { outputs: times.map(output).collect(), ..Transformed::default() })
}

impl Chain {
    /// Notes the timestamps of the records that the plugins have returned so far.
    pub(super) fn note_passed(&mut self, input: &InputBatch) {
        let current = self.derived.as_ref().unwrap_or(input);
        match self.last {
            Some(last) => self.stamps.pass_outputs(current, &self.links[last].out),
            None => self.stamps.pass_batch(current),
        }
    }
}
