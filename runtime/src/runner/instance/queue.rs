//! The interface of `sdk/wit/0.8/queue`. It converts between the types of the contract and those of the session.

use std::time::Duration;

use super::RunnerState;
use crate::outputs::cut;
use crate::plugin::bindings::queue;
use crate::plugin::{CallCause, response_for_guest};
use crate::runner::queue::{Failure, Offer};

impl RunnerState {
    /// Returns the cause of a request that does not name its record, if only one is running.
    pub(super) fn running_cause(&self) -> Option<CallCause> {
        let mut running = self.session.queueing.as_ref()?.queue.running();
        let (_, partition, record) = running.next().filter(|_| running.len() == 0)?;
        CallCause::in_batch(&record.batch(partition, [].into_iter()), record.offset)
    }

    /// Forgets the calls of ended attempts, so that the next attempt of a record gets the same idempotency keys.
    fn note_offers_for_calls(&mut self, offers: &[Offer]) {
        let Some(queueing) = self.session.queueing.as_ref() else { return };
        if !self.host.calls.is_granted() || offers.is_empty() {
            return;
        }
        let places = queueing.queue.running().map(|(_, partition, of)| (of.offset, partition, &*of.topic));
        let running: std::collections::BTreeSet<_> = places.collect();
        self.host
            .calls
            .forget_except(|topic, partition, offset| running.contains(&(offset, partition, topic)));
        for offer in offers {
            self.host.calls.keys.lock().note_replays(&offer.batch);
        }
    }
}

impl queue::Host for RunnerState {
    async fn take(&mut self, max_records: u32, timeout_ms: u32) -> Result<queue::Taken, queue::Error> {
        self.host.begin_time();
        self.end_turn(false);
        self.pay_cpu_debt().await;
        // The queue retries, so a call holds no slot while it waits.
        self.host.calls.is_tried_once = self.session.shared.spec.queue().is_some();
        let timeout = Duration::from_millis(timeout_ms.into());
        let taken = self.session.take(max_records as usize, timeout, self.host.calls.until_answered()).await;
        self.host.begin_time();
        self.host.schemas.polled();
        self.turn.begin(0);
        let offers = taken?;
        self.note_offers_for_calls(&offers);
        if !offers.is_empty() {
            self.check_schemas().await?;
        }
        let batch = |Offer { batch, first_ticket, attempt }| queue::Batch {
            topic: batch.topic.to_string(),
            partition: batch.partition.unsigned_abs(),
            base_offset: batch.base_offset,
            base_timestamp: batch.base_timestamp,
            record_count: batch.count(),
            records: batch.section.into(),
            first_ticket,
            attempt,
        };
        Ok(queue::Taken {
            batches: offers.into_iter().map(batch).collect(),
            answers: self.host.calls.answers(),
        })
    }

    async fn begin(&mut self, ticket: u32, target: Option<String>) -> bool {
        self.begin_short_call().await;
        let has_begun = self.session.begin_record(ticket, target.as_deref());
        self.turn.records_in += usize::from(has_begun);
        has_begun
    }

    async fn done(&mut self, ticket: u32, outputs: Vec<u8>) {
        self.begin_short_call().await;
        // The record is repeated if its outputs may name a schema that has been replaced.
        if outputs.is_empty() || self.check_schemas().await.is_ok() {
            self.turn.records_out += self.session.record_done(ticket, outputs);
        }
    }

    async fn retry(&mut self, ticket: u32, after_ms: Option<u64>, reason: String) {
        self.begin_short_call().await;
        let record = self.session.queueing.as_ref().and_then(|of| of.queue.record(ticket));
        let is_refused = self.is_unreachable
            || record
                .is_some_and(|(partition, of)| self.host.calls.was_refused(&of.topic, partition, of.offset));
        let (reason, after) = (cut(&self.host.mask(&reason)), after_ms.map(Duration::from_millis));
        self.session.retry_record(ticket, Failure { reason, after, is_refused });
    }

    async fn reject(&mut self, ticket: u32, reason: String) {
        self.begin_short_call().await;
        self.session.reject_record(ticket, &self.host.mask(&reason));
    }

    async fn is_configured(&mut self) -> bool {
        self.begin_short_call().await;
        self.session.shared.spec.queue().is_some()
    }

    async fn failed_response(&mut self) -> Option<queue::Response> {
        self.begin_short_call().await;
        let response = response_for_guest(&self.host.calls.failed_response.take()?);
        Some(queue::Response { status: response.status, headers: response.headers, body: response.body })
    }
}
