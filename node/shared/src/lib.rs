//! The code that both a node and the command line run. It needs no broker in its process: it reaches a cluster as a
//! Kafka client, and a schema registry over HTTP.
//!
//! Public functions return boxed futures, because Rust compiles an async function again in each crate that calls it.

pub mod codecs;
pub mod compile_plugin;
pub mod dead_letters;
pub mod no_topics;
pub mod records;
pub mod refusal;
pub mod registry_client;
pub mod sql;
