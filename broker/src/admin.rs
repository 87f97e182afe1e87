//! Operations for administrators: checks each request and proposes the change to the metadata. Kafka's requests, the
//! `millstream` command and pipelines use them.

mod topics;
mod views;

mod access;
mod brokers;
mod configs;
mod features;
mod longest_log;
mod partitions;
mod quotas;
mod throttles;
mod tiered_topics;
mod voters;

mod health;
mod unwritable_log_dir;

mod taken_names;

pub use self::access::AccessError;
pub(crate) use self::configs::{ConfigChanges, ConfigEdit, check_level};
pub(crate) use self::features::{FEATURES, FeatureError, LevelChange, features_epoch};
pub(crate) use self::health::{Observations, cluster_health, list};
pub(crate) use self::longest_log::AskLogEnds;
pub use self::partitions::AdminError;
pub(crate) use self::partitions::Named;
pub(crate) use self::quotas::QuotaError;
pub use self::topics::TopicError;
pub(crate) use self::topics::{DEFAULT, NewTopic, stored_topic};
pub use self::unwritable_log_dir::UnwritableLogDir;
pub use self::voters::ControllersError;
pub(crate) use self::voters::{Voter, VoterError};
pub use crate::own_problems::{OwnProblems, Problem};
