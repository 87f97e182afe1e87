//! A source that makes the calls in its configuration: README.md of the kit describes them. It imports `http` and `calls`.

#![cfg(target_family = "wasm")]

conformance_calls::plugin!(
    conformance_calls::host,
    conformance_calls::timers,
    conformance_calls::producer,
    conformance_calls::concurrent,
    conformance_calls::http
);
