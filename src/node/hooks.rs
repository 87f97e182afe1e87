//! The hooks that the broker calls: for ingests, views, files of plugins, and queries of other nodes.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use millstream_broker::hooks::{Hooks, IngestBinding, View};
use millstream_broker::metadata::{ManagedTopics, MetadataImage, TopicImage, ViewImage};
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};
use millstream_runtime::runner::POSITIONS_TOPIC;
use millstream_runtime::stage::REPARTITION_PREFIX;
use millstream_runtime::state::CHANGELOG_PREFIX;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::bindings::Bindings;
use super::cluster_queries::{BrokerQuery, ClusterQueries};
use super::fetch_url::fetch_url;
use super::pipelines::{applied_specs, written_topics};
use super::plugins::Plugins;

/// True for the names of the topics in which the node stores the positions of sources, the state of stages, and the
/// records of stages with `by`. No pipeline may use them as topics of its own.
pub(super) fn is_node_topic(topic: &str) -> bool {
    let prefixes = [CHANGELOG_PREFIX, REPARTITION_PREFIX];
    topic == POSITIONS_TOPIC || prefixes.iter().any(|prefix| topic.starts_with(prefix))
}

/// Implements the broker's hooks with the parts of the node.
pub(super) struct NodeHooks {
    pub(super) bindings: Bindings,
    pub(super) plugins: Arc<Plugins>,
    /// Set once the node runs.
    pub(super) queries: OnceLock<Weak<ClusterQueries>>,
}

impl Hooks for NodeHooks {
    fn ingest(&self, topic: &TopicImage) -> IngestBinding {
        self.bindings.ingest(topic)
    }

    fn view(&self, view: &ViewImage) -> Option<Arc<dyn View>> {
        self.bindings.view(view)
    }

    fn managed_topics(&self) -> ManagedTopics {
        ManagedTopics(is_node_topic)
    }

    /// Without its changelog or the topic of its `by`, a stage would go on without its state.
    fn use_of(&self, topic: &TopicImage, image: &MetadataImage) -> Option<String> {
        let topic = Some(topic.name.as_str()).filter(|topic| is_node_topic(topic))?;
        applied_specs(image).into_iter().find_map(|PipelineSpec { name, stages, .. }| {
            let needs = |stage: &&StageDefinition| {
                stage.stored_name(&name).changelog() == topic || stage.repartition_topic() == Some(topic)
            };
            let stage = &stages.iter().find(needs)?.name;
            Some(format!(
                "stage {name}/{stage} needs it; to start over, pause the stage and run `millstream pipeline reset \
                 {name}/{stage} --to beginning`, or else delete the pipeline first"
            ))
        })
    }

    /// Results have the timestamps of their data, which may be years old.
    fn retained_from_write(&self, image: &MetadataImage) -> BTreeSet<String> {
        written_topics(image)
    }

    /// A stage that reads its changelog up to an old end continues with old state.
    fn needs_current_end(&self, topic: &str) -> bool {
        topic.starts_with(CHANGELOG_PREFIX)
    }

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

    fn answer_query(&self, name: &str, argument: &[u8]) -> Option<Result<Vec<u8>, String>> {
        let query = BrokerQuery::parse(name, argument)?;
        Some(match self.queries.get().and_then(Weak::upgrade) {
            Some(queries) => queries.answer(&query).map_err(|error| error.to_string()),
            None => Err("this node is starting".to_owned()),
        })
    }

    fn read_file(&self, name: &str) -> Result<Vec<u8>, String> {
        self.plugins.pack(name).map_err(|error| error.to_string())
    }

    fn keep_file(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        self.plugins.unpack(name, bytes)
    }
}
