//! Reads the topic `_schemas`, in which Millstream, Confluent's registry, Karapace and Redpanda keep their schemas.

use std::collections::BTreeMap;
use std::sync::Arc;

use millstream_formats::{Frame, SchemaId};
use millstream_registry::{State, TOPIC};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{Message as _, Offset, TopicPartitionList};

use super::{POLL, TIMEOUT};
use crate::kafka::connection::{Connection, LogToTracing};
use crate::terminal::clock::{Stopwatch, retry_for};
use crate::terminal::failure::{Failure, explain};

#[derive(Debug, thiserror::Error)]
pub(super) enum Unreadable {
    /// The user may not read the topic. The brokers don't tell if it exists.
    #[error("this user may not read the topic _schemas: name the registry with --registry")]
    Forbidden,
    #[error("the topic _schemas can't be read: {0}")]
    Failed(String),
}

impl From<RDKafkaErrorCode> for Unreadable {
    fn from(code: RDKafkaErrorCode) -> Self {
        match code {
            RDKafkaErrorCode::TopicAuthorizationFailed => Self::Forbidden,
            code => Self::Failed(explain(code)),
        }
    }
}

impl From<KafkaError> for Unreadable {
    fn from(error: KafkaError) -> Self {
        error.rdkafka_error_code().map_or_else(|| Self::Failed(error.to_string()), Self::from)
    }
}

impl From<Failure> for Unreadable {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure.to_string())
    }
}

pub(super) struct TopicLookup {
    pub(super) connection: Connection,
    /// The client for metadata and offsets. It has no group, so it starts and ends at once.
    queries: Option<Arc<BaseConsumer<LogToTracing>>>,
    pub(super) state: State,
    next_offset: i64,
}

impl TopicLookup {
    pub(super) fn new(connection: Connection) -> Self {
        Self { connection, queries: None, state: State::default(), next_offset: 0 }
    }

    /// Returns true if the newest value of any partition begins with a schema id; none if no value can be read.
    pub(super) fn newest_have_schema_id(&self, topic: &str) -> Option<bool> {
        let consumer = self.reader().ok()?;
        let metadata = consumer.fetch_metadata(Some(topic), TIMEOUT).ok()?;
        let mut list = TopicPartitionList::new();
        for partition in metadata.topics().first()?.partitions().iter().filter(|of| of.leader() >= 0) {
            // The last offset may be the marker of a transaction.
            list.add_partition_offset(topic, partition.id(), Offset::OffsetTail(2)).ok()?;
        }
        consumer.assign(&list).ok()?;
        let waited = Stopwatch::start();
        let mut unread = list.count();
        let mut newest = BTreeMap::new();
        while unread > 0 && waited.seconds() < TIMEOUT.as_secs_f64() {
            match consumer.poll(POLL) {
                Some(Ok(message)) => {
                    let Some(value) = message.payload() else { continue };
                    let id = Frame::read(None, value).ok().flatten().map(|frame| frame.id);
                    newest.insert(message.partition(), matches!(id, Some(SchemaId::Number(1..))));
                }
                Some(Err(KafkaError::PartitionEOF(_))) => unread -= 1,
                Some(Err(error)) if is_forbidden(&error) => break,
                _ => {}
            }
        }
        newest.into_values().max()
    }

    /// Reads the records that were written since the last call. A topic that does not exist is empty.
    pub(super) fn catch_up(&mut self) -> Result<(), Unreadable> {
        // The cluster may be electing a leader.
        let (start, end) =
            retry_for(TIMEOUT, || self.offsets(), |of| matches!(of, Err(Unreadable::Failed(_))))?;
        if end < self.next_offset {
            self.state = State::default();
            self.next_offset = 0;
        }
        self.next_offset = self.next_offset.max(start);
        if self.next_offset < end { self.read_to(end) } else { Ok(()) }
    }

    fn offsets(&mut self) -> Result<(i64, i64), Unreadable> {
        let queries = match &self.queries {
            Some(queries) => queries,
            None => self.queries.insert(self.connection.client(&[], LogToTracing(()))?),
        };
        let metadata = queries.fetch_metadata(Some(TOPIC), TIMEOUT)?;
        match metadata.topics().first().and_then(|topic| topic.error()).map(RDKafkaErrorCode::from) {
            Some(RDKafkaErrorCode::UnknownTopicOrPartition) => Ok((0, 0)),
            Some(code) => Err(code.into()),
            None => Ok(queries.fetch_watermarks(TOPIC, 0, TIMEOUT)?),
        }
    }

    fn reader(&self) -> Result<Arc<BaseConsumer<LogToTracing>>, Failure> {
        let settings = [
            // librdkafka needs a group id even if the consumer neither joins nor commits.
            ("group.id", "millstream-consume"),
            ("enable.auto.commit", "false"),
            ("enable.partition.eof", "true"),
            ("auto.offset.reset", "earliest"),
            ("fetch.wait.max.ms", "10"),
        ];
        self.connection.client(&settings, LogToTracing(()))
    }

    fn read_to(&mut self, end: i64) -> Result<(), Unreadable> {
        let consumer = self.reader()?;
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(TOPIC, 0, Offset::Offset(self.next_offset))?;
        consumer.assign(&list)?;
        let mut quiet = Stopwatch::start();
        while self.next_offset < end {
            match consumer.poll(POLL) {
                Some(Ok(message)) => {
                    // The registry skips records that it can't read, too.
                    let _ = self.state.apply(message.key().unwrap_or_default(), message.payload());
                    self.next_offset = message.offset() + 1;
                    quiet = Stopwatch::start();
                }
                Some(Err(KafkaError::PartitionEOF(_))) => self.next_offset = end,
                Some(Err(error)) if is_forbidden(&error) => return Err(Unreadable::Forbidden),
                _ if quiet.seconds() > TIMEOUT.as_secs_f64() => {
                    return Err(RDKafkaErrorCode::OperationTimedOut.into());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn is_forbidden(error: &KafkaError) -> bool {
    error.rdkafka_error_code() == Some(RDKafkaErrorCode::TopicAuthorizationFailed)
}
