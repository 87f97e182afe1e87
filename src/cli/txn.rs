//! `millstream txn`: lists, describes and aborts transactions of any Kafka-compatible cluster.
//!
//! librdkafka has none of the requests for this, so `brokers` sends them with Millstream's own client.
//! `open_transaction` asks the leaders of partitions, and the other modules ask the coordinators.

mod abort;
mod brokers;
mod describe;
mod find_hanging;
mod list;
mod open_transaction;

use clap::Subcommand;

use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum TxnCommand {
    /// List the transactional ids, and the states of their transactions
    List(list::ListArgs),
    /// Show the state, the producer, the timeout, the start and the partitions of transactions
    Describe(describe::DescribeArgs),
    /// Abort an open transaction
    Abort(abort::AbortArgs),
    /// Find transactions that no coordinator will end. Until they are aborted, consumers with
    /// isolation.level=read_committed do not get past them
    FindHanging(find_hanging::FindHangingArgs),
}

pub(crate) fn run(command: TxnCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        TxnCommand::List(args) => list::run(&args, output),
        TxnCommand::Describe(args) => describe::run(&args, output),
        TxnCommand::Abort(args) => abort::run(&args, output),
        TxnCommand::FindHanging(args) => find_hanging::run(&args, output),
    }
}
