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
    let (narrow, marks) = narrowing.apply(&whole(values)).unwrap();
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
