//! Opens the state of assigned partitions, before any of their records is read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use millstream_base::gather::Gather as _;
use millstream_port::{AnyPort, PortError, TopicPartition};

use super::Ended;
use super::checked_poll::with_table_waits;
use crate::stage::spec::StageSpec;
use crate::stage::status::StageShared;
use crate::stage::worker::Topology;
use crate::state::{OwnStates, StageStates};

/// Partitions whose state is restored at the same time.
const RESTORED_MAX: usize = 4;

/// Partitions, and the offsets from which to read them; none for the beginning.
pub(super) type Opened = Vec<(TopicPartition, Option<i64>)>;

/// Returns the numbers of partitions. Partitions of different topics with the same number share one state.
pub(super) fn partition_numbers(partitions: &[TopicPartition]) -> BTreeSet<i32> {
    partitions.iter().map(|partition| partition.partition).collect()
}

/// Opens the state of these partitions. Yields the partitions with the same number as soon as their state is open, so
/// that a long changelog does not delay other partitions.
pub(super) fn open_states<'a>(
    shared: &'a StageShared,
    states: &'a OwnStates<'a>,
    port: &'a AnyPort,
    assigned: Vec<TopicPartition>,
) -> BoxStream<'a, Result<Opened, PortError>> {
    let mut by_number: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for partition in assigned {
        by_number.entry(partition.partition).or_default().push(partition);
    }
    let opening = by_number.into_iter().map(move |(number, of)| {
        with_table_waits(shared, states.of_stage, open_state(states, port, number, of))
    });
    Box::pin(stream::iter(opening).buffer_unordered(RESTORED_MAX))
}

/// Opens the state of the partitions with this number, after the commits of their last owner are decided.
async fn open_state(
    states: &OwnStates<'_>,
    port: &AnyPort,
    number: i32,
    partitions: Vec<TopicPartition>,
) -> Result<Opened, PortError> {
    let committed = port.committed(&partitions).await?;
    let positions = partitions.iter().zip(&committed);
    let positions = positions.filter_map(|(of, offset)| Some((Arc::clone(&of.topic), (*offset)?)));
    states.open(number, positions.gather()).await?;
    Ok(partitions.into_iter().zip(committed).collect())
}

/// Returns an error if equal keys of several topics would not meet in one state.
pub(super) fn check_partitions(
    spec: &StageSpec,
    states: &StageStates,
    topology: &Topology,
    assigned: &[TopicPartition],
) -> Result<(), Ended> {
    // The host's own state keeps the topics apart.
    if !spec.has_plugin_state() {
        return check_numbers(topology, assigned);
    }
    let mut sources = topology.sources.iter();
    let Some((first, partitions)) = sources.next() else { return Ok(()) };
    let Some((other, others)) = sources.find(|(_, others)| *others != partitions) else {
        return check_numbers(topology, assigned);
    };
    let reason = format!(
        "the plugin's state ({}) needs topics with equal numbers of partitions: {first} has {partitions}, and {other} has \
         {others}",
        states.topic()
    );
    Err(Ended::failed("state", &reason))
}

/// Returns an error if a partition number is assigned for only some of the topics. Then another member has the state,
/// too. That happens while a change of the stage's topics is on its way to all nodes.
fn check_numbers(topology: &Topology, assigned: &[TopicPartition]) -> Result<(), Ended> {
    for number in partition_numbers(assigned) {
        let is_assigned =
            |topic: &Arc<str>| assigned.iter().any(|of| of.partition == number && of.topic == *topic);
        let mut topics = topology.sources.iter().filter(|(_, partitions)| number < **partitions);
        if let Some((missing, _)) = topics.find(|(topic, _)| !is_assigned(topic)) {
            let reason =
                format!("partition {number} of {missing} is assigned to a member that reads other topics");
            return Err(Ended::Lost(PortError::Unavailable(reason)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_number_belongs_to_one_member_in_all_topics() {
        let topology = Topology { sources: [("a".into(), 2), ("b".into(), 2)].into(), ..Topology::default() };
        let check = |assigned: &[(&str, i32)]| {
            let assigned = assigned.iter();
            let assigned =
                assigned.map(|&(topic, partition)| TopicPartition { topic: topic.into(), partition });
            match check_numbers(&topology, &assigned.collect::<Vec<_>>()) {
                Ok(()) => String::new(),
                Err(Ended::Lost(error)) => error.to_string(),
                Err(_) => panic!("it may be assigned later"),
            }
        };
        assert_eq!(check(&[("a", 1), ("b", 1)]), "");
        assert!(check(&[("a", 0), ("a", 1), ("b", 1)]).contains("partition 0 of b"));
    }
}
