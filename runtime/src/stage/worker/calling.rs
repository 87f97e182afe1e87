//! A stage whose plugins call services. It needs many records at a time, and a service must not block a deploy or a rebalance.

use std::iter::Peekable;
use std::time::Duration;

use millstream_port::FetchedPartition;
use millstream_record::{BatchError, RecordBatch};
use tokio::time::{sleep, timeout};

use super::processor::{BatchProcessor, Halt};
use crate::batch::{InputBatch, Position};
use crate::plugin::PluginError;
use crate::stage::chain::lost_origins::with_lost_origins;
use crate::stage::deployment::instances::start_chains;
use crate::stage::output::repartition::{with_source, without_row_marks};
use crate::stage::spec::StagePlugin;
use crate::stage::status::{StageShared, StageState};
use crate::stage::{REPARTITION_PREFIX, has_bit};
use crate::state::timers_of;

/// No batch is joined to records that have this size.
const JOINED_BYTES_MAX: usize = 1024 * 1024;
/// The time for which a stop, a new version or a rebalance waits for the answers of a batch, unless its calls are stuck.
const GRACE: Duration = Duration::from_secs(20);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The waits before a batch is repeated. Each attempt has hundreds of requests, whose CPU time other stages would lack.
const OUTAGE_WAIT_MIN: Duration = Duration::from_secs(1);
const OUTAGE_WAIT_MAX: Duration = Duration::from_secs(16);

impl BatchProcessor {
    /// Removes the headers that are not for plugins, and marks the records that have lost their origin.
    pub(super) fn for_plugins(&self, input: InputBatch) -> InputBatch {
        let (keys, from) = (&self.shared.spec.keys, &self.shared.spec.from);
        let input = match keys.has_state_by_key && !input.topic.starts_with(REPARTITION_PREFIX) {
            true => without_row_marks(input),
            false => with_source(input),
        };
        let is_lost = |at: usize| has_bit(keys.numbering.lost_inputs, at);
        match keys.numbering.lost {
            Some(lost) if from.iter().position(|topic| *topic == input.topic).is_some_and(is_lost) => {
                with_lost_origins(input, lost)
            }
            _ => input,
        }
    }

    /// Adds later batches to `input`, so that the producer's batches don't limit the concurrency. Returns their bytes, and the
    /// offset after them.
    pub(super) fn join_later<'a>(
        &mut self,
        input: &mut InputBatch,
        fetched: &FetchedPartition,
        later: &mut Peekable<impl Iterator<Item = Result<RecordBatch<'a>, BatchError>>>,
    ) -> (usize, i64) {
        let mut taken = (0, 0);
        let Some(records_max) = self.chains.of(input.partition).records_for_calls else { return taken };
        let mut parts = Vec::new();
        let mut records = input.len();
        let mut bytes = input.section.len();
        while let Some(Ok(batch)) = later.peek() {
            let opened =
                InputBatch::open(Position::Stream, &input.topic, input.partition, batch, &fetched.batches, 0);
            // The error is reported when the batch has its turn.
            let Ok(opened) = opened else { break };
            if let Some(part) = opened.map(|part| self.for_plugins(part)) {
                records += part.len();
                bytes += part.section.len();
                let is_near = i32::try_from(batch.last_offset().saturating_sub(input.base_offset)).is_ok();
                if records > records_max
                    || bytes > JOINED_BYTES_MAX
                    || !is_near
                    || self.needs_producer(batch)
                    || part.source_topic() != input.source_topic()
                {
                    break;
                }
                self.note_producer(batch);
                parts.push(part);
            }
            taken = (taken.0 + batch.size_in_bytes(), batch.next_offset());
            later.next();
        }
        if !parts.is_empty() {
            *input = input.joined(&parts);
        }
        taken
    }

    /// Waits longer after each failed attempt. A new version or a rebalance ends the wait.
    pub(super) async fn wait_for_service(&mut self, reason: String) -> Result<(), Halt> {
        self.outage_wait = (self.outage_wait * 2).clamp(OUTAGE_WAIT_MIN, OUTAGE_WAIT_MAX);
        for _ in 0..self.outage_wait.as_secs() {
            self.wait(reason.clone(), Duration::from_secs(1)).await?;
            if !self.owned.revoked.lock().is_empty()
                || !self.shared.deployments.is_current(self.chains.generation())
            {
                break;
            }
        }
        Ok(())
    }

    /// Maps records through the chain. Returns none if their calls were given up for a new version or a rebalance.
    pub(super) async fn map(
        &mut self,
        input: &InputBatch,
    ) -> Result<Option<Result<(), (usize, PluginError)>>, Halt> {
        loop {
            let mapped = self.map_once(input).await?;
            if !self.commit_claims(input).await? {
                return Ok(mapped);
            }
        }
    }

    /// Returns true if the records must be mapped again, because their keys had to be committed first.
    pub(super) async fn commit_claims(&mut self, input: &InputBatch) -> Result<bool, Halt> {
        if !std::mem::take(&mut self.chains.of_mut(input.partition).has_open_claims) {
            return Ok(false);
        }
        let Some((state, first)) = self.state_of(input.partition).zip(input.records.first()) else {
            return Ok(false);
        };
        self.unit.include(&state);
        // An offset lets the group refuse the commit from a former owner.
        self.move_to(&self.reading.clone(), input.offset(first));
        self.send_unit(None).await;
        let committed = self.unit.until_due(Duration::ZERO, self.shared.clock.wall_ms());
        self.finish.run_until_cancelled(committed).await.ok_or(Halt::Asked)?;
        Ok(true)
    }

    async fn map_once(
        &mut self,
        input: &InputBatch,
    ) -> Result<Option<Result<(), (usize, PluginError)>>, Halt> {
        // A tap shows the whole output of each record.
        let stays_whole = self.shared.taps.is_open()
            || self.originals.may_expire(&self.shared.spec, self.shared.clock.monotonic());
        let output = self.topology.outputs.first().filter(|_| !stays_whole);
        self.chains.of_mut(input.partition).narrow.prepare(output.map(|topic| topic.rules.clone()));
        if self.chains.of(input.partition).records_for_calls.is_none() {
            return Ok(Some(self.chains.of_mut(input.partition).transform(input).await));
        }
        // Earlier results don't wait for the service.
        self.send_unit(None).await;
        let generation = self.chains.generation();
        let running = self.shared.deployments.current();
        let is_rebalancing = || !self.owned.revoked.lock().is_empty();
        let outdated = async {
            while !is_rebalancing() && self.shared.deployments.is_current(generation) {
                sleep(CHECK_INTERVAL).await;
            }
            self.shared.until_calls_overdue(&running.plugins).await;
        };
        tokio::select! {
            biased;
            mapped = self.chains.of_mut(input.partition).transform(input) => match mapped {
                Err((_, PluginError::Service { .. })) if is_rebalancing() => {}
                mapped => return Ok(Some(mapped)),
            },
            () = outdated => {}
        }
        // Only the records of a revoked partition can be left to its next owner.
        if is_rebalancing()
            && (timers_of(input).is_some() || !self.owned.revoked.lock().contains(&self.reading))
        {
            return Err(calls_given_up());
        }
        self.chains = start_chains(&self.shared, self.task).await?;
        self.shared.set_state(StageState::Running);
        Ok(None)
    }
}

impl StageShared {
    /// Waits for as long as the calls of a batch may delay a change.
    pub(in crate::stage) async fn until_calls_overdue(&self, plugins: &[StagePlugin]) {
        if plugins.iter().all(|plugin| plugin.records_for_calls().is_none()) {
            return;
        }
        let callers = &self.environment.http.callers;
        let stuck = async {
            while !plugins
                .iter()
                .any(|plugin| callers.is_stuck(&self.spec.pipeline, &plugin.name, &plugin.limits.calls))
            {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let _ = timeout(GRACE, stuck).await;
    }
}

/// Ends the session. The next one begins at the committed offsets.
pub(super) fn calls_given_up() -> Halt {
    Halt::NoRoom("a rebalance or a deploy has cancelled the calls to a service".to_owned())
}
