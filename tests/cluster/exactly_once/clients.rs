//! Two members of a group copy the records. Each produces the copies and commits the offsets of the originals in one
//! transaction. Meanwhile, coordinators and leaders are killed, and members are replaced.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext, ConsumerGroupMetadata, Rebalance};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Offset, TopicPartitionList};

use super::super::cluster::Cluster;
use super::super::network::on_a_network;
use super::super::node::{patience, until};
use super::super::pipelines::answer;
use super::super::{BROKERS, rounds};
use super::{INPUT, OUTPUT, PARTITIONS, Progress, SetOnDrop, check, client, copy_during, number_in};

/// Number of kills, unless `MILLSTREAM_CLUSTER_ROUNDS` sets it.
const ROUNDS: u64 = 2;
const GROUP: &str = "copiers";
/// How long a member waits for another record before it begins a transaction.
const POLL: Duration = Duration::from_millis(10);
/// Most records of a transaction.
const RECORDS_MAX: usize = 100;
/// How long a producer keeps a connection that it does not use: longer than a coordinator lets a request wait.
///
/// librdkafka sends offsets to the group's coordinator that it knows. If the cluster has no such broker any more, it
/// waits without a timeout, and looks for the new coordinator only when one of its other connections begins or ends
/// (librdkafka's issues 5456 and 5511).
const IDLE_MAX_MS: &str = "10000";

/// A member of the group: one pair of clients after another, with the same transactional id.
struct Member {
    transactional_id: &'static str,
    /// Set until the clients are gone. They leave a transaction open.
    must_leave: AtomicBool,
}

impl Member {
    fn new(transactional_id: &'static str) -> Self {
        Self { transactional_id, must_leave: AtomicBool::new(false) }
    }

    fn run(&self, config: &ClientConfig, is_over: &AtomicBool) {
        while !is_over.load(Ordering::Relaxed) {
            let copied = Copier::start(config, self.transactional_id)
                .and_then(|copier| copier.copy(&self.must_leave, is_over));
            if let Err(error) = copied {
                println!("{} gets new clients: {error}", self.transactional_id);
            }
            self.must_leave.store(false, Ordering::Relaxed);
        }
    }

    /// Makes the clients go away in the middle of a transaction. Others take their place.
    fn replace_clients(&self) {
        self.must_leave.store(true, Ordering::Relaxed);
        let are_gone = until(|| !self.must_leave.load(Ordering::Relaxed));
        assert!(are_gone, "{} has begun no transaction", self.transactional_id);
    }
}

/// The records received since the last rebalance. After the next one, another member may copy the same records.
#[derive(Default)]
struct Consumed {
    /// The member, and the generation in which it got its partitions. The coordinator refuses offsets of an earlier
    /// generation. It checks nothing if there is none, and librdkafka forgets the generation when the group removes the
    /// member. So this is kept from the assignment, and not asked for when the offsets are committed.
    membership: Option<ConsumerGroupMetadata>,
    /// The partition, the offset and the value of each record.
    records: Vec<(i32, i64, Vec<u8>)>,
}

#[derive(Default)]
struct Assignment(Mutex<Consumed>);

impl Assignment {
    fn consumed(&self) -> MutexGuard<'_, Consumed> {
        self.0.lock().expect("no test panics while it holds this lock")
    }
}

impl ClientContext for Assignment {}

impl ConsumerContext for Assignment {
    fn post_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let membership = match rebalance {
            Rebalance::Assign(_) => consumer.group_metadata(),
            Rebalance::Revoke(_) | Rebalance::Error(_) => None,
        };
        *self.consumed() = Consumed { membership, records: Vec::new() };
    }
}

/// The clients of a member. They are given up after any error: new ones continue after the last committed transaction.
struct Copier {
    consumer: BaseConsumer<Assignment>,
    producer: ThreadedProducer<DefaultProducerContext>,
}

impl Copier {
    fn start(config: &ClientConfig, transactional_id: &str) -> Result<Self, KafkaError> {
        let mut of_producer = config.clone();
        of_producer
            .set("transactional.id", transactional_id)
            .set("linger.ms", "0")
            .set("connections.max.idle.ms", IDLE_MAX_MS);
        let producer: ThreadedProducer<DefaultProducerContext> =
            of_producer.create().expect("valid settings");
        // This aborts the transaction that the clients before have left open.
        producer.init_transactions(patience())?;
        let mut of_consumer = config.clone();
        of_consumer
            .set("group.id", GROUP)
            .set("enable.auto.commit", "false")
            .set("auto.offset.reset", "earliest")
            // Members learn of rebalances from their heartbeats.
            .set("heartbeat.interval.ms", "200")
            .set("session.timeout.ms", "6000");
        let consumer: BaseConsumer<Assignment> =
            of_consumer.create_with_context(Assignment::default()).expect("valid settings");
        consumer.subscribe(&[INPUT])?;
        Ok(Self { consumer, producer })
    }

    /// Copies records until the test is over. Returns earlier, with an open transaction, if the clients must leave.
    fn copy(&self, must_leave: &AtomicBool, is_over: &AtomicBool) -> Result<(), KafkaError> {
        while !is_over.load(Ordering::Relaxed) {
            self.consume();
            let mut consumed = self.consumer.context().consumed();
            let Consumed { membership: Some(membership), records } = &*consumed else { continue };
            if records.is_empty() {
                continue;
            }
            self.producer.begin_transaction()?;
            let offsets = self.produce(records)?;
            self.producer.send_offsets_to_transaction(&offsets, membership, patience())?;
            if must_leave.load(Ordering::Relaxed) {
                return self.producer.flush(patience());
            }
            self.producer.commit_transaction(patience())?;
            consumed.records.clear();
        }
        Ok(())
    }

    /// Waits for records, and gets those that are there. Rebalances happen only in here.
    fn consume(&self) {
        while let Some(polled) = self.consumer.poll(POLL) {
            // An error means that a broker is away. The client recovers by itself.
            let Ok(record) = polled else { continue };
            let value = record.payload().expect("every record has a value").to_vec();
            let mut consumed = self.consumer.context().consumed();
            consumed.records.push((record.partition(), record.offset(), value));
            if consumed.records.len() >= RECORDS_MAX {
                break;
            }
        }
    }

    /// Sends copies of the records. Returns the offsets with which the group continues after them.
    fn produce(&self, records: &[(i32, i64, Vec<u8>)]) -> Result<TopicPartitionList, KafkaError> {
        let mut ends = BTreeMap::new();
        for (partition, offset, value) in records {
            let copy: BaseRecord<'_, (), [u8]> = BaseRecord::to(OUTPUT).partition(*partition).payload(value);
            self.producer.send(copy).map_err(|(error, _)| error)?;
            ends.insert(*partition, offset + 1);
        }
        let mut offsets = TopicPartitionList::new();
        for (partition, end) in ends {
            offsets.add_partition_offset(INPUT, partition, Offset::Offset(end))?;
        }
        Ok(offsets)
    }
}

/// Returns the broker that coordinates the transactions of a member.
fn transaction_coordinator(cluster: &Cluster<'_>, member: &Member) -> i32 {
    let bootstrap = cluster.bootstrap();
    let describe = ["txn", "describe", member.transactional_id, "--bootstrap", &bootstrap];
    let described = answer(cluster.program(1).args(describe));
    let coordinator = described["coordinator"].as_i64().expect("a transaction has a coordinator");
    i32::try_from(coordinator).expect("it is the id of a broker")
}

fn kill_and_replace(cluster: &mut Cluster<'_>, progress: &Progress, members: &[Member]) {
    for (round, member) in (0..rounds(ROUNDS)).zip(members.iter().cycle()) {
        let (role, victim) = match round % 3 {
            0 => ("coordinator of the group", cluster.coordinator(GROUP)),
            1 => ("coordinator of the transactions", transaction_coordinator(cluster, member)),
            _ => {
                let partition = i32::try_from(round).expect("rounds are few") % PARTITIONS;
                ("leader of copies", cluster.image().leader(OUTPUT, partition))
            }
        };
        println!("round {round}: broker {victim} is killed, {role} of {}", member.transactional_id);
        // New clients abort the transaction of the old ones while its coordinator moves. But a new coordinator of the
        // group would wait for the old member until its session times out.
        if round % 3 > 0 {
            member.replace_clients();
        }
        cluster.broker(victim).kill();
        progress.wait_for_copies();
        cluster.broker(victim).restart();
        cluster.wait_until_healthy();
    }
}

#[test]
fn a_group_of_clients_copies_each_record_once_whoever_is_killed() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        for topic in [INPUT, OUTPUT] {
            cluster.create_topic(topic, PARTITIONS, BROKERS);
        }
        let config = &client(&cluster.bootstrap());
        let members = &["copier-1", "copier-2"].map(Member::new);
        let is_over = &AtomicBool::new(false);
        let copies = thread::scope(|scope| {
            let _end = SetOnDrop(is_over);
            for member in members {
                scope.spawn(move || member.run(config, is_over));
            }
            copy_during(&mut cluster, number_in, |cluster, progress| {
                kill_and_replace(cluster, progress, members);
            })
        });
        check(&mut cluster, &copies);
    });
}
