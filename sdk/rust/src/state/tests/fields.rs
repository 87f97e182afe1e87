//! Tests of stored fields that a type lacks.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::prelude::*;
use crate::state::{Bytes, Format, Value};
use crate::testing::{Harness, Input};
use crate::window::Windows;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Count {
    count: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Renamed {
    seen: u64,
}

#[transform]
fn store(record: Record, _: &mut Output, values: &mut State<Bytes>) -> Result<()> {
    values.put(record.key(), record.text()?.into())
}

/// Reads the value of a key. With `FORMAT` 1, it converts those of format 0.
struct Reader<T, const FORMAT: u32>(State<T>);

impl<T: Value, const FORMAT: u32> Transform for Reader<T, FORMAT> {
    type Config = NoConfig;

    fn new(_: NoConfig) -> Result<Self> {
        State::open_format("values", Format::new(FORMAT).older(0, Ok)).map(Self)
    }

    fn record(&mut self, record: Record, _: &mut Output) -> Result<()> {
        self.0.get(record.key())?.map(drop).ok_or("no value".into())
    }
}

fn stored(json: &str) -> Harness<store> {
    let mut harness = Harness::new("null").unwrap();
    harness.run(["a", "b"].map(|key| Input::value(json).key(key))).unwrap();
    harness
}

/// Returns the log, or the reason for the stop.
fn told<T: Transform>(harness: &mut Harness<T>) -> String {
    match harness.run(["a", "b"].map(|key| Input::null().key(key).timestamp(1))) {
        Ok(outcome) => {
            assert!(outcome.rejected.is_empty(), "{outcome:?}");
            outcome.log.into_iter().map(|(_, line)| line).collect()
        }
        Err(Error::Stop(reason)) => reason,
        Err(other) => panic!("{other:?}"),
    }
}

fn read<T: Value>(json: &str) -> String {
    told(&mut stored(json).upgrade::<Reader<T, 0>>("null").unwrap())
}

#[track_caller]
fn assert_renamed(told: &str) {
    let reason = r#"has the field "count", which the type lacks, and lacks the type's field "seen""#;
    assert!(told.contains(reason) && told.contains("--rebuild"), "{told}");
}

#[test]
fn a_renamed_field_stops_the_stage() {
    #[derive(Clone, Serialize, Deserialize)]
    enum Nested {
        Wrapped(Option<Renamed>),
        Named { all: BTreeMap<u8, (bool, Renamed)> },
    }
    assert_renamed(&read::<Renamed>(r#"{"count":3}"#));
    assert_renamed(&read::<Vec<Renamed>>(r#"[{"seen":1}, {"count" : {"a":1,"b":2}}]"#));
    assert_renamed(&read::<Nested>(r#"{"Wrapped":{"count":3}}"#));
    assert_renamed(&read::<Nested>(r#"{"Named":{"all":{"7":[true,{"count":3}]}}}"#));
}

#[test]
fn a_removed_field_is_named_once() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Lenient {
        #[serde(alias = "count")]
        seen: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        omitted: Option<u64>,
    }
    let warning = r#"store "values": the type lacks the stored field "last", so writes drop it"#;
    assert_eq!(read::<Count>(r#"{"count":3,"last":{"count":1}}"#), warning);
    assert_eq!(read::<Lenient>(r#"{"count":3,"last":1}"#), warning);
}

#[test]
fn values_that_lose_nothing_are_read_quietly() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Various {
        #[serde(skip_deserializing)]
        computed: u64,
        raw: Box<RawValue>,
        any: serde_json::Value,
        wide: (u128, f32, char),
        added: Option<u64>,
    }
    #[derive(Clone, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        count: Count,
        #[serde(flatten)]
        rest: HashMap<String, i8>,
    }
    let various = r#"{"computed":1,"raw":{"a":1},"any":{"b":[null,-1,0.5,"\n"]},"wide":[1,2,"c"]}"#;
    assert_eq!(read::<Various>(various), "");
    assert_eq!(read::<Flat>(r#"{"count":3,"other":-1}"#), "");
    assert_eq!(read::<Renamed>(r#"{"count":null}"#), "");
}

#[test]
fn conversions_and_tables_may_ignore_fields() {
    let json = r#"{"count":3}"#;
    assert_eq!(told(&mut stored(json).upgrade::<Reader<Renamed, 1>>("null").unwrap()), "");
    let mut harness = Harness::<Reader<Renamed, 0>>::new("null").unwrap();
    assert_eq!(told(harness.table("values", [("a", json), ("b", json)])), "");
}

struct Windowed<T>(Windows<T>);

impl<T: Serialize + DeserializeOwned + Clone + Default + 'static> Transform for Windowed<T> {
    type Config = bool;

    fn new(has_sessions: bool) -> Result<Self> {
        let size = Duration::from_secs(1);
        let windows =
            if has_sessions { Windows::sessions(size, |one, _| one) } else { Windows::tumbling(size) };
        windows.open("windows").map(Self)
    }

    fn record(&mut self, record: Record, _: &mut Output) -> Result<()> {
        self.0.update(record.key(), record.timestamp(), Option::unwrap_or_default).map(drop)
    }
}

#[test]
fn a_renamed_field_of_a_window_stops_the_stage() {
    for has_sessions in ["false", "true"] {
        let mut harness = Harness::<Windowed<Count>>::new(has_sessions).unwrap();
        assert_eq!(told(&mut harness), "");
        assert_renamed(&told(&mut harness.upgrade::<Windowed<Renamed>>(has_sessions).unwrap()));
    }
}
