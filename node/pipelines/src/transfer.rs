//! Reads, compares and writes whole topics as a Kafka client. Checkpoints and builds are made of these steps.
//!
//! ```text
//! read      the bounds of topics, their records in portions, and the offsets of groups
//! room      watches the free space of the disks
//! rows      sorted keys and values, in memory while they are few, and else on disk
//! tables    the last record of each key in changelogs and results, and the difference of two such topics
//! writer    writes records in transactions
//! ```

pub(crate) mod read;
pub(crate) mod room;
mod rows;
pub(crate) mod tables;
pub(crate) mod writer;

use millstream_client::ClientError;
use millstream_runtime::stage::PortError;
use millstream_runtime::state::StateError;

use crate::backend::{DocumentError, TopicError};
use crate::error::{PipelineError, TransferError};

/// Is in the names of all local stores that checkpoints and builds use, and in no name of a stage.
pub(crate) const TEMPORARY_STORE_MARK: char = '~';

/// Returns a random word, which keeps the topics of a checkpoint or a build apart from all others.
pub(crate) fn new_token() -> String {
    format!("{:08x}", uuid::Uuid::new_v4().as_fields().0)
}

impl From<PortError> for TransferError {
    fn from(error: PortError) -> Self {
        match error {
            PortError::Fatal(reason) => Self::Failed(reason),
            error => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<ClientError> for TransferError {
    fn from(error: ClientError) -> Self {
        error.to_port_error().into()
    }
}

impl From<StateError> for TransferError {
    fn from(error: StateError) -> Self {
        PortError::from(error).into()
    }
}

impl From<TopicError> for TransferError {
    fn from(error: TopicError) -> Self {
        match error {
            TopicError::Refused(reason) => Self::Failed(reason),
            TopicError::Unavailable(reason) => Self::Unavailable(reason),
        }
    }
}

impl From<DocumentError> for TransferError {
    fn from(error: DocumentError) -> Self {
        match error {
            DocumentError::Refused(reason) => Self::Failed(reason),
            error => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<PipelineError> for TransferError {
    fn from(error: PipelineError) -> Self {
        match error.may_pass() || matches!(error, PipelineError::Overtaken(_)) {
            true => Self::Unavailable(error.to_text()),
            false => Self::Failed(error.to_text()),
        }
    }
}
