//! The ports of stages: their requests, and a cluster in memory.

pub mod memory;
mod ordered;
mod request;
