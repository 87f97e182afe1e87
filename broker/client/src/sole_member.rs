//! A lock on any Kafka cluster: the only member of a group.
//!
//! The member names its own id as its protocol. The coordinator refuses a member that shares no protocol with the group,
//! and does not rebalance for it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_port::CommittedOffset;
use millstream_wire::ErrorCode;

use crate::backoff::Backoff;
use crate::config::{HEARTBEAT_INTERVAL, LEAVE_TIMEOUT, PortConfig};
use crate::error::ClientError;
use crate::membership::{GroupClient, Membership};

/// Keeps others out of its group, until it leaves or its session ends.
pub struct SoleMember {
    group: GroupClient,
    membership: Membership,
}

impl SoleMember {
    /// Returns none if the group has another member.
    pub fn join(group: &GroupClient) -> BoxFuture<'static, Result<Option<Self>, ClientError>> {
        let config = Arc::new(PortConfig { is_sole: true, ..(*group.config).clone() });
        let group = GroupClient { cluster: Arc::clone(&group.cluster), config };
        Box::pin(async move {
            let mut backoff = Backoff::new(group.config.session_timeout);
            let mut member_id = String::new();
            let error = loop {
                match group.join(&mut member_id).await {
                    Ok(membership) => return Ok(Some(Self { group, membership })),
                    Err(error) if error.is_retriable() && backoff.wait_after(&error).await => {}
                    Err(error) => break error,
                }
            };
            // The coordinator waits for each member to which it has given an id.
            leave(&group, &member_id).await;
            if error.code() == Some(ErrorCode::INCONSISTENT_GROUP_PROTOCOL) { Ok(None) } else { Err(error) }
        })
    }

    /// Stays in the group while `work` runs, and then leaves it.
    pub fn during<'a, T: Send + 'a>(&'a self, mut work: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
        Box::pin(async move {
            let outcome = loop {
                let heartbeat = async {
                    tokio::time::sleep(HEARTBEAT_INTERVAL).await;
                    self.group.heartbeat(&self.membership).await
                };
                tokio::select! {
                    outcome = &mut work => break outcome,
                    // If the membership is lost, the next commit fails.
                    _ = heartbeat => {}
                }
            };
            leave(&self.group, &self.membership.member_id).await;
            outcome
        })
    }

    pub fn commit<'a>(&'a self, offsets: &'a [CommittedOffset]) -> BoxFuture<'a, Result<(), ClientError>> {
        self.group.commit_as(&self.membership.member_id, self.membership.generation_id, offsets)
    }
}

/// If this fails, the session times out instead.
async fn leave(group: &GroupClient, member_id: &str) {
    if !member_id.is_empty() {
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, group.leave(member_id)).await;
    }
}
