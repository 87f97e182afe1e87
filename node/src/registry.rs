//! Connects the schema registry to the brokers.

pub(crate) mod used_subjects;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_base::gather::Gather as _;
use millstream_broker::clock::{SharedClock, SystemClock};
use millstream_broker::metadata::{Command, ConfigResource, SCHEMAS_TOPIC};
use millstream_broker::run::RunningBroker;
use millstream_broker::security::REGISTRY_PRINCIPAL;
use millstream_client::Connector;
use millstream_registry::{KafkaLog, LogError, Registry, TopicOwner};
use tokio_util::task::TaskTracker;

use crate::ports::NodeConnector;

const _: () =
    assert!(millstream_registry::CONDITIONAL_EPOCH == millstream_broker::partition::CONDITIONAL_EPOCH);

/// The cluster level from which all brokers check the offset of a conditional append.
const CONDITIONAL_LEVEL: i32 = 3;
const CLEANUP_POLICY: &str = "cleanup.policy";
const COMPACT: &str = "compact";

/// Returns the registry of a broker's cluster. It does nothing until its first request.
pub(crate) fn open(broker: &Arc<RunningBroker>) -> Arc<Registry> {
    // Its connections last as long as the registry, so a stop must not wait for their tasks.
    let connector = NodeConnector::new(Arc::clone(broker), broker.metadata().node_id(), TaskTracker::new());
    let owner = Box::new(OwnTopic { broker: Arc::clone(broker), clock: SystemClock::shared() });
    Arc::new(Registry::new(KafkaLog::new(Arc::new(connector), REGISTRY_PRINCIPAL, Some(owner))))
}

/// Returns a registry that reads the topic `_schemas` of a worker's cluster.
pub(crate) fn open_to_read(connector: Arc<dyn Connector>) -> Arc<Registry> {
    Arc::new(Registry::new(KafkaLog::new(connector, REGISTRY_PRINCIPAL, None)))
}

struct OwnTopic {
    broker: Arc<RunningBroker>,
    clock: SharedClock,
}

impl TopicOwner for OwnTopic {
    fn find(&self) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async {
            if self.broker.metadata().image().topic(SCHEMAS_TOPIC).is_none() {
                self.broker.current_image().await.ok_or_else(|| unavailable("no controller answers"))?;
            }
            Ok(())
        })
    }

    fn keep_records(&self, subjects: Vec<String>) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async move {
            used_subjects::add(&self.broker, &subjects).await.map_err(unavailable)?;
            let image = self.broker.metadata().image();
            let Some(topic) = image.topic(SCHEMAS_TOPIC) else { return Ok(()) };
            if topic.configs.get(CLEANUP_POLICY).is_some_and(|policy| policy == COMPACT) {
                return Ok(());
            }
            tracing::warn!(
                "setting cleanup.policy=compact for topic _schemas, so that retention deletes no schema"
            );
            let changes = [(CLEANUP_POLICY.to_owned(), Some(COMPACT.to_owned()))].into_iter().gather();
            let command = Command::ConfigChange { resource: ConfigResource::Topic(topic.id), changes };
            self.broker.metadata().propose(command).await.map(drop).map_err(unavailable)
        })
    }

    fn prepare_append(&self) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async {
            let level = self.broker.metadata().image().cluster_level();
            if level.current < CONDITIONAL_LEVEL {
                let remedy = level.remedy().unwrap_or_else(|| "try again in a moment".to_owned());
                return Err(LogError::Refused(format!(
                    "changes need cluster level {CONDITIONAL_LEVEL}: {remedy}"
                )));
            }
            self.broker.ensure_schemas_topic().await.map_err(unavailable)
        })
    }

    fn now_ms(&self) -> i64 {
        self.clock.wall_ms()
    }
}

fn unavailable(why: impl ToString) -> LogError {
    LogError::Unavailable(why.to_string())
}
