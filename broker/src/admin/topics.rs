//! Operations on topics, for the admin APIs and auto-creation: checks each request and proposes the change to the
//! metadata.

use std::sync::Arc;
use std::time::Duration;

use super::taken_names::TakenNames;
use super::voters::ControllersError;
use crate::broker::Broker;
use crate::config::{ConfigError, TopicConfigs, TopicDefaults, validate_topic_config};
use crate::group::OFFSETS_TOPIC;
use crate::ids::{BrokerId, TopicId, TopicName, TopicNameError};
use crate::metadata::{
    Command, MetadataImage, PlacementError, ProposeError, Rejection, SCHEMAS_TOPIC, TopicImage,
    replication_factor,
};
use crate::transaction::TRANSACTIONS_TOPIC;

/// Longest time that a client's request waits for the auto-creation of a topic. The client retries by itself.
const AUTO_CREATE_WAIT: Duration = Duration::from_secs(2);

/// Stands for the broker's configured value in CreateTopics and CreatePartitions (KIP-464).
pub(crate) const DEFAULT: i32 = -1;

/// A topic to create.
#[derive(Debug, Clone)]
pub(crate) struct NewTopic {
    /// [`DEFAULT`], or at least 1. Ignored if there is an assignment.
    pub(crate) partitions: i32,
    pub(crate) replication_factor: i16,
    /// The replicas of each partition. `None` lets the cluster place them.
    pub(crate) assignment: Option<Vec<Vec<BrokerId>>>,
    pub(crate) configs: TopicConfigs,
}

impl Default for NewTopic {
    fn default() -> Self {
        Self {
            partitions: DEFAULT,
            replication_factor: DEFAULT as i16,
            assignment: None,
            configs: TopicConfigs::new(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum TopicError {
    #[error(transparent)]
    Name(#[from] TopicNameError),
    #[error("topic {0} already exists")]
    Exists(TopicName),
    #[error(
        "topic name {0} differs from that of topic {1} only in \".\" and \"_\", which metrics can't tell apart"
    )]
    Collides(TopicName, TopicName),
    #[error("topic {0} does not exist")]
    Unknown(String),
    #[error("no topic has the id {0}")]
    UnknownId(TopicId),
    #[error("topic {0} is internal")]
    Internal(TopicName),
    #[error(
        "topic {0} is a view of another topic: it stores nothing, and is changed and deleted by the pipeline that defines it"
    )]
    IsView(TopicName),
    #[error("topic {topic} is the source of view {view}: delete the pipeline that defines the view first")]
    SourceOfView { topic: TopicName, view: TopicName },
    #[error("topic {topic} is in use: {reason}")]
    InUse { topic: TopicName, reason: String },
    #[error("no view is called {0}")]
    UnknownView(String),
    #[error("topic has {has} partitions already: {wanted} would not be an increase")]
    NotMorePartitions { has: i32, wanted: i32 },
    #[error(transparent)]
    Placement(#[from] PlacementError),
    #[error("invalid replica assignment: {0}")]
    Assignment(&'static str),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Controllers(#[from] ControllersError),
    #[error("topic deletion is disabled: delete.topic.enable is false")]
    DeletionDisabled,
    #[error(transparent)]
    Rejected(Rejection),
    /// Clients get only this text.
    #[error("metadata can't be changed: {0}")]
    Propose(#[source] ProposeError),
}

impl From<ProposeError> for TopicError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(rejection) => rejection.into(),
            ProposeError::InvalidConfig(error) => Self::Config(error),
            ProposeError::Placement(error) => Self::Placement(error),
            error => Self::Propose(error),
        }
    }
}

impl From<Rejection> for TopicError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::TopicExists(name) => Self::Exists(name),
            Rejection::SourceOfView { topic, view } => Self::SourceOfView { topic, view },
            rejection => Self::Rejected(rejection),
        }
    }
}

impl Broker {
    /// Returns the values that the topic with this name inherits.
    pub(crate) fn defaults_of<'a>(&'a self, image: &'a MetadataImage, topic: &str) -> TopicDefaults<'a> {
        image.defaults_of(topic, &self.config, self.metadata.managed_topics())
    }

    /// Creates the topic. It accepts records when this returns.
    pub(crate) async fn create_topic(
        &self,
        name: &str,
        new: NewTopic,
    ) -> Result<Arc<TopicImage>, TopicError> {
        let mut created = self.create_topics(vec![(name.to_owned(), new)], Duration::MAX).await;
        created.pop().expect("a topic has its outcome")
    }

    /// Creates several topics. Each of them succeeds or fails on its own. A topic that has no result within `wait` may
    /// still be created.
    pub(crate) async fn create_topics(
        &self,
        wanted: Vec<(String, NewTopic)>,
        wait: Duration,
    ) -> Vec<Result<Arc<TopicImage>, TopicError>> {
        let (mut image, mut commands) = (self.metadata.image(), Vec::new());
        let mut taken = TakenNames::of(&image);
        let prepare = |(name, new): (String, NewTopic)| -> Result<TopicId, TopicError> {
            let name = TopicName::new(&name)?;
            let (command, topic_id) = self.new_topic_command(&image, &taken, name.clone(), new)?;
            // The next topic is checked against the image that includes this one.
            image = Arc::new(image.after(&command)?.0);
            taken.take(&name);
            commands.push(command);
            Ok(topic_id)
        };
        let prepared: Vec<_> = wanted.into_iter().map(prepare).collect();
        let proposed = match commands.is_empty() {
            true => Ok(Vec::new()),
            false => {
                let late = |_| Err(ProposeError::Unknown("it did not answer in time".to_owned()));
                let proposed = tokio::time::timeout(wait, self.metadata.propose_all(commands)).await;
                let proposed = proposed.unwrap_or_else(late);
                self.reconcile();
                proposed
            }
        };
        let (mut proposed, image) = (proposed.map(Vec::into_iter), self.metadata.image());
        let mut created = |topic_id| -> Result<Arc<TopicImage>, TopicError> {
            match &mut proposed {
                Ok(outcomes) => outcomes.next().expect("a command has an outcome")?,
                Err(error) => return Err(error.clone().into()),
            };
            image.topic_by_id(topic_id).cloned().ok_or(TopicError::UnknownId(topic_id))
        };
        prepared.into_iter().map(|topic_id| topic_id.and_then(&mut created)).collect()
    }

    /// Returns the topic that `create_topic` would create, without creating it.
    pub(crate) fn check_new_topic(&self, name: &str, new: NewTopic) -> Result<Arc<TopicImage>, TopicError> {
        let image = self.metadata.image();
        let name = TopicName::new(name)?;
        let (command, topic_id) = self.new_topic_command(&image, &TakenNames::of(&image), name, new)?;
        preview(&image, &command, topic_id)
    }

    fn new_topic_command(
        &self,
        image: &MetadataImage,
        taken: &TakenNames,
        name: TopicName,
        new: NewTopic,
    ) -> Result<(Command, TopicId), TopicError> {
        taken.check_free(image, &name)?;
        let command = self.create_topic_command(image, name, new)?;
        let Command::CreateTopic { topic_id, ref name, ref configs, .. } = command else {
            unreachable!("create_topic_command makes nothing else");
        };
        self.check_tiering(image, name.as_str(), configs)?;
        Ok((command, topic_id))
    }

    /// Creates unknown topics that clients have named. A topic that was created by another request in the meantime is
    /// no error.
    pub(crate) async fn auto_create_topics(&self, names: &[TopicName]) -> Vec<Result<(), TopicError>> {
        let new = |name: &TopicName| match name.as_str() {
            OFFSETS_TOPIC => self.coordinated_topic(self.config.offsets_topic_num_partitions),
            TRANSACTIONS_TOPIC => self.coordinated_topic(self.config.transaction_state_log_num_partitions),
            SCHEMAS_TOPIC => self.coordinated_topic(1),
            _ => NewTopic::default(),
        };
        let wanted = names.iter().map(|name| (name.as_str().to_owned(), new(name))).collect();
        let created = self.create_topics(wanted, AUTO_CREATE_WAIT).await;
        self.reconcile();
        let outcome = |created| match created {
            Ok(_) | Err(TopicError::Exists(_)) => Ok(()),
            Err(error) => Err(error),
        };
        created.into_iter().map(outcome).collect()
    }

    /// Creates the internal topic of a coordinator, unless it exists.
    pub(crate) async fn create_coordinated_topic(&self, name: &'static str) -> Result<(), TopicError> {
        if self.metadata.image().topic(name).is_some() {
            return Ok(());
        }
        let name = TopicName::new(name).expect("the name is valid");
        self.auto_create_topics(&[name]).await.pop().expect("a topic has its outcome")
    }

    /// Returns the internal topic of a coordinator as the broker's configuration defines it.
    fn coordinated_topic(&self, partitions: i32) -> NewTopic {
        let segment_bytes = self.config.offsets_topic_segment_bytes.to_string();
        let set = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        NewTopic {
            partitions,
            replication_factor: replication_factor(
                &self.metadata.image(),
                self.config.offsets_topic_replication_factor,
            ),
            configs: [
                ("cleanup.policy", "compact"),
                ("compression.type", "producer"),
                ("segment.bytes", segment_bytes.as_str()),
            ]
            .map(set)
            .into(),
            ..NewTopic::default()
        }
    }

    /// Deletes the topic and its records.
    pub(crate) async fn delete_topic(&self, topic: &TopicImage) -> Result<(), TopicError> {
        if !self.config.delete_topic_enable {
            return Err(TopicError::DeletionDisabled);
        }
        let require_unused = || match self.hooks.topics.use_of(topic, &self.metadata.image()) {
            Some(reason) => Err(TopicError::InUse { topic: topic.name.clone(), reason }),
            None => Ok(()),
        };
        require_unused()?;
        self.hooks.topics.before_deletion(topic).await;
        // That may have taken seconds.
        require_unused()?;
        self.delete_own_topic(topic).await
    }

    /// Deletes a topic of the node, for which `delete.topic.enable` does not matter.
    pub(crate) async fn delete_own_topic(&self, topic: &TopicImage) -> Result<(), TopicError> {
        self.metadata.propose(Command::DeleteTopic { topic_id: topic.id }).await?;
        self.reconcile();
        self.groups.topics_deleted(vec![(topic.name.clone(), topic.id)]).await;
        Ok(())
    }

    /// Increases the number of the topic's partitions to `count`.
    pub(crate) async fn create_partitions(
        &self,
        name: &str,
        count: i32,
        assignment: Option<Vec<Vec<BrokerId>>>,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        let image = self.metadata.image();
        let topic = stored_topic(&image, name)?;
        if topic.is_internal() {
            return Err(TopicError::Internal(topic.name.clone()));
        }
        if self.metadata.managed_topics().contains(topic) {
            let reason = "the node chooses its partitions; add partitions to the input of its stage instead";
            return Err(TopicError::InUse { topic: topic.name.clone(), reason: reason.to_owned() });
        }
        let has = topic.partition_count();
        if count <= has {
            return Err(TopicError::NotMorePartitions { has, wanted: count });
        }
        let command = match assignment {
            Some(assignment) if assignment.len() != (count - has) as usize => {
                return Err(TopicError::Assignment("its length is not that of the added partitions"));
            }
            Some(assignment)
                if assignment.iter().any(|replicas| replicas.len() != image.factor_of(topic)) =>
            {
                return Err(TopicError::Assignment("the topic's partitions have another number of replicas"));
            }
            Some(assignment) => {
                let replicas = checked(&image, assignment)?;
                Command::CreatePartitions { topic_id: topic.id, expected_count: has, replicas }
            }
            None => self.metadata.create_partitions_command(topic.id, count)?,
        };
        if validate_only {
            preview(&image, &command, topic.id)?;
            return Ok(());
        }
        let prepared = self.hooks.topics.before_growth(topic, count).await;
        prepared.map_err(|reason| TopicError::InUse { topic: topic.name.clone(), reason })?;
        self.metadata.propose(command).await?;
        self.reconcile();
        Ok(())
    }

    fn create_topic_command(
        &self,
        image: &MetadataImage,
        name: TopicName,
        mut new: NewTopic,
    ) -> Result<Command, TopicError> {
        if matches!(name.as_str(), OFFSETS_TOPIC | TRANSACTIONS_TOPIC) {
            // A coordinator reads the whole topic when it starts, so retention must not delete old records.
            new.configs.entry("cleanup.policy".to_owned()).or_insert_with(|| "compact".to_owned());
        }
        if let Some(assignment) = new.assignment {
            let replicas = checked(image, assignment)?;
            for (key, value) in &new.configs {
                validate_topic_config(key, value)?;
            }
            let topic_id = TopicId(self.clock.random_uuid());
            return Ok(Command::CreateTopic { name, topic_id, replicas, configs: new.configs });
        }
        let defaults = self.defaults_of(image, name.as_str());
        let partitions = match new.partitions {
            DEFAULT => defaults.partitions(),
            partitions => partitions,
        };
        let factor = match i32::from(new.replication_factor) {
            DEFAULT => replication_factor(image, defaults.replication_factor()),
            _ => new.replication_factor,
        };
        Ok(self.metadata.create_topic_command(name, partitions, factor, new.configs)?)
    }
}

/// Returns the result of the command on the image, without proposing it.
fn preview(
    image: &MetadataImage,
    command: &Command,
    topic_id: TopicId,
) -> Result<Arc<TopicImage>, TopicError> {
    let (after, _) = image.after(command)?;
    after.topic_by_id(topic_id).cloned().ok_or(TopicError::UnknownId(topic_id))
}

fn checked(image: &MetadataImage, assignment: Vec<Vec<BrokerId>>) -> Result<Vec<Vec<BrokerId>>, TopicError> {
    let factor = assignment.first().map_or(0, Vec::len);
    for replicas in &assignment {
        if replicas.is_empty() || replicas.len() != factor {
            return Err(TopicError::Assignment(
                "partitions differ in their number of replicas, or have none",
            ));
        }
        if replicas.iter().any(|id| image.broker(*id).is_none()) {
            return Err(TopicError::Assignment("a replica is on a broker that doesn't exist"));
        }
        if (1..replicas.len()).any(|at| replicas[..at].contains(&replicas[at])) {
            return Err(TopicError::Assignment("a partition has two replicas on one broker"));
        }
    }
    Ok(assignment)
}

/// Returns the topic of this name, if it stores records.
pub(crate) fn stored_topic<'a>(
    image: &'a MetadataImage,
    name: &str,
) -> Result<&'a Arc<TopicImage>, TopicError> {
    let unknown = || TopicError::Unknown(name.to_owned());
    let topic = image.listed(name).ok_or_else(unknown)?;
    match topic.view {
        Some(view) => Err(TopicError::IsView(view.name.clone())),
        None => Ok(topic.stored),
    }
}
