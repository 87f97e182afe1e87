//! Compares narrow records with their originals.

use bytes::Bytes;
use millstream_port::{Changelog, StateError};
use millstream_record::{BatchBuilder, Header};
use serde_json::{Value, json};

use super::originals::Originals;
use super::reader::{has_marks, unmarked};
use super::*;
use crate::batch::InputBatch;
use crate::batch::tests::open;
use crate::clock::SystemClock;
use crate::outputs::{OutputRecord, Transformed};
use crate::stage::chain::next_input;
use crate::stage::memory::MemoryCluster;
use crate::state::{MemoryStores, StateBackend};

/// The timestamp of a record is its index. `@` stands for a long member.
fn batch(values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(1 << 20);
    for (time, value) in (0_i64..).zip(values) {
        let value = value.replace('@', r#""note":"a long text that no plugin ever reads""#);
        builder.append(time, None, Some(value.as_bytes()), [Header { key: b"h", value: None }]).unwrap();
    }
    builder.finish().unwrap().into()
}

fn whole(values: &[&str]) -> InputBatch {
    open(&batch(values), 0).unwrap().unwrap()
}

fn described(json: Value) -> Description {
    serde_json::from_value(json).unwrap()
}

fn shuffled(plugin: &Description, values: &[&str]) -> InputBatch {
    let narrowing = Narrowing::new(plugin, &["k"]).unwrap();
    let (narrow, marks) = narrowing.apply(&whole(values), &|_| true).unwrap();
    let outputs =
        (0..narrow.count()).map(|index| OutputRecord { index, ..OutputRecord::default() }).collect();
    let mut out = Transformed { outputs, ..Transformed::default() };
    marks.attach(&narrow, &mut out);
    InputBatch { topic: "__by.p.s".into(), lineage: Vec::new(), ..next_input(&narrow, &out) }
}

fn value(input: &InputBatch, at: usize) -> &[u8] {
    input.fields(&input.records[at]).fields().1.unwrap()
}

fn records(input: &InputBatch) -> BTreeSet<(i64, Vec<u8>)> {
    input.records.iter().map(|record| (record.timestamp, input.body(record).to_vec())).collect()
}

async fn restored(marked: &InputBatch, stored: &[&str]) -> Result<InputBatch, StateError> {
    let cluster = Arc::new(MemoryCluster::new(SystemClock::shared()));
    cluster.create_topic("orders", 4);
    for values in stored.chunks(2) {
        cluster.append("orders", 3, &batch(values));
    }
    let stores = Arc::new(MemoryStores::default());
    let backend = StateBackend { changelogs: cluster.clone(), stores, placement: cluster };
    let source = Changelog { topic: "orders".into(), ..Changelog::default() };
    Originals::new(Some(backend), vec![source]).restore(marked).await
}

#[test]
fn each_path_finds_the_same_in_a_narrow_record() {
    let values = [
        r#"{"k":1,@,"a":{"b":2},"k" : 3.0} "#,
        r#"{@,"a.b":1,"\u006b":"x","é":null}"#,
        r#"{"a":[{"b":1},{"b":2}],@,"c/d":[5,6]}"#,
        r#"{"a":{"b":1},"a":7,"c":{"d":[8,9]},@}"#,
        "{@}",
    ];
    let paths = ["k", "a.b", "a.1.b", "/c~1d/1", "é"];
    let plugin = described(json!({ "fields": paths }));
    let narrow = unmarked(&shuffled(&plugin, &values), Forms::of(&plugin)).unwrap().batch;
    let originals = whole(&values);
    assert!(!has_marks(&narrow));
    for (at, text) in values.iter().enumerate() {
        assert!(value(&narrow, at).len() < text.len(), "{text}");
        for path in paths.map(|path| FieldPath::new(path).unwrap()) {
            assert_eq!(path.all(value(&narrow, at)), path.all(value(&originals, at)), "{path:?} in {text}");
        }
    }
}

#[test]
fn other_values_and_captured_changes_stay_whole() {
    let plugin = described(json!({ "fields": ["k"] }));
    for text in [
        "",
        "@",
        "[{@}]",
        "{@",
        "{@} x",
        r#"{@,"x":tru}"#,
        r#"{@,"op":"u"}"#,
        r#"{"schema":null,@}"#,
        r#"{"x":1}"#,
    ] {
        assert_eq!(value(&shuffled(&plugin, &[text, "{@}"]), 0), value(&whole(&[text]), 0), "{text}");
    }
}

#[tokio::test]
async fn a_plugin_with_other_fields_gets_the_originals_or_an_error() {
    let values = [r#"{"k":1,@}"#, "no JSON", r#"{"k":2,"a":3,@}"#];
    let marked = shuffled(&described(json!({ "fields": ["k"] })), &values);
    for other in [json!({}), json!({ "fields": ["k", "a"] })] {
        assert!(unmarked(&marked, Forms::of(&described(other))).is_none());
    }
    assert_eq!(records(&restored(&marked, &values).await.unwrap()), records(&whole(&values)));
    for stored in [&values[..2], &[values[0]; 3][..]] {
        assert!(matches!(restored(&marked, stored).await, Err(StateError::Fatal(_))));
    }
}

fn summing(slice_ms: u64) -> Description {
    described(
        json!({ "fields": ["k", "a"], "keeps_time": true, "combines": { "numbers": ["a"], "slice_ms": slice_ms } }),
    )
}

/// Returns the partial of each record that the plugin gets; null for a single record.
fn partials(plugin: &Description, values: &[&str]) -> Vec<Value> {
    let batch = unmarked(&shuffled(plugin, values), Forms::of(plugin)).unwrap().batch;
    let last = batch.records.iter().map(|record| batch.fields(record).fields().2.last().unwrap().value);
    last.map(|json| json.map_or(Value::Null, |json| serde_json::from_slice(json).unwrap())).collect()
}

#[test]
fn sums_are_exact_and_leave_out_unusual_numbers() {
    let usual = [r#"{"a":0.1}"#, r#"{"a":9,"a":-0.35}"#, r#"{"a":null}"#, "{}", r#"{"a":0.20}"#];
    let numbers = json!({ "a": { "count": 3, "sum": "-0.05", "min": "-0.35", "max": "0.20" } });
    for unusual in [r#"{"a":1e2}"#, r#"{"a":"1"}"#, r#"{"a":123456789012345}"#, r#"{"a":[1.5]}"#, "x"] {
        let values = [&usual[..], &[unusual, "{}"][..]].concat();
        let expected = [json!({ "count": 5, "earliest": 0, "numbers": numbers }), Value::Null, Value::Null];
        assert_eq!(partials(&summing(1000), &values), expected, "{unusual}");
    }
}

#[tokio::test]
async fn partials_have_each_record_once() {
    let texts: Vec<String> = (0..900).map(|at| format!(r#"{{"k":{},"a":{at},@}}"#, at * at % 3)).collect();
    let values: Vec<&str> = texts.iter().map(String::as_str).collect();
    for (slice_ms, count) in [(30, 60), (1000, 5)] {
        let plugin = summing(slice_ms);
        let all = partials(&plugin, &values);
        let sums = all.iter().map(|of| of["numbers"]["a"]["sum"].as_str().unwrap().parse::<u64>().unwrap());
        assert_eq!((all.len(), sums.sum::<u64>()), (count, 899 * 450));
        let marked = shuffled(&plugin, &values);
        assert!(unmarked(&marked, Forms::of(&summing(7))).is_none());
        let originals = restored(&marked, &values).await.unwrap();
        assert_eq!((originals.len(), records(&originals)), (900, records(&whole(&values))));
        assert_eq!((0..900).filter(|at| reader::may_cut(&originals, *at)).count(), count);
    }
}
