//! Rejects records of a sink: those that its plugin rejects, those that crash the plugin, and those that can't be read.

use millstream_record::RecordBatch;

use super::{Result, Session, SessionError};
use crate::batch::InputBatch;
use crate::outputs::cut;
use crate::runner::input_queue::{Undeliverable, Unreadable};
use crate::runner::poison::{NotKept, Suspicion, first_offset, last_offset, partition_of};
use crate::stage::{
    Cause, Delivery, OnError, Original, Rejection, StageFailure, StageSpec, TopicPartition, with_remedy,
};

/// How many times in a row records may be rejected for crashes, without a commit by the plugin in between.
pub(super) const REJECTIONS_MAX: u32 = 20;
/// The most memory for dead letters that wait for the commit of their records. More are written before it, and a crash
/// repeats them.
const HELD_BYTES_MAX: usize = 16 * 1024 * 1024;

impl Session {
    /// Rejects a record that the plugin has polled and not committed.
    pub(crate) async fn reject(
        &mut self,
        partition: TopicPartition,
        offset: i64,
        reason: &str,
        failed_call: Option<&str>,
    ) -> Result<()> {
        self.check_begun()?;
        self.check_owned(&partition)?;
        let record = self.poison.find(&partition, offset).map_err(|not_kept| {
            let TopicPartition { topic, partition } = &partition;
            SessionError::Invalid(match not_kept {
                NotKept::NotOutstanding => {
                    format!("{topic}-{partition} has no record {offset} that was polled and is not committed")
                }
                NotKept::Dropped => format!(
                    "record {offset} of {topic}-{partition} was polled too long ago: commit, or reject earlier"
                ),
            })
        })?;
        if !self.stopped_at.is_empty() {
            self.limit_commits(partition, offset);
            return Err(SessionError::Stopping);
        }
        let Some(record) = record else { return Ok(()) };
        let mut reason = cut(reason);
        if let (Some(running), Some(first)) = (&self.plugin, record.records.first()) {
            reason = with_remedy(&reason, record.fields(first), &running.plugin).into_owned();
        }
        if self.shared.spec.on_error == OnError::Stop {
            let said = format!("the plugin rejected the record: {reason}");
            let plugin = self.plugin.as_ref().map(|plugin| plugin.name.clone());
            let failure = StageFailure { plugin, ..StageFailure::without_batch("rejected", &said) };
            return Err(self.stop_at(partition, offset, failure));
        }
        self.reject_records(&record, &reason, true, failed_call).await?;
        self.poison.rejected(partition, offset);
        self.counts.records_rejected += 1;
        Ok(())
    }

    /// Handles a crash of the plugin. Returns which records may have caused it.
    pub(in crate::runner) fn crashed(&mut self, reason: &str) -> Suspicion {
        if let Some(suspicion) = self.suspicion.take() {
            return suspicion;
        }
        let suspicion = self.poison.crashed();
        if let (Suspicion::Found(batches), false) = (&suspicion, self.shared.spec.on_error == OnError::Stop) {
            self.crashing = Some((batches.clone(), reason.to_owned()));
        }
        suspicion
    }

    /// Rejects the records that crash the plugin, and commits the offsets after them.
    pub(super) async fn reject_crashing(&mut self) -> Result<()> {
        let Some((batches, reason)) = self.crashing.take() else { return Ok(()) };
        let put = self.try_reject_crashing(&batches, &reason).await;
        match put {
            // Another member owns the partition, and will find these records itself.
            Err(SessionError::NotOwned(_)) => {
                self.output.forget();
                self.counts = Default::default();
                Ok(())
            }
            Err(error) => {
                self.crashing = Some((batches, reason));
                Err(error)
            }
            Ok(()) => Ok(()),
        }
    }

    async fn try_reject_crashing(&mut self, batches: &[InputBatch], reason: &str) -> Result<()> {
        for batch in batches {
            self.check_owned(&partition_of(batch))?;
            if let Some(why) = self.reason_to_stop(batch).await? {
                let said = format!("{why}: {reason}");
                let plugin = self.plugin.as_ref().map(|plugin| plugin.name.clone());
                let failure = StageFailure { plugin, ..StageFailure::without_batch("rejected", &said) };
                let first = first_offset(batch).unwrap_or(batch.base_offset);
                return Err(self.fail(failure.at(&partition_of(batch), first)));
            }
        }
        let mut offsets: Vec<(TopicPartition, i64)> = Vec::new();
        for batch in batches {
            let (partition, Some(last)) = (partition_of(batch), last_offset(batch)) else { continue };
            self.reject_records(batch, reason, true, None).await?;
            self.counts.records_in += batch.len() as u64;
            self.counts.records_rejected += batch.len() as u64;
            offsets.retain(|(other, _)| *other != partition);
            offsets.push((partition, last.saturating_add(1)));
        }
        for (TopicPartition { topic, partition }, next) in &offsets {
            let StageSpec { pipeline, name, .. } = &self.shared.spec;
            tracing::warn!(
                pipeline,
                stage = name,
                %topic,
                partition,
                next,
                reason,
                "rejecting the records at which the plugin crashes"
            );
        }
        self.write(None, offsets).await?;
        self.rejections_in_a_row += 1;
        Ok(())
    }

    /// Returns the reason why these records must not be skipped, if there is one.
    async fn reason_to_stop(&mut self, batch: &InputBatch) -> Result<Option<String>> {
        if self.rejections_in_a_row >= REJECTIONS_MAX {
            return Ok(Some(format!(
                "the plugin crashes at this record, too. {REJECTIONS_MAX} rejections came before it, and no commit in \
                 between: the cause may be the plugin, not the records"
            )));
        }
        let partition = partition_of(batch);
        // After a seek to the committed offset nothing would be left out.
        if !self.poison.is_sought(&partition) {
            return Ok(None);
        }
        let committed = self.ask_committed(vec![partition]).await?.into_iter().next().flatten();
        Ok((committed != first_offset(batch)).then(|| {
            "the plugin crashes at this record, and has reached it by a seek: a commit would skip the \
             records between the committed offset and this record"
                .to_owned()
        }))
    }

    /// Rejects a batch or record that can't be delivered, as if the plugin had rejected it.
    pub(super) async fn reject_undeliverable(&mut self, mut unreadable: Unreadable) -> Result<()> {
        let what = unreadable.what.take().filter(|_| self.shared.spec.on_error != OnError::Stop);
        let Some(what) = what else { return Err(self.unreadable(unreadable)) };
        let Unreadable { partition, offset, error, .. } = &unreadable;
        let reason = cut(&error.to_string());
        let records = match what {
            Undeliverable::Record(record) => {
                self.reject_records(&record, &reason, false, None).await?;
                1
            }
            Undeliverable::Batch(bytes) => {
                let Ok(batch) = RecordBatch::new(&bytes) else { return Err(self.unreadable(unreadable)) };
                if self.shared.spec.on_error.dead_letter().is_some() {
                    let offset = (*offset).max(batch.base_offset());
                    let original = Original::batch(&partition.topic, partition.partition, offset, &batch);
                    self.put_letter(&original, &reason, false).await?;
                }
                u64::from(batch.records_count().unsigned_abs())
            }
        };
        self.shared.metrics.count_error("input");
        let told = format!("{}-{} at {offset}: {error}", partition.topic, partition.partition);
        self.shared.set_last_rejection(&told);
        self.counts.records_in += records;
        self.counts.records_rejected += records;
        self.input.skip();
        Ok(())
    }

    /// Applies the pipeline's `on_error` to rejected records. `by_plugin` is false for a record that was never
    /// delivered.
    pub(super) async fn reject_records(
        &mut self,
        input: &InputBatch,
        reason: &str,
        by_plugin: bool,
        failed_call: Option<&str>,
    ) -> Result<()> {
        if self.shared.spec.on_error.dead_letter().is_some() {
            for record in &input.records {
                let mut original = Original::record(input, record);
                original.failed_call = failed_call;
                self.put_letter(&original, reason, by_plugin).await?;
            }
        }
        self.shared.set_last_rejection(reason);
        if self.shared.taps.is_open() {
            let rejections = Rejection::of_all(input, by_plugin.then_some(0), &reason.into());
            let fate = self.shared.spec.on_error.fate();
            let name = |_| self.plugin.as_ref().map_or_else(String::new, |plugin| plugin.name.clone());
            self.shared.taps.show_rejected(input, &rejections, fate, name);
        }
        Ok(())
    }

    /// Queues a dead letter. It is written with the commit of its record at the latest, and only then if the sink
    /// delivers exactly once.
    async fn put_letter(&mut self, original: &Original<'_>, reason: &str, by_plugin: bool) -> Result<()> {
        // A queue writes its letters with their offsets, also after a stop. It describes the topics before that.
        let is_queued = self.queueing.is_some();
        if !is_queued {
            self.describe_topics().await?;
        }
        if self.input.letter_bytes() >= HELD_BYTES_MAX {
            self.input.take_letters().into_iter().for_each(|letter| self.output.put(letter));
        }
        if self.output.is_full() && !is_queued {
            self.write(None, Vec::new()).await?;
        }
        let partition = TopicPartition { topic: original.topic.into(), partition: original.partition };
        let plugin = self.plugin.as_ref().filter(|_| by_plugin);
        let cause = Cause::of(&self.shared.spec, reason, plugin);
        let is_held = self.has_progress_keys && self.shared.spec.delivery == Delivery::ExactlyOnce;
        match self.output.letter(original, &cause, self.shared.clock.wall_ms()) {
            Ok(letter) if is_held => self.input.hold_letter(&partition, original.offset, letter),
            Ok(letter) => self.output.put(letter),
            Err(refused) => {
                let failure = StageFailure::without_batch("dead_letter", &refused);
                return Err(self.stop_at(partition, original.offset, failure));
            }
        }
        Ok(())
    }

    /// Stops the runner at a record that needs an operator. Neither that record nor a later one is committed.
    fn stop_at(&mut self, partition: TopicPartition, offset: i64, failure: StageFailure) -> SessionError {
        let error = self.fail(failure.at(&partition, offset));
        self.limit_commits(partition, offset);
        error
    }

    fn limit_commits(&mut self, partition: TopicPartition, offset: i64) {
        let at = self.stopped_at.entry(partition).or_insert(offset);
        *at = offset.min(*at);
    }

    /// Limits the offsets to those that may be committed.
    pub(super) fn limited_to_stop(&self, offsets: Vec<(TopicPartition, i64)>) -> Vec<(TopicPartition, i64)> {
        let limit = |(partition, offset): (TopicPartition, i64)| match self.stopped_at.get(&partition) {
            Some(at) => (partition, offset.min(*at)),
            None => (partition, offset),
        };
        offsets.into_iter().map(limit).collect()
    }
}
