//! Tests records that the host has added up, and `emit: batch`.

use millstream_sdk::description::PARTIAL_HEADER;

use super::*;

const VALUES: &str = r#""values":{"n":"count","c":{"count":"a"},"s":{"sum":"a"},"l":{"min":"a"},
    "h":{"max":"a"},"m":{"average":"a"},"nulls":{"sum":"b"},"missing":{"sum":"c"}}"#;
const RECORDS: [&str; 3] = [r#"{"a":0.50,"b":null}"#, r#"{"a":-2}"#, "{}"];

/// Stands for [`RECORDS`].
fn partial(latest: i64) -> Input {
    let json = r#"{"count":3,"earliest":1,"numbers":{"a":{"count":2,"sum":"-1.5","min":"-2","max":"0.5"},
        "b":{"count":0,"sum":"0","min":null,"max":null}}}"#;
    record(latest, "k", "{}").header(PARTIAL_HEADER, json)
}

#[test]
fn a_partial_gives_the_results_of_its_records() {
    for setting in [r#""emit":"batch""#, r#""window":"1s""#, r#""window":{"hopping":"3s","every":"2s"}"#] {
        let results = |mut records: Vec<Input>| {
            records.extend([record(5, "k", r#"{"a":7}"#), record(9000, "other", "{}")]);
            lines(&harness(&format!("{{{setting},{VALUES}}}")).run(records).unwrap())
        };
        let expected = results(RECORDS.map(|value| record(1, "k", value)).into());
        assert!(expected[0].contains(r#""s":5.5"#), "{expected:?}");
        assert_eq!(results(vec![partial(3)]), expected, "{setting}");
    }
}

#[test]
fn a_partial_of_two_windows_is_rejected_and_a_late_one_counts_its_records() {
    let mut harness = harness(&format!(r#"{{"window":"1s",{VALUES}}}"#));
    let records = [partial(1000), record(9000, "k", "{}")];
    check(&mut harness, records, &["rejected: the records of the partial belong to different windows"]);
    check(&mut harness, [partial(3)], &[]);
    assert_eq!(harness.counter("late_records"), 3);
}

#[test]
fn a_partial_is_rejected_if_its_records_could_be_rounded() {
    let records = ["0.499999999999999994", "0.000000000000000003", "0.500000000000000003", "9", "-9"];
    let json = r#"{"count":5,"earliest":1,"numbers":{"a":{"count":5,"sum":"1.000000000000000000","min":"-9","max":"9"}}}"#;
    let single = |number: &str| record(1, "k", &format!(r#"{{"a":{number}}}"#));
    for setting in [r#""emit":"batch""#, r#""window":"1s""#] {
        for exponent in -40..40 {
            let results = |mut inputs: Vec<Input>| {
                inputs.insert(0, single(&format!("7e{exponent}")));
                inputs.push(record(9000, "other", "{}"));
                lines(&harness(&format!("{{{setting},{VALUES}}}")).run(inputs).unwrap())
            };
            let mut expected = results(records.map(single).into());
            if !(-33..17).contains(&exponent) {
                expected = results(Vec::new());
                expected.push("rejected: a sum may be rounded, so it needs single records".to_owned());
            }
            let combined = record(1, "k", "{}").header(PARTIAL_HEADER, json);
            assert_eq!(results(vec![combined]), expected, "{setting} {exponent}");
        }
    }
}

#[test]
fn a_large_sum_takes_a_partial_of_whole_numbers() {
    let json = r#"{"count":2,"earliest":1,"numbers":{"a":{"count":2,"sum":"3","min":"1","max":"2"}}}"#;
    let inputs = [record(1, "k", r#"{"a":1e30}"#), record(1, "k", "{}").header(PARTIAL_HEADER, json)];
    let found = lines(&harness(r#"{"emit":"batch","values":{"s":{"sum":"a"}}}"#).run(inputs).unwrap());
    assert!(found.concat().contains(&(10_u128.pow(30) + 3).to_string()), "{found:?}");
}

#[test]
fn a_batch_has_one_result_for_each_group() {
    let mut harness = harness(r#"{"emit":"batch","values":{"s":{"sum":"a"}}}"#);
    let records = ["x", "y", "x"].map(|key| record(0, key, r#"{"a":1}"#));
    let outcome = harness.run(records.into_iter().chain([record(0, "x", "no JSON")])).unwrap();
    assert_eq!((outcome.outputs.len(), outcome.rejected.len()), (2, 1));
    assert_eq!(lines(&outcome)[..2], [r#"y {"s":1}"#, r#"x {"s":2}"#]);
    check(&mut harness, [record(0, "y", r#"{"a":4}"#)], &[r#"y {"s":5}"#]);
    check_refused(r#"{"emit":"batch","window":"1m","values":{"n":"count"}}"#, "without a `window`");
}
