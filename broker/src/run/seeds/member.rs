//! A broker with data admits brokers without data, watches the seeds, and recovers from the loss of the other voters.

use std::cmp::Reverse;
use std::time::Duration;

use futures_util::future::join_all;

use super::survey::{
    Admission, Applicant, AskSeed, Data, InviteSeed, ONE_CLUSTER, Reply, SeedAnswer, Seeds, mismatch,
    other_cluster,
};
use crate::admin::{OwnProblems, Problem, list};
use crate::ids::BrokerId;
use crate::metadata::{Metadata, ProposeError, Rejection};
use crate::run::StartError;

/// The time between two surveys while this broker has no controller, and while it has one.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
const RECOVER: &str = "If most of them have lost their data, restore a backup, or start the broker that is left \
                       with `millstream up --recover` (cluster.recover.enable=true), which may lose the newest \
                       records";

pub(in crate::run) async fn answer(metadata: &Metadata, seeds: &Seeds, request: AskSeed) -> SeedAnswer {
    let id = metadata.image().cluster_id();
    let admission = match request.applicant.filter(|applicant| applicant.cluster_id == id) {
        Some(applicant) => Some(admit(metadata, seeds, &applicant).await),
        None => None,
    };
    let data = Data::Cluster { id, last_log_index: metadata.last_log_index() };
    SeedAnswer { member: metadata.hello().from, seeds: seeds.addresses.clone(), data, admission }
}

/// Checks that the applicant's id is free. If the applicant is a member that has lost its disk, removes that member
/// first: the applicant then joins as a new one, without a vote and outside of all ISRs.
async fn admit(metadata: &Metadata, seeds: &Seeds, applicant: &Applicant) -> Admission {
    let Applicant { id, address, .. } = applicant;
    // An outdated image may lack the member.
    let Ok(image) = metadata.current_image().await else {
        return Admission::Later(without_controller(metadata));
    };
    let Some(member) = image.member(*id) else {
        // Otherwise the applicant could become a voter in place of a seed.
        return match applicant.is_seed || is_formed(metadata, seeds) {
            true => Admission::Free,
            false => Admission::Later("the seeds have not all joined the new cluster yet".to_owned()),
        };
    };
    if member.address != *address {
        return Admission::Refused(format!(
            "node.id {id} belongs to the broker at {}: give this broker another id. If it replaces that broker, \
             run `millstream cluster remove {id} --replaced`, and start it again",
            member.address
        ));
    }
    if !applicant.is_at_address {
        return Admission::Later(format!(
            "node.id {id} belongs to the broker at {address}, and this broker does not answer there. If it \
             replaces that broker and the name stays wrong, run `millstream cluster remove {id} --replaced`"
        ));
    }
    match metadata.forget_member(*id).await {
        Ok(()) => {
            tracing::warn!(broker = %id, "a broker has lost its data: it joins again, and copies its replicas");
            Admission::Free
        }
        Err(ProposeError::Rejected(Rejection::LastInSync { partitions, .. })) => Admission::Blocked(format!(
            "broker {id} has lost its data, which had the only in-sync replica of {partitions} partition(s): \
             restore its data directory. If that is lost for good, `millstream cluster status` names the \
             partitions and the commands that give up their records; this broker then joins by itself"
        )),
        Err(ProposeError::Rejected(Rejection::BrokerAlive(_))) => {
            Admission::Later(format!("the controller has not fenced the earlier broker {id} yet"))
        }
        Err(error) => Admission::Later(error.to_string()),
    }
}

fn without_controller(metadata: &Metadata) -> String {
    match &metadata.voters()[..] {
        [] => format!("broker {} has not joined its cluster yet", metadata.node_id()),
        voters => format!(
            "the cluster has no controller: most of {} must run with their data. {RECOVER}",
            list("broker", "brokers", voters)
        ),
    }
}

/// Returns false while a new cluster lacks seeds. It serves no client until then, because topics would get too few
/// replicas, and one disk would have the only vote.
pub(in crate::run) fn is_formed(metadata: &Metadata, seeds: &Seeds) -> bool {
    let image = metadata.image();
    let has_seeds = match seeds.addresses.len() {
        // Two brokers have one voter.
        count @ ..3 => image.brokers().count() >= count,
        _ => metadata.has_several_voters(),
    };
    has_seeds || image.topic_count() > 0 || image.chosen_voters().is_some()
}

/// Refuses a broker that is alone in its cluster, if a seed has another one. Its operator would believe that it had
/// joined.
pub(in crate::run) async fn ensure_one_cluster(metadata: &Metadata, seeds: &Seeds) -> Result<(), StartError> {
    let image = metadata.image();
    if image.members().any(|member| member.id != metadata.node_id()) {
        return Ok(());
    }
    match other_cluster(&seeds.survey().await, image.cluster_id(), "this broker") {
        Some(why) => Err(StartError::Seeds(format!("{why}: {ONE_CLUSTER}"))),
        None => Ok(()),
    }
}

/// Gives the metadata the addresses of the seeds in its cluster, and reports seeds that don't fit. It never returns.
pub(in crate::run) async fn watch(
    metadata: Metadata,
    seeds: Seeds,
    problems: OwnProblems,
    may_recover: bool,
) {
    let mut logged = None;
    loop {
        let replies = seeds.survey().await;
        let cluster_id = metadata.image().cluster_id();
        let own = metadata.hello().from;
        let members =
            replies.iter().filter(|reply| reply.cluster() == Some(cluster_id) && !reply.is_from(own));
        metadata.set_seeds(members.map(|reply| reply.address.clone()).collect());
        invite_empty_seeds(&metadata, &seeds, &replies).await;
        let problem = other_cluster(&replies, cluster_id, "this broker")
            .map(|what| Problem { what, remedy: ONE_CLUSTER.to_owned() });
        problems.set("seeds", problem.clone());
        let mut line = problem.map(|Problem { what, remedy }| format!("{what}: {remedy}"));
        let has_controller = metadata.current_image().await.is_ok();
        if !has_controller {
            line = recover(&metadata, &seeds, may_recover).await.or(line).or_else(|| mismatch(&replies));
        }
        if let Some(line) = line.as_ref().filter(|_| line != logged) {
            tracing::error!("{line}");
        }
        logged = line;
        tokio::time::sleep(if has_controller { WATCH_INTERVAL } else { SEARCH_INTERVAL }).await;
    }
}

/// Gives the seeds the address of this broker, if none of them answers with a cluster.
async fn invite_empty_seeds(metadata: &Metadata, seeds: &Seeds, replies: &[Reply]) {
    let Some(address) = metadata.address_of(metadata.node_id()) else { return };
    if replies.iter().all(|reply| reply.cluster().is_none()) {
        let invitation = InviteSeed { cluster_id: metadata.image().cluster_id(), address };
        let empty = replies.iter().filter(|reply| reply.answer.is_ok());
        join_all(empty.map(|reply| seeds.invite(&reply.address, &invitation))).await;
    }
}

/// Makes this broker the only voter, if that is allowed and all other voters answer that they have no data. So the
/// old voters can't continue as a second cluster. Returns a line for the log if they have lost their data, and this
/// broker does not recover.
async fn recover(metadata: &Metadata, seeds: &Seeds, may_recover: bool) -> Option<String> {
    // This is read first: another broker that recovers meanwhile then has a longer log.
    let own_index = metadata.last_log_index();
    let image = metadata.image();
    let voters = metadata.voters();
    let is_other = |id: &BrokerId| *id != metadata.node_id();
    let lost: Vec<BrokerId> = voters.iter().copied().filter(is_other).collect();
    let answers = join_all(lost.iter().map(|id| data_of(metadata, seeds, *id))).await;
    if lost.is_empty() || !answers.iter().all(|data| matches!(data, Some(Data::Empty { .. }))) {
        return None;
    }
    let has_vote = lost.len() < voters.len();
    let whose = if has_vote { "the other voters" } else { "all voters" };
    let loss = format!("{whose} have lost their data ({})", list("broker", "brokers", &lost));
    if !may_recover {
        return Some(format!("{loss}, so the cluster has no controller. {RECOVER}"));
    }
    // A broker that has applied more than this one has can't follow it.
    let learners: Vec<BrokerId> =
        image.members().map(|member| member.id).filter(|id| is_other(id) && !voters.contains(id)).collect();
    for id in learners {
        match data_of(metadata, seeds, id).await {
            None => return Some(format!("{loss}: recovery waits until broker {id} answers")),
            // Only one learner may recover: the longest log wins, and then the lowest id.
            Some(Data::Cluster { last_log_index, .. })
                if !has_vote && (last_log_index, Reverse(id)) > (own_index, Reverse(metadata.node_id())) =>
            {
                return Some(format!(
                    "{loss}, and broker {id} has newer metadata than this one, or the same and a lower id: start \
                     broker {id} with `millstream up --recover`"
                ));
            }
            Some(Data::Cluster { last_log_index, .. }) if last_log_index > own_index => {
                return Some(format!(
                    "{loss}, and broker {id} has newer metadata than this one: start broker {id} with an empty \
                     data directory to recover without it"
                ));
            }
            Some(_) => {}
        }
    }
    tracing::warn!("{loss}: recovering with the metadata and the records of this broker");
    let recovered = metadata.become_only_voter(lost[0]).await;
    recovered.err().map(|why| format!("can't recover yet: {why}"))
}

/// Asks a member for its data. Returns `None` if it does not answer at its address.
async fn data_of(metadata: &Metadata, seeds: &Seeds, id: BrokerId) -> Option<Data> {
    let address = metadata.address_of(id)?;
    let answer = seeds.ask(&address, None).await.answer.ok()?;
    (answer.member.id == id).then_some(answer.data)
}
