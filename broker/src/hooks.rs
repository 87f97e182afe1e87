//! The traits through which plugins process record batches, on produce and on fetch. [`Hooks`] bundles them with the
//! other calls that the broker makes to its node: [`TopicRules`], [`PeerRequests`], [`ClientQueries`] and [`UrlFetcher`].
//!
//! ```text
//! produce -> validated -> Ingest::transform -> validated -> partition      (records that are checked, mapped, refused)
//! fetch of a view -> source's batches -> View::map -> client               (records that are shown in another form)
//! ```
//! The broker queries [`BatchHooks`] for the binding of a topic on each request, so a binding can change at any moment. A
//! hook gets a whole batch. The broker builds the new batch itself: a [`Rewrite`] keeps the offsets, the sequences and
//! the flags of the batch that it replaces, and has at most one record for each record of that batch.
//!
//! Rules for an implementation of batch hooks:
//! - Futures are polled on threads that serve clients, so heavy work belongs on other threads.
//! - A future may be dropped at any time.
//! - A call that takes longer than [`INGEST_TIME_MAX`] or [`VIEW_TIME_MAX`] is given up.
//! - The broker limits how many batches are at the hooks, and their bytes as they came. An implementation that
//!   decompresses them must limit the memory for that.

mod backup_parts;
mod client_queries;
mod hook_limits;
mod ingest;
mod peer_requests;
mod rewrite;
mod topic_rules;
mod url_fetcher;
mod view_cache;
mod view_reader;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

pub use self::backup_parts::{BackupParts, SavedDocument};
pub use self::client_queries::{ClientQueries, QUERY_TOPIC};
pub(crate) use self::ingest::{Appending, IngestError, Lanes, Sender};
pub use self::peer_requests::PeerRequests;
pub use self::rewrite::{Rewrite, RewriteError};
pub use self::topic_rules::TopicRules;
pub use self::url_fetcher::UrlFetcher;
pub(crate) use self::view_reader::{ReadView, ViewReader};
use crate::bucket::{Buckets, Directories};
use crate::ids::{PartitionIndex, Principal, TopicId, TopicName};
use crate::metadata::{TopicImage, ViewImage};
pub use crate::partition::RecordRefusal;

/// Longest time from a batch's arrival to its hook's result, including the wait for a place. Clients wait 15 to 30 s
/// for a response.
pub const INGEST_TIME_MAX: Duration = Duration::from_secs(10);
/// The same limit for a batch of a view.
pub const VIEW_TIME_MAX: Duration = Duration::from_secs(10);

/// The code that the broker calls in the node around it. The default is a broker on its own.
#[derive(Clone)]
pub struct Hooks {
    pub batches: Arc<dyn BatchHooks>,
    pub topics: Arc<dyn TopicRules>,
    pub peers: Arc<dyn PeerRequests>,
    pub clients: Arc<dyn ClientQueries>,
    pub urls: Arc<dyn UrlFetcher>,
    pub backups: Arc<dyn BackupParts>,
    pub buckets: Arc<dyn Buckets>,
}

impl Hooks {
    /// Returns the hooks of a value that does all of these jobs. The other hooks have their defaults.
    pub fn of(node: Arc<impl BatchHooks + TopicRules + PeerRequests + ClientQueries + UrlFetcher>) -> Self {
        Self {
            batches: node.clone(),
            topics: node.clone(),
            peers: node.clone(),
            clients: node.clone(),
            urls: node,
            backups: Arc::new(NoHooks),
            buckets: Arc::new(Directories),
        }
    }
}

impl Default for Hooks {
    fn default() -> Self {
        Self::of(Arc::new(NoHooks))
    }
}

/// The bindings of topics and views. They are queried for every request, so a result must be cheap.
pub trait BatchHooks: Send + Sync + 'static {
    /// Returns the hook that the topic's batches pass before they are stored.
    fn ingest(&self, topic: &TopicImage) -> IngestBinding;

    /// Returns the hook that maps the batches of the view's source, or `None` while it is not ready. Then the view
    /// can't be read, because its readers must not see the source's records.
    fn view(&self, view: &ViewImage) -> Option<Arc<dyn View>>;

    /// The same for a client that may ask for errors where others get fewer records.
    fn view_for(&self, view: &ViewImage, _is_strict: bool) -> Option<Arc<dyn View>> {
        self.view(view)
    }
}

/// The hooks of a broker without ingests and views.
struct NoHooks;

impl BatchHooks for NoHooks {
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
    /// For effects that must keep the partition's order. Completes when all earlier batches are appended or refused,
    /// with false if this batch will not be stored, because it is a duplicate or follows a gap in the sequence.
    pub turn: oneshot::Receiver<bool>,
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
