//! The error of a request, with its HTTP status, and the status of each error of pipelines and of the Kafka client.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use millstream_api::error::ErrorBody;
use millstream_client::{CallError, ClientError, with_causes};
use millstream_pipelines::{CheckError, SandboxError};
use millstream_wire::ErrorCode;
use tokio::task::JoinError;

/// The refusal of a request, as errors of functions that are not handlers: a whole response would be larger.
#[derive(Debug)]
pub struct Refused(pub StatusCode, pub String);

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        failed(self.0, self.1)
    }
}

impl From<Refused> for Response {
    fn from(refused: Refused) -> Self {
        refused.into_response()
    }
}

pub fn refused(status: StatusCode, why: impl ToString) -> Refused {
    Refused(status, why.to_string())
}

pub fn bad_request(why: impl ToString) -> Refused {
    refused(StatusCode::BAD_REQUEST, why)
}

pub fn unprocessable(why: impl ToString) -> Refused {
    refused(StatusCode::UNPROCESSABLE_ENTITY, why)
}

pub fn unavailable(why: impl ToString) -> Refused {
    refused(StatusCode::SERVICE_UNAVAILABLE, why)
}

pub fn failed(status: StatusCode, error: impl ToString) -> Response {
    (status, Json(ErrorBody { error: error.to_string(), ..ErrorBody::default() })).into_response()
}

impl From<CheckError> for Refused {
    fn from(error: CheckError) -> Self {
        refused(check_failed(&error), error)
    }
}

/// A task has panicked, or the node stops.
impl From<JoinError> for Refused {
    fn from(error: JoinError) -> Self {
        refused(StatusCode::INTERNAL_SERVER_ERROR, error)
    }
}

pub fn check_failed(error: &CheckError) -> StatusCode {
    match error {
        CheckError::Busy | CheckError::Thread(_) => StatusCode::SERVICE_UNAVAILABLE,
        CheckError::Panicked => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl From<SandboxError> for Refused {
    fn from(error: SandboxError) -> Self {
        let status = match error {
            SandboxError::Config(_) | SandboxError::TooSlow => StatusCode::UNPROCESSABLE_ENTITY,
            SandboxError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        refused(status, error)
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

/// Returns the HTTP status for an error code of Kafka.
pub fn status_of(code: ErrorCode) -> StatusCode {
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
