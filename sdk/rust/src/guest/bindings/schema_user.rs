//! Bindings of the contract's world `schema-user`, generated: `tests/bindings.rs` of the SDK says how to generate them.
