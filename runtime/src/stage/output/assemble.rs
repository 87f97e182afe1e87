//! Gathers outputs into record batches, one open batch for each partition.

use std::sync::Arc;

use bytes::Bytes;
use millstream_description::CHANGE_HEADER;
use millstream_port::OutputBatch;
use millstream_record::{AppendError, BatchBuilder, Compression, Header, RecordBody};

use super::topic::{OutputTopic, Refusal};
use crate::batch::{InputBatch, UNCOMPRESSED_BYTES_MAX, put_body};
use crate::partitioner::Partitioner;
use crate::stage::REPARTITION_PREFIX;
use crate::stage::chain::{ChainOutput, ChainRecord};
use crate::stage::rejection::Rejection;
use crate::state::{MOVED_HEADER, is_truncate};

/// The size at which a batch is closed, even if its topic would take more.
const BATCH_BYTES_MAX: usize = 1024 * 1024 - 4096;
/// Bytes for a batch's header, the varints of a record, and the overhead of a codec in a short batch.
const OVERHEAD_BYTES_MAX: usize = 128;
/// The share of a topic's limit that is reserved for codecs, which make incompressible bytes longer: 1 / 256.
const CODEC_SLACK_SHARE: usize = 256;
/// Batches of a repartition topic are compressed from this size on, even if the stage does not compress. Smaller ones would
/// shrink little, and would take longer.
const REPARTITION_COMPRESSED_BYTES_MIN: usize = 16 * 1024;
/// A repartition topic is read only once, so a higher level would not pay for its CPU time.
const REPARTITION_ZSTD_LEVEL: i32 = 1;

/// Marks a tombstone in the shuffle of a table that goes to all partitions but that of its key. `regroup` sets it.
const ELSEWHERE_HEADER: &str = "__by.elsewhere";

fn is_for_others(body: RecordBody<'_>) -> bool {
    let (_, value, headers) = body.fields();
    value.is_none() && headers.last_of(ELSEWHERE_HEADER.as_bytes()).is_some()
}

/// Gathers records into batches. A topic is identified by its index.
#[derive(Default)]
pub(crate) struct Assembler {
    topics: Vec<Open>,
    compression: Compression,
    finished: Vec<OutputBatch>,
    /// Bytes of everything that was appended, before compression, open batches included.
    pub(crate) bytes: usize,
    pub(crate) records: u64,
}

/// Decides on the partitions of a batch's outputs.
#[derive(Clone, Copy)]
pub(in crate::stage) struct Placing {
    /// In a topic with this number of partitions, a record with an unchanged key keeps its partition.
    pub(in crate::stage) stays_with: Option<i32>,
    /// In a topic with this number, it goes where that partitioner puts it, because the input has got more partitions.
    pub(in crate::stage) kept: Option<(i32, Partitioner)>,
    pub(in crate::stage) partitioner: Partitioner,
    /// True if a record without a key goes to all partitions.
    pub(in crate::stage) broadcasts: bool,
}

struct Open {
    topic: OutputTopic,
    /// The size at which a batch of several records is closed, uncompressed.
    bytes_max: usize,
    /// True if even a record whose key was not changed leaves its partition: its producer may have another partitioner.
    is_repartitioned: bool,
    /// The input whose records are in the open batches of a repartition topic.
    input: Option<Arc<str>>,
    batches: Vec<Option<BatchBuilder>>,
}

impl Assembler {
    pub(crate) fn new(topics: &[OutputTopic], compression: Compression) -> Self {
        let open = |topic: &OutputTopic| {
            let partitions = usize::try_from(topic.partitions).expect("a topic has partitions");
            let bytes_max = BATCH_BYTES_MAX.min(bytes_max_of(topic));
            Open {
                topic: topic.clone(),
                bytes_max,
                is_repartitioned: topic.name.starts_with(REPARTITION_PREFIX),
                input: None,
                batches: (0..partitions).map(|_| None).collect(),
            }
        };
        let topics = topics.iter().map(open).collect();
        Self { topics, compression, finished: Vec::new(), bytes: 0, records: 0 }
    }

    /// Returns the records that their topics do not take. This check comes before the first record of a batch is
    /// appended, so that the unit contains all of a batch or nothing.
    pub(in crate::stage) fn check(&self, output: &ChainOutput<'_>, now_ms: i64) -> Vec<Rejection> {
        let mut refused = Vec::new();
        for record in output.records() {
            if let Err(refusal) = self.takes_output(&record, now_ms) {
                let output = output.is_of_timers().then(|| (record.timestamp, record.body.into()));
                let reason = refusal.to_string().into();
                refused.push(Rejection {
                    origin: record.origin,
                    plugin: None,
                    reason,
                    output,
                    lacks_time: false,
                });
            }
        }
        refused
    }

    pub(in crate::stage) fn takes_output(
        &self,
        record: &ChainRecord<'_>,
        now_ms: i64,
    ) -> Result<(), Refusal> {
        let topic = usize::from(record.topic);
        self.has_partition(topic, record.partition)?;
        self.takes(topic, record.timestamp, record.body, now_ms)
    }

    /// Returns an error if a plugin has chosen a partition that the topic does not have.
    fn has_partition(&self, topic: usize, partition: Option<i32>) -> Result<(), Refusal> {
        let OutputTopic { name, partitions, .. } = &self.topics[topic].topic;
        match partition {
            Some(partition) if partition >= *partitions => {
                let (topic, partitions) = (Arc::clone(name), *partitions);
                Err(Refusal::NoPartition { topic, partition, partitions })
            }
            _ => Ok(()),
        }
    }

    /// Returns an error if the topic does not take a record with this body.
    pub(crate) fn takes(
        &self,
        topic: usize,
        timestamp: i64,
        body: &[u8],
        now_ms: i64,
    ) -> Result<(), Refusal> {
        let OutputTopic { name, rules, .. } = &self.topics[topic].topic;
        if !rules.takes_timestamp(timestamp, now_ms) {
            return Err(Refusal::Timestamp { topic: Arc::clone(name), timestamp });
        }
        let body = parsed(body);
        if rules.needs_keys && body.key().is_none() {
            return Err(Refusal::NoKey(Arc::clone(name)));
        }
        if self.shares(topic, body) || self.alone(topic, timestamp, body).is_some() {
            return Ok(());
        }
        let (bytes, max) = (body.as_bytes().len(), rules.batch_bytes_max);
        Err(Refusal::TooLarge { topic: Arc::clone(name), bytes, max })
    }

    /// True if the records of one partition can reach several. Those of a shuffle can do so behind it.
    pub(in crate::stage) fn spreads(&self, stays_with: Option<i32>) -> bool {
        let spreads = |partitions| partitions > 1 && stays_with != Some(partitions);
        self.topics.iter().any(|open| open.is_repartitioned || spreads(open.topic.partitions))
    }

    /// Returns the largest body that a topic takes in any codec, even if it is incompressible.
    pub(in crate::stage) fn body_bytes_max(&self, topic: usize) -> usize {
        self.topics[topic].bytes_max.saturating_sub(OVERHEAD_BYTES_MAX)
    }

    /// True if the record fits a batch together with others.
    fn shares(&self, topic: usize, body: RecordBody<'_>) -> bool {
        body.as_bytes().len() <= self.body_bytes_max(topic)
    }

    /// Returns a large record as a batch of its own; none if the topic does not take it. It may have been compressed
    /// when it was read. So if need be it is compressed although the stage does not compress: readers see no
    /// difference, and no record is lost.
    fn alone(&self, topic: usize, timestamp: i64, body: RecordBody<'_>) -> Option<Bytes> {
        // No stage could read a larger record.
        if body.as_bytes().len() > UNCOMPRESSED_BYTES_MAX - OVERHEAD_BYTES_MAX {
            return None;
        }
        let max = self.topics[topic].topic.rules.batch_bytes_max;
        let mut batches = [self.compression, Compression::Zstd].into_iter().map(|compression| {
            let mut batch = BatchBuilder::new(usize::MAX).compression(compression);
            batch.append_body(timestamp, body).expect("a batch is made to fit the record");
            finished(batch)
        });
        batches.find(|batch| batch.len() <= max)
    }

    /// Appends one record of a checked batch. `input` is the stage's input. Returns its partition.
    pub(in crate::stage) fn push(
        &mut self,
        input: &InputBatch,
        placing: Placing,
        record: &ChainRecord<'_>,
    ) -> i32 {
        let (_, partition) = self.place(input, placing, record);
        let topic = usize::from(record.topic);
        let open = &mut self.topics[topic];
        if open.is_repartitioned && open.input.as_ref() != Some(&input.topic) {
            open.input = Some(Arc::clone(&input.topic));
            (0..open.topic.partitions).for_each(|partition| self.close(topic, partition));
        }
        let keeps_order = placing
            .stays_with
            .is_some_and(|count| count == 1 || count == self.topics[topic].topic.partitions);
        if !keeps_order
            && !placing.broadcasts
            && let Some(body) =
                moved_truncate(record.body, input.partition).filter(|body| self.shares(topic, parsed(body)))
        {
            self.append(topic, partition, record.timestamp, &body);
            return partition;
        }
        if placing.broadcasts && is_for_others(parsed(record.body)) {
            for other in (0..self.topics[topic].topic.partitions).filter(|other| *other != partition) {
                self.append(topic, other, record.timestamp, record.body);
            }
            return partition;
        }
        let is_for_all = placing.broadcasts && parsed(record.body).key().is_none();
        for partition in
            if is_for_all { 0..self.topics[topic].topic.partitions } else { partition..partition + 1 }
        {
            self.append(topic, partition, record.timestamp, record.body);
        }
        partition
    }

    /// Returns the topic and the partition of one record of a checked batch.
    pub(in crate::stage) fn place(
        &self,
        input: &InputBatch,
        placing: Placing,
        record: &ChainRecord<'_>,
    ) -> (&Arc<str>, i32) {
        let body = parsed(record.body);
        let Open { topic, is_repartitioned, .. } = &self.topics[usize::from(record.topic)];
        let OutputTopic { name, partitions, .. } = topic;
        let is_kept =
            |count: i32| count == *partitions && !is_repartitioned && !key_changed(input, record, body);
        let partition = match record.partition.filter(|_| !is_repartitioned) {
            Some(partition) => partition,
            None if placing.stays_with.is_some_and(is_kept) => input.partition,
            None => match (body.key(), placing.kept.filter(|(count, _)| is_kept(*count))) {
                (Some(key), Some((_, partitioner))) => partitioner.partition(key, *partitions),
                (Some(key), None) => placing.partitioner.partition(key, *partitions),
                (None, _) => input.partition % partitions,
            },
        };
        (name, partition)
    }

    /// Returns the topic of a record that keeps its key, if that has this number of partitions.
    pub(in crate::stage) fn copy_of(
        &self,
        input: &InputBatch,
        record: &ChainRecord<'_>,
        count: i32,
    ) -> Option<&Arc<str>> {
        let (open, body) = (&self.topics[usize::from(record.topic)], parsed(record.body));
        let is_kept = record.partition.is_none() && body.key().is_some() && !key_changed(input, record, body);
        (is_kept && open.topic.partitions == count && !open.is_repartitioned).then_some(&open.topic.name)
    }

    /// Appends a record. The topic must take it.
    pub(crate) fn append(&mut self, topic: usize, partition: i32, timestamp: i64, body: &[u8]) {
        let body = parsed(body);
        self.records += 1;
        if !self.shares(topic, body) {
            let batch = self.alone(topic, timestamp, body).expect("refused records are left out before");
            self.close(topic, partition);
            self.bytes += batch.len();
            return self.put_finished(topic, partition, 1, batch);
        }
        // A batch that follows a full one gets all its room at once.
        for room in [0, BATCH_BYTES_MAX] {
            let at = usize::try_from(partition).expect("partitions are checked before");
            let open = &mut self.topics[topic];
            let empty = || BatchBuilder::new(open.bytes_max).expecting(room).compression(self.compression);
            let batch = open.batches[at].get_or_insert_with(empty);
            let before = batch.size_in_bytes();
            match batch.append_body(timestamp, body) {
                Ok(()) => {
                    self.bytes += batch.size_in_bytes() - before;
                    return;
                }
                Err(AppendError::Full { .. }) => self.close(topic, partition),
                Err(AppendError::OffsetDelta(delta)) => {
                    unreachable!("a batch of {delta} records is full before")
                }
            }
        }
        unreachable!("a record that shares a batch fits an empty one");
    }

    /// Closes all batches, and returns them in the order of appending for each partition.
    pub(crate) fn take(&mut self) -> Vec<OutputBatch> {
        for topic in 0..self.topics.len() {
            for at in 0..self.topics[topic].batches.len() {
                self.close(topic, i32::try_from(at).expect("partitions are counted by an i32"));
            }
        }
        std::mem::take(&mut self.finished)
    }

    fn close(&mut self, topic: usize, partition: i32) {
        let at = usize::try_from(partition).expect("partitions are checked before");
        let open = &mut self.topics[topic];
        if let Some(mut batch) = open.batches[at].take().filter(|batch| !batch.is_empty()) {
            if open.is_repartitioned
                && self.compression == Compression::None
                && batch.size_in_bytes() >= REPARTITION_COMPRESSED_BYTES_MIN
            {
                batch = batch.compression(Compression::Zstd).zstd_level(REPARTITION_ZSTD_LEVEL);
            }
            let records = batch.records_count().unsigned_abs();
            self.put_finished(topic, partition, records, finished(batch));
        }
    }

    fn put_finished(&mut self, topic: usize, partition: i32, records: u32, bytes: Bytes) {
        let topic = Arc::clone(&self.topics[topic].topic.name);
        self.finished.push(OutputBatch { topic, partition, records, bytes });
    }
}

/// Returns Debezium's TRUNCATE with the mark that it has left this partition. None for any other record.
fn moved_truncate(body: &[u8], partition: i32) -> Option<Vec<u8>> {
    // A body begins with the length of its key as a zigzag number, which is even unless the key is null.
    if body.first()?.is_multiple_of(2) {
        return None;
    }
    let (key, value, headers) = parsed(body).fields();
    (key.is_none() && is_truncate(None, value) && headers.last_of(CHANGE_HEADER.as_bytes()).is_none()).then(
        || {
            let partition = partition.to_string();
            let mark = Header { key: MOVED_HEADER.as_bytes(), value: Some(partition.as_bytes()) };
            let mut marked = Vec::new();
            // The headers of a repartition topic must stay the last ones.
            put_body(&mut marked, None, value, [mark].into_iter().chain(headers));
            marked
        },
    )
}

fn finished(batch: BatchBuilder) -> Bytes {
    // Compression in memory fails only if the codec is broken.
    batch.finish().expect("a batch with records can be finished").into()
}

/// Bodies are checked when they enter.
pub(in crate::stage) fn parsed(body: &[u8]) -> RecordBody<'_> {
    debug_assert!(RecordBody::parse(body).is_ok());
    RecordBody::trusted(body)
}

/// Returns how many uncompressed bytes fit the topic's limit in any codec.
fn bytes_max_of(topic: &OutputTopic) -> usize {
    let max = topic.rules.batch_bytes_max;
    max - max / CODEC_SLACK_SHARE
}

fn key_changed(input: &InputBatch, record: &ChainRecord<'_>, body: RecordBody<'_>) -> bool {
    record.changed && body.key() != input.fields(&input.records[record.origin as usize]).key()
}
