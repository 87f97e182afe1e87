//! Operations on partitions: elect leaders, and move replicas.

use super::topics::stored_topic;
use crate::broker::Broker;
use crate::ids::{BrokerId, PartitionIndex, TopicId, TopicIdPartition, TopicName};
use crate::metadata::{self, Command, Election, MetadataImage, ProposeError, Rejection, Unconfirmed};

/// A partition as clients name it: its topic and its index.
pub(crate) type Named = (String, i32);

/// A reassignment that is not finished.
pub(crate) struct UnderWay {
    pub(crate) replicas: Vec<BrokerId>,
    pub(crate) adding: Vec<BrokerId>,
    pub(crate) removing: Vec<BrokerId>,
}

#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error("the partition does not exist: list the topics to see which partitions do")]
    UnknownPartition,
    #[error("no election is needed: the partition already has its leader")]
    NoElectionNeeded,
    #[error("the preferred leader is not in sync or not running: start it, or wait until it has caught up")]
    PreferredNotAvailable,
    #[error(
        "no replica can lead the partition: start one of the brokers that have a replica; if their disks \
         are lost, `millstream cluster status` says what to do"
    )]
    EligibleNotAvailable,
    #[error("broker {0} does not answer, and may have the most records: try again, or stop that broker")]
    SilentReplica(BrokerId),
    #[error("the partition has changed during the election: try again if it still has no leader")]
    ChangedMeanwhile,
    #[error("invalid replicas: {0}")]
    InvalidReplicas(String),
    #[error("the partition is not being reassigned: there is nothing to cancel")]
    NoReassignment,
    #[error("no broker is registered under this id: describe the cluster to see which are")]
    UnknownBroker,
    #[error("the broker is running: stop it before it is unregistered")]
    BrokerIsAlive,
    #[error("{0}")]
    LastInSync(String),
    #[error(
        "broker {id} has {replicas} replicas: move them to other brokers with `millstream cluster move \
         --from {id}`; or, if a new broker will take its number and replicas, use `millstream cluster \
         remove {id} --replaced`"
    )]
    HasReplicas { id: BrokerId, replicas: usize },
    #[error("the controller did not answer: try again ({0})")]
    ControllerUnavailable(String),
}

impl From<Rejection> for AdminError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::ElectionNotNeeded => Self::NoElectionNeeded,
            Rejection::PreferredLeaderNotAvailable => Self::PreferredNotAvailable,
            Rejection::NoReplicaAlive => Self::EligibleNotAvailable,
            Rejection::StalePartitionEpoch { .. } => Self::ChangedMeanwhile,
            Rejection::NoReassignment => Self::NoReassignment,
            Rejection::UnknownMember(_) => Self::UnknownBroker,
            Rejection::BrokerAlive(_) => Self::BrokerIsAlive,
            rejection @ Rejection::LastInSync { .. } => Self::LastInSync(rejection.to_string()),
            Rejection::UnknownTopicId(_) | Rejection::UnknownPartition { .. } => Self::UnknownPartition,
            other => Self::InvalidReplicas(other.to_string()),
        }
    }
}

impl From<ProposeError> for AdminError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected(rejection) => rejection.into(),
            error => Self::ControllerUnavailable(error.to_string()),
        }
    }
}

impl Broker {
    /// Elects leaders of the given partitions, or of all partitions that need an election. Returns a result for each
    /// partition.
    pub(crate) async fn elect_leaders(
        &self,
        partitions: Option<Vec<Named>>,
        unclean: bool,
    ) -> Vec<(Named, Result<(), AdminError>)> {
        // A replica that has just started may have the most records, so the choice needs all changes so far.
        let current = if unclean { self.metadata.current_image().await } else { Ok(self.metadata.image()) };
        let is_unconfirmed = matches!(current, Err(Unconfirmed::NoAnswer));
        let image = current.unwrap_or_else(|_| self.metadata.image());
        let election = if unclean { Election::Unclean } else { Election::Preferred };
        let partitions = partitions.unwrap_or_else(|| election_candidates(&image, election));
        let id_of =
            |named| find(&image, named).map(|(topic_id, partition)| TopicIdPartition { topic_id, partition });
        let ids = Vec::from_iter(partitions.iter().filter(|_| unclean).filter_map(|named| id_of(named).ok()));
        let mut chosen = self.unclean_elections(&image, &ids).await;
        let command = |named| match id_of(named)? {
            _ if is_unconfirmed => {
                Err(AdminError::ControllerUnavailable("it has not confirmed the metadata".to_owned()))
            }
            id if unclean => chosen.remove(&id).unwrap_or(Err(AdminError::NoElectionNeeded)),
            TopicIdPartition { topic_id, partition } => {
                Ok(Command::ElectLeader { topic_id, partition, election })
            }
        };
        let commands = partitions.iter().map(command).collect();
        let results = self.decide(commands).await;
        partitions.into_iter().zip(results).collect()
    }

    /// Moves partitions to other replicas. `None` cancels a move. Returns a result for each partition, in order.
    pub(crate) async fn reassign(
        &self,
        partitions: Vec<(Named, Option<Vec<BrokerId>>)>,
    ) -> Vec<Result<(), AdminError>> {
        let image = self.metadata.image();
        let command = |(named, replicas): (Named, Option<Vec<BrokerId>>)| {
            let (topic_id, partition) = find(&image, &named)?;
            Ok(Command::ReassignPartition { topic_id, partition, replicas })
        };
        self.decide(partitions.into_iter().map(command).collect()).await
    }

    /// Returns the unfinished moves of the given partitions, or of all.
    pub(crate) fn reassignments(
        &self,
        partitions: Option<Vec<Named>>,
    ) -> Vec<((TopicName, PartitionIndex), UnderWay)> {
        let image = self.metadata.image();
        let under_way = |(key, reassignment): (_, &metadata::Reassignment)| {
            let key: &TopicIdPartition = key;
            let topic = image.topic_by_id(key.topic_id)?;
            let named = |(name, index): &Named| name == topic.name.as_str() && *index == key.partition.0;
            if partitions.as_ref().is_some_and(|wanted| !wanted.iter().any(named)) {
                return None;
            }
            let under_way = UnderWay {
                replicas: topic.partition(key.partition)?.replicas.to_vec(),
                adding: reassignment.adding().collect(),
                removing: reassignment.removing().collect(),
            };
            Some(((topic.name.clone(), key.partition), under_way))
        };
        image.reassignments().filter_map(under_way).collect()
    }

    /// Sends the valid commands to the controller, which decides on each of them separately. Returns a result for each
    /// command, in order.
    async fn decide(&self, commands: Vec<Result<Command, AdminError>>) -> Vec<Result<(), AdminError>> {
        let sent: Vec<Command> = commands.iter().flatten().cloned().collect();
        let answers = match sent.is_empty() {
            true => Ok(Vec::new()),
            false => self.metadata.propose_all(sent).await,
        };
        self.reconcile();
        let mut answers = answers.map(Vec::into_iter);
        let answer = |command: Result<Command, AdminError>| {
            command?;
            match &mut answers {
                Ok(answers) => Ok(answers.next().expect("each command has its answer").map(drop)?),
                Err(error) => Err(AdminError::from(error.clone())),
            }
        };
        commands.into_iter().map(answer).collect()
    }
}

fn find(image: &MetadataImage, (topic, index): &Named) -> Result<(TopicId, PartitionIndex), AdminError> {
    let topic = stored_topic(image, topic).map_err(|_| AdminError::UnknownPartition)?;
    let index = PartitionIndex(*index);
    topic.partition(index).map(|_| (topic.id, index)).ok_or(AdminError::UnknownPartition)
}

/// Returns the partitions for which an election may change something.
fn election_candidates(image: &MetadataImage, election: Election) -> Vec<Named> {
    let mut found = Vec::new();
    for topic in image.topics() {
        for (index, partition) in topic.partitions() {
            let is_needed = match election {
                Election::Preferred => partition.leader != partition.replicas.first().copied(),
                Election::Unclean => image.leader_of(partition).is_none(),
            };
            found.extend(is_needed.then(|| (topic.name.as_str().to_owned(), index.0)));
        }
    }
    found
}
