//! Ids, the clock, and small helpers that the broker, its storage, the client and the node share.
//!
//! **Invariant**: this crate depends on no other crate of the workspace.

pub mod blocking;
pub mod bucket;
pub mod caught_panic;
pub mod clock;
pub mod durable_dir;
pub mod gather;
pub mod ids;
pub mod own_problems;
pub mod testing;
