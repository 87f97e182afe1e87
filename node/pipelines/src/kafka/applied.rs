//! Reads the pipelines that workers have stored in a cluster, for a client that is none of these workers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use millstream_client::{Cluster, Connector, SinglePartition, TopicAdmin, TopicAdminError};
use millstream_runtime::pipeline::PipelineSpec;

use super::document_log::DocumentLog;
use super::state::State;
use super::{CLIENT_ID, TOPIC_PREFIX};
use crate::backend::Snapshot;
use crate::client_ids::PRINCIPAL;
use crate::stored::document::{PIPELINE, PipelineDocument};

const READ_TIME_MAX: Duration = Duration::from_secs(10);

/// Returns the pipelines whose documents the client can read, each with these documents. Their workers need not run.
pub fn pipelines_of_workers(
    connector: &Arc<dyn Connector>,
) -> BoxFuture<'_, Result<Vec<(PipelineSpec, Snapshot)>, TopicAdminError>> {
    Box::pin(async move {
        Ok(read_all(connector)
            .await?
            .into_iter()
            .map(|(spec, state)| (spec, Arc::new(state) as Snapshot))
            .collect())
    })
}

/// Returns the same pipelines, each with true if it has a worker that has not stopped cleanly.
pub(super) async fn stored_pipelines(
    connector: &Arc<dyn Connector>,
) -> Result<Vec<(PipelineSpec, bool)>, TopicAdminError> {
    let all = read_all(connector).await?.into_iter();
    Ok(all.map(|(spec, state)| (spec, state.live_workers().next().is_some())).collect())
}

async fn read_all(connector: &Arc<dyn Connector>) -> Result<Vec<(PipelineSpec, State)>, TopicAdminError> {
    let admin = TopicAdmin(Arc::new(Cluster::new(Arc::clone(connector), CLIENT_ID, PRINCIPAL)));
    let topics = Arc::new(admin.describe(None).await?.topics);
    let mut reads = Vec::new();
    for topic in topics.keys() {
        if let Some(name) = topic.strip_prefix(TOPIC_PREFIX).and_then(|rest| rest.strip_suffix(".documents"))
        {
            let documents = SinglePartition::new(Arc::clone(connector), CLIENT_ID, PRINCIPAL, topic);
            reads.push(tokio::time::timeout(READ_TIME_MAX, read(documents, name)));
        }
    }
    let found = join_all(reads).await.into_iter().flatten().flatten();
    Ok(found.map(|(spec, state)| (spec, State { topics: Arc::clone(&topics), ..state })).collect())
}

async fn read(documents: SinglePartition, pipeline: &str) -> Option<(PipelineSpec, State)> {
    let end = documents.end().await.ok()?;
    let mut reader = documents.reader(None).await.ok()?;
    let mut log = DocumentLog::default();
    while reader.position() < end {
        for record in reader.read().await.ok()? {
            log.read(record);
        }
    }
    let spec = PipelineDocument::spec_in(log.document(PIPELINE, pipeline)?.bytes)?;
    let state = State { log: Arc::new(log), ..State::default() };
    (spec.name == pipeline).then_some((spec, state))
}
