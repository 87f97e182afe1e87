//! Tests that use one node, or its parts, from outside. They share this binary, because each binary takes seconds to
//! link. Name a module to run its tests:
//!
//! ```text
//! cargo test --test integration pipeline::pauses
//! ```
//!
//! Three binaries are separate. `cluster` needs the machine for itself, `memory` counts the heap of its process, and
//! `architecture` only reads the sources.

// Support, which `cluster` uses too.
#[path = "../support/committed.rs"]
mod committed;
#[path = "../support/dice.rs"]
mod dice;
#[path = "../support/http_client.rs"]
mod http_client;
#[path = "../support/node.rs"]
mod node;
#[path = "../support/registry_client.rs"]
mod registry_client;
#[path = "../support/wire_client.rs"]
mod wire_client;

// Support for these tests only.
mod compiled;
mod polling;

// The life of a node.
mod crash;
mod damage;
mod hostile;
mod startup;

// The admin listener.
mod admin_records;
mod admin_topics;
mod registry;
mod replays;
mod schema_commands;

// The Kafka listener.
mod hooks;
mod librdkafka;
mod wire;

// Pipelines and plugins.
mod guests;
mod pipeline;
mod redpanda;
mod runners;
mod templates;
