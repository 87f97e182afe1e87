//! Lines of the log, and errors of clients, that show a fault even if all results are right.

use std::collections::BTreeMap;

use crate::settings::Weather;
use crate::story::World;

/// These mean that records were lost or overtaken, or that a stage has failed. Our client or a restart has made up for it.
const NEVER: [&str; 3] = [
    "log: the producer's sequence is broken (OUT_OF_ORDER",
    "log: the position is out of range",
    "log: stage stopped",
];
/// Nothing can cause these without a fault.
const NOT_IF_CALM: [&str; 6] = [
    "client: got NOT_LEADER_OR_FOLLOWER",
    "client: got REQUEST_TIMED_OUT",
    "log: shrinking ISRs",
    "log: fencing a broker",
    "log: removing member whose session has expired",
    "node: ",
];

/// `before` has the counters at the start of the round.
pub(crate) fn check(world: &World, before: &BTreeMap<String, u64>) {
    let weather = world.settings.weather;
    let signs = || NEVER.iter().chain(NOT_IF_CALM.iter().filter(|_| weather == Weather::Calm));
    for (name, times) in simulated_machines::history().counts {
        let is_new = before.get(&name) != Some(&times);
        assert!(!(is_new && signs().any(|sign| name.starts_with(sign))), "in {weather:?} weather: {name}");
    }
}
