//! Host calls that poll, commit and seek.

use std::sync::Arc;
use std::time::Duration;

use super::{POLL_WAIT_MAX, Result, Session, SessionError};
use crate::batch::InputBatch;
use crate::grants::RunnerKind;
use crate::plugin::bindings::imports::consumer;
use crate::runner::input_queue::{Resumed, Taken, Unreadable};
use crate::runner::port_task::Request;
use crate::stage::{FetchedPartition, Polled, SeekTo, StageFailure, TopicPartition};
use crate::state::StateError;

/// The most partitions that one call may name.
const PARTITIONS_MAX: usize = 10_000;
/// The interval in which the group is polled while the plugin must commit before it gets the next record.
const ASSIGNMENT_INTERVAL: Duration = Duration::from_secs(1);

impl Session {
    pub(crate) async fn subscribe(&mut self, topics: Vec<String>) -> Result<()> {
        self.check_running()?;
        self.check_polling()?;
        let from = &self.shared.spec.from;
        let mut chosen: Vec<Arc<str>> = Vec::new();
        for topic in topics.iter().take(from.len() + 1) {
            match from.iter().find(|known| ***known == **topic) {
                None => {
                    return Err(SessionError::NotGranted(format!("topic {topic:?} is not in \"from\"")));
                }
                Some(known) if chosen.contains(known) => {
                    return Err(SessionError::Invalid(format!("topic {topic:?} is named twice")));
                }
                Some(known) => chosen.push(Arc::clone(known)),
            }
        }
        if chosen.is_empty() {
            return Err(SessionError::Invalid("no topic is named".to_owned()));
        }
        if chosen == self.subscribed {
            return Ok(());
        }
        self.change_subscription(chosen).await
    }

    pub(super) async fn change_subscription(&mut self, topics: Vec<Arc<str>>) -> Result<()> {
        self.forget_input();
        self.poison.forget_all();
        self.subscribed.clone_from(&topics);
        self.ask(|reply| Request::Subscribe { topics, reply }).await
    }

    /// Returns records that are fetched, or that arrive within `timeout`. `typed_bytes_max` is the memory of a plugin
    /// that gets typed records, which they must fit.
    pub(crate) async fn poll(
        &mut self,
        records_max: u32,
        timeout: Duration,
        typed_bytes_max: Option<usize>,
    ) -> Result<Vec<InputBatch>> {
        self.check_polling()?;
        self.end_round();
        let fitting = self.poll_size.records_max();
        let polled = self.next_records(fitting.min(records_max as usize), timeout, typed_bytes_max).await;
        self.last_poll = polled.iter().flatten().map(InputBatch::len).sum();
        // A plugin that has asked for time to stop finishes its work after it is told.
        if self.input.has_uncommitted() && !self.shutdown.is_extended() {
            self.rounds.begin(self.last_poll);
        }
        polled
    }

    /// Tells the plugin of a stop that has waited for the end of its round.
    fn end_round(&self) {
        self.rounds.end();
        if self.rounds.ending.is_cancelled() {
            self.stop.cancel();
        }
    }

    async fn next_records(
        &mut self,
        records_max: usize,
        timeout: Duration,
        typed_bytes_max: Option<usize>,
    ) -> Result<Vec<InputBatch>> {
        self.check_running()?;
        self.check_kind(RunnerKind::Sink)?;
        if records_max == 0 {
            return Err(SessionError::Invalid("a poll must ask for at least 1 record".to_owned()));
        }
        let deadline = tokio::time::Instant::now().checked_add(timeout);
        if self.input.finish_revocation() {
            self.poison.forget_all();
        }
        self.rewind_after_fence().await?;
        loop {
            let now = self.shared.clock.monotonic();
            self.poison.expire(now);
            // If the plugin crashes at the next record, the offset after that record is committed. So dead letters of
            // the records before it must be written first.
            if self.poison.is_alone() {
                self.flush().await?;
            }
            let awaits_commit = self.poison.awaits_commit(now);
            let records_max = match self.poison.is_alone() {
                true => usize::from(!awaits_commit),
                false => records_max,
            };
            let timely_max = records_max.min(self.rounds.records_max());
            // A plugin that gathers several polls cuts its batches itself.
            let is_repeatable = self.repeats_polls && self.poison.outstanding().is_empty();
            let taken = if is_repeatable && !self.input.is_empty() {
                self.find_poll_ends().await?;
                self.input.take_repeatable(timely_max, records_max, typed_bytes_max)
            } else {
                self.input.take(timely_max, typed_bytes_max)
            };
            let Taken { batches, records, bytes } = match taken {
                Ok(taken) => taken,
                Err(unreadable) => {
                    self.reject_undeliverable(unreadable).await?;
                    continue;
                }
            };
            if records > 0 {
                if is_repeatable && !self.store_poll_end(&batches).await? {
                    return Ok(Vec::new());
                }
                self.check_order(&batches).await?;
                self.poison.polled(&batches, now);
                self.count_poll(&batches, records, bytes);
                return Ok(batches);
            }
            self.flush().await?;
            // Many plugins commit only after records. Their group would lag for ever behind markers or aborted records.
            if self.input.has_only_markers_uncommitted() && !self.has_progress_keys {
                // After an error, the poll says what is wrong, or the next commit includes these offsets.
                let _ = self.write(None, self.input.uncommitted()).await;
            }
            self.shared.set_polled(self.task, self.input.positions(), self.counts.records_in);
            let left = deadline
                .map_or(POLL_WAIT_MAX, |at| at.saturating_duration_since(tokio::time::Instant::now()));
            let max_wait = left.min(POLL_WAIT_MAX);
            if awaits_commit && !self.input.is_empty() {
                let wait = max_wait.min(ASSIGNMENT_INTERVAL);
                self.unless_stopped(tokio::time::sleep(wait)).await?;
                if self.poll_assignment().await? || left <= wait {
                    return Ok(Vec::new());
                }
                continue;
            }
            let polled = self.ask_polled(max_wait).await?;
            let nothing =
                polled.fetched.is_empty() && polled.assigned.is_empty() && polled.revoked.is_empty();
            // An empty result lets the plugin commit before the partitions are revoked.
            if self.accept(polled)? || (nothing && left <= max_wait) {
                return Ok(Vec::new());
            }
        }
    }

    pub(super) fn count_poll(&mut self, batches: &[InputBatch], records: u64, bytes: u64) {
        self.counts.records_in += records;
        self.counts.batches_in += batches.len() as u64;
        self.counts.bytes_in += bytes;
        // A sink that is slow or stuck may not commit for a long time.
        for (partition, lag) in self.input.lags() {
            let end = self.input.end_of(&partition);
            self.shared.metrics.set_lag(partition, lag, end);
        }
    }

    pub(super) async fn check_order(&mut self, batches: &[InputBatch]) -> Result<()> {
        for batch in batches {
            // A check that needs no wait passes also during a stop, so that the plugin can still commit.
            let failure = tokio::select! {
                biased;
                checked = self.shared.await_order(batch) => match checked {
                    Ok(()) => continue,
                    Err(error) => Some(error),
                },
                () = self.stop.cancelled() => None,
            };
            // Their offsets must not be committed.
            self.queueing.iter_mut().for_each(|queueing| queueing.is_sound = false);
            self.forget_input();
            return Err(match failure {
                Some(StateError::Fatal(reason)) => self.fail(StageFailure::without_batch("input", &reason)),
                Some(error) => self.start_again(error.to_string()),
                None => SessionError::Stopping,
            });
        }
        Ok(())
    }

    async fn ask_polled(&mut self, max_wait: Duration) -> Result<Polled> {
        let polled = self
            .unless_stopped(self.ask_once(|reply| Request::Poll { max_wait, wants_records: true, reply }))
            .await?;
        polled.map_err(|error| {
            self.forget_input();
            self.poison.forget_all();
            self.refused(error)
        })
    }

    /// Forgets all partitions, because the membership has ended. Other members may get them, and report their lag.
    pub(super) fn forget_input(&mut self) {
        self.shared.metrics.forget_lags(&self.input.assignment());
        self.input = Default::default();
    }

    /// Polls the group for changes of the assignment. Records that this fetches are dropped, and fetched again later.
    async fn poll_assignment(&mut self) -> Result<bool> {
        let mut polled = self.ask_polled(Duration::ZERO).await?;
        for FetchedPartition { topic, partition, position, .. } in std::mem::take(&mut polled.fetched) {
            self.ask_seek(&TopicPartition { topic, partition }, SeekTo::Offset(position)).await?;
        }
        self.accept(polled)
    }

    /// Applies the result of a poll. Returns true if partitions with uncommitted offsets are being revoked.
    pub(super) fn accept(&mut self, polled: Polled) -> Result<bool> {
        let Polled { revoked, assigned, fetched } = polled;
        let mut is_revoking = false;
        if !revoked.is_empty() {
            self.shared.metrics.forget_lags(&revoked);
            is_revoking = self.input.revoke();
            if !is_revoking {
                self.poison.forget_all();
            }
        }
        if !assigned.is_empty() {
            assigned.iter().for_each(|partition| self.poison.forget(partition));
            self.shared.metrics.assign_lags(&assigned);
            self.input.assign(assigned);
            self.shared.environment.unanswered.note_takeover(self.shared.clock.wall_ms());
            self.poison.retain(|partition| self.input.owns(partition));
        }
        for found in fetched {
            self.input.accept(found).map_err(|unreadable| self.unreadable(unreadable))?;
        }
        Ok(is_revoking)
    }

    pub(super) fn unreadable(&mut self, unreadable: Unreadable) -> SessionError {
        let Unreadable { partition, offset, error, .. } = unreadable;
        self.fail(StageFailure::without_batch("input", &error).at(&partition, offset))
    }

    pub(crate) async fn commit(&mut self) -> Result<()> {
        self.check_begun()?;
        let offsets = self.input.uncommitted();
        self.commit_for_plugin(offsets).await
    }

    async fn commit_for_plugin(&mut self, offsets: Vec<(TopicPartition, i64)>) -> Result<()> {
        self.check_polling()?;
        let has_offsets = !offsets.is_empty();
        let written = self.write(None, offsets).await;
        self.is_fenced = matches!(written, Err(SessionError::NotOwned(_)));
        written?;
        if has_offsets {
            self.rejections_in_a_row = 0;
        }
        if !self.input.has_uncommitted() {
            self.end_round();
        }
        Ok(())
    }

    pub(crate) async fn commit_offsets(&mut self, offsets: Vec<(TopicPartition, i64)>) -> Result<()> {
        self.check_begun()?;
        for (at, (partition, offset)) in offsets.iter().enumerate() {
            self.check_owned(partition)?;
            let named = offsets[..at].iter().any(|(before, _)| before == partition);
            if *offset < 0 || named {
                let what = if named { "is named twice" } else { "has a negative offset" };
                let TopicPartition { topic, partition } = partition;
                return Err(SessionError::Invalid(format!("{topic}-{partition} {what}")));
            }
        }
        self.commit_for_plugin(offsets).await
    }

    pub(crate) async fn committed(&mut self, partitions: Vec<TopicPartition>) -> Result<Vec<Option<i64>>> {
        self.check_running()?;
        self.check_granted(&partitions)?;
        self.committed_for_plugin(partitions).await
    }

    pub(crate) async fn seek(&mut self, partition: TopicPartition, to: consumer::SeekTo) -> Result<()> {
        self.check_running()?;
        self.check_owned(&partition)?;
        if self.input.is_revoking {
            return Err(not_owned(&partition));
        }
        match self.queueing.as_mut().filter(|_| self.shared.spec.queue().is_none()) {
            Some(queueing) => queueing.queue.sought(&partition),
            None => self.check_polling()?,
        }
        let to = match to {
            consumer::SeekTo::Offset(offset) | consumer::SeekTo::Timestamp(offset) if offset < 0 => {
                return Err(SessionError::Invalid(format!("{offset} is negative")));
            }
            consumer::SeekTo::Offset(offset) => SeekTo::Offset(offset),
            consumer::SeekTo::Timestamp(timestamp) => SeekTo::Timestamp(timestamp),
            consumer::SeekTo::Beginning => SeekTo::Beginning,
            consumer::SeekTo::End => SeekTo::End,
            consumer::SeekTo::Committed => {
                let committed = self.ask_committed(vec![partition.clone()]).await?;
                let offset = committed.into_iter().next().flatten();
                self.poison.rewound(&partition, offset);
                self.input.rewind(&partition, offset);
                return self.ask_seek(&partition, offset.map_or(SeekTo::Beginning, SeekTo::Offset)).await;
            }
        };
        self.poison.forget(&partition);
        self.poison.sought(partition.clone());
        if let SeekTo::Offset(offset) = to {
            self.poison.moved_past(&partition, offset);
        }
        // A paused partition moves to the new position when it is resumed.
        if self.input.seek(&partition, to) {
            return Ok(());
        }
        self.ask_seek(&partition, to).await
    }

    pub(crate) fn position(&mut self, partition: &TopicPartition) -> Result<Option<i64>> {
        self.check_owned(partition)?;
        Ok(self.input.position(partition))
    }

    pub(crate) async fn pause(&mut self, partitions: Vec<TopicPartition>) -> Result<()> {
        self.check_running()?;
        partitions.iter().try_for_each(|partition| self.check_owned(partition))?;
        for partition in partitions {
            if self.input.pause(&partition) {
                self.ask_seek(&partition, SeekTo::Paused).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn resume(&mut self, partitions: Vec<TopicPartition>) -> Result<()> {
        self.check_running()?;
        partitions.iter().try_for_each(|partition| self.check_owned(partition))?;
        for partition in partitions {
            let to = match self.input.resume(&partition) {
                Resumed::NotPaused => continue,
                Resumed::At(to) => to,
                // Nothing was polled from the partition yet.
                Resumed::AtCommitted => {
                    let committed = self.ask_committed(vec![partition.clone()]).await?;
                    committed.into_iter().next().flatten().map_or(SeekTo::Beginning, SeekTo::Offset)
                }
            };
            self.ask_seek(&partition, to).await?;
        }
        Ok(())
    }

    pub(super) fn check_owned(&self, partition: &TopicPartition) -> Result<()> {
        if self.input.owns(partition) { Ok(()) } else { Err(not_owned(partition)) }
    }

    fn check_granted(&self, partitions: &[TopicPartition]) -> Result<()> {
        if partitions.len() > PARTITIONS_MAX {
            return Err(SessionError::Invalid(format!("more than {PARTITIONS_MAX} partitions")));
        }
        match partitions.iter().find(|partition| !self.shared.spec.from.contains(&partition.topic)) {
            None => Ok(()),
            Some(TopicPartition { topic, .. }) => {
                Err(SessionError::NotGranted(format!("topic {topic:?} is not in \"from\"")))
            }
        }
    }
}

fn not_owned(partition: &TopicPartition) -> SessionError {
    let TopicPartition { topic, partition } = partition;
    SessionError::NotOwned(format!("{topic}-{partition} is not assigned to this member"))
}
