//! Logs the brokers that leave or join ISRs: one line for each broker, however many partitions a change has.

use std::collections::BTreeMap;

use crate::ids::BrokerId;
use crate::metadata::{TopicImage, TopicsDelta};

/// Most partitions that a line names.
const NAMED_MAX: usize = 5;

/// The partitions whose ISR a broker has left or joined.
#[derive(Default)]
struct Partitions {
    count: usize,
    named: Vec<String>,
}

pub(super) fn log_isr_changes(topics: &TopicsDelta) {
    let changed = topics.changed.iter().map(|(before, after)| (&**before, &**after));
    for (broker, Partitions { count, named }) in missing(changed.clone()) {
        let first = named.join(",");
        tracing::info!(partitions = count, %first, "shrinking ISRs: broker {broker} is no longer in sync");
    }
    for (broker, Partitions { count, named }) in missing(changed.map(|(before, after)| (after, before))) {
        let first = named.join(",");
        tracing::info!(partitions = count, %first, "expanding ISRs: broker {broker} is in sync again");
    }
}

/// Returns the replicas that are in sync in the first image of a pair, and not in the second. A replica that only one
/// of them has was moved, and is left out.
fn missing<'a>(
    pairs: impl Iterator<Item = (&'a TopicImage, &'a TopicImage)>,
) -> BTreeMap<BrokerId, Partitions> {
    let mut found: BTreeMap<BrokerId, Partitions> = BTreeMap::new();
    for (first, second) in pairs {
        for ((index, with), without) in first.partitions().zip(&second.partitions) {
            for broker in
                with.isr.iter().filter(|id| without.replicas.contains(id) && !without.isr.contains(id))
            {
                let partitions = found.entry(*broker).or_default();
                partitions.count += 1;
                if partitions.named.len() < NAMED_MAX {
                    partitions.named.push(format!("{}:{index}", first.name));
                }
            }
        }
    }
    found
}
