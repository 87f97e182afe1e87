//! `millstream pipeline graph`: the shape of a file, without a node.

use super::*;

const SHOP: &str = "\
pipeline: shop
topics: {orders: {partitions: 3}, unused: {}}
sources: {feed: {plugin: builtin:stdin, to: orders}}
ingests: {check: {topic: orders, plugin: builtin:filter}}
views: {public: {from: orders, plugin: builtin:mask}}
stages:
  end:
    from: public
    by: 'a\"]<b>'
    tables: {people: customers}
    plugin: builtin:enrich
    to: rich
    on_error: {dead_letter: bad}
sinks: {notify: {from: rich, plugin: builtin:webhook}}
";

fn graph(more: &[&str]) -> Ended {
    let (_dir, file) = pipeline_file(SHOP);
    millstream(&[&["pipeline", "graph", &text(&file)], more].concat())
}

#[test]
fn the_text_shows_each_part_and_topic() {
    let expected = "\
pipeline shop

source feed (stdin)
└─> topic orders (3 partitions)
    └─> view public (mask)
        └─> stage end (enrich by a\"]<b>)
            ├─> topic rich
            │   └─> sink notify (webhook)
            └─> dead letters: topic bad

topic customers
└─> table people: stage end (see above)

ingest check (filter)
└─> topic orders (see above)

topic unused
";
    assert_eq!(graph(&[]).stdout, expected);
    let shape = succeed(&graph(&["--json"]));
    assert_eq!(
        [&shape["nodes"], &shape["edges"]].map(|list| list.as_array().map(Vec::len)),
        [Some(10), Some(8)]
    );
}

#[test]
fn names_stay_text_in_mermaid_and_dot() {
    let mermaid = graph(&["--format", "mermaid"]).stdout;
    assert!(mermaid.contains("  n3[\"stage end<br>enrich by a#34;#93;#60;b#62;\"]\n"), "{mermaid}");
    assert!(mermaid.contains("  n4 -.->|\"table people\"| n3\n"), "{mermaid}");
    let dot = graph(&["--format", "dot"]).stdout;
    assert!(dot.contains(r#"  n3 [label="stage end\nenrich by a\"]<b>", shape=box];"#), "{dot}");
}
