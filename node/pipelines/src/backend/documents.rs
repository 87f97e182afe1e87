//! Reads, writes and watches the documents that all nodes of a cluster share.

use futures_util::future::BoxFuture;

use super::Snapshot;

/// A small replicated store with compare-and-set. All nodes see the writes in the same order. When a write returns,
/// the snapshots of this node include it. A write may take effect although its future was dropped.
pub trait Documents: Send + Sync {
    /// Returns the newest state that this node knows.
    fn snapshot(&self) -> Snapshot;

    fn watch(&self) -> Box<dyn Watch>;

    /// Stores a document and returns its version. With `replaces`, the present document must have that version;
    /// `Some(0)` requires that there is none.
    fn put<'a>(
        &'a self,
        kind: &'a str,
        name: &'a str,
        bytes: Vec<u8>,
        replaces: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, DocumentError>>;

    /// Stores a document that the caller has compared with all others of its kind. It is a conflict, too, if one of
    /// those has a higher version than `newest`.
    fn put_compared<'a>(
        &'a self,
        kind: &'a str,
        name: &'a str,
        bytes: Vec<u8>,
        replaces: u64,
        newest: u64,
    ) -> BoxFuture<'a, Result<u64, DocumentError>>;

    /// Deletes a document. With `version`, the document must have that version.
    fn delete<'a>(
        &'a self,
        kind: &'a str,
        name: &'a str,
        version: Option<u64>,
    ) -> BoxFuture<'a, Result<(), DocumentError>>;
}

/// Follows the changes of documents, topics and brokers. It may skip intermediate snapshots.
pub trait Watch: Send {
    /// Returns the newest snapshot, and marks it as seen.
    fn snapshot(&mut self) -> Snapshot;

    /// Waits for a snapshot that has not been seen. Returns none when the backend has stopped.
    fn changed(&mut self) -> BoxFuture<'_, Option<Snapshot>>;
}

/// The reason why a document was not written or deleted, with the backend's message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DocumentError {
    /// Another write came first.
    #[error("{0}")]
    Conflict(String),
    /// The document to delete does not exist.
    #[error("{0}")]
    Missing(String),
    /// The same write would be refused again, for example because the document is too large.
    #[error("{0}")]
    Refused(String),
    /// A retry may succeed. The write may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}

impl DocumentError {
    /// True if the same write may succeed later.
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}
