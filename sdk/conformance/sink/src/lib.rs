//! A sink that makes the calls in its configuration: README.md of the kit describes them. It imports the interfaces
//! that a sink can have if it writes topics.

#![cfg(target_family = "wasm")]

conformance_calls::plugin!(
    conformance_calls::host,
    conformance_calls::timers,
    conformance_calls::producer,
    conformance_calls::schemas,
    conformance_calls::consumer
);
