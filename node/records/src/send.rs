//! Writes records to a topic, and keeps the outcome of each. The records of a partition are written in their order, and
//! none after one that has failed. Partitions don't depend on each other.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use millstream_api::records::{SendOutcome, SentRecord, SentState};
use millstream_base::clock::SystemClock;
use millstream_base::gather::Gather as _;
use millstream_client::{AppendFailure, AppendedBatch, TopicClient};
use millstream_record::{BatchBuilder, Compression, Header};
use millstream_runtime::partitioner::Partitioner;
use millstream_wire::ErrorCode;

use super::lane::existing;
use crate::refusal::{Refused, refused};

/// The size of batches, unless a single record is larger. If a topic refuses it, batches are halved.
const BATCH_BYTES: usize = 512 << 10;
/// The number of partitions that are written at a time.
const WRITES_MAX: usize = 16;

/// A record to write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordBytes {
    pub partition: Option<i32>,
    pub timestamp: Option<i64>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub key_encoding: Encoding,
    pub value_encoding: Encoding,
}

/// The schema with which a key or a value is encoded before it is written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum Encoding {
    #[default]
    Raw,
    /// The latest one of the topic, if it has one.
    OfTopic,
    Schema {
        id: u32,
        message: Option<String>,
    },
}

pub struct Sent {
    /// In the order of the records.
    pub records: Vec<SentRecord>,
    /// The first record that has failed, and the reason.
    pub failure: Option<(usize, Refused)>,
    /// True if the topic has refused a batch for a timestamp.
    pub has_invalid_timestamp: bool,
}

impl Sent {
    pub fn into_outcome(self) -> (StatusCode, SendOutcome) {
        let Self { records, failure, .. } = self;
        let count = |state| records.iter().filter(|record| record.state == state).count();
        let (written, unknown) = (count(SentState::Written), count(SentState::Unknown));
        let dropped = records.iter().filter(|record| record.dropped).count();
        let Some((at, Refused(status, why))) = failure else {
            return (StatusCode::OK, SendOutcome { error: None, written, dropped, records });
        };
        let perhaps = if unknown > 0 { format!(", and {unknown} may have been") } else { String::new() };
        let error =
            format!("record {}: {why} ({written} of {} were written{perhaps})", at + 1, records.len());
        (status, SendOutcome { error: Some(error), written, dropped, records })
    }
}

/// Returns when each record is on the disks of all in-sync replicas, or has failed. After an error, none was sent.
pub fn send<'a>(
    topic: &'a TopicClient,
    records: &'a [RecordBytes],
    compression: Compression,
) -> BoxFuture<'a, Result<Sent, Refused>> {
    Box::pin(async move {
        let clock = SystemClock::shared();
        // Records without a key stay together, and so keep their order.
        let led = topic.partitions_with_leaders();
        let any =
            led.get(clock.random_uuid().as_u64_pair().1 as usize % led.len().max(1)).copied().unwrap_or(0);
        let mut sent =
            Sent { records: Vec::with_capacity(records.len()), failure: None, has_invalid_timestamp: false };
        let mut by_partition = BTreeMap::<i32, Vec<usize>>::new();
        for (at, record) in records.iter().enumerate() {
            let partition = match (record.partition, &record.key) {
                (Some(partition), _) => existing(topic, partition)?,
                (None, Some(key)) => Partitioner::Murmur2.partition(key, topic.partitions()),
                (None, None) => any,
            };
            by_partition.entry(partition).or_default().push(at);
            sent.records.push(SentRecord { partition, ..SentRecord::default() });
        }
        let writer = Writer { topic, records, compression, now_ms: clock.wall_ms() };
        let mut writes = Vec::new();
        for (partition, places) in by_partition {
            writes.push(writer.write(partition, places).boxed());
        }
        for Written { records, failure, code } in write_all(writes).await {
            sent.has_invalid_timestamp |= code == Some(ErrorCode::INVALID_TIMESTAMP);
            records.into_iter().for_each(|(at, record)| sent.records[at] = record);
            sent.failure = sent.failure.into_iter().chain(failure).min_by_key(|(at, _)| *at);
        }
        Ok(sent)
    })
}

fn write_all(writes: Vec<BoxFuture<'_, Written>>) -> BoxFuture<'_, Vec<Written>> {
    stream::iter(writes).buffer_unordered(WRITES_MAX).collect().boxed()
}

/// The outcome of a partition: the records that were sent, by their place in the request.
#[derive(Default)]
struct Written {
    records: Vec<(usize, SentRecord)>,
    failure: Option<(usize, Refused)>,
    code: Option<ErrorCode>,
}

struct Writer<'a> {
    topic: &'a TopicClient,
    records: &'a [RecordBytes],
    compression: Compression,
    now_ms: i64,
}

impl Writer<'_> {
    async fn write(&self, partition: i32, places: Vec<usize>) -> Written {
        let (mut written, mut rest, mut records_max) = (Written::default(), &places[..], usize::MAX);
        while let Some(&first) = rest.first() {
            let (batch, count) = match self.batch(&rest[..rest.len().min(records_max)]) {
                Ok(batch) => batch,
                Err(why) => {
                    written.failure = Some((first, refused(StatusCode::INTERNAL_SERVER_ERROR, why)));
                    break;
                }
            };
            match self.topic.append(partition, batch.into()).await {
                Ok(AppendedBatch { base_offset, dropped }) => {
                    written.records.extend(rest[..count].iter().zip(0..).map(|(at, index)| {
                        let offset = Some(base_offset + i64::from(index));
                        let dropped = dropped.binary_search(&index).is_ok();
                        let state = SentState::Written;
                        (*at, SentRecord { state, partition, offset, dropped, error: None })
                    }));
                    rest = &rest[count..];
                }
                Err(failure) if count > 1 && failure.error.code() == Some(ErrorCode::MESSAGE_TOO_LARGE) => {
                    records_max = count / 2;
                }
                Err(failure) => {
                    written.fail(partition, &rest[..count], *failure);
                    break;
                }
            }
        }
        written
    }

    /// Returns a batch of the first records, and their number.
    fn batch(&self, places: &[usize]) -> Result<(Vec<u8>, usize), String> {
        let (mut batch, mut count) = (BatchBuilder::new(1 << 30).compression(self.compression), 0);
        for RecordBytes { timestamp, key, value, headers, .. } in places.iter().map(|at| &self.records[*at]) {
            if count > 0 && batch.size_in_bytes() + value.as_ref().map_or(0, Vec::len) > BATCH_BYTES {
                break;
            }
            let headers = headers.iter().map(|(key, value)| Header { key, value: value.as_deref() });
            let appended =
                batch.append(timestamp.unwrap_or(self.now_ms), key.as_deref(), value.as_deref(), headers);
            appended.map_err(|error| error.to_string())?;
            count += 1;
        }
        Ok((batch.finish().map_err(|error| error.to_string())?, count))
    }
}

impl Written {
    /// Adds the records of a batch that has failed.
    fn fail(&mut self, partition: i32, places: &[usize], failure: AppendFailure) {
        let AppendFailure { error, may_be_written, records } = failure;
        let state = if may_be_written { SentState::Unknown } else { SentState::NotWritten };
        self.code = error.code();
        let Refused(status, why) = error.into();
        let mut blamed: BTreeMap<usize, String> =
            records.into_iter().filter(|(at, _)| *at < places.len()).gather();
        if blamed.is_empty() {
            blamed.insert(0, why);
        }
        self.failure = blamed.first_key_value().map(|(at, why)| (places[*at], refused(status, why)));
        for (in_batch, at) in places.iter().enumerate() {
            let error = blamed.remove(&in_batch);
            self.records.push((*at, SentRecord { state, partition, error, ..SentRecord::default() }));
        }
    }
}
