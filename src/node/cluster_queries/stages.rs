//! The stages of the whole cluster. Each broker reports its own tasks, and the broker that a client has queried
//! merges them into one stage.

use std::sync::Arc;

use millstream_base::ids::BrokerId;
use millstream_runtime::stage::StageStatus;
use serde_json::{Map, Value, json};

use super::ClusterQueries;
use super::broker_query::BrokerQuery;
use crate::stage_state::{PartitionState, STATE_PARTITIONS};

/// Fields that are added up over all brokers.
const COUNTS: [&str; 16] = [
    "records_in",
    "records_out",
    "records_rejected",
    "records_late",
    "bytes_in",
    "bytes_out",
    "batches_in",
    "commits",
    "errors",
    "lag",
    "calls",
    "failed_calls",
    "cpu_us",
    "throttled_us",
    "instances",
    "memory_bytes",
];
/// Fields of which the largest value is shown: that of the slowest broker.
const LARGEST: [&str; 2] = ["call_us_p50", "call_us_p99"];
/// The lists of a stage's warnings, and of those that a broker's records have refuted.
const WARNINGS: &str = "warnings";
const REFUTED_WARNINGS: &str = "refuted_warnings";
/// The list of the copies of a stage's tables.
const TABLES: &str = "tables";
/// The states of a stage, the most urgent first. The merged stage has the most urgent state.
const STATES: [&str; 7] = ["failed", "waiting", "starting", "running", "paused", "finished", "stopped"];

impl ClusterQueries {
    /// Returns the stages of all brokers that answer soon, as `GET /v1/status` shows them.
    pub(crate) async fn stages_everywhere(self: &Arc<Self>) -> Vec<Value> {
        self.stages_and_silent_brokers().await.0
    }

    /// Returns the same, and the brokers whose stages are missing because they have not answered.
    pub(crate) async fn stages_and_silent_brokers(self: &Arc<Self>) -> (Vec<Value>, Vec<BrokerId>) {
        let (answers, silent) = self.query_all_blocking::<Vec<Value>>(&BrokerQuery::Stages).await;
        let mut stages: Vec<Value> = Vec::new();
        for (broker, theirs) in answers {
            for stage in theirs.into_iter().map(|stage| of_broker(broker, stage)) {
                let same = |other: &&mut Value| {
                    (&other["pipeline"], &other["stage"]) == (&stage["pipeline"], &stage["stage"])
                };
                match stages.iter_mut().find(same) {
                    Some(known) => merge_stage(known, stage),
                    None => stages.push(stage),
                }
            }
        }
        stages.iter_mut().for_each(settle_warnings);
        (stages, silent)
    }

    /// Returns the stages of this node, each with the partitions of its state and its tables. Blocks on the disk.
    pub(super) fn stages_with_state(&self) -> Vec<Value> {
        let with_state = |stage: StageStatus| {
            let partitions = PartitionState::on_node(&self.runtime, &stage.pipeline, &stage.stage);
            let tables = self.runtime.table_copies(&stage.pipeline, &stage.stage);
            let mut stage = serde_json::to_value(stage).ok()?;
            if !tables.is_empty() {
                stage[TABLES] = json!(tables);
            }
            if !partitions.is_empty() {
                stage[STATE_PARTITIONS] = json!(partitions);
            }
            Some(stage)
        };
        self.stages().into_iter().filter_map(with_state).collect()
    }
}

/// Adds the list `brokers` with the part of this broker, which the merged stage does not show otherwise. The part
/// includes the counters from which clients compute rates: a rate of the sums would be wrong whenever a broker does
/// not answer.
fn of_broker(broker: BrokerId, mut stage: Value) -> Value {
    let plugins = || stage["plugins"].as_array().into_iter().flatten();
    let versions: Vec<&Value> = plugins().map(|plugin| &plugin["number"]).collect();
    let counts = |of: &Value, names: &[&str]| {
        names.iter().map(|name| ((*name).to_owned(), of[name].clone())).collect::<Map<_, _>>()
    };
    let counted = plugins().map(|plugin| {
        let mut counted = counts(&plugin["usage"], &["records_in", "records_out", "cpu_us", "throttled_us"]);
        counted.insert("name".to_owned(), plugin["name"].clone());
        Value::Object(counted)
    });
    let mut part = counts(&stage, &["state", "records_in", "records_out", "bytes_in"]);
    part.extend([
        ("broker".to_owned(), json!(broker)),
        ("versions".to_owned(), json!(versions)),
        ("plugins".to_owned(), counted.collect()),
    ]);
    stage["brokers"] = json!([part]);
    for list in [STATE_PARTITIONS, TABLES] {
        let items = stage.get_mut(list).and_then(Value::as_array_mut);
        for item in items.into_iter().flatten().filter_map(Value::as_object_mut) {
            item.insert("broker".to_owned(), json!(broker));
        }
    }
    stage
}

fn merge_stage(known: &mut Value, mut other: Value) {
    let brokers = [known["brokers"].take(), other["brokers"].take()];
    let lists = [STATE_PARTITIONS, TABLES, WARNINGS, REFUTED_WARNINGS]
        .map(|name| (name, [take_list(known, name), take_list(&mut other, name)].concat()));
    let rank = |stage: &Value| STATES.iter().position(|state| stage["state"] == *state);
    if rank(&other) < rank(known) {
        std::mem::swap(known, &mut other);
    }
    merge(known, other);
    let brokers = brokers.into_iter().filter_map(|brokers| match brokers {
        Value::Array(brokers) => Some(brokers),
        _ => None,
    });
    known["brokers"] = brokers.flatten().collect();
    for (name, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
        known[name] = list.into();
    }
}

/// Leaves each warning of a merged stage once, unless a broker has refuted it.
fn settle_warnings(stage: &mut Value) {
    let refuted = take_list(stage, REFUTED_WARNINGS);
    let mut warnings = Vec::new();
    for warning in take_list(stage, WARNINGS) {
        if !refuted.contains(&warning) && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    stage[WARNINGS] = warnings.into();
}

/// Removes a list from the status of a stage, and returns it. Brokers of older releases don't send every list.
fn take_list(stage: &mut Value, name: &str) -> Vec<Value> {
    match stage.as_object_mut().and_then(|fields| fields.remove(name)) {
        Some(Value::Array(list)) => list,
        _ => Vec::new(),
    }
}

/// Adds the counters of `other` to `known`, and fills in values that `known` lacks.
fn merge(known: &mut Value, other: Value) {
    match (known, other) {
        (Value::Object(known), Value::Object(other)) => {
            for (key, value) in other {
                let Some(mine) = known.get_mut(&key) else { continue };
                let both = (mine.as_i64(), value.as_i64());
                match both {
                    (Some(a), Some(b)) if COUNTS.contains(&&*key) => *mine = a.saturating_add(b).into(),
                    (Some(a), Some(b)) if LARGEST.contains(&&*key) => *mine = a.max(b).into(),
                    _ if mine.is_null() => *mine = value,
                    _ => merge(mine, value),
                }
            }
        }
        // The plugins of a stage, which are in the same order on all brokers.
        (Value::Array(known), Value::Array(other)) => {
            known.iter_mut().zip(other).for_each(|(known, other)| merge(known, other));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_of_several_brokers_are_one_stage() {
        let stage = |state: &str, records: u64, p99: u64, rejection: Value| {
            json!({
                "pipeline": "p", "stage": "s", "state": state, "records_in": records, "parallelism": 2,
                "last_rejection": rejection,
                "plugins": [{"name": "a", "number": 7, "usage": {"calls": records, "call_us_p99": p99, "cpu_us": 5}}],
            })
        };
        let of = |broker: i32, stage: Value| of_broker(BrokerId(broker), stage);
        let mut known = of(2, stage("running", 3, 10, Value::Null));
        merge_stage(&mut known, of(1, stage("failed", 4, 7, json!("no JSON"))));
        let part = |broker: i32, state: &str, records: u64| {
            let usage = json!({"name": "a", "records_in": null, "records_out": null, "cpu_us": 5, "throttled_us": null});
            json!({
                "broker": broker, "state": state, "versions": [7], "records_in": records, "records_out": null,
                "bytes_in": null, "plugins": [usage],
            })
        };
        let mut expected = stage("failed", 7, 10, json!("no JSON"));
        expected["plugins"][0]["usage"]["cpu_us"] = json!(10);
        expected["brokers"] = json!([part(2, "running", 3), part(1, "failed", 4)]);
        assert_eq!(known, expected);
        merge_stage(&mut known, of(3, stage("running", 1, 0, json!("other"))));
        assert_eq!((&known["state"], &known["records_in"]), (&json!("failed"), &json!(8)));
        assert_eq!(known["brokers"][2], part(3, "running", 1));
    }

    #[test]
    fn a_stage_has_the_warnings_of_all_brokers_that_none_has_refuted() {
        let mut known = json!({"state": "running"});
        merge_stage(&mut known, json!({"state": "running", "warnings": ["a", "b"]}));
        merge_stage(
            &mut known,
            json!({"state": "failed", "warnings": ["c", "a"], "refuted_warnings": ["b"]}),
        );
        merge_stage(&mut known, json!({"state": "running"}));
        settle_warnings(&mut known);
        assert_eq!(known, json!({"state": "failed", "brokers": [], "warnings": ["a", "c"]}));
    }

    #[test]
    fn the_state_of_a_stage_has_the_partitions_of_all_brokers() {
        let stage = |broker: i32, state: &str, partitions: &[i32]| {
            let mut stage = json!({"pipeline": "p", "stage": "s", "state": state, "plugins": []});
            if !partitions.is_empty() {
                let partition = |partition: &i32| json!({"partition": partition});
                stage[STATE_PARTITIONS] = partitions.iter().map(partition).collect();
            }
            of_broker(BrokerId(broker), stage)
        };
        let mut known = stage(1, "running", &[]);
        merge_stage(&mut known, stage(2, "running", &[]));
        assert_eq!(known.get(STATE_PARTITIONS), None);
        merge_stage(&mut known, stage(3, "failed", &[0, 2]));
        merge_stage(&mut known, stage(4, "running", &[1]));
        let partition = |partition: i32, broker: i32| json!({"partition": partition, "broker": broker});
        assert_eq!(known[STATE_PARTITIONS], json!([partition(0, 3), partition(2, 3), partition(1, 4)]));
    }
}
