//! `millstream state list`.

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::cli::admin_client::{AdminClient, AdminConnection, path_segment};
use crate::cli::failure::Failure;
use crate::cli::following::SilentBrokers;
use crate::cli::output::{Output, Table, human_bytes, remark};
use crate::cli::pipeline::StageName;
use crate::stage_state::restoring;

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// Show only the state of this pipeline or stage
    #[arg(value_name = "PIPELINE[/STAGE]")]
    of: Option<StageName>,
}

#[derive(Debug, Deserialize)]
struct Answer {
    partitions: Vec<Row>,
    /// Brokers that did not answer.
    unheard: Vec<i32>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Row {
    pipeline: String,
    stage: String,
    partition: i32,
    /// None if no broker that answers has the partition.
    broker: Option<i32>,
    keys: Option<u64>,
    bytes: Option<u64>,
    /// The share that is restored; none if the partition is complete.
    restoring: Option<f64>,
    standbys: Vec<Standby>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Standby {
    broker: i32,
    /// None if the copy has caught up.
    restoring: Option<f64>,
    error: Option<String>,
}

pub(super) fn run(args: &ListArgs, output: &mut Output) -> Result<(), Failure> {
    let answer: Answer = AdminClient::new(&args.connection).get(&path(args.of.as_ref()))?;
    SilentBrokers::default().report(answer.unheard);
    if output.json() {
        return output.document(&answer.partitions);
    }
    if answer.partitions.is_empty() {
        remark("there is no state: the plugins of these stages keep none");
        return Ok(());
    }
    for Row { pipeline, stage, partition, standbys, .. } in &answer.partitions {
        for Standby { broker, error, .. } in standbys {
            if let Some(error) = error {
                remark(format!(
                    "broker {broker} can't update its standby of {pipeline}/{stage}, partition {partition}: {error}"
                ));
            }
        }
    }
    output.table(&table(answer.partitions))
}

fn path(of: Option<&StageName>) -> String {
    let Some(StageName { pipeline, stage }) = of else { return "/v1/state".to_owned() };
    let stage = stage.as_ref().map_or_else(String::new, |stage| format!("&stage={}", path_segment(stage)));
    format!("/v1/state?pipeline={}{stage}", path_segment(pipeline))
}

fn table(rows: Vec<Row>) -> Table {
    let mut table =
        Table::new(["PIPELINE", "STAGE", "PARTITION", "BROKER", "KEYS", "SIZE", "STANDBYS", "STATE"]);
    let some = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    for row in rows {
        let state = match (row.broker, row.restoring) {
            (None, _) => "not open".to_owned(),
            (Some(_), Some(share)) => restoring(share),
            (Some(_), None) => "complete".to_owned(),
        };
        let standby = |standby: &Standby| match standby.restoring {
            Some(share) => format!("{} ({})", standby.broker, restoring(share)),
            None => standby.broker.to_string(),
        };
        let standbys: Vec<String> = row.standbys.iter().map(standby).collect();
        table.row([
            row.pipeline,
            row.stage,
            row.partition.to_string(),
            some(row.broker.map(|broker| broker.to_string())),
            some(row.keys.map(|keys| keys.to_string())),
            some(row.bytes.map(human_bytes)),
            some((!standbys.is_empty()).then(|| standbys.join(", "))),
            state,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn partitions_are_a_table() {
        let row = |broker: Option<i32>, restoring: Option<f64>| {
            json!({
                "pipeline": "p", "stage": "s", "partition": 0, "broker": broker, "keys": broker.map(|_| 3),
                "bytes": broker.map(|_| 20), "restoring": restoring,
                "standbys": Vec::from_iter(broker.map(|_| json!({"broker": 3, "restoring": restoring}))),
            })
        };
        let rows = json!([row(Some(2), None), row(Some(1), Some(0.35)), row(None, None)]);
        let expected = [
            "PIPELINE  STAGE  PARTITION  BROKER  KEYS  SIZE  STANDBYS            STATE",
            "p         s      0          2       3     20 B  3                   complete",
            "p         s      0          1       3     20 B  3 (restoring 35 %)  restoring 35 %",
            "p         s      0          -       -     -     -                   not open",
        ];
        assert_eq!(table(serde_json::from_value(rows).unwrap()).lines(), expected);
    }

    #[test]
    fn names_become_a_query() {
        let path = |text: &str| path(Some(&text.parse().unwrap()));
        assert_eq!(path("p"), "/v1/state?pipeline=p");
        assert_eq!(path("p&a/s"), "/v1/state?pipeline=p%26a&stage=s");
        assert_eq!(super::path(None), "/v1/state");
    }
}
