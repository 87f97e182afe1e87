//! `millstream txn list`.

use clap::Args;
use millstream_wire::list_transactions_request::ListTransactionsRequest;
use serde::Serialize;

use super::brokers::{Brokers, checked, retrying};
use crate::input::units;
use crate::kafka::connection::Connection;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table};

/// Kafka's names of the states.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// The first version with a filter by duration.
const DURATION_VERSION: i16 = 1;

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    connection: Connection,

    /// Show only transactions in this state; may be repeated
    #[arg(long = "state", value_name = "STATE", value_parser = STATES)]
    states: Vec<String>,

    /// Show only transactions that have been open for longer than this, like 5m or in seconds
    #[arg(long, value_name = "TIME", value_parser = units::seconds_as_ms::<i64>)]
    longer_than: Option<i64>,

    /// Show only transactions of the producer with this id; may be repeated
    #[arg(long = "producer-id", value_name = "ID")]
    producer_ids: Vec<i64>,
}

/// A transactional id, with the state of its last transaction.
#[derive(Serialize)]
pub(super) struct ListedTransaction {
    pub(super) transactional_id: String,
    state: String,
    pub(super) producer_id: i64,
    /// The id of the broker that coordinates it.
    coordinator: i32,
}

pub(super) fn run(args: &ListArgs, output: &mut Output) -> Result<(), Failure> {
    let brokers = Brokers::connect(&args.connection)?;
    let request = request(args);
    let (mut listed, mut problems) = (Vec::new(), Vec::new());
    for &broker in &brokers.all {
        match ListedTransaction::find(&brokers, broker, &request) {
            Ok(found) => listed.extend(found),
            Err(failure) => problems.push(failure.to_string()),
        }
    }
    listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    let mut table = Table::new(["TRANSACTIONAL ID", "STATE", "PRODUCER ID", "COORDINATOR"]);
    for row in &listed {
        table.row([&row.transactional_id, &row.state, &row.producer_id, &row.coordinator]);
    }
    output.result(&listed, table)?;
    if problems.is_empty() { Ok(()) } else { Err(Failure::Problems(problems)) }
}

fn request(args: &ListArgs) -> ListTransactionsRequest<'_> {
    let all = ListTransactionsRequest::default();
    ListTransactionsRequest {
        state_filters: args.states.iter().map(|state| state.as_str().into()).collect(),
        producer_id_filters: args.producer_ids.clone(),
        duration_filter: args.longer_than.unwrap_or(all.duration_filter),
        ..all
    }
}

/// Returns the oldest version that has all filters of the request.
fn version(request: &ListTransactionsRequest<'_>) -> i16 {
    if request.duration_filter >= 0 { DURATION_VERSION } else { 0 }
}

impl ListedTransaction {
    /// Returns the transactions that a broker coordinates.
    pub(super) fn find(
        brokers: &Brokers<'_>,
        coordinator: i32,
        request: &ListTransactionsRequest<'_>,
    ) -> Result<Vec<Self>, Failure> {
        retrying(&format!("list the transactions of broker {coordinator}"), || {
            brokers.call(coordinator, request, version(request), |response| {
                let found = response.transaction_states.into_iter().map(|found| Self {
                    transactional_id: found.transactional_id.into_owned(),
                    state: found.transaction_state.into_owned(),
                    producer_id: found.producer_id,
                    coordinator,
                });
                Some(checked(response.error_code).map(|()| found.collect()))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use millstream_wire::encode_request;

    use super::*;

    #[derive(Debug, Parser)]
    struct Command {
        #[command(flatten)]
        args: ListArgs,
    }

    #[test]
    fn the_request_has_all_filters_in_the_oldest_version_that_knows_them() {
        let check = |arguments: &[&str], expected: i16| {
            let args = Command::try_parse_from([&["test"][..], arguments].concat()).unwrap().args;
            let request = request(&args);
            assert_eq!(version(&request), expected, "{arguments:?}");
            encode_request(&request, expected, 0, None).unwrap();
        };
        check(&[], 0);
        check(&["--state", "Ongoing", "--state", "PrepareAbort", "--producer-id", "7"], 0);
        check(&["--longer-than", "0"], 1);
    }

    #[test]
    fn an_unknown_state_is_refused_with_the_valid_ones() {
        let refused = Command::try_parse_from(["test", "--state", "Open"]).unwrap_err().to_string();
        assert!(refused.contains("Ongoing"), "{refused}");
    }
}
