//! Tests the planner's decisions.

use serde_json::json;

use super::super::problem::Problems;
use super::super::spec::{PluginUse, parse};
use super::planner::decide;
use super::{Deletes, Facts};

/// Compares the decisions and the problems. The topics `rows` and `latest` are compacted, and the stage `old` has
/// state of events.
#[track_caller]
fn check(parts: &str, expected: &str) {
    let spec = parse("p.yaml", &format!("{{pipeline: p, {parts}}}")).unwrap().unsplit();
    let known = json!({
        "drop": {},
        "move": {"keys": "changed"},
        "sum": {"groups": {"fields": ["a"]}, "takes": "rows", "writes": "table", "has_state": true},
        "window": {"groups": "key", "takes": "events", "writes": "events", "has_state": true},
        "pair": {"groups": "key", "writes": "events", "has_state": true},
        "join": {"groups": "key", "writes": "events", "joins": true, "has_state": true},
        "first": {"groups": {"equal": ["a"]}, "has_state": true},
        "capture": {"writes": "table", "marks_changes": true},
        "as_of": {"groups": "key", "writes": "events", "versions_of": "rates", "has_state": true},
        "uncounted": {"writes": "events", "state_sets": "n"},
        "of_a": {"fields": ["a"]},
        "of_n": {"fields": ["a", "/n"]},
        "tally": {"groups": "key", "takes": "changes", "writes": "table", "has_state": true},
        "upsert": {"takes": "rows"},
        "copy": {"takes": "marked_rows"},
    });
    let describe = |used: &PluginUse| serde_json::from_value(known[&used.name].clone()).unwrap();
    let facts = Facts {
        descriptions: spec
            .stages
            .iter()
            .map(|of| (of.name.clone(), of.plugins.iter().map(describe).collect()))
            .collect(),
        compacted: ["rows".to_owned(), "latest".to_owned()].into(),
        on_events: ["old".to_owned()].into(),
        ..Facts::default()
    };
    let mut problems = Problems::new("");
    let mut found = Vec::new();
    for (name, part) in decide(&spec, &facts, &mut problems) {
        found.extend(
            part.deletes.iter().filter(|of| **of != Deletes::Ignored).map(|of| format!("{name} {of:?}")),
        );
        found.extend(part.is_regrouped.then(|| format!("{name} regroups")));
        found.extend(part.only_inserts.iter().map(|topic| format!("{name} checks {topic}")));
        found.extend(part.origins.values().flatten().map(|topic| format!("{name} awaits {topic}")));
    }
    found.extend(problems.list.iter().map(|problem| format!("{:?}", problem.severity)));
    assert_eq!(found.join(", "), expected, "{:?}", problems.list);
}

#[test]
fn totals_regroup_a_table_or_refuse_it() {
    for (stage, expected) in [
        ("from: in, plugin: sum", ""),
        ("from: in, read: table, plugin: sum", "s regroups"),
        ("from: rows, read: events, plugin: sum", ""),
        ("from: rows, plugins: [drop, sum]", "s Checked, s regroups"),
        ("from: rows, plugins: [move, sum]", "s checks rows, Warning"),
        ("from: rows, read: table, plugins: [move, sum]", "Error"),
        ("from: [rows, in], plugin: sum", "s checks rows, Warning"),
        ("from: [rows, in], read: table, plugin: sum", "Error"),
        ("from: rows, time: at, plugin: sum", "s checks rows, Warning"),
        ("from: rows, read: table, time: at, plugin: sum", "Error"),
        ("from: rows, plugin: window", "s checks rows, Warning"),
        ("from: rows, read: table, plugin: window", "Error"),
        ("from: rows, by: a, plugin: window", "s checks rows, Warning"),
        ("from: rows, read: table, by: a, plugin: window", "Error"),
        ("from: rows, plugin: tally", "Warning"),
        ("from: rows, read: table, plugin: tally", "Error"),
        ("from: rows, read: events, plugin: tally", ""),
    ] {
        check(&format!("stages: {{s: {{{stage}, to: out}}}}"), expected);
    }
    check("stages: {b: {from: x, plugin: sum, to: y}, a: {from: in, plugin: sum, to: x}}", "b regroups");
    check(
        "stages: {a: {from: in, plugin: drop, to: x}, b: {from: x, read: table, plugin: sum, to: y}}",
        "b regroups, Warning",
    );
    check("stages: {a: {from: in, plugin: window, to: rows}, b: {from: rows, plugin: sum, to: y}}", "");
    check(
        "stages: {a: {from: in, plugin: sum, to: rows}, b: {from: rows, by: a, plugin: window, to: y}}",
        "Error",
    );
}

#[test]
fn rows_are_deleted_only_for_readers_that_keep_them() {
    let source = "sources: {c: {plugin: capture, to: in}}";
    let filter = "{f: {from: in, plugin: drop, to: x}}";
    let copy = "s: {from: x, plugin: copy, config: 1}";
    let alert = "t: {from: x, plugin: drop}";
    check(&format!("{source}, stages: {filter}, sinks: {{{copy}}}"), "f Written");
    check(&format!("{source}, stages: {filter}, sinks: {{{alert}}}"), "");
    check(&format!("{source}, stages: {filter}, sinks: {{{copy}, {alert}}}"), "f Written, Warning");
    check(
        &format!("{source}, stages: {filter}, sinks: {{{copy}, t: {{from: y, plugin: copy, config: 1}}}}"),
        "Warning",
    );
    check(&format!("{source}, stages: {{f: {{from: in, plugin: drop, to: [rows, x]}}}}"), "Warning");
    check(&format!("{source}, stages: {{f: {{from: in, read: events, plugin: move, to: rows}}}}"), "");
    check("views: {x: {from: rows, plugin: drop}}", "");
    let upsert = "sinks: {s: {from: x, plugin: upsert}}";
    check(&format!("stages: {{f: {{from: rows, plugin: drop, to: x}}}}, {upsert}"), "Warning");
    check(&format!("stages: {{f: {{from: rows, read: table, plugin: drop, to: x}}}}, {upsert}"), "f Checked");
    check(&format!("{source}, views: {{x: {{from: in, plugin: drop}}}}, sinks: {{{copy}}}"), "Warning");
    check(&format!("{source}, stages: {{old: {{from: in, plugin: sum, to: x}}}}"), "");
    check(
        &format!("{source}, stages: {{old: {{from: in, read: table, plugin: sum, to: x}}}}"),
        "old regroups",
    );
}

#[test]
fn inserts_are_checked_where_keys_last_identify_their_rows() {
    for (before, expected) in [
        ("a: {from: rows, to: x}", "w checks x, Warning"),
        ("a: {from: rows, plugin: drop, to: x}", "a checks rows, Warning"),
        ("a: {from: rows, to: y}, b: {from: y, plugin: move, to: x}", "b checks y, Warning"),
        ("a: {from: rows, to: x}, b: {from: in, to: x}", "a checks rows, Warning"),
        // Other readers of the table still get its changes.
        (
            "a: {from: rows, plugin: drop, to: x}, b: {from: x, plugin: sum, to: y}",
            "a Checked, b regroups, w checks x, Warning",
        ),
        ("a: {from: rows, read: table, to: x}", "Error"),
        ("a: {from: in, plugin: sum, to: rows}, b: {from: rows, to: x}", "Error"),
        ("a: {from: rows, plugin: drop, delivery: at-least-once, to: x}", "w awaits rows, Warning"),
        (
            "a: {from: rows, plugin: move, delivery: at-least-once, to: latest}, b: {from: latest, to: x}",
            "w awaits latest, w awaits rows, Warning, Warning",
        ),
    ] {
        check(&format!("stages: {{{before}, w: {{from: x, plugin: window, to: out}}}}"), expected);
    }
}

#[test]
fn rows_that_a_view_filters_are_checked_before_it() {
    for (before, expected) in [
        ("a: {from: rows, to: y}", "a checks rows, Warning"),
        ("a: {from: rows, plugin: move, delivery: at-least-once, to: y}", "w awaits rows, Warning"),
        ("a: {from: rows, delivery: at-least-once, to: y}", "w awaits y, Warning"),
        ("a: {from: rows, read: table, to: y}", "Error"),
        ("a: {from: in, plugin: sum, to: y}", "Error"),
    ] {
        let stages = format!("stages: {{{before}, w: {{from: x, plugin: window, to: out}}}}");
        check(&format!("views: {{x: {{from: y, plugin: drop}}}}, {stages}"), expected);
    }
}

#[test]
fn events_that_are_made_of_changes_count_only_on_purpose() {
    for (input, expected) in [
        ("from: sums", "Warning, Error"),
        ("from: sums, read: events", ""),
        ("from: rows", "a checks rows, Warning"),
        ("from: rows, read: events", ""),
    ] {
        let stages = format!("a: {{{input}, plugin: pair, to: x}}, b: {{from: x, plugin: sum, to: y}}");
        check(&format!("stages: {{s: {{from: in, plugin: sum, to: sums}}, {stages}}}"), expected);
    }
}

#[test]
fn events_stay_events_behind_a_look_up_in_the_versions_of_a_table() {
    for (from, expected) in [("paid", ""), ("rows", "s checks rows, Warning")] {
        let stages = format!(
            "s: {{from: [{from}, rates], plugin: as_of, to: mid}}, t: {{from: mid, plugin: sum, to: out}}"
        );
        check(&format!("stages: {{r: {{from: in, plugin: sum, to: rates}}, {stages}}}"), expected);
    }
}

#[test]
fn edition_2_refuses_a_doubt_until_the_file_decides_it() {
    // `read: ?` is left out, and then stands for `read: events`.
    for (parts, decisions) in [
        ("stages: {s: {from: [in, rates], read: ?, plugin: as_of, to: out}, r: {from: rows, to: rates}}", ""),
        ("stages: {s: {from: rows, read: ?, plugin: tally, to: out}}", ""),
        ("stages: {s: {from: rows, read: ?, plugin: join, to: out}}", ""),
        ("stages: {s: {from: rows, read: ?, plugin: move, to: latest}}", ""),
        (
            "stages: {f: {from: rows, plugin: drop, to: x}}, sinks: {s: {from: x, read: ?, plugin: upsert}}",
            "",
        ),
        (
            "stages: {f: {from: in, read: ?, plugin: drop, to: x}, s: {from: x, read: table, plugin: sum, to: y}}",
            "s regroups",
        ),
        (
            "sources: {c: {plugin: capture, to: in}}, stages: {s: {from: in, read: ?, plugins: [move, sum], to: y}}",
            "",
        ),
    ] {
        let with = |severity| [decisions, severity].join(", ").trim_start_matches(", ").to_owned();
        let undecided = parts.replace("read: ?, ", "");
        check(&undecided, &with("Warning"));
        check(&format!("edition: 2, {undecided}"), &with("Error"));
        check(&format!("edition: 2, {}", parts.replace('?', "events")), decisions);
    }
    let join = "stages: {s: {from: rows, read: table, plugin: join, to: out}}";
    check(join, "Warning");
    check(&format!("edition: 2, {join}"), "Error");
    for copy in [
        "a: {from: rows, plugin: move, to: x}, b: {from: x, to: latest}",
        "a: {from: rows, plugin: first, to: latest}",
    ] {
        check(&format!("stages: {{{copy}}}"), "");
        check(&format!("edition: 2, stages: {{{copy}}}"), "Error");
    }
}

#[test]
fn a_stored_part_may_name_whole_tables() {
    let mut stored = serde_json::to_value(super::PartPlan::default()).unwrap();
    stored["whole_tables"] = vec!["customers"].into();
    serde_json::from_value::<super::PartPlan>(stored).unwrap();
}

#[test]
fn a_field_that_was_not_computed_is_not_read() {
    for (plugins, expected) in [
        ("of_a, of_n", ""),
        ("drop, of_n", "Error"),
        ("{plugin: of_a, config: n}", ""),
        ("{plugin: drop, config: {order: [{desc: n}]}}", "Error"),
        ("{plugin: drop, config: 'select(.n > 1)'}", "Error"),
        (r#"{plugin: drop, config: 'select(.["n"] > 1)'}"#, "Error"),
        ("{plugin: drop, config: {field: left.n}}", "Error"),
        ("{plugin: drop, config: {starts_with: /api/n}}", ""),
        ("{plugin: drop, config: 'del(.n) | {n: .name, m: .other.n}'}", ""),
    ] {
        let reader = format!("s: {{from: [x, in], plugins: [{plugins}], to: out}}");
        check(&format!("views: {{x: {{from: in, plugin: uncounted}}}}, stages: {{{reader}}}"), expected);
    }
}

#[test]
fn branches_add_numbers_and_the_stage_that_needs_them_removes_them() {
    use crate::stage::Numbers::{Forked, Removed};

    let text = "{pipeline: p, stages: {a: {from: in, plugin: x, to: mid}, b: {from: in, plugin: x, to: mid}, \
                c: {from: mid, plugin: y, to: out}}}";
    let mut spec = parse("p.yaml", text).unwrap().unsplit();
    spec.stages[2].plugins[0].step.description.needs_order = true;
    let numbers = spec.stages.iter().map(|part| crate::pipeline::order::numbering_of(&spec, part).numbers);
    assert_eq!(numbers.collect::<Vec<_>>(), [Forked, Forked, Removed]);
}
