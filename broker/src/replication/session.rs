//! The leader's end of a follower's connection: drives [`Shipping`].

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::message::{FollowerMessage, FrameError, read_message, write_message};
use super::shipping::{Load, Shipping};
use super::throttle::Throttle;
use crate::config::ReplicaSelector;
use crate::ids::BrokerId;
use crate::metadata::Metadata;
use crate::partition::{LocalTopics, ReadySlots, Slot};
use crate::peer::BoxedStream;

/// Interval of empty messages on an idle connection, which show that this side is alive.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

/// Limit of throttled partitions released at once. With more, most would find the rate already used up by others.
const RELEASED_MAX: usize = 16;

/// Serves the followers of the partitions that this broker leads.
pub(crate) struct Followers {
    topics: Arc<LocalTopics>,
    metadata: Metadata,
    selector: ReplicaSelector,
    throttle: Throttle,
    stopping: CancellationToken,
}

/// One follower's connection.
struct Session {
    followers: Arc<Followers>,
    shipping: Shipping,
    /// Slots with more records, which are throttled.
    throttled: ReadySlots,
    /// When to release throttled slots. The lock is never held across an await.
    release_at: Mutex<Option<Instant>>,
}

impl Followers {
    pub(crate) fn new(
        topics: Arc<LocalTopics>,
        metadata: Metadata,
        selector: ReplicaSelector,
        stopping: CancellationToken,
    ) -> Self {
        Self { topics, metadata, selector, throttle: Throttle::default(), stopping }
    }

    /// Serves a follower until its connection ends.
    pub(crate) async fn serve(self: Arc<Self>, stream: BoxedStream, follower: BrokerId) {
        let (mut reader, mut writer) = tokio::io::split(stream);
        // As in Kafka, only consumers of followers make a new high watermark urgent.
        let ready = match self.selector {
            ReplicaSelector::Leader => ReadySlots::default(),
            ReplicaSelector::RackAware => ReadySlots::prompt(),
        };
        let (shipping, stopping) = (Shipping::new(follower, ready), self.stopping.clone());
        let (throttled, release_at) = (ReadySlots::default(), Mutex::default());
        let session = Session { followers: self, shipping, throttled, release_at };
        let ended = tokio::select! {
            biased;
            () = stopping.cancelled() => Ok(()),
            ended = session.receive(&mut reader) => ended,
            ended = session.send(&mut writer) => ended,
        };
        session.shipping.end();
        if let Err(error) = ended {
            tracing::debug!(%follower, %error, "a follower's connection ended");
        }
    }
}

impl Session {
    async fn receive(&self, reader: &mut (impl AsyncRead + Unpin)) -> Result<(), FrameError> {
        loop {
            let (message, _) = read_message::<FollowerMessage>(reader).await?;
            self.shipping.receive(message, |partition| self.followers.topics.replica(partition));
        }
    }

    async fn send(&self, writer: &mut (impl AsyncWrite + Unpin)) -> Result<(), FrameError> {
        let mut due = Instant::now() + KEEPALIVE_INTERVAL;
        loop {
            let Load { shipment, records, .. } = self.load().await;
            if shipment.parts.is_empty() && Instant::now() < due {
                if !self.release_throttled() {
                    let until = self.release_at().map_or(due, |until| until.min(due));
                    tokio::select! {
                        () = self.shipping.ready.notified() => {}
                        () = sleep_until(until) => {}
                    }
                }
                continue;
            }
            write_message(writer, &shipment, records).await?;
            due = Instant::now() + KEEPALIVE_INTERVAL;
            self.release_throttled();
        }
    }

    /// Loads the next shipment, which may be empty.
    async fn load(&self) -> Load {
        let mut load = self.shipping.load();
        let Followers { metadata, throttle, .. } = &*self.followers;
        let (image, me) = (metadata.image(), metadata.node_id());
        while let Some(mut wanted) = self.shipping.next(&mut load) {
            let throttled = throttle.limits(&image, me, wanted.partition(), self.shipping.follower);
            if let Some(throttled) = &throttled {
                match throttled.available(Instant::now()) {
                    Ok(bytes) => wanted.request.bytes_max = wanted.request.bytes_max.min(bytes),
                    Err(wait) => {
                        self.throttle(wanted.slot, wait);
                        continue;
                    }
                }
            }
            let read = match wanted.read_in_flight() {
                Some(outcome) => Ok(outcome),
                None => wanted.partition().log.read(wanted.request).await,
            };
            if let (Some(throttled), Ok(outcome)) = (throttled, &read) {
                throttled.sent(outcome.bytes, Instant::now());
            }
            self.shipping.add(&mut load, wanted, read);
        }
        load
    }

    /// Makes some throttled slots ready again if their delay has passed; returns false if there are none. The others
    /// follow with the next calls, unless one of these is throttled again.
    fn release_throttled(&self) -> bool {
        let mut release_at = self.release_at();
        if release_at.is_some_and(|until| until > Instant::now()) {
            return false;
        }
        *release_at = None;
        let released = std::iter::from_fn(|| self.throttled.pop()).take(RELEASED_MAX);
        released.map(|slot| self.shipping.ready.push(slot)).count() > 0
    }

    /// Delays a slot for `wait`.
    fn throttle(&self, slot: Slot, wait: Duration) {
        self.throttled.push(slot);
        let (mut release_at, until) = (self.release_at(), Instant::now() + wait);
        *release_at = Some(release_at.map_or(until, |other| other.min(until)));
    }

    fn release_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.release_at.lock().expect("no code panics while it holds this lock")
    }
}
