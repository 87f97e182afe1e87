//! Reads the topic `_schemas`, in which Millstream, Confluent's registry, Karapace and Redpanda keep their schemas.

use std::time::Duration;

use millstream_registry::{State, TOPIC};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{Message as _, Offset, TopicPartitionList};

use super::TIMEOUT;
use crate::kafka::connection::{Connection, LogToTracing};
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::{Failure, explain};

const POLL: Duration = Duration::from_millis(50);

pub(super) enum Unreadable {
    /// The user may not read the topic. The brokers don't tell if it exists.
    Forbidden,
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
    connection: Connection,
    /// The client for metadata and offsets. It has no group, so it starts and ends at once.
    queries: Option<BaseConsumer<LogToTracing>>,
    pub(super) state: State,
    next_offset: i64,
}

impl TopicLookup {
    pub(super) fn new(connection: Connection) -> Self {
        Self { connection, queries: None, state: State::default(), next_offset: 0 }
    }

    pub(super) fn cluster_id(&self) -> Option<String> {
        self.queries.as_ref()?.client().fetch_cluster_id(TIMEOUT)
    }

    /// Reads the records that were written since the last call. A topic that does not exist is empty.
    pub(super) fn catch_up(&mut self) -> Result<(), Unreadable> {
        let waited = Stopwatch::start();
        let (start, end) = loop {
            match self.offsets() {
                // The cluster may be electing a leader.
                Err(Unreadable::Failed(_)) if waited.seconds() < TIMEOUT.as_secs_f64() => {
                    std::thread::sleep(POLL)
                }
                offsets => break offsets?,
            }
        };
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
            None => self.queries.insert(self.connection.consumer(&[], LogToTracing)?),
        };
        let metadata = queries.fetch_metadata(Some(TOPIC), TIMEOUT)?;
        match metadata.topics().first().and_then(|topic| topic.error()).map(RDKafkaErrorCode::from) {
            Some(RDKafkaErrorCode::UnknownTopicOrPartition) => Ok((0, 0)),
            Some(code) => Err(code.into()),
            None => Ok(queries.fetch_watermarks(TOPIC, 0, TIMEOUT)?),
        }
    }

    fn read_to(&mut self, end: i64) -> Result<(), Unreadable> {
        let settings = [
            // librdkafka needs a group id even if the consumer neither joins nor commits.
            ("group.id", "millstream-consume"),
            ("enable.auto.commit", "false"),
            ("enable.partition.eof", "true"),
            ("auto.offset.reset", "earliest"),
            ("fetch.wait.max.ms", "10"),
        ];
        let consumer = self.connection.consumer(&settings, LogToTracing)?;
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
                Some(Err(error))
                    if error.rdkafka_error_code() == Some(RDKafkaErrorCode::TopicAuthorizationFailed) =>
                {
                    return Err(Unreadable::Forbidden);
                }
                _ if quiet.seconds() > TIMEOUT.as_secs_f64() => {
                    return Err(RDKafkaErrorCode::OperationTimedOut.into());
                }
                _ => {}
            }
        }
        Ok(())
    }
}
