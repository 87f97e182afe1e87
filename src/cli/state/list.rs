//! `millstream state list`.

use clap::Args;
use millstream_api::request::{Empty, Request};
use millstream_api::route;
use millstream_api::state::{StageId, StandbyPlace, StateParameters, StatePlace, StatePlaces, restoring};

use crate::admin::client::{AdminClient, AdminConnection};
use crate::admin::following::SilentBrokers;
use crate::cli::pipeline::StageName;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, human_bytes, or_dash, remark};

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// Show only the state of this pipeline or stage
    #[arg(value_name = "PIPELINE[/STAGE]")]
    of: Option<StageName>,
}

pub(super) fn run(args: &ListArgs, output: &mut Output) -> Result<(), Failure> {
    let answer = AdminClient::new(&args.connection).call(&request(args.of.as_ref()))?;
    SilentBrokers::default().report(answer.unheard);
    if output.json() {
        return output.document(&answer.partitions);
    }
    if answer.partitions.is_empty() {
        remark("there is no state: the plugins of these stages keep none");
        return Ok(());
    }
    for StatePlace { of: StageId { pipeline, stage }, partition, standbys, .. } in &answer.partitions {
        for StandbyPlace { broker, error, .. } in standbys {
            if let Some(error) = error {
                remark(format!(
                    "broker {broker} can't update its standby of {pipeline}/{stage}, partition {partition}: {error}"
                ));
            }
        }
    }
    output.line(table(answer.partitions))
}

fn request(of: Option<&StageName>) -> Request<Empty, Empty, StatePlaces> {
    let pipeline = of.map(|of| of.pipeline.clone());
    let stage = of.and_then(|of| of.stage.clone());
    route::ListState::request().query(&StateParameters { pipeline, stage })
}

fn table(rows: Vec<StatePlace>) -> Table {
    let mut table =
        Table::new(["PIPELINE", "STAGE", "PARTITION", "BROKER", "KEYS", "SIZE", "STANDBYS", "STATE"]);
    for row in rows {
        let state = match (row.broker, row.restoring) {
            (None, _) => "not open".to_owned(),
            (Some(_), Some(share)) => restoring(share),
            (Some(_), None) => "complete".to_owned(),
        };
        let standby = |standby: &StandbyPlace| match standby.restoring {
            Some(share) => format!("{} ({})", standby.broker, restoring(share)),
            None => standby.broker.to_string(),
        };
        let standbys: Vec<String> = row.standbys.iter().map(standby).collect();
        table.row([
            &row.of.pipeline,
            &row.of.stage,
            &row.partition,
            &or_dash(row.broker),
            &or_dash(row.keys),
            &or_dash(row.bytes.map(human_bytes)),
            &or_dash((!standbys.is_empty()).then(|| standbys.join(", "))),
            &state,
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
        let path = |text: &str| request(Some(&text.parse().unwrap())).path;
        assert_eq!(path("p"), "/v1/state?pipeline=p");
        assert_eq!(path("p&a/s"), "/v1/state?pipeline=p%26a&stage=s");
        assert_eq!(request(None).path, "/v1/state");
    }
}
