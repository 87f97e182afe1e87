//! Features of the cluster (KIP-584). Clients choose their protocol by the levels of features, and administrators
//! change these levels with `kafka-features.sh`.

use serde::{Deserialize, Serialize};

use super::AccessError;
use crate::broker::Broker;
use crate::metadata::MetadataImage;

/// The kind of document that holds the level of a feature. Its name is that of the feature.
const FEATURE: &str = "feature";

/// All features. Each has the levels from 0 to `level_max`.
pub(crate) const FEATURES: [Feature; 2] = [
    GROUP_VERSION,
    // From level 2 on, a producer gets another epoch for each transaction (KIP-890).
    Feature { name: "transaction.version", level_max: 2, level_default: 2, cluster_level: 1 },
];

/// At level 1, brokers serve the consumer protocol (KIP-848). An older coordinator would skip the records of its groups.
const GROUP_VERSION: Feature =
    Feature { name: "group.version", level_max: 1, level_default: 1, cluster_level: 3 };

#[derive(Debug)]
pub(crate) struct Feature {
    pub(crate) name: &'static str,
    pub(crate) level_max: i16,
    level_default: i16,
    /// Below this cluster level, the feature has level 0.
    cluster_level: i32,
}

#[derive(Debug, Serialize, Deserialize)]
struct FeatureDocument {
    level: i16,
}

/// The change that an administrator asks for. It protects against a level that was changed in the meantime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LevelChange {
    Upgrade,
    Downgrade,
}

/// Why the level of a feature was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FeatureError {
    #[error("invalid level {level} of feature {name}: {reason}")]
    Invalid { name: String, level: i16, reason: String },
    #[error(transparent)]
    Change(#[from] AccessError),
}

impl Feature {
    /// Returns the level that counts in the cluster.
    pub(crate) fn level(&self, image: &MetadataImage) -> i16 {
        if image.level() < self.cluster_level {
            return 0;
        }
        let document = image.document(FEATURE, self.name);
        let found = document.and_then(|found| serde_json::from_slice::<FeatureDocument>(&found.bytes).ok());
        // A later release may have set a level that this broker does not know.
        found.map_or(self.level_default, |found| found.level.clamp(0, self.level_max))
    }

    /// Fails with the remedy if the cluster level keeps the feature at level 0.
    fn check_cluster_level(&self, image: &MetadataImage) -> Result<(), String> {
        let (needed, current) = (self.cluster_level, image.level());
        if current >= needed {
            return Ok(());
        }
        let remedy = image.cluster_level().remedy().unwrap_or_else(|| "try again".to_owned());
        Err(format!("needs cluster level {needed}, and the cluster has level {current}: {remedy}"))
    }
}

/// Returns a number that grows with each change of a feature. Clients ignore features with a lower number than they
/// have seen.
pub(crate) fn features_epoch(image: &MetadataImage) -> i64 {
    // The cluster level switches features on without a document, and is never lowered.
    let switched_on =
        FEATURES.iter().filter(|feature| feature.cluster_level > 1 && image.level() >= feature.cluster_level);
    i64::try_from(image.newest_document(FEATURE) + switched_on.count() as u64).unwrap_or(i64::MAX)
}

impl Broker {
    /// Fails with the reason and the remedy if this broker does not serve the consumer protocol (KIP-848).
    pub(crate) fn check_consumer_protocol(&self) -> Result<(), String> {
        let image = self.metadata.image();
        let checked = GROUP_VERSION.check_cluster_level(&image).and_then(|()| {
            if GROUP_VERSION.level(&image) == 0 {
                Err("is switched off: raise the feature group.version to 1".to_owned())
            } else if !self.config.serves_consumer_protocol() {
                Err("is switched off: add consumer to group.coordinator.rebalance.protocols".to_owned())
            } else {
                Ok(())
            }
        });
        checked.map_err(|reason| format!("group.protocol=consumer {reason}"))
    }

    /// Changes the levels of features, or none of them.
    pub(crate) async fn change_features(
        &self,
        changes: &[(&str, i16, LevelChange)],
        validate_only: bool,
    ) -> Result<(), FeatureError> {
        let image = self.metadata.image();
        for (name, level, change) in changes {
            check(&image, name, *level, *change).map_err(|reason| FeatureError::Invalid {
                name: (*name).to_owned(),
                level: *level,
                reason,
            })?;
        }
        if validate_only {
            return Ok(());
        }
        for &(name, level, _) in changes {
            let document = serde_json::to_vec(&FeatureDocument { level }).expect("numbers are JSON");
            // The document stays when the level is the default again, because its version must grow.
            self.change_document(FEATURE, name, |_| Ok(Some(Some(document.clone())))).await?;
            tracing::info!(feature = name, level, "feature changed");
        }
        Ok(())
    }
}

/// Checks a new level as Kafka does. Returns the reason why it can't be set.
fn check(image: &MetadataImage, name: &str, level: i16, change: LevelChange) -> Result<(), String> {
    let feature = FEATURES.iter().find(|feature| feature.name == name).ok_or("there is no such feature")?;
    if !(0..=feature.level_max).contains(&level) {
        return Err(format!("it has the levels 0 to {}", feature.level_max));
    }
    if level > 0 {
        feature.check_cluster_level(image).map_err(|reason| format!("it {reason}"))?;
    }
    let current = feature.level(image);
    match change {
        LevelChange::Upgrade if level < current => {
            Err(format!("it has level {current} now, and a lower level needs a downgrade"))
        }
        LevelChange::Downgrade if level > current => {
            Err(format!("it has level {current} now, and a higher level needs an upgrade"))
        }
        _ => Ok(()),
    }
}
