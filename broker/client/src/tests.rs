//! Tests of the client with a fake broker that fails on request.

mod cluster;
mod fake_broker;
mod kafka_3;
mod port;
mod transactions;
