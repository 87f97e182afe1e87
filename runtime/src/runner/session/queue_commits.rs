//! Opens, commits and closes the lines of a [queue](crate::runner::queue).
//!
//! **Invariant:** offsets, parked records, outputs and dead letters are committed together. A sink with `queue:` does that in a
//! transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use super::queueing::Queueing;
use super::{Result, Session, SessionError};
use crate::runner::outgoing::Outgoing;
use crate::runner::port_task::Request;
use crate::runner::queue::{Effect, Marks, Parking, Record};
use crate::stage::{Polled, StageFailure, TopicPartition, check_input};
use crate::state::{Shelf, StateShelf};

/// The longest wait for the last commit of an instance. Without it, finished records are repeated.
const LAST_COMMIT_TIME_MAX: Duration = Duration::from_secs(10);

impl Session {
    /// Opens a line for each assigned partition that has none. Returns false if the next poll revokes them.
    pub(super) async fn open_lines(&mut self) -> Result<bool> {
        let mut missing = self.input.assignment();
        missing.retain(|of| !self.queue().has_line(of.partition));
        if missing.is_empty() {
            return Ok(true);
        }
        self.describe_topics().await?;
        // Only this request waits for the transactions of the last owner, and only the next one has the metadata.
        self.ask_committed(missing.clone()).await?;
        let partitions = missing.clone();
        let commits = self.ask(|reply| Request::LastCommits { partitions, reply }).await?;
        let mut lines = BTreeMap::<i32, (BTreeMap<_, _>, Vec<_>)>::new();
        for (of, commit) in missing.into_iter().zip(commits) {
            let (positions, marks) = lines.entry(of.partition).or_default();
            let Some(commit) = commit else { continue };
            positions.insert(of.topic.clone(), commit.next_offset);
            self.queueing().starts.push((of.clone(), commit.next_offset));
            marks.push((of, Marks::parse(&commit.metadata, commit.next_offset)));
        }
        for (number, (positions, marks)) in lines {
            let mut shelf: Option<Box<dyn Shelf>> = None;
            if let Some(states) = self.shared.states.clone() {
                check_input(&self.shared.spec, &states).map_err(|error| self.refused(error))?;
                let opened = self.ask_once(|reply| Request::OpenState { number, positions, reply });
                let state = self.unless_stopped(opened).await?.map_err(|error| self.refused(error))?;
                let Some(state) = state else { return Ok(false) };
                shelf = Some(Box::new(StateShelf::new(state)));
            }
            self.in_queue(|queue| queue.open(number, shelf, marks))?;
            if self.shared.states.is_some() {
                self.shared.accept_queue_orders(number);
            }
        }
        self.report_queue();
        Ok(true)
    }

    /// Queues the effects of the records that leave the windows. Returns true if these have room afterwards.
    pub(super) async fn advance_queue(&mut self, parking: Parking) -> Result<bool> {
        let now_ms = self.shared.clock.wall_ms();
        let mut finished = self.in_queue(|queue| queue.advance(parking, now_ms))?;
        if parking == Parking::Last {
            self.queueing().is_closing = true;
            finished.extend(self.queue().mark_finished());
        }
        // An error must not let the offsets of these records be committed without their effects.
        self.queueing().is_sound = false;
        self.queueing().has_effects |= !finished.is_empty();
        for (number, record, effect) in finished {
            self.queue_effect(number, &record, effect).await?;
        }
        self.queueing().is_sound = true;
        Ok(!self.queue().is_full())
    }

    async fn queue_effect(&mut self, number: i32, record: &Record, effect: Effect) -> Result<()> {
        self.counts.records_in += 1;
        match effect {
            Effect::Done(outputs) => {
                let messages = Outgoing::unpack(&outputs).expect("they were checked when the record ended");
                let sent = self.output.send(&messages, self.shared.clock.wall_ms());
                // The settings of a topic have changed since that check.
                sent.map_err(|error| self.fail(StageFailure::without_batch("invalid_output", &error)))
            }
            Effect::Rejected(reason) => {
                self.counts.records_rejected += 1;
                self.reject_records(&record.batch(number, [].into_iter()), &reason, true, None).await
            }
        }
    }

    /// Commits all that is finished or parked. If the cluster is not available, a later call does that.
    pub(super) async fn commit_queue(&mut self, parking: Parking) -> Result<()> {
        if parking != Parking::Last {
            self.describe_topics().await?;
        }
        if let Some(states) = self.shared.states.clone().filter(|_| parking != Parking::Last) {
            check_input(&self.shared.spec, &states).map_err(|error| self.refused(error))?;
        }
        self.advance_queue(parking).await?;
        let now_ms = self.shared.clock.wall_ms();
        let sent = self.in_queue(|queue| queue.send(now_ms))?;
        self.queueing().staged.extend(sent);
        // `run --until-end` must see the parked records before it sees their offsets.
        self.report_queue();
        let offsets = self.queue_offsets();
        let has_offsets = !offsets.is_empty();
        match self.write(None, offsets).await {
            Ok(()) => {
                let queueing = self.queueing();
                (queueing.has_effects, queueing.commit_error) = (false, None);
                // Changes are written only with offsets, which a new group does not have before its first record.
                queueing.staged.extract_if(.., |_| has_offsets).for_each(|(sent, _)| sent.confirm());
            }
            Err(SessionError::Unavailable(error)) if parking != Parking::Last => {
                self.queueing().commit_error = Some(error);
                self.report_queue();
            }
            Err(error) => {
                self.queueing().is_sound = false;
                return Err(
                    self.replace_instance(&format!("can't commit, so records will be repeated: {error}"))
                );
            }
        }
        Ok(())
    }

    /// Returns the offsets that have changed. Parked records need that of their partition, so that the group can fence them.
    fn queue_offsets(&self) -> Vec<(TopicPartition, i64)> {
        let queueing = self.queueing.as_ref().expect("the instance has called `take`");
        let has_changes =
            |number| queueing.staged.iter().flat_map(|of| &of.1).any(|of| of.partition == number);
        let offset = |of: TopicPartition| {
            let start = queueing.starts.iter().find(|(known, _)| *known == of).map(|(_, start)| *start);
            let next = queueing.queue.first_open(&of).or(self.input.position(&of)).or(start)?;
            let is_due = Some(next) != self.input.last_committed(&of).or(start)
                || has_changes(of.partition)
                || (queueing.is_closing && !queueing.queue.mark(&of, next).is_empty());
            is_due.then_some((of, next))
        };
        let open = self.input.assignment().into_iter().filter(|of| queueing.queue.has_line(of.partition));
        open.filter_map(offset).collect()
    }

    fn report_queue(&mut self) {
        let Queueing { queue, commit_error, .. } =
            self.queueing.as_ref().expect("the instance has called `take`");
        let trouble = commit_error
            .as_ref()
            .map(|error| format!("no record begins, because a commit has failed: {error}"));
        let trouble = trouble.or_else(|| queue.trouble(self.shared.clock.wall_ms()));
        self.shared.set_queue(self.task, queue.parked_records(), trouble, queue.last_error());
    }

    /// True if queued messages must wait for the commit of their records.
    pub(super) fn holds_effects(&self) -> bool {
        self.shared.spec.queue().is_some() && self.queueing.as_ref().is_some_and(|of| of.has_effects)
    }

    /// Commits for the last time, drops the lines, and completes the revocation that waits for that.
    pub(super) async fn close_lines(&mut self) -> Result<()> {
        let shared = self.shared.clone();
        let queue = &*self.queue();
        shared.refuse_queue_orders(|number| queue.has_line(number));
        // The next owner finds the orders in the parked records. After an error, the queue is not sound.
        let _ = self.obey_orders();
        let mut committed = Ok(());
        if self.queueing().is_sound {
            let commit = tokio::time::timeout(LAST_COMMIT_TIME_MAX, self.commit_queue(Parking::Last)).await;
            committed = commit.unwrap_or_else(|_| Err(self.replace_instance("a commit takes too long")));
        }
        self.output.forget();
        let queueing = self.queueing();
        // A state is closed only when nothing refers to it.
        queueing.staged.clear();
        queueing.starts.clear();
        queueing.paused.clear();
        (queueing.has_effects, queueing.commit_error) = (false, None);
        queueing.is_closing = false;
        queueing.queue.close();
        let leaving = queueing.leaving.take();
        self.report_queue();
        if self.shared.states.is_some() {
            self.ask(|reply| Request::CloseStates { reply }).await?;
        }
        if let Some((polled, _)) = leaving {
            self.suspects = Default::default();
            self.accept(Polled { assigned: Vec::new(), fetched: Vec::new(), revoked: polled.revoked })?;
            self.input.finish_revocation();
            self.accept(Polled { revoked: Vec::new(), ..polled })?;
        }
        committed
    }

    /// Ends the queue of an instance that has ended, however that came about. The next one starts at the committed offsets.
    pub(in crate::runner) async fn end_queueing(&mut self) -> Result<()> {
        if self.queueing.is_none() {
            return Ok(());
        }
        let cancelled = self.cancel_poll();
        let closed = self.close_lines().await;
        self.queueing = None;
        closed.and(cancelled)
    }
}
