//! `millstream txn find-hanging`.
//!
//! A transaction hangs in a partition if no coordinator will write its marker there. First, the leaders of all
//! partitions name their open transactions. Then the coordinators name the partitions whose transactions they will end.
//! A transaction that ended between the two looks as if it hung, so the leaders are asked again about the rest.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use millstream_api::groups::AssignedPartition as Partition;
use millstream_api::timestamp;
use millstream_base::gather::Gather as _;
use millstream_wire::ErrorCode;
use millstream_wire::list_transactions_request::ListTransactionsRequest;

use super::brokers::{Answer, Brokers, explain, retrying};
use super::describe::Transaction;
use super::list::ListedTransaction;
use super::open_transaction::{OpenTransaction, OpenTransactions};
use crate::kafka::connection::Connection;
use crate::kafka::queries::{Topic, TopicPartition};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, remark};

/// Most partitions in one request, so that its answer has a bounded size.
const PARTITIONS_PER_REQUEST: usize = 1_000;

#[derive(Debug, Args)]
pub(crate) struct FindHangingArgs {
    #[command(flatten)]
    connection: Connection,

    /// Search this topic; may be repeated [default: all topics]
    #[arg(long = "topic", short, value_name = "TOPIC")]
    topics: Vec<String>,
}

/// The partitions in which a coordinator will end the transaction of a producer, by the producer's id.
type Coordinated = BTreeMap<i64, Vec<Partition>>;

pub(super) fn run(args: &FindHangingArgs, output: &mut Output) -> Result<(), Failure> {
    let brokers = Brokers::connect(&args.connection)?;
    let partitions = topics(&brokers, args)?.into_iter().flat_map(|topic| topic.partitions);
    let without_leader = partitions.filter(|partition| partition.leader < 0).count();
    if without_leader > 0 {
        remark(format_args!("warning: {without_leader} partition(s) have no leader, and are not searched"));
    }
    // This asks the leaders of all partitions, again while leaders move.
    let ask = || retrying("find the open transactions", || ask_leaders(&brokers, &topics(&brokers, args)?));
    let OpenTransactions { found: mut hanging, refused } = ask()?;
    let coordinated = coordinated(&brokers, &hanging)?;
    hanging.retain(|open| !is_coordinated(open, &coordinated));
    if !hanging.is_empty() {
        let later = ask()?.found;
        let still_open: BTreeSet<_> = later.iter().map(place).gather();
        hanging.retain(|open| still_open.contains(&place(open)));
    }
    print(&hanging, output)?;
    let refused = refused.into_iter();
    let problems: Vec<String> =
        refused.map(|(topic, code)| format!("can't search topic {topic}: {}", explain(code))).collect();
    if problems.is_empty() { Ok(()) } else { Err(Failure::Problems(problems)) }
}

/// Returns the topics to search.
fn topics(brokers: &Brokers<'_>, args: &FindHangingArgs) -> Result<Vec<Topic>, Failure> {
    if args.topics.is_empty() {
        return brokers.cluster.topics();
    }
    args.topics.iter().map(|name| brokers.cluster.topic(name)).collect()
}

fn ask_leaders(brokers: &Brokers<'_>, topics: &[Topic]) -> Answer<OpenTransactions> {
    let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for topic in topics {
        for partition in topic.partitions.iter().filter(|partition| partition.leader >= 0) {
            by_leader.entry(partition.leader).or_default().push((topic.name.clone(), partition.index));
        }
    }
    let mut all = OpenTransactions::default();
    for (leader, partitions) in by_leader {
        if !brokers.all.contains(&leader) {
            return Ok(Err(ErrorCode::LEADER_NOT_AVAILABLE));
        }
        for partitions in partitions.chunks(PARTITIONS_PER_REQUEST) {
            let open = OpenTransactions::find(brokers, leader, partitions)?;
            all.found.extend(open.found);
            all.refused.extend(open.refused);
        }
    }
    // Views of Millstream are topics without producers.
    all.refused.retain(|_, code| *code != ErrorCode::INVALID_TOPIC_EXCEPTION);
    let retriable = all.refused.values().copied().find(|code| code.is_retriable());
    Ok(retriable.map_or(Ok(all), Err))
}

/// Asks all coordinators about the producers of these transactions.
fn coordinated(brokers: &Brokers<'_>, open: &[OpenTransaction]) -> Result<Coordinated, Failure> {
    let producer_ids: BTreeSet<i64> = open.iter().map(|open| open.producer_id).gather();
    let mut coordinated = Coordinated::new();
    // Without ids, the request would be for all producers.
    if producer_ids.is_empty() {
        return Ok(coordinated);
    }
    let request = ListTransactionsRequest {
        producer_id_filters: producer_ids.into_iter().collect(),
        ..Default::default()
    };
    for &broker in &brokers.all {
        for listed in ListedTransaction::find(brokers, broker, &request)? {
            let transaction = Transaction::find(brokers, &listed.transactional_id)?;
            coordinated.entry(listed.producer_id).or_default().extend(transaction.partitions);
        }
    }
    Ok(coordinated)
}

fn is_coordinated(open: &OpenTransaction, coordinated: &Coordinated) -> bool {
    let mut partitions = coordinated.get(&open.producer_id).into_iter().flatten();
    partitions.any(|found| found.topic == open.topic && found.partition == open.partition)
}

/// Returns what no other transaction has: the place of its first record.
fn place(open: &OpenTransaction) -> (&str, i32, i64) {
    (&open.topic, open.partition, open.start_offset)
}

fn print(hanging: &[OpenTransaction], output: &mut Output) -> Result<(), Failure> {
    if output.json() {
        return output.document(&hanging);
    }
    if hanging.is_empty() {
        return output.line("no transaction hangs");
    }
    let mut table = Table::new(["TOPIC", "PARTITION", "START OFFSET", "PRODUCER ID", "EPOCH", "LAST RECORD"]);
    for row in hanging {
        let last = timestamp::format(row.last_timestamp_ms);
        table.row([
            &row.topic,
            &row.partition,
            &row.start_offset,
            &row.producer_id,
            &row.producer_epoch,
            &last,
        ]);
    }
    output.line(table)?;
    output.flush()?;
    remark("to abort one: millstream txn abort --topic TOPIC --partition PARTITION --start-offset OFFSET");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_hangs_in_partitions_that_its_coordinator_does_not_know() {
        let coordinated =
            Coordinated::from([(7, vec![Partition { topic: "orders".to_owned(), partition: 1 }])]);
        let check = |producer_id, topic: &str, partition, expected: bool| {
            let open = OpenTransaction {
                topic: topic.to_owned(),
                partition,
                start_offset: 0,
                producer_id,
                producer_epoch: 0,
                coordinator_epoch: -1,
                last_timestamp_ms: 0,
            };
            assert_eq!(!is_coordinated(&open, &coordinated), expected, "{open:?}");
        };
        check(7, "orders", 1, false);
        check(7, "orders", 2, true);
        check(7, "invoices", 1, true);
        check(8, "orders", 1, true);
    }
}
