//! The topic with the records of a checkpoint. It has one partition. The key of each record is `TOPIC PARTITION`, and its
//! value is a record batch for that partition: unprocessed records of a shuffle, or the last records of keys.

use std::collections::BTreeMap;
use std::ops::Range;

use millstream_base::gather::Gather as _;
use millstream_runtime::stage::{OutputBatch, REPARTITION_PREFIX, TopicPartition};
use millstream_runtime::state::changelog_topic;

use crate::dependencies::Dependencies;
use crate::error::TransferError;
use crate::stored::checkpoints::Checkpoint;
use crate::transfer::new_token;
use crate::transfer::read::{Portion, Reader, damaged, numbered};
use crate::transfer::tables::{Cursor, Tables};
use crate::transfer::writer::{Batches, Writer};

/// Room for a batch with the largest record that a stage can write.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// A checkpoint that is not written yet.
pub(super) struct Cut {
    pub(super) checkpoint: Checkpoint,
    pub(super) tables: Tables,
    pub(super) bytes_max: u64,
}

/// It begins like the pipeline's changelogs, so that permissions for their prefix cover it.
pub(super) fn new_topic(pipeline: &str) -> String {
    changelog_topic(pipeline, &format!("checkpoint-{}", new_token()))
}

/// Returns the configuration of a topic that keeps any record until it is deleted.
pub(crate) fn keeping_all() -> BTreeMap<String, String> {
    let config = [
        ("cleanup.policy", "delete".to_owned()),
        ("retention.ms", "-1".to_owned()),
        ("retention.bytes", "-1".to_owned()),
        ("max.message.bytes", BATCH_BYTES_MAX.to_string()),
        ("message.timestamp.type", "CreateTime".to_owned()),
        ("message.timestamp.before.max.ms", i64::MAX.to_string()),
        ("message.timestamp.after.max.ms", i64::MAX.to_string()),
    ];
    config.into_iter().map(|(key, value)| (key.to_owned(), value)).gather()
}

/// Stores the document, then the records, and then marks the document as complete.
pub(super) async fn write(node: &Dependencies, cut: Cut) -> Result<Checkpoint, TransferError> {
    let Cut { mut checkpoint, mut tables, bytes_max } = cut;
    let earlier = Checkpoint::with_unfinished(&node.snapshot(), &checkpoint.pipeline);
    checkpoint.id = earlier.last().map_or(1, |last| last.id + 1);
    let version = checkpoint.store(&*node.documents, 0).await?;
    node.topics.ensure(&checkpoint.archive, Some(1), keeping_all()).await?;
    let job = format!("checkpoint-{}", node.peers.own_id());
    let writer = Writer::open(node, &checkpoint.pipeline, &job).await?;
    let mut archiver = Archiver { writer, batches: Batches::default(), checkpoint, bytes_max };
    // These come first, because their reader continues, and processed records are deleted.
    archiver.add_shuffles(&Reader::new(node)).await?;
    let partitions: Vec<_> = tables.logs.iter().map(|log| log.partitions.clone()).collect();
    let mut cursor = Cursor::all_rows();
    while let Some(pairs) = tables.next(&mut cursor).await? {
        for pair in &pairs {
            if let [Some(row), _] = pair.present() {
                let to = &partitions[pair.table()][pair.partition() as usize];
                archiver.batches.add(to, row.timestamp(), row.body());
            }
        }
        archiver.write_if_full().await?;
    }
    archiver.write().await?;
    let Archiver { writer, mut checkpoint, .. } = archiver;
    writer.finish().await?;
    checkpoint.writer = None;
    checkpoint.store(&*node.documents, version).await?;
    Ok(checkpoint)
}

struct Archiver<'a> {
    writer: Writer<'a>,
    batches: Batches,
    checkpoint: Checkpoint,
    bytes_max: u64,
}

impl Archiver<'_> {
    async fn add_shuffles(&mut self, reader: &Reader) -> Result<(), TransferError> {
        let mut shuffles: Vec<_> = self.checkpoint.offsets.values().flatten().cloned().collect();
        shuffles.retain(|saved| saved.topic.starts_with(REPARTITION_PREFIX));
        for saved in shuffles {
            let of = TopicPartition { topic: saved.topic.as_str().into(), partition: saved.partition };
            let mut unread =
                saved.offset..self.checkpoint.topics[&saved.topic].ends[saved.partition as usize];
            while !unread.is_empty() {
                reader.portion(&of, &mut unread).await?.each_record(&mut |timestamp, body| {
                    self.batches.add(&of, timestamp, body);
                    Ok(())
                })?;
                self.write_if_full().await?;
            }
        }
        Ok(())
    }

    async fn write_if_full(&mut self) -> Result<(), TransferError> {
        if self.batches.is_full() { self.write().await } else { Ok(()) }
    }

    async fn write(&mut self) -> Result<(), TransferError> {
        let Checkpoint { archive, time_ms, bytes, records, .. } = &mut self.checkpoint;
        let to = &numbered(archive, 1)[0];
        for OutputBatch { topic, partition, bytes: batch, .. } in self.batches.take() {
            self.writer.add_new(to, *time_ms, format!("{topic} {partition}").as_bytes(), Some(&batch), None);
            *bytes += batch.len() as u64;
            *records += 1;
        }
        if *bytes > self.bytes_max {
            let limit = self.bytes_max;
            return Err(TransferError::Failed(format!(
                "the state has more than {limit} bytes: raise \"bytes_max\" of \"checkpoints\""
            )));
        }
        self.writer.commit().await
    }
}

/// Reads the records of a checkpoint.
pub(crate) struct Archive<'a> {
    reader: &'a Reader,
    of: TopicPartition,
    unread: Range<i64>,
    records_left: i128,
}

impl<'a> Archive<'a> {
    pub(crate) async fn open(reader: &'a Reader, checkpoint: &Checkpoint) -> Result<Self, TransferError> {
        let partitions = numbered(&checkpoint.archive, 1);
        let unread = reader.starts(&partitions).await?[0]..reader.settled_ends(&partitions).await?[0];
        Ok(Self { reader, of: partitions[0].clone(), unread, records_left: checkpoint.records.into() })
    }

    /// Returns the next batches with their partitions; none at the end. Fails there if records were missing or added.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<(TopicPartition, Portion)>>, TransferError> {
        let topic = &self.of.topic;
        if self.unread.is_empty() {
            let is_whole = self.records_left == 0;
            let error = || TransferError::Failed(format!("the checkpoint in topic {topic} is damaged"));
            return is_whole.then_some(None).ok_or_else(error);
        }
        let mut batches = Vec::new();
        self.reader.portion(&self.of, &mut self.unread).await?.each_record(&mut |_, body| {
            let (key, value, _) = body.fields();
            let found = key.and_then(partition_in).zip(value);
            let (of, batch) =
                found.ok_or_else(|| damaged(format!("topic {topic} has a record of a producer")))?;
            batches.push((of, Portion::of_batch(batch)));
            self.records_left -= 1;
            Ok(())
        })?;
        Ok(Some(batches))
    }
}

fn partition_in(key: &[u8]) -> Option<TopicPartition> {
    let (topic, partition) = str::from_utf8(key).ok()?.split_once(' ')?;
    Some(TopicPartition { topic: topic.into(), partition: partition.parse().ok()? })
}
