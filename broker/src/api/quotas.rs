//! Requests that describe and change the quotas of clients. `throttle.rs` applies the quotas.

pub(super) mod alter_client_quotas;
pub(super) mod describe_client_quotas;
