//! Describes the problems of a cluster, each with its remedy.

use millstream_api::error::ClusterProblem;

use super::{
    ALIVE, Affected, BrokerHealth, ClusterHealth, FENCED, FewReplicas, PartitionHealth, UNREGISTERED,
    UnwritableLogDir,
};
use crate::ids::BrokerId;

/// Most names in a sentence.
const NAMES_MAX: usize = 3;

/// Facts that decide on remedies, and that the health does not show.
#[derive(Clone, Copy, Default)]
pub(super) struct RemedyFacts {
    pub(super) has_chosen_voters: bool,
    /// A new broker needs a token.
    pub(super) needs_token: bool,
    /// A topic has more replicas than a new one gets, and keeps them.
    pub(super) others_have_more: bool,
}

/// Returns the problems, the worst first.
pub(super) fn problems(health: &ClusterHealth, facts: RemedyFacts) -> Vec<ClusterProblem> {
    let mut found = Vec::new();
    add_outages(health, &mut found);
    add_unwritable_disks(health, &mut found);
    add_missing_replicas(health, facts, &mut found);
    add_suggestions(health, facts, &mut found);
    found
}

/// Returns the warnings. `signers` are the brokers that have the authority's key.
pub(super) fn warnings(health: &ClusterHealth, signers: &[BrokerId]) -> Vec<ClusterProblem> {
    let [BrokerId(only)] = signers else { return Vec::new() };
    let Some(other) = health.brokers.iter().map(|broker| broker.id).find(|id| id != only) else {
        return Vec::new();
    };
    vec![ClusterProblem {
        what: format!(
            "only broker {only} has the key of the authority: without it, no broker can join or renew its certificate"
        ),
        remedy: format!(
            "copy security/authority.pem from the data directory of broker {only} to that of a second broker, such as \
             {other}, with mode 600; add the line `ssl.authority.location=authority.pem` to its \
             security/broker.properties; and restart it"
        ),
    }]
}

/// Adds the problems for which clients or administrators get errors.
fn add_outages(health: &ClusterHealth, found: &mut Vec<ClusterProblem>) {
    let mut add = |what: String, remedy: String| found.push(ClusterProblem { what, remedy });
    let fenced = ids(health, |broker| broker.state == FENCED);
    let voters = ids(health, |broker| broker.is_voter);
    if health.controller.is_none() {
        add(
            format!(
                "there is no controller: topics can't be changed, and no other broker takes over from one \
                 that fails; {} on the metadata, and most of them must run",
                brokers(&voters, "votes", "vote")
            ),
            match voters.iter().filter(|id| fenced.contains(id)).copied().collect::<Vec<_>>() {
                away if away.is_empty() => {
                    "wait some seconds for an election; if there is none, the logs of these brokers say why"
                        .to_owned()
                }
                away => format!("start {}, which can't be reached", list("broker", "brokers", &away)),
            },
        );
    }
    if health.without_leader.count > 0 {
        let needed = last_in_sync(&health.without_leader);
        add(
            format!(
                "{} no leader and can't be read or written: {} all their records",
                partitions(&health.without_leader, "has", "have"),
                brokers(&needed, "alone has", "alone have")
            ),
            format!(
                "start {}; only if a disk is lost for good, {}",
                list("broker", "brokers", &needed),
                last_resort(health)
            ),
        );
    }
    if health.under_min_in_sync.count > 0 {
        add(
            format!(
                "{} fewer replicas in sync than min.insync.replicas: producers with acks=all are refused",
                partitions(&health.under_min_in_sync, "has", "have")
            ),
            "start the brokers that are down, or wait until replicas have caught up".to_owned(),
        );
    }
}

/// Adds the disks that are full or have failed. If other brokers have replicas, they lead the partitions.
fn add_unwritable_disks(health: &ClusterHealth, found: &mut Vec<ClusterProblem>) {
    for BrokerHealth { id, unwritable_log_dirs, .. } in &health.brokers {
        let (failed, full): (Vec<_>, Vec<_>) =
            unwritable_log_dirs.iter().partition(|dir| dir.error.is_some());
        let described =
            |dirs: &[&UnwritableLogDir]| dirs.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        if !full.is_empty() {
            found.push(ClusterProblem {
                what: format!("broker {id} refuses records: {}", described(&full)),
                remedy: "delete topics or records, lower retention.ms or retention.bytes, or enlarge the disk: with room for \
                         records, the broker takes them again by itself"
                    .to_owned(),
            });
        }
        if !failed.is_empty() {
            found.push(ClusterProblem {
                what: format!("broker {id} refuses records: {}", described(&failed)),
                remedy: format!(
                    "check the disk, and restart broker {id}: it reads the disk again, and copies lost \
                     records from other brokers"
                ),
            });
        }
    }
}

/// Returns the remedy for a partition whose last records are lost with a disk.
fn last_resort(health: &ClusterHealth) -> String {
    let alive = ids(health, |broker| broker.state == ALIVE);
    let has_other = |partition: &&PartitionHealth| partition.replicas.iter().any(|id| alive.contains(id));
    let (others, none): (Vec<_>, Vec<_>) = health.without_leader.partitions.iter().partition(has_other);
    let mut ways = Vec::new();
    if !others.is_empty() {
        let elect = "`millstream cluster elect --unclean TOPIC:PARTITION` lets another replica lead, and \
            the records that this replica lacks are lost";
        ways.push(elect.to_owned());
    }
    if let (Some(PartitionHealth { topic, partition, .. }), Some(broker)) = (none.first(), alive.first()) {
        ways.push(format!(
            "{topic}:{partition} has no other replica: delete the topic, or restart it empty with \
             `millstream cluster move \
             {topic}:{partition} --to {broker} --no-wait` and `millstream cluster elect --unclean {topic}:{partition}`"
        ));
    }
    ways.join("; ")
}

/// Adds the problems of a cluster that works, but has fewer replicas than it should have.
fn add_missing_replicas(health: &ClusterHealth, facts: RemedyFacts, found: &mut Vec<ClusterProblem>) {
    let mut add = |what: String, remedy: String| found.push(ClusterProblem { what, remedy });
    let fenced = ids(health, |broker| broker.state == FENCED);
    for id in &fenced {
        add(
            format!("broker {id} is away: it does not run, or can't be reached"),
            format!(
                "start it, and it catches up by itself; if its disk is lost, run `millstream cluster remove {id} --replaced` and {}; if \
                 no broker will replace it, `millstream cluster move --from {id}` gives its replicas to \
                 others, and `millstream cluster remove {id}` forgets it",
                replacement(health, facts, *id)
            ),
        );
    }
    for BrokerHealth { id, inter_broker, .. } in health.brokers.iter().filter(|broker| is_joining(broker)) {
        add(
            format!("broker {id} has joined, and does not serve yet"),
            format!(
                "wait until it has opened its log dirs; if it stays so, the others can't reach it at {}: start it with \
                 `--inter-broker HOST:PORT`, an address of its machine",
                inter_broker.as_deref().unwrap_or_default()
            ),
        );
    }
    for broker in health.brokers.iter().filter(|broker| is_forgotten(broker)) {
        let BrokerHealth { id, replicas, .. } = broker;
        add(
            format!(
                "broker {id} is not part of the cluster any more, and {replicas} replicas are still assigned to it"
            ),
            format!(
                "{}, or give them to others with `millstream cluster move --from {id}`",
                replacement(health, facts, *id)
            ),
        );
    }
    let behind = behind(health);
    if !behind.is_empty() {
        add(
            format!("{} behind with some replicas", brokers(&behind, "is", "are")),
            "wait: they are catching up; if they don't, their logs say why".to_owned(),
        );
    }
}

/// Returns how to start a new broker with the id of one that is gone.
fn replacement(health: &ClusterHealth, facts: RemedyFacts, id: i32) -> String {
    if facts.needs_token {
        return format!(
            "start a new broker with an empty data directory, `--secure --node-id {id} --join TOKEN`, and a token of \
             `millstream cluster invite`"
        );
    }
    let mut alive = health.brokers.iter().filter(|broker| broker.state == ALIVE);
    let address = alive.find_map(|broker| broker.inter_broker.as_deref()).unwrap_or("HOST:PORT");
    format!("start a new broker with an empty data directory, `--node-id {id} --join {address}`")
}

fn add_suggestions(health: &ClusterHealth, facts: RemedyFacts, found: &mut Vec<ClusterProblem>) {
    let mut add = |what: String, remedy: String| found.push(ClusterProblem { what, remedy });
    let voters = ids(health, |broker| broker.is_voter);
    let alive = ids(health, |broker| broker.state == ALIVE).len();
    if facts.has_chosen_voters && voters.len() < 3 && alive >= 3 {
        add(
            format!(
                "{} on the metadata, as was chosen when there were fewer brokers: if one stops, there is no controller",
                brokers(&voters, "alone votes", "alone vote")
            ),
            "`millstream cluster controllers --automatic` lets three vote".to_owned(),
        );
    } else if voters.len() == 2 {
        add(
            format!(
                "{} on the metadata: if either stops, there is no controller",
                brokers(&voters, "votes", "vote")
            ),
            format!("add a broker, or let one decide alone: `millstream cluster controllers {}`", voters[0]),
        );
    }
    if health.throttle.is_some() && health.moving.count == 0 {
        add(
            "replication is throttled, and nothing moves: a broker that comes back may be slow to catch up"
                .to_owned(),
            "`millstream cluster move` without arguments lifts the throttle".to_owned(),
        );
    }
    let few = &health.few_replicas;
    if few.count > 0 {
        let FewReplicas { wanted, topics, .. } = few;
        let which = match facts.others_have_more {
            true => topics.iter().map(|topic| format!("{topic} ")).collect(),
            false => String::new(),
        };
        add(
            format!(
                "{} fewer than the {wanted} replicas that new ones get, and may be lost with a broker",
                counted(few.count, topics.iter(), ["topic", "has"], ["topics", "have"])
            ),
            format!("`millstream cluster move {which}--replicas {wanted}` copies them to more brokers"),
        );
    }
    let most = health.brokers.iter().map(|broker| broker.replicas).max().unwrap_or_default();
    let idle = ids(health, |broker| broker.state == ALIVE && broker.replicas == 0);
    if !idle.is_empty() && most > 1 {
        add(
            format!("{} no replicas", brokers(&idle, "has", "have")),
            "`millstream cluster move --balance` spreads them over all brokers".to_owned(),
        );
    }
}

fn ids(health: &ClusterHealth, which: impl Fn(&BrokerHealth) -> bool) -> Vec<i32> {
    health.brokers.iter().filter(|broker| which(broker)).map(|broker| broker.id).collect()
}

/// True if the broker was admitted to the cluster, and has not registered since then.
fn is_joining(broker: &BrokerHealth) -> bool {
    broker.state == UNREGISTERED && broker.inter_broker.is_some()
}

fn is_forgotten(broker: &BrokerHealth) -> bool {
    broker.state == UNREGISTERED && broker.inter_broker.is_none() && broker.replicas > 0
}

/// Returns the brokers that are alive, and not in sync where they should be.
fn behind(health: &ClusterHealth) -> Vec<i32> {
    let lacks = |id: i32| {
        let mut partitions = health.under_replicated.partitions.iter();
        partitions.any(|partition| {
            let comes = partition.to.as_ref().is_some_and(|to| to.contains(&id));
            partition.leader.is_some()
                && !comes
                && partition.replicas.contains(&id)
                && !partition.in_sync.contains(&id)
        })
    };
    ids(health, |broker| broker.state == ALIVE && lacks(broker.id))
}

fn last_in_sync(affected: &Affected) -> Vec<i32> {
    let mut ids: Vec<i32> =
        affected.partitions.iter().flat_map(|partition| partition.in_sync.clone()).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// "broker 1 votes", "brokers 1, 2 and 3 vote".
fn brokers(ids: &[i32], one: &str, several: &str) -> String {
    format!("{} {}", list("broker", "brokers", ids), if ids.len() == 1 { one } else { several })
}

/// "broker 1", "brokers 1, 2 and 3".
pub(crate) fn list(one: &str, several: &str, ids: &[impl ToString]) -> String {
    let names: Vec<String> = ids.iter().map(ToString::to_string).collect();
    match names.split_last() {
        None => format!("no {one}"),
        Some((last, [])) => format!("{one} {last}"),
        Some((last, others)) => format!("{several} {} and {last}", others.join(", ")),
    }
}

/// "1 partition (a:0) has", "7 partitions (a:0, a:1, a:2, ...) have".
fn partitions(affected: &Affected, one: &str, several: &str) -> String {
    let names =
        affected.partitions.iter().map(|partition| format!("{}:{}", partition.topic, partition.partition));
    counted(affected.count, names, ["partition", one], ["partitions", several])
}

fn counted(
    count: usize,
    names: impl Iterator<Item = impl ToString>,
    one: [&str; 2],
    several: [&str; 2],
) -> String {
    let mut names: Vec<String> = names.take(NAMES_MAX).map(|name| name.to_string()).collect();
    if count > names.len() {
        names.push("...".to_owned());
    }
    let [noun, verb] = if count == 1 { one } else { several };
    format!("{count} {noun} ({}) {verb}", names.join(", "))
}
