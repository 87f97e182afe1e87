//! The schemas that a client may read, for the routes of records and for the queries of commands.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use millstream_broker::ids::Principal;
use millstream_broker::metadata::{MetadataImage, SCHEMAS_TOPIC};
use millstream_broker::run::RunningBroker;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_codecs::{SchemaLookup, SchemaTexts};
use millstream_formats::SchemaId;
use millstream_pipelines::parsed_format;
use millstream_registry::{Registry, State};
use millstream_runtime::schemas::{SchemaKey, SchemaSource, Unavailable};
use tokio::runtime::Handle;

use super::gate::{Caller, Login};
use super::parts::{AdminParts, Host};
use crate::registry::used_subjects;

const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

pub(crate) struct CallerSchemas {
    registry: Arc<Registry>,
    caller: Caller,
}

impl CallerSchemas {
    pub(crate) fn of_kafka_client(
        broker: Arc<RunningBroker>,
        registry: Arc<Registry>,
        client: Principal,
        address: IpAddr,
    ) -> Self {
        // The Kafka listener has checked the login, which lasts for this one query.
        let caller = Caller { host: Host::Broker(broker), login: Login::Certificate(client), address };
        Self { registry, caller }
    }

    pub(crate) async fn schema(&self, id: SchemaId) -> Result<Option<SchemaTexts>, String> {
        match self.find(&self.registry.state(), id) {
            Ok(Some(known)) => Ok(Some(known)),
            _ => self.find(&*self.current().await?, id),
        }
    }

    /// Returns the id of a subject's latest version. If `_schemas` can't be read, this fails only for a subject that may
    /// exist.
    pub(crate) async fn latest(&self, subject: &str) -> Result<Option<u32>, String> {
        let topic = subject.rsplit_once('-').map_or(subject, |(topic, _)| topic);
        // A producer must learn of a schema that it may not read: it would send plain JSON otherwise.
        if !self.caller.sees(Resource::Subject(subject))
            && !self.caller.may(Operation::Write, Resource::Topic(topic))
        {
            return Ok(None);
        }
        let image = || self.caller.host.own().map(|broker| broker.metadata().image());
        let is_unused = |image: &MetadataImage| {
            !used_subjects::may_have(image, subject) && self.registry.state().latest(subject).is_none()
        };
        if image().is_some_and(|image| lacks_leader(&image) && is_unused(&image)) {
            return Ok(None);
        }
        match self.current().await {
            Ok(state) => Ok(state.latest(subject).map(|version| version.stored.id.cast_unsigned())),
            Err(_) if image().is_some_and(|image| is_unused(&image)) => Ok(None),
            Err(why) => Err(why),
        }
    }

    /// Describes a rule for writes in the settings of a subject that the caller may know of.
    pub(crate) async fn subject_rule(&self, subject: &str) -> Result<Option<String>, String> {
        Ok(self.latest(subject).await?.and_then(|_| self.registry.state().subject_rule(subject)))
    }

    fn find(&self, state: &State, id: SchemaId) -> Result<Option<SchemaTexts>, String> {
        let may_read = |subject: &String| self.caller.may(Operation::Read, Resource::Subject(subject));
        let Some(mut texts) = SchemaTexts::find(state, id)? else { return Ok(None) };
        texts.subjects.retain(may_read);
        Ok(Some(texts).filter(|texts| !texts.subjects.is_empty()))
    }

    async fn current(&self) -> Result<Arc<State>, String> {
        match tokio::time::timeout(ANSWER_TIME_MAX, self.registry.current()).await {
            Ok(state) => state.map_err(|why| why.to_string()),
            Err(_) => Err("the topic _schemas can't be read in time".to_owned()),
        }
    }
}

fn lacks_leader(image: &MetadataImage) -> bool {
    image
        .topic(SCHEMAS_TOPIC)
        .is_some_and(|topic| topic.partitions.iter().any(|of| image.leader_of(of).is_none()))
}

/// Returns the schemas of a caller of the admin listener, for a thread that may block.
pub(super) fn lookup(node: &AdminParts, caller: &Caller) -> Box<dyn SchemaLookup> {
    let runtime = Handle::current();
    if let Some(source) = node.named_registry.clone() {
        return Box::new(NamedLookup { source, runtime });
    }
    let registry = Arc::clone(&node.registry);
    let schemas = CallerSchemas { registry, caller: caller.clone() };
    Box::new(OwnLookup { schemas, runtime })
}

struct OwnLookup {
    schemas: CallerSchemas,
    runtime: Handle,
}

impl SchemaLookup for OwnLookup {
    fn schema(&mut self, id: SchemaId, fetches: bool) -> Result<Option<SchemaTexts>, String> {
        match fetches {
            true => self.runtime.block_on(self.schemas.schema(id)),
            false => self.schemas.find(&self.schemas.registry.state(), id),
        }
    }

    fn subject_rule(&mut self, subject: &str) -> Result<Option<String>, String> {
        self.runtime.block_on(self.schemas.subject_rule(subject))
    }

    fn latest(&mut self, subject: &str) -> Result<Option<u32>, String> {
        self.runtime.block_on(self.schemas.latest(subject))
    }
}

/// The registry of a worker's `--registry`.
struct NamedLookup {
    source: Arc<dyn SchemaSource>,
    runtime: Handle,
}

impl NamedLookup {
    async fn texts(&self, key: SchemaKey) -> Result<Option<SchemaTexts>, Unavailable> {
        self.source.catch_up().await?;
        let Some(schema) = self.source.schema(key).await? else { return Ok(None) };
        // Not every registry has this list, which only sharpens a guess.
        let subjects = self.source.subjects(schema.id, true).await.unwrap_or_default();
        let format = parsed_format(schema.format).into();
        Ok(Some(SchemaTexts {
            id: schema.id,
            format,
            text: schema.text,
            references: schema.references,
            subjects,
            write_rule: schema.write_rule,
        }))
    }
}

impl SchemaLookup for NamedLookup {
    fn schema(&mut self, id: SchemaId, fetches: bool) -> Result<Option<SchemaTexts>, String> {
        let key = match id {
            _ if !fetches => return Ok(None),
            SchemaId::Number(id) => SchemaKey::Id(id),
            SchemaId::Guid(guid) => SchemaKey::Guid(guid),
        };
        self.runtime.block_on(self.texts(key)).map_err(|Unavailable(why)| why)
    }

    fn subject_rule(&mut self, subject: &str) -> Result<Option<String>, String> {
        self.runtime.block_on(self.source.subject_rule(subject)).map_err(|Unavailable(why)| why)
    }

    fn latest(&mut self, subject: &str) -> Result<Option<u32>, String> {
        let latest = self.runtime.block_on(self.source.version(subject, None));
        Ok(latest.map_err(|Unavailable(why)| why)?.map(|version| version.id))
    }
}
