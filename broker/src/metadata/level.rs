//! The cluster level: the forms of stored data and of messages that all brokers understand.
//!
//! | level | brings |
//! | --- | --- |
//! | 1 | what brokers without levels know |
//! | 2 | event time across partitions: new keys of pipelines, and new state of built-in plugins; units like `30s` in pipelines |
//! | 3 | access control entries for pipelines, secrets, files, hosts and subjects; grants of directories; conditional appends; defaults of topics; configurations of groups; consumer groups of KIP-848 |
//! | 4 | the TLS options of grants; replays of dead letters that continue past a withheld letter; trimmed changelogs; backups and tiered storage |
//! | 5 | plans with stages that take only the inserts of a compacted topic, or that name the original of an undecoded copy; partial restores; rounds in the names of backups' objects; repairs of tiered chunks; tombstones that wait for pipelines |
//!
//! Each broker publishes its level in a document, because brokers without levels store documents of any kind. The
//! cluster level is raised when all members allow it, also those that are away, and is never lowered. All of these
//! documents have one kind, so a raise fails if any of them has changed since it was read.

use std::collections::BTreeSet;
use std::time::Duration;

use millstream_api::cluster::ClusterLevel;
use serde::{Deserialize, Serialize};

use super::command::Rejection;
use super::handle::{Metadata, ProposeError};
use super::image::{BrokerEpoch, MetadataImage};
use crate::ids::BrokerId;
use crate::peer::{Call as _, calls};

/// The level of this release.
pub const LEVEL_MAX: i32 = 5;
/// The level of a cluster or of a broker without a document.
const LEVEL_MIN: i32 = 1;

/// The kind of the documents. That of a broker has its id as its name.
const LEVEL: &str = "level";
const CLUSTER: &str = "cluster";

const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Serialize, Deserialize)]
struct ClusterDocument {
    level: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct BrokerDocument {
    /// The registration for which the document holds. After another one, the broker may have another release.
    epoch: Option<BrokerEpoch>,
    supported: i32,
    /// Lower than `supported` if `cluster.level.max` says so.
    allowed: i32,
}

/// A request for the level that a broker supports.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct AskLevel;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LevelAnswer(pub(super) i32);

calls! {
    AskLevel -> LevelAnswer;
}

/// The reason why a broker may not join or register.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LevelRefusal {
    #[error(
        "the cluster has level {level}, and the release of broker {id} supports only level {supported}: upgrade \
         broker {id}"
    )]
    Older { id: BrokerId, supported: i32, level: i32 },
    #[error("the controller can't check the release of broker {id}: {why}")]
    Unknown { id: BrokerId, why: String },
}

impl MetadataImage {
    /// Returns the level of the cluster.
    pub fn level(&self) -> i32 {
        self.document(LEVEL, CLUSTER).map_or(LEVEL_MIN, |document| {
            // Only a later release writes a document that this one can't read.
            serde_json::from_slice::<ClusterDocument>(&document.bytes).map_or(i32::MAX, |found| found.level)
        })
    }

    /// Returns the level of the cluster, and the brokers that hold it back.
    pub fn cluster_level(&self) -> ClusterLevel {
        let current = self.level();
        let (mut older_brokers, mut deferring_brokers) = (Vec::new(), Vec::new());
        for id in self.all_brokers().into_iter().filter(|_| current < LEVEL_MAX) {
            match self.published_level(id).filter(|found| found.supported >= LEVEL_MAX) {
                None => older_brokers.push(id.0),
                Some(found) if found.allowed < LEVEL_MAX => deferring_brokers.push(id.0),
                Some(_) => {}
            }
        }
        ClusterLevel { current, supported: LEVEL_MAX, older_brokers, deferring_brokers }
    }

    /// Returns the highest level that all brokers allow.
    fn allowed_level(&self) -> i32 {
        let allowed = |id| self.published_level(id).map_or(LEVEL_MIN, |found| found.allowed);
        self.all_brokers().into_iter().map(allowed).min().unwrap_or(LEVEL_MIN)
    }

    fn all_brokers(&self) -> BTreeSet<BrokerId> {
        self.members().map(|member| member.id).chain(self.brokers().map(|broker| broker.id)).collect()
    }

    /// Returns what a broker has published under its current registration.
    fn published_level(&self, id: BrokerId) -> Option<BrokerDocument> {
        let found: BrokerDocument =
            serde_json::from_slice(&self.document(LEVEL, &id.to_string())?.bytes).ok()?;
        (found.epoch == Some(self.broker(id)?.epoch)).then_some(found)
    }

    /// Returns an error if this release would misread the data of the cluster.
    pub(crate) fn check_level(&self) -> Result<(), String> {
        match self.level() {
            ..=LEVEL_MAX => Ok(()),
            level => Err(format!(
                "the cluster has level {level}, and this release supports only level {LEVEL_MAX}: upgrade this broker"
            )),
        }
    }
}

impl Metadata {
    /// Publishes this broker's level and raises that of the cluster, now and after each change of the metadata.
    /// `allowed` is the value of `cluster.level.max`. Stops this broker if it finds a level that it does not know.
    pub(crate) async fn follow_level(&self, allowed: Option<i32>) {
        // The first step comes before the broker serves, so that no client sees a new cluster at a lower level.
        if let Err(error) = self.step_level(allowed).await {
            tracing::warn!(%error, "can't update the cluster level yet");
        }
        let metadata = self.clone();
        self.spawn(Box::pin(async move {
            metadata.stop().run_until_cancelled(metadata.watch_level(allowed)).await;
        }));
    }

    async fn watch_level(&self, allowed: Option<i32>) {
        let mut watch = self.watch();
        loop {
            if let Err(why) = watch.image().check_level() {
                return self.fail(why);
            }
            if let Err(error) = self.step_level(allowed).await {
                tracing::debug!(%error, "can't update the cluster level yet");
                tokio::time::sleep(RETRY_INTERVAL).await;
            } else if watch.changed().await.is_none() {
                return;
            }
        }
    }

    /// Publishes this broker's level, unless the cluster knows it or does not need it.
    pub(crate) async fn publish_level(&self, allowed: Option<i32>) -> Result<(), ProposeError> {
        let allowed = allowed.map_or(LEVEL_MAX, |allowed| allowed.min(LEVEL_MAX));
        let (id, image) = (self.node_id(), self.image());
        if image.level() >= LEVEL_MAX {
            return Ok(());
        }
        // The epoch changes when this broker registers again after it was fenced.
        let epoch = image.broker(id).map(|broker| broker.epoch);
        let own = BrokerDocument { epoch, supported: LEVEL_MAX, allowed };
        if epoch.is_some() && image.published_level(id) != Some(own) {
            self.put_level(id, own).await?;
        }
        Ok(())
    }

    async fn step_level(&self, allowed: Option<i32>) -> Result<(), ProposeError> {
        if self.image().level() >= LEVEL_MAX {
            return Ok(());
        }
        self.publish_level(allowed).await?;
        let image = self.image();
        let level = image.allowed_level();
        if level <= image.level() {
            return Ok(());
        }
        let bytes = serde_json::to_vec(&ClusterDocument { level }).expect("numbers are JSON");
        let version = image.document(LEVEL, CLUSTER).map_or(0, |document| document.version);
        match self.put_compared_document(LEVEL, CLUSTER, bytes, version, image.newest_document(LEVEL)).await {
            Ok(_) => tracing::info!(level, "cluster level raised"),
            // Another broker came first, and the new image is looked at next.
            Err(ProposeError::Rejected(Rejection::DocumentVersion { .. })) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn put_level(&self, id: BrokerId, document: BrokerDocument) -> Result<(), ProposeError> {
        let bytes = serde_json::to_vec(&document).expect("numbers are JSON");
        self.put_document(LEVEL, &id.to_string(), bytes, None).await.map(drop)
    }

    /// Checks a broker that wants to join or to register. Its request does not tell its release, so it is asked.
    pub(crate) async fn check_level_of(&self, id: BrokerId, address: &str) -> Result<(), LevelRefusal> {
        let (image, is_controller) = (self.image(), self.controller() == Some(self.node_id()));
        let may_be_raised = is_controller && image.newest_document(LEVEL) > 0;
        if image.level() == LEVEL_MIN && !may_be_raised {
            return Ok(());
        }
        let unknown = |why: String| LevelRefusal::Unknown { id, why };
        let supported = match self.ask_within(address, &AskLevel, ANSWER_TIME_MAX).await {
            Ok(LevelAnswer(supported)) => supported,
            Err(error) if error.is_unknown_request(AskLevel::API_KEY) => LEVEL_MIN,
            Err(_) if self.image().level() == LEVEL_MIN => return Ok(()),
            Err(error) => return Err(unknown(error.to_string())),
        };
        if is_controller && (image.level()..LEVEL_MAX).contains(&supported) {
            // The broker may have had a newer release before. This makes a raise fail that is on its way.
            let older = BrokerDocument { epoch: None, supported, allowed: supported };
            self.put_level(id, older).await.map_err(|error| unknown(error.to_string()))?;
        }
        match self.image().level() {
            level if supported < level => Err(LevelRefusal::Older { id, supported, level }),
            _ => Ok(()),
        }
    }
}
