//! Finds the groups of a cluster, with their members.
//!
//! librdkafka's list of groups works with brokers of any age, but calls all groups dead that are not classic. Only
//! those are described again, with Millstream's own client.

use std::collections::BTreeMap;

use millstream_base::gather::Gather as _;
use millstream_client::{GroupDescription, Target};
use millstream_wire::ErrorCode;
use rdkafka::error::RDKafkaErrorCode;

use super::connection::{Connection, Requests};
use super::queries::{Cluster, retrying};
use crate::terminal::failure::Failure;

/// Most groups in one request, so that its answer comes in time.
const GROUPS_PER_REQUEST_MAX: usize = 200;

/// Returns all groups sorted by name, or only the one with this name. The members of a group with a `refusal` are not
/// known.
pub(crate) fn groups(
    connection: &Connection,
    cluster: &Cluster,
    only: Option<&str>,
) -> Result<Vec<GroupDescription>, Failure> {
    let listed = cluster.classic_groups(only)?.into_iter();
    let mut groups: BTreeMap<_, _> = listed.map(|group| (group.name.clone(), group)).gather();
    if groups.values().any(GroupDescription::is_dead) {
        let requests = connection.requests()?;
        retrying(|| describe_dead(&requests, &mut groups))?;
    }
    Ok(groups.into_values().filter(|group| !group.is_dead()).collect())
}

/// Returns the group; none if it does not exist.
pub(crate) fn find_group(
    connection: &Connection,
    cluster: &Cluster,
    name: &str,
) -> Result<Option<GroupDescription>, Failure> {
    let found = groups(connection, cluster, Some(name))?.into_iter().find(|group| group.name == name);
    let Some(group) = found else { return Ok(None) };
    let reason = match group.refusal {
        None => return Ok(Some(group)),
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            "it reads topics that this user may not describe: let an administrator allow it with `millstream acl add`"
        }
        Some(ErrorCode::UNSUPPORTED_VERSION) => {
            &format!("it is a {} group: use Kafka's kafka-{0}-groups.sh", group.group_type)
        }
        Some(code) => code.message(),
    };
    Err(Failure::client(format!("describe group {name}"), reason))
}

/// Replaces the dead groups that their coordinators know by another type. A group stays dead if it was deleted
/// meanwhile.
fn describe_dead(
    requests: &Requests<'_>,
    groups: &mut BTreeMap<String, GroupDescription>,
) -> Result<(), Failure> {
    let brokers = requests.wait(Target::Any, requests.cluster.brokers())?;
    let mut is_complete = brokers.is_some();
    for broker in brokers.unwrap_or_default() {
        is_complete &= describe_dead_at(requests, broker, groups)?;
    }
    if is_complete || !groups.values().any(GroupDescription::is_dead) {
        return Ok(());
    }
    let action = "describe the groups".to_owned();
    Err(Failure::Kafka { action, code: RDKafkaErrorCode::CoordinatorNotAvailable })
}

/// Returns false if the broker has to be asked again.
fn describe_dead_at(
    requests: &Requests<'_>,
    broker: i32,
    groups: &mut BTreeMap<String, GroupDescription>,
) -> Result<bool, Failure> {
    let to = Target::Broker(broker);
    let Some(Ok(mut listed)) = requests.wait(to, requests.cluster.list_groups(broker))? else {
        return Ok(false);
    };
    listed.retain(|listing| groups.get(&listing.name).is_some_and(GroupDescription::is_dead));
    let mut is_complete = true;
    for listed in listed.chunks(GROUPS_PER_REQUEST_MAX) {
        let names: Vec<String> = listed.iter().map(|listing| listing.name.clone()).collect();
        let Some(described) = requests.wait(to, requests.cluster.describe_groups(broker, &names))? else {
            return Ok(false);
        };
        for mut group in described {
            let Some(listing) = listed.iter().find(|listing| listing.name == group.name) else { continue };
            if group.refusal.is_some_and(|code| code.is_retriable()) {
                is_complete = false;
                continue;
            }
            if matches!(&*listing.group_type, "share" | "streams") {
                group.refusal = Some(ErrorCode::UNSUPPORTED_VERSION);
            }
            if group.refusal.is_some() {
                group.group_type.clone_from(&listing.group_type);
                group.state.clone_from(&listing.state);
                group.protocol_type.clone_from(&listing.protocol_type);
            }
            groups.insert(group.name.clone(), group);
        }
    }
    Ok(is_complete)
}
