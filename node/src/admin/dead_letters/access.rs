//! Finds the pipelines that use a dead letter topic, and the permissions of the caller and of those who write letters.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::StatusCode;
use millstream_api::stage::Stage;
use millstream_broker::ids::Principal;
use millstream_broker::run::{HttpCaller, RunningBroker};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::{AclFilter, Operation};
use millstream_client::{Cluster, Connector, Target, TopicClient};
use millstream_pipelines::pipelines_of_workers;
use millstream_runtime::pipeline::PipelineSpec;
use millstream_wire::ErrorCode;
use millstream_wire::describe_acls_request::DescribeAclsRequest;
use tokio::sync::Semaphore;

use super::inputs::{Input, Trust, Writer, inputs_of};
use crate::admin::gate::{Caller, Login};
use crate::admin::kafka::CLIENT_ID;
use crate::admin::parts::AdminParts;
use crate::admin::records::select::Reader;
use crate::admin::team_access::permit_topics;
use crate::admin::{Refused, refused};
use crate::ports::HttpCallerConnector;

/// The cluster level from which all brokers read the origins in the metadata of a replay's offsets.
const ORIGINS_LEVEL: i32 = 4;
/// Matches every value in a filter of DescribeAcls.
const ANY: i8 = 1;

/// The cluster as one replay may use it.
pub(super) struct Access {
    pub(super) as_caller: Arc<Cluster>,
    /// On a broker, this client has all permissions, and the caller's quotas.
    pub(super) as_node: Arc<Cluster>,
    pub(super) inputs: Vec<Input>,
    /// The pipelines that the caller may see, and the stages that run.
    pub(super) specs: Vec<PipelineSpec>,
    pub(super) statuses: Vec<Stage>,
    pub(super) can_remember_origins: bool,
}

impl Access {
    pub(super) async fn of_caller(node: &AdminParts, caller: &Caller, topic: &str) -> Result<Self, Refused> {
        let connector = caller.connector();
        let mut access = match node.broker.own() {
            Some(broker) => Self::of_workers(connector, topic).await?.on_broker(node, broker, caller, topic),
            None => Self::of_other_kafka(connector, topic).await?,
        };
        access.statuses = node.queries.stages_and_silent_brokers().await.0;
        Ok(access)
    }

    /// The permissions of other users are unknown there, so letters are trusted only if the cluster has no authorizer.
    pub(super) async fn of_other_kafka(connector: Arc<dyn Connector>, topic: &str) -> Result<Self, Refused> {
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
        let code =
            access.as_caller.call_in_version(Target::Any, 1, &request, |answer, _| answer.error_code).await;
        for input in &mut access.inputs {
            input.trust =
                if matches!(code, Ok(ErrorCode::SECURITY_DISABLED)) { Trust::Full } else { Trust::IfStored };
        }
        Ok(access)
    }

    async fn of_workers(connector: Arc<dyn Connector>, topic: &str) -> Result<Self, Refused> {
        let specs = pipelines_of_workers(&connector).await;
        let specs = specs.map_err(|error| refused(StatusCode::SERVICE_UNAVAILABLE, error))?;
        let cluster = client(connector);
        Ok(Self {
            as_caller: Arc::clone(&cluster),
            as_node: cluster,
            inputs: inputs_of(&specs, topic),
            specs,
            statuses: Vec::new(),
            can_remember_origins: true,
        })
    }

    /// Adds the broker's own pipelines, and applies its access control entries.
    fn on_broker(
        mut self,
        node: &AdminParts,
        broker: &Arc<RunningBroker>,
        caller: &Caller,
        topic: &str,
    ) -> Self {
        let specs = node.pipelines.specs();
        let authors = authors(broker, caller, topic);
        let of_workers = std::mem::take(&mut self.inputs).into_iter().map(|input| (input, false));
        for (mut input, is_applied) in
            inputs_of(&specs, topic).into_iter().map(|input| (input, true)).chain(of_workers)
        {
            let may_alter = |user: &Caller| user.may(Operation::Alter, Resource::Pipeline(&input.pipeline));
            let writer = |user: &Caller| {
                // Such a user could as well deploy a plugin that writes these records.
                let is_private = is_applied && !input.sources.is_empty();
                if is_private && may_alter(user) && permit_topics(node, user, &input.pipeline).is_ok() {
                    return Some(Writer::Node);
                }
                user.may(Operation::Write, Resource::Topic(&input.topic)).then_some(Writer::Caller)
            };
            input.writer = writer(caller);
            input.is_own = if is_applied { may_alter(caller) } else { input.writer.is_some() };
            let may_read = |user: &Caller| {
                let mut topics = input.sources.iter().chain([&input.topic]);
                topics.any(|topic| user.may(Operation::Read, Resource::Topic(topic)))
            };
            let trust = |author: &Caller| match writer(author) {
                Some(_) => Trust::Full,
                None if may_read(author) => Trust::None,
                None => Trust::IfStored,
            };
            input.trust = authors.iter().map(trust).min().unwrap_or(Trust::Full);
            self.inputs.push(input);
        }
        let is_visible = |spec: &&PipelineSpec| caller.sees(Resource::Pipeline(&spec.name));
        self.specs.extend(specs.iter().filter(is_visible).cloned());
        let trusted =
            HttpCaller { principal: caller.kafka_principal(), host: caller.address, is_trusted: true };
        self.as_node = client(Arc::new(HttpCallerConnector { broker: Arc::clone(broker), client: trusted }));
        self.can_remember_origins = broker.metadata().image().level() >= ORIGINS_LEVEL;
        self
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
fn client(connector: Arc<dyn Connector>) -> Arc<Cluster> {
    Arc::new(Cluster::new(connector, CLIENT_ID, Principal::anonymous().as_str()))
}

/// Returns the users other than administrators who may write to a topic. `User:*` stands for those without an entry.
fn authors(broker: &RunningBroker, caller: &Caller, topic: &str) -> Vec<Caller> {
    let mut named = BTreeSet::from([("User:*".to_owned(), caller.address)]);
    for acl in broker.acls(&AclFilter::EVERYTHING) {
        // The host is an address, a network, or `*`.
        let address =
            acl.rule.host.split('/').next().and_then(|host| host.parse().ok()).unwrap_or(caller.address);
        named.insert((acl.rule.principal, address));
    }
    named
        .into_iter()
        .filter(|(principal, _)| principal.contains(':'))
        .map(|(principal, address)| Caller {
            login: Login::Certificate(Principal::new(&principal)),
            address,
            ..caller.clone()
        })
        .filter(|user| user.may(Operation::Write, Resource::Topic(topic)))
        .filter(|user| !user.is_administrator())
        .collect()
}
