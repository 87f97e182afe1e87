//! Decides from the answers of the seeds how a broker without data continues. This code has no I/O.

use super::survey::{Data, ONE_CLUSTER, Reply, SeedAnswer, mismatch, other_cluster};
use crate::ids::ClusterId;
use crate::peer::Member;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Found,
    /// Asks the brokers at these addresses for admission.
    Apply {
        cluster_id: ClusterId,
        members: Vec<String>,
    },
    Wait(Obstacle),
    Refuse(String),
}

/// The reason why a broker waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// It passes when other brokers have started.
    Passing(String),
    /// An operator has to remove it. The broker keeps asking, because the mistake may be that of another broker.
    Mistake(String),
}

/// `replies` has one reply for each of `seeds`, and may end with that of another broker that has a cluster.
pub(super) fn decide(own: Member, seeds: &[String], replies: &[Reply]) -> Decision {
    let answers: Vec<(&str, &SeedAnswer)> = replies
        .iter()
        .filter_map(|reply| Some((reply.address.as_str(), reply.answer.as_ref().ok()?)))
        .collect();
    if let Some((address, cluster_id)) =
        replies.iter().find_map(|reply| Some((&reply.address, reply.cluster()?)))
    {
        return match other_cluster(replies, cluster_id, address) {
            Some(why) => Decision::Refuse(format!("{why}: {ONE_CLUSTER}")),
            None => apply(cluster_id, seeds, &answers),
        };
    }
    let silent: Vec<_> = replies.iter().filter_map(|reply| reply.answer.as_ref().err()).collect();
    if let Some(mistake) = mismatch(replies).or_else(|| mistake_of_empty_seeds(seeds, &answers)) {
        return Decision::Wait(Obstacle::Mistake(mistake));
    }
    if !silent.is_empty() {
        let reasons: Vec<&str> = silent.iter().map(|silent| silent.why.as_str()).collect();
        return Decision::Wait(Obstacle::Passing(format!(
            "no seed with a cluster answers, and a new cluster needs all seeds: {}",
            reasons.join("; ")
        )));
    }
    if let Some(why) = stranger(own, seeds, &answers) {
        return Decision::Wait(Obstacle::Passing(why));
    }
    // The founder is chosen by its id, because a name may still resolve to the address of another seed.
    match answers.iter().min_by_key(|(_, answer)| answer.member.id) {
        Some((address, founder)) if founder.member != own => {
            Decision::Wait(Obstacle::Passing(format!("the seed {address} has not founded the cluster yet")))
        }
        _ => Decision::Found,
    }
}

/// Describes a seed whose name leads to a broker that is no seed, so the seed itself may have data. Only a list of the
/// brokers' own addresses shows that.
fn stranger(own: Member, seeds: &[String], answers: &[(&str, &SeedAnswer)]) -> Option<String> {
    let addresses = answers.iter().filter_map(|(seed, answer)| match &answer.data {
        Data::Empty { address, .. } => Some((seed, answer.member, address)),
        Data::Cluster { .. } => None,
    });
    addresses.clone().find(|(_, member, address)| *member == own && seeds.contains(address))?;
    let (seed, _, address) = addresses.clone().find(|(_, _, address)| !seeds.contains(address))?;
    Some(format!(
        "the seed {seed} leads to the broker {address}, which is not a seed. If this lasts, write each seed in \
         cluster.seeds with the name that it advertises"
    ))
}

/// A list of seeds may change while the cluster runs, so it is enough that the lists have a seed in common. Without
/// one, a name has probably resolved to a broker of another cluster.
fn apply(cluster_id: ClusterId, seeds: &[String], answers: &[(&str, &SeedAnswer)]) -> Decision {
    let members = answers.iter().filter(|(_, answer)| matches!(answer.data, Data::Cluster { .. }));
    let (known, strangers): (Vec<_>, Vec<_>) = members.partition(|(_, answer)| {
        answer.seeds.is_empty() || answer.seeds.iter().any(|seed| seeds.contains(seed))
    });
    match strangers.first() {
        Some(&&(address, answer)) if known.is_empty() => {
            Decision::Wait(Obstacle::Mistake(other_list(seeds, address, answer)))
        }
        _ => {
            let members = known.iter().map(|(address, _)| (*address).to_owned()).collect();
            Decision::Apply { cluster_id, members }
        }
    }
}

/// Returns the reason why these seeds, which have no metadata, must not found a cluster.
fn mistake_of_empty_seeds(seeds: &[String], answers: &[(&str, &SeedAnswer)]) -> Option<String> {
    answers.iter().enumerate().find_map(|(index, (address, answer))| {
        if answer.seeds != seeds {
            return Some(other_list(seeds, address, answer));
        }
        if let Data::Empty { older_cluster: Some(evidence), .. } = &answer.data {
            return Some(format!("the seed {address} has no metadata, but {evidence}"));
        }
        let id = answer.member.id;
        let (twin, other) = answers[..index].iter().find(|(_, other)| other.member.id == id)?;
        Some(match other.member == answer.member {
            true => format!("the seeds {twin} and {address} are the same broker: name each seed once"),
            false => {
                format!("the seeds {twin} and {address} both have node.id {id}: give each broker its own id")
            }
        })
    })
}

fn other_list(seeds: &[String], address: &str, answer: &SeedAnswer) -> String {
    format!(
        "the lists of seeds differ: {address} has {}, and this broker has {}. Give all brokers the same \
         cluster.seeds",
        answer.seeds.join(","),
        seeds.join(",")
    )
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::survey::NoAnswer;
    use super::*;
    use crate::ids::BrokerId;

    const SEEDS: [&str; 3] = ["a:1", "b:1", "c:1"];

    type Answer = Result<SeedAnswer, NoAnswer>;

    fn member(id: i32) -> Member {
        Member { id: BrokerId(id), incarnation: Uuid::from_u128(id.unsigned_abs().into()) }
    }

    fn seeds() -> Vec<String> {
        SEEDS.map(str::to_owned).to_vec()
    }

    fn empty(id: i32) -> SeedAnswer {
        let data = Data::Empty { older_cluster: None, address: String::new() };
        SeedAnswer { member: member(id), seeds: seeds(), data, admission: None }
    }

    fn of_cluster(id: i32, cluster: u128) -> SeedAnswer {
        let data = Data::Cluster { id: ClusterId(Uuid::from_u128(cluster)), last_log_index: 9 };
        SeedAnswer { data, ..empty(id) }
    }

    fn down() -> Answer {
        Err(NoAnswer { why: "it is down".to_owned(), is_mismatch: false })
    }

    /// Checks that the decision of broker `own`, in its debug form, contains `expected`.
    #[track_caller]
    fn check(own: i32, answers: [Answer; 3], expected: &str) {
        let replies = seeds().into_iter().zip(answers).map(|(address, answer)| Reply { address, answer });
        let decision = format!("{:?}", decide(member(own), &seeds(), &replies.collect::<Vec<_>>()));
        assert!(decision.contains(expected), "{decision}");
    }

    #[test]
    fn only_the_lowest_id_founds_and_only_if_all_seeds_are_empty() {
        let all_empty = || [Ok(empty(5)), Ok(empty(3)), Ok(empty(4))];
        check(3, all_empty(), "Found");
        check(4, all_empty(), "b:1 has not founded");
        // This broker is no seed.
        check(0, all_empty(), "b:1 has not founded");
        check(1, [Ok(empty(1)), Ok(empty(2)), down()], "Passing");
        check(1, [Ok(empty(1)), down(), Ok(of_cluster(3, 7))], r#"members: ["c:1"]"#);
    }

    #[test]
    fn a_broker_that_is_no_seed_does_not_answer_for_one() {
        let at = |id: i32, address: &str| {
            Ok(SeedAnswer {
                data: Data::Empty { older_cluster: None, address: address.to_owned() },
                ..empty(id)
            })
        };
        check(1, [at(3, "d:1"), at(1, "b:1"), at(2, "c:1")], "a:1 leads to the broker d:1");
        check(1, [at(3, "a:1"), at(1, "b:1"), at(2, "c:1")], "Found");
    }

    #[test]
    fn mistakes_are_named() {
        let with = |last: SeedAnswer| [Ok(empty(1)), Ok(empty(2)), Ok(last)];
        let elsewhere = vec!["d:1".to_owned()];
        check(1, with(SeedAnswer { seeds: elsewhere.clone(), ..empty(3) }), "lists of seeds differ");
        check(1, with(SeedAnswer { seeds: elsewhere, ..of_cluster(3, 7) }), "lists of seeds differ");
        check(1, with(empty(2)), "are the same broker");
        let twin = Member { incarnation: Uuid::nil(), ..member(2) };
        check(1, with(SeedAnswer { member: twin, ..empty(2) }), "both have node.id 2");
        let data = Data::Empty { older_cluster: Some("it has records".to_owned()), address: String::new() };
        check(1, with(SeedAnswer { data, ..empty(3) }), "c:1 has no metadata, but it has records");
        check(1, [Ok(empty(1)), Ok(of_cluster(2, 7)), Ok(of_cluster(3, 8))], "Refuse");
    }
}
