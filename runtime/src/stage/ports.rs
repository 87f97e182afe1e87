//! The ports of stages: their requests, ports as trait objects, and a cluster in memory.

pub mod memory;
mod request;
