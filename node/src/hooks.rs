//! The hooks that the broker calls: for ingests, views, files of plugins, and queries of other nodes and of commands.

mod backup_parts;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use millstream_broker::hooks::{
    BatchHooks, ClientQueries, IngestBinding, PeerRequests, TopicRules, UrlFetcher, View,
};
use millstream_broker::ids::{Principal, TopicId};
use millstream_broker::metadata::{ManagedTopics, MetadataImage, SCHEMAS_TOPIC, TopicImage, ViewImage};
use millstream_broker::run::RunningBroker;
use millstream_codecs::query::Query;
use millstream_formats::SchemaId;
use millstream_pipelines::{
    Bindings, BrokerQuery, ClusterQueries, Plugins, is_node_topic, unread_tombstones, use_of_topic,
    written_topics,
};
use millstream_registry::Registry;
use millstream_runtime::state::CHANGELOG_PREFIX;
use serde::Serialize;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::admin::{AdminParts, CallerSchemas, columns_for_kafka_client, replay_for_kafka_client};
use super::broker_backend::snapshot_of;
use super::fetch_url::fetch_url;
use super::inline_hooks::{ingest_hook, view_hook};
use super::plugin_pieces::{self, Arriving};
use super::refusals::Refusals;

const STARTING: &str = "this node is starting";

/// Implements the broker's hooks with the parts of the node.
pub(super) struct NodeHooks {
    bindings: Bindings,
    plugins: Arc<Plugins>,
    arriving: Arriving,
    refusals: Refusals,
    /// Set once the node runs.
    pub(super) queries: OnceLock<Weak<ClusterQueries>>,
    /// Set once the node runs.
    pub(super) schemas: OnceLock<(Weak<RunningBroker>, Weak<Registry>)>,
    /// Set once the node runs.
    pub(super) node: OnceLock<Weak<AdminParts>>,
}

impl NodeHooks {
    pub(super) fn new(bindings: Bindings, plugins: Arc<Plugins>) -> Self {
        let refusals = Refusals::default();
        Self {
            bindings,
            plugins,
            arriving: Arriving::default(),
            refusals,
            queries: OnceLock::new(),
            schemas: OnceLock::new(),
            node: OnceLock::new(),
        }
    }

    fn schemas_of(&self, client: Principal, host: IpAddr) -> Option<CallerSchemas> {
        let (broker, registry) = self.schemas.get()?;
        Some(CallerSchemas::of_kafka_client(broker.upgrade()?, registry.upgrade()?, client, host))
    }
}

impl BatchHooks for NodeHooks {
    fn ingest(&self, topic: &TopicImage) -> IngestBinding {
        self.refusals.watch(ingest_hook(self.bindings.ingest(topic.name.as_str())))
    }

    fn view(&self, view: &ViewImage) -> Option<Arc<dyn View>> {
        self.view_for(view, false)
    }

    fn view_for(&self, view: &ViewImage, is_strict: bool) -> Option<Arc<dyn View>> {
        let name = view.name.as_str();
        Some(view_hook(self.bindings.view(name)?, is_strict && self.bindings.skips_by_default(name)))
    }
}

impl TopicRules for NodeHooks {
    fn managed_topics(&self) -> ManagedTopics {
        ManagedTopics(is_node_topic)
    }

    fn use_of(&self, topic: &TopicImage, image: &MetadataImage) -> Option<String> {
        use_of_topic(&snapshot_of(Arc::new(image.clone())), topic.name.as_str())
    }

    fn before_deletion<'a>(&'a self, topic: &'a TopicImage) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Some(queries) = self.queries.get().and_then(Weak::upgrade) {
                queries.before_deletion(topic.name.as_str()).await;
            }
        })
    }

    fn before_growth<'a>(&'a self, topic: &'a TopicImage, count: i32) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let node = self.node.get().and_then(Weak::upgrade).ok_or(STARTING)?;
            node.pipelines.before_growth(topic.name.as_str(), count).await
        })
    }

    /// Results have the timestamps of their data, which may be years old.
    fn retained_from_write(&self, image: &MetadataImage) -> BTreeSet<String> {
        written_topics(&snapshot_of(Arc::new(image.clone())))
    }

    fn unread_tombstones(&self, image: &MetadataImage) -> BTreeMap<TopicId, Vec<i64>> {
        let unread = unread_tombstones(&snapshot_of(Arc::new(image.clone())));
        unread.into_iter().map(|(id, offsets)| (TopicId(id), offsets)).collect()
    }

    fn lasting_tombstones(&self, image: &MetadataImage) -> BTreeMap<TopicId, Vec<i64>> {
        let lasting = millstream_pipelines::lasting_tombstones(&snapshot_of(Arc::new(image.clone())));
        lasting.into_iter().map(|(id, offsets)| (TopicId(id), offsets)).collect()
    }

    /// A stage that reads its changelog up to an old end continues with old state, and the schema registry would
    /// miss an acknowledged change.
    fn needs_current_end(&self, topic: &str) -> bool {
        topic.starts_with(CHANGELOG_PREFIX) || topic == SCHEMAS_TOPIC
    }
}

impl UrlFetcher for NodeHooks {
    fn fetch_url(
        &self,
        url: String,
        authorities: Vec<CertificateDer<'static>>,
    ) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        Box::pin(async move {
            let fetched = tokio::task::spawn_blocking(move || fetch_url(&url, authorities)).await;
            fetched.unwrap_or_else(|error| Err(error.to_string()))
        })
    }
}

impl ClientQueries for NodeHooks {
    fn answer_client(&self, client: Principal, host: IpAddr, query: &str) -> BoxFuture<'_, Option<String>> {
        let query = serde_json::from_str(query).ok();
        Box::pin(async move {
            let Some(schemas) = self.schemas_of(client.clone(), host) else {
                return json::<()>(&Err(STARTING.to_owned()));
            };
            match query? {
                Query::Latest(subject) => json(&schemas.latest(&subject).await),
                Query::Rule(subject) => json(&schemas.subject_rule(&subject).await),
                Query::Id(id) => json(&schemas.schema(SchemaId::Number(id)).await),
                Query::Guid(guid) => json(&schemas.schema(SchemaId::Guid(guid)).await),
                Query::Columns(topic) => match self.node.get().and_then(Weak::upgrade) {
                    Some(node) => {
                        json(&columns_for_kafka_client(&node, client, host, &topic).await.map(Some))
                    }
                    None => json::<()>(&Err(STARTING.to_owned())),
                },
                Query::Refusal { topic, partition, timestamp } => {
                    json(&Ok(self.refusals.find(&client, &topic, partition, timestamp)))
                }
                Query::Replay { topic, request } => match self.node.get().and_then(Weak::upgrade) {
                    Some(node) => {
                        json(&Ok(Some(replay_for_kafka_client(&node, client, host, &topic, *request).await)))
                    }
                    None => json::<()>(&Err(STARTING.to_owned())),
                },
            }
        })
    }
}

fn json<T: Serialize>(answer: &Result<Option<T>, String>) -> Option<String> {
    serde_json::to_string(answer).ok()
}

impl PeerRequests for NodeHooks {
    fn answer_query(&self, name: &str, argument: &[u8]) -> Option<Result<Vec<u8>, String>> {
        let query = BrokerQuery::parse(name, argument)?;
        Some(match self.queries.get().and_then(Weak::upgrade) {
            Some(queries) => queries.answer(&query).map_err(|error| error.to_string()),
            None => Err(STARTING.to_owned()),
        })
    }

    fn read_file(&self, name: &str) -> Result<Vec<u8>, String> {
        let (sha256, start) = plugin_pieces::parse(name);
        let packed = self.plugins.pack(sha256).map_err(|error| error.to_string())?;
        Ok(plugin_pieces::piece(&packed, start).unwrap_or_default().to_vec())
    }

    fn keep_file(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        let (sha256, start) = plugin_pieces::parse(name);
        self.arriving.add(sha256, start, bytes)?.map_or(Ok(()), |packed| self.plugins.unpack(sha256, &packed))
    }
}
