//! Remembers what earlier versions of a pipeline have written to a topic. Their records outlast them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::super::problem::Problems;
use super::super::spec::PipelineSpec;
use super::Facts;
use super::key_columns::{KeyColumns, Pipelines};
use super::readers::is_computed;

/// The traces that writers have left in a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FormerOutput {
    /// The key of the last one.
    pub(super) key: Option<KeyColumns>,
    /// The columns of all their composite keys.
    orders: BTreeSet<Vec<String>>,
    /// True if one of them has [computed](is_computed) its rows.
    pub(super) is_computed: bool,
    /// The time at which the last one has ended.
    pub ended_ms: i64,
}

impl FormerOutput {
    pub fn add(&mut self, later: Self) {
        // Each row shows if it has a key of one column, so that stays true beside other keys.
        self.key = later.key.or(self.key.take().filter(KeyColumns::is_single));
        self.orders.extend(later.orders);
        self.is_computed |= later.is_computed;
        self.ended_ms = later.ended_ms;
    }
}

/// Returns what an applied pipeline writes, by topic. A later plan gets that as its
/// [`former_outputs`](PipelineSpec::former_outputs).
pub fn outputs_of(spec: &PipelineSpec, all: &[PipelineSpec]) -> BTreeMap<String, FormerOutput> {
    let Some(plan) = &spec.plan else { return BTreeMap::new() };
    let unsplit = spec.unsplit();
    let pipelines = Pipelines::new(&unsplit, &plan.facts, all);
    let of_topic = |topic: &String| {
        let key = pipelines.key_of(topic, 0);
        let orders = key.iter().filter_map(|key| Some(key.order()?.to_vec())).collect();
        (
            topic.clone(),
            FormerOutput { key, orders, is_computed: is_computed(&pipelines, topic), ended_ms: i64::MAX },
        )
    };
    unsplit.stages.iter().flat_map(|part| &part.to).map(|(topic, _)| of_topic(topic)).collect()
}

/// In edition 2, refuses to give the columns of a topic's key another order. Readers would take the old key `[1,2]` for the
/// new one, which belongs to another group.
pub(super) fn check_moved_columns(
    spec: &PipelineSpec,
    facts: &Facts,
    others: &[PipelineSpec],
    problems: &mut Problems,
) {
    if spec.edition == 1 {
        return;
    }
    let applied = others.iter().find(|other| other.name == spec.name);
    let before = applied.map(|applied| outputs_of(applied, others)).unwrap_or_default();
    let pipelines = Pipelines::new(spec, facts, others);
    for (topic, place) in spec.stages.iter().flat_map(|part| &part.to) {
        let (key, before) = (pipelines.key_of(topic, 0), before.get(topic));
        let is_new = |now: &&[String]| before.is_none_or(|before| !before.orders.contains(*now));
        let Some(now) = key.as_ref().and_then(KeyColumns::order).filter(is_new) else { continue };
        let is_moved = |old: &&Vec<String>| {
            **old != now && old.len() == now.len() && old.iter().all(|name| now.contains(name))
        };
        let mut orders = before.into_iter().chain(pipelines.former(topic)).flat_map(|output| &output.orders);
        if let Some(old) = orders.find(is_moved) {
            let (old, now) = (old.join(", "), now.join(", "));
            let message = format!(
                "topic {topic} has had the key ({old}), so its readers would mistake the old keys for those of ({now})"
            );
            let remedy = format!("use the order ({old}), or write to another topic");
            problems.error(*place, message, Some(remedy));
        }
    }
}
