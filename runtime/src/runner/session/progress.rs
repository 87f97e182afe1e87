//! Progress keys: the names under which a sink stores its offsets in another system.
//!
//! A key is random, and lies in the metadata of the group's committed offset. Each commit of the sink repeats it. A reset
//! replaces the metadata, and the offset is deleted with its group or its topic. So the key is lost exactly when the
//! offsets that were stored under it stop being true. Only a restore keeps the metadata, so the key that a plugin gets
//! then also depends on the cluster's id.

use std::sync::Arc;

use super::repeating::POLL_MARK;
use super::{Result, Session, SessionError};
use crate::runner::input_queue::ProgressKey;
use crate::runner::port_task::Request;
use crate::stage::{Commit, CommittedOffset, TopicPartition};

/// Stands before the key, with which the metadata ends.
const MARK: &str = " progress=";

impl Session {
    /// Returns the key of a partition, after it is stored.
    pub(crate) async fn progress_key(&mut self, partition: TopicPartition) -> Result<String> {
        self.check_begun()?;
        self.check_owned(&partition)?;
        let Some(next_offset) = self.input.last_committed(&partition) else {
            let TopicPartition { topic, partition } = partition;
            return Err(SessionError::Invalid(format!("no record of {topic}-{partition} was polled yet")));
        };
        self.find_progress_keys(vec![&partition]).await?;
        let ProgressKey { key, is_stored } =
            self.input.progress(&partition).expect("it was just found").clone();
        if !is_stored {
            let commit =
                Commit { offsets: vec![self.offset_to_commit(&partition, next_offset)], ..Commit::default() };
            self.ask(|reply| Request::Commit { commit, reply }).await?;
            self.input.set_progress(&partition, ProgressKey { key: key.clone(), is_stored: true });
        }
        Ok(key)
    }

    /// Reads the keys of these partitions from the group, unless they are known, and creates those that it lacks.
    pub(super) async fn find_progress_keys(&mut self, partitions: Vec<&TopicPartition>) -> Result<()> {
        let unknown: Vec<TopicPartition> =
            partitions.into_iter().filter(|of| self.input.progress(of).is_none()).cloned().collect();
        if unknown.is_empty() {
            return Ok(());
        }
        let partitions = unknown.clone();
        let commits = self.ask(|reply| Request::LastCommits { partitions, reply }).await?;
        for (partition, commit) in unknown.iter().zip(commits) {
            let stored = commit.and_then(|commit| stored_key(&commit, self.input.last_committed(partition)));
            let is_stored = stored.is_some();
            let key = stored.map_or_else(new_key, Ok)?;
            self.input.set_progress(partition, ProgressKey { key, is_stored });
        }
        Ok(())
    }

    /// Returns an offset with its metadata: the plugin's version, and the partition's unfinished poll and key if it has them.
    pub(super) fn offset_to_commit(&self, of: &TopicPartition, next_offset: i64) -> CommittedOffset {
        let mut metadata = Arc::clone(&self.label);
        if let Some(end) = self.input.poll_end(of).filter(|end| *end > next_offset) {
            metadata = format!("{metadata}{POLL_MARK}{end}").into();
        }
        if let Some(queueing) = self.queueing.as_ref().filter(|queueing| queueing.is_closing) {
            metadata = format!("{metadata}{}", queueing.queue.mark(of, next_offset)).into();
        }
        if let Some(ProgressKey { key, .. }) = self.input.progress(of) {
            metadata = format!("{metadata}{MARK}{key}").into();
        }
        CommittedOffset { topic: Arc::clone(&of.topic), partition: of.partition, next_offset, metadata }
    }
}

/// Returns the key of a commit. It is void if reading began at `start` before the committed offset: then the partition
/// has lost records, and others will get their offsets.
fn stored_key(commit: &CommittedOffset, start: Option<i64>) -> Option<String> {
    let (_, key) = commit.metadata.rsplit_once(MARK)?;
    let is_key = key.len() == 16 && key.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_key && start.is_none_or(|start| start >= commit.next_offset)).then(|| key.to_owned())
}

fn new_key() -> Result<String> {
    let mut bytes = [0; 8];
    let filled = getrandom::fill(&mut bytes);
    filled.map_err(|error| SessionError::Unavailable(format!("can't get random numbers: {error}")))?;
    Ok(hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_holds_only_with_the_offset_that_the_sink_has_committed() {
        let found = |metadata: &str, start| {
            let commit = CommittedOffset {
                topic: "t".into(),
                partition: 0,
                next_offset: 7,
                metadata: metadata.into(),
            };
            stored_key(&commit, start)
        };
        let (key, metadata) = (Some("0123456789abcdef".to_owned()), "p@v1:ab progress=0123456789abcdef");
        for start in [None, Some(7), Some(9)] {
            assert_eq!(found(metadata, start), key);
        }
        assert_eq!(found(metadata, Some(0)), None);
        for other in ["", "p@v1:ab", "p progress=../../x"] {
            assert_eq!(found(other, Some(7)), None);
        }
    }
}
