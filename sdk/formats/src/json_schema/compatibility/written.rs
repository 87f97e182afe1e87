//! The values that a writer can have at one place of a record.

use std::collections::{BTreeMap, BTreeSet};

use crate::json_schema::graph::{ALL_TYPES, ANY, BOOLEAN, Count, Graph, Link, NULL, Rules, Types};

/// A node, and true for its `oneOf` or false for its `anyOf`.
type Union = (usize, bool);

/// The values that match all of some nodes of the writer.
#[derive(Clone, Eq, Hash, PartialEq)]
pub(super) struct Written {
    /// Has the `allOf` of each of its nodes too.
    pub(super) nodes: BTreeSet<usize>,
    /// The position of the branch that is taken, for some unions of the nodes.
    pub(super) choices: BTreeMap<Union, usize>,
    pub(super) types: Types,
}

impl Default for Written {
    fn default() -> Self {
        Self { nodes: BTreeSet::new(), choices: BTreeMap::new(), types: ALL_TYPES }
    }
}

impl Written {
    /// Returns the values that also match the nodes `ids`.
    pub(super) fn and(&self, graph: &Graph, ids: impl IntoIterator<Item = usize>) -> Self {
        let (mut written, mut pending) = (self.clone(), Vec::from_iter(ids));
        while let Some(id) = pending.pop() {
            if id != ANY && written.nodes.insert(id) {
                written.types &= !graph.nodes[id].rules.refused_types;
                pending.extend(graph.nodes[id].rules.all_of.iter().map(|link| link.0));
            }
        }
        written
    }

    /// Returns a list that has all of the values, if they are few.
    pub(super) fn values<'g>(&self, graph: &'g Graph) -> Option<Vec<&'g str>> {
        match self.nodes.iter().find_map(|id| graph.nodes[*id].rules.values.as_ref()) {
            Some(values) => Some(values.iter().map(String::as_str).collect()),
            None if self.types == NULL => Some(vec!["null"]),
            None if self.types == BOOLEAN => Some(vec!["false", "true"]),
            None => None,
        }
    }

    /// Returns a union whose branch is not chosen yet.
    pub(super) fn open_union<'g>(&self, graph: &'g Graph) -> Option<(Union, &'g [Link])> {
        let unions = self.nodes.iter().flat_map(|id| {
            let rules = &graph.nodes[*id].rules;
            [((*id, false), rules.any_of.as_slice()), ((*id, true), rules.one_of.as_slice())]
        });
        unions
            .filter(|(_, branches)| !branches.is_empty())
            .find(|(union, _)| !self.choices.contains_key(union))
    }

    /// Returns nodes that none of the values matches: those under `not`, and the other branches of a `oneOf`.
    pub(super) fn excluded(&self, graph: &Graph) -> Vec<usize> {
        let others =
            self.choices.iter().filter(|((_, is_one_of), _)| *is_one_of).flat_map(|((id, _), chosen)| {
                let branches = &graph.nodes[*id].rules.one_of;
                branches[..*chosen].iter().chain(&branches[chosen + 1..])
            });
        self.nodes
            .iter()
            .flat_map(|id| &graph.nodes[*id].rules.not)
            .chain(others)
            .map(|link| link.0)
            .collect()
    }

    /// Returns the narrowest limits that the nodes have for a count.
    pub(super) fn count(&self, graph: &Graph, of: impl Fn(&Rules) -> Count) -> Count {
        let counts = self.nodes.iter().map(|id| of(&graph.nodes[*id].rules));
        counts
            .fold(Count::default(), |all, one| Count { min: all.min.max(one.min), max: all.max.min(one.max) })
    }
}
