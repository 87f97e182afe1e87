//! Reads the committed records of a topic, as librdkafka does by default.
#![allow(dead_code, reason = "each test crate takes what it needs")]

use std::collections::BTreeSet;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::node::{patience, until, until_observed};

/// How long a poll waits for a record.
const POLL: Duration = Duration::from_millis(10);

/// A record whose key and value are text.
pub(crate) struct Record {
    /// Empty if the record has none.
    pub(crate) key: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) value: String,
}

pub(crate) struct Reader {
    consumer: BaseConsumer,
    /// The partitions whose end the consumer has not reached yet.
    unfinished: BTreeSet<i32>,
}

impl Reader {
    /// Returns a reader that begins at the first record of each partition.
    pub(crate) fn start(client: &ClientConfig, topic: &str, partitions: i32) -> Self {
        let consumer = consumer(client, "read_committed");
        let mut assignment = TopicPartitionList::new();
        for partition in 0..partitions {
            assignment.add_partition_offset(topic, partition, Offset::Beginning).expect("a valid offset");
        }
        consumer.assign(&assignment).expect("a valid assignment");
        Self { consumer, unfinished: (0..partitions).collect() }
    }

    /// Returns the next record, if one arrives in time.
    pub(crate) fn poll(&mut self) -> Option<Record> {
        match self.consumer.poll(POLL)? {
            Ok(record) => {
                let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("it is text");
                let key = text(record.key().unwrap_or_default());
                let value = text(record.payload().expect("every record has a value"));
                return Some(Record { key, partition: record.partition(), offset: record.offset(), value });
            }
            Err(KafkaError::PartitionEOF(partition)) => {
                self.unfinished.remove(&partition);
            }
            Err(error @ KafkaError::MessageConsumption(RDKafkaErrorCode::AutoOffsetReset)) => {
                panic!("records are gone that this consumer has read: {error}");
            }
            // A broker is away. The client recovers by itself.
            Err(_) => {}
        }
        None
    }

    /// Returns the records up to the last stable offset of each partition.
    pub(crate) fn read_to_the_end(mut self) -> Vec<Record> {
        let mut records = Vec::new();
        let read = || {
            while let Some(record) = self.poll() {
                records.push(record);
            }
            (records.len(), self.unfinished.len())
        };
        let is_complete = until_observed(read, |(_, unfinished)| *unfinished == 0);
        assert!(is_complete, "partitions {:?} can't be read to their end", self.unfinished);
        records
    }
}

/// Waits until the last stable offset of each partition is its end, so that no open transaction hides records. Returns
/// false if that takes too long.
pub(crate) fn wait_until_stable(client: &ClientConfig, topic: &str, partitions: i32) -> bool {
    let [committed, all] = ["read_committed", "read_uncommitted"].map(|level| consumer(client, level));
    let end = |consumer: &BaseConsumer, partition| {
        // The query fails while the partition's leader moves.
        consumer.fetch_watermarks(topic, partition, patience()).ok().map(|(_, end)| end)
    };
    until(|| {
        (0..partitions).all(|partition| {
            let stable = end(&committed, partition);
            stable.is_some() && stable == end(&all, partition)
        })
    })
}

fn consumer(client: &ClientConfig, isolation_level: &str) -> BaseConsumer {
    let mut config = client.clone();
    config
        .set("group.id", "nobody")
        .set("enable.auto.commit", "false")
        .set("isolation.level", isolation_level)
        // If a position is out of range, records were lost. That must be an error.
        .set("auto.offset.reset", "error")
        // The client reports the end of a partition after the broker has waited for more records.
        .set("enable.partition.eof", "true")
        .set("fetch.wait.max.ms", "100");
    config.create().expect("valid settings")
}
