//! Consumers that read during the faults, and one that reads all records at the end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};

use super::super::history::{Place, RecordId, Seen};
use super::super::journal::{Journal, Phase};
use super::super::node::{patience, until};
use super::payload::record_of;
use super::{Connection, GROUP, PARTITIONS, TOPIC, client};

const POLL: Duration = Duration::from_millis(100);
/// Number of records between two commits.
const COMMIT_EVERY: usize = 200;

/// The offset after the last record that was read, by partition.
type Ends = BTreeMap<i32, i64>;

/// Reads all partitions without a group.
pub(super) fn read(journal: &Arc<Journal>) {
    follow("reader", assigned, journal, |_| {});
}

/// Reads as the only member of a group, and commits offsets.
pub(super) fn read_as_member(journal: &Arc<Journal>) {
    follow("member", subscribed, journal, |consumer| commit(consumer, journal));
}

/// Reads until all records of the final log have been read. Calls `after_some` every [`COMMIT_EVERY`] records.
fn follow(
    name: &'static str,
    connect: fn(&Connection, &Ends) -> BaseConsumer,
    journal: &Journal,
    after_some: impl Fn(&BaseConsumer),
) {
    let tell = |error: String| journal.change(|state| state.history.errors.push(format!("{name}: {error}")));
    let (mut next, mut seen, mut idle_polls, mut is_lost) = (Ends::new(), 0, 0, false);
    let mut connection = journal.connection();
    let mut consumer = connect(&connection, &next);
    loop {
        let wanted = journal.connection();
        if wanted != connection {
            after_some(&consumer);
            // It leaves its group before the next one joins.
            drop(consumer);
            connection = wanted;
            consumer = connect(&connection, &next);
        }
        let phase = journal.state().phase.clone();
        match &phase {
            Phase::Abandoned => return,
            Phase::Draining(ends) if ends.iter().all(|(partition, end)| next.get(partition) >= Some(end)) => {
                break;
            }
            // The error that stopped this consumer is already in the history.
            Phase::Draining(_) if is_lost => break,
            Phase::Draining(ends) if idle_polls > stuck_polls() => {
                return tell(format!("stuck, having read up to {next:?} of {ends:?}"));
            }
            _ => {}
        }
        idle_polls += 1;
        match poll(&consumer) {
            Ok(None) => {}
            Ok(Some((place, record))) => {
                idle_polls = 0;
                let end = next.entry(place.partition).or_insert(0);
                *end = (place.offset + 1).max(*end);
                journal.change(|state| state.history.seen.push(Seen { consumer: name, place, record }));
                seen += 1;
                if seen % COMMIT_EVERY == 0 {
                    after_some(&consumer);
                }
            }
            Err(error) => {
                is_lost = true;
                tell(error.to_string());
            }
        }
    }
    after_some(&consumer);
}

/// Returns the next record, if one arrives in time. Fails if the consumer can't continue reading a partition.
fn poll(consumer: &BaseConsumer) -> Result<Option<(Place, RecordId)>, KafkaError> {
    match consumer.poll(POLL) {
        None => Ok(None),
        Some(Ok(message)) => {
            let place = Place { partition: message.partition(), offset: message.offset() };
            Ok(Some((place, record_of(message.payload().expect("every record has one")))))
        }
        Some(Err(
            error @ (KafkaError::MessageConsumptionFatal(_)
            | KafkaError::MessageConsumption(RDKafkaErrorCode::AutoOffsetReset)),
        )) => Err(error),
        // Other errors mean that brokers are away. The client recovers by itself.
        Some(Err(_)) => Ok(None),
    }
}

/// Commits the consumer's positions, and reads the committed offsets. Both may fail while the coordinator moves.
fn commit(consumer: &BaseConsumer, journal: &Journal) {
    let add_committed = |offsets: &TopicPartitionList| {
        let places = offsets.elements().into_iter().filter_map(|element| match element.offset() {
            Offset::Offset(offset) => Some(Place { partition: element.partition(), offset }),
            _ => None,
        });
        journal.change(|state| state.history.committed.extend(places));
    };
    let mut positions = TopicPartitionList::new();
    for element in consumer.position().expect("a consumer knows where it is").elements() {
        // A partition that has just been assigned has no position yet.
        if let Offset::Offset(_) = element.offset() {
            let added = positions.add_partition_offset(TOPIC, element.partition(), element.offset());
            added.expect("it is an offset");
        }
    }
    if positions.count() > 0 && consumer.commit(&positions, CommitMode::Sync).is_ok() {
        add_committed(&positions);
    }
    if let Ok(committed) = consumer.committed_offsets(partitions(|_| Offset::Invalid), patience()) {
        add_committed(&committed);
    }
}

/// Reads all records from the leaders.
pub(super) fn read_all(connection: &Connection) -> BTreeMap<Place, RecordId> {
    let consumer = assigned(connection, &Ends::new());
    let mut missing: i64 = (0..PARTITIONS).map(|partition| high_watermark(&consumer, partition)).sum();
    let (mut log, mut idle_polls) = (BTreeMap::new(), 0);
    while missing > 0 {
        idle_polls += 1;
        assert!(idle_polls < stuck_polls(), "{missing} records can't be read");
        if let Some((place, record)) = poll(&consumer).expect("everything is readable") {
            idle_polls = 0;
            missing -= 1;
            log.insert(place, record);
        }
    }
    log
}

/// Returns the high watermark of a partition. While the partition's leader moves, the query fails, and librdkafka
/// leaves it to the application to retry.
fn high_watermark(consumer: &BaseConsumer, partition: i32) -> i64 {
    let mut watermarks = Err(KafkaError::Canceled);
    until(|| {
        watermarks = consumer.fetch_watermarks(TOPIC, partition, patience());
        let code = watermarks.as_ref().err().and_then(KafkaError::rdkafka_error_code);
        // A query that timed out has used up the patience by itself.
        code.is_none_or(|code| code == RDKafkaErrorCode::OperationTimedOut)
    });
    watermarks.expect("the leader answers").1
}

/// Returns a consumer that reads all partitions, from their beginning or from where another one has stopped.
fn assigned(connection: &Connection, next: &Ends) -> BaseConsumer {
    let mut config = client(connection);
    // If a position is out of range, records were lost. That must be an error.
    config.set("group.id", "nobody").set("enable.auto.commit", "false").set("auto.offset.reset", "error");
    let consumer: BaseConsumer = config.create().expect("valid settings");
    let begin = |partition: i32| next.get(&partition).map_or(Offset::Beginning, |end| Offset::Offset(*end));
    consumer.assign(&partitions(begin)).expect("a valid assignment");
    consumer
}

/// Returns a member of the group, which reads on from the committed offsets.
fn subscribed(connection: &Connection, _: &Ends) -> BaseConsumer {
    let mut config = client(connection);
    config.set("group.id", GROUP).set("enable.auto.commit", "false").set("auto.offset.reset", "earliest");
    let consumer: BaseConsumer = config.create().expect("valid settings");
    consumer.subscribe(&[TOPIC]).expect("a valid subscription");
    consumer
}

fn partitions(offset: impl Fn(i32) -> Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        list.add_partition_offset(TOPIC, partition, offset(partition)).expect("a valid offset");
    }
    list
}

/// Returns the number of polls without a record after which a consumer counts as stuck.
fn stuck_polls() -> u128 {
    patience().as_millis() / POLL.as_millis()
}
