//! Finds the ways by which the changes of captured tables reach the sinks of a file, and whether they stay in order.

use std::collections::BTreeSet;

use millstream_api::graph::NodeKind;
use millstream_runtime::runner::{CapturedTable, Feed};

use crate::stored::parts::{Flow, Part};

/// The way from an output of a source to an input of a sink.
#[derive(Debug)]
pub(crate) struct Route {
    /// The source's pipeline and name.
    pub(crate) source: (String, String),
    output: String,
    is_default_output: bool,
    pub(crate) sink: String,
    input: String,
    /// The route's own number, if all records keep their order on it.
    sequence: Option<u32>,
}

impl Route {
    /// Returns a feed for each of the source's tables that takes this route.
    pub(crate) fn feeds(
        &self,
        tables: &[CapturedTable],
        other_sink: Option<&str>,
    ) -> impl Iterator<Item = Feed> {
        let takes_route = |table: &&CapturedTable| {
            table.topic == self.output || (table.topic.is_empty() && self.is_default_output)
        };
        let feed = move |table: &CapturedTable| Feed {
            table: CapturedTable { topic: self.input.clone(), ..table.clone() },
            sequence: self.sequence,
            other_sink: other_sink.map(str::to_owned),
        };
        tables.iter().filter(takes_route).map(feed)
    }
}

/// Returns the routes to the sinks among `parts`. The stages among them must be those that pass changes on.
pub(crate) fn routes(mut parts: Vec<Part>, partitions_of: impl Fn(&str) -> i32) -> Vec<Route> {
    parts.iter_mut().for_each(|part| part.dead_letter = None);
    let of_kind = |kind| parts.iter().filter(move |part| part.kind == kind);
    let steps: Vec<&Part> = of_kind(NodeKind::Stage).chain(of_kind(NodeKind::View)).collect();
    let flow = Flow::of(steps.iter().copied());
    let outputs = of_kind(NodeKind::Source).flat_map(|source| source.to.iter().map(move |to| (source, to)));
    let inputs = of_kind(NodeKind::Sink).flat_map(|sink| sink.from.iter().map(move |from| (sink, from)));
    let mut routes = Vec::new();
    for (sink, input) in inputs {
        let before = flow.upstream([input]);
        for (source, output) in outputs.clone().filter(|(_, output)| before.contains(output)) {
            let passed = &flow.downstream([output]) & &before;
            let is_ordered = keeps_order(&passed, &steps, &partitions_of);
            routes.push(Route {
                source: (source.pipeline.clone(), source.name.clone()),
                output: output.clone(),
                is_default_output: source.to.first() == Some(output),
                sink: sink.name.clone(),
                input: input.clone(),
                sequence: u32::try_from(routes.len()).ok().filter(|_| is_ordered),
            });
        }
    }
    routes
}

/// Returns true if the topics form one chain of single partitions.
fn keeps_order(topics: &BTreeSet<&String>, steps: &[&Part], partitions_of: impl Fn(&str) -> i32) -> bool {
    let among = |names: &[String]| names.iter().filter(|name| topics.contains(name)).count();
    let links: usize = steps.iter().map(|step| among(&step.from) * among(&step.to)).sum();
    // A view has the partitions of its topic.
    let is_view = |topic| steps.iter().any(|step| step.kind == NodeKind::View && step.to.contains(topic));
    links + 1 == topics.len()
        && !steps.iter().any(|step| step.is_repartitioned && among(&step.from) * among(&step.to) > 0)
        && topics.iter().all(|topic| is_view(*topic) || partitions_of(topic) == 1)
}

#[cfg(test)]
mod tests {
    use millstream_runtime::pipeline::parse;

    use super::*;

    #[test]
    fn only_a_chain_of_single_partitions_keeps_the_order() {
        let text = "pipeline: p\n\
            sources: {capture: {plugin: 'builtin:x', to: [first, second]}}\n\
            stages:\n  \
              spread: {from: first, to: wide, on_error: {dead_letter: bad}}\n  \
              gather: {from: wide, to: narrow}\n  \
              left: {from: second, to: side}\n  \
              both: {from: [second, side], to: merged}\n\
            sinks:\n  \
              out: {from: [first, wide, narrow, side, merged, bad, other], plugin: 'builtin:y'}\n";
        let parts = Part::all_of(&parse("p.yaml", text).unwrap());
        let table = |name: &str, topic: &str| CapturedTable {
            schema: "public".to_owned(),
            name: name.to_owned(),
            topic: topic.to_owned(),
        };
        let tables = [table("a", ""), table("b", "second"), table("c", "other")];
        let found: Vec<_> = routes(parts, |topic| if topic == "wide" { 3 } else { 1 })
            .iter()
            .flat_map(|route| route.feeds(&tables, None))
            .map(|Feed { table, sequence, .. }| format!("{} {} {sequence:?}", table.name, table.topic))
            .collect();
        assert_eq!(
            found,
            ["a first Some(0)", "a wide None", "a narrow None", "b side Some(3)", "b merged None"]
        );
    }
}
