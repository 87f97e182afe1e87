//! A source that makes the calls in its configuration: README.md of the kit describes them. It imports the interfaces
//! for objects that are granted by name.

#![cfg(target_family = "wasm")]

conformance_calls::plugin!(
    conformance_calls::host,
    conformance_calls::timers,
    conformance_calls::producer,
    conformance_calls::files,
    conformance_calls::schemas,
    conformance_calls::secrets
);
