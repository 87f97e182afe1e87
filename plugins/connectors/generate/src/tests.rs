//! Tests configurations.

use std::time::Duration;

use millstream_sdk::prelude::*;
use millstream_sdk::testing::{RunDone, RunTest};
use serde_json::{Value, json};

use super::{Config, Pace, generate};

fn run(test: RunTest, config: Value) -> RunDone {
    test.sleeps(10).source(|source| generate(source, &serde_json::from_value(config).unwrap()))
}

#[test]
fn a_template_makes_keys_times_and_texts() {
    let value = json!({"$text": [{"$sequence": 7}, " ", "$time", " ", "$$time", " $5"]});
    let config = json!({"count": 2, "start": "1970-01-01T01:00:01+01:00", "step": "5ms", "key": "$sequence", "value": value});
    let expect = [
        Outgoing::new("7 1970-01-01T00:00:01.000Z $time $5").key("1").timestamp(1000),
        Outgoing::new("8 1970-01-01T00:00:01.005Z $time $5").key("2").timestamp(1005),
    ];
    assert_eq!(run(RunTest::new(), config).written, expect);
}

#[test]
fn a_seed_gives_the_same_records_also_after_a_restart() {
    let config = |seed: u64| {
        let value = json!({"die": {"$integer": [1, 6]}, "price": {"$number": [0.005, 0.03]}, "id": "$uuid",
            "ok": {"$choice": [true, null, false], "weights": [9, 0, 1]}});
        json!({"count": 5000, "seed": seed, "start": "2026-03-01T00:00:00Z", "key": "die", "value": value})
    };
    let all = run(RunTest::new(), config(1));
    assert_eq!((all.written.len(), all.position), (5000, Some(b"5000".to_vec())));
    assert_eq!(run(RunTest::new().position("1234"), config(1)).written, all.written[1234..]);
    assert_ne!(run(RunTest::new(), config(2)).written[0], all.written[0]);
    let values: Vec<Value> =
        all.written.iter().map(|record| serde_json::from_slice(record.value()).unwrap()).collect();
    let count = |field: &str, value: Value| values.iter().filter(|other| other[field] == value).count();
    assert!((1..=6).all(|die| (740..930).contains(&count("die", json!(die)))));
    assert_eq!([0.01, 0.02, 0.03].map(|price| count("price", json!(price))).iter().sum::<usize>(), 5000);
    assert!((420..580).contains(&count("ok", json!(false))) && count("ok", Value::Null) == 0);
    assert_eq!(count("id", values[0]["id"].clone()), 1);
}

#[test]
fn the_rate_is_kept_and_a_long_delay_is_not_made_up_for() {
    let ms = Duration::from_millis;
    let mut pace = Pace { rate: 4.0, since: ms(0), sent: 0 };
    assert_eq!((pace.due(ms(0)), pace.wait(1, ms(10))), (1, ms(240)));
    assert_eq!((pace.due(ms(249)), pace.due(ms(760)), pace.wait(3, ms(760))), (0, 3, ms(240)));
    assert_eq!(pace.due(ms(60_000)), 1);
}

#[test]
fn mistakes_name_their_place() {
    for (config, expect) in [
        (json!({"value": {"a": ["$sequenze"]}}), "`value.a.0` is \"$sequenze\": use $sequence"),
        (json!({"value": {"a": {"$integer": [6, 1]}}}), "[LEAST, GREATEST]"),
        (json!({"value": {"$choice": []}}), "write {$choice"),
        (json!({"value": {"$choice": [1], "wheights": [1]}}), "write {$choice"),
        (json!({"key": "user"}), "`key` names the field user"),
        (json!({"rate": 0}), "`rate` is 0"),
        (json!({"start": "2026-03-01"}), "with its zone"),
    ] {
        let refused = serde_json::from_value::<Config>(config).err().unwrap();
        assert!(refused.to_string().contains(expect), "{refused}");
    }
}
