//! Tests the order of values. `tests/connectors/changing_rows.py` compares tables with SQLite.

use millstream_sdk::testing::{Harness, Input};

use super::Top;

#[test]
fn events_are_ranked_by_their_exact_values_and_null_comes_last() {
    let ascending = r#"false true -1e30 -10 -9.5 -9 -0.1 0 0.05 9 "9.5" 10 9007199254740992 9007199254740993 "" "a" "a\u0000" "ab" "é""#;
    let mut values: Vec<&str> = ascending.split(' ').collect();
    for direction in ["asc", "desc"] {
        let config = format!(r#"{{"order": [{{"{direction}": "x"}}], "limit": {}}}"#, values.len());
        let mut harness = Harness::<Top>::new(&config).unwrap();
        let records =
            ["null"].iter().chain(values.iter().rev()).map(|x| Input::value(format!(r#"{{"x":{x}}}"#)));
        let outputs = harness.run(records).unwrap().outputs;
        let ranks: Vec<_> =
            outputs.into_iter().map(|of| String::from_utf8(of.value.unwrap()).unwrap()).collect();
        let expected: Vec<_> =
            values.iter().zip(1..).map(|(x, rank)| format!(r#"{{"x":{x},"rank":{rank}}}"#)).collect();
        assert_eq!(ranks, expected);
        assert_eq!(harness.state("sorted").len(), values.len());
        values.reverse();
    }
}
