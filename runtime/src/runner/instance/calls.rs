//! Concurrent calls of sources and sinks. They work for a short time after a stop, so that a sink can finish its records.

use std::collections::BTreeMap;

use millstream_description::RECORD_HTTP_HEADER;
use wasmtime::Result;

use super::RunnerState;
use crate::batch::InputBatch;
use crate::grants::RunnerKind;
use crate::plugin::CallCause;
use crate::plugin::bindings::calls;
use crate::runner::poison::first_offset;
use crate::stage::TopicPartition;

impl RunnerState {
    /// Forgets the calls of records that are committed, and of those that are delivered again, which must get the same keys.
    pub(super) fn note_poll_for_calls(&self, polled: &[InputBatch]) {
        if !self.host.calls.is_granted() || polled.is_empty() {
            return;
        }
        let outstanding = self.session.poison.outstanding().iter();
        let mut earlier: BTreeMap<_, _> =
            outstanding.map(|(of, (first, next))| ((&*of.topic, of.partition), *first..*next)).collect();
        for batch in polled {
            if let Some((range, first)) =
                earlier.get_mut(&(&*batch.topic, batch.partition)).zip(first_offset(batch))
            {
                range.end = range.end.min(first);
            }
        }
        let mut keys = self.host.calls.keys.lock();
        keys.retain(|topic, partition, offset| {
            earlier.get(&(topic, partition)).is_some_and(|of| of.contains(&offset))
        });
        for batch in polled {
            keys.note_replays(batch);
        }
    }

    /// True if the keys of the sink's requests may depend on the records that a poll has.
    pub(super) fn needs_repeatable_polls(&self) -> bool {
        // A sink with progress keys finds its duplicates by itself.
        self.host.calls.is_granted()
            && !self.session.has_progress_keys
            && self.host.calls.keys.lock().names_records != Some(true)
    }

    /// Returns the header with which the dead letter of a record keeps the key of its failed request.
    pub(super) async fn failed_call_of(&mut self, partition: &TopicPartition, offset: i64) -> Option<String> {
        if !self.needs_repeatable_polls() {
            return None;
        }
        // A request that the plugin has just given up ends only when its task gets a turn.
        tokio::task::yield_now().await;
        let record = self.session.poison.find(partition, offset).ok()??;
        self.host.calls.keys.lock().note_rejection(&CallCause::in_batch(&record, offset)?.place)
    }

    /// Returns the cause of a request that does not name its record: the only record with its offset, or else all records
    /// that are not committed.
    pub(super) fn implied_cause(&self, offset: Option<i64>) -> Option<CallCause> {
        if !self.host.calls.is_granted() {
            return None;
        }
        if self.session.queueing.is_some() {
            return self.running_cause();
        }
        let records = &self.session.poison;
        let mut at_offset = records.kept().filter_map(|batch| CallCause::in_batch(batch, offset?));
        if let (Some(only), None) = (at_offset.next(), at_offset.next()) {
            return Some(only);
        }
        let (batch, first) = records.first_outstanding()?;
        let mut ranges = records.outstanding().iter();
        let (_, (_, next)) = ranges.next()?;
        let others =
            ranges.map(|(of, (first, next))| format!(" {} {} {first} {next}", of.topic, of.partition));
        let others: String = others.collect();
        // The request may be for any of several records, so it must not get the key of the first one.
        let is_alone = first + 1 == *next && others.is_empty();
        let name = (!is_alone).then(|| format!("{}{first} {next}{others}", CallCause::SEVERAL).into_bytes());
        Some(CallCause { name, ..CallCause::in_batch(batch, first)? })
    }
}

impl calls::Host for RunnerState {
    async fn start(&mut self, request: calls::Request) -> Result<u32> {
        self.begin_short_call().await;
        let is_named = request.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(RECORD_HTTP_HEADER));
        let cause = if is_named { None } else { self.implied_cause(request.offset) };
        let is_sink = self.session.kind() == RunnerKind::Sink;
        self.host.start_call(request, cause, is_sink, self.session.shutdown.cut_off.clone().cancelled_owned())
    }

    async fn next(&mut self) -> Result<Option<calls::Answer>> {
        self.host.begin_time();
        self.end_turn(false);
        self.pay_cpu_debt().await;
        self.session.rounds.note_concurrency(self.host.calls.concurrency());
        let answer = self.host.calls.next().await;
        if let Ok(Some(calls::Answer { outcome: Ok(response), .. })) = &answer {
            self.session.rounds.answered(response.status);
        }
        self.turn.begin(0);
        answer
    }
}
