//! The traits and types between stages and a Kafka cluster. The runtime calls a port, and a Kafka client implements it.
//! Neither depends on the other.
//!
//! ```text
//! stage_port    polls records, and commits outputs with offsets
//! request       opens a port for one task of a stage
//! topic         the partitions of a topic, and its limits on records
//! changelog     reads the topics that contain the state of stages
//! stored_name   the name under which a stage's offsets and state are stored
//! beat          lets the periodic work of all stages share its wake-ups
//! contract      the checks that every port must pass
//! ```

mod beat;
mod changelog;
mod request;
mod stage_port;
mod stored_name;
mod topic;

pub mod contract;

pub use beat::on_beat;
pub use changelog::{
    CHANGELOG_PREFIX, Changelog, ChangelogBounds, ChangelogPart, Changelogs, Placement, StateError,
    TABLE_SEPARATOR, TopicEnds, changelog_topic,
};
pub use request::{AnyFactory, ChainRole, Delivery, PortFactory, PortRequest, SkipReporter, Skipped};
pub use stage_port::{
    AnyPort, Commit, CommittedOffset, FetchedPartition, OutputBatch, Polled, PortError, SeekTo, StagePort,
    TopicPartition,
};
pub use stored_name::StoredName;
pub use topic::{LOAD_TIME_MIN_MS, TopicInfo, TopicRules};
