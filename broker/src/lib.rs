//! The broker: Kafka protocol, storage, replication, groups and metadata. Knows no Wasm.
//!
//! Public functions that wait return a `BoxFuture`; they are never `async fn`s. The compiler generates the code of an
//! `async fn`, and of every `async fn` that it awaits, in the crate that awaits it: other crates would compile most of
//! the broker and of openraft again. `Box::pin(async move { .. })` keeps that code in this crate.
//!
//! `tests/architecture/layers.rs` lists the modules from the top, with their imports. The head of each has its
//! invariants.

mod address_counts;
pub mod admin;
mod api;
pub mod backup;
mod broker;
pub mod chunk;
pub mod codec;
pub mod config;
mod connection;
pub mod coordinator;
mod gate;
mod gathered_writes;
pub mod group;
pub mod hooks;
mod memory;
pub mod metadata;
mod metrics;
pub mod partition;
pub mod peer;
mod quotas;
mod refusals;
mod replication;
pub mod run;
pub mod security;
mod server;
mod tiering;
pub mod transaction;
mod transaction_peers;
mod write_order;

use millstream_base::{blocking, durable_dir, own_problems};
pub use millstream_base::{bucket, caught_panic, clock, ids};
pub use millstream_log as log;
