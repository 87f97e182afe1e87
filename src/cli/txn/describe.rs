//! `millstream txn describe`.

use clap::Args;
use millstream_api::groups::AssignedPartition as Partition;
use millstream_api::timestamp;
use millstream_wire::describe_transactions_request::DescribeTransactionsRequest;
use millstream_wire::describe_transactions_response::TransactionState;
use serde::Serialize;

use super::brokers::{Brokers, checked};
use crate::kafka::connection::Connection;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, safe};

const VERSION: i16 = 0;

#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    #[command(flatten)]
    connection: Connection,

    /// The transactional ids whose transactions to describe
    #[arg(required = true, value_name = "ID")]
    transactional_ids: Vec<String>,
}

/// The open transaction of a transactional id, or the last one.
#[derive(Serialize)]
pub(super) struct Transaction {
    transactional_id: String,
    pub(super) state: String,
    producer_id: i64,
    producer_epoch: i16,
    timeout_ms: i32,
    /// When it began, in milliseconds since 1970. None if there has been no transaction.
    start_ms: Option<i64>,
    /// The id of the broker that coordinates it.
    coordinator: i32,
    /// Those where the transaction is not complete.
    pub(super) partitions: Vec<Partition>,
}

pub(super) fn run(args: &DescribeArgs, output: &mut Output) -> Result<(), Failure> {
    let brokers = Brokers::connect(&args.connection)?;
    for id in &args.transactional_ids {
        let transaction = Transaction::find(&brokers, id)?;
        if output.json() {
            output.document(&transaction)?;
        } else {
            transaction.print(output)?;
        }
    }
    Ok(())
}

impl Transaction {
    pub(super) fn find(brokers: &Brokers<'_>, transactional_id: &str) -> Result<Self, Failure> {
        let request = DescribeTransactionsRequest { transactional_ids: vec![transactional_id.into()] };
        let action = format!("describe the transaction of {transactional_id}");
        brokers.at_coordinator(transactional_id, &action, |coordinator| {
            brokers.call(coordinator, &request, VERSION, |response| {
                let found = response.transaction_states.into_iter().next()?;
                Some(checked(found.error_code).map(|()| Self::new(coordinator, found)))
            })
        })
    }

    fn new(coordinator: i32, state: TransactionState<'_>) -> Self {
        let partitions = state.topics.iter().flat_map(|of| {
            of.partitions.iter().map(|&partition| Partition { topic: of.topic.to_string(), partition })
        });
        Self {
            transactional_id: state.transactional_id.into_owned(),
            state: state.transaction_state.into_owned(),
            producer_id: state.producer_id,
            producer_epoch: state.producer_epoch,
            timeout_ms: state.transaction_timeout_ms,
            start_ms: Some(state.transaction_start_time_ms).filter(|ms| *ms >= 0),
            coordinator,
            partitions: partitions.collect(),
        }
    }

    fn print(&self, output: &mut Output) -> Result<(), Failure> {
        let Self { transactional_id, state, producer_id, producer_epoch, timeout_ms, coordinator, .. } = self;
        let start =
            self.start_ms.map_or_else(String::new, |ms| format!("started {}, ", timestamp::format(ms)));
        output.line(safe(format_args!(
            "transactional id {transactional_id}: {state}, {start}timeout {timeout_ms} ms, producer {producer_id} \
             with epoch {producer_epoch}, coordinator {coordinator}")))?;
        if self.partitions.is_empty() {
            return Ok(());
        }
        let mut partitions = Table::new(["TOPIC", "PARTITION"]);
        for row in &self.partitions {
            partitions.row([&row.topic, &row.partition]);
        }
        output.line(partitions)
    }
}
