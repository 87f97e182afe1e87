//! Requests that describe, create and delete topics and their partitions.

pub(super) mod create_partitions;
pub(super) mod create_topics;
pub(super) mod delete_topics;
pub(super) mod describe_topic_partitions;
pub(super) mod metadata;
