//! The topics of a pipeline in memory, with the work of a broker: their rules, their ingests and their views. A view is a
//! topic of its own here, with the offsets of its source.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use millstream_record::{BatchBuilder, RecordBatch, RecordBatchMut, RecordBody, RecordIter, TimestampType};

use crate::batch::Position;
use crate::clock::SharedClock;
use crate::inline::{Inline, InlineAnswer, InlineBatch, InlineRecords};
use crate::partitioner::partition_of_key;
use crate::pipeline::TopicSpec;
use crate::stage::memory::MemoryCluster;
use crate::stage::{
    Commit, CommittedOffset, OutputBatch, PortFactory as _, REPARTITION_PREFIX, SHUFFLE_BYTES_MAX,
    StageFailure, StageShared, StageSpec, StageState, TopicRules,
};
use crate::trial::{TrialRecord, append};

/// The size at which a producer closes a batch: the default of Java's.
const BATCH_BYTES: usize = 16 * 1024;
/// The default of `retention.ms`.
const RETENTION_MS: i64 = 7 * 24 * 60 * 60 * 1000;

/// A record of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRecord {
    pub partition: i32,
    pub record: TrialRecord,
}

pub(super) struct Topics {
    pub(super) cluster: MemoryCluster,
    clock: SharedClock,
    rules: BTreeMap<String, TopicRules>,
    inlines: Vec<Inline>,
}

impl Topics {
    /// Creates the topics, the views, and the repartition topics and changelogs of the stages.
    pub(super) fn create(
        cluster: MemoryCluster,
        clock: SharedClock,
        specs: &[TopicSpec],
        stages: &[StageSpec],
        inlines: Vec<Inline>,
    ) -> Self {
        let mut topics = Self { cluster, clock, rules: BTreeMap::new(), inlines };
        for TopicSpec { name, partitions, config, .. } in specs {
            let rules = TopicRules::of_config(|key| config.get(key).map(String::as_str));
            let partitions = partitions.and_then(|count| usize::try_from(count).ok()).unwrap_or(1);
            topics.cluster.create_topic_with(name, partitions, rules.clone());
            topics.rules.insert(name.clone(), rules);
        }
        let like = |name: &str, input: &str, rules| {
            topics.cluster.create_topic_with(name, topics.cluster.end_offsets(input).len(), rules);
        };
        for view in topics.inlines(Position::View) {
            like(&view.spec().name, &view.spec().stage.from[0], TopicRules::default());
        }
        for reader in stages {
            let Some(piece) = reader.keys.piece.filter(|_| reader.from[0].starts_with(REPARTITION_PREFIX))
            else {
                continue;
            };
            let most =
                reader.query_inputs(stages).iter().map(|input| topics.cluster.end_offsets(input).len()).max();
            let rules = TopicRules {
                batch_bytes_max: SHUFFLE_BYTES_MAX,
                needs_keys: false,
                timestamp_ms_max: Some((i64::MAX, i64::MAX)),
            };
            topics.cluster.create_topic_with(
                &reader.from[0],
                most.filter(|_| !piece.is_single).unwrap_or(1),
                rules,
            );
        }
        for writer in stages.iter().filter(|stage| stage.keys.piece.is_none()) {
            if let Some(topic) = writer.to.first().filter(|topic| topic.starts_with(REPARTITION_PREFIX)) {
                like(topic, &writer.from[0], topics.repartition_rules(writer, specs));
            }
        }
        for stage in stages.iter().filter(|stage| stage.has_state()) {
            let widest = stage.from.iter().max_by_key(|input| topics.cluster.end_offsets(input).len());
            like(
                &stage.stored_name().changelog(),
                widest.expect("a stage has an input"),
                TopicRules::default(),
            );
        }
        topics
    }

    /// Returns the rules that a node gives the topic of a `by`. It takes times as far ahead as its inputs keep records.
    fn repartition_rules(&self, writer: &StageSpec, specs: &[TopicSpec]) -> TopicRules {
        let (mut batch_bytes_max, mut after_ms) = (0, 0);
        for input in specs.iter().filter(|spec| writer.from.iter().any(|from| self.stored(from) == spec.name))
        {
            let (rules, config) = (&self.rules[&input.name], &input.config);
            let retention_ms =
                config.get("retention.ms").and_then(|ms| ms.parse().ok()).unwrap_or(RETENTION_MS);
            let is_kept =
                retention_ms < 0 || config.get("cleanup.policy").is_some_and(|policy| policy == "compact");
            let own_ms = rules.timestamp_ms_max.map_or(0, |(_, after_ms)| after_ms);
            after_ms = after_ms.max(own_ms).max(if is_kept { i64::MAX } else { retention_ms });
            batch_bytes_max = batch_bytes_max.max(rules.batch_bytes_max);
        }
        TopicRules { batch_bytes_max, needs_keys: false, timestamp_ms_max: Some((i64::MAX, after_ms)) }
    }

    fn inlines(&self, position: Position) -> impl Iterator<Item = &Inline> {
        self.inlines.iter().filter(move |inline| inline.spec().stage.position == position)
    }

    fn ingest(&self, topic: &str) -> Option<&Inline> {
        self.inlines(Position::Ingest).find(|ingest| ingest.spec().name == topic)
    }

    /// Returns the source of a view, or else the topic itself.
    pub(super) fn stored<'a>(&'a self, topic: &'a str) -> &'a str {
        let view = self.inlines(Position::View).find(|view| view.spec().name == topic);
        view.map_or(topic, |view| &view.spec().stage.from[0])
    }

    /// Writes records. Returns the index and the reason of each one that is refused.
    pub(super) async fn produce(
        &self,
        topic: &str,
        records: &[(Option<i32>, TrialRecord)],
    ) -> Vec<(usize, String)> {
        // An ingest refuses whole batches, so each record gets its own.
        let bytes_max = if self.ingest(topic).is_some() { 0 } else { BATCH_BYTES };
        let partitions = i32::try_from(self.cluster.end_offsets(topic).len()).unwrap_or(i32::MAX);
        let (mut open, mut closed, mut refused) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (index, (partition, record)) in records.iter().enumerate() {
            let partition = match self.place(topic, partitions, *partition, record) {
                Ok(partition) => partition,
                Err(reason) => {
                    refused.push((index, reason));
                    continue;
                }
            };
            let (_, batch) = open.entry(partition).or_insert_with(|| (index, BatchBuilder::new(usize::MAX)));
            if let Err(error) = append(batch, record) {
                refused.push((index, error));
            } else if batch.size_in_bytes() >= bytes_max {
                closed.extend(open.remove_entry(&partition));
            }
        }
        for (partition, (index, batch)) in
            closed.into_iter().chain(open).filter(|(_, (_, of))| !of.is_empty())
        {
            let bytes = batch.finish().expect("an uncompressed batch has nothing that can fail").into();
            match self.ingested(topic, partition, bytes).await {
                Ok(bytes) => self.cluster.append(topic, partition, &bytes),
                Err(reason) => refused.push((index, reason)),
            }
        }
        refused.sort();
        refused
    }

    /// Returns the partition of a producer's record, or the reason why the topic refuses the record.
    fn place(
        &self,
        topic: &str,
        partitions: i32,
        chosen: Option<i32>,
        record: &TrialRecord,
    ) -> Result<i32, String> {
        let TrialRecord { timestamp, key, value, .. } = record;
        let rules = self.rules.get(topic).ok_or("it is not a topic that producers can write")?;
        let bytes: usize = [key, value].into_iter().flatten().map(Vec::len).sum();
        if bytes > rules.batch_bytes_max {
            return Err(format!("it has {bytes} bytes, and max.message.bytes is {}", rules.batch_bytes_max));
        }
        if rules.needs_keys && key.is_none() {
            return Err("the topic is compacted, and takes no record without a key".to_owned());
        }
        if !rules.takes_timestamp(*timestamp, self.clock.wall_ms()) {
            return Err(
                "its timestamp is too far from the wall clock: set `now` to a time near it".to_owned()
            );
        }
        match chosen {
            Some(partition) if (0..partitions).contains(&partition) => Ok(partition),
            Some(partition) => Err(format!("the topic has no partition {partition}: it has {partitions}")),
            None => Ok(key.as_ref().map_or(0, |key| partition_of_key(key, partitions))),
        }
    }

    /// Writes the first records of a changelog, and offsets, without which its stage would forget them.
    pub(super) async fn begin_changelog(
        &self,
        stage: &StageShared,
        records: &[StoredRecord],
    ) -> Result<(), String> {
        let (mut commit, changelog) = (Commit::default(), Arc::from(stage.spec.stored_name().changelog()));
        for StoredRecord { partition, record } in records {
            let mut batch = BatchBuilder::new(usize::MAX);
            append(&mut batch, record)?;
            let bytes = batch.finish().map_err(|error| error.to_string())?.into();
            commit.outputs.push(OutputBatch {
                topic: Arc::clone(&changelog),
                partition: *partition,
                records: 1,
                bytes,
            });
            commit.offsets.extend(stage.spec.from.iter().map(|topic| CommittedOffset {
                topic: Arc::clone(topic),
                partition: *partition,
                next_offset: 0,
                metadata: "".into(),
            }));
        }
        let port = self.cluster.open(stage.port_request(0)).await.map_err(|error| error.to_string())?;
        port.commit(commit).await.map_err(|error| error.to_string())
    }

    /// Writes the outputs of a stage: all of them, or none.
    pub(super) async fn commit(&self, mut outputs: Vec<OutputBatch>) -> Result<(), String> {
        for OutputBatch { topic, partition, bytes, .. } in &mut outputs {
            let ingested = self.ingested(topic, *partition, bytes.clone()).await;
            *bytes = ingested.map_err(|reason| format!("topic {topic} refuses its output: {reason}"))?;
        }
        outputs.iter().for_each(|output| self.cluster.append(&output.topic, output.partition, &output.bytes));
        Ok(())
    }

    /// Returns a batch as the topic stores it, or the reason why its ingest refuses it.
    async fn ingested(&self, topic: &str, partition: i32, mut batch: Bytes) -> Result<Bytes, String> {
        if let Some(ingest) = self.ingest(topic) {
            let name = &ingest.spec().stage.name;
            match ingest.map(InlineBatch { topic: topic.into(), partition, batch: batch.clone() }).await {
                Ok(answer) => {
                    batch = mapped(batch, answer).map_err(|why| format!("ingest {name} rejects it: {why}"))?
                }
                Err(error) if ingest.passes(&error) => {}
                Err(error) => return Err(format!("ingest {name} fails: {error}")),
            }
        }
        if self.rules.get(topic).is_some_and(|rules| rules.timestamp_ms_max.is_none()) {
            let mut bytes = batch.to_vec();
            RecordBatchMut::new(&mut bytes).expect("it was built here").set_append_time(self.clock.wall_ms());
            batch = bytes.into();
        }
        Ok(batch)
    }

    /// Maps the new batches of all views. A view fails at a batch for which its consumers would get an error.
    pub(super) async fn update_views(&self) {
        for view in self.inlines(Position::View).filter(|view| !view.shared.is_failed()) {
            let (name, source) = (&view.spec().name, &view.spec().stage.from[0]);
            let ends = self.cluster.end_offsets(name).into_iter().zip(self.cluster.end_offsets(source));
            for (partition, (shown, _)) in (0..).zip(ends).filter(|(_, (shown, end))| shown < end) {
                for batch in self.batches(source, partition, shown) {
                    let input = InlineBatch { topic: Arc::clone(source), partition, batch: batch.clone() };
                    let answer = view.map(input).await.map_err(|error| error.to_string());
                    match answer.and_then(|answer| mapped(batch, answer)) {
                        Ok(batch) => self.cluster.append(name, partition, &batch),
                        Err(reason) => {
                            let failure = StageFailure::without_batch("rejected", &reason);
                            view.shared.set_state(StageState::Failed(failure));
                            break;
                        }
                    }
                }
            }
        }
    }

    /// Returns the batches of a partition from an offset on, at which one of them begins.
    fn batches(&self, topic: &str, partition: i32, from: i64) -> Vec<Bytes> {
        let mut batches = self.cluster.read(topic, partition);
        batches.retain(|batch| opened(batch).base_offset() >= from);
        batches
    }

    pub(super) fn read(&self, topic: &str, next_offsets: &mut Vec<i64>) -> Vec<StoredRecord> {
        let before = std::mem::replace(next_offsets, self.cluster.end_offsets(topic));
        let mut found = Vec::new();
        for (partition, at) in (0..).zip(0..next_offsets.len()) {
            for bytes in self.batches(topic, partition, before.get(at).copied().unwrap_or(0)) {
                let batch = opened(&bytes);
                let section = batch.uncompressed_records(usize::MAX).expect("it was built here");
                for record in RecordIter::new(&section).map(|record| record.expect("it was built here")) {
                    let record = crate::trial::record(batch.timestamp_of(&record), record.body);
                    found.push(StoredRecord { partition, record });
                }
            }
        }
        found
    }
}

fn opened(batch: &[u8]) -> RecordBatch<'_> {
    RecordBatch::new(batch).expect("it was built here")
}

/// Returns the batch that an ingest or a view has made of `batch`, or the reason why it has rejected a record.
fn mapped(batch: Bytes, answer: InlineAnswer) -> Result<Bytes, String> {
    match answer {
        InlineAnswer::Unchanged => Ok(batch),
        InlineAnswer::Records(records) => rebuilt(&opened(&batch), &records),
        InlineAnswer::Rejected(rejected) => Err(rejected.into_iter().next().unwrap_or_default().1),
    }
}

/// Returns a batch with the offsets of `original`, in which those of dropped records stay empty.
fn rebuilt(original: &RecordBatch<'_>, records: &InlineRecords) -> Result<Bytes, String> {
    let mut batch = BatchBuilder::new(usize::MAX).last_offset_delta(original.last_offset_delta());
    if original.timestamp_type() == TimestampType::LogAppendTime {
        batch = batch.append_time(original.max_timestamp());
    }
    for record in &records.records {
        let body = RecordBody::parse(records.body(record)).map_err(|fault| fault.to_string())?;
        batch
            .append_body_at(record.offset_delta, record.timestamp, body)
            .map_err(|error| error.to_string())?;
    }
    batch.finish().map(Bytes::from).map_err(|error| error.to_string())
}
