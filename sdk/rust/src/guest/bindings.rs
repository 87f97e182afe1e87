//! The contract in Rust: the code that wit-bindgen generates for each world of the SDK's components.
//! `tests/bindings.rs` compares it with the contract, and can write it again.

#![expect(missing_docs, unreachable_pub, unsafe_code, reason = "generated code")]

#[rustfmt::skip]
pub mod batch_transformer;
#[rustfmt::skip]
pub mod caller;
#[rustfmt::skip]
pub mod cleaner;
#[rustfmt::skip]
pub mod compared;
#[rustfmt::skip]
pub mod connector;
#[rustfmt::skip]
pub mod copier;
#[rustfmt::skip]
pub mod described;
#[rustfmt::skip]
pub mod directory_user;
#[rustfmt::skip]
pub mod runner;
#[rustfmt::skip]
pub mod schema_user;
#[rustfmt::skip]
pub mod state;
#[rustfmt::skip]
pub mod tcp_user;
#[rustfmt::skip]
pub mod transformer;
#[rustfmt::skip]
pub mod worker;
