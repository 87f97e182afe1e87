//! The traits through which plugins process record batches, on produce and on fetch.
//!
//! ```text
//! produce -> validated -> Ingest::transform -> validated -> partition      (records that are checked, mapped, refused)
//! fetch of a view -> source's batches -> View::map -> client               (records that are shown in another form)
//! ```
//! The broker queries [`Hooks`] for the binding of a topic on each request, so a binding can change at any moment. A
//! hook gets a whole batch. The broker builds the new batch itself: a [`Rewrite`] keeps the offsets, the sequences and
//! the flags of the batch that it replaces, and has at most one record for each record of that batch.
//!
//! Rules for an implementation:
//! - Futures are polled on threads that serve clients, so heavy work belongs on other threads.
//! - A future may be dropped at any time.
//! - A call that takes longer than [`INGEST_TIME_MAX`] or [`VIEW_TIME_MAX`] is given up.
//! - The broker limits how many batches are at the hooks, and their bytes as they came. An implementation that
//!   decompresses them must limit the memory for that.

mod hook_limits;
mod ingest;
mod rewrite;
mod view_cache;
mod view_reader;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio_rustls::rustls::pki_types::CertificateDer;

pub(crate) use self::ingest::{Appending, IngestError, Lanes, Sender};
pub use self::rewrite::{Rewrite, RewriteError};
pub(crate) use self::view_reader::{ReadView, ViewReader};
use crate::ids::{PartitionIndex, Principal, TopicId, TopicName};
use crate::metadata::{ManagedTopics, MetadataImage, TopicImage, ViewImage};
pub use crate::partition::RecordRefusal;

/// Longest time from a batch's arrival to its hook's result, including the wait for a place. Clients wait 15 to 30 s
/// for a response.
pub const INGEST_TIME_MAX: Duration = Duration::from_secs(10);
/// The same limit for a batch of a view.
pub const VIEW_TIME_MAX: Duration = Duration::from_secs(10);

/// The bindings of topics and views. They are queried for every request, so a result must be cheap.
pub trait Hooks: Send + Sync + 'static {
    /// Returns the hook that the topic's batches pass before they are stored.
    fn ingest(&self, topic: &TopicImage) -> IngestBinding;

    /// Returns the hook that maps the batches of the view's source, or `None` while it is not ready. Then the view
    /// can't be read, because its readers must not see the source's records.
    fn view(&self, view: &ViewImage) -> Option<Arc<dyn View>>;

    /// Returns the topics in which the node stores its state. The controller adds replicas to them when brokers join.
    fn managed_topics(&self) -> ManagedTopics {
        ManagedTopics::default()
    }

    /// Returns why no client may delete the topic now, and what to do instead.
    fn use_of(&self, _topic: &TopicImage, _image: &MetadataImage) -> Option<String> {
        None
    }

    /// Returns the topics whose records stay for `retention.ms` after they were written, even with older timestamps.
    fn retained_from_write(&self, _image: &MetadataImage) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// Returns true if the end of the topic must never be out of date. Its leader then asks the controller whether it
    /// still leads, before it answers ListOffsets.
    fn needs_current_end(&self, _topic: &str) -> bool {
        false
    }

    /// Returns the content of an `https:` or `http:` address that the configuration names. Public authorities are
    /// trusted, and the given ones. The error must not show the address.
    fn fetch_url(
        &self,
        _url: String,
        _authorities: Vec<CertificateDer<'static>>,
    ) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        Box::pin(async { Err("this broker fetches no URLs".to_owned()) })
    }

    /// Answers a query of another broker's node, which that broker has sent with `RunningBroker::query_others`. Returns
    /// `None` for an unknown name. Blocks.
    fn answer_query(&self, _name: &str, _argument: &[u8]) -> Option<Result<Vec<u8>, String>> {
        None
    }

    /// Returns a file that other brokers of the cluster need, such as a plugin. Blocks.
    fn read_file(&self, _name: &str) -> Result<Vec<u8>, String> {
        Err("this broker keeps no files".to_owned())
    }

    /// Stores a file that [`read_file`](Self::read_file) returned on another broker. Blocks.
    fn keep_file(&self, _name: &str, _bytes: &[u8]) -> Result<(), String> {
        Err("this broker keeps no files".to_owned())
    }
}

/// The hooks of a broker without ingests and views.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoHooks;

impl Hooks for NoHooks {
    fn ingest(&self, _topic: &TopicImage) -> IngestBinding {
        IngestBinding::None
    }

    fn view(&self, _view: &ViewImage) -> Option<Arc<dyn View>> {
        None
    }
}

#[derive(Clone)]
pub enum IngestBinding {
    None,
    /// The topic's hook is not ready yet. Until it is, no batch is stored, and clients must retry.
    Pending,
    Active(Arc<dyn Ingest>),
}

pub trait Ingest: Send + Sync + 'static {
    fn transform(&self, request: IngestRequest) -> BoxFuture<'static, IngestOutcome>;
}

/// A batch on its way into a topic.
#[derive(Debug)]
pub struct IngestRequest {
    pub topic: TopicName,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The client id of the request.
    pub client_id: Arc<str>,
    pub principal: Principal,
    /// One whole batch as the client sent it, with offsets from 0. Its checksum and header are valid. Its records are
    /// checked too, unless they are compressed.
    pub batch: Bytes,
    /// Collects the records for [`IngestOutcome::Rewritten`].
    pub rewrite: Rewrite,
}

#[derive(Debug)]
pub enum IngestOutcome {
    /// The batch is stored as it came.
    Unchanged,
    /// A batch with the records that were kept is stored instead. It may have no records.
    Rewritten(Rewrite),
    /// Nothing of the batch is stored, and a retry would not help.
    Refused { message: String, records: Vec<RecordRefusal> },
    /// Nothing of the batch is stored, and the client may retry.
    TryLater { message: String },
}

pub trait View: Send + Sync + 'static {
    /// Identifies the plugin and its configuration. Results are cached under this number, so it must differ for another
    /// plugin or another configuration.
    fn version(&self) -> u64;

    fn map(&self, request: ViewRequest) -> BoxFuture<'static, Result<Viewed, ViewError>>;
}

/// A batch that a reader of a view fetches.
#[derive(Debug)]
pub struct ViewRequest {
    pub view: TopicName,
    pub source: TopicName,
    pub partition: PartitionIndex,
    /// One whole batch as it is stored. It has records, and is not a control batch. Its checksum was valid when it was
    /// stored.
    pub batch: Bytes,
    /// Collects the records for [`Viewed::Rewritten`].
    pub rewrite: Rewrite,
}

#[derive(Debug)]
pub enum Viewed {
    /// Readers get the batch as it is stored.
    Unchanged,
    /// Readers get the records that were kept, at their offsets.
    Rewritten(Rewrite),
}

/// The reason why a view can't return a batch.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ViewError {
    /// The reader retries by itself.
    #[error("not ready: {0}")]
    NotReady(String),
    /// The reader gets the error, and can't read on until the cause is fixed.
    #[error("{0}")]
    Failed(String),
}
