//! Tests stages with `sql`: the places of their errors, and their plans.

use std::collections::BTreeMap;

use millstream_description::Description;

use super::super::plan::{Cluster, Plan, make_plan, outdated_stages};
use super::super::problem::{Place, Problem, Severity};
use super::super::spec::{PipelineSpec, StageDefinition, parse};
use super::awaited::Awaiting;
use crate::stage::{Deletes, StoredName};

const TOPICS: &str =
    "pipeline: p\ntopics: {rows: {kind: table, columns: 'id int primary key, n int'}}\nstages:\n";

/// Plans a file. No plugin describes itself, so each counts as one that may drop records.
fn planned(text: &str, others: &[PipelineSpec]) -> (PipelineSpec, Vec<Problem>) {
    plan_of(&parse("p.yaml", text).unwrap().unsplit(), others)
}

fn plan_of(written: &PipelineSpec, others: &[PipelineSpec]) -> (PipelineSpec, Vec<Problem>) {
    let describe = |part: &StageDefinition| vec![Description::default(); part.plugins.len()];
    let (plan, problems) =
        make_plan(written, &describe, &Cluster { topics: &Awaiting, others }, &BTreeMap::new());
    let stored: Plan = serde_json::from_str(&serde_json::to_string(&plan).unwrap()).unwrap();
    assert_eq!(stored, plan);
    (written.with_plan(&stored).unwrap(), problems)
}

#[test]
fn an_error_has_its_place_in_each_style_of_yaml() {
    for scalar in [
        "|\n      SELECT 'ä' AS a,\n\n        wrong FROM rows",
        ">- # comment\n      SELECT id,\n      wrong FROM rows",
        "SELECT id,\n      wrong FROM rows",
        "'SELECT ''a'' AS a, wrong FROM rows'",
        r#""SELECT \"id\",\n\twrong FROM rows""#,
    ] {
        for newline in ["\n", "\r\n"] {
            let text = format!("{TOPICS}  s:\n    sql: {scalar}\n    to: sink\n").replace('\n', newline);
            let Place { line, column } = planned(&text, &[]).1[0].place;
            let line = text.lines().nth(line as usize - 1).unwrap();
            assert_eq!(line.chars().skip(column as usize - 1).take(5).collect::<String>(), "wrong", "{text}");
        }
    }
}

#[test]
fn a_query_reads_the_table_of_a_later_one_through_pieces_that_keep_their_stored_names() {
    let stages = "  second: {sql: SELECT sum(c) AS total FROM counts, to: sink}\n  \
                  first: {sql: 'SELECT n, count(*) AS c FROM rows GROUP BY n', to: counts}";
    let (spec, problems) = planned(&format!("{TOPICS}{stages}"), &[]);
    assert!(problems.iter().all(|problem| problem.severity == Severity::Warning), "{problems:?}");
    assert_eq!(spec.config_for("counts")["cleanup.policy"], "compact");
    let spec = spec.with_stored_names(&[("second".to_owned(), StoredName::new("q", "old"))].into());
    let pieces: Vec<_> = spec.pieces_of("second").collect();
    assert!(pieces[0].reads_rows());
    assert!(pieces.windows(2).all(|pair| pair[0].shuffles_for(pair[1])));
    assert!(pieces.iter().all(|piece| piece.group.starts_with("q.old")));
    assert_eq!(pieces.last().unwrap().shuffle_input(), Some("__by.q.old"));
}

#[test]
fn a_filter_writes_deletes_unless_the_query_reads_events() {
    for (read, deletes) in [("", Deletes::Checked), (", read: events", Deletes::Ignored)] {
        let topics = TOPICS.replace("topics: {", "topics: {kept: {columns: {n: int}}, ");
        let stages = format!(
            "  f: {{from: rows, plugin: f, to: kept}}\n  s: {{sql: SELECT n FROM kept, to: sink{read}}}"
        );
        assert_eq!(planned(&(topics + &stages), &[]).0.stages[0].plugins[0].step.deletes, deletes);
    }
}

#[test]
fn a_query_is_outdated_when_its_input_becomes_a_table() {
    let writer = |read: &str| {
        planned(&format!("{TOPICS}  s: {{sql: SELECT n FROM rows, read: {read}, to: other}}"), &[]).0
    };
    let (reader, _) =
        planned("pipeline: q\nstages: {r: {sql: SELECT n FROM other, to: sink}}", &[writer("events")]);
    for (read, count) in [("events", 0), ("table", 1)] {
        let outdated = outdated_stages(vec![writer(read), reader.clone()], &|_, _| None);
        assert_eq!(outdated.values().flatten().count(), count, "{read}");
    }
}

#[test]
fn events_without_a_unique_key_are_not_written_to_a_compacted_topic() {
    let windows = "SELECT window_end, count(*) FROM tumble(seen, at, '1 s') GROUP BY 1";
    for (sql, of_stage, of_topic, is_refused) in [
        ("SELECT n FROM seen", "", "", true),
        ("SELECT n FROM seen JOIN seen AS other USING (n)", "", ", kind: table", true),
        ("SELECT n FROM seen", ", key: n", "", false),
        ("SELECT n FROM seen", "", ", kind: table", false),
        ("SELECT n FROM rows", "", "", false),
        (windows, "", "", false),
    ] {
        let topics = format!(
            "topics: {{seen: {{columns: 'n int, at timestamptz'}}, last: {{config: {{cleanup.policy: compact}}{of_topic}}}, "
        );
        let text =
            TOPICS.replace("topics: {", &topics) + &format!("  s: {{sql: {sql:?}, to: last{of_stage}}}");
        let mut errors = planned(&text, &[]).1;
        errors.retain(|problem| problem.severity == Severity::Error);
        assert_eq!(errors.len(), usize::from(is_refused), "{text}: {errors:?}");
        assert!(errors.iter().all(|error| error.message.contains("last is compacted")), "{errors:?}");
    }
}

#[test]
fn an_argument_of_a_function_has_no_constraint() {
    let text = format!(
        "{TOPICS}  s: {{sql: SELECT f(n) FROM rows, to: sink}}\n\
         functions: {{f: {{plugin: 'builtin:jq', takes: n int not null, returns: int}}}}"
    );
    let problems = parse("p.yaml", &text).unwrap_err();
    assert!(format!("{problems:?}").contains("has a constraint"), "{problems:?}");
}

#[test]
fn a_time_that_an_earlier_query_does_not_keep_in_order_needs_grace() {
    for (time, warns) in [("window_start", true), ("window_start, grace: 1h", false), ("window_end", false)] {
        let text = format!(
            "pipeline: p\ntopics: {{e: {{columns: at timestamp}}}}\nstages:\n  \
             a: {{sql: \"SELECT * FROM session(e, at, '1 s')\", to: visits}}\n  \
             b: {{sql: SELECT at FROM visits, to: sink, time: {time}}}"
        );
        let problems = planned(&text, &[]).1;
        assert_eq!(
            problems.iter().any(|problem| problem.message.contains("can be late")),
            warns,
            "{problems:?}"
        );
    }
}

#[test]
fn a_query_that_has_gained_an_aggregate_keeps_its_plan_and_can_be_renamed() {
    let file = |name: &str, rest: &str| {
        format!("{TOPICS}  {name}: {{read: events, to: sink, sql: 'SELECT sum(n) AS s{rest}}}")
    };
    let query = |spec: &PipelineSpec| spec.stages[0].query().unwrap().clone();
    let first = [planned(&file("s", " FROM rows'"), &[]).0];
    let (old_id, more) = (query(&first[0]).state_id, file("s", ", count(*) AS c FROM rows'"));
    assert_eq!(query(&planned(&more, &first).0).columns_added_since(old_id), None);
    let asking = PipelineSpec { may_extend_states: true, ..parse("p.yaml", &more).unwrap().unsplit() };
    let second = [plan_of(&asking, &first).0];
    assert_eq!(query(&second[0]).columns_added_since(old_id).unwrap(), ["c"]);
    assert_eq!(planned(&more, &second).0.plan, second[0].plan);
    let renamed = planned(&file("t", ", count(*) AS c FROM rows', was: s"), &second).0;
    assert_eq!(query(&renamed), query(&second[0]));
}
