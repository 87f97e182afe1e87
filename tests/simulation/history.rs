//! The answers that the clients have got. The checks compare them with the topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uuid::Uuid;

use crate::kafka::{Partition, Record};

/// Has all records of two idempotent producers, for ever.
pub(crate) const EVENTS: &str = "events";
/// Is compacted, and has the updates and deletes of a table.
pub(crate) const ROWS: &str = "rows";
/// Has transactions.
pub(crate) const PAYMENTS: &str = "payments";
/// Has the numbers that the copier writes. Their key is its round.
pub(crate) const COPIES: &str = "copies";
/// The topics of the coordinators, and the beginning of those with the state of stages.
pub(crate) const OFFSETS: &str = "__consumer_offsets";
pub(crate) const TRANSACTIONS: &str = "__transaction_state";
pub(crate) const CHANGELOGS: &str = "__state.";

#[derive(Default)]
pub(crate) struct History {
    /// The acknowledged batches of each idempotent producer and partition, in their order.
    pub(crate) acknowledged: Vec<Acknowledged>,
    /// The last one in the events, by partition and producer id. Only for the ids that have not expired.
    pub(crate) last_events: BTreeMap<(i32, i64), LastBatch>,
    /// The records that the readers have fetched, by their offsets.
    pub(crate) seen: BTreeMap<Partition, BTreeMap<i64, Record>>,
    /// By round and partition: how many numbers the copier has committed.
    pub(crate) copies: BTreeMap<(usize, i32), i64>,
    /// By their numbers.
    pub(crate) transactions: Vec<Transaction>,
    /// The offset that these have committed may have expired.
    pub(crate) transactions_before_weeks: usize,
    /// The leader that a broker has named for a topic's id, a partition and a leader epoch.
    pub(crate) leaders: BTreeMap<(Uuid, i32, i32), i32>,
    /// The highest end that a broker has told of a partition of a changelog.
    pub(crate) changelog_ends: BTreeMap<(Uuid, i32), i64>,
    /// By partition: the member that believes to own it, and the time until which its session surely lasts.
    pub(crate) owners: BTreeMap<i32, (usize, Duration)>,
    /// By partition.
    pub(crate) commits: BTreeMap<i32, Commits>,
    /// By the number of a backup's job: how many batches were acknowledged before it began.
    pub(crate) backup_jobs: BTreeMap<u64, usize>,
    /// The same by the ids of the complete backups.
    pub(crate) backups: BTreeMap<String, usize>,
}

pub(crate) struct Acknowledged {
    pub(crate) partition: Partition,
    pub(crate) producer: usize,
    /// Is unknown if the broker has only said that it has the batch already.
    pub(crate) base_offset: Option<i64>,
    pub(crate) records: Vec<Record>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct LastBatch {
    pub(crate) base_offset: i64,
    /// That of its first record.
    pub(crate) sequence: i32,
}

pub(crate) struct Transaction {
    pub(crate) records: Vec<(Partition, Record)>,
    /// Is unknown if its producer has asked for a commit, and was not told the outcome.
    pub(crate) is_committed: Option<bool>,
}

/// The offsets of a group in one partition. Each commit has a higher number than all before it.
#[derive(Default, Clone)]
pub(crate) struct Commits {
    pub(crate) sent: i64,
    pub(crate) acknowledged: Option<i64>,
    /// These may arrive at any later time.
    pub(crate) unanswered: BTreeSet<i64>,
}
