//! The plugin host: engine, sandbox, stages and pipelines. Does not depend on redb, openraft or Kafka messages.
//!
//! ```text
//! pipeline   a plan -> a checked pipeline         runtime    the stages that run on this node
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
//!
//! Plugins run on threads of their own. The only sockets are those of their HTTP requests and TCP connections. A call
//! during which the `SchemaSource` fails is discarded and repeated.
//!
//! For HTTP calls, `plugin/calls.rs` checks them, `plugin/calls/keys.rs` makes their idempotency keys, which never
//! change, `runner/session/repeating.rs` repeats the polls on which keys depend, and `http/calls.rs` sends them.
//!
//! **Invariant**: monitoring never delays a stage. Log lines go to a ring (`plugin/log_buffer.rs`), and tapped records
//! to a bounded queue (`stage/observe/tap.rs`); both report how much was lost. A *shadow* compares two versions of a
//! plugin on a thread of its own (`stage/shadow.rs`), with such a queue and copy-on-write snapshots of the state
//! (`state/snapshot.rs`).

pub mod batch;
mod call_size;
pub mod clock;
pub mod engine;
pub mod environment;
pub mod growth;
pub mod http;
pub mod inline;
pub mod loader;
pub mod outputs;
pub mod partitioner;
pub mod pipeline;
pub mod plugin;
pub mod profile;
mod rejected_rows;
pub mod runner;
pub mod runtime;
pub mod schemas;
pub mod stage;
pub mod state;
pub mod time;
pub mod trial;

pub use millstream_planner::{grants, limits, own_plugins, passwords, printable};
