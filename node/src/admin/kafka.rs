//! The Kafka client with which a handler acts for its caller. The brokers apply the caller's permissions and quotas,
//! and run ingests and views, as they do for the same user on a Kafka listener.

use std::sync::Arc;

use axum::http::StatusCode;
use millstream_broker::ids::Principal;
use millstream_broker::run::HttpCaller;
use millstream_client::{Cluster, Connector};
use millstream_topic_records::CLIENT_ID;
use millstream_topic_records::refusal::status_of;
use millstream_wire::ErrorCode;

use super::gate::{Caller, Login};
use super::parts::Host;
use super::{Refused, refused};
use crate::ports::HttpCallerConnector;

impl Caller {
    /// Returns a client for one HTTP request. It connects with its first call, and disconnects when it is dropped. On a
    /// worker it has the worker's own settings and login.
    pub(super) fn kafka(&self) -> Arc<Cluster> {
        Arc::new(Cluster::new(self.connector(), CLIENT_ID, self.kafka_principal().as_str()))
    }

    pub(super) fn connector(&self) -> Arc<dyn Connector> {
        match &self.host {
            Host::Worker { connector, .. } => Arc::clone(connector),
            Host::Broker(broker) => {
                let (principal, is_trusted) = (self.kafka_principal(), self.login == Login::Open);
                let client = HttpCaller { principal, host: self.address, is_trusted };
                Arc::new(HttpCallerConnector { broker: Arc::clone(broker), client })
            }
        }
    }

    pub(super) fn kafka_principal(&self) -> Principal {
        self.principal().cloned().unwrap_or_else(Principal::anonymous)
    }
}

/// Returns the refusal for an error code in an answer, with the broker's message if there is one.
pub(super) fn check(code: ErrorCode, message: Option<&str>) -> Result<(), Refused> {
    if !code.is_error() {
        return Ok(());
    }
    Err(refused(status_of(code), message.filter(|text| !text.is_empty()).unwrap_or(code.message())))
}

/// Returns the refusal for an answer that lacks the topic or the group of its request.
pub(super) fn incomplete() -> Refused {
    refused(StatusCode::BAD_GATEWAY, "the broker's answer is incomplete")
}
