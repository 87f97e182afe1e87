//! `millstream txn abort`.

use clap::Args;
use millstream_wire::init_producer_id_request::InitProducerIdRequest;
use millstream_wire::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use serde_json::json;

use super::brokers::{Brokers, checked};
use super::describe::Transaction;
use super::open_transaction::OpenTransactions;
use crate::kafka::connection::Connection;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, safe};

const INIT_PRODUCER_ID_VERSION: i16 = 4;
const WRITE_TXN_MARKERS_VERSION: i16 = 1;

/// No transaction begins with this request, so its timeout does not matter. Kafka's own tool sends the same.
const TIMEOUT_MS: i32 = 1;

#[derive(Debug, Args)]
pub(crate) struct AbortArgs {
    #[command(flatten)]
    connection: Connection,

    /// The transactional id whose open transaction to abort. Its producer is fenced
    #[arg(value_name = "ID", required_unless_present = "topic", conflicts_with = "topic")]
    transactional_id: Option<String>,

    /// For a transaction that `millstream txn find-hanging` has found: its topic. Only the part in this partition is
    /// aborted
    #[arg(long, short, value_name = "TOPIC", requires = "partition")]
    topic: Option<String>,

    /// ... its partition
    #[arg(long, short, value_name = "N", requires = "start_offset")]
    partition: Option<i32>,

    /// ... and the offset at which it begins
    #[arg(long, value_name = "OFFSET", requires = "topic")]
    start_offset: Option<i64>,
}

pub(super) fn run(args: &AbortArgs, output: &mut Output) -> Result<(), Failure> {
    let brokers = Brokers::connect(&args.connection)?;
    match (&args.transactional_id, &args.topic, args.partition, args.start_offset) {
        (Some(id), ..) => {
            fence(&brokers, id)?;
            output.result(
                &json!({ "transactional_id": id, "aborted": true }),
                safe(format_args!("aborted the transaction of {id}")),
            )
        }
        (None, Some(topic), Some(partition), Some(start_offset)) => {
            abort_at(&brokers, topic, partition, start_offset)?;
            output.result(
                &json!({
                    "topic": topic, "partition": partition, "start_offset": start_offset, "aborted": true
                }),
                format_args!("aborted the transaction at offset {start_offset} of {topic}-{partition}"),
            )
        }
        _ => unreachable!("the options require each other, and replace the id"),
    }
}

/// Aborts the open transaction of a transactional id, as a new producer with this id does. That fences the old one.
fn fence(brokers: &Brokers<'_>, transactional_id: &str) -> Result<(), Failure> {
    let action = format!("abort the transaction of {transactional_id}");
    let state = Transaction::find(brokers, transactional_id)?.state;
    // Without this check, a producer between two transactions would be fenced for nothing.
    if state != "Ongoing" {
        return Err(Failure::client(action, format!("it is not open, its state is {state}")));
    }
    let request = InitProducerIdRequest {
        transactional_id: Some(transactional_id.into()),
        transaction_timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    // Kafka answers CONCURRENT_TRANSACTIONS until the transaction is aborted in all partitions.
    brokers.at_coordinator(transactional_id, &action, |coordinator| {
        brokers.call(coordinator, &request, INIT_PRODUCER_ID_VERSION, |response| {
            Some(checked(response.error_code))
        })
    })
}

/// Aborts the transaction that begins at this offset, in this partition only.
fn abort_at(brokers: &Brokers<'_>, topic: &str, partition: i32, start_offset: i64) -> Result<(), Failure> {
    let action = format!("abort the transaction at offset {start_offset} of {topic}-{partition}");
    let open = brokers.at_leader(topic, partition, &action, |leader| {
        let open = OpenTransactions::find(brokers, leader, &[(topic.to_owned(), partition)])?;
        Ok(open.refused.into_values().next().map_or(Ok(open.found), Err))
    })?;
    let Some(found) = open.into_iter().find(|open| open.start_offset == start_offset) else {
        let reason = "no open transaction begins there: `millstream txn find-hanging` shows those that hang";
        return Err(Failure::client(action, reason));
    };
    // An epoch of a producer has 16 bits. Only in this answer it has 32.
    let producer_epoch = i16::try_from(found.producer_epoch).map_err(|_| {
        let reason = format!("{} is not a producer epoch", found.producer_epoch);
        Failure::client(&action, reason)
    })?;
    let topics = vec![WritableTxnMarkerTopic { name: topic.into(), partition_indexes: vec![partition] }];
    let marker = WritableTxnMarker {
        producer_id: found.producer_id,
        producer_epoch,
        transaction_result: false,
        topics,
        // If no coordinator has ended a transaction of this producer here, its epoch is unknown. No epoch is below 0.
        coordinator_epoch: found.coordinator_epoch.max(0),
        ..Default::default()
    };
    let request = WriteTxnMarkersRequest { markers: vec![marker] };
    brokers.at_leader(topic, partition, &action, |leader| {
        brokers.call(leader, &request, WRITE_TXN_MARKERS_VERSION, |response| {
            let topics = response.markers.iter().flat_map(|marker| &marker.topics);
            Some(checked(topics.flat_map(|topic| &topic.partitions).next()?.error_code))
        })
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Command {
        #[command(flatten)]
        args: AbortArgs,
    }

    #[test]
    fn a_transaction_is_named_by_its_id_or_by_its_place() {
        let check = |arguments: &[&str], is_valid: bool| {
            let parsed = Command::try_parse_from([&["test"][..], arguments].concat());
            assert_eq!(parsed.is_ok(), is_valid, "{arguments:?}");
        };
        let place = ["--topic", "orders", "--partition", "0", "--start-offset", "7"];
        check(&["payments"], true);
        check(&place, true);
        check(&[], false);
        check(&place[..2], false);
        check(&place[..4], false);
        check(&place[2..], false);
        check(&[&["payments"][..], &place].concat(), false);
        check(&["payments", "--start-offset", "7"], false);
    }
}
