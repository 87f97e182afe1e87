//! Compares the outputs of the pipeline with a plain computation on its inputs.

use std::collections::{BTreeMap, BTreeSet};

use millstream_api::stage::StageState;
use millstream_api::status::Status;
use serde_json::Value;
use simulated_machines::count;

use super::{Inputs, read_topic, records_of, table_of};
use crate::admin;
use crate::cluster::Cluster;
use crate::history::{EVENTS, PAYMENTS, ROWS};
use crate::kafka::{Client, Record};
use crate::pipeline::NAME;
use crate::story::{World, eventually};

/// The count and the sum of each group.
type Totals = BTreeMap<String, (i64, i64)>;

/// A restored cluster has no sink that runs.
pub(super) fn check(world: &World, cluster: &Cluster, inputs: &Inputs, has_sink: bool) {
    let mut client = Client::new(cluster);
    let parts = world.settings.stages.iter().filter(|part| has_sink || **part != "sink");
    for part in parts {
        eventually(cluster, &format!("the result of {part} is wrong"), || {
            let state = resume(cluster, part)?;
            compare(world, &mut client, part, inputs).map_err(|why| format!("{why}; {state}"))
        });
        count(&format!("check: the result of {part}"));
    }
}

/// Resumes a part that the operator has left paused, and describes its state.
fn resume(cluster: &Cluster, part: &str) -> Result<String, String> {
    let broker = &cluster.brokers[0];
    let mut stages = admin::get::<Status>(broker, "/v1/status")?.stages;
    stages.retain(|stage| stage.stage.split('.').next() == Some(part));
    if stages.iter().any(|stage| stage.state == StageState::Paused) {
        admin::post(broker, &format!("/v1/pipelines/{NAME}/resume"), &Value::Null)?;
    }
    let states = stages
        .iter()
        .map(|of| format!("{} is {} ({})", of.stage, of.state, of.reason.as_deref().unwrap_or("")));
    Ok(Vec::from_iter(states).join(", "))
}

fn parse(json: &str) -> Value {
    serde_json::from_str(json).expect("each value is JSON")
}

fn value_of(record: &Record) -> Value {
    parse(record.value.as_deref().expect("an event has a value"))
}

/// The records of a key keep their order.
fn ids_by_key<'a>(records: impl Iterator<Item = &'a Record>) -> Vec<(&'a str, String)> {
    let mut ids = Vec::from_iter(records.map(|record| (&*record.key, value_of(record)["id"].to_string())));
    ids.sort_by_key(|(key, _)| *key);
    ids
}

fn totals(rows: impl Iterator<Item = (String, Value)>) -> Totals {
    let mut totals = Totals::new();
    for (group, row) in rows {
        let (count, sum) = totals.entry(group).or_default();
        (*count, *sum) = (*count + 1, *sum + row["x"].as_i64().expect("each row has a number"));
    }
    totals
}

fn compare(world: &World, client: &mut Client<'_>, part: &str, inputs: &Inputs) -> Result<(), String> {
    let events = || records_of(&inputs[EVENTS]);
    if part == "sink" {
        let received = world.services.stored.lock().received.clone();
        let received = received.iter().map(|body| parse(&String::from_utf8_lossy(body))["id"].to_string());
        // A sink may repeat records.
        let expected = events().map(|event| value_of(event)["id"].to_string());
        return equal(&BTreeSet::from_iter(received), &BTreeSet::from_iter(expected));
    }
    let output = read_topic(client, &format!("{NAME}.{part}"))?;
    let by_group = |row: Value| (row["g"].to_string(), row);
    let expected = match part {
        "copy" | "lookup" => {
            let has_name = |row: Value| row["name"] == format!("name {}", row["g"]);
            assert!(
                part == "copy" || records_of(&output).map(value_of).all(has_name),
                "a lookup has missed its row"
            );
            return equal(&ids_by_key(records_of(&output)), &ids_by_key(events()));
        }
        "join" => {
            let pair = |row: &Value, name: Value| (row["id"].to_string(), name.to_string());
            let found = table_of(records_of(&output))
                .into_values()
                .map(parse)
                .map(|of| pair(&of["row"], of["name"].clone()));
            let rows = table_of(records_of(&inputs[ROWS])).into_values().map(parse);
            let expected = rows.map(|row| pair(&row, format!("name {}", row["g"]).into()));
            return equal(&Vec::from_iter(found), &Vec::from_iter(expected));
        }
        "counts" => totals(events().map(|event| (event.key.clone(), value_of(event)))),
        "totals" => totals(table_of(records_of(&inputs[ROWS])).into_values().map(parse).map(by_group)),
        "paid" => totals(records_of(&inputs[PAYMENTS]).map(value_of).map(by_group)),
        _ => totals(events().map(value_of).map(by_group)),
    };
    let found = table_of(records_of(&output)).into_iter().map(|(key, row)| {
        let (row, number) = (parse(row), |value: &Value| value.as_i64().expect("a total is a number"));
        (row.get("g").map_or(key.to_owned(), Value::to_string), (number(&row["n"]), number(&row["x"])))
    });
    equal(&found.collect::<Totals>(), &expected)
}

/// Names the first difference of two sorted collections.
fn equal<C: IntoIterator<Item: std::fmt::Debug + PartialEq> + Copy>(
    found: C,
    expected: C,
) -> Result<(), String> {
    let padded = |all: C| all.into_iter().map(Some).chain([None]);
    let difference = padded(found).zip(padded(expected)).find(|(found, expected)| found != expected);
    difference
        .map_or(Ok(()), |(found, expected)| Err(format!("it has {found:?} in the place of {expected:?}")))
}
