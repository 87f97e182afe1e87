//! The life of pipelines: they are checked, stored, run, paused, reset and deployed here.
//!
//! This crate does not depend on the broker. It reaches its cluster through the traits of [`backend`], and
//! through a Kafka client. A pipeline is a document in the cluster, and its plugins are files named by their hash. The
//! documents decide what runs, also after a restart.
//!
//! ```text
//! services          builds everything below from `Dependencies`
//! deployments       versions of plugins: deploy, canary, roll back, approve
//! pipelines         the front for apply, pauses, reset and flush
//!   check           checks a file and compiles its plugins
//!   columns         finds the columns of the topics that queries read
//!   declared_schemas  compares the schemas of a file with the registry, and registers them
//!   plan            says what applying a checked file would change
//!   key_writers     tells the readers of a table which field a new writer makes its keys of
//!   trial           passes given records through a stage of a checked file
//!   proposal        chooses the stages and the checkpoint of a build, and names its losses
//!   builds          computes states and results again beside the running version, and switches
//!   rebuild         does that in place, for the queries that can't be built beside it
//!   checkpoints     saves the offsets, states and result rows of one moment
//!   explain         runs a stage again from a checkpoint, to show how it came to an output
//!   transfer        reads, compares and writes whole topics for these
//!   stage_topics    changelogs, repartition topics and views
//!   run             makes this node run what the documents say
//!   stored          the documents, and the history of their parts
//! inputs            the lag of stages, and the records that the log deletes before they are read
//! cluster_queries   status, logs, taps and state of all nodes
//! history           the last hour of traffic, lag and disks
//! uploads, plugins  the components that this node stores, and their signatures
//! schema, inspect   the JSON Schema of pipeline files; the properties of a component
//! kafka             the three traits on any Kafka cluster, for workers
//! backups           the plugins of a backup, and the pauses after a restore
//! sandbox           runs the jq condition of a search
//! dead_letters      the errors of dead letters, and the memory of their replays
//! ```
//!
//! Each job owns its state. Other jobs change it only through the job's methods.
//!
//! **Invariant**: no offset behind lost input is committed before the loss is stored.

mod acknowledge;
mod apply;
mod attempts;
pub mod backend;
pub mod backups;
mod bindings;
mod builds;
mod check;
mod check_queue;
mod checkpoints;
mod client_ids;
mod cluster_queries;
pub mod columns;
pub mod config_schema;
pub mod data_files;
pub mod dead_letters;
mod declared_schemas;
mod dependencies;
mod deployments;
mod error;
mod explain;
mod flows;
mod flush;
mod graph;
mod hex;
pub mod history;
mod inputs;
mod inspect;
mod kafka;
mod key_writers;
mod lost_rows;
pub mod no_topics;
mod offsets;
mod pauses;
mod pipelines;
mod plan;
mod plugins;
mod prefix_limits;
mod problems;
mod proposal;
mod rebuild;
pub mod regular_file;
mod remove;
mod reset;
mod run;
mod run_state;
mod sandbox;
mod schema;
mod services;
pub mod signature;
mod stage_topics;
mod stored;
#[doc(hidden)]
pub mod testing;
pub mod to_api;
mod transfer;
mod trial;
mod uploaders;
mod uploads;
mod versions;
mod writers;

pub use self::attempts::{FilePermit, Permit};
pub use self::bindings::{Bindings, IngestState};
pub use self::check::topic_updates::TopicDifference;
pub use self::check_queue::CheckError;
pub use self::checkpoints::Checkpoints;
pub use self::client_ids::{TRANSACTIONAL_ID_PREFIX, client_id_of};
pub use self::cluster_queries::diffs::DiffQuery;
pub use self::cluster_queries::state::{KeyQuery, ScanQuery};
pub use self::cluster_queries::taps::TapQuery;
pub use self::cluster_queries::{
    BrokerQuery, ClusterQueries, ClusterTap, LogsQuery, StateEntries, StateScan, StoreId, TapUpdate,
};
pub use self::declared_schemas::{DeclaredSchemas, parsed_format};
pub use self::dependencies::Dependencies;
pub use self::deployments::Deployments;
pub use self::deployments::deploy::Deployment;
pub use self::error::{FlushError, PauseError, PipelineError, ResetError, TransferError};
pub use self::explain::ExplainedStage;
pub use self::flows::NodeFlows;
pub use self::graph::graph_of;
pub use self::inputs::{GuardedPorts, InputReport, Inputs, unread_tombstones};
pub use self::inspect::describe_plugin;
pub use self::kafka::growth::OrderedTopics;
pub use self::kafka::{JoinError, Joining, KafkaBackend, pipelines_of_workers};
pub use self::offsets::{commit_reset, group_client, reset_targets};
pub use self::pipelines::Pipelines;
pub use self::plugins::Plugins;
pub use self::plugins::store::PluginStoreError;
pub use self::prefix_limits::{Limits, PrefixLimitsError};
pub use self::sandbox::{Sandbox, SandboxError, SandboxOutcome, SandboxRecord, SandboxSession};
pub use self::schema::PluginSchemas;
pub use self::services::Services;
pub use self::stage_topics::cuts::lasting_tombstones;
pub use self::stage_topics::growth::grows_with_input;
pub use self::stage_topics::processed::check_shuffle_offsets;
pub use self::stage_topics::{is_node_topic, use_of_topic};
pub use self::stored::history::{FormerInput, former_inputs, written_topics};
pub use self::stored::lineage::{Inheritance, Lineage, PartNames, Quoted};
pub use self::stored::old_letters::old_letters;
pub use self::uploads::Uploads;
pub use self::versions::{Content, PluginVersions, Version, VersionError, Versions, WaitingVersion};
