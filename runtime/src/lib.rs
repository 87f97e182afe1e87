//! The plugin host: engine, sandbox, stages and pipelines. Does not depend on redb, openraft or Kafka messages.
//!
//! ```text
//! pipeline   YAML -> a checked pipeline           runtime    the stages that run on this node
//! stage      port -> plugins -> port, one task of a consumer group
//! runner     sources and sinks: plugins that run continuously, and produce or consume
//! inline     plugins in the path of the records: before they are stored, or when they are read
//! plugin     a plugin, its live instances, one call for a batch
//! time       event time: the clocks of partitions, and their minimum for a stage
//! trial      runs a single plugin for its developer
//! loader     a file's bytes -> a plugin, linked with the host's functions
//! outputs    decodes and checks the outputs of a plugin
//! grants     resources that a plugin may use      environment   their location on this node
//! http       requests of plugins to granted hosts
//! schemas    the schema registry, as plugins read it
//! call_size  the number of records that fit the limits of one call
//! batch      a record batch, opened for a plugin
//! engine     WebAssembly bytes -> checked, compiled code
//! ```

pub mod batch;
mod call_size;
pub mod clock;
pub mod engine;
pub mod environment;
pub mod http;
pub mod inline;
pub mod loader;
pub mod outputs;
pub mod partitioner;
pub mod pipeline;
pub mod plugin;
pub mod runner;
pub mod runtime;
pub mod schemas;
pub mod stage;
pub mod state;
pub mod time;
pub mod trial;

pub use millstream_planner::{grants, limits, own_plugins, passwords, printable};
