//! The registry in the topic `_schemas`, for plugins and for `apply`. Look-ups read the memory of this node.

use std::future::ready;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_pipelines::backend::{NewSchema, Subjects};
use millstream_registry::{Guid, Level, Registry, Stored, Verdict};
use millstream_runtime::schemas::{Asked, Schema, SchemaKey, SchemaSource, SubjectVersion, Unavailable};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{body_of, format_of};

const NAME_A_URL: &str =
    "name the registry with --registry URL, or with schema.registry.url in --client-config";

/// The kind of node that reads the topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Broker {
        has_authorizer: bool,
    },
    /// It can't write the topic, and its cluster may keep schemas elsewhere.
    Worker,
}

pub(crate) struct TopicSchemas {
    registry: Arc<Registry>,
    place: Place,
    /// Runs the reads of the topic, because the threads of plugins have no sockets.
    handle: Handle,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl TopicSchemas {
    /// Reads of the topic run on `tasks`, until `stop`.
    pub(crate) fn new(
        registry: &Arc<Registry>,
        place: Place,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Self {
        let (registry, tasks, stop) = (Arc::clone(registry), tasks.clone(), stop.clone());
        Self { registry, place, handle: Handle::current(), tasks, stop }
    }

    fn check_writable(&self) -> Result<(), String> {
        match self.place {
            Place::Broker { .. } => Ok(()),
            Place::Worker => Err(format!("a worker only reads the topic _schemas; {NAME_A_URL}")),
        }
    }
}

impl SchemaSource for TopicSchemas {
    fn catch_up(&self) -> Asked<'_, ()> {
        Box::pin(async move {
            let (registry, stop) = (Arc::clone(&self.registry), self.stop.clone());
            // The read goes on if the plugin gives up, so a large topic is read at last.
            let read = stop.run_until_cancelled_owned(async move { registry.current().await });
            let read = self.tasks.spawn_on(read, &self.handle).await.ok().flatten();
            let reason = match (read, self.place) {
                (None, _) => "the node is stopping".to_owned(),
                // An empty registry would reject every record.
                (Some(Ok(state)), Place::Worker) if state.subjects().next().is_none() => {
                    format!(
                        "the cluster has no schemas in a topic _schemas that the worker may read; {NAME_A_URL}"
                    )
                }
                (Some(Ok(_)), _) => return Ok(()),
                (Some(Err(error)), Place::Worker) => format!("{error}; or {NAME_A_URL}"),
                (Some(Err(error)), Place::Broker { .. }) => error.to_string(),
            };
            Err(Unavailable(reason))
        })
    }

    fn schema(&self, key: SchemaKey) -> Asked<'_, Option<Schema>> {
        let state = self.registry.state();
        let stored = match key {
            SchemaKey::Id(id) => i32::try_from(id).ok().and_then(|id| state.schema(id)),
            SchemaKey::Guid(guid) => state.schema_by_guid(Guid(guid)),
        };
        let schema = stored.map(|stored| -> Result<Schema, Unavailable> {
            let Stored { id, schema, .. } = &**stored;
            // A reference is missing only while an import is under way.
            let references =
                state.referenced(schema).map_err(|error| Unavailable(format!("schema {id}: {error}")))?;
            Ok(Schema {
                id: id.cast_unsigned(),
                format: format_of(schema.schema_type),
                text: schema.text.clone(),
                references,
                write_rule: state.write_rule(schema),
            })
        });
        Box::pin(ready(schema.transpose()))
    }

    fn version<'a>(&'a self, subject: &'a str, number: Option<u32>) -> Asked<'a, Option<SubjectVersion>> {
        let state = self.registry.state();
        let found = match number {
            Some(number) => i32::try_from(number).ok().and_then(|number| state.version(subject, number)),
            None => state.latest(subject),
        };
        let found = found.map(|one| SubjectVersion {
            number: one.number.cast_unsigned(),
            id: one.stored.id.cast_unsigned(),
        });
        Box::pin(ready(Ok(found)))
    }

    fn subjects(&self, id: u32, with_deleted: bool) -> Asked<'_, Vec<String>> {
        let state = self.registry.state();
        let uses = state.uses(id.cast_signed()).filter(|version| with_deleted || !version.is_deleted);
        let subjects: Vec<String> = uses.map(|version| version.subject.to_string()).collect();
        Box::pin(ready(Ok(subjects)))
    }

    fn subject_rule<'a>(&'a self, subject: &'a str) -> Asked<'a, Option<String>> {
        Box::pin(ready(Ok(self.registry.state().subject_rule(subject))))
    }

    fn revision(&self) -> u64 {
        self.registry.state().changes()
    }

    fn delays_reuse(&self) -> bool {
        true
    }

    fn is_restricted(&self) -> bool {
        self.place == Place::Broker { has_authorizer: true }
    }
}

impl Subjects for TopicSchemas {
    fn numbers<'a>(&'a self, subject: &'a str, with_deleted: bool) -> Asked<'a, Vec<u32>> {
        let state = self.registry.state();
        let numbers: Vec<u32> =
            state.versions(subject, with_deleted).map(|one| one.number.cast_unsigned()).collect();
        Box::pin(ready(Ok(numbers)))
    }

    fn level<'a>(&'a self, subject: &'a str) -> Asked<'a, String> {
        Box::pin(ready(Ok(self.registry.state().level(subject).to_string())))
    }

    fn look_up<'a>(&'a self, subject: &'a str, schema: &'a NewSchema) -> Asked<'a, Option<u32>> {
        Box::pin(async move {
            match self.registry.check(subject, body_of(schema).into(), Some(Level::None)).await {
                Ok(Verdict::Exists(version)) => Ok(Some(version.number.cast_unsigned())),
                Ok(Verdict::Compatible | Verdict::Incompatible(_)) => Ok(None),
                Err(error) => Err(Unavailable(error.to_string())),
            }
        })
    }

    fn set_level<'a>(&'a self, subject: &'a str, level: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            self.check_writable()?;
            let level: Level = level.parse()?;
            self.registry.set_level(subject, level).await.map_err(|error| error.to_string())
        })
    }

    fn register<'a>(&'a self, subject: &'a str, schema: &'a NewSchema) -> BoxFuture<'a, Result<u32, String>> {
        Box::pin(async move {
            self.check_writable()?;
            let version = self.registry.register(subject, body_of(schema).into()).await;
            version.map(|version| version.number.cast_unsigned()).map_err(|error| error.to_string())
        })
    }
}
