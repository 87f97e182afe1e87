//! Tests of the client with a fake broker that fails on request.

mod cluster;
mod fake_broker;
mod port;
mod transactions;
