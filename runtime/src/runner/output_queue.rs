//! The messages that a source or a sink has sent and that are not written yet. This module holds state only; the
//! session does the waiting.

use std::sync::Arc;
use std::time::Duration;

use millstream_record::{Compression, RecordBody};

use super::outgoing::Outgoing;
use super::session::SessionError;
use crate::partitioner::partition_of_key;
use crate::stage::{Assembler, Cause, Letter, Original, OutputBatch, OutputTopic, StageSpec, TopicInfo};

/// Queued bytes from which on the queue is written before it takes more messages.
const QUEUE_BYTES_MAX: usize = 1024 * 1024;
/// The lowest limit for messages that are to be one transaction with a source's position.
const TRANSACTION_BYTES_MIN: usize = 8 * 1024 * 1024;
/// The age at which the topics are described again: their partitions and limits may change.
const TOPICS_AGE_MAX: Duration = Duration::from_secs(10);

/// A queue of messages, with the topics that they go to.
#[derive(Default)]
pub(crate) struct OutputQueue {
    /// The topics of the pipeline's `to:`, in its order. The dead letter topic follows them; the plugin can't write to
    /// it.
    names: Vec<Arc<str>>,
    to_count: usize,
    compression: Compression,
    topics: Vec<OutputTopic>,
    described: Option<Duration>,
    assembler: Assembler,
    /// Batches that are complete.
    closed: Vec<OutputBatch>,
    records: u64,
    bytes_max: usize,
    /// Chooses the partition of records without a key. It changes with each write, because one partition for many
    /// records makes larger batches.
    turn: i32,
}

impl OutputQueue {
    pub(crate) fn new(spec: &StageSpec) -> Self {
        Self {
            names: spec.to.iter().chain(spec.on_error.dead_letter()).cloned().collect(),
            to_count: spec.to.len(),
            compression: spec.compression,
            bytes_max: QUEUE_BYTES_MAX,
            ..Self::default()
        }
    }

    /// Keeps messages until a position is written together with them, as far as that is possible.
    pub(super) fn keep_for_position(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max.max(TRANSACTION_BYTES_MIN);
    }

    /// Returns the topics to describe before a message is sent; none if they are known.
    pub(crate) fn unknown(&self, now: Duration) -> Option<&[Arc<str>]> {
        let known = self.described.is_some_and(|at| now.saturating_sub(at) <= TOPICS_AGE_MAX);
        (!known).then_some(&self.names)
    }

    /// Sets the partitions and limits of the topics. The error names a topic that does not exist.
    pub(crate) fn describe(&mut self, infos: Vec<Option<TopicInfo>>, now: Duration) -> Result<(), String> {
        let mut topics = Vec::with_capacity(self.names.len());
        for (name, info) in self.names.iter().zip(infos) {
            let TopicInfo { partitions, rules } = TopicInfo::require(name, info)?;
            topics.push(OutputTopic { name: Arc::clone(name), partitions, rules });
        }
        self.described = Some(now);
        if topics != self.topics {
            self.close();
            self.assembler = Assembler::new(&topics, self.compression);
            self.topics = topics;
        }
        Ok(())
    }

    /// True if the queue must be written before it takes more messages.
    pub(crate) fn is_full(&self) -> bool {
        let closed: usize = self.closed.iter().map(|batch| batch.bytes.len()).sum();
        self.assembler.bytes + closed >= self.bytes_max
    }

    /// Queues all messages. On an error it queues none.
    pub(super) fn send(&mut self, messages: &[Outgoing<'_>], now_ms: i64) -> Result<(), SessionError> {
        for (message, (topic, partition, timestamp)) in messages.iter().zip(self.check(messages, now_ms)?) {
            let partition = partition.unwrap_or_else(|| self.partition(topic, message.body));
            self.assembler.append(topic, partition, timestamp, message.body);
        }
        Ok(())
    }

    /// Returns the topic, the named partition and the timestamp of each message, if all can be written.
    pub(super) fn check(
        &self,
        messages: &[Outgoing<'_>],
        now_ms: i64,
    ) -> Result<Vec<(usize, Option<i32>, i64)>, SessionError> {
        let mut places = Vec::with_capacity(messages.len());
        for (at, message) in messages.iter().enumerate() {
            let topic = match message.topic {
                None if self.to_count == 0 => {
                    return Err(SessionError::NotGranted("there is no \"to\" to write to".to_owned()));
                }
                None => 0,
                Some(name) => match self.names[..self.to_count].iter().position(|known| **known == *name) {
                    Some(topic) => topic,
                    None => {
                        return Err(SessionError::NotGranted(format!(
                            "{at}: topic {name:?} is not in \"to\""
                        )));
                    }
                },
            };
            let invalid = |reason: String| SessionError::Invalid(format!("{at}: {reason}"));
            message.check().map_err(invalid)?;
            let OutputTopic { name, partitions, .. } = &self.topics[topic];
            let partition = match message.partition.map(i32::try_from) {
                None => None,
                Some(Ok(partition)) if partition < *partitions => Some(partition),
                Some(_) => {
                    return Err(invalid(format!("topic {name:?} has {partitions} partitions")));
                }
            };
            let timestamp = message.timestamp.unwrap_or(now_ms);
            let taken = self.assembler.takes(topic, timestamp, message.body, now_ms);
            taken.map_err(|refusal| invalid(refusal.to_string()))?;
            places.push((topic, partition, timestamp));
        }
        Ok(places)
    }

    fn partition(&self, topic: usize, body: &[u8]) -> i32 {
        let partitions = self.topics[topic].partitions;
        let body = RecordBody::parse(body).expect("it was checked before");
        match body.key() {
            Some(key) => partition_of_key(key, partitions),
            None => self.turn % partitions,
        }
    }

    /// Returns a dead letter that fits its topic, without queueing it. The topics must be known. The error is the
    /// reason why the dead letter topic refuses the dead letter.
    pub(crate) fn letter(
        &self,
        original: &Original<'_>,
        cause: &Cause<'_>,
        now_ms: i64,
    ) -> Result<Letter, String> {
        let topic = (self.to_count, &self.topics[self.to_count]);
        Letter::new(&self.assembler, topic, original, cause, now_ms)
    }

    pub(crate) fn put(&mut self, letter: Letter) {
        letter.put(&mut self.assembler);
    }

    /// Returns dead letters as batches, and their number, without queueing them.
    pub(super) fn batches_of<'a>(
        &self,
        letters: impl Iterator<Item = &'a Letter>,
    ) -> (Vec<OutputBatch>, u64) {
        let mut letters = letters.peekable();
        if letters.peek().is_none() {
            return (Vec::new(), 0);
        }
        let mut assembler = Assembler::new(&self.topics, self.compression);
        letters.for_each(|letter| letter.put(&mut assembler));
        let records = assembler.records;
        (assembler.take(), records)
    }

    /// Returns the batches to write, and the number of their records. They stay queued until `written` is called.
    pub(crate) fn batches(&mut self) -> (Vec<OutputBatch>, u64) {
        self.close();
        (self.closed.clone(), self.records)
    }

    pub(crate) fn written(&mut self) {
        self.closed.clear();
        self.records = 0;
        self.turn = self.turn.wrapping_add(1) & i32::MAX;
    }

    /// Drops all queued messages.
    pub(crate) fn forget(&mut self) {
        self.close();
        self.written();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.assembler.records == 0 && self.closed.is_empty()
    }

    fn close(&mut self) {
        let next = Assembler::new(&self.topics, self.compression);
        let mut assembler = std::mem::replace(&mut self.assembler, next);
        self.records += assembler.records;
        self.closed.append(&mut assembler.take());
    }
}
