//! Reads the latest records of a topic, without a consumer group.

use millstream_base::gather::Gather as _;
use millstream_runtime::trial::TrialRecord;
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message as _};

use crate::cli::consume::POLL;
use crate::cli::consume::source::{Source, check_stall};
use crate::kafka::connection::Connection;
use crate::kafka::headers;
use crate::kafka::queries::Cluster;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;

/// Returns at most `count` records, by ascending timestamp.
pub(super) fn records(connection: &Connection, topic: &str, count: u16) -> Result<Vec<TrialRecord>, Failure> {
    let cluster = Cluster::connect(connection)?;
    let partitions: Vec<_> = cluster.topic(topic)?.topic_partitions().collect();
    // The marker of a transaction may follow each record.
    let offsets = 2 * i64::from(count);
    let held = cluster.held(&partitions)?.into_iter();
    let ranges =
        held.map(|((_, index), held)| (index, held.start.max(held.end - offsets)..held.end)).gather();
    let mut source = Source::of_ranges(connection, topic, &ranges)?;
    let mut records = Vec::new();
    let began = Stopwatch::start();
    while !source.at_end() {
        check_stall(topic, began.seconds())?;
        match source.poll(POLL).map(|polled| polled.map(|of| (of.partition(), of.offset(), record(&of)))) {
            Some(Ok((partition, offset, record))) => {
                records.extend(source.is_unread(partition).then_some(record));
                source.mark_read(partition, offset);
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => source.reached_end(partition),
            Some(Err(error)) => return Err(Failure::kafka(format!("read {topic}"), &error)),
            None => {}
        }
    }
    records.sort_by_key(|record| record.timestamp);
    Ok(records.split_off(records.len().saturating_sub(count.into())))
}

fn record(message: &BorrowedMessage<'_>) -> TrialRecord {
    let headers = message.headers().into_iter().flat_map(|all| headers::read(all).0);
    TrialRecord {
        timestamp: message.timestamp().to_millis().unwrap_or(0),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers: headers.map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec))).collect(),
    }
}
