//! Tests which problems are reported for a cluster.

use uuid::Uuid;

use super::*;
use crate::ids::{ClusterId, PartitionIndex, TopicId, TopicName};
use crate::metadata::{BrokerEpoch, Command, ConfigResource};

const DISK: Uuid = Uuid::from_u128(1);

fn broker(id: i32) -> [Command; 2] {
    let (broker_id, host, address) = (BrokerId(id), "h".to_owned(), "h:1".to_owned());
    [
        Command::PutMember { broker_id, incarnation: DISK, address },
        Command::RegisterBroker { broker_id, host, port: 9092, rack: None },
    ]
}

fn away(id: i32) -> Command {
    Command::FenceBrokers { brokers: vec![(BrokerId(id), BrokerEpoch(i64::from(id) - 1))] }
}

fn health(replicas: &[&[i32]], more: &[Command], has_controller: bool) -> ClusterHealth {
    health_by(2, replicas, more, has_controller)
}

/// Brokers 1 to 3, and topic `a` with min.insync.replicas=2 on `replicas`.
fn health_by(
    default_replication_factor: i16,
    replicas: &[&[i32]],
    more: &[Command],
    has_controller: bool,
) -> ClusterHealth {
    let ids = |ids: &&[i32]| ids.iter().copied().map(BrokerId).collect();
    let create = Command::CreateTopic {
        name: TopicName::new("a").unwrap(),
        topic_id: TopicId(Uuid::from_u128(1)),
        replicas: replicas.iter().map(ids).collect(),
        configs: [("min.insync.replicas".to_owned(), "2".to_owned())].into(),
    };
    let mut image = MetadataImage::of_cluster(ClusterId(Uuid::from_u128(1)));
    let commands = (1..=3).flat_map(broker).chain([create]).chain(more.iter().cloned());
    for command in commands {
        image = image.after(&command).unwrap().0;
    }
    let seen = Observations {
        controller: has_controller.then_some(BrokerId(1)),
        voters: [1, 2, 3].map(BrokerId).into(),
        unreachable: if has_controller { BTreeSet::new() } else { [BrokerId(2), BrokerId(3)].into() },
        unwritable: BTreeMap::new(),
    };
    let mut config = BrokerConfig::default();
    config.default_replication_factor = default_replication_factor;
    cluster_health(&image, &seen, &config, ManagedTopics::default())
}

#[track_caller]
fn check(health: &ClusterHealth, expected: &[&str]) {
    let found: Vec<&str> = health.problems.iter().map(|problem| problem.what.as_str()).collect();
    assert_eq!(found, expected);
}

#[test]
fn a_healthy_cluster_has_no_problems() {
    let healthy = health(&[&[1, 2], &[2, 3], &[3, 1]], &[], true);
    check(&healthy, &[]);
    assert!(healthy.brokers.iter().all(|broker| (broker.replicas, broker.leads) == (2, 1)));
    assert_eq!(healthy.controller, Some(1));
}

#[test]
fn a_stopped_broker_is_reported_with_its_effects_and_a_remedy() {
    let one = health(&[&[1, 2], &[2, 3], &[3, 1]], &[away(3)], true);
    check(
        &one,
        &[
            "2 partitions (a:1, a:2) have fewer replicas in sync than min.insync.replicas: producers with acks=all are refused",
            "broker 3 is away: it does not run, or can't be reached",
        ],
    );
    let replace = "`millstream cluster remove 3 --replaced` and start a new broker with an empty data directory, `--node-id 3 --join h:1`";
    assert!(one.problems[1].remedy.contains(replace), "{:?}", one.problems[1]);
    let two = health(&[&[2, 3], &[3, 1]], &[away(2), away(3)], false);
    assert_eq!(two.controller, None);
    assert!(two.problems[0].what.starts_with("there is no controller"), "{:?}", two.problems[0]);
    assert!(two.problems[0].what.contains("brokers 1, 2 and 3 vote on"), "{:?}", two.problems[0]);
    assert_eq!(two.problems[0].remedy, "start brokers 2 and 3, which can't be reached");
    assert_eq!(
        two.problems[1].what,
        "1 partition (a:0) has no leader and can't be read or written: broker 3 alone has all their records"
    );
    assert!(two.problems[1].remedy.starts_with("start broker 3; only if"), "{:?}", two.problems[1]);
}

/// Regression: in a secured cluster, the remedy for a lost disk was `--join HOST:PORT`, which such a cluster refuses,
/// because the remedy did not depend on security. Now it names `--secure` and the token.
#[test]
fn the_replacement_of_a_broker_of_a_secured_cluster_needs_a_token() {
    let authority = Command::PutDocument {
        kind: "authority".to_owned(),
        name: "1".to_owned(),
        bytes: Vec::new(),
        expected_version: None,
    };
    let secured = health(&[&[1, 2], &[2, 3], &[3, 1]], &[authority, away(3)], true);
    let remedy = &secured.problems[1].remedy;
    assert!(
        remedy.contains("`--secure --node-id 3 --join TOKEN`, and a token of `millstream cluster invite`"),
        "{remedy}"
    );
    assert!(!remedy.contains("--join h:1"), "{remedy}");
}

/// Regression: the remedies formed a circle: start the broker; elect another leader; no replica can lead; start the
/// broker.
#[test]
fn a_lost_disk_with_the_only_replica_has_a_remedy() {
    let lost = health(&[&[3]], &[away(3)], true);
    let remedy = &lost.problems[0].remedy;
    let begin = "`millstream cluster move a:0 --to 1 --no-wait` and `millstream cluster elect --unclean a:0`";
    assert!(remedy.contains(begin), "{remedy}");
}

#[test]
fn a_broker_that_joined_and_never_registered_is_reported() {
    let member = |id| broker(id).into_iter().next().unwrap();
    let found = health(&[&[1, 2], &[2, 3], &[3, 1]], &[member(4)], true);
    check(&found, &["broker 4 has joined, and does not serve yet"]);
    assert!(found.problems[0].remedy.contains("can't reach it at h:1"), "{:?}", found.problems[0]);
}

#[test]
fn replicas_of_removed_brokers_and_unused_throttles_are_reported() {
    let key = "leader.replication.throttled.rate".to_owned();
    let changes = [(key, Some("5".to_owned()))].into();
    let throttle = Command::ConfigChange { resource: ConfigResource::Broker(None), changes };
    let forgotten = Command::RemoveMember { broker_id: BrokerId(2) };
    let found = health(&[&[1, 2], &[1, 2]], &[throttle, away(2), forgotten], true);
    assert_eq!(found.throttle, Some(5));
    check(
        &found,
        &[
            "2 partitions (a:0, a:1) have fewer replicas in sync than min.insync.replicas: producers with acks=all are refused",
            "broker 2 is not part of the cluster any more, and 2 replicas are still assigned to it",
            "replication is throttled, and nothing moves: a broker that comes back may be slow to catch up",
            "broker 3 has no replicas",
        ],
    );
}

/// Regression: no problem was reported while a broker refused every record for an hour.
#[test]
fn a_disk_that_refuses_records_is_reported() {
    let mut health = health(&[&[1, 2], &[2, 3], &[3, 1]], &[], true);
    let dir = |path: &str, error: Option<&str>| UnwritableLogDir {
        path: path.to_owned(),
        free_bytes: 12 << 20,
        error: error.map(str::to_owned),
    };
    health.brokers[1].unwritable_log_dirs = vec![dir("/a", None), dir("/b", Some("sync: no such device"))];
    health.problems = problems(&health, RemedyFacts::default());
    check(
        &health,
        &[
            "broker 2 refuses records: the disk of log dir /a is full (12 MiB are left)",
            "broker 2 refuses records: log dir /b has failed (sync: no such device)",
        ],
    );
    assert!(health.problems[0].remedy.starts_with("delete topics or records"));
}

/// Regression: no problem was reported for topics that were created on a single broker, and kept one replica for ever.
#[test]
fn topics_with_fewer_replicas_than_new_ones_are_reported_with_a_remedy() {
    let remedy = |replicas: &[&[i32]], more: &[Command]| {
        let mut health = health_by(-1, replicas, more, true);
        let problem = health.problems.pop().expect("there are too few replicas");
        (problem.what, problem.remedy)
    };
    let create = |name: &str, id: u128, replicas: &[i32]| Command::CreateTopic {
        name: TopicName::new(name).unwrap(),
        topic_id: TopicId(Uuid::from_u128(id)),
        replicas: vec![replicas.iter().copied().map(BrokerId).collect()],
        configs: BTreeMap::new(),
    };
    let grows_by_itself = create("__consumer_offsets", 2, &[1]);
    let (what, helps) = remedy(&[&[1, 2, 3], &[2, 3]], &[grows_by_itself]);
    assert_eq!(
        what,
        "1 topic (a) has fewer than the 3 replicas that new ones get, and may be lost with a broker"
    );
    assert_eq!(helps, "`millstream cluster move --replicas 3` copies them to more brokers");
    // A topic with more replicas keeps them, so the remedy names the other topics.
    let more = [broker(4).to_vec(), vec![create("b", 2, &[1, 2, 3, 4])]].concat();
    let (_, helps) = remedy(&[&[1, 2]], &more);
    assert_eq!(helps, "`millstream cluster move a --replicas 3` copies them to more brokers");
    let moves = Command::ReassignPartition {
        topic_id: TopicId(Uuid::from_u128(1)),
        partition: PartitionIndex(0),
        replicas: Some([1, 2, 3].map(BrokerId).into()),
    };
    check(&health_by(-1, &[&[1, 2]], &[moves], true), &[]);
}

#[test]
fn a_warning_says_when_only_one_broker_has_the_authority() {
    let warnings = |signers: &[&str]| {
        let publish = |id: &&str| Command::PutDocument {
            kind: "authority".to_owned(),
            name: (*id).to_owned(),
            bytes: b"{}".to_vec(),
            expected_version: None,
        };
        let health = health(&[&[1, 2, 3]], &signers.iter().map(publish).collect::<Vec<_>>(), true);
        check(&health, &[]);
        health.warnings
    };
    assert!(warnings(&[]).is_empty() && warnings(&["1", "3"]).is_empty());
    // Broker 7 has left the cluster.
    let found = warnings(&["1", "7"]);
    assert!(found[0].what.starts_with("only broker 1 has the key of the authority"), "{found:?}");
    assert!(found[0].remedy.contains("ssl.authority.location=authority.pem"), "{found:?}");
}
