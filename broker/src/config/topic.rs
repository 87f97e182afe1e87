//! The topic half of the table, and its typed view. It has every topic configuration of Kafka 4.4.

use std::collections::BTreeMap;

use super::defaults::TopicDefaults;
use super::definition::{ConfigDef, ConfigError, Valid, nearest};
use super::value::{CleanupPolicy, CompressionType, TimestampType};

/// The values that a topic sets itself, by key, as clients wrote them.
pub type TopicConfigs = BTreeMap<String, String>;

config_table! {
    /// A topic's effective configuration: its own value, else the cluster's, else the broker's, else the default.
    #[derive(Debug)]
    pub struct TopicConfig, TOPIC_CONFIGS;

    cleanup_policy: CleanupPolicy, "cleanup.policy" = "delete", Valid::EachOf(CleanupPolicy::NAMES), Served,
        ["log.cleanup.policy" Same],
        "How old records are removed: `delete` removes them by time and size, `compact` keeps only the last record of each key.";
    compression_type: CompressionType, "compression.type" = "producer", Valid::OneOf(CompressionType::NAMES), Accepted,
        ["compression.type" Same],
        "The codec of batches in the log. Batches keep the producer's codec.";
    compression_gzip_level: i32, "compression.gzip.level" = "-1", Valid::Between(-1, 9), Accepted,
        ["compression.gzip.level" Same], "The level where the broker compresses with gzip.";
    compression_lz4_level: i32, "compression.lz4.level" = "9", Valid::Between(1, 17), Accepted,
        ["compression.lz4.level" Same], "The level where the broker compresses with lz4.";
    compression_zstd_level: i32, "compression.zstd.level" = "3", Valid::Between(-131_072, 22), Accepted,
        ["compression.zstd.level" Same], "The level where the broker compresses with zstd.";
    delete_retention_ms: i64, "delete.retention.ms" = "86400000", Valid::AtLeast(0), Served,
        ["log.cleaner.delete.retention.ms" Same], "How long a compacted topic keeps the marker of a deleted key.";
    errors_deadletterqueue_group_enable: bool, "errors.deadletterqueue.group.enable" = "false",
        Valid::OneOf(&["false"]), Accepted, [],
        "Dead letters of share groups; not available, so only `false` is accepted.";
    file_delete_delay_ms: i64, "file.delete.delay.ms" = "60000", Valid::AtLeast(0), Accepted,
        ["log.segment.delete.delay.ms" Same], "How long a removed segment stays on disk. Segments are shared by partitions and unlinked at once.";
    flush_messages: i64, "flush.messages" = "9223372036854775807", Valid::AtLeast(1), Accepted,
        ["log.flush.interval.messages" Same], "Records between syncs. Every acknowledged record is synced.";
    flush_ms: i64, "flush.ms" = "9223372036854775807", Valid::AtLeast(0), Accepted,
        ["log.flush.interval.ms" Same], "Time between syncs. Every acknowledged record is synced.";
    follower_replication_throttled_replicas: Vec<String>, "follower.replication.throttled.replicas" = "",
        Valid::ThrottledReplicas, Served, [], "Replicas that are limited to the follower.replication.throttled.rate of their brokers while they are not in sync, as partition:broker pairs, or `*` for all.";
    index_interval_bytes: i32, "index.interval.bytes" = "4096", Valid::AtLeast(0), Accepted,
        ["log.index.interval.bytes" Same], "Bytes between index entries. Every batch is indexed.";
    leader_replication_throttled_replicas: Vec<String>, "leader.replication.throttled.replicas" = "",
        Valid::ThrottledReplicas, Served, [], "Replicas that, as leaders, are limited to the leader.replication.throttled.rate of their brokers when they send to replicas that are not in sync, as partition:broker pairs, or `*` for all.";
    local_retention_bytes: i64, "local.retention.bytes" = "-2", Valid::AtLeast(-2), Served,
        ["log.local.retention.bytes" Same], "Bytes kept locally under tiered storage; -2 follows retention.bytes.";
    local_retention_ms: i64, "local.retention.ms" = "-2", Valid::AtLeast(-2), Served,
        ["log.local.retention.ms" Same], "Time kept locally under tiered storage; -2 follows retention.ms.";
    max_compaction_lag_ms: i64, "max.compaction.lag.ms" = "9223372036854775807", Valid::AtLeast(1), Served,
        ["log.cleaner.max.compaction.lag.ms" Same], "The longest time that a record of a compacted topic stays uncompacted.";
    max_decompressed_message_bytes: i32, "max.decompressed.message.bytes" = "2147483639",
        Valid::Between(1, 2_147_483_639), Accepted, [],
        "The most bytes of a record after decompression. The broker has a fixed limit.";
    max_message_bytes: i32, "max.message.bytes" = "1048588", Valid::AtLeast(0), Served,
        ["message.max.bytes" Same], "The largest record batch that is accepted, compressed.";
    message_timestamp_after_max_ms: i64, "message.timestamp.after.max.ms" = "3600000", Valid::AtLeast(0), Served,
        ["log.message.timestamp.after.max.ms" Same], "How far a record's timestamp may lie in the broker's future.";
    message_timestamp_before_max_ms: i64, "message.timestamp.before.max.ms" = "9223372036854775807", Valid::AtLeast(0), Served,
        ["log.message.timestamp.before.max.ms" Same], "How far a record's timestamp may lie in the broker's past. If it is set, compressed batches are decompressed when they arrive, which takes time.";
    message_timestamp_type: TimestampType, "message.timestamp.type" = "CreateTime", Valid::OneOf(TimestampType::NAMES), Served,
        ["log.message.timestamp.type" Same], "The clock that sets the timestamps of records: the producer's (CreateTime) or the broker's (LogAppendTime).";
    min_cleanable_dirty_ratio: f64, "min.cleanable.dirty.ratio" = "0.5", Valid::Ratio, Served,
        ["log.cleaner.min.cleanable.ratio" Same], "The share of uncompacted bytes from which compaction starts.";
    min_compaction_lag_ms: i64, "min.compaction.lag.ms" = "0", Valid::AtLeast(0), Served,
        ["log.cleaner.min.compaction.lag.ms" Same], "The shortest time that a record stays uncompacted.";
    min_insync_replicas: i32, "min.insync.replicas" = "1", Valid::AtLeast(1), Served,
        ["min.insync.replicas" Same], "Number of replicas that must be in sync for a produce with acks=all.";
    preallocate: bool, "preallocate" = "false", Valid::Any, Accepted,
        ["log.preallocate" Same], "If true, segment files are created at full size.";
    remote_copy_lag_bytes: i64, "remote.copy.lag.bytes" = "-1", Valid::AtLeast(-1), Accepted, [],
        "Bytes of newer records before a segment is copied to tiered storage.";
    remote_copy_lag_ms: i64, "remote.copy.lag.ms" = "0", Valid::AtLeast(-1), Accepted, [],
        "Time before a segment is copied to tiered storage.";
    remote_log_copy_disable: bool, "remote.log.copy.disable" = "false", Valid::Any, Served, [],
        "If true, nothing more is copied to tiered storage.";
    remote_log_delete_on_disable: bool, "remote.log.delete.on.disable" = "false", Valid::Any, Served, [],
        "If true, tiered data is deleted when tiered storage is switched off.";
    remote_storage_enable: bool, "remote.storage.enable" = "false", Valid::Any, Served, [],
        "If true, records are copied to tiered storage.";
    retention_bytes: i64, "retention.bytes" = "-1", Valid::AtLeast(-1), Served,
        ["log.retention.bytes" Same], "Bytes that a partition keeps before the oldest are removed; -1 is no limit.";
    retention_ms: i64, "retention.ms" = "604800000", Valid::AtLeast(-1), Served,
        ["log.retention.ms" Same, "log.retention.minutes" Minutes, "log.retention.hours" Hours],
        "How long records are kept; -1 is for ever.";
    segment_bytes: i32, "segment.bytes" = "1073741824", Valid::AtLeast(1_048_576), Served,
        ["log.segment.bytes" Same], "The most bytes of a compacted partition in the newest segment, which is not compacted. Partitions share segments of log.dir.segment.bytes.";
    segment_index_bytes: i32, "segment.index.bytes" = "10485760", Valid::AtLeast(4), Accepted,
        ["log.index.size.max.bytes" Same], "The size of a segment's index file. The index lies in the segment.";
    segment_jitter_ms: i64, "segment.jitter.ms" = "0", Valid::AtLeast(0), Accepted,
        ["log.roll.jitter.ms" Same, "log.roll.jitter.hours" Hours], "A random part of segment.ms.";
    segment_ms: i64, "segment.ms" = "604800000", Valid::AtLeast(1), Served,
        ["log.roll.ms" Same, "log.roll.hours" Hours], "How long a compacted partition's records stay in the newest segment, which is not compacted.";
    unclean_leader_election_enable: bool, "unclean.leader.election.enable" = "false", Valid::Any, Served,
        ["unclean.leader.election.enable" Same], "If true, a replica outside the ISR may be elected leader. Records may be lost then.";
}

/// Returns the definition of a topic key.
pub fn topic_config(name: &str) -> Option<&'static ConfigDef> {
    TOPIC_CONFIGS.iter().find(|def| def.name == name)
}

/// Checks a topic key's name and value. CreateTopics and AlterConfigs must do this before they propose a change.
pub fn validate_topic_config(name: &str, value: &str) -> Result<(), ConfigError> {
    match topic_config(name) {
        Some(def) => def.validate(value),
        None => {
            let nearest = nearest(name, TOPIC_CONFIGS.iter().map(|def| def.name));
            Err(ConfigError::Unknown { name: name.to_owned(), nearest })
        }
    }
}

impl TopicConfig {
    /// Returns true if new records are copied to tiered storage.
    pub(crate) fn is_uploaded(&self) -> bool {
        self.remote_storage_enable && !self.remote_log_copy_disable
    }

    /// Returns how long tiered records stay on the disks, if there is a limit.
    pub(crate) fn local_ms(&self) -> Option<i64> {
        Some(if self.local_retention_ms == -2 { self.retention_ms } else { self.local_retention_ms })
            .filter(|ms| *ms >= 0)
    }

    /// Returns how many bytes of a tiered partition stay on the disks, if there is a limit.
    pub(crate) fn local_bytes(&self) -> Option<u64> {
        u64::try_from(if self.local_retention_bytes == -2 {
            self.retention_bytes
        } else {
            self.local_retention_bytes
        })
        .ok()
    }

    /// Returns the effective configuration. The topic's invalid values, which another version accepted, fall back to
    /// the defaults.
    pub fn effective(own: &TopicConfigs, defaults: TopicDefaults<'_>) -> Self {
        Self::from_texts(&|key| {
            let def = topic_config(key)?;
            own_value(def, own).map(str::to_owned).or_else(|| defaults.inherited(def))
        })
    }
}

/// Returns the topic's own value, if it has a valid one.
pub(super) fn own_value<'a>(def: &ConfigDef, own: &'a TopicConfigs) -> Option<&'a str> {
    let value = own.get(def.name)?;
    match def.validate(value) {
        Ok(()) => Some(value),
        Err(error) => {
            tracing::warn!(%error, "ignoring a stored topic configuration");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::BrokerConfig;
    use super::*;

    /// Checks the retention and roll times that result from the broker keys `set` and the topic keys `own`.
    fn check(set: &[(&str, &str)], own: &[(&str, &str)], retention_ms: i64, segment_ms: i64) {
        let broker = BrokerConfig::from_flags(set).unwrap();
        let own = own.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let config = TopicConfig::effective(&own, TopicDefaults::new(&broker, None));
        assert_eq!((config.retention_ms, config.segment_ms), (retention_ms, segment_ms));
    }

    #[test]
    fn the_topic_outranks_the_broker_outranks_the_default() {
        let week = 604_800_000;
        check(&[], &[], week, week);
        check(&[("log.retention.hours", "2")], &[], 7_200_000, week);
        check(&[("log.retention.hours", "2"), ("log.retention.minutes", "3")], &[], 180_000, week);
        check(&[("log.retention.minutes", "3"), ("log.retention.ms", "7")], &[], 7, week);
        check(&[("log.retention.ms", "7"), ("log.roll.hours", "1")], &[("retention.ms", "9")], 9, 3_600_000);
        check(&[("log.retention.hours", "-1")], &[], -1, week);
        // Another version accepted this value.
        check(&[("log.retention.ms", "7")], &[("retention.ms", "soon")], 7, week);
    }
}
