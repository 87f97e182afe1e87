//! The task behind a port. It is one member of the group, from its first JoinGroup to its LeaveGroup.
//!
//! The task owns the membership and the positions. While the stage is busy, the task sends heartbeats and fetches
//! ahead, as far as a bounded channel has room. Before a rebalance, it waits until the stage has released its
//! partitions.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use millstream_port::{FetchedPartition, on_beat};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::backoff::{Backoff, retry};
use super::config::{
    FETCHES_AHEAD_MAX, HEARTBEAT_INTERVAL, LEAVE_TIMEOUT, LONE_HEARTBEAT_INTERVAL, METADATA_MAX_AGE,
    RETRY_TIMEOUT,
};
use super::error::ClientError;
use super::fetcher::Fetcher;
use super::membership::{AfterError, Ended, GroupClient, Membership};
use super::offsets::Offsets;
use super::ownership::{Owned, Ownership};
use super::seeks::Seeks;
use crate::LOG_TARGET;

/// The wait before a failed heartbeat is sent again. If the coordinator has died, the group waits for this member.
const HEARTBEAT_RETRY: Duration = Duration::from_millis(100);

/// The wait for the first heartbeat after a join. It doubles up to the usual interval. The tasks of a stage join one after
/// the other, and each is idle until the earlier ones have learnt of the rebalance.
const FIRST_HEARTBEAT_WAIT: Duration = Duration::from_millis(10);

/// The members of a stage that starts join within this time.
const START_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a member that is stopped waits for the answer to its JoinGroup.
const JOIN_ANSWER_TIME_MAX: Duration = Duration::from_secs(1);

/// A member joins this long before the rebalance timeout ends: the group began to wait before the heartbeat that reported
/// the rebalance.
const REBALANCE_MARGIN: Duration = Duration::from_secs(4);

/// How long a member waits before it rejoins, if another member has the same instance id.
const DISPLACED_WAIT: Duration = Duration::from_secs(1);

/// Fetched records, and the membership under which they were fetched.
pub(crate) struct Fetched {
    pub(crate) serial: u64,
    /// The number of the last seek before the fetch.
    pub(crate) seek: u64,
    pub(crate) partitions: Vec<FetchedPartition>,
}

/// The port's ends of the channels to the task.
pub(crate) struct MemberChannels {
    pub(crate) ownership: watch::Receiver<Ownership>,
    pub(crate) fetched: mpsc::Receiver<Fetched>,
    /// The serial number of the last membership whose partitions the stage has released.
    pub(crate) released: watch::Sender<u64>,
    /// Requests a heartbeat at once, to check whether the member is still in the group.
    pub(crate) heartbeat_now: Arc<Notify>,
    pub(crate) seeks: Arc<Seeks>,
}

pub(crate) struct Member {
    group: Arc<GroupClient>,
    /// Empty until the coordinator has assigned an id.
    member_id: String,
    serial: u64,
    ownership: watch::Sender<Ownership>,
    fetched: mpsc::Sender<Fetched>,
    released: watch::Receiver<u64>,
    heartbeat_now: Arc<Notify>,
    seeks: Arc<Seeks>,
}

impl Member {
    pub(crate) fn new(group: Arc<GroupClient>) -> (Self, MemberChannels) {
        let (ownership, ownership_rx) = watch::channel(Ownership::Joining);
        let (fetched, fetched_rx) = mpsc::channel(FETCHES_AHEAD_MAX);
        let (released_tx, released) = watch::channel(0);
        let heartbeat_now = Arc::new(Notify::new());
        let channels = MemberChannels {
            ownership: ownership_rx,
            fetched: fetched_rx,
            released: released_tx,
            heartbeat_now: Arc::clone(&heartbeat_now),
            seeks: Arc::default(),
        };
        let seeks = Arc::clone(&channels.seeks);
        let member = Self {
            group,
            member_id: String::new(),
            serial: 0,
            ownership,
            fetched,
            released,
            heartbeat_now,
            seeks,
        };
        (member, channels)
    }

    /// Runs until the task is stopped or fails, then leaves the group.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let ended = self.run_until(stop).await;
        if let Some(Err(error)) = ended {
            let cause = &error as &dyn std::error::Error;
            tracing::warn!(
                target: LOG_TARGET, group_id = self.group.config.group_id,
                error = cause,
                "the consumer failed and leaves its group"
            );
            self.ownership.send_replace(Ownership::Failed(Arc::new(error)));
        }
        if self.member_id.is_empty() {
            return;
        }
        match tokio::time::timeout(LEAVE_TIMEOUT, self.group.leave(&self.member_id)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::debug!(target: LOG_TARGET, %error, "leaving the group failed: its session will time out")
            }
            Err(_) => {
                tracing::debug!(target: LOG_TARGET, "leaving the group took too long: its session will time out")
            }
        }
    }

    /// Returns the error that ends the task, or `None` after a stop. The coordinator may be adding the member at that
    /// moment. Then this waits for its answer: without the id, the member can't leave, and its group has to wait for
    /// the end of its session.
    async fn run_until(&mut self, stop: CancellationToken) -> Option<Result<Infallible, ClientError>> {
        let mut ownership = self.ownership.subscribe();
        let mut memberships = pin!(self.run_memberships());
        if let Some(ended) = stop.run_until_cancelled(memberships.as_mut()).await {
            return Some(ended);
        }
        tokio::select! {
            biased;
            _ = ownership.wait_for(|now| !matches!(now, Ownership::Joining)) => None,
            ended = memberships => Some(ended),
            () = tokio::time::sleep(JOIN_ANSWER_TIME_MAX) => None,
        }
    }

    async fn run_memberships(&mut self) -> Result<Infallible, ClientError> {
        loop {
            let membership = self.join().await?;
            self.serial += 1;
            let owned = Arc::new(Owned { serial: self.serial, membership });
            tracing::debug!(
                target: LOG_TARGET, group_id = self.group.config.group_id,
                member_id = owned.membership.member_id,
                generation_id = owned.membership.generation_id,
                partitions = owned.membership.partitions.len(),
                "joined the group"
            );
            self.ownership.send_replace(Ownership::Owned(Arc::clone(&owned)));
            let ended = tokio::select! {
                biased;
                ended = self.keep_alive(&owned.membership, FIRST_HEARTBEAT_WAIT) => ended?,
                changed = self.watch_topics(&owned.membership) => changed?,
                () = owned.membership.topics.until_replaced(&self.group.cluster) => Ended::Rebalance,
                read = self.read(&owned) => match read? {},
            };
            let ended = match ended {
                Ended::Rebalance => {
                    self.ownership.send_replace(Ownership::Revoking(Arc::clone(&owned)));
                    self.wait_for_release(&owned).await?
                }
                ended => ended,
            };
            self.ownership.send_replace(Ownership::Joining);
            match ended {
                Ended::Rebalance | Ended::Fenced => {}
                Ended::Forgotten => self.member_id.clear(),
                Ended::Displaced => {
                    self.member_id.clear();
                    tokio::time::sleep(DISPLACED_WAIT).await;
                }
            }
        }
    }

    /// Joins the group, and retries after each rebalance in the meantime. Gives up if the coordinator stays
    /// unavailable.
    async fn join(&mut self) -> Result<Membership, ClientError> {
        let mut backoff = Backoff::new(RETRY_TIMEOUT);
        loop {
            let error = match self.group.join(&mut self.member_id).await {
                Ok(membership) => return Ok(membership),
                Err(error) => error,
            };
            tracing::debug!(target: LOG_TARGET, group_id = self.group.config.group_id, %error, "retrying to join the group");
            match AfterError::of(&error) {
                AfterError::Fail => return Err(error),
                AfterError::Retry => {}
                // The coordinator is available, and the group is rebalancing.
                AfterError::Rejoin(Ended::Rebalance | Ended::Fenced) => backoff = Backoff::new(RETRY_TIMEOUT),
                AfterError::Rejoin(Ended::Forgotten | Ended::Displaced) => self.member_id.clear(),
            }
            if !backoff.wait_after(&error).await {
                return Err(error);
            }
        }
    }

    /// Sends heartbeats until one of them ends the membership.
    async fn keep_alive(&self, membership: &Membership, mut wait: Duration) -> Result<Ended, ClientError> {
        let began = Instant::now();
        let mut answered_at = began;
        loop {
            tokio::select! {
                () = tokio::time::sleep(on_beat(wait)) => {}
                () = self.heartbeat_now.notified() => {}
            }
            let error = match self.group.heartbeat(membership).await {
                Ok(()) => {
                    answered_at = Instant::now();
                    let is_lone = membership.is_alone && answered_at - began >= START_TIME_MAX;
                    let lone = LONE_HEARTBEAT_INTERVAL.min(self.group.config.session_timeout / 5);
                    wait =
                        if is_lone { lone.max(HEARTBEAT_INTERVAL) } else { HEARTBEAT_INTERVAL.min(wait * 2) };
                    continue;
                }
                Err(error) => error,
            };
            match AfterError::of(&error) {
                AfterError::Rejoin(ended) => return Ok(ended),
                AfterError::Fail => return Err(error),
                AfterError::Retry => {}
            }
            tracing::debug!(target: LOG_TARGET, group_id = self.group.config.group_id, %error, "the heartbeat failed");
            if answered_at.elapsed() >= self.group.config.session_timeout {
                return Ok(Ended::Fenced);
            }
            wait = HEARTBEAT_RETRY;
        }
    }

    /// As the group's leader, checks for topics that appear, vanish or grow.
    async fn watch_topics(&self, membership: &Membership) -> Result<Ended, ClientError> {
        let Some(assigned) = &membership.assigned_topics else { return std::future::pending().await };
        loop {
            tokio::time::sleep(on_beat(METADATA_MAX_AGE)).await;
            match self.group.has_changed(assigned).await {
                Ok(false) => {}
                Ok(true) => return Ok(Ended::Rebalance),
                Err(error) if error.is_retriable() => {
                    tracing::debug!(target: LOG_TARGET, %error, "can't read the metadata of the topics")
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads ahead, as far as the channel has room.
    async fn read(&self, owned: &Owned) -> Result<Infallible, ClientError> {
        let committed = self.committed(&owned.membership).await?;
        let Membership { partitions, topics, .. } = &owned.membership;
        let mut fetcher =
            Fetcher::new(Arc::clone(&self.group.cluster), Arc::clone(topics), partitions, &committed);
        fetcher.skips = self.group.config.skips.clone();
        fetcher.is_strict = self.group.config.is_strict;
        fetcher.bytes_max = self.group.config.fetch_bytes_max.unwrap_or(fetcher.bytes_max);
        let mut backoff = Backoff::new(RETRY_TIMEOUT);
        let (serial, mut seek) = (owned.serial, 0);
        loop {
            let room = tokio::select! {
                biased;
                room = self.fetched.reserve() => room,
                never = fetcher.wait() => match never {},
            };
            // The port is closed, and the task is about to be stopped.
            let Ok(room) = room else { return std::future::pending().await };
            // This includes the seeks of earlier memberships, which must not end the wait below.
            let seen = self.seeks.last_number();
            for (number, partition, to) in self.seeks.after(serial, seek) {
                fetcher.seek(&partition, to);
                seek = seek.max(number);
            }
            let fetched = tokio::select! {
                biased;
                fetched = fetcher.next() => fetched,
                () = self.seeks.wait_after(seen) => continue,
            };
            match fetched {
                Ok(partitions) => {
                    room.send(Fetched { serial, seek, partitions });
                    backoff = Backoff::new(RETRY_TIMEOUT);
                }
                Err(error) if error.is_retriable() => {
                    tracing::debug!(target: LOG_TARGET, group_id = self.group.config.group_id, %error, "retrying the fetch");
                    if !backoff.wait_after(&error).await {
                        return Err(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn committed(&self, membership: &Membership) -> Result<Offsets, ClientError> {
        if membership.partitions.is_empty() {
            return Ok(Offsets::new());
        }
        retry(RETRY_TIMEOUT, || self.group.committed_of(&membership.topics, &membership.partitions)).await
    }

    /// Waits until the stage has committed its batches in flight, as long as the group waits for the member.
    async fn wait_for_release(&mut self, owned: &Owned) -> Result<Ended, ClientError> {
        let mut released = self.released.clone();
        let patience = self.group.config.rebalance_timeout.saturating_sub(REBALANCE_MARGIN);
        tokio::select! {
            biased;
            // This fails if the port is closed. Then the task is about to be stopped.
            _ = released.wait_for(|serial| *serial >= owned.serial) => Ok(Ended::Rebalance),
            ended = self.stay_while_rebalancing(&owned.membership) => ended,
            () = tokio::time::sleep(patience) => {
                tracing::warn!(
                    target: LOG_TARGET, group_id = self.group.config.group_id,
                    "the stage did not finish its batches in time for the rebalance"
                );
                Ok(Ended::Fenced)
            }
        }
    }

    /// Keeps the session while the group waits for its members.
    async fn stay_while_rebalancing(&self, membership: &Membership) -> Result<Ended, ClientError> {
        loop {
            match self.keep_alive(membership, HEARTBEAT_INTERVAL).await? {
                Ended::Rebalance => {}
                ended => return Ok(ended),
            }
        }
    }
}
