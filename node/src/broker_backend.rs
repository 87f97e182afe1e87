//! Implements the traits that pipelines run on with the broker of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_base::gather::Gather as _;
use millstream_broker::admin;
use millstream_broker::config::validate_topic_config;
use millstream_broker::group::GroupId;
use millstream_broker::ids::{BrokerId, PartitionIndex, TopicId};
use millstream_broker::metadata::{
    self, Command, ConfigResource, ImageWatch, MetadataImage, ProposeError, Rejection, TopicImage,
    is_internal_topic,
};
use millstream_broker::run::RunningBroker;
use millstream_broker::security::acl::AclFilter;
use millstream_pipelines::backend::{
    BrokerInfo, ClusterLevel, ClusterState, Document, DocumentError, Documents, Health, Peers, Snapshot,
    TopicError, TopicHealth, TopicInfo, Topics, ViewInfo, Watch,
};
use uuid::Uuid;

use crate::plugin_pieces::{piece, pieces};

pub(crate) struct BrokerBackend(pub(crate) Arc<RunningBroker>);

/// Wraps an image of the metadata, without a copy.
pub(crate) fn snapshot_of(image: Arc<MetadataImage>) -> Snapshot {
    Arc::new(Image(image))
}

struct Image(Arc<MetadataImage>);

impl Image {
    fn info<'a>(&self, topic: &'a TopicImage) -> TopicInfo<'a> {
        TopicInfo {
            name: topic.name.as_str(),
            id: topic.id.0,
            partitions: topic.partition_count(),
            replicas: self.0.factor_of(topic),
        }
    }
}

fn borrowed(document: &metadata::Document) -> Document<'_> {
    Document { version: document.version, bytes: &document.bytes }
}

impl ClusterState for Image {
    fn document(&self, kind: &str, name: &str) -> Option<Document<'_>> {
        self.0.document(kind, name).map(borrowed)
    }

    fn documents<'a>(
        &'a self,
        kind: &'a str,
    ) -> Box<dyn Iterator<Item = (&'a str, Document<'a>)> + Send + 'a> {
        Box::new(self.0.documents(kind).map(|(name, document)| (name, borrowed(document))))
    }

    fn topic(&self, name: &str) -> Option<TopicInfo<'_>> {
        self.0.topic(name).map(|topic| self.info(topic))
    }

    fn topics(&self) -> Vec<TopicInfo<'_>> {
        self.0.topics().map(|topic| self.info(topic)).collect()
    }

    fn views(&self) -> Vec<ViewInfo<'_>> {
        self.0
            .views()
            .map(|view| ViewInfo { name: view.name.as_str(), source_id: view.source_id.0 })
            .collect()
    }

    fn partition_count(&self, name: &str) -> Option<i32> {
        self.0.listed(name).map(|listed| listed.partition_count())
    }

    fn owner(&self, topic: &str, partition: i32) -> Option<BrokerId> {
        self.0.leader_of(self.0.listed(topic)?.partition(PartitionIndex(partition))?)
    }

    fn brokers(&self) -> Vec<BrokerInfo> {
        self.0
            .brokers()
            .map(|broker| BrokerInfo { id: broker.id, is_alive: self.0.is_alive(broker.id) })
            .collect()
    }
}

struct Images(ImageWatch);

impl Watch for Images {
    fn snapshot(&mut self) -> Snapshot {
        snapshot_of(self.0.image())
    }

    fn changed(&mut self) -> BoxFuture<'_, Option<Snapshot>> {
        Box::pin(async move { self.0.changed().await.map(snapshot_of) })
    }
}

impl Documents for BrokerBackend {
    fn snapshot(&self) -> Snapshot {
        snapshot_of(self.0.metadata().image())
    }

    fn watch(&self) -> Box<dyn Watch> {
        Box::new(Images(self.0.metadata().watch()))
    }

    fn put<'a>(
        &'a self,
        kind: &'a str,
        name: &'a str,
        bytes: Vec<u8>,
        replaces: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, DocumentError>> {
        Box::pin(async move {
            self.0.metadata().put_document(kind, name, bytes, replaces).await.map_err(document_error)
        })
    }

    fn put_compared<'a>(
        &'a self,
        kind: &'a str,
        name: &'a str,
        bytes: Vec<u8>,
        replaces: u64,
        newest: u64,
    ) -> BoxFuture<'a, Result<u64, DocumentError>> {
        Box::pin(async move {
            let put = self.0.metadata().put_compared_document(kind, name, bytes, replaces, newest);
            put.await.map_err(document_error)
        })
    }

    fn delete<'a>(
        &'a self,
        kind: &'a str,
        name: &'a str,
        version: Option<u64>,
    ) -> BoxFuture<'a, Result<(), DocumentError>> {
        Box::pin(async move {
            self.0.metadata().delete_document(kind, name, version).await.map_err(document_error)
        })
    }
}

pub(crate) fn document_error(error: ProposeError) -> DocumentError {
    let message = error.to_string();
    match error {
        ProposeError::Rejected(Rejection::DocumentVersion { .. }) => DocumentError::Conflict(message),
        ProposeError::Rejected(Rejection::UnknownDocument { .. }) => DocumentError::Missing(message),
        ProposeError::Rejected(_) | ProposeError::TooLarge(_) => DocumentError::Refused(message),
        _ => DocumentError::Unavailable(message),
    }
}

impl Topics for BrokerBackend {
    fn config(&self, topic: &str, key: &str) -> Option<String> {
        self.0.topic_config(topic, key)
    }

    fn disk_spaces(&self) -> Vec<(u64, u64)> {
        self.0.log_dir_spaces()
    }

    fn health(&self, topics: &BTreeSet<&str>) -> Health {
        let metadata = self.0.metadata();
        let image = metadata.image();
        let of_topic = |name: &&str| {
            let topic = image.listed(name)?.stored;
            let leader_epochs = topic.partitions.iter().map(|of| i64::from(of.leader_epoch.0)).sum();
            let is_writable = self.0.is_writable(&image, topic);
            Some(((*name).to_owned(), TopicHealth { leader_epochs, is_writable }))
        };
        let fenced = image.brokers().map(|broker| broker.id).filter(|id| !image.is_alive(*id));
        Health {
            is_cut_off: metadata.is_cut_off(),
            fenced: fenced.map(|id| (id, image.member(id).map(|member| member.address.clone()))).gather(),
            topics: topics.iter().filter_map(of_topic).gather(),
        }
    }

    fn default_partitions(&self) -> Option<i32> {
        Some(self.0.default_partitions())
    }

    fn is_internal(&self, topic: &str) -> bool {
        is_internal_topic(topic)
    }

    fn check_new(
        &self,
        name: &str,
        partitions: Option<i32>,
        config: BTreeMap<String, String>,
    ) -> Result<(), TopicError> {
        self.0.check_topic(name, partitions, config).map_err(topic_error)
    }

    fn ensure<'a>(
        &'a self,
        name: &'a str,
        partitions: Option<i32>,
        config: BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<bool, TopicError>> {
        Box::pin(async move { self.0.ensure_topic(name, partitions, config).await.map_err(topic_error) })
    }

    fn add_partitions(&self, id: Uuid, total: i32) -> BoxFuture<'_, Result<(), TopicError>> {
        Box::pin(async move {
            let metadata = self.0.metadata();
            let failed = |error: ProposeError| topic_error(error.into());
            let command = metadata.create_partitions_command(TopicId(id), total).map_err(failed)?;
            metadata.propose(command).await.map(drop).map_err(failed)
        })
    }

    fn set_config<'a>(
        &'a self,
        name: &'a str,
        config: BTreeMap<String, String>,
        validate_only: bool,
    ) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move {
            let id = self.0.metadata().image().topic(name).map(|topic| topic.id);
            let id = id.ok_or_else(|| topic_error(admin::TopicError::Unknown(name.to_owned())))?;
            for (key, value) in &config {
                validate_topic_config(key, value).map_err(|error| topic_error(error.into()))?;
            }
            if validate_only {
                return Ok(());
            }
            let changes = config.into_iter().map(|(key, value)| (key, Some(value))).gather();
            let command = Command::ConfigChange { resource: ConfigResource::Topic(id), changes };
            self.0.metadata().propose(command).await.map(drop).map_err(|error| topic_error(error.into()))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move { self.0.delete_own_topic(name).await.map_err(topic_error) })
    }

    fn check_view(&self, name: &str, source: &str) -> Result<(), TopicError> {
        self.0.check_view(name, source).map_err(topic_error)
    }

    fn put_view<'a>(&'a self, name: &'a str, source: &'a str) -> BoxFuture<'a, Result<bool, TopicError>> {
        Box::pin(async move { self.0.put_view(name, source).await.map_err(topic_error) })
    }

    fn delete_view<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move {
            match self.0.delete_view(name).await {
                // Another broker has deleted it already.
                Err(
                    admin::TopicError::UnknownView(_)
                    | admin::TopicError::Rejected(Rejection::UnknownView(_)),
                ) => Ok(()),
                deleted => deleted.map_err(topic_error),
            }
        })
    }

    fn tombstone_hold_ms(&self) -> i64 {
        self.0.tombstone_hold_ms()
    }

    fn keep_offsets(&self, groups: BTreeSet<String>) {
        self.0.keep_offsets(groups.iter().map(String::as_str).map(GroupId::new).collect());
    }
}

pub(crate) fn topic_error(error: admin::TopicError) -> TopicError {
    let message = error.to_string();
    match error {
        admin::TopicError::Propose(_) => TopicError::Unavailable(message),
        _ => TopicError::Refused(message),
    }
}

impl Peers for BrokerBackend {
    fn own_id(&self) -> BrokerId {
        self.0.metadata().node_id()
    }

    fn members(&self) -> Vec<BrokerId> {
        self.0.metadata().image().brokers().map(|broker| broker.id).collect()
    }

    fn live_members(&self) -> Vec<BrokerId> {
        self.0.metadata().image().alive_brokers().map(|broker| broker.id).collect()
    }

    fn has_acls(&self) -> bool {
        !self.0.acls(&AclFilter::EVERYTHING).is_empty()
    }

    fn cluster_level(&self) -> ClusterLevel {
        let level = self.0.metadata().image().cluster_level();
        let remedy = level.remedy().unwrap_or_else(|| "try again in a moment".to_owned());
        ClusterLevel { current: level.current, remedy }
    }

    fn query_others<'a>(
        &'a self,
        name: &'a str,
        argument: Vec<u8>,
    ) -> BoxFuture<'a, Vec<(BrokerId, Vec<u8>)>> {
        Box::pin(async move { self.0.query_others(name, argument).await })
    }

    fn query<'a>(&'a self, id: BrokerId, name: &'a str, argument: Vec<u8>) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(async move { self.0.query_broker(id, name, argument).await })
    }

    fn fetch_file<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async move {
            let mut packed = Vec::new();
            for (name, start) in pieces(name) {
                if packed.len() == start {
                    packed.append(&mut self.0.fetch_file(&name).await?);
                }
            }
            Ok(packed)
        })
    }

    fn share_file<'a>(&'a self, name: &'a str, bytes: &'a [u8]) -> BoxFuture<'a, Vec<(BrokerId, String)>> {
        Box::pin(async move {
            let mut failed = Vec::new();
            for (name, start) in pieces(name) {
                let Some(piece) = piece(bytes, start) else { break };
                failed.extend(self.0.share_file(&name, piece).await);
            }
            failed
        })
    }
}
