//! Compares what the clients were told with the topics that they have written.

use std::collections::{BTreeMap, BTreeSet};

use millstream_runtime::stage::Delivery;

use super::{Inputs, Log, describe, records_of, table_of};
use crate::clients::{PAYER, PAYER_OFFSET};
use crate::history::{Acknowledged, EVENTS, History, PAYMENTS, ROWS, Transaction};
use crate::kafka::{Client, Record};
use crate::story::{World, eventually};

pub(super) fn check_history(history: &History, inputs: &Inputs) {
    let of_topic = |topic| history.acknowledged.iter().filter(move |batch| batch.partition.0 == topic);
    check_acknowledged(of_topic(EVENTS), &inputs[EVENTS]);
    // Each producer has waited until all its batches were acknowledged.
    let written: usize = of_topic(EVENTS).map(|batch| batch.records.len()).sum();
    let stored = records_of(&inputs[EVENTS]).count();
    assert!(stored == written, "{EVENTS} has {stored} records, but {written} were written");
    let (expected, found) =
        (table_of(of_topic(ROWS).flat_map(|of| &of.records)), table_of(records_of(&inputs[ROWS])));
    let differs = |key: &&&str| expected.get(**key) != found.get(**key);
    if let Some(key) = expected.keys().chain(found.keys()).find(differs) {
        panic!("the row {key} of the compacted topic does not have its last value");
    }
    check_transactions(&history.transactions, &inputs[PAYMENTS], true);
    for ((topic, index), seen) in &history.seen {
        let log = &inputs[topic][*index as usize];
        let read = log.range(..=seen.last_key_value().map_or(-1, |(last, _)| *last));
        assert!(seen.iter().eq(read), "the readers of {topic}-{index} got other records than it has now");
    }
}

/// Each batch must be at its offset, and behind the earlier ones of its producer.
pub(super) fn check_acknowledged<'a>(batches: impl Iterator<Item = &'a Acknowledged>, log: &Log) {
    let mut ends = BTreeMap::new();
    for Acknowledged { partition, producer, base_offset, records } in batches {
        let log = &log[partition.1 as usize];
        let search =
            || log.iter().find(|(_, record)| **record == records[0]).map_or(-1, |(offset, _)| *offset);
        let first = base_offset.unwrap_or_else(search);
        for (offset, record) in (first..).zip(records) {
            assert!(
                log.get(&offset) == Some(record),
                "the acknowledged record at offset {offset} of {partition:?} is lost"
            );
        }
        let before = ends.insert((partition, producer), first);
        assert!(
            before < Some(first),
            "the batch at offset {first} of {partition:?} has overtaken an earlier one"
        );
    }
}

/// The numbers of each round must have no gap. Without transactions, they may begin again at an earlier one.
pub(super) fn check_copies(history: &History, log: &Log, delivery: Delivery) {
    let mut ends = BTreeMap::new();
    for (partition, records) in (0..).zip(log) {
        for (offset, Record { key, value }) in records {
            let round: usize = key.parse().expect("the key is a round");
            let number: i64 = value.as_deref().and_then(|of| of.parse().ok()).expect("it is a number");
            let end = ends.entry((round, partition)).or_insert(0);
            assert!(
                number == *end || (number < *end && delivery == Delivery::AtLeastOnce),
                "partition {partition} of the copies has {number} in the place of {end}, at offset {offset}"
            );
            *end = (number + 1).max(*end);
        }
    }
    for (of, committed) in &history.copies {
        assert!(ends.get(of) >= Some(committed), "committed copies are lost in round and partition {of:?}");
    }
}

/// Each transaction must be in the log once and whole, or not at all. Returns the number of the last one that is there.
pub(super) fn check_transactions(transactions: &[Transaction], log: &Log, has_all: bool) -> Option<usize> {
    let stored: BTreeSet<&str> = records_of(log).map(|record| &*record.key).collect();
    assert!(stored.len() == records_of(log).count(), "a record of a transaction is there twice");
    let mut last = None;
    for (number, Transaction { records, is_committed }) in transactions.iter().enumerate() {
        let is_stored = |(_, record): &&(_, Record)| stored.contains(&*record.key);
        let (found, all) = (records.iter().filter(is_stored).count(), records.len());
        assert!(found == 0 || found == all, "transaction {number} has {found} of its {all} records");
        assert!(
            found == 0 || *is_committed != Some(false),
            "transaction {number} was aborted, and its records are read"
        );
        assert!(
            found > 0 || *is_committed != Some(true) || !has_all,
            "transaction {number} was committed, and is lost"
        );
        last = (found > 0).then_some(number).or(last);
    }
    last
}

/// The group must have the offset of the last transaction that was committed.
pub(super) fn check_offset_of_transactions(world: &World, client: &mut Client<'_>, inputs: &Inputs) {
    if !world.settings.has_transactions {
        return;
    }
    let read = || client.committed(PAYER, PAYER_OFFSET).map_err(describe);
    let found =
        usize::try_from(eventually(&world.cluster, "the offset of transactions can't be read", read)).ok();
    let history = world.history.lock();
    let last = check_transactions(&history.transactions, &inputs[PAYMENTS], true);
    let has_expired = found.is_none() && last < Some(history.transactions_before_weeks);
    assert!(
        found == last || has_expired,
        "the last committed transaction is {last:?}, but its group has the offset {found:?}"
    );
}
