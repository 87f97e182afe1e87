//! Configurations in the metadata: those of groups, and the defaults of topics that hold for the whole cluster.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::image::MetadataImage;
use crate::config::{BrokerConfig, GroupConfig, GroupConfigs};

/// The values that a group sets. They stay when the group is deleted, as in Kafka.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GroupDocument {
    pub(crate) group: String,
    pub(crate) configs: GroupConfigs,
}

impl GroupDocument {
    pub(crate) const KIND: &'static str = "group-config";

    /// Returns the name of a group's document. The id itself may be too long for that.
    pub(crate) fn name(group_id: &str) -> String {
        hex::encode(Sha256::digest(group_id))
    }
}

impl MetadataImage {
    /// Returns the effective configuration of a group.
    pub fn group_config(&self, group_id: &str, broker: &BrokerConfig) -> GroupConfig {
        GroupConfig::effective(&self.group_configs(group_id), broker)
    }

    /// Returns the values that a group sets itself.
    pub(crate) fn group_configs(&self, group_id: &str) -> GroupConfigs {
        let document = self.document(GroupDocument::KIND, &GroupDocument::name(group_id));
        let found = document.and_then(|found| serde_json::from_slice::<GroupDocument>(&found.bytes).ok());
        found.map(|found| found.configs).unwrap_or_default()
    }

    /// Returns the ids of the groups that set a value.
    pub(crate) fn configured_groups(&self) -> impl Iterator<Item = String> {
        let documents = self.documents(GroupDocument::KIND);
        documents
            .filter_map(|(_, found)| Some(serde_json::from_slice::<GroupDocument>(&found.bytes).ok()?.group))
    }
}
