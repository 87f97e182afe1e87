//! Reads the pipelines that workers have stored in a cluster, for a client that is none of these workers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use millstream_client::{
    ClientError, Cluster, Connector, SinglePartition, TopicAdmin, TopicAdminError, high_watermarks, retry,
};
use millstream_runtime::pipeline::PipelineSpec;
use millstream_runtime::stage::TopicPartition;
use tokio::time::timeout;
use uuid::Uuid;

use super::document_log::DocumentLog;
use super::state::State;
use super::{CLIENT_ID, TOPIC_PREFIX, text_of};
use crate::backend::Snapshot;
use crate::client_ids::PRINCIPAL;
use crate::stored::document::{PIPELINE, PipelineDocument};

const READ_TIME_MAX: Duration = Duration::from_secs(10);
/// Enough for a new leader. A topic that is offline delays each search by this time.
const RETRY_TIME_MAX: Duration = Duration::from_secs(3);

/// By the names of the pipelines.
pub(super) type StoredPipelines = BTreeMap<String, StoredPipeline>;

/// By the names of the pipelines whose documents exist, why the client does not know them.
pub(super) type Unread = BTreeMap<String, String>;

#[derive(Clone)]
pub(super) struct StoredPipeline {
    /// `None` if it was deleted. Its history stays.
    pub(super) spec: Option<PipelineSpec>,
    state: State,
    /// The id of the topic with its documents, and the offset up to which that was read.
    read_to: (Uuid, i64),
}

impl StoredPipeline {
    pub(super) fn snapshot(&self) -> Snapshot {
        Arc::new(self.state.clone())
    }

    /// True if it has a worker that has not stopped cleanly.
    pub(super) fn has_workers(&self) -> bool {
        self.state.live_workers().next().is_some()
    }
}

/// Returns the pipelines whose documents the client can read, each with these documents. Their workers need not run.
pub fn pipelines_of_workers(
    connector: &Arc<dyn Connector>,
) -> BoxFuture<'_, Result<Vec<(PipelineSpec, Snapshot)>, TopicAdminError>> {
    Box::pin(async move {
        let admin = TopicAdmin(Arc::new(Cluster::new(Arc::clone(connector), CLIENT_ID, PRINCIPAL)));
        let (all, _) = read_changed(connector, &admin, None, &StoredPipelines::new()).await?;
        Ok(all.values().filter_map(|stored| Some((stored.spec.clone()?, stored.snapshot()))).collect())
    })
}

/// Returns the same pipelines, except for an `own` one. A `known` one is only read if it has new documents. It stays while its
/// topic exists, also if that is offline now.
pub(super) async fn read_changed(
    connector: &Arc<dyn Connector>,
    admin: &TopicAdmin,
    own: Option<&str>,
    known: &StoredPipelines,
) -> Result<(StoredPipelines, Unread), TopicAdminError> {
    let topics = Arc::new(admin.describe(None).await?.topics);
    let mut reads = Vec::new();
    for (topic, described) in topics.iter() {
        let name = topic.strip_prefix(TOPIC_PREFIX).and_then(|rest| rest.strip_suffix(".documents"));
        let Some(name) = name.filter(|name| Some(*name) != own) else { continue };
        let (before, id) = (known.get(name), described.id);
        let news = retry(RETRY_TIME_MAX, move || async move {
            let partition = [TopicPartition { topic: topic.as_str().into(), partition: 0 }];
            let end = high_watermarks(&admin.0, &partition).await?[&partition[0]];
            if before.is_some_and(|before| before.read_to == (id, end)) {
                return Ok(None);
            }
            let documents = SinglePartition::new(Arc::clone(connector), CLIENT_ID, PRINCIPAL, topic);
            read(documents, (id, end), name).await.map(Some)
        });
        reads.push(async move {
            let (news, why) = match timeout(READ_TIME_MAX, news).await {
                Ok(Ok(news)) => (news, None),
                Ok(Err(error)) if before.is_none() || !error.is_retriable() => (None, Some(text_of(error))),
                Err(_) if before.is_none() => (None, Some("the cluster does not answer".to_owned())),
                _ => (None, None),
            };
            (name, news.or_else(|| before.cloned()), why)
        });
    }
    let (mut all, mut unread) = (StoredPipelines::new(), Unread::new());
    for (name, stored, why) in join_all(reads).await {
        all.extend(stored.map(|stored| (name.to_owned(), stored)));
        unread.extend(why.map(|why| (name.to_owned(), why)));
    }
    all.values_mut().for_each(|stored| stored.state.topics = Arc::clone(&topics));
    Ok((all, unread))
}

async fn read(
    documents: SinglePartition,
    read_to: (Uuid, i64),
    pipeline: &str,
) -> Result<StoredPipeline, ClientError> {
    let mut reader = documents.reader(None).await?;
    let mut log = DocumentLog::default();
    while reader.position() < read_to.1 {
        for record in reader.read().await? {
            log.read(record);
        }
    }
    let spec =
        log.document(PIPELINE, pipeline).and_then(|document| PipelineDocument::spec_in(document.bytes));
    let spec = spec.filter(|spec| spec.name == pipeline);
    let state = State { log: Arc::new(log), ..State::default() };
    Ok(StoredPipeline { spec, state, read_to })
}
