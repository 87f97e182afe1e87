//! The requests of an administrator during the faults. None may change a result.

use std::thread::{park_timeout, sleep};
use std::time::Duration;

use millstream_wire::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millstream_wire::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _, SliceRandom as _};
use serde_json::{Value, json};
use simulated_machines::{count, now};

use crate::admin;
use crate::cluster::Broker;
use crate::kafka::{Client, REQUEST_TIMEOUT_MS, Target, check};
use crate::pipeline::{self, NAME};
use crate::settings::{Weather, about};
use crate::story::{World, eventually};

pub(crate) const BACKUP_URL: &str = "s3://bucket/backups";
const PAUSE_TIME: Duration = Duration::from_secs(3);
/// Without a break, the next chore would always repair what the last one has left wrong.
const BREAK_CHANCE: f64 = 0.1;
const BREAK_TIME: Duration = Duration::from_secs(3);
/// The chance that the leader of a moved partition is moved again at once, before the brokers have followed the first move.
const MOVE_AGAIN_CHANCE: f64 = 0.5;
/// The time that a broker with a bad disk gets, before the operator gives up its replicas.
const REPAIR_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Chore {
    MoveReplicas,
    /// Gives the replicas of a partition another order, and elects the first one.
    MoveLeader,
    ElectLeaders,
    Backup,
    Deploy,
    RollBack,
    Pause,
    Checkpoint,
    Rebuild,
}

impl Chore {
    pub(crate) const ALL: [Self; 9] = [
        Self::MoveReplicas,
        Self::MoveLeader,
        Self::ElectLeaders,
        Self::Backup,
        Self::Deploy,
        Self::RollBack,
        Self::Pause,
        Self::Checkpoint,
        Self::Rebuild,
    ];
}

pub(crate) fn run(world: &World) {
    let mut client = Client::new(&world.cluster);
    while world.has_load()
        && let Some(&chore) = world.settings.chores.choose(&mut client.random)
    {
        let broker = world.cluster.brokers.choose(&mut client.random).expect("there is one");
        if perform(world, &mut client, chore, broker).is_some() {
            count(&format!("operator: {chore:?}"));
        }
        let interval =
            if client.random.random_bool(BREAK_CHANCE) { BREAK_TIME } else { world.settings.chore_interval };
        park_timeout(about(&mut client.random, interval));
    }
}

fn perform(world: &World, client: &mut Client<'_>, chore: Chore, broker: &Broker) -> Option<()> {
    let request = |path: &str, body: Value| {
        let (process, answer) = (broker.ready_process(), admin::post(broker, path, &body));
        if let Err(failure) = &answer {
            let has_stayed_up = process.is_some() && process == broker.ready_process();
            let is_excused =
                world.settings.weather == Weather::Rough || !has_stayed_up || failure.starts_with('4');
            assert!(
                is_excused,
                "a request to {path} has failed in {:?} weather: {failure}",
                world.settings.weather
            );
        }
        answer.ok()
    };
    let post = |path: &str, body| request(&format!("/v1/pipelines/{NAME}/{path}"), body).map(drop);
    let version = client.random.random_range(1..1000);
    match chore {
        Chore::MoveReplicas => {
            let (partition, _) = choose_partition(world, client)?;
            let mut brokers = Vec::from_iter(world.cluster.brokers.iter().map(|broker| broker.id));
            brokers.shuffle(&mut client.random);
            brokers.truncate(replication_factor(world, &partition.0));
            move_replicas(client, &partition, brokers)
        }
        Chore::MoveLeader => move_leader(world, client, broker),
        Chore::ElectLeaders => elect_leaders(client, broker, None),
        Chore::Backup => {
            let acknowledged = world.history.lock().acknowledged.len();
            let job = request("/v1/backups/jobs", json!({"action": "create", "url": BACKUP_URL}))?;
            world.history.lock().backup_jobs.insert(job["number"].as_u64()?, acknowledged);
            Some(())
        }
        _ if world.settings.stages.is_empty() => None,
        Chore::Deploy if version % 2 == 0 => {
            post("plugins/pass/deploy", json!({"config": pipeline::filter(version)}))
        }
        Chore::Deploy => post("plugins/post/deploy", json!({"config": pipeline::post(world, version)})),
        Chore::RollBack => post("plugins/pass/rollback", json!({})),
        Chore::Pause => {
            let paused = post("pause", Value::Null);
            sleep(about(&mut client.random, PAUSE_TIME));
            post("resume", Value::Null).and(paused)
        }
        Chore::Checkpoint => post("checkpoints", Value::Null),
        Chore::Rebuild => post("rebuild", json!({})),
    }
}

fn elect_leaders(client: &mut Client<'_>, broker: &Broker, only: Option<(String, i32)>) -> Option<()> {
    let topic_partitions =
        only.map(|(topic, index)| vec![TopicPartitions { topic: topic.into(), partitions: vec![index] }]);
    let request = ElectLeadersRequest { election_type: 0, topic_partitions, timeout_ms: REQUEST_TIMEOUT_MS };
    client.call(Target::Broker(broker.id), 2, &request, |answer| check(answer.error_code)).ok()
}

/// Returns a partition of any topic, also an internal one, with its replicas.
fn choose_partition(world: &World, client: &mut Client<'_>) -> Option<((String, i32), Vec<i32>)> {
    let topics = client.topics(Target::Any).ok()?;
    let chosen = topics.iter().filter(|(name, _)| name.starts_with(world.settings.moved_topics));
    let (name, partitions) = chosen.choose(&mut client.random)?;
    let partition = partitions.choose(&mut client.random)?;
    Some(((name.clone(), partition.partition_index), partition.replica_nodes.clone()))
}

fn replication_factor(world: &World, topic: &str) -> usize {
    if topic.starts_with("__") { 3 } else { world.settings.replicas }
}

fn move_leader(world: &World, client: &mut Client<'_>, broker: &Broker) -> Option<()> {
    let (partition, mut replicas) = choose_partition(world, client)?;
    // During a move, it has the old replicas and the new ones.
    replicas.truncate(replication_factor(world, &partition.0));
    loop {
        let next = client.random.random_range(1..replicas.len().max(2)) % replicas.len();
        replicas.swap(0, next);
        move_replicas(client, &partition, replicas.clone())?;
        elect_leaders(client, broker, Some(partition.clone()))?;
        if !client.random.random_bool(MOVE_AGAIN_CHANCE) {
            return Some(());
        }
    }
}

fn move_replicas(client: &mut Client<'_>, (name, index): &(String, i32), replicas: Vec<i32>) -> Option<()> {
    tracing::info!(name, index, ?replicas, "the operator moves replicas");
    let moved = ReassignablePartition { partition_index: *index, replicas: Some(replicas) };
    let topics = vec![ReassignableTopic { name: name.into(), partitions: vec![moved] }];
    let request =
        AlterPartitionReassignmentsRequest { timeout_ms: REQUEST_TIMEOUT_MS, topics, ..Default::default() };
    let answer = client.call(Target::Any, 0, &request, |answer| {
        check(answer.error_code).and_then(|()| check(answer.responses[0].partitions[0].error_code))
    });
    answer.ok()
}

/// If the last replica in sync has lost its log, its broker does not start. The manual then asks for an unclean election.
pub(crate) fn replace_lost_leaders(world: &World) {
    let (cluster, mut client) = (&world.cluster, Client::new(&world.cluster));
    let Some(victim) = world.settings.victim.and_then(|id| cluster.broker(id)) else { return };
    let mut since = now();
    eventually(cluster, "the broker with the bad disk does not get ready", || {
        if cluster.brokers.iter().any(|broker| broker.id != victim.id && !broker.is_ready()) {
            since = now();
        } else if victim.is_ready() {
            return Ok(());
        } else if now() > since + REPAIR_TIME {
            tracing::info!("the operator asks for an unclean election");
            count("operator: unclean election");
            let request = ElectLeadersRequest {
                election_type: 1,
                topic_partitions: None,
                timeout_ms: REQUEST_TIMEOUT_MS,
            };
            let _ = client.call(Target::Any, 2, &request, |answer| check(answer.error_code));
        }
        Err(format!("broker {}", victim.id))
    });
}
