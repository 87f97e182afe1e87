//! The checks after a round. They don't know which faults there were.

pub(crate) mod backups;
mod records;
mod results;
pub(crate) mod signs;

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use millstream_api::status::Status;
use millstream_wire::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use millstream_wire::metadata_response::MetadataResponsePartition;
use simulated_machines::{count, now};

use crate::admin;
use crate::clients::{GROUP, PAYER};
use crate::cluster::{Broker, Cluster};
use crate::history::{COPIES, EVENTS, OFFSETS, PAYMENTS, ROWS};
use crate::kafka::{Client, Failure, Record, Target, check};
use crate::story::{PATIENCE, World, eventually, until_ready};

/// The committed records of each partition of a topic, by their offsets.
type Log = Vec<BTreeMap<i64, Record>>;
/// The topics that the clients write.
type Inputs = BTreeMap<&'static str, Log>;

/// Before the last broker that is down comes back, each partition and each group that has a leader must be served. Its return
/// would change the metadata, and so hide a change that another broker has missed.
pub(crate) fn while_one_is_down(world: &World) {
    let brokers = &world.cluster.brokers;
    let down = brokers.iter().find(|broker| !broker.has_process());
    let Some(down) = down.filter(|_| brokers.len() >= 3 && world.settings.victim.is_none()) else { return };
    let (mut client, deadline) = (Client::new(&world.cluster), now() + PATIENCE);
    let others = Vec::from_iter(brokers.iter().filter(|broker| broker.id != down.id));
    while let Err(why) = are_served(world, &mut client, &others) {
        assert!(now() < deadline, "broker {} is down, and the others don't serve: {why}", down.id);
        for broker in &others {
            broker.reap();
            broker.start();
        }
        sleep(Duration::from_millis(500));
    }
    count("check: served while a broker is down");
}

fn are_served(world: &World, client: &mut Client<'_>, brokers: &[&Broker]) -> Result<(), String> {
    if let Some(broker) = brokers.iter().find(|broker| !broker.is_ready()) {
        return Err(format!("broker {} is not ready", broker.id));
    }
    let topics = client.topics(Target::Broker(brokers[0].id)).map_err(describe)?;
    for of in topics.get(EVENTS).into_iter().flatten().filter(|of| of.leader_id >= 0) {
        let fetched = client.fetch(Target::Broker(of.leader_id), (EVENTS, of.partition_index), 0, 0);
        fetched.map_err(|why| format!("{why:?} from {of:?}"))?;
    }
    let offsets = topics.get(OFFSETS).filter(|all| all.iter().all(|of| of.leader_id >= 0));
    let has_enough = |all: &&Vec<MetadataResponsePartition>| all.iter().all(|of| of.isr_nodes.len() >= 2);
    for group in [GROUP, PAYER].into_iter().filter(|_| offsets.filter(has_enough).is_some()) {
        // Nobody commits in this partition, so no transaction holds the answer up.
        let unused = (ROWS, world.settings.partitions - 1);
        client.committed(group, unused).map_err(|why| format!("{why:?} from the coordinator of {group}"))?;
    }
    Ok(())
}

pub(crate) fn after_round(world: &World) {
    let cluster = &world.cluster;
    let mut client = Client::new(cluster);
    until_ready(cluster);
    eventually(cluster, "the cluster does not heal", || is_healed(world));
    let inputs = read_inputs(cluster, &mut client);
    records::check_history(&world.history.lock(), &inputs);
    records::check_offset_of_transactions(world, &mut client, &inputs);
    if let Some(delivery) = world.settings.copier {
        let copies = eventually(cluster, "the copies can't be read", || read_topic(&mut client, COPIES));
        records::check_copies(&world.history.lock(), &copies, delivery);
    }
    for topic in [EVENTS, PAYMENTS] {
        eventually(cluster, "replicas differ", || are_replicas_equal(&mut client, topic, &inputs[topic]));
    }
    results::check(world, cluster, &inputs, true);
    backups::note_complete(world);
    eventually(cluster, "the status has a problem", || {
        let status: Status = admin::get(&cluster.brokers[0], "/v1/status")?;
        let is_wrong = |what: &&String| !EXPECTED_PROBLEMS.iter().any(|expected| what.contains(expected));
        status.problems.iter().map(|of| &of.what).find(is_wrong).map_or(Ok(()), |what| Err(what.clone()))
    });
}

/// The problems that `status` may still show after the faults have ended.
const EXPECTED_PROBLEMS: [&str; 1] = ["the last backup has failed"];

fn describe(failure: Failure) -> String {
    format!("{failure:?}")
}

/// In the metadata of each broker, each partition must have a leader and all its replicas in sync.
pub(crate) fn is_healed(world: &World) -> Result<(), String> {
    let (cluster, client) = (&world.cluster, &mut Client::new(&world.cluster));
    for broker in &cluster.brokers {
        for (topic, partitions) in client.topics(Target::Broker(broker.id)).map_err(describe)? {
            if let Some(of) =
                partitions.iter().find(|of| of.leader_id < 0 || of.isr_nodes.len() < of.replica_nodes.len())
            {
                return Err(format!("broker {} says of {topic}: {of:?}", broker.id));
            }
        }
    }
    let moves = client.call(Target::Any, 0, &ListPartitionReassignmentsRequest::default(), |answer| {
        check(answer.error_code).map(|()| answer.topics.first().map(|topic| format!("{topic:?} still moves")))
    });
    moves.map_err(describe)?.map_or(Ok(()), Err)
}

fn read_inputs(cluster: &Cluster, client: &mut Client<'_>) -> Inputs {
    let read = |topic| {
        (topic, eventually(cluster, "a topic can't be read to its end", || read_topic(client, topic)))
    };
    [EVENTS, ROWS, PAYMENTS].map(read).into()
}

fn read_topic(client: &mut Client<'_>, topic: &str) -> Result<Log, String> {
    let partitions =
        client.topics(Target::Any).map_err(describe)?.remove(topic).ok_or(format!("{topic} is missing"))?;
    partitions.iter().map(|of| read_replica(client, of.leader_id, (topic, of.partition_index))).collect()
}

/// Fails while a transaction is open.
fn read_replica(
    client: &mut Client<'_>,
    broker: i32,
    partition: (&str, i32),
) -> Result<BTreeMap<i64, Record>, String> {
    let (mut records, mut position) = (BTreeMap::new(), 0);
    loop {
        let fetched = client.fetch(Target::Broker(broker), partition, position, 100);
        let fetched = fetched
            .map_err(|why| format!("{why:?} at offset {position} of {partition:?} on broker {broker}"))?;
        records.extend(fetched.records);
        if fetched.next_offset >= fetched.high_watermark {
            return Ok(records);
        }
        if fetched.next_offset == position {
            return Err(format!(
                "broker {broker} serves {partition:?} only up to {position} of {}",
                fetched.high_watermark
            ));
        }
        position = fetched.next_offset;
    }
}

fn are_replicas_equal(client: &mut Client<'_>, topic: &str, log: &Log) -> Result<(), String> {
    for (of, expected) in client.topics(Target::Any).map_err(describe)?[topic].iter().zip(log) {
        for &broker in &of.replica_nodes {
            if read_replica(client, broker, (topic, of.partition_index))? != *expected {
                return Err(format!("broker {broker} has other records in {topic}-{}", of.partition_index));
            }
        }
    }
    Ok(())
}

/// Returns the last value of each key.
fn table_of<'a>(records: impl IntoIterator<Item = &'a Record>) -> BTreeMap<&'a str, &'a str> {
    let last = BTreeMap::from_iter(records.into_iter().map(|record| (&*record.key, record.value.as_deref())));
    last.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn records_of(log: &Log) -> impl Iterator<Item = &Record> {
    log.iter().flat_map(BTreeMap::values)
}
