//! Checks that the settings of a tiered topic fit together.

use super::configs::{ConfigChanges, check_level};
use crate::broker::Broker;
use crate::config::{ConfigError, TopicConfig, TopicConfigs};
use crate::ids::TopicIdPartition;
use crate::metadata::{BUCKET_LEVEL, MetadataImage};

const ENABLE: &str = "remote.storage.enable";

impl Broker {
    /// `configs` are all values that the topic will set itself. It need not exist yet.
    pub(super) fn check_tiering(
        &self,
        image: &MetadataImage,
        topic: &str,
        configs: &TopicConfigs,
    ) -> Result<(), ConfigError> {
        let old = image.topic(topic).filter(|old| old.configs.contains_key(ENABLE));
        if old.is_none() && !configs.contains_key(ENABLE) {
            return Ok(());
        }
        let config = TopicConfig::effective(configs, self.defaults_of(image, topic));
        let conflict = |name, value: &dyn ToString, conflict| {
            Err(ConfigError::Conflict { name, value: value.to_string(), conflict })
        };
        if !config.remote_storage_enable {
            let has_chunks = old.is_some_and(|old| {
                let ids =
                    old.partitions().map(|(partition, _)| TopicIdPartition { topic_id: old.id, partition });
                ids.filter_map(|id| image.catalog.tier(&id)).any(|tier| tier.end().is_some())
            });
            if has_chunks && !config.remote_log_delete_on_disable {
                let why = "deletes the tiered records: confirm that with remote.log.delete.on.disable=true, or only \
                           stop the uploads with remote.log.copy.disable=true";
                return conflict(ENABLE, &false, why);
            }
            return Ok(());
        }
        if self.tiering.bucket.is_none() {
            return conflict(
                ENABLE,
                &true,
                "needs remote.log.storage.url in the configuration of all brokers",
            );
        }
        check_level(image, "tiered topics", BUCKET_LEVEL)?;
        if config.cleanup_policy.compact || crate::metadata::is_internal_topic(topic) {
            return conflict(ENABLE, &true, "does not work for a compacted or internal topic");
        }
        let exceeds = |key, local: i64, total: i64| {
            configs.contains_key(key) && total >= 0 && (local == -1 || local > total)
        };
        if exceeds("local.retention.ms", config.local_retention_ms, config.retention_ms) {
            return conflict("local.retention.ms", &config.local_retention_ms, "is more than retention.ms");
        }
        if exceeds("local.retention.bytes", config.local_retention_bytes, config.retention_bytes) {
            return conflict(
                "local.retention.bytes",
                &config.local_retention_bytes,
                "is more than retention.bytes",
            );
        }
        Ok(())
    }
}

/// Refuses a default of the cluster that would compact tiered topics.
pub(super) fn check_default_policy(
    image: &MetadataImage,
    changes: &ConfigChanges,
) -> Result<(), ConfigError> {
    let name = "log.cleanup.policy";
    let inherits = |own: &TopicConfigs| {
        own.get(ENABLE).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
            && !own.contains_key("cleanup.policy")
    };
    match changes.get(name).cloned().flatten().filter(|value| value.contains("compact")) {
        Some(value) if image.topics().any(|topic| inherits(&topic.configs)) => {
            let conflict = "does not work for tiered topics: set cleanup.policy=delete on them first";
            Err(ConfigError::Conflict { name, value, conflict })
        }
        _ => Ok(()),
    }
}
