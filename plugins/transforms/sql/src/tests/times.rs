//! Windows and joins by event time, which moves while the events arrive.

use std::collections::{BTreeMap, BTreeSet};

use millstream_sdk::testing::Input;
use serde_json::{Value as Json, json};

use super::cluster::{Cluster, GRACE_MS, sorted};

#[derive(Clone, Copy)]
struct Event {
    id: u64,
    k: u64,
    t: u64,
}

/// `kept` names the stores that are not empty in the end.
fn check(query: &str, kept: &[&str], expect: impl Fn(&[Event], &[Event]) -> Vec<Json>) {
    for partitions in [1, 3] {
        let mut cluster = Cluster::new(query, partitions);
        let mut topics = [Vec::new(), Vec::new()];
        for id in 0..400 {
            let side = cluster.random(2) as usize;
            let clock = 1000 + id * 2;
            let event = Event { id, k: cluster.random(3), t: clock - cluster.random(GRACE_MS as u64 + 1) };
            if cluster.random(25) == 0 {
                cluster.advance(clock.cast_signed());
            }
            if topics[side].iter().all(|other: &Event| (other.k, other.t) != (event.k, event.t)) {
                topics[side].push(event);
                cluster.write(["e", "f"][side], id, Some(json!({"id": id, "k": event.k, "t": event.t})));
            }
        }
        assert!(!cluster.result().is_empty(), "{query} waits for the end");
        cluster.advance(10_000);
        assert_eq!(cluster.result(), sorted(expect(&topics[0], &topics[1])), "{query}");
        assert_eq!((cluster.late(), &cluster.used_stores()[..]), (0, kept), "{query}");
    }
}

#[test]
fn a_top_list_of_hopping_windows_is_written_once() {
    let query = "WITH w AS (SELECT window_start s, k, count(DISTINCT id % 9) c FROM hop(e, t, '20 ms', '50 ms') GROUP BY 1, 2) \
                 SELECT DISTINCT ON (s) (extract(epoch FROM s) * 1000)::int ms, k, c FROM w ORDER BY s, c DESC, k DESC";
    check(query, &[], |e, _| {
        let best = |start: u64| {
            let mut groups: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
            for event in e.iter().filter(|event| (start..start + 50).contains(&event.t)) {
                groups.entry(event.k).or_default().insert(event.id % 9);
            }
            groups
                .iter()
                .map(|(k, ids)| (ids.len(), k))
                .max()
                .map(|(c, k)| json!({"ms": start, "k": k, "c": c}))
        };
        (0..2000).step_by(20).filter_map(best).collect()
    });
}

#[test]
fn rows_wait_for_the_totals_of_their_hopping_windows() {
    let rows = "hop(f, t, '10 ms', '30 ms') f";
    let totals = "(SELECT window_end, k, sum(id) s FROM hop(e, t, '10 ms', '30 ms') GROUP BY 1, 2) w";
    for (join, is_outer) in
        [(format!("{rows} LEFT JOIN {totals}"), true), (format!("{totals} JOIN {rows}"), false)]
    {
        check(
            &format!("SELECT id, s FROM {join} ON w.window_end = f.window_end AND w.k = f.k"),
            &[],
            |e, f| {
                let mut results = Vec::new();
                for window in (0..2000).step_by(10).map(|start| start..start + 30) {
                    for f in f.iter().filter(|f| window.contains(&f.t)) {
                        let ids = e.iter().filter(|e| e.k == f.k && window.contains(&e.t)).map(|e| e.id);
                        let sum = ids.reduce(|sum, id| sum + id);
                        results.extend((is_outer || sum.is_some()).then(|| json!({"id": f.id, "s": sum})));
                    }
                }
                results
            },
        );
    }
}

#[test]
fn a_later_group_gets_all_windows_of_panes_that_close_together() {
    let query = "WITH w AS (SELECT window_end s, k, sum(id) c FROM hop(e, t, '10 ms', '50 ms') GROUP BY 1, 2) \
                 SELECT (extract(epoch FROM s) * 1000)::int ms, max(c) c, count(*) n FROM w GROUP BY s";
    check(query, &[], |e, _| {
        let totals = |end: u64| {
            let mut sums: BTreeMap<u64, u64> = BTreeMap::new();
            for event in e.iter().filter(|event| (end - 50..end).contains(&event.t)) {
                *sums.entry(event.k).or_default() += event.id;
            }
            sums.values().max().map(|most| json!({"ms": end, "c": most, "n": sums.len()}))
        };
        (50..2000).step_by(10).filter_map(totals).collect()
    });
}

#[test]
fn a_late_row_counts_in_its_open_windows() {
    let query = "SELECT (extract(epoch FROM window_start) * 1000)::int ms, sum(n) s FROM hop(e, t, '10 ms', '30 ms') GROUP BY window_start";
    let mut cluster = Cluster::new(query, 1);
    for (n, passed_ms) in [(1, 1010), (10, 1020), (100, 1030), (1000, 5000)] {
        cluster.write("e", 0, Some(json!({"n": n, "t": 1005})));
        cluster.advance(passed_ms + GRACE_MS);
    }
    let sums = [(980, 1), (990, 11), (1000, 111)].map(|(ms, s)| json!({"ms": ms, "s": s}));
    assert_eq!((cluster.result(), cluster.late()), (sorted(sums.into()), 1 + 2 + 3));
}

/// A flush moves event time to the latest of these timestamps.
#[test]
fn a_shuffle_has_the_times_of_its_rows_and_not_those_of_their_records() {
    for query in [
        "SELECT count(*) FROM tumble(e, t, '1 s') GROUP BY window_end",
        "SELECT count(*) FROM session(e, t, '1 s', k) GROUP BY k, window_end",
        "SELECT e.k FROM e JOIN f ON e.k = f.k AND e.t = f.t",
    ] {
        let record = |t| Input::value(json!({"k": 1, "t": t}).to_string()).timestamp(9_000_000);
        for times in [&[Some(300), Some(700), Some(500)][..], &[None, Some(700), Some(100), Some(200), None]]
        {
            let timestamps = Cluster::new(query, 1).shuffled_timestamps(times.iter().map(record));
            assert_eq!(timestamps.iter().max(), Some(&700), "{query}");
        }
    }
}

#[test]
fn sessions_merge_in_any_order() {
    check(
        "SELECT k, count(*) c FROM session(e, t, '15 ms', k) GROUP BY k, window_start, window_end",
        &[],
        |e, _| {
            let mut events = e.to_vec();
            events.sort_by_key(|event| (event.k, event.t));
            let sessions = events.chunk_by(|one, next| one.k == next.k && next.t < one.t + 15);
            sessions.map(|session| json!({"k": session[0].k, "c": session.len()})).collect()
        },
    );
}

#[test]
fn no_row_of_an_outer_join_within_a_time_is_late_for_the_next_window() {
    let query = "WITH j AS (SELECT e.t, f.id FROM e LEFT JOIN f ON e.k = f.k AND f.t >= e.t - interval '3 ms' AND f.t - e.t <= '9 ms') \
                 SELECT count(*) c, count(id) paired FROM tumble(j, t, '5 ms') GROUP BY window_end";
    check(query, &[], |e, f| {
        let mut windows: BTreeMap<u64, [usize; 2]> = BTreeMap::new();
        for e in e {
            let partners = f.iter().filter(|f| f.k == e.k && (e.t - 3..=e.t + 9).contains(&f.t)).count();
            let [rows, paired] = windows.entry(e.t / 5).or_default();
            *rows += partners.max(1);
            *paired += partners;
        }
        windows.values().map(|[c, paired]| json!({"c": c, "paired": paired})).collect()
    });
}

#[test]
fn an_event_gets_the_version_of_its_time() {
    let lateral =
        "LATERAL (SELECT id FROM f WHERE f.k = e.k AND f.t <= e.t ORDER BY f.t DESC LIMIT 1) v ON true";
    for right in [lateral, "f FOR SYSTEM_TIME AS OF e.t AS v ON v.k = e.k"] {
        check(&format!("SELECT e.id, v.id version FROM e LEFT JOIN {right}"), &["meta"], |e, f| {
            let version =
                |e: &Event| f.iter().filter(|f| f.k == e.k && f.t <= e.t).max_by_key(|f| f.t).map(|f| f.id);
            e.iter().map(|e| json!({"id": e.id, "version": version(e)})).collect()
        });
    }
}

#[test]
fn a_row_that_is_inserted_again_ends_its_delete() {
    let mut cluster =
        Cluster::new("SELECT v.n FROM e JOIN a FOR SYSTEM_TIME AS OF e.t AS v ON v.id = e.k", 1);
    let version = |n, t| Some(json!({"id": 1, "n": n, "t": t}));
    for row in [version(4, Some(100)), None, version(5, None), None, version(6, Some(100))] {
        cluster.write("a", 1, row);
    }
    cluster.write("e", 0, Some(json!({"k": 1, "t": 900})));
    cluster.advance(10_000);
    assert_eq!(cluster.result(), [json!({"n": 6})]);
}

/// All records have the timestamp 500.
#[test]
fn a_delete_takes_effect_at_the_timestamp_of_its_record() {
    for last_time in [Some(200), None] {
        let mut cluster =
            Cluster::new("SELECT e.id FROM e JOIN a FOR SYSTEM_TIME AS OF e.t AS v ON v.id = e.k", 1);
        for row in [Some(json!({"id": 1, "t": 100})), Some(json!({"id": 1, "t": last_time})), None] {
            cluster.write("a", 1, row);
        }
        for t in [499, 500] {
            cluster.write("e", 0, Some(json!({"id": t, "k": 1, "t": t})));
        }
        cluster.advance(10_000);
        assert_eq!(cluster.result(), [json!({"id": 499})], "{last_time:?}");
    }
}

#[test]
fn a_result_that_has_waited_does_not_have_the_time_of_its_deadline() {
    let on = "ON e.k = f.k AND f.t BETWEEN e.t - interval '30 ms' AND e.t + interval '70 ms'";
    for (from, expected) in [
        (format!("e FULL JOIN f {on}"), &[150, 300, 700][..]),
        (format!("e JOIN f {on}"), &[150]),
        ("session(e, t, '15 ms') e".to_owned(), &[114, 314]),
    ] {
        let mut cluster = Cluster::new(&format!("SELECT e.k FROM {from}"), 1);
        for (topic, t) in [("f", 150), ("e", 100), ("e", 300), ("f", 700)] {
            cluster.write(topic, 0, Some(json!({"k": 1, "t": t})));
            cluster.result();
        }
        cluster.advance(10_000);
        assert_eq!(cluster.timestamps, expected, "{from}");
    }
}
