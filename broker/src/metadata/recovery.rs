//! Continues a cluster with one voter, after the other voters have lost their disks. Raft can't do that safely:
//! entries that only the lost voters had are gone.

use std::collections::{BTreeMap, BTreeSet};

use millstream_base::gather::Gather as _;
use openraft::raft::AppendEntriesRequest;
use openraft::{BasicNode, CommittedLeaderId, EntryPayload, LogId, Membership, Vote};

use super::handle::Metadata;
use super::raft::Entry;
use crate::ids::BrokerId;

impl Metadata {
    /// Makes this broker the only voter, and all others learners. The caller must know that no other voter has its
    /// disk any more.
    ///
    /// Raft takes a membership only from a leader, so the entry is appended in the name of the voter `lost`, in a new
    /// term. That voter can't contradict it.
    pub(crate) async fn become_only_voter(&self, lost: BrokerId) -> Result<(), String> {
        let metrics = self.raft().metrics().borrow().clone();
        let prev_log_id = self.raft().data_metrics().borrow().last_log;
        let nodes = metrics.membership_config.membership().nodes();
        let nodes: BTreeMap<u64, BasicNode> = nodes.map(|(id, node)| (*id, node.clone())).gather();
        let membership = Membership::new(vec![BTreeSet::from([metrics.id])], nodes);
        let term = metrics.current_term + 1;
        let leader = u64::from(lost.0.unsigned_abs());
        let index = prev_log_id.map_or(0, |log_id| log_id.index + 1);
        let log_id = LogId::new(CommittedLeaderId::new(term, leader), index);
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(term, leader),
            prev_log_id,
            entries: vec![Entry { log_id, payload: EntryPayload::Membership(membership) }],
            leader_commit: None,
        };
        let answer = self.raft().append_entries(request).await.map_err(|error| error.to_string())?;
        if !answer.is_success() {
            return Err("an election has begun meanwhile".to_owned());
        }
        self.raft().trigger().elect().await.map_err(|error| error.to_string())
    }

    /// Returns the index of the last entry in this broker's log.
    pub(crate) fn last_log_index(&self) -> u64 {
        self.raft().metrics().borrow().last_log_index.unwrap_or_default()
    }
}
