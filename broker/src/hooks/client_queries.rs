//! Passes the queries of Millstream's own commands to the node. They arrive on a Kafka listener, so they need no other
//! address and no other login than the records do.

use std::net::IpAddr;

use futures_util::future::BoxFuture;

use super::NoHooks;
use crate::ids::Principal;

/// A query is a DescribeConfigs of this topic, with the query as its only key. The answer is in the values, in parts.
/// Other brokers only say that they have no such topic.
pub const QUERY_TOPIC: &str = "__millstream_query";

/// Answers the queries of clients. By default, none is known.
pub trait ClientQueries: Send + Sync + 'static {
    /// Returns none for an unknown query. The implementation checks the client's permissions.
    fn answer_client(
        &self,
        _client: Principal,
        _host: IpAddr,
        _query: &str,
    ) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { None })
    }
}

impl ClientQueries for NoHooks {}
