//! Finds out whether the records of a query's input can tell the event time themselves. Behind a join or a window they can't: rows
//! leave it in another order than that of their times.

use std::collections::BTreeSet;

use millstream_description::Description;
use millstream_sql::Lags;

use super::super::spec::{PipelineSpec, StageDefinition};
use super::Facts;
use super::planner::writes;

/// Returns [`Input::lags`](millstream_sql::Input::lags). `facts` must have the queries before the topic.
pub(super) fn lags_of(
    topic: &str,
    spec: &PipelineSpec,
    facts: &Facts,
    others: &[PipelineSpec],
) -> Option<Lags> {
    let reorders =
        |plugin: &Description| plugin.has_state && plugin.looks_up.is_none() && !plugin.keeps_values;
    let own = spec.stages.iter().map(|part| {
        let query = facts.queries.get(&part.name).map(|planned| &planned.query);
        (part, query, facts.descriptions.get(&part.name).into_iter().flatten().any(reorders))
    });
    let foreign = others.iter().filter(|other| other.name != spec.name).flat_map(|other| &other.stages);
    let parts: Vec<(&StageDefinition, _, bool)> =
        own.chain(foreign.map(|part| (part, part.query(), part.descriptions().any(reorders)))).collect();
    let writers = |topic: &str| Vec::from_iter(parts.iter().filter(|(part, ..)| writes(part, topic)));
    let mut upstream = writers(topic);
    if let [(_, Some(query), _)] = upstream[..] {
        return query.lags.clone();
    }
    let mut seen = BTreeSet::new();
    while let Some((part, query, reorders)) = upstream.pop() {
        if *reorders || query.is_some_and(|query| query.pieces.len() > 1) {
            return Some(Lags::new());
        }
        upstream.extend(
            part.from.iter().filter(|(input, _)| seen.insert(input)).flat_map(|(input, _)| writers(input)),
        );
    }
    None
}
