//! The Kafka client with which a handler acts for its caller. The brokers apply the caller's permissions and quotas,
//! and run ingests and views, as they do for the same user on a Kafka listener.

use std::sync::Arc;

use axum::http::StatusCode;
use millstream_broker::ids::Principal;
use millstream_broker::run::HttpCaller;
use millstream_client::{CallError, ClientError, Cluster, Connector, with_causes};
use millstream_wire::ErrorCode;

use super::gate::{Caller, Login};
use super::parts::Host;
use super::{Refused, refused, unavailable, unprocessable};
use crate::ports::HttpCallerConnector;

/// The client id of these requests, by which quotas can select them.
pub(super) const CLIENT_ID: &str = "millstream-http";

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

impl From<ClientError> for Refused {
    fn from(error: ClientError) -> Self {
        match &error {
            ClientError::Refused { code, .. } | ClientError::PartitionRefused { code, .. } => {
                refused(status_of(*code), &error)
            }
            ClientError::Topic { code, .. } => refused(status_of(*code), format!("can't {error}")),
            _ if error.is_retriable() => unavailable(format!("can't {}", with_causes(&error))),
            _ => refused(StatusCode::BAD_GATEWAY, format!("can't {}", with_causes(&error))),
        }
    }
}

impl From<CallError> for Refused {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Encode { .. } => unprocessable(
                "a name or a value is too long: Kafka's protocol takes texts of up to 32,767 bytes",
            ),
            error => ClientError::from(error).into(),
        }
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

/// Returns the HTTP status for an error code of Kafka.
pub(super) fn status_of(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::GROUP_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
        | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => StatusCode::FORBIDDEN,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::UNKNOWN_TOPIC_ID
        | ErrorCode::GROUP_ID_NOT_FOUND => StatusCode::NOT_FOUND,
        ErrorCode::TOPIC_ALREADY_EXISTS | ErrorCode::NON_EMPTY_GROUP | ErrorCode::UNKNOWN_MEMBER_ID => {
            StatusCode::CONFLICT
        }
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorCode::THROTTLING_QUOTA_EXCEEDED => StatusCode::TOO_MANY_REQUESTS,
        code if code.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    }
}
