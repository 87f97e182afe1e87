//! Reads the state of stages on all brokers. Each broker reads the partitions that it has, and the broker that a client
//! has queried combines the answers. It names the partitions that could not be read: a key may be in one of them.

mod own;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::base64_bytes;
use millstream_api::state::{
    EntryPosition, MissingPartition, StageId, StandbyPlace, StatePlace, StatePlaces,
};
use millstream_base::ids::BrokerId;
use millstream_runtime::state::{StateEntry, UsedFormats};
use serde::{Deserialize, Serialize};

use self::own::{OwnState, PartitionEntries};
use super::ClusterQueries;
use super::broker_query::BrokerQuery;
use crate::stored::document::changelog_of;
use crate::stored::find_spec;

/// An answer ends after the entry that exceeds this number of bytes. The client continues with another query.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoreId {
    pub of: StageId,
    pub store: String,
}

/// A query for a key in all partitions of one broker.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeyQuery {
    store: StoreId,
    #[serde(with = "base64_bytes")]
    key: Vec<u8>,
}

/// A query for entries of one partition, in the order of their keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ScanQuery {
    store: StoreId,
    partition: i32,
    /// The first key that may be returned.
    #[serde(with = "base64_bytes")]
    start: Vec<u8>,
    #[serde(with = "base64_bytes")]
    prefix: Vec<u8>,
    at_most: usize,
}

/// The value of a key in one partition; none if the partition does not have the key. The error says why the partition
/// can't be read.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct PartitionValue {
    partition: i32,
    found: Result<Option<StateEntry>, String>,
}

/// The entries that a client reads with one request.
#[derive(Debug)]
pub struct StateScan {
    pub store: StoreId,
    pub prefix: Vec<u8>,
    /// The last entry that was read before.
    pub after: Option<EntryPosition>,
    /// At least 1.
    pub at_most: usize,
}

/// Entries from all brokers.
#[derive(Debug, Default, PartialEq)]
pub struct StateEntries {
    pub entries: Vec<StateEntry>,
    /// The position of the last entry, if there may be more.
    pub after: Option<EntryPosition>,
    pub missing: Vec<MissingPartition>,
}

impl ClusterQueries {
    /// Returns the number of partitions of a stage's state; 0 if the stage has never kept any.
    pub fn state_partition_count(&self, of: &StageId) -> i32 {
        let snapshot = self.node.snapshot();
        snapshot.topic(&changelog_of(&snapshot, &of.pipeline, &of.stage)).map_or(0, |topic| topic.partitions)
    }

    /// Returns the partitions of these stages. Stages without state have none.
    pub fn state_places(self: &Arc<Self>, stages: Vec<StageId>) -> BoxFuture<'_, StatePlaces> {
        Box::pin(async move {
            let counts: Vec<i32> = stages.iter().map(|of| self.state_partition_count(of)).collect();
            let query = BrokerQuery::StatePartitions(stages.clone());
            let (answers, unheard) = self.query_all_blocking::<Vec<OwnState>>(&query).await;
            places(stages.into_iter().zip(counts), &answers, unheard)
        })
    }

    /// Returns the formats of the values that the stages of a pipeline have stored, as the nodes that answer know them.
    pub(crate) async fn state_formats(self: &Arc<Self>, pipeline: &str) -> BTreeMap<String, UsedFormats> {
        let stages = find_spec(&self.node.snapshot(), pipeline).into_iter().flat_map(|spec| spec.stages);
        let stages = stages.map(|stage| StageId { pipeline: pipeline.to_owned(), stage: stage.name });
        let stages = Vec::from_iter(stages.filter(|of| self.state_partition_count(of) > 0));
        let mut formats = BTreeMap::<_, UsedFormats>::new();
        if !stages.is_empty() {
            let query = BrokerQuery::StatePartitions(stages.clone());
            for (_, answer) in self.query_all_blocking::<Vec<OwnState>>(&query).await.0 {
                for (of, own) in stages.iter().zip(answer) {
                    formats.entry(of.stage.clone()).or_default().extend(own.formats);
                }
            }
        }
        formats
    }

    /// Looks a key up in all partitions. Several can have it if the stage's input is not partitioned by this key.
    pub fn state_get(self: &Arc<Self>, store: StoreId, key: Vec<u8>) -> BoxFuture<'_, StateEntries> {
        Box::pin(async move {
            let count = self.state_partition_count(&store.of);
            let query = BrokerQuery::StateKey(KeyQuery { store, key });
            let (answers, unheard) = self.query_all_blocking::<Vec<PartitionValue>>(&query).await;
            StateEntries::of_key(count, &answers, &unheard)
        })
    }

    /// Reads entries, one partition after the other.
    pub fn state_scan<'a>(self: &'a Arc<Self>, scan: &'a StateScan) -> BoxFuture<'a, StateEntries> {
        Box::pin(async move {
            let StatePlaces { partitions, unheard, .. } =
                self.state_places(vec![scan.store.of.clone()]).await;
            let unheard: Vec<BrokerId> = unheard.into_iter().map(BrokerId).collect();
            let first = scan.after.as_ref().map_or(0, |after| after.partition);
            let mut read = StateEntries::default();
            for StatePlace { partition, broker, .. } in partitions {
                if partition < first {
                    continue;
                }
                let query = scan.of_partition(partition, scan.at_most - read.entries.len());
                let answer = match broker {
                    Some(broker) => self.scan_on(BrokerId(broker), query).await,
                    None => Err(nowhere(&unheard)),
                };
                let has_more = read.add(partition, answer);
                if has_more || read.is_full(scan.at_most) {
                    read.after = read.last();
                    break;
                }
            }
            read
        })
    }

    async fn scan_on(
        self: &Arc<Self>,
        broker: BrokerId,
        query: ScanQuery,
    ) -> Result<PartitionEntries, String> {
        let answer: Option<Result<PartitionEntries, String>> =
            self.query_one(broker, &BrokerQuery::StateScan(query)).await;
        let answer = answer.unwrap_or_else(|| Err("no answer".to_owned()));
        answer.map_err(|reason| on_broker(broker, &reason))
    }
}

impl StateScan {
    fn of_partition(&self, partition: i32, at_most: usize) -> ScanQuery {
        let after = self.after.as_ref().filter(|after| after.partition == partition);
        let start = after.map_or_else(|| self.prefix.clone(), |after| next_key(&after.key));
        ScanQuery { store: self.store.clone(), partition, start, prefix: self.prefix.clone(), at_most }
    }
}

impl StateEntries {
    /// Combines what the brokers have found for a key.
    fn of_key(count: i32, answers: &[(BrokerId, Vec<PartitionValue>)], unheard: &[BrokerId]) -> Self {
        let mut read = Self::default();
        for partition in 0..count {
            // While a partition moves, two brokers may have it.
            let copies = || {
                let all =
                    answers.iter().flat_map(|(broker, values)| values.iter().map(move |of| (*broker, of)));
                all.filter(move |(_, of)| of.partition == partition)
            };
            if let Some(found) = copies().find_map(|(_, of)| of.found.as_ref().ok()) {
                read.entries.extend(found.iter().cloned());
                continue;
            }
            let reason = copies().find_map(|(broker, of)| Some(on_broker(broker, of.found.as_ref().err()?)));
            let reason = reason.unwrap_or_else(|| nowhere(unheard));
            read.missing.push(MissingPartition { partition, reason });
        }
        read
    }

    /// Adds the entries of the next partition. Returns true if the partition has more.
    fn add(&mut self, partition: i32, answer: Result<PartitionEntries, String>) -> bool {
        match answer {
            Ok(PartitionEntries { entries, is_end }) => {
                self.entries.extend(entries);
                !is_end
            }
            Err(reason) => {
                self.missing.push(MissingPartition { partition, reason });
                false
            }
        }
    }

    fn last(&self) -> Option<EntryPosition> {
        self.entries.last().map(|last| EntryPosition { partition: last.partition, key: last.key.clone() })
    }

    fn is_full(&self, at_most: usize) -> bool {
        self.entries.len() >= at_most || bytes_of(&self.entries) >= ANSWER_BYTES_MAX
    }
}

/// `stages` has the number of partitions of each stage. An answer has the partitions of each stage, in this order.
fn places(
    stages: impl Iterator<Item = (StageId, i32)>,
    answers: &[(BrokerId, Vec<OwnState>)],
    unheard: Vec<BrokerId>,
) -> StatePlaces {
    let mut partitions = Vec::new();
    for (index, (of, count)) in stages.enumerate() {
        for partition in 0..count {
            let copy = |(broker, stages): &(BrokerId, Vec<OwnState>)| {
                let copy = stages.get(index)?.partitions.iter().find(|copy| copy.partition == partition)?;
                Some((broker.0, copy.clone()))
            };
            // While a partition moves, two brokers may have it.
            let copies = answers.iter().filter_map(copy);
            let (broker, copy) =
                copies.min_by_key(|(broker, copy)| (copy.restoring.is_some(), *broker)).unzip();
            let standby = |(broker, stages): &(BrokerId, Vec<OwnState>)| {
                let standby = stages.get(index)?.standbys.iter().find(|copy| copy.partition == partition)?;
                Some(StandbyPlace {
                    broker: broker.0,
                    restoring: standby.restoring,
                    error: standby.error.clone(),
                })
            };
            partitions.push(StatePlace {
                of: of.clone(),
                partition,
                broker,
                keys: copy.as_ref().map(|copy| copy.keys),
                bytes: copy.as_ref().map(|copy| copy.bytes),
                restoring: copy.and_then(|copy| copy.restoring),
                standbys: answers.iter().filter_map(standby).collect(),
            });
        }
    }
    let stores = answers.iter().flat_map(|(_, stages)| stages).flat_map(|of| of.stores.clone()).collect();
    StatePlaces { partitions, stores, unheard: unheard.into_iter().map(|broker| broker.0).collect() }
}

/// Returns the first possible key after this one.
fn next_key(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

fn bytes_of(entries: &[StateEntry]) -> usize {
    entries.iter().map(|entry| entry.key.len() + entry.value.len()).sum()
}

fn on_broker(broker: BrokerId, reason: &str) -> String {
    format!("broker {broker}: {reason}")
}

/// Returns why a partition can't be read that no broker has reported.
fn nowhere(unheard: &[BrokerId]) -> String {
    let silent: Vec<String> = unheard.iter().map(ToString::to_string).collect();
    match silent.len() {
        0 => "no broker has it open: `millstream status` says whether the stage runs".to_owned(),
        1 => format!("broker {} does not answer", silent[0]),
        _ => format!("brokers {} do not answer", silent.join(", ")),
    }
}
