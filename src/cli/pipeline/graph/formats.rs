//! Writes the shape of a pipeline. In Mermaid and DOT, nodes have numbers as their ids, and names are only escaped text.

use millstream_api::graph::{Carries, Graph, GraphEdge as Edge, GraphNode as Node, NodeKind as Kind};

use crate::terminal::output::safe;

/// Writes a tree for each node at which records enter. A node that several ways lead to is continued only at the first.
pub(super) fn text(shape: &Graph) -> Vec<String> {
    let mut lines = vec![format!("pipeline {}", shape.pipeline)];
    let mut is_shown = vec![false; shape.nodes.len()];
    let is_entry = |node: &&Node| shape.edges.iter().all(|edge| edge.to != node.id);
    // Nodes in a circle have no entry.
    for root in shape.nodes.iter().filter(is_entry).chain(&shape.nodes) {
        if is_shown[root.id] {
            continue;
        }
        lines.push(String::new());
        let mut next = vec![(root.id, String::new(), String::new())];
        while let Some((id, branch, indent)) = next.pop() {
            let (name, details) = node_label(&shape.nodes[id]);
            let edges: Vec<&Edge> = shape.edges.iter().filter(|edge| edge.from == id).collect();
            if std::mem::replace(&mut is_shown[id], true) {
                lines.push(format!("{branch}{name} (see above)"));
                continue;
            }
            let details = details.map(|details| format!(" ({})", one_line(&details))).unwrap_or_default();
            lines.push(format!("{branch}{name}{details}"));
            for (at, edge) in edges.iter().enumerate().rev() {
                let (corner, below) = if at + 1 == edges.len() { ('└', ' ') } else { ('├', '│') };
                let label = edge_label(&edge.carries)
                    .map(|label| format!("{}: ", one_line(&label)))
                    .unwrap_or_default();
                next.push((edge.to, format!("{indent}{corner}─> {label}"), format!("{indent}{below}   ")));
            }
        }
    }
    lines
}

pub(super) fn mermaid(shape: &Graph) -> Vec<String> {
    let mut lines = vec!["flowchart LR".to_owned()];
    for node in &shape.nodes {
        let (open, close) = match node.kind {
            Kind::Topic => ("[(", ")]"),
            Kind::View => ("[/", "/]"),
            Kind::Source | Kind::Sink => ("([", "])"),
            Kind::Ingest => ("{{", "}}"),
            Kind::Stage => ("[", "]"),
        };
        lines.push(format!("  n{}{open}\"{}\"{close}", node.id, label(node, mermaid_text, "<br>")));
    }
    for Edge { from, to, carries } in &shape.edges {
        lines.push(match edge_label(carries) {
            Some(label) => format!("  n{from} -.->|\"{}\"| n{to}", mermaid_text(&label)),
            None => format!("  n{from} --> n{to}"),
        });
    }
    lines
}

pub(super) fn dot(shape: &Graph) -> Vec<String> {
    let mut lines = vec![format!("digraph \"{}\" {{", dot_text(&shape.pipeline)), "  rankdir=LR;".to_owned()];
    for node in &shape.nodes {
        let form = match node.kind {
            Kind::Topic => "cylinder",
            Kind::View => "parallelogram",
            Kind::Source | Kind::Sink => "ellipse",
            Kind::Ingest => "hexagon",
            Kind::Stage => "box",
        };
        lines.push(format!("  n{} [label=\"{}\", shape={form}];", node.id, label(node, dot_text, "\\n")));
    }
    for Edge { from, to, carries } in &shape.edges {
        lines.push(match edge_label(carries) {
            Some(label) => format!("  n{from} -> n{to} [label=\"{}\", style=dashed];", dot_text(&label)),
            None => format!("  n{from} -> n{to};"),
        });
    }
    lines.push("}".to_owned());
    lines
}

fn label(node: &Node, escape: fn(&str) -> String, line_break: &str) -> String {
    let (name, details) = node_label(node);
    escape(&name) + &details.map(|details| format!("{line_break}{}", escape(&details))).unwrap_or_default()
}

/// Returns the node's kind and name, and its details if it has any.
fn node_label(node: &Node) -> (String, Option<String>) {
    let kind = millstream_api::name_of(node.kind);
    let details = [
        node.partitions.map(|count| format!("{count} partition{}", if count == 1 { "" } else { "s" })),
        (!node.plugins.is_empty()).then(|| node.plugins.join(", ")),
        node.by.as_ref().map(|by| format!("by {by}")),
    ];
    let details: Vec<String> = details.into_iter().flatten().collect();
    let growth = node.state_grows_with.as_ref().map(|what| format!("state grows with {what}"));
    let notes = [(!details.is_empty()).then(|| details.join(" ")), node.records.clone(), growth];
    (
        format!("{kind} {}", node.name),
        notes.into_iter().flatten().reduce(|all, next| format!("{all}; {next}")),
    )
}

fn edge_label(carries: &Carries) -> Option<String> {
    match carries {
        Carries::Records => None,
        Carries::DeadLetters => Some("dead letters".to_owned()),
        Carries::Table(name) => Some(format!("table {name}")),
    }
}

fn one_line(text: &str) -> String {
    safe(text.replace('\n', " "))
}

/// Writes all characters as entities that Mermaid, HTML or Markdown could interpret.
fn mermaid_text(text: &str) -> String {
    let (mut escaped, mut before) = (String::new(), ' ');
    for character in one_line(text).chars() {
        // Markdown takes an underscore for emphasis only at the beginning of a word, and `www.` for a link.
        let is_plain = match character {
            '_' => before.is_alphanumeric(),
            '.' => !escaped.to_lowercase().ends_with("www"),
            _ => character.is_alphanumeric() || " ,-".contains(character),
        };
        match is_plain {
            true => escaped.push(character),
            false => escaped += &format!("#{};", u32::from(character)),
        }
        before = character;
    }
    escaped
}

fn dot_text(text: &str) -> String {
    one_line(text).replace('&', "&amp;").replace('\\', "\\\\").replace('"', "\\\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text() {
        assert_eq!(
            mermaid_text("a_b \"]; <i>__c__ `x`"),
            "a_b #34;#93;#59; #60;i#62;#95;#95;c_#95; #96;x#96;"
        );
        assert_eq!(dot_text("a\"]; \\N &lt;\nb"), "a\\\"]; \\\\N &amp;lt; b");
    }
}
