//! A source that makes the calls in its configuration: README.md of the kit describes them. It imports `directories`.

#![cfg(target_family = "wasm")]

conformance_calls::plugin!(
    conformance_calls::host,
    conformance_calls::timers,
    conformance_calls::producer,
    conformance_calls::directories
);
