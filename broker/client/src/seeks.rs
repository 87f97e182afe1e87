//! The seeks that a port requests from the task that reads its partitions.

use std::collections::HashMap;

use millstream_port::{SeekTo, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The requested seeks, numbered from 1 on. Only the last seek of each partition takes effect.
#[derive(Default)]
pub(crate) struct Seeks {
    last: watch::Sender<u64>,
    wanted: Mutex<Wanted>,
}

#[derive(Default)]
struct Wanted {
    /// The serial number of the membership that owns the partitions.
    serial: u64,
    last: HashMap<TopicPartition, (u64, SeekTo)>,
}

impl Seeks {
    pub(crate) fn request(&self, serial: u64, partition: &TopicPartition, to: SeekTo) {
        let mut wanted = self.wanted.lock();
        if wanted.serial != serial {
            *wanted = Wanted { serial, last: HashMap::new() };
        }
        self.last.send_modify(|last| {
            *last += 1;
            wanted.last.insert(partition.clone(), (*last, to));
        });
    }

    /// Returns the seeks after the one with this number, under this membership, in any order. There is at most one
    /// for each partition.
    pub(crate) fn after(&self, serial: u64, number: u64) -> Vec<(u64, TopicPartition, SeekTo)> {
        let wanted = self.wanted.lock();
        if wanted.serial != serial {
            return Vec::new();
        }
        let later = wanted.last.iter().filter(|(_, (at, _))| *at > number);
        later.map(|(partition, (at, to))| (*at, partition.clone(), *to)).collect()
    }

    /// Returns the number of the last seek of a partition under this membership; 0 if there is none.
    pub(crate) fn number_of(&self, serial: u64, partition: &TopicPartition) -> u64 {
        let wanted = self.wanted.lock();
        if wanted.serial != serial {
            return 0;
        }
        wanted.last.get(partition).map_or(0, |(number, _)| *number)
    }

    /// Returns the number of the last seek under any membership; 0 if there is none.
    pub(crate) fn last_number(&self) -> u64 {
        *self.last.borrow()
    }

    /// Waits for a seek after the one with this number.
    pub(crate) async fn wait_after(&self, number: u64) {
        // This can't fail, because `self` has the sender.
        let _ = self.last.subscribe().wait_for(|last| *last > number).await;
    }
}
