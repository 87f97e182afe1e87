//! The source of records: partitions that are assigned by hand, or those that a group assigns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;

use super::{ConsumeArgs, POLL, is_transient};
use crate::kafka::connection::{Connection, LogToTracing, REQUEST_TIMEOUT};
use crate::kafka::queries::{Cluster, Offsets, Ranges, Topic, offset_list};
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::output::joined;
use millstream_api::position::Position;
use millstream_base::gather::Gather as _;

/// How long a member that has printed its last record looks for the ends of its partitions.
const SKIP_SECONDS_MAX: f64 = 3.0;

pub(crate) struct Source {
    consumer: Arc<BaseConsumer<LogToTracing<Membership>>>,
    /// True if the consumer is a member of a group. Then the offsets of printed records are committed.
    in_group: bool,
    /// Partitions that still have records to read, with their end offsets at the start (exclusive). None if there is no
    /// end to read to.
    unread: Option<BTreeMap<i32, i64>>,
    /// The partitions that have had no record since their end was reached. The client does not name their topics.
    caught_up: BTreeSet<i32>,
    /// For a member of a group with one topic: the end offsets of the partitions before it joined.
    first_ends: BTreeMap<i32, i64>,
}

/// Records that the group has assigned partitions to the consumer. That takes seconds.
#[derive(Default)]
struct Membership {
    assigned: AtomicBool,
}

impl ConsumerContext for LogToTracing<Membership> {
    fn post_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(_) = rebalance {
            self.0.assigned.store(true, Ordering::Relaxed);
        }
    }
}

/// Returns true if the user may not use the group.
fn is_of_group(error: &KafkaError) -> bool {
    error.rdkafka_error_code() == Some(RDKafkaErrorCode::GroupAuthorizationFailed)
}

impl Source {
    fn join(args: &ConsumeArgs, cluster: &Cluster, group: &str) -> Result<Self, Failure> {
        let topics: Vec<Topic> =
            args.topics.iter().map(|topic| cluster.topic(topic)).collect::<Result<_, _>>()?;
        let first_ends = match &topics[..] {
            [topic] if topic.partitions.iter().all(|partition| partition.leader >= 0) => {
                cluster.offsets(&Vec::from_iter(topic.topic_partitions()), Position::End).unwrap_or_default()
            }
            _ => BTreeMap::new(),
        };
        let first_ends = first_ends.into_iter().map(|((_, partition), end)| (partition, end)).gather();
        let reset = match args.from {
            Some(Position::Beginning) => "earliest",
            _ => "latest",
        };
        let settings = [
            ("group.id", group),
            ("auto.offset.reset", reset),
            // An offset is stored after its record was printed. So after a crash, records may repeat, but none is
            // skipped.
            ("enable.auto.offset.store", "false"),
            ("enable.auto.commit", "true"),
            // The end of a partition is reported after a fetch without records.
            ("enable.partition.eof", "true"),
            ("fetch.wait.max.ms", "200"),
        ];
        let consumer: Arc<BaseConsumer<_>> =
            args.connection.client(&settings, LogToTracing(Membership::default()))?;
        let topics: Vec<&str> = args.topics.iter().map(String::as_str).collect();
        consumer
            .subscribe(&topics)
            .map_err(|error| Failure::kafka(format!("subscribe to {}", args.topics.join(", ")), &error))?;
        Ok(Self { consumer, in_group: true, unread: None, caught_up: BTreeSet::new(), first_ends })
    }

    pub(super) fn open(args: &ConsumeArgs) -> Result<Self, Failure> {
        let cluster = Cluster::connect(&args.connection)?;
        if let Some(group) = &args.group {
            return Self::join(args, &cluster, group);
        }
        let partitions = cluster.partitions(&args.topics, &args.partitions, "consume")?;
        let starts = cluster.offsets(&partitions, args.from.unwrap_or(Position::End))?;
        let mut unread = None;
        if args.until_end {
            let mut ends = cluster.offsets(&partitions, Position::End)?;
            ends.retain(|partition, end| starts[partition] < *end);
            unread = Some(ends.into_iter().map(|((_, partition), end)| (partition, end)).gather());
        }
        Self::of_partitions(&args.connection, &starts, unread)
    }

    /// Creates a source that reads a range of offsets of each partition.
    pub(crate) fn of_ranges(connection: &Connection, topic: &str, ranges: &Ranges) -> Result<Self, Failure> {
        let filled = || ranges.iter().filter(|(_, range)| !range.is_empty());
        let starts =
            filled().map(|(partition, range)| ((topic.to_owned(), *partition), range.start)).gather();
        let unread = filled().map(|(partition, range)| (*partition, range.end)).gather();
        Self::of_partitions(connection, &starts, Some(unread))
    }

    pub(crate) fn of_partitions(
        connection: &Connection,
        starts: &Offsets,
        unread: Option<BTreeMap<i32, i64>>,
    ) -> Result<Self, Failure> {
        let settings = [
            // librdkafka needs a group id even if the consumer neither joins nor commits.
            ("group.id", "millstream-consume"),
            ("enable.auto.commit", "false"),
            ("enable.partition.eof", if unread.is_some() { "true" } else { "false" }),
            // An offset that is out of range is an error. Otherwise the consumer would jump to another one.
            ("auto.offset.reset", "error"),
        ];
        let consumer: Arc<BaseConsumer<_>> =
            connection.client(&settings, LogToTracing(Membership::default()))?;
        let topics = BTreeSet::from_iter(starts.keys().map(|(topic, _)| topic));
        let action = || format!("consume {}", joined(&topics, ", "));
        consumer.assign(&offset_list(starts)?).map_err(|error| Failure::kafka(action(), &error))?;
        Ok(Self {
            consumer,
            in_group: false,
            unread,
            caught_up: BTreeSet::new(),
            first_ends: BTreeMap::new(),
        })
    }

    /// Returns true until a partition has been read to its end. If there is no end to read to, always returns true.
    pub(crate) fn is_unread(&self, partition: i32) -> bool {
        self.unread.as_ref().is_none_or(|unread| unread.contains_key(&partition))
    }

    /// Returns the next record, or an error that the client does not recover from by itself.
    pub(crate) fn poll(&self, timeout: Duration) -> Option<KafkaResult<BorrowedMessage<'_>>> {
        match self.consumer.poll(timeout) {
            Some(Err(error)) if is_transient(&error) => None,
            // librdkafka asks for the coordinator of its group id, although the consumer does not join.
            Some(Err(error)) if !self.in_group && is_of_group(&error) => None,
            polled => polled,
        }
    }

    /// Returns true if records can arrive. A member of a group first waits for its partitions.
    pub(super) fn is_assigned(&self) -> bool {
        !self.in_group || self.consumer.context().0.assigned.load(Ordering::Relaxed)
    }

    /// Stores the offset after `message`, where the group continues next time.
    pub(super) fn store_offset(&self, message: &BorrowedMessage<'_>) -> Result<(), Failure> {
        if !self.in_group {
            return Ok(());
        }
        match self.consumer.store_offset_from_message(message) {
            // The partition has moved to another member, which prints this record, too.
            Ok(()) | Err(KafkaError::StoreOffset(RDKafkaErrorCode::State)) => Ok(()),
            Err(error) => Err(Failure::kafka("store the group's offset", &error)),
        }
    }

    /// Moves the group's offsets past those that have no record for consumers: markers, aborted records, and records
    /// that a plugin has dropped. All records that `poll` has returned must be printed.
    pub(super) fn store_positions(&self) {
        if !self.in_group {
            return;
        }
        let stored = self.consumer.position().and_then(|positions| {
            for mut position in positions.elements() {
                let partition = position.partition();
                // The client's position is behind the last record or marker, which may not be the end of its batch.
                if let (Offset::Offset(offset), Some(&end)) =
                    (position.offset(), self.first_ends.get(&partition))
                    && offset < end
                    && self.caught_up.contains(&partition)
                {
                    position.set_offset(Offset::Offset(end))?;
                }
            }
            self.consumer.store_offsets(&positions)
        });
        // The offsets of the printed records are stored already.
        if let Err(error) = stored {
            tracing::debug!(%error, "can't store the positions of the consumer");
        }
    }

    /// Stores the positions after the last record was printed. Reads on until all partitions are at their ends, or
    /// until another record comes: that one is left to the group's next consumer.
    pub(super) fn skip_to_next_record(&mut self) {
        if !self.in_group {
            return;
        }
        let Ok(assignment) = self.consumer.assignment() else { return };
        let assigned: BTreeSet<i32> =
            assignment.elements().iter().map(|element| element.partition()).collect();
        let skipping = Stopwatch::start();
        loop {
            self.store_positions();
            let is_done = assigned.is_subset(&self.caught_up) || skipping.seconds() > SKIP_SECONDS_MAX;
            let polled = self.poll(if is_done { Duration::ZERO } else { POLL }).map(Result::err);
            match polled {
                Some(Some(KafkaError::PartitionEOF(partition))) => self.reached_end(partition),
                Some(_) => return,
                None if is_done => return self.store_positions(),
                None => {}
            }
        }
    }

    /// Records that the record at `offset` has been read.
    pub(crate) fn mark_read(&mut self, partition: i32, offset: i64) {
        self.caught_up.remove(&partition);
        if let Some(unread) = &mut self.unread
            && unread.get(&partition).is_some_and(|&end| offset + 1 >= end)
        {
            unread.remove(&partition);
        }
    }

    /// Records that a partition has been read to its end. The last offsets may hold no record.
    pub(crate) fn reached_end(&mut self, partition: i32) {
        self.caught_up.insert(partition);
        if let Some(unread) = &mut self.unread {
            unread.remove(&partition);
        }
    }

    /// Returns true if all partitions have been read to their ends, and false if there is no end to read to.
    pub(crate) fn at_end(&self) -> bool {
        self.unread.as_ref().is_some_and(BTreeMap::is_empty)
    }

    /// Commits the offsets of printed records, and leaves the group, if any.
    pub(super) fn close(self) -> Result<(), Failure> {
        if !self.in_group {
            return Ok(());
        }
        match self.consumer.commit_consumer_state(CommitMode::Sync) {
            Ok(()) | Err(KafkaError::ConsumerCommit(RDKafkaErrorCode::NoOffset)) => Ok(()),
            Err(error) => Err(Failure::kafka("commit the group's offsets", &error)),
        }
    }
}

/// Returns an error if partitions with unread records have sent none for too long.
pub(crate) fn check_stall(topic: &str, quiet_seconds: f64) -> Result<(), Failure> {
    if quiet_seconds <= Duration::as_secs_f64(&REQUEST_TIMEOUT) {
        return Ok(());
    }
    let reason = format!("nothing came for {} s: try again", REQUEST_TIMEOUT.as_secs());
    Err(Failure::client(format!("read {topic}"), reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_without_records_fails_after_the_request_timeout() {
        assert!(check_stall("dead", REQUEST_TIMEOUT.as_secs_f64()).is_ok());
        let failure = check_stall("dead", REQUEST_TIMEOUT.as_secs_f64() + 0.1).unwrap_err();
        assert!(failure.to_string().starts_with("can't read dead: nothing came for "), "{failure}");
    }
}
