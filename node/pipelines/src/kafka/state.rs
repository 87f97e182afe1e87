//! The documents and topics that a worker knows at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_base::ids::BrokerId;
use millstream_client::{TopicConfig, TopicDescription};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use uuid::Uuid;

use super::document_log::DocumentLog;
use crate::backend::{BrokerInfo, ClusterState, Document, Snapshot, TopicHealth, TopicInfo, ViewInfo, Watch};

/// The kind of a worker's document. Its name is the worker's id.
pub(super) const WORKER: &str = "worker";

/// The document of a worker.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Registration {
    /// The process.
    pub(super) instance: Uuid,
    /// The data directory.
    pub(super) home: Uuid,
    /// The fingerprint of the file that the worker was started with.
    pub(super) file: String,
    /// Set if the worker applies its file: the version of the pipeline's document that it replaces.
    pub(super) replaces: Option<u64>,
    /// Set when another worker has missed its heartbeats.
    pub(super) dead_since_ms: Option<i64>,
    /// The cluster level of its release. Workers of level 3 write none.
    pub(super) level: Option<i32>,
}

pub(super) struct Worker {
    pub(super) id: BrokerId,
    pub(super) version: u64,
    pub(super) registration: Registration,
}

#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) log: Arc<DocumentLog>,
    pub(super) topics: Arc<BTreeMap<String, TopicDescription>>,
    pub(super) configs: Arc<BTreeMap<String, TopicConfig>>,
    pub(super) brokers: Vec<i32>,
    pub(super) cluster_id: String,
    /// True while this worker does not hear its own heartbeats. The others may have taken its work.
    pub(super) is_cut_off: bool,
    /// True while the cluster does not answer the request for its topics and brokers.
    pub(super) is_outdated: bool,
}

impl State {
    /// Returns the names, versions and contents of the JSON documents of a kind. Leaves out those that can't be read.
    pub(super) fn parsed<T: DeserializeOwned>(&self, kind: &str) -> Vec<(String, u64, T)> {
        let parse = |(name, document): (&str, Document<'_>)| {
            Some((name.to_owned(), document.version, serde_json::from_slice(document.bytes).ok()?))
        };
        self.log.documents(kind).filter_map(parse).collect()
    }

    pub(super) fn parse<T: DeserializeOwned>(&self, kind: &str, name: &str) -> Option<T> {
        serde_json::from_slice(self.log.document(kind, name)?.bytes).ok()
    }

    pub(super) fn topic_health(&self, name: &str) -> Option<TopicHealth> {
        let topic = self.topics.get(name)?;
        let shown = self.configs.get(name).and_then(|config| config.get("min.insync.replicas")?.parse().ok());
        // A worker needs no right to see the configuration of an input. Two of three replicas are usual.
        let min_in_sync = shown.unwrap_or(topic.replicas.div_ceil(2));
        let is_writable = topic.has_leaders && topic.fewest_in_sync.is_none_or(|count| count >= min_in_sync);
        Some(TopicHealth { leader_epochs: topic.leader_epochs, is_writable })
    }

    /// Returns the brokers that have replicas, and that the cluster does not list.
    pub(super) fn fenced_brokers(&self) -> BTreeSet<i32> {
        let with_replicas = self.topics.values().flat_map(|topic| &topic.brokers);
        with_replicas.filter(|id| !self.brokers.contains(id)).copied().collect()
    }

    /// Returns the live and the dead workers, sorted by id.
    pub(super) fn workers(&self) -> Vec<Worker> {
        let worker = |(name, version, registration): (String, u64, Registration)| {
            Some(Worker { id: BrokerId(name.parse().ok()?), version, registration })
        };
        let mut workers: Vec<Worker> = self.parsed(WORKER).into_iter().filter_map(worker).collect();
        workers.sort_by_key(|worker| worker.id);
        workers
    }

    pub(super) fn live_workers(&self) -> impl Iterator<Item = Worker> + use<> {
        self.workers().into_iter().filter(|worker| worker.registration.dead_since_ms.is_none())
    }

    /// Returns the live worker that has registered first. A worker that joins does not take the sources from it.
    pub(super) fn senior_worker(&self) -> Option<BrokerId> {
        let senior = self.live_workers().min_by_key(|worker| worker.version);
        senior.filter(|_| !self.is_cut_off).map(|worker| worker.id)
    }
}

fn info<'a>((name, topic): (&'a String, &TopicDescription)) -> TopicInfo<'a> {
    TopicInfo { name, id: topic.id, partitions: topic.partitions, replicas: topic.replicas }
}

impl ClusterState for State {
    fn document(&self, kind: &str, name: &str) -> Option<Document<'_>> {
        self.log.document(kind, name)
    }

    fn documents<'a>(
        &'a self,
        kind: &'a str,
    ) -> Box<dyn Iterator<Item = (&'a str, Document<'a>)> + Send + 'a> {
        Box::new(self.log.documents(kind))
    }

    fn topic(&self, name: &str) -> Option<TopicInfo<'_>> {
        self.topics.get_key_value(name).map(info)
    }

    fn topics(&self) -> Vec<TopicInfo<'_>> {
        self.topics.iter().map(info).collect()
    }

    fn views(&self) -> Vec<ViewInfo<'_>> {
        Vec::new()
    }

    fn partition_count(&self, name: &str) -> Option<i32> {
        self.topics.get(name).map(|topic| topic.partitions)
    }

    fn owner(&self, _topic: &str, _partition: i32) -> Option<BrokerId> {
        self.senior_worker()
    }

    fn brokers(&self) -> Vec<BrokerInfo> {
        self.brokers.iter().map(|id| BrokerInfo { id: BrokerId(*id), is_alive: true }).collect()
    }
}

pub(super) struct States(pub(super) watch::Receiver<Arc<State>>);

impl Watch for States {
    fn snapshot(&mut self) -> Snapshot {
        Arc::<State>::clone(&self.0.borrow_and_update())
    }

    fn changed(&mut self) -> BoxFuture<'_, Option<Snapshot>> {
        Box::pin(async move {
            self.0.changed().await.ok()?;
            Some(self.snapshot())
        })
    }
}
