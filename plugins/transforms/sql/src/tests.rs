//! Compares whole queries with plain computations. tests/connectors/sql_random.py compares many more with PostgreSQL.

mod added;
mod cluster;
mod times;

use std::collections::{BTreeMap, BTreeSet};

use millstream_sdk::testing::Input;
use serde_json::{Value as Json, json};

use self::cluster::{Cluster, sorted};

/// A row of the table `a` or `b`.
#[derive(Clone, Copy)]
struct Row {
    id: u64,
    k: Option<u64>,
    n: u64,
}

fn matches(a: &Row, b: &Row) -> bool {
    a.k.is_some() && a.k == b.k
}

fn groups(rows: &[Row]) -> BTreeMap<Option<u64>, Vec<Row>> {
    let mut groups: BTreeMap<_, Vec<Row>> = BTreeMap::new();
    rows.iter().for_each(|row| groups.entry(row.k).or_default().push(*row));
    groups
}

/// Changes both tables at random, and then empties them.
fn check(query: &str, expect: impl Fn(&[Row], &[Row]) -> Vec<Json>) {
    for partitions in [1, 3, 7] {
        let mut cluster = Cluster::new(query, partitions);
        let mut tables = [BTreeMap::new(), BTreeMap::new()];
        for step in 1..=240 {
            let side = cluster.random(2) as usize;
            let row =
                Row { id: cluster.random(30), k: cluster.random(7).checked_sub(1), n: cluster.random(6) };
            let padding = "x".repeat(cluster.random(900) as usize);
            let value = (cluster.random(4) > 0)
                .then(|| json!({"id": row.id, "k": row.k, "n": row.n, "pad": padding}));
            _ = if value.is_some() { tables[side].insert(row.id, row) } else { tables[side].remove(&row.id) };
            cluster.write(["a", "b"][side], row.id, value);
            if step % 80 == 0 {
                let [a, b] = tables.each_ref().map(|table| Vec::from_iter(table.values().copied()));
                assert_eq!(cluster.result(), sorted(expect(&a, &b)), "{query} on {partitions} partitions");
            }
        }
        (0..30).for_each(|id| ["a", "b"].into_iter().for_each(|topic| cluster.write(topic, id, None)));
        assert_eq!(cluster.result(), sorted(expect(&[], &[])), "{query}");
        assert_eq!(cluster.used_stores(), Vec::<&str>::new(), "{query}");
        assert_eq!(cluster.rejected, Vec::<String>::new(), "{query}");
    }
}

#[test]
fn totals_follow_their_rows() {
    let query = "SELECT k, count(*) c, sum(DISTINCT n) s, min(id) lo, left(max(n || pad), 1)::int hi FROM a GROUP BY k";
    check(query, |a, _| {
        let totals = |(k, rows): (_, Vec<Row>)| {
            let numbers = BTreeSet::from_iter(rows.iter().map(|row| row.n));
            json!({"k": k, "c": rows.len(), "s": numbers.iter().sum::<u64>(), "lo": rows[0].id, "hi": numbers.last()})
        };
        groups(a).into_iter().map(totals).collect()
    });
}

#[test]
fn a_full_join_keeps_equal_rows_and_rows_without_partners() {
    check(
        "SELECT a.n x, b.n y FROM a FULL JOIN b ON a.k = b.k AND a.n < b.n AND a.pad || b.pad <> '-'",
        |a, b| {
            let on = |a: &Row, b: &Row| matches(a, b) && a.n < b.n;
            let pairs =
                a.iter().flat_map(|a| b.iter().filter(|b| on(a, b)).map(|b| json!({"x": a.n, "y": b.n})));
            let left = a.iter().filter(|a| !b.iter().any(|b| on(a, b))).map(|a| json!({"x": a.n, "y": null}));
            let right =
                b.iter().filter(|b| !a.iter().any(|a| on(a, b))).map(|b| json!({"x": null, "y": b.n}));
            pairs.chain(left).chain(right).collect()
        },
    );
}

#[test]
fn in_has_three_truth_values() {
    let is_in = |a: &Row, b: &[Row]| {
        let mut rows = b.iter().filter(|b| b.n == a.n);
        let is_found = rows.clone().any(|b| matches(a, b));
        (is_found || rows.all(|b| a.k.and(b.k).is_some())).then_some(is_found)
    };
    check("SELECT id, k IN (SELECT k FROM b WHERE b.n = a.n) t FROM a", |a, b| {
        a.iter().map(|a| json!({"id": a.id, "t": is_in(a, b)})).collect()
    });
    check("SELECT n FROM a WHERE k NOT IN (SELECT k FROM b WHERE b.n = a.n)", |a, b| {
        a.iter().filter(|a| is_in(a, b) == Some(false)).map(|a| json!({"n": a.n})).collect()
    });
}

#[test]
fn rows_move_up_in_a_top_list() {
    let query = "SELECT k, r, id FROM (SELECT *, row_number() OVER (PARTITION BY k ORDER BY n DESC, id, pad) r FROM a) t WHERE r < 3";
    check(query, |a, _| {
        let first = |(k, mut rows): (Option<u64>, Vec<Row>)| {
            rows.sort_by_key(|row| std::cmp::Reverse(row.n));
            (1..3).zip(rows).map(move |(r, row)| json!({"k": k, "r": r, "id": row.id}))
        };
        groups(a).into_iter().flat_map(first).collect()
    });
}

#[test]
fn a_row_that_fails_is_left_out_and_is_reported_only_if_it_stays() {
    let query = "SELECT a.k, sum(60 / (a.n - b.n)) s FROM a JOIN b USING (id) GROUP BY 1";
    check(query, |a, b| {
        let mut sums: BTreeMap<_, i64> = BTreeMap::new();
        for (a, b) in a.iter().filter_map(|a| Some((a, b.iter().find(|b| b.id == a.id && b.n != a.n)?))) {
            *sums.entry(a.k).or_default() += 60 / (a.n.cast_signed() - b.n.cast_signed());
        }
        sums.into_iter().map(|(k, s)| json!({"k": k, "s": s})).collect()
    });
    let mut cluster = Cluster::new(query, 1);
    for (topic, id, n) in [("a", 1, 5), ("b", 1, 5), ("a", 2, 7), ("b", 2, 7), ("b", 1, 3)] {
        cluster.write(topic, id, Some(json!({"id": id, "k": 0, "n": n})));
        cluster.result();
    }
    cluster.advance(10_000);
    assert_eq!(cluster.result(), [json!({"k": 0, "s": 30})]);
    assert_eq!(
        cluster.rejected,
        ["division by zero, in sum(60 / (a.n - b.n)); the row has (k = 0, n = 7, n = 7)"]
    );
}

#[test]
fn a_case_or_a_join_guards_the_column_of_a_subquery() {
    let with = "WITH p AS (SELECT *, 60 / n AS v FROM a), q AS (SELECT *, 2 * v AS w FROM p)";
    let row = |a: &Row| json!({"id": a.id, "w": 120_u64.checked_div(a.n)});
    check(&format!("{with} SELECT id, CASE WHEN n > 0 THEN w END w FROM q"), |a, _| {
        a.iter().map(row).collect()
    });
    check(
        &format!("{with} SELECT id, w + 0 AS w FROM q WHERE n IN (SELECT n FROM b WHERE n > 0)"),
        |a, b| a.iter().filter(|a| b.iter().any(|b| b.n == a.n && b.n > 0)).map(row).collect(),
    );
}

#[test]
fn an_edit_of_having_rewrites_the_results_from_the_state() {
    let mut cluster = Cluster::new("SELECT k, sum(n) s FROM a GROUP BY k HAVING sum(n) < 60", 1);
    (0..100).for_each(|id| cluster.write("a", id, Some(json!({"k": id, "n": id}))));
    assert_eq!(cluster.result().len(), 60);
    cluster.edit("SELECT k, 2 * sum(n) twice FROM a GROUP BY k HAVING sum(n) >= 50");
    cluster.write("a", 55, None);
    assert_eq!(
        cluster.result(),
        sorted((50..100).filter(|k| *k != 55).map(|k| json!({"k": k, "twice": 2 * k})).collect())
    );
}

#[test]
fn the_null_of_json_is_a_group_of_its_own() {
    check("SELECT (CASE WHEN k > 2 THEN 'null' END)::jsonb j, count(*) c FROM a GROUP BY 1", |a, _| {
        let large = a.iter().filter(|row| row.k > Some(2)).count();
        [large, a.len() - large].into_iter().filter(|c| *c > 0).map(|c| json!({"j": null, "c": c})).collect()
    });
}

#[test]
fn a_row_without_its_primary_key_fails() {
    let mut cluster = Cluster::new("SELECT id, n FROM a", 1);
    cluster.write("a", 1, Some(json!({"id": 1, "n": 1})));
    cluster.write("a", 2, Some(json!({"n": 2})));
    assert_eq!(cluster.result(), [json!({"id": 1, "n": 1})]);
    assert!(cluster.rejected[0].starts_with(r#"column "id" is null"#), "{:?}", cluster.rejected);
}

#[test]
fn the_variance_of_reals_has_all_their_digits() {
    let mut cluster = Cluster::new("SELECT variance(n::real) v FROM a", 1);
    for n in [1_234_567, 1_234_568] {
        cluster.write("a", n, Some(json!({"n": n})));
    }
    assert_eq!(cluster.result(), [json!({"v": 0.5})]);
}

#[test]
fn a_flattened_row_of_debezium_is_read_as_a_captured_one() {
    let mut cluster = Cluster::new("SELECT doc->>'color' c FROM e", 1);
    let row = |doc| [Input::value(json!({"doc": doc}).to_string()).header("__debezium.context.taskId", "0")];
    let outputs = cluster.first_piece().run(row(json!(r#"{"color":"red"}"#))).unwrap().outputs;
    assert_eq!(outputs[0].json(), json!({"c": "red"}));
    let stop = cluster.first_piece().run(row(json!(["__debezium_unavailable_value"]))).unwrap_err();
    assert!(stop.reason().contains("REPLICA IDENTITY FULL"), "{stop:?}");
}
