//! Plugins that exceed a limit with many records, and not with few.

use guests::KEEP_ALL;
use millstream_runtime::inline::{InlineAnswer, InlineBatch, InlineSpec, OnFailure};
use serde_json::json;

use super::states::{append, counting, counts};
use super::*;

const SLOW: &str = "(loop $again (br $again))";
const HUNGRY: &str = "(drop (memory.grow (i32.const 10000))) unreachable";
const VERBOSE: &str = "(return (call $ok (call $alloc (i32.const 40000000)) (i32.const 40000000)))";

fn plugin(name: &str, wasm: &[u8]) -> StagePlugin {
    let engine = crate::compiled::engine();
    StagePlugin {
        name: name.to_owned(),
        plugin: Arc::new(engine.load(wasm).expect("it is a plugin")),
        version: 0,
        grants: Grants::default(),
        previous: None,
        config: "{}".to_owned(),
        limits: PluginLimits { call_timeout_ms: 200, ..PluginLimits::default() },
    }
}

/// Returns a plugin that keeps all records, but fails with more than 8.
fn above_8(failure: &str) -> StagePlugin {
    let body = format!("(if (i32.gt_u (local.get $count) (i32.const 8)) (then {failure})) {KEEP_ALL}");
    plugin("limited", &guests::batch_guest(&body))
}

fn compiled(path: &str) -> StagePlugin {
    plugin("compiled", &std::fs::read(path).expect("the guest is there"))
}

#[tokio::test]
async fn a_large_batch_is_divided_and_counted_once() {
    let (fixture, mut stage) = counting(OnError::Stop);
    for (round, failure) in (1..).zip([SLOW, HUNGRY, VERBOSE]) {
        stage.plugins.splice(1.., [above_8(failure)]);
        fixture.apply(stage.clone()).await;
        append(&fixture, &["x"; 100]);
        fixture.until_committed(0, 100 * round).await;
    }
    assert_eq!(fixture.status().plugins[1].usage.failed_calls, 3);
    fixture.runtime.shutdown().await;
    assert_eq!(fixture.values("out"), counts(300));
}

#[tokio::test]
async fn timers_are_divided_too() {
    let (fixture, mut stage) = counting(OnError::Stop);
    let timers: Vec<_> = (1..=40).map(|at| json!({"clock": "wall", "at": at, "key": "k"})).collect();
    let config = json!({"calls": [{"call": "timers.set", "timers": timers}]}).to_string();
    stage.plugins =
        vec![StagePlugin { config, ..compiled(test_plugins::CONFORMANCE_KEEPING) }, above_8(SLOW)];
    fixture.apply(stage).await;
    append(&fixture, &["x"]);
    fixture.until("all timers have fired", |fixture| fixture.values("out").len() > 40).await;
    fixture.runtime.shutdown().await;
    assert_eq!(fixture.values("out").len(), 41);
}

#[tokio::test]
async fn the_many_outputs_of_one_record_are_divided_for_the_next_plugin() {
    let (fixture, mut stage) = counting(OnError::Stop);
    let copies = [vec![0, 2], [0, 0].repeat(39)].concat();
    stage.plugins.insert(0, plugin("copies", &guests::returning(&copies)));
    stage.plugins.push(above_8(SLOW));
    fixture.apply(stage).await;
    append(&fixture, &["x"]);
    fixture.until_committed(0, 1).await;
    fixture.runtime.shutdown().await;
    assert_eq!(fixture.values("out"), counts(40));
}

#[tokio::test]
async fn an_endless_loop_is_found_in_few_calls() {
    let fixture = Fixture::with(test_plugins::HOSTILE, Environment::default());
    let mut values = ["x"; 1000];
    values[777] = "loop";
    fixture.append("in", 0, &values);
    let mut stage = StageSpec { runner: None, ..fixture.sink("", OnError::Stop) };
    stage.plugins[0].limits.call_timeout_ms = 100;
    fixture.apply(stage.clone()).await;
    let failure = fixture.until_failed().await;
    assert_eq!((failure.kind, failure.offset, fixture.committed(0)), ("timeout", Some(777), Some(777)));
    assert_eq!(fixture.status().plugins[0].usage.failed_calls, 4);
    fixture.apply(StageSpec { on_error: OnError::DeadLetter("dead".into()), ..stage }).await;
    fixture.until_committed(0, 1000).await;
    fixture.runtime.shutdown().await;
    assert_eq!((fixture.values("out").len(), fixture.values("dead")), (999, vec!["loop".to_owned()]));
}

#[tokio::test]
async fn an_ingest_answers_for_all_parts_of_a_batch() {
    let fixture = Fixture::with(test_plugins::HOSTILE, Environment::default());
    let mut stage = StageSpec { runner: None, position: Position::Ingest, ..fixture.sink("", OnError::Stop) };
    stage.plugins.push(above_8(SLOW));
    let inlines =
        vec![InlineSpec { name: "in".to_owned(), stage, budget: patience(), on_failure: OnFailure::Pass }];
    fixture
        .runtime
        .apply(&Pipeline { name: "test".to_owned(), topics: Vec::new(), inlines, stages: Vec::new() })
        .await;
    let ingest = fixture.runtime.inlines("test").remove(0);
    let map =
        |values: &[&str]| ingest.map(InlineBatch { topic: "in".into(), partition: 0, batch: batch(values) });
    let mut values = ["x"; 16];
    let Ok(InlineAnswer::Records(kept)) = map(&values).await else { panic!("{:?}", fixture.status()) };
    assert!(kept.records.iter().map(|record| record.offset_delta).eq(0..16));
    values[13] = "reject";
    assert_eq!(map(&values).await, Ok(InlineAnswer::Rejected(vec![(13, "told to reject".to_owned())])));
    fixture.runtime.shutdown().await;
}

#[tokio::test]
async fn a_slow_sink_gets_smaller_polls() {
    let fixture = Fixture::new();
    fixture.append("in", 0, &["x"; 100]);
    let mut sink = fixture.sink("slow-above-8", OnError::Stop);
    sink.plugins[0].limits.call_timeout_ms = 200;
    fixture.apply(sink).await;
    fixture.until_committed(0, 100).await;
    assert_eq!((fixture.values("out").len(), fixture.status().plugins[0].usage.failed_calls), (100, 1));
    fixture.runtime.shutdown().await;
}
