//! Isolates the records of a batch that crash a plugin: they are rejected, and the other records are processed.

use std::iter;
use std::ops::Range;
use std::sync::Arc;

use millstream_port::TopicPartition;

use super::calling::calls_given_up;
use super::processor::{BatchProcessor, Halt};
use super::unit::BatchCounts;
use crate::batch::InputBatch;
use crate::call_size::is_exhausted;
use crate::plugin::PluginError;
use crate::stage::narrowing::reader::{may_cut, picked};
use crate::stage::rejection::Rejection;
use crate::stage::rejection::halving::Halving;
use crate::stage::rejection::letter::Letter;
use crate::stage::status::StageState;
use crate::state::timers_of;

impl BatchProcessor {
    /// Maps the parts of a batch that failed as a whole, and rejects those that fail again. After each part the unit
    /// contains its results and its offset.
    pub(super) async fn isolate(&mut self, input: &InputBatch) -> Result<(), Halt> {
        let cuts: Vec<usize> = (0..=input.len()).filter(|index| may_cut(input, *index)).collect();
        let mut halving = Halving::new(iter::once(0..cuts.len() - 1));
        let mut memory_waits = 0;
        // Set while a tombstone is mapped in the place of a row.
        let mut failed_row: Option<Vec<Rejection>> = None;
        while let Some(range) = halving.next_part() {
            self.check_finish().await?;
            let records = cuts[range.start]..cuts[range.end];
            let part = input.slice(records.clone());
            self.pay(input.partition).await?;
            let mapped = match &failed_row {
                Some(rejections) => self.map_failed(&part, rejections).await?,
                None => self.map(&part).await?.ok_or_else(calls_given_up)?,
            };
            let Err((plugin, error)) = mapped else {
                failed_row = None;
                self.check_late(&part).await.map_err(|halt| at(halt, &part))?;
                self.wait_for_state_room(input.partition).await?;
                let rejected = self.append(&part).await.map_err(|halt| at(halt, &part))?;
                self.end_part(input, &records, &part, rejected).await;
                continue;
            };
            if self.chains.of(input.partition).narrow.needs_originals {
                return Err(Halt::NoRoom("a new version of the plugin needs whole records".to_owned()));
            }
            self.shared.metrics.count_error(error.kind());
            if let PluginError::State { reason } = error {
                return Err(Halt::NoRoom(reason));
            }
            if matches!(
                error,
                PluginError::NodeMemory { .. } | PluginError::Registry { .. } | PluginError::Service { .. }
            ) {
                self.wait_for_node(input.partition, plugin, &error, &mut memory_waits).await?;
                self.shared.set_state(StageState::Running);
                halving.again(range);
                continue;
            }
            self.restart_crashed(input.partition, plugin, &error).await?;
            if matches!(error, PluginError::Stop(_)) || self.shared.spec.stops_at_failure(plugin) {
                return Err(at(self.stopped(input.partition, plugin, error), &part));
            }
            if halving.halve(&range) {
                continue;
            }
            if part.len() == 1 && self.chains.of(input.partition).replaces_row(&part, 0) {
                let (key, value, _) = part.fields(&part.records[0]).fields();
                // An ordinary delete must pass the plugin. The tombstone of a rejected row need not.
                let needs_delete = self.shared.spec.keys.deleting_plugins > 0;
                if (needs_delete && key.and(value).is_none()) || failed_row.is_some() {
                    let why = format!(
                        "it fails at a delete or at a change without a key, so results would keep the old row: correct the \
                         plugin, or raise its limits: {error}"
                    );
                    return Err(at(self.stopped(input.partition, plugin, PluginError::Stop(why)), &part));
                }
                failed_row = Some(Rejection::of_all(&part, Some(plugin), &error.to_string().into()));
                halving.again(range);
                continue;
            }
            let rejected = self.reject(&part, plugin, &error).await.map_err(|halt| at(halt, &part))?;
            self.forget_timers(&part);
            self.end_part(input, &records, &part, rejected).await;
        }
        Ok(())
    }

    /// Maps a tombstone in the place of a row.
    async fn map_failed(
        &mut self,
        row: &InputBatch,
        rejections: &[Rejection],
    ) -> Result<Result<(), (usize, PluginError)>, Halt> {
        loop {
            let mapped = self.chains.of_mut(row.partition).transform_failed(row, rejections).await;
            if !self.commit_claims(row).await? {
                return Ok(mapped);
            }
        }
    }

    /// Rejects a part that can't be halved.
    async fn reject(&mut self, part: &InputBatch, plugin: usize, error: &PluginError) -> Result<usize, Halt> {
        if part.len() > 1 {
            return Box::pin(self.isolate_originals(part)).await;
        }
        self.shared.feed_batch(part);
        let rejections = Rejection::of_all(part, Some(plugin), &error.to_string().into());
        let letters = self.apply_on_error(part, &rejections, self.shared.clock.wall_ms())?;
        self.put_rejected(part, &rejections, letters);
        Ok(rejections.len())
    }

    /// The originals of a partial share an offset, so their results enter the unit together. Each is tried behind the good
    /// ones before it, in a call that is discarded. Returns the number of rejected records.
    async fn isolate_originals(&mut self, part: &InputBatch) -> Result<usize, Halt> {
        let partition = part.partition;
        let mut good = Vec::new();
        let mut rejections = Vec::new();
        for index in 0..part.count() {
            self.check_finish().await?;
            self.pay(partition).await?;
            good.push(index);
            let mapped = self.map(&picked(part, &good)).await?.ok_or_else(calls_given_up)?;
            self.chains.of_mut(partition).changes = None;
            let Err((plugin, error)) = mapped else { continue };
            good.pop();
            self.shared.metrics.count_error(error.kind());
            // The records before this one may have used up a limit.
            if matches!(error, PluginError::Stop(_)) || (is_exhausted(&error) && !good.is_empty()) {
                return Err(self.stopped(partition, plugin, error));
            }
            if !error.is_plugin_crash() && !matches!(error, PluginError::Retry(_)) {
                return Err(Halt::NoRoom(error.to_string()));
            }
            self.restart_crashed(partition, plugin, &error).await?;
            rejections.push(Rejection::new(index, Some(plugin), error.to_string().into()));
        }
        let letters = self.apply_on_error(part, &rejections, self.shared.clock.wall_ms())?;
        let mut rejected = rejections.len();
        if !good.is_empty() {
            let good = picked(part, &good);
            let mapped = self.map(&good).await?.ok_or_else(calls_given_up)?;
            mapped.map_err(|(_, error)| Halt::NoRoom(error.to_string()))?;
            self.check_late(&good).await?;
            self.wait_for_state_room(partition).await?;
            rejected += self.append(&good).await?;
        }
        self.put_rejected(part, &rejections, letters);
        Ok(rejected)
    }

    fn put_rejected(&mut self, part: &InputBatch, rejections: &[Rejection], letters: Vec<Letter>) {
        self.chains.of_mut(part.partition).forget_answers(part);
        self.put_letters(letters);
        if self.shared.taps.is_open() {
            let chain = self.chains.of(part.partition);
            let name = |index: usize| chain.plugin_name(index).to_owned();
            self.shared.taps.show_rejected(part, rejections, self.shared.spec.on_error.fate(), name);
        }
        if let Some(last) = rejections.last() {
            self.shared.set_last_rejection(&last.reason);
        }
    }

    async fn end_part(
        &mut self,
        input: &InputBatch,
        range: &Range<usize>,
        part: &InputBatch,
        rejected: usize,
    ) {
        self.unit.end_batch(BatchCounts { rejected, ..BatchCounts::of(part, part.section.len()) });
        // After the last part the caller moves the position to the end of the batch.
        let Some(next) = input.records.get(range.end) else { return };
        if timers_of(input).is_none() {
            let partition = TopicPartition { topic: Arc::clone(&input.topic), partition: input.partition };
            self.move_to(&partition, input.offset(next));
        }
        if self.unit.is_full(self.shared.clock.monotonic()) {
            self.send_unit(None).await;
        }
    }
}

/// Adds the offset of the part to a failure.
fn at(halt: Halt, part: &InputBatch) -> Halt {
    match halt {
        Halt::Failed(mut failed) => {
            failed.offset = part.records.first().map(|record| part.offset(record));
            Halt::Failed(failed)
        }
        halt => halt,
    }
}
