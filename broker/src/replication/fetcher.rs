//! The follower's end of the connection to one leader. Drives [`Following`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

use super::fetchers::Truncations;
use super::following::{Following, PartOutcome};
use super::message::{FollowerMessage, FrameError, Replicate, Shipment, read_message, write_message};
use super::session::KEEPALIVE_INTERVAL;
use super::subscriptions::Followed;
use crate::blocking::blocking;
use crate::ids::{BrokerId, LeaderEpoch};
use crate::metadata::Metadata;
use crate::partition::{Partition, ReadySlots};
use crate::peer::{BoxedStream, Connection, PeerError};

/// Delay before connecting to a leader again. Doubles up to the maximum while the leader is unreachable.
const RECONNECT_WAIT: Duration = Duration::from_millis(50);
const RECONNECT_WAIT_MAX: Duration = Duration::from_secs(1);

/// Limit for records received from all leaders but not written to the disk yet.
const UNWRITTEN_KIB_MAX: usize = 64 * 1024;

/// Limits the memory of records that are received but not written yet.
#[derive(Clone)]
pub(crate) struct Unwritten(Arc<Semaphore>);

impl Default for Unwritten {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(UNWRITTEN_KIB_MAX)))
    }
}

impl Unwritten {
    /// Waits until the limit allows `bytes`. They count until the last reference to them is dropped, after they are
    /// written.
    pub(crate) async fn hold(&self, bytes: Bytes) -> Bytes {
        let kib = (bytes.len() / 1024).clamp(1, UNWRITTEN_KIB_MAX) as u32;
        let permit = Arc::clone(&self.0).acquire_many_owned(kib).await;
        let permit = permit.expect("the semaphore is never closed");
        Bytes::from_owner(Held { bytes, _permit: permit })
    }
}

struct Held {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Follows one leader.
pub(super) struct Fetcher {
    leader: BrokerId,
    metadata: Metadata,
    unwritten: Unwritten,
    truncations: Truncations,
    following: Following,
    /// Notified when the set of subscriptions to make has changed.
    changed: Notify,
}

impl Fetcher {
    pub(super) fn new(
        leader: BrokerId,
        metadata: Metadata,
        unwritten: Unwritten,
        truncations: Truncations,
    ) -> Self {
        let (following, changed) = (Following::default(), Notify::new());
        Self { leader, metadata, unwritten, truncations, following, changed }
    }

    /// Follows the partition in that epoch, or stops if `epoch` is none.
    pub(super) fn want(&self, partition: &Arc<Partition>, epoch: Option<LeaderEpoch>) {
        self.following.want(partition, epoch, Instant::now());
        self.changed.notify_one();
    }

    /// Connects to the leader, again and again. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let mut wait = RECONNECT_WAIT;
        loop {
            while self.following.is_empty() {
                self.changed.notified().await;
            }
            let ended = match self.connect().await {
                Ok(stream) => {
                    wait = RECONNECT_WAIT;
                    self.follow(stream).await.to_string()
                }
                Err(error) => error.to_string(),
            };
            tracing::debug!(leader = %self.leader, ended, "not following");
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(RECONNECT_WAIT_MAX);
        }
    }

    async fn connect(&self) -> Result<BoxedStream, PeerError> {
        let unknown = || PeerError::Unreachable {
            address: format!("broker {}", self.leader),
            source: io::ErrorKind::AddrNotAvailable.into(),
        };
        let address = self.metadata.address_of(self.leader).ok_or_else(unknown)?;
        let hello = crate::peer::Hello { to: Some(self.leader), ..self.metadata.hello() };
        Connection::open(self.metadata.connector(), &address, &hello).await?.attach(&Replicate).await
    }

    /// Serves one connection until it ends.
    async fn follow(&self, stream: BoxedStream) -> FrameError {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let ready = self.following.connected(Instant::now());
        let Err(error) = tokio::select! {
            ended = self.receive(&mut reader, &ready) => ended,
            ended = self.send(&mut writer, &ready) => ended,
        };
        error
    }

    async fn receive(
        &self,
        reader: &mut (impl AsyncRead + Unpin),
        ready: &Arc<ReadySlots>,
    ) -> Result<std::convert::Infallible, FrameError> {
        loop {
            let (shipment, records) = read_message::<Shipment>(reader).await?;
            let records = match records.is_empty() {
                true => records,
                false => self.unwritten.hold(records).await,
            };
            for part in shipment.split(records) {
                let (slot, part, data) = part?;
                match self.following.receive(ready, slot, part, data, Instant::now()) {
                    PartOutcome::Nothing => continue,
                    // The log dir reports its own failure.
                    PartOutcome::Flush(partition) => drop(blocking(move || partition.log.flush()).await),
                    PartOutcome::Retry => {}
                    PartOutcome::Truncate(truncation) => {
                        let truncations = self.truncations.clone();
                        blocking(move || truncations.finish(truncation)).await;
                        self.following.refusal_handled(slot, Instant::now());
                    }
                }
                self.changed.notify_one();
            }
        }
    }

    async fn send(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        ready: &Arc<ReadySlots>,
    ) -> Result<std::convert::Infallible, FrameError> {
        let mut sent_at = Instant::now();
        loop {
            let message = self.message(ready).await;
            let now = Instant::now();
            if message != FollowerMessage::default() || now >= sent_at + KEEPALIVE_INTERVAL {
                write_message(writer, &message, Vec::new()).await?;
                sent_at = now;
            }
            let keepalive_at = sent_at + KEEPALIVE_INTERVAL;
            let until = self.following.next_due().map_or(keepalive_at, |due| due.min(keepalive_at));
            tokio::select! {
                () = self.changed.notified() => {}
                () = ready.notified() => {}
                () = sleep_until(until) => {}
            }
        }
    }

    /// Builds the next message, which may be empty.
    async fn message(&self, ready: &Arc<ReadySlots>) -> FollowerMessage {
        let due = self.following.due(Instant::now());
        if !due.is_empty() {
            self.prepare(&due).await;
        }
        self.following.message(due, ready, Instant::now())
    }

    /// Waits until the queued records of these partitions are on disk, with one flush for each log dir. Empties
    /// damaged logs whose replicas are not in the ISR, so that they are copied again.
    async fn prepare(&self, due: &[Followed]) {
        let (image, me) = (self.metadata.image(), self.metadata.node_id());
        let is_in_isr = |partition: &Partition| {
            let id = partition.log.topic_id_partition();
            let known = image.topic_by_id(id.topic_id).and_then(|topic| topic.partition(id.partition));
            known.is_none_or(|known| known.isr.contains(&me))
        };
        let must_rebuild =
            |followed: &&Followed| followed.partition.log.is_damaged() && !is_in_isr(&followed.partition);
        let damaged: Vec<Followed> = due.iter().filter(must_rebuild).cloned().collect();
        let mut dirs: Vec<Arc<Partition>> = Vec::new();
        for Followed { partition, .. } in due {
            if !dirs.iter().any(|other| other.log.shares_dir(&partition.log)) {
                dirs.push(Arc::clone(partition));
            }
        }
        let truncations = self.truncations.clone();
        blocking(move || {
            let rebuilt = damaged.iter().filter_map(|followed| followed.partition.rebuild(followed.epoch));
            rebuilt.for_each(|truncation| truncations.finish(truncation));
            for partition in dirs {
                // A failed log dir has no queued records, and its partitions do not subscribe.
                let _ = partition.log.flush();
            }
        })
        .await;
    }
}
