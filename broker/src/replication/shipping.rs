//! The leader's end of a follower's connection as a synchronous state machine. Inputs: the follower's messages.
//! Output: shipments of answers and records.
//!
//! The caller reads the logs, because that may block: [`Shipping::next`] returns the next read, until the [`Load`] is
//! complete.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use super::message::{Flushed, FollowerMessage, Part, SHIPMENT_BYTES_MAX, Shipment, Subscribe};
use crate::ids::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};
use crate::log::read::{ReadError, ReadOutcome, ReadRequest};
use crate::partition::{Bounds, FollowError, Partition, ReadySlots, Slot, SlotNotifier};

/// Limit for one partition's records in a shipment, so that a busy partition leaves room for others.
const PARTITION_BYTES_MAX: usize = 1024 * 1024;

/// One follower's subscriptions at this broker.
pub(super) struct Shipping {
    pub(super) follower: BrokerId,
    pub(super) ready: Arc<ReadySlots>,
    /// Never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    subscriptions: HashMap<Slot, Subscribed>,
    /// Answers to subscriptions, sent with the next shipment.
    answers: Vec<(Slot, Part)>,
}

#[derive(Clone)]
struct Subscribed {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    /// The offset of the next record to ship.
    next: Offset,
    /// True until a follower whose log starts after tiered records has got their producers. It is accepted after
    /// them, so it can't join the ISR without them.
    lacks_producers: bool,
}

/// A shipment under construction.
#[derive(Default)]
pub(super) struct Load {
    pub(super) shipment: Shipment,
    pub(super) records: Vec<Bytes>,
    bytes: usize,
    /// Number of partitions left to check. Each is checked once: a partition with more records is enqueued for the
    /// next shipment.
    left: usize,
}

/// A read that a shipment needs.
pub(super) struct Wanted {
    pub(super) slot: Slot,
    subscribed: Subscribed,
    bounds: Bounds,
    pub(super) request: ReadRequest,
}

impl Wanted {
    pub(super) fn partition(&self) -> &Arc<Partition> {
        &self.subscribed.partition
    }

    /// Reads records that are still being written to this broker's disk. None if the follower lacks older records,
    /// too.
    pub(super) fn read_in_flight(&self) -> Option<ReadOutcome> {
        self.partition().log.read_in_flight(&self.request)
    }
}

impl Shipping {
    pub(super) fn new(follower: BrokerId, ready: ReadySlots) -> Self {
        Self { follower, ready: Arc::new(ready), state: Mutex::default() }
    }

    /// Applies a follower's message. `replica` returns this broker's replica of a partition.
    pub(super) fn receive(
        &self,
        message: FollowerMessage,
        replica: impl Fn(&TopicIdPartition) -> Option<Arc<Partition>>,
    ) {
        for subscribe in &message.subscribe {
            self.subscribe(subscribe, replica(&subscribe.partition));
        }
        let mut state = self.state();
        for slot in message.unsubscribe {
            // The partition keeps its notifier, which may belong to a newer subscription.
            state.subscriptions.remove(&slot);
        }
        for Flushed { slot, on_disk } in message.flushed {
            if let Some(Subscribed { partition, epoch, .. }) = state.subscriptions.get(&slot) {
                partition.replicated(self.follower, *epoch, (&self.ready, slot), on_disk);
            }
        }
    }

    fn subscribe(&self, subscribe: &Subscribe, replica: Option<Arc<Partition>>) {
        let Subscribe { slot, epoch, offset, .. } = *subscribe;
        let notifier = SlotNotifier { ready: Arc::clone(&self.ready), slot };
        let mut state = self.state();
        let followed = match &replica {
            Some(partition) => partition.follow(self.follower, subscribe.position(), notifier.clone()),
            None => Err(FollowError::NotLeader),
        };
        let answer = match (followed, replica) {
            (Ok(()), Some(partition)) => {
                let lacks_producers = subscribe.last_epoch.is_none() && partition.tier().end().is_some();
                state
                    .subscriptions
                    .insert(slot, Subscribed { partition, epoch, next: offset, lacks_producers });
                (!lacks_producers).then_some(Part::Accepted)
            }
            (Err(refusal), _) => Some(Part::Refused(refusal)),
            (Ok(()), None) => unreachable!("a missing replica is refused"),
        };
        state.answers.extend(answer.map(|answer| (slot, answer)));
        drop(state);
        notifier.notify();
    }

    /// Begins a shipment for the slots that are ready now.
    pub(super) fn load(&self) -> Load {
        Load { left: self.ready.len(), ..Load::default() }
    }

    /// Returns the next read; none if the shipment is complete.
    pub(super) fn next(&self, load: &mut Load) -> Option<Wanted> {
        while load.left > 0 && load.bytes < SHIPMENT_BYTES_MAX {
            load.left -= 1;
            let slot = self.ready.pop()?;
            let subscribed = {
                let mut state = self.state();
                load.shipment.parts.append(&mut state.answers);
                state.subscriptions.get(&slot).cloned()
            };
            let Some(subscribed) = subscribed else { continue };
            let Subscribed { partition, next, .. } = &subscribed;
            let request = ReadRequest {
                from: *next,
                upper_bound: partition.log.in_flight_end(),
                bytes_max: (SHIPMENT_BYTES_MAX - load.bytes).min(PARTITION_BYTES_MAX),
                min_one_batch: true,
            };
            // A follower copies only the local part.
            let bounds = Bounds { log_start: partition.log.log_start_offset(), ..partition.bounds() };
            return Some(Wanted { slot, subscribed, bounds, request });
        }
        None
    }

    /// Adds the result of a read to the shipment.
    pub(super) fn add(&self, load: &mut Load, wanted: Wanted, read: Result<ReadOutcome, ReadError>) {
        let Wanted { slot, subscribed, bounds, .. } = wanted;
        let Subscribed { partition, epoch, .. } = &subscribed;
        // Checked after the read: if the leader changed before it, the records may be another leader's.
        if !partition.is_followed(self.follower, *epoch, &self.ready, slot) {
            return self.refuse(load, slot, FollowError::NotLeader);
        }
        let outcome = match read {
            Ok(outcome) => outcome,
            Err(ReadError::OffsetOutOfRange { log_start_offset, log_end_offset, .. }) => {
                let refusal =
                    FollowError::OutOfRange { log_start: log_start_offset, log_end: log_end_offset };
                return self.refuse(load, slot, refusal);
            }
            Err(ReadError::Storage(error)) => {
                tracing::error!(partition = %partition.id, %error, "can't read records for a follower");
                return self.refuse(load, slot, FollowError::NotLeader);
            }
        };
        if subscribed.lacks_producers {
            self.state()
                .subscriptions
                .entry(slot)
                .and_modify(|subscribed| subscribed.lacks_producers = false);
            let producers = partition.log.producers_before(subscribed.next);
            load.shipment.parts.push((slot, Part::Producers { bytes: producers.len() as u32 }));
            load.bytes += producers.len();
            load.records.push(producers.into());
            load.shipment.parts.push((slot, Part::Accepted));
        }
        let bytes = u32::try_from(outcome.bytes).expect("a frame's length fits");
        let (log_start, high_watermark) = (bounds.log_start, bounds.high_watermark);
        load.shipment.parts.push((slot, Part::Records { bytes, log_start, high_watermark }));
        load.bytes += outcome.bytes;
        load.records.extend(outcome.data);
        let Some((_, next)) = outcome.offsets else {
            // Nothing was read, so the partition has no more records to ship.
            return;
        };
        if let Some(subscribed) = self.state().subscriptions.get_mut(&slot) {
            subscribed.next = next;
        }
        if next < partition.log.in_flight_end() {
            self.ready.push(slot);
        }
    }

    fn refuse(&self, load: &mut Load, slot: Slot, refusal: FollowError) {
        self.state().subscriptions.remove(&slot);
        load.shipment.parts.push((slot, Part::Refused(refusal)));
    }

    /// Ends all subscriptions because the connection has ended.
    pub(super) fn end(&self) {
        for subscribed in self.state().subscriptions.values() {
            subscribed.partition.unfollow(self.follower, &self.ready);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds this lock")
    }
}
