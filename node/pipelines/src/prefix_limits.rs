//! The limits of prefixes of pipeline names. Each prefix has a document in the metadata, and each node enforces its limits on
//! the stages that it runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_base::gather::Gather as _;
use millstream_runtime::limits::PrefixLimits;
use millstream_runtime::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use crate::backend::{DocumentError, Snapshot, Watch};
use crate::dependencies::Dependencies;

/// The kind of the documents. The name of each is its prefix.
const PREFIX_LIMITS: &str = "prefix-limits";
/// Brokers of lower levels would not enforce the limits.
const LEVEL: i32 = 3;
/// The longest name of a pipeline.
const PREFIX_BYTES_MAX: usize = 100;

#[derive(Debug, thiserror::Error)]
pub enum PrefixLimitsError {
    #[error(
        "no pipeline's name can begin with {0:?}: use 1 to {PREFIX_BYTES_MAX} of a-z, A-Z, 0-9, \".\", \"_\" and \"-\", as in \"shop.\""
    )]
    Prefix(String),
    #[error("there is no limit to set: name one, or remove all with `millstream limits delete {0}`")]
    Empty(String),
    #[error("a limit must be more than 0: to stop pipelines, use `millstream pipeline pause`")]
    Zero,
    #[error("limits of prefixes need cluster level {LEVEL}, and the cluster has level {level}: {remedy}")]
    Level { level: i32, remedy: String },
    #[error("prefix {0:?} has no limits: `millstream limits list` shows the prefixes with limits")]
    Unknown(String),
    #[error("can't write the limits to the metadata: {0}")]
    Write(#[from] DocumentError),
}

/// Reads and writes the limits of prefixes.
pub struct Limits {
    pub(crate) node: Arc<Dependencies>,
}

impl Limits {
    /// Returns the limits of all prefixes.
    pub fn all(&self) -> BTreeMap<String, PrefixLimits> {
        all(&self.node.snapshot())
    }

    /// Replaces the limits of a prefix.
    pub fn set<'a>(
        &'a self,
        prefix: &'a str,
        limits: PrefixLimits,
    ) -> BoxFuture<'a, Result<(), PrefixLimitsError>> {
        Box::pin(async move {
            let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            if !(1..=PREFIX_BYTES_MAX).contains(&prefix.len()) || !prefix.bytes().all(is_legal) {
                return Err(PrefixLimitsError::Prefix(prefix.to_owned()));
            }
            if limits == PrefixLimits::default() {
                return Err(PrefixLimitsError::Empty(prefix.to_owned()));
            }
            let PrefixLimits { cpu_percent_max, memory_bytes_max, state_bytes_max } = limits;
            if [cpu_percent_max.map(u64::from), memory_bytes_max, state_bytes_max].contains(&Some(0)) {
                return Err(PrefixLimitsError::Zero);
            }
            let level = self.node.peers.cluster_level();
            if level.current < LEVEL {
                return Err(PrefixLimitsError::Level { level: level.current, remedy: level.remedy });
            }
            let bytes = serde_json::to_vec(&limits).expect("numbers are JSON");
            self.node.documents.put(PREFIX_LIMITS, prefix, bytes, None).await?;
            Ok(())
        })
    }

    pub fn delete<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<(), PrefixLimitsError>> {
        Box::pin(async move {
            if self.node.snapshot().document(PREFIX_LIMITS, prefix).is_none() {
                return Err(PrefixLimitsError::Unknown(prefix.to_owned()));
            }
            Ok(self.node.documents.delete(PREFIX_LIMITS, prefix, None).await?)
        })
    }
}

fn all(snapshot: &Snapshot) -> BTreeMap<String, PrefixLimits> {
    let documents = snapshot.documents(PREFIX_LIMITS);
    documents
        .filter_map(|(prefix, document)| {
            Some((prefix.to_owned(), serde_json::from_slice(document.bytes).ok()?))
        })
        .gather()
}

/// Passes the limits to the runtime at once, so that no stage starts without them. The future passes later changes on, until
/// `stop` is cancelled.
pub(crate) fn follow(
    mut watch: Box<dyn Watch>,
    runtime: Arc<Runtime>,
    stop: CancellationToken,
) -> impl Future<Output = ()> {
    runtime.set_prefix_limits(&all(&watch.snapshot()));
    async move {
        while let Some(snapshot) = stop.run_until_cancelled(watch.changed()).await.flatten() {
            runtime.set_prefix_limits(&all(&snapshot));
        }
    }
}
