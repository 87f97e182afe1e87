//! Tests queries of events that gain aggregates, and keep their states.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};

use super::cluster::{Cluster, sorted};
use super::{Row, groups};

/// The events of a cluster. The id of each is its index.
#[derive(Default)]
struct Events(Vec<Row>);

impl Events {
    /// Writes events with keys below `keys`, and returns the number of all.
    fn write(&mut self, cluster: &mut Cluster, keys: u64) -> u64 {
        for _ in 0..150 {
            let row = Row { id: self.0.len() as u64, k: Some(cluster.random(keys)), n: cluster.random(9) };
            cluster.write("e", row.id, Some(json!({"id": row.id, "k": row.k, "n": row.n})));
            self.0.push(row);
        }
        self.0.len() as u64
    }

    /// Returns the result for each group of the events with `n > 0`.
    fn expect(&self, result: impl Fn(Option<u64>, &[Row]) -> Json) -> Vec<Json> {
        let rows = Vec::from_iter(self.0.iter().copied().filter(|row| row.n > 0));
        sorted(groups(&rows).into_iter().map(|(k, rows)| result(k, &rows)).collect())
    }
}

fn since(rows: &[Row], first: u64) -> impl Iterator<Item = &Row> + Clone {
    rows.iter().filter(move |row| row.id >= first)
}

fn sum(rows: &[Row], first: u64) -> Option<u64> {
    since(rows, first).map(|row| row.n).reduce(|one, other| one + other)
}

fn distinct(rows: &[Row], first: u64, of: fn(&Row) -> u64) -> usize {
    BTreeSet::from_iter(since(rows, first).map(of)).len()
}

fn query(columns: &str) -> String {
    format!("SELECT k, {columns} FROM e WHERE n > 0 GROUP BY k")
}

#[test]
fn added_aggregates_count_later_events_and_the_others_keep_their_values() {
    const OLD: &str = "sum(n::bigint) s, count(DISTINCT n) d";
    const SECOND: &str = "max(id) hi, count(DISTINCT n) d, count(*) c, sum(n::bigint) s";
    let third = format!("floor(100 * avg(n::bigint))::int a, count(DISTINCT id % 5) e, {SECOND}");
    for partitions in [1, 3] {
        let (mut cluster, mut events) = (Cluster::new(&query(OLD), partitions), Events::default());
        events.write(&mut cluster, 40);
        cluster.result();
        // The shuffle has records of both earlier queries.
        let second = events.write(&mut cluster, 30);
        cluster.fill_shuffles();
        assert_eq!(cluster.extend(&query(SECOND)).unwrap(), ["hi", "c"]);
        let last = events.write(&mut cluster, 20);
        cluster.fill_shuffles();
        assert_eq!(cluster.extend(&query(&third)).unwrap(), ["a", "e"]);
        let result = |k, rows: &[Row]| {
            json!({
                "k": k, "s": sum(rows, 0), "d": distinct(rows, 0, |row| row.n),
                "c": since(rows, second).count(), "hi": since(rows, second).map(|row| row.id).max(),
                "a": sum(rows, last).map(|sum| 100 * sum / since(rows, last).count() as u64),
                "e": distinct(rows, last, |row| row.id % 5),
            })
        };
        assert_eq!(cluster.result(), events.expect(result));
        events.write(&mut cluster, 10);
        assert_eq!(cluster.result(), events.expect(result));

        // An edit that adds nothing need not ask.
        let others = "count(*) + max(id) + count(DISTINCT n) + count(DISTINCT id % 5) + avg(n::bigint)";
        cluster.edit(&query(&format!("0 * coalesce({others}, 0)::int z, 2 * sum(n::bigint) s")));
        events.write(&mut cluster, 50);
        let result = |k, rows: &[Row]| json!({"k": k, "z": 0, "s": sum(rows, 0).map(|sum| 2 * sum)});
        assert_eq!(cluster.result(), events.expect(result));
        assert_eq!(cluster.rejected, Vec::<String>::new());
    }
}

#[test]
fn a_query_with_added_aggregates_gives_the_usual_answer_from_the_beginning() {
    let mut cluster = Cluster::new(&query("sum(n::bigint) s"), 3);
    cluster.extend(&query("count(*) c, floor(avg(n::bigint))::int a, sum(n::bigint) s")).unwrap();
    let mut events = Events::default();
    events.write(&mut cluster, 20);
    let result = |k, rows: &[Row]| {
        let average = sum(rows, 0).map(|sum| sum / rows.len() as u64);
        json!({"k": k, "c": rows.len(), "a": average, "s": sum(rows, 0)})
    };
    assert_eq!(cluster.result(), events.expect(result));
}

#[test]
fn a_total_of_all_rows_behind_a_join_can_gain_an_aggregate() {
    let query = |columns| format!("SELECT {columns} FROM e JOIN f USING (id)");
    let mut cluster = Cluster::new(&query("sum(e.n) s"), 1);
    let row = |id| Some(json!({"id": id, "n": id}));
    [("e", 1), ("f", 1), ("e", 2)].into_iter().for_each(|(topic, id)| cluster.write(topic, id, row(id)));
    assert_eq!(cluster.result(), [json!({"s": 1})]);
    cluster.extend(&query("min(e.n) lo, sum(e.n) s")).unwrap();
    cluster.write("f", 2, row(2));
    assert_eq!(cluster.result(), [json!({"lo": 2, "s": 3})]);
}
