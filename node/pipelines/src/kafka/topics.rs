//! Creates and deletes topics, and keeps the description of those that the pipeline uses up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_api::pipelines::ApplyRequest;
use millstream_base::gather::Gather as _;
use millstream_base::ids::BrokerId;
use millstream_client::check_rights;
use millstream_client::{NewTopic, Target, TopicAdminError, TopicConfig};
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Place, Problem, TopicSpec};
use millstream_runtime::runner::POSITIONS_TOPIC;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::missing_topics::{creation_error, topic_error};
use super::retention::RETENTION_MS;
use super::state::State;
use super::{CLEANUP_POLICY, JoinError, KafkaBackend, RETRY_TIME_MAX, RETRY_WAIT, TOPIC_PREFIX, needs};
use crate::backend::{Documents as _, Health, Neighbours, TopicError, Topics};
use crate::problems::error_at;
use crate::stored::renames::spec_of_file;

/// How often the topics of the pipeline are described.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(5);
/// How often a change is looked for while the brokers learn of it.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
const NO_VIEWS: &str = "views need a Millstream broker";

impl KafkaBackend {
    /// Returns the definitions of the topics that the workers share.
    pub(super) fn shared_topics(&self) -> Vec<TopicSpec> {
        let config = |pairs: &[(&str, &str)]| -> TopicConfig {
            // The workers' clocks may be wrong, and the cluster may have a lower limit for batches.
            let common = [("message.timestamp.type", "LogAppendTime"), ("max.message.bytes", "1048588")];
            common.iter().chain(pairs).map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).gather()
        };
        let compacted = || config(&[(CLEANUP_POLICY, "compact")]);
        let brief =
            config(&[(CLEANUP_POLICY, "delete"), (RETENTION_MS, "3600000"), ("segment.ms", "3600000")]);
        let shared = [(&self.documents, compacted()), (&self.files, compacted()), (&self.messages, brief)];
        let definitions = shared.into_iter().map(|(topic, config)| TopicSpec {
            name: topic.topic().to_owned(),
            place: Place::default(),
            partitions: Some(1),
            config,
        });
        definitions.collect()
    }

    /// Creates the topics that the workers share, and checks those that exist.
    pub(super) async fn create_shared_topics(&self) -> Result<(), JoinError> {
        for TopicSpec { name, partitions, config, .. } in self.shared_topics() {
            let wanted = config[CLEANUP_POLICY].clone();
            self.ensure(&name, partitions, config).await.map_err(|error| match error {
                TopicError::Refused(why) => JoinError::Refused(format!("can't create topic {name}: {why}")),
                TopicError::Unavailable(why) => JoinError::Unavailable(why),
            })?;
            if let Some(found) = self.config(&name, CLEANUP_POLICY).filter(|found| *found != wanted) {
                let why = format!(
                    "topic {name} has {CLEANUP_POLICY}={found}, but workers need {wanted}: change it"
                );
                return Err(JoinError::Refused(why));
            }
        }
        Ok(())
    }

    /// Describes the topics of the pipeline from time to time, as long as the worker runs.
    pub(super) async fn follow_topics(self: Arc<Self>) {
        let shared = [&self.documents, &self.files, &self.messages].map(|shared| shared.topic());
        let id_of = |name: &str| self.state().topics.get(name).map(|topic| topic.id);
        let (ids, mut was_gone) = (shared.map(id_of), false);
        loop {
            sleep(DESCRIBE_INTERVAL).await;
            if !self.refresh().await {
                continue;
            }
            let gone = shared.into_iter().zip(ids).find(|(name, id)| id_of(name) != *id);
            // A broker that has just started may not know all topics yet.
            if let Some((name, _)) = gone.filter(|_| was_gone) {
                let why = format!(
                    "topic {name} was deleted, or may no longer be described: start the worker again"
                );
                self.failure.get_or_init(|| why);
            }
            was_gone = gone.is_some();
        }
    }

    /// Describes the followed topics, and returns true if that has worked. The state is outdated while the answer is late.
    async fn refresh(&self) -> bool {
        let set_outdated = |is_outdated: bool| {
            if self.state().is_outdated != is_outdated {
                self.state.send_modify(|state| Arc::make_mut(state).is_outdated = is_outdated);
            }
        };
        let mut describing = std::pin::pin!(self.describe_followed());
        let described = if let Ok(described) = timeout(DESCRIBE_INTERVAL, &mut describing).await {
            described
        } else {
            set_outdated(true);
            describing.await
        };
        set_outdated(described.is_err());
        described.is_ok()
    }

    /// Makes sure that the snapshots have the partitions which these topics have now.
    pub fn update_partitions<'a>(&'a self, topics: &'a [String]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let updated = async {
                let (now, known) = (self.admin.describe(Some(topics)).await?, self.state());
                let is_known = |name: &String| {
                    known.topics.get(name).map(|of| of.partitions)
                        == now.topics.get(name).map(|of| of.partitions)
                };
                if topics.iter().all(is_known) { Ok(()) } else { self.describe_followed().await }
            };
            updated.await.map_err(|error| error.to_string())
        })
    }

    pub(super) async fn describe_followed(&self) -> Result<(), TopicAdminError> {
        self.describe(false).await
    }

    /// Updates the followed topics with their configuration. With `lists_all`, also the partitions of all others.
    pub(super) async fn describe(&self, lists_all: bool) -> Result<(), TopicAdminError> {
        let _describing = self.describing.lock().await;
        let names: Vec<String> = self.followed.lock().iter().cloned().collect();
        let described = self.admin.describe((!lists_all).then_some(&names)).await?;
        let existing: Vec<String> =
            names.iter().filter(|name| described.topics.contains_key(*name)).cloned().collect();
        let configs =
            if existing.is_empty() { BTreeMap::new() } else { self.admin.configs(&existing).await? };
        self.state.send_if_modified(|state| {
            let is_same = !lists_all
                && names.iter().all(|name| state.topics.get(name) == described.topics.get(name))
                && (*state.configs == configs && state.brokers == described.brokers);
            if !is_same {
                let state = Arc::make_mut(state);
                let topics = Arc::make_mut(&mut state.topics);
                topics.retain(|name, _| !lists_all && names.binary_search(name).is_err());
                topics.extend(described.topics);
                state.configs = Arc::new(configs);
                state.brokers = described.brokers;
                state.cluster_id = described.cluster_id;
            }
            !is_same
        });
        Ok(())
    }

    /// Waits until the broker that this worker asks knows of a change.
    async fn describe_until(&self, is_done: impl Fn(&State) -> bool) -> Result<(), TopicAdminError> {
        let described = async {
            while self.describe_followed().await.is_err() || !is_done(&self.state()) {
                sleep(CHANGE_INTERVAL).await;
            }
        };
        let late = |_| TopicAdminError::Unavailable("the brokers don't show the change yet".to_owned());
        timeout(RETRY_TIME_MAX, described).await.map_err(late)
    }

    /// Creates a topic unless it exists. Returns true if it was created.
    async fn create_missing(&self, topic: NewTopic<'_>) -> Result<bool, TopicAdminError> {
        let name = topic.name;
        self.describe_followed().await?;
        if self.state().topics.contains_key(name) {
            return Ok(false);
        }
        let (is_new, retention_ms) = match self.create_as_allowed(topic).await {
            Ok(retention_ms) => (true, retention_ms),
            Err(TopicAdminError::Exists) => (false, None),
            Err(error) => return Err(error),
        };
        self.describe_until(|state| state.topics.get(name).is_some_and(|topic| topic.has_leaders)).await?;
        if let Some(retention_ms) = retention_ms {
            self.trim_after(name, retention_ms).await;
        }
        Ok(is_new)
    }

    /// Creates a topic with the settings that the cluster allows. Returns the retention that the workers must enforce.
    async fn create_as_allowed(&self, wanted: NewTopic<'_>) -> Result<Option<i64>, TopicAdminError> {
        let allowed = self.allowed(wanted).await?;
        let topic = NewTopic { replicas: allowed.replicas, config: &allowed.config, ..wanted };
        for (key, value) in
            wanted.config.iter().filter(|(key, value)| allowed.effective.get(*key) != Some(*value))
        {
            tracing::warn!(
                topic = topic.name,
                "the cluster refuses {key}={value}: the topic gets its default"
            );
        }
        if let Some((config, retention_ms)) = self.without_retention(topic, &allowed.effective) {
            match self.admin.create(NewTopic { config: &config, ..topic }, false).await {
                Err(TopicAdminError::Forbidden(why) | TopicAdminError::Refused(why)) => tracing::warn!(
                    topic = topic.name,
                    why,
                    "the cluster refuses {RETENTION_MS}=-1: it deletes a record whose timestamp is older than \
                     {retention_ms} ms, even if the record was just written"
                ),
                created => return created.map(|_| Some(retention_ms)),
            }
        }
        self.admin.create(topic, false).await.map(|_| None)
    }
}

impl Topics for KafkaBackend {
    fn upstream(&self) -> Arc<[PipelineSpec]> {
        Arc::clone(&self.upstream.pipelines.lock())
    }

    fn neighbours(&self) -> Option<Arc<Neighbours>> {
        self.neighbourhood.known.lock().clone()
    }

    fn until_readers_know(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move { self.until_known().await.map_err(|error| error.to_string()) })
    }

    fn find_upstream(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.update_upstream().await })
    }

    fn config(&self, topic: &str, key: &str) -> Option<String> {
        let trimmed_after = if key == RETENTION_MS { self.trimmed_after_ms(topic) } else { None };
        trimmed_after.map(|ms| ms.to_string()).or_else(|| self.state().configs.get(topic)?.get(key).cloned())
    }

    fn health(&self, topics: &BTreeSet<&str>) -> Health {
        let state = self.state();
        let with_address = |id| (BrokerId(id), self.connector.addresses(Target::Broker(id)).pop());
        let of_topic = |name: &&str| Some(((*name).to_owned(), state.topic_health(name)?));
        Health {
            is_cut_off: state.is_outdated,
            fenced: state.fenced_brokers().into_iter().map(with_address).gather(),
            topics: topics.iter().filter_map(of_topic).gather(),
        }
    }

    fn is_internal(&self, topic: &str) -> bool {
        topic.starts_with(TOPIC_PREFIX)
            || matches!(topic, "__consumer_offsets" | "__transaction_state" | "__share_group_state")
    }

    fn update_for<'a>(&'a self, file: &'a ApplyRequest) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move {
            let spec = spec_of_file(&self.snapshot(), &file.file, &file.text);
            let Some(spec) = spec.filter(|spec| spec.name == self.pipeline) else { return Ok(()) };
            self.followed.lock().extend(needs::topics_of(&spec));
            let outputs = spec.stages.iter().flat_map(needs::outputs);
            self.written.lock().extend(outputs.map(|(topic, _)| topic.clone()));
            self.catch_up().await.map_err(|error| TopicError::Unavailable(error.to_string()))?;
            self.describe(true).await.map_err(topic_error)?;
            self.follow_neighbours().await.map(drop).map_err(TopicError::Unavailable)
        })
    }

    fn refresh(&self) -> BoxFuture<'_, Result<(), TopicError>> {
        Box::pin(async move { self.describe_followed().await.map_err(topic_error) })
    }

    fn announces_deletions(&self) -> bool {
        false
    }

    fn check_build_rights<'a>(&'a self, spec: &'a PipelineSpec) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            check_rights(&self.connector, &needs::build_rights(spec)).await.map_err(|error| error.to_string())
        })
    }

    fn check_pipeline<'a>(
        &'a self,
        spec: &'a PipelineSpec,
        checked: Option<&'a Pipeline>,
    ) -> BoxFuture<'a, Vec<Problem>> {
        Box::pin(async move {
            let refusals = needs::refusals(spec, &self.pipeline);
            if !refusals.is_empty() {
                return refusals;
            }
            if checked.is_none() {
                return self.refused_topics(spec, None).await;
            }
            // The topics of a query's pieces are known only now.
            self.followed.lock().extend(needs::topics_of(spec));
            if let Err(missing) = self.check_rights(spec, checked).await {
                return vec![error_at(&spec.file, Place::default(), missing, None)];
            }
            let has_source = spec.stages.iter().any(|part| part.runner == Some(RunnerKind::Source));
            let policy = self.config(POSITIONS_TOPIC, CLEANUP_POLICY).filter(|policy| *policy != "compact");
            if let Some(policy) = policy.filter(|_| has_source) {
                let message = format!(
                    "topic {POSITIONS_TOPIC} has {CLEANUP_POLICY}={policy}, so sources would lose their positions"
                );
                let remedy = format!("set its {CLEANUP_POLICY} to compact");
                return vec![error_at(&spec.file, Place::default(), message, Some(remedy))];
            }
            let refused = self.refused_topics(spec, checked).await;
            let used = self.used_topics(spec).await;
            [refused, used, self.retention_warnings(spec)].concat()
        })
    }

    fn has_standbys_on_replicas(&self) -> bool {
        false
    }

    fn trims_topics(&self) -> bool {
        true
    }

    /// Accepts every topic: `check_pipeline` asks the cluster.
    fn check_new(
        &self,
        _name: &str,
        _partitions: Option<i32>,
        _config: TopicConfig,
    ) -> Result<(), TopicError> {
        Ok(())
    }

    fn ensure<'a>(
        &'a self,
        name: &'a str,
        partitions: Option<i32>,
        config: TopicConfig,
    ) -> BoxFuture<'a, Result<bool, TopicError>> {
        Box::pin(async move {
            self.followed.lock().insert(name.to_owned());
            let topic = NewTopic { name, partitions, replicas: None, config: &config };
            let give_up_at = Instant::now() + RETRY_TIME_MAX;
            loop {
                match self.create_missing(topic).await {
                    Err(TopicAdminError::Unavailable(_)) if Instant::now() < give_up_at => {
                        sleep(RETRY_WAIT).await
                    }
                    created => return created.map_err(|error| creation_error(error, topic)),
                }
            }
        })
    }

    fn add_partitions(&self, id: Uuid, total: i32) -> BoxFuture<'_, Result<(), TopicError>> {
        Box::pin(async move {
            let state = self.state();
            let found = state.topics.iter().find(|(_, topic)| topic.id == id);
            let (name, _) = found.ok_or_else(|| topic_error(TopicAdminError::Unknown))?;
            self.admin.add_partitions(name, total).await.map_err(topic_error)?;
            let has_grown = |state: &State| state.topics.get(name).is_none_or(|of| of.partitions >= total);
            self.describe_until(has_grown).await.map_err(topic_error)
        })
    }

    fn set_config<'a>(
        &'a self,
        name: &'a str,
        config: TopicConfig,
        validate_only: bool,
    ) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move {
            self.admin.set_config(name, &config, validate_only).await.map_err(topic_error)?;
            // Kafka shows a value in a form of its own, so any change of the configuration counts.
            let before = self.state().configs.get(name).cloned();
            let is_shown = |state: &State| {
                let has_all =
                    |now: &TopicConfig| config.iter().all(|(key, value)| now.get(key) == Some(value));
                let now = state.configs.get(name);
                validate_only || now != before.as_ref() || now.is_none_or(has_all)
            };
            self.describe_until(is_shown).await.map_err(topic_error)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move {
            self.followed.lock().insert(name.to_owned());
            self.describe_followed().await.map_err(topic_error)?;
            let Some(id) = self.state().topics.get(name).map(|topic| topic.id) else { return Ok(()) };
            match self.admin.delete(name).await {
                Ok(()) | Err(TopicAdminError::Unknown) => {}
                Err(error) => return Err(topic_error(error)),
            }
            let is_gone = |state: &State| state.topics.get(name).is_none_or(|topic| topic.id != id);
            self.describe_until(is_gone).await.map_err(topic_error)
        })
    }

    fn check_view(&self, _name: &str, _source: &str) -> Result<(), TopicError> {
        Err(TopicError::Refused(NO_VIEWS.to_owned()))
    }

    fn put_view<'a>(&'a self, name: &'a str, source: &'a str) -> BoxFuture<'a, Result<bool, TopicError>> {
        Box::pin(async move { self.check_view(name, source).map(|()| false) })
    }

    fn delete_view<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move { Ok(()) })
    }

    fn keeps_unread(&self, topic: &str) -> bool {
        self.trimmed_after_ms(topic).is_some()
    }

    /// Kafka has no way to keep them. A stage whose offsets have expired stops: see `expiry`.
    fn keep_offsets(&self, _groups: BTreeSet<String>) {}
}
