//! Looks customers up for orders.

use millstream_sdk::testing::{Harness, Input, Outcome};

use super::Enrich;

/// Runs orders with the table of customers.
fn enriched(config: &str, orders: impl IntoIterator<Item = Input>) -> Outcome {
    let mut harness = Harness::<Enrich>::new(config).unwrap();
    let customers = [("c1", r#"{"name": "Ann", "id": 1.50}"#), ("7", "seven"), ("true", "[]")];
    harness.table("customers", customers).run(orders).unwrap()
}

fn texts(outcome: &Outcome) -> Vec<String> {
    assert_eq!(outcome.rejected, []);
    outcome.outputs.iter().map(millstream_sdk::testing::Emitted::text).collect()
}

#[test]
fn the_value_of_a_field_is_looked_up() {
    let config = r#"{"table": "customers", "by": "customer.id", "as": "c"}"#;
    let orders = [
        r#"{"customer": {"id": "c1"}, "total": 2.50}"#,
        r#"{"customer": {"id": 7}, "c": "replaced"}"#,
        r#"{"customer.id": true}"#,
        r#"{"customer.id": 7.0}"#,
    ];
    assert_eq!(
        texts(&enriched(config, orders.map(Input::value))),
        [
            r#"{"customer": {"id": "c1"}, "total": 2.50,"c":{"name": "Ann", "id": 1.50}}"#,
            r#"{"customer": {"id": 7}, "c": "seven"}"#,
            r#"{"customer.id": true,"c":[]}"#,
            r#"{"customer.id": 7.0,"c":"seven"}"#,
        ]
    );
}

#[test]
fn without_a_field_the_key_of_the_record_is_looked_up() {
    let orders =
        [Input::value("{}").key("c1"), Input::value("{}").key("c2"), Input::value("{}"), Input::null()];
    let expected = [
        r#"{"customers":{"name": "Ann", "id": 1.50}}"#,
        r#"{"customers":null}"#,
        r#"{"customers":null}"#,
        "",
    ];
    assert_eq!(texts(&enriched(r#"{"table": "customers"}"#, orders)), expected);
}

#[test]
fn records_without_a_value_can_be_dropped_or_rejected() {
    let orders = || [r#"{"id": "c2"}"#, r#"{"id": null}"#, "{}", r#"{"id": "c1"}"#].map(Input::value);
    let config = r#"{"table": "customers", "by": "id", "missing": "drop"}"#;
    assert_eq!(texts(&enriched(config, orders())).len(), 1);
    let outcome = enriched(&config.replace("drop", "reject"), orders());
    let reasons: Vec<_> = outcome.rejected.iter().map(|rejected| rejected.reason.as_str()).collect();
    assert_eq!(reasons[0], r#"table "customers" has no key c2"#);
    assert_eq!((reasons.len(), outcome.outputs.len()), (3, 1));
}

#[test]
fn a_record_without_a_possible_key_is_rejected() {
    let outcome =
        enriched(r#"{"table": "customers", "by": "id"}"#, [r#"{"id": ["c1"]}"#, "text"].map(Input::value));
    assert_eq!(outcome.rejected.len(), 2);
}

#[test]
fn a_field_finds_the_object_that_capture_writes_as_a_key() {
    let mut harness = Harness::<Enrich>::new(r#"{"table": "t", "by": "k"}"#).unwrap();
    let rows =
        [(r#"{"id":7}"#, "1"), (r#"{"id":"a\"b"}"#, "2"), (r#"{"id":"8"}"#, "3"), (r#"{"id":1.50}"#, "4")];
    let keys = ["7", r#""7""#, "7.0", r#""a\u0022b""#, "8", "1.50", "9"];
    let outcome = harness.table("t", rows).run(keys.map(|key| Input::value(format!(r#"{{"k":{key}}}"#))));
    let values = keys.iter().zip(["1", "1", "1", "2", "3", "4", "null"]);
    let expected: Vec<_> = values.map(|(key, value)| format!(r#"{{"k":{key},"t":{value}}}"#)).collect();
    assert_eq!(texts(&outcome.unwrap()), expected);
    assert!(harness.missing().is_empty());
}

#[test]
fn keys_that_cant_be_in_a_table_of_objects_are_reported() {
    for (config, key) in
        [(r#"{"table": "t"}"#, r#"{"id":7}"#), (r#"{"table": "t", "by": "k"}"#, r#"{"a":7,"b":1}"#)]
    {
        let mut harness = Harness::<Enrich>::new(config).unwrap();
        harness.table("t", [(key, "1")]).run([Input::value(r#"{"k":7}"#).key("7")]).unwrap();
        assert_eq!(harness.missing(), [r#"a JSON object as its key, like the keys of table "t""#]);
    }
}

/// A misspelt table is an empty store for the host.
#[test]
fn an_empty_table_is_logged_once() {
    let config = r#"{"table": "custmers"}"#;
    let outcome = enriched(config, ["{}", "{}"].map(|order| Input::value(order).key("c1")));
    assert_eq!(outcome.log.len(), 1);
    assert!(outcome.log[0].1.contains("add `tables: {custmers: TOPIC}`"), "{:?}", outcome.log);
    let outcome = enriched(r#"{"table": "customers"}"#, [Input::value("{}").key("c9")]);
    assert_eq!(outcome.log, []);
}

#[test]
fn a_field_that_no_record_has_is_reported() {
    let mut harness = Harness::<Enrich>::new(r#"{"table": "customers", "by": "custmer"}"#).unwrap();
    harness.run([r#"{"customer": 7}"#]).unwrap();
    assert_eq!(harness.missing(), [r#"the field "custmer""#]);
    harness.run([r#"{"custmer": 7}"#]).unwrap();
    assert!(harness.missing().is_empty());
}

#[test]
fn a_field_finds_a_key_as_clients_write_it() {
    for (key, field) in [
        (r#"{"id": 8}"#, "8"),
        (r#"{ "id": "id" }"#, r#""id""#),
        (r#"{"id": "\u00e9\ud83d\ude00"}"#, r#""é😀""#),
        (r#""x""#, r#""x""#),
        (r#"{"schema":{"type":"struct"},"payload":{"id":9}}"#, "9"),
        ("2.50", "2.50"),
    ] {
        let mut harness = Harness::<Enrich>::new(r#"{"table": "t", "by": "k", "as": "k"}"#).unwrap();
        let records = [field, "0"].map(|field| Input::value(format!(r#"{{"k":{field}}}"#)));
        let outcome = harness.table("t", [(key, "1")]).run(records).unwrap();
        assert_eq!(texts(&outcome), [r#"{"k":1}"#, r#"{"k":null}"#], "{key}");
    }
}

const BY_FIELD: &str = r#"{"table": "t", "by": "k", "missing": "reject"}"#;

fn finds(harness: &mut Harness<Enrich>, field: &str) -> bool {
    harness.run([Input::value(format!(r#"{{"k":{field}}}"#))]).unwrap().rejected.is_empty()
}

#[test]
fn a_table_can_get_keys_of_further_forms() {
    let keys =
        [r#"{"id":0}"#, r#"{"id": 1}"#, r#"{ "id" : 2 }"#, r#""3""#, r#"{"schema":{},"payload":{"id":4}}"#];
    let mut harness = Harness::<Enrich>::new(BY_FIELD).unwrap();
    for last in 0..keys.len() {
        harness.table("t", keys[..=last].iter().map(|key| (*key, "1")).chain([(r#"{"other":9}"#, "1")]));
        assert!(!finds(&mut harness, "9"));
        assert!((0..=last).all(|id| finds(&mut harness, &id.to_string())), "{last}");
    }
}

#[test]
fn a_number_finds_a_key_with_trailing_zeros() {
    for (key, field, is_found) in [
        ("1.50", "1.5", true),
        (r#"{"id":1.5000}"#, "1.50", true),
        (r#"{"id":"12.00"}"#, "12", true),
        ("1.501", "1.5", false),
        ("120", "12.0", false),
        ("1.10", r#""1.1""#, false),
    ] {
        let mut harness = Harness::<Enrich>::new(BY_FIELD).unwrap();
        assert_eq!(finds(harness.table("t", [(key, "1")]), field), is_found, "{key}");
    }
}

#[test]
fn the_key_of_a_record_finds_its_other_spellings() {
    for (one, other, count) in
        [("EUR", r#""EUR""#, 1), (r#"{"id":7}"#, r#"{"id": 7}"#, 1), (r#"{"a":7}"#, r#"{"b":7}"#, 0)]
    {
        for (row, key) in [(one, other), (other, one)] {
            let mut harness = Harness::<Enrich>::new(r#"{"table": "t", "missing": "drop"}"#).unwrap();
            let outcome = harness.table("t", [(row, "1")]).run([Input::value("{}").key(key)]).unwrap();
            assert_eq!(texts(&outcome).len(), count, "{key}");
        }
    }
}

#[test]
fn the_envelope_of_a_delete_is_a_missing_row() {
    for (value, is_found) in [
        (r#"{"before":{"id":7},"after":null,"op":"d"}"#, false),
        (r#"{"source": {}, "op": "d", "before": {}}"#, false),
        (r#"{"schema":{},"payload":{"before":{},"after":null,"op":"d"}}"#, false),
        (r#"{"schema":null,"payload":null}"#, false),
        (r#"{"before":null,"after":{"op":"d"},"op":"c"}"#, true),
        (r#"{"op":"d"}"#, true),
    ] {
        let mut harness = Harness::<Enrich>::new(BY_FIELD).unwrap();
        assert_eq!(finds(harness.table("t", [(r#"{"id":7}"#, value)]), "7"), is_found, "{value}");
    }
}
