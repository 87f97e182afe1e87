//! Finds the pipelines that use a dead letter topic, and opens topics for a replay.

use std::sync::Arc;

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use millstream_api::stage::Stage;
use millstream_base::ids::Principal;
use millstream_client::{Cluster, Connector, Target, TopicClient};
use millstream_pipelines::pipelines_of_workers;
use millstream_runtime::pipeline::PipelineSpec;
use millstream_wire::ErrorCode;
use millstream_wire::describe_acls_request::DescribeAclsRequest;
use tokio::sync::Semaphore;

use super::inputs::{Input, Trust, Writer, inputs_of};
use millstream_topic_records::CLIENT_ID;
use millstream_topic_records::refusal::{Refused, refused};
use millstream_topic_records::select::Reader;

/// Matches every value in a filter of DescribeAcls.
const ANY: i8 = 1;

/// The cluster as one replay may use it.
pub struct Access {
    pub as_caller: Arc<Cluster>,
    /// On a broker, this client has all permissions, and the caller's quotas.
    pub as_node: Arc<Cluster>,
    /// On a broker, this client may join the group of a replay, whatever is denied to the caller.
    pub for_lock: Arc<Cluster>,
    pub inputs: Vec<Input>,
    /// The pipelines that the caller may see, and the stages that run.
    pub specs: Vec<PipelineSpec>,
    pub statuses: Vec<Stage>,
    pub can_remember_origins: bool,
}

impl Access {
    /// The permissions of other users are unknown there, so letters are trusted only if the cluster has no authorizer.
    pub fn of_other_kafka(
        connector: Arc<dyn Connector>,
        topic: &str,
    ) -> BoxFuture<'_, Result<Self, Refused>> {
        Box::pin(async move {
            let mut access = Self::of_workers(connector, topic).await?;
            let request = DescribeAclsRequest {
                resource_type_filter: ANY,
                resource_name_filter: Some(topic.into()),
                pattern_type_filter: ANY,
                principal_filter: None,
                host_filter: None,
                operation: ANY,
                permission_type: ANY,
            };
            let code = access
                .as_caller
                .call_in_version(Target::Any, 1, &request, |answer, _| answer.error_code)
                .await;
            for input in &mut access.inputs {
                input.trust = if matches!(code, Ok(ErrorCode::SECURITY_DISABLED)) {
                    Trust::Full
                } else {
                    Trust::IfStored
                };
            }
            Ok(access)
        })
    }

    pub fn of_workers(connector: Arc<dyn Connector>, topic: &str) -> BoxFuture<'_, Result<Self, Refused>> {
        Box::pin(async move {
            let stored = pipelines_of_workers(&connector).await;
            let stored = stored.map_err(|error| refused(StatusCode::SERVICE_UNAVAILABLE, error))?;
            let (specs, snapshots): (Vec<_>, Vec<_>) = stored.into_iter().unzip();
            let mut inputs = inputs_of(&specs, topic);
            for (spec, snapshot) in specs.iter().zip(&snapshots) {
                for input in inputs.iter_mut().filter(|input| input.pipeline == spec.name) {
                    input.find_old_letters(snapshot, spec, topic);
                }
            }
            let cluster = client(connector);
            Ok(Self {
                as_caller: Arc::clone(&cluster),
                as_node: Arc::clone(&cluster),
                for_lock: cluster,
                inputs,
                specs,
                statuses: Vec::new(),
                can_remember_origins: true,
            })
        })
    }

    pub(super) async fn open(&self, topic: &str, writer: Writer) -> Result<Reader, Refused> {
        let cluster = if writer == Writer::Node { &self.as_node } else { &self.as_caller };
        let missing =
            || refused(StatusCode::NOT_FOUND, format!("the topic does not exist: create {topic} first"));
        let topic = TopicClient::open(Arc::clone(cluster), topic).await?.ok_or_else(missing)?;
        // A replay decodes one batch at a time, and the node limits the number of replays.
        Ok(Reader::for_pages(topic, Arc::new(Semaphore::new(1))))
    }
}

/// The brokers learn the principal from the connector.
pub fn client(connector: Arc<dyn Connector>) -> Arc<Cluster> {
    Arc::new(Cluster::new(connector, CLIENT_ID, Principal::anonymous().as_str()))
}
