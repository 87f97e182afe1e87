//! The properties of an object as columns of SQL.

use std::collections::{BTreeMap, BTreeSet};

use super::Schema;
use super::graph::{ALL_TYPES, BOOLEAN, FRACTION, INTEGER, NULL, NUMBER, Node, STRING, Types, type_of};
use crate::json::Document;

/// Most steps of work for one schema. With more, it has no columns.
const STEPS_MAX: usize = 1_000_000;

impl Schema {
    pub(crate) fn columns(&self, within: Option<&str>) -> Option<Vec<(String, String)>> {
        let mut walk = Walk { nodes: &self.graph.nodes, steps_left: STEPS_MAX };
        let mut properties = walk.properties(vec![self.graph.root])?;
        if let Some(within) = within {
            properties = walk.properties(properties.into_iter().find(|(name, _)| *name == within)?.1)?;
        }
        properties
            .into_iter()
            .map(|(name, ids)| Some((name.to_owned(), walk.sql_type(ids)?.to_owned())))
            .collect()
    }
}

struct Walk<'a> {
    nodes: &'a [Node],
    steps_left: usize,
}

impl<'a> Walk<'a> {
    /// Returns these subschemas, and those that hold with them for each value but null.
    fn holding(&mut self, mut pending: Vec<usize>) -> Option<Vec<&'a Node>> {
        let nodes = self.nodes;
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        while let Some(id) = pending.pop() {
            if !seen.insert(id) {
                continue;
            }
            let node = &nodes[id];
            self.steps_left = self.steps_left.checked_sub(node.weight + node.names.len())?;
            for choices in [&node.rules.any_of, &node.rules.one_of] {
                let mut others =
                    choices.iter().filter(|link| nodes[link.0].rules.refused_types | NULL != ALL_TYPES);
                if let (Some(only), None) = (others.next(), others.next()) {
                    pending.push(only.0);
                }
            }
            pending.extend(node.rules.all_of.iter().rev().map(|link| link.0));
            found.push(node);
        }
        Some(found)
    }

    /// Returns the subschemas of each property, if there is any.
    fn properties(&mut self, ids: Vec<usize>) -> Option<Vec<(&'a str, Vec<usize>)>> {
        let mut properties = Vec::new();
        let mut places = BTreeMap::new();
        for node in self.holding(ids)? {
            for (name, link) in node.names.iter().filter_map(|name| node.rules.properties.get_key_value(name))
            {
                let place = *places.entry(name).or_insert(properties.len());
                if place == properties.len() {
                    properties.push((name.as_str(), Vec::new()));
                }
                properties[place].1.push(link.0);
            }
        }
        (!properties.is_empty()).then_some(properties)
    }

    fn sql_type(&mut self, ids: Vec<usize>) -> Option<&'static str> {
        let nodes = self.holding(ids)?;
        let types = nodes.iter().fold(ALL_TYPES & !NULL, |types, node| types & own_types(node));
        Some(match (types, nodes.iter().find_map(|node| node.format.as_deref())) {
            (BOOLEAN, _) => "boolean",
            (INTEGER, _) => "bigint",
            (NUMBER | FRACTION, _) => "numeric",
            (STRING, Some("date")) => "date",
            (STRING, Some("date-time")) => "timestamptz",
            (STRING, Some("duration")) => "interval",
            (STRING, Some("uuid")) => "uuid",
            (STRING, _) => "text",
            _ => "jsonb",
        })
    }
}

/// Returns the types that `type`, `enum` and `const` allow.
fn own_types(node: &Node) -> Types {
    let add = |types: Types, value: &String| {
        types | Document::read(value.as_bytes()).map_or(ALL_TYPES, |document| type_of(document.root()))
    };
    !node.rules.refused_types
        & node.rules.values.as_ref().map_or(ALL_TYPES, |values| values.iter().fold(0, add))
}
