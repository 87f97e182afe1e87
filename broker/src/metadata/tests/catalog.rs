//! Tests the catalog of tiered storage.

use std::ops::Range;

use super::super::rows::Row;
use super::*;
use crate::chunk::Chunk;
use crate::ids::{ClusterId, Offset, TopicIdPartition};

const ONE: BrokerId = BrokerId(1);

/// An image, and its rows as the store has them.
struct Stored(MetadataImage, BTreeMap<Vec<u8>, Row>);

fn id() -> TopicIdPartition {
    TopicIdPartition { topic_id: topic_id(1), partition: PartitionIndex(0) }
}

impl Stored {
    fn new() -> Self {
        let mut stored = Self(MetadataImage::of_cluster(ClusterId(Uuid::nil())), BTreeMap::new());
        stored.apply(&register(1));
        stored.apply(&create("events", 1, &[&[1]]));
        stored.apply(&configure(
            ConfigResource::Topic(topic_id(1)),
            &[("remote.storage.enable", Some("true"))],
        ));
        stored
    }

    /// Also checks that the changed rows and a snapshot give the same image.
    fn apply(&mut self, command: &Command) {
        let mut delta = MetadataDelta::default();
        self.0.apply(command, &mut delta).unwrap();
        for key in delta.rows {
            self.1.remove(&key.to_bytes());
            self.1.extend(self.0.row(&key).map(|row| (key.to_bytes(), row)));
        }
        let copy = snapshot::decode(&snapshot::encode(&self.0).unwrap(), self.0.cluster_id()).unwrap();
        assert!(copy.row_keys().map(|key| copy.row(&key).unwrap()).eq(self.1.values().cloned()));
        assert_eq!(copy.catalog.bytes, self.0.catalog.bytes);
    }

    fn begin(&mut self) -> u64 {
        self.apply(&Command::Tier(TierChange::Begin(ONE)));
        self.0.catalog.rounds.last
    }

    fn commit(&mut self, round: u64, epoch: i32, offsets: Range<i64>) -> Vec<i64> {
        let chunks = vec![(id(), LeaderEpoch(epoch), Chunk::example(offsets, 100))];
        self.apply(&Command::Tier(TierChange::Commit { broker: ONE, round, chunks }));
        let tier = self.0.catalog.tier(&id()).unwrap();
        std::iter::once(tier.start.0).chain(tier.chunks.iter().map(|chunk| chunk.end.0)).collect()
    }

    /// Returns the start of the tier, and the ends of its chunks.
    fn upload(&mut self, epoch: i32, offsets: Range<i64>) -> Vec<i64> {
        let round = self.begin();
        self.commit(round, epoch, offsets)
    }
}

#[test]
fn a_chunk_counts_only_in_its_round_and_epoch_and_at_the_end() {
    let mut stored = Stored::new();
    stored.apply(&Command::Tier(TierChange::Register(7)));
    assert_eq!(stored.upload(0, 5..10), [0]);
    stored.apply(&Command::Tier(TierChange::Trim {
        partition: id(),
        epoch: LeaderEpoch(0),
        start: Offset(5),
    }));
    assert_eq!(stored.upload(0, 5..10), [5, 10]);
    assert_eq!(stored.upload(1, 10..20), [5, 10]);
    assert_eq!(stored.upload(0, 11..20), [5, 10]);
    assert_eq!(stored.upload(0, 9..20), [5, 10]);
    let old = stored.begin();
    let new = stored.begin();
    assert_eq!(stored.commit(old, 0, 10..20), [5, 10]);
    assert_eq!(stored.commit(new, 0, 10..20), [5, 10, 20]);
    assert_eq!(stored.commit(new, 0, 20..30), [5, 10, 20]);
    assert_eq!(stored.upload(0, 5..15), [5, 10, 20]);
    assert_eq!(stored.upload(0, 10..30), [5, 10, 30]);
    stored.apply(&delete(1));
    assert_eq!(stored.0.catalog.bytes, 0);
}

#[test]
fn an_upload_does_not_bring_deleted_records_back() {
    let mut stored = Stored::new();
    stored.upload(0, 0..10);
    stored.apply(&Command::Tier(TierChange::Trim {
        partition: id(),
        epoch: LeaderEpoch(0),
        start: Offset(25),
    }));
    assert_eq!(stored.upload(0, 10..20), [25]);
    assert_eq!(stored.upload(0, 10..30), [25, 30]);
}
