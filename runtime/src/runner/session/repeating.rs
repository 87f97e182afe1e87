//! Repeatable polls: a sink that sends a batch must send the same one after a crash, or its idempotency key changes.
//!
//! Such a poll has records of one partition, because each partition may get another owner. Before the plugin gets them, their
//! end is stored in the metadata of the group's committed offset. The next instance polls exactly up to there.

use super::{Result, Session, SessionError};
use crate::batch::InputBatch;
use crate::runner::poison::{last_offset, partition_of};
use crate::runner::port_task::Request;
use crate::stage::{Commit, CommittedOffset, SeekTo, TopicPartition};

/// Stands before the offset after the poll, in the metadata.
pub(super) const POLL_MARK: &str = " polled=";
/// Ends the metadata of an offset that exists only because the group's first poll was stored with it.
const FIRST_MARK: &str = " first";

impl Session {
    /// Reads the ends of the unfinished polls from the group, unless they are known.
    pub(super) async fn find_poll_ends(&mut self) -> Result<()> {
        let mut unknown = self.input.assignment();
        unknown.retain(|partition| self.input.poll_end(partition).is_none());
        if unknown.is_empty() {
            return Ok(());
        }
        let partitions = unknown.clone();
        let commits = self.ask(|reply| Request::LastCommits { partitions, reply }).await?;
        for (partition, commit) in unknown.iter().zip(commits) {
            if commit.as_ref().is_none_or(|commit| commit.metadata.ends_with(FIRST_MARK)) {
                self.first_polls.insert(partition.clone(), None);
            }
            let end =
                commit.and_then(|of| of.metadata.rsplit_once(POLL_MARK)?.1.split(' ').next()?.parse().ok());
            self.input.set_poll_end(partition, end.unwrap_or(0));
        }
        Ok(())
    }

    /// Stores the end of a poll. Returns false if another member owns the partition, and may cut it differently.
    pub(super) async fn store_poll_end(&mut self, batches: &[InputBatch]) -> Result<bool> {
        let partition = partition_of(&batches[0]);
        let end = batches.iter().rev().find_map(last_offset).expect("the poll has records").saturating_add(1);
        // After a seek, only the plugin knows where the next instance begins.
        if self.input.poll_end(&partition) == Some(end) || self.poison.is_sought(&partition) {
            return Ok(true);
        }
        self.input.set_poll_end(&partition, end);
        let Err(error) = self.commit_metadata(&partition).await else { return Ok(true) };
        self.read_again(&partition).await?;
        if matches!(error, SessionError::NotOwned(_)) { Ok(false) } else { Err(error) }
    }

    async fn commit_metadata(&mut self, partition: &TopicPartition) -> Result<()> {
        let committed = self.input.last_committed(partition).expect("the partition was fetched");
        let mut offset = self.offset_to_commit(partition, committed);
        if self
            .first_polls
            .get_mut(partition)
            .is_some_and(|first| *first.get_or_insert(committed) == committed)
        {
            offset.metadata = format!("{}{FIRST_MARK}", offset.metadata).into();
        }
        let commit = Commit { offsets: vec![offset], ..Commit::default() };
        self.ask(|reply| Request::Commit { commit, reply }).await
    }

    /// Returns the offsets that a plugin or a reset has committed. A sink may begin at the end where there is none.
    pub(super) async fn committed_for_plugin(
        &mut self,
        partitions: Vec<TopicPartition>,
    ) -> Result<Vec<Option<i64>>> {
        // Only this request waits for open transactions, and only the next one has the metadata.
        self.ask_committed(partitions.clone()).await?;
        let commits = self.ask(|reply| Request::LastCommits { partitions, reply }).await?;
        let offset =
            |commit: CommittedOffset| (!commit.metadata.ends_with(FIRST_MARK)).then_some(commit.next_offset);
        Ok(commits.into_iter().map(|commit| commit.and_then(offset)).collect())
    }

    /// Gives up a poll whose commit was refused. Otherwise the following polls would not be stored, and this member would send
    /// their records in other batches than their new owner.
    pub(super) async fn rewind_after_fence(&mut self) -> Result<()> {
        if std::mem::take(&mut self.is_fenced) && self.repeats_polls {
            for partition in self.poison.outstanding().clone().keys() {
                self.read_again(partition).await?;
            }
        }
        Ok(())
    }

    async fn read_again(&mut self, partition: &TopicPartition) -> Result<()> {
        let committed = self.input.last_committed(partition);
        self.poison.rewound(partition, committed);
        self.input.rewind(partition, committed);
        self.ask_seek(partition, committed.map_or(SeekTo::Beginning, SeekTo::Offset)).await
    }
}
