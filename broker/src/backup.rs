//! Backups of a running cluster, and their restore.
//!
//! One broker runs a *job*, and asks all brokers for *steps*. A step keeps nothing in memory, so it can be repeated.
//!
//! ```text
//! create:   verify reused parts -> cut (one moment of all logs and the metadata) -> leaders copy what is new -> manifest
//! restore:  manifest -> each replica loads its logs, unseen -> topics and documents are published
//! ```
//!
//! **Invariant**: a manifest is written last, and deleted first. So a backup is complete exactly if it has one.
//! **Invariant**: no client sees a restored topic before all of its records are on all replicas.
//!
//! **Invariant**: no backup succeeds with a part that is known to be damaged.

mod archive;
mod copy;
mod create;
mod cut;
mod damage;
mod id;
mod job;
mod load;
mod manifest;
mod publish;
mod restore;
mod salvage;
mod schedule;
mod step;
mod verify;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

pub use self::archive::Archive;
pub(crate) use self::job::{cancel, start, status};
pub(crate) use self::schedule::watch;
pub(crate) use self::step::{BackupStep, answer};
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::chunk::ObjectError;
use crate::log::disk::Space;
use crate::log::error::with_causes;

/// Brokers send it to each other, and the place of a variant is its number. So add new ones at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BackupError {
    /// The request is wrong, or the backup is damaged. Another attempt would fail, too.
    #[error("{0}")]
    Refused(String),
    /// Another job runs.
    #[error("{0}")]
    Busy(String),
    /// There is no such backup.
    #[error("{0}")]
    Unknown(String),
    /// The bucket or a disk has failed.
    #[error("{0}")]
    Failed(String),
    /// A broker or the controller is away. The job tries again for a while.
    #[error("{0}")]
    Unavailable(String),
    /// Records of the cut are gone, so the backup needs a new one.
    #[error("{0}")]
    Outdated(String),
}

macro_rules! from_errors {
    ($($error:ty),*) => {$(
        impl From<$error> for BackupError {
            fn from(error: $error) -> Self {
                Self::Failed(with_causes(&error))
            }
        }
    )*};
}
from_errors!(
    crate::bucket::BucketError,
    crate::codec::EncodeError,
    crate::log::error::AppendError,
    crate::metadata::ProposeError,
    crate::tiering::TierError
);

impl From<ObjectError> for BackupError {
    fn from(error: ObjectError) -> Self {
        if error.is_loss() { refused(error) } else { Self::Failed(with_causes(&error)) }
    }
}

fn refused(reason: impl ToString) -> BackupError {
    BackupError::Refused(reason.to_string())
}

/// Returns the space of each log dir that can tell it.
async fn disk_spaces(broker: &Broker) -> Vec<Space> {
    let topics = Arc::clone(&broker.topics);
    blocking(move || topics.log_dirs.iter().filter_map(|dir| dir.space().ok()).collect()).await
}

/// The bytes of a job.
#[derive(Debug, Default)]
pub struct Progress {
    done: AtomicU64,
    total: AtomicU64,
}

impl Progress {
    /// Returns the bytes that are done, and an estimate of all.
    pub fn get(&self) -> (u64, u64) {
        let done = self.done.load(Ordering::Relaxed);
        (done, self.total.load(Ordering::Relaxed).max(done))
    }

    fn add(&self, bytes: u64) {
        self.done.fetch_add(bytes, Ordering::Relaxed);
    }

    fn set_left(&self, bytes: u64) {
        self.total.store(self.get().0 + bytes, Ordering::Relaxed);
    }
}
