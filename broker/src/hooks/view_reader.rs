//! Reads views: reads batches of the source, and returns each as the view's hook maps it.
//!
//! ```text
//! read of the source -> whole batches -> cache -> hook -> rebuilt -> reader
//! ```
//! The mapped batch has the offsets of the stored one. A batch without records and a transaction marker are returned as
//! they are, because the hook has nothing to map. No other batch bypasses the hook.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | one for each call of a hook | the broker's tracker | the hook returns, or `VIEW_TIME_MAX` is over; at once when the broker stops |
//!
//! The task continues when the reader that started it disconnects: others may wait for the same batch.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use millstream_record::RecordBatch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::hook_limits::HookLimits;
use super::view_cache::{HookCall, Lookup, ViewBatch, ViewCache, ViewKey, ViewResult};
use super::{BatchHooks, Rewrite, VIEW_TIME_MAX, View, ViewError, ViewRequest, Viewed};
use crate::config::BrokerConfig;
use crate::ids::{PartitionIndex, TopicId, TopicName};
use crate::log::whole_batches;
use crate::memory::Decompression;
use crate::metadata::ViewImage;
use crate::metrics::{BrokerMetrics, HookOutcome};

/// Batches of one read that hooks process concurrently.
const BATCHES_AHEAD: usize = 4;

/// A read of a view, with the batches of its source.
pub(crate) struct ReadView<'a> {
    pub(crate) view: &'a Arc<ViewImage>,
    pub(crate) source: &'a TopicName,
    pub(crate) partition: PartitionIndex,
    /// Whole batches, end to end.
    pub(crate) batches: Vec<Bytes>,
    pub(crate) bytes_max: usize,
    /// True if the first batch is returned even if it is larger than `bytes_max`.
    pub(crate) min_one_batch: bool,
    pub(crate) deadline: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct MappedRead {
    pub(crate) batches: Vec<Bytes>,
    /// True if the source has more batches than were returned.
    pub(crate) is_full: bool,
}

pub(crate) struct ViewReader(Arc<Shared>);

struct Shared {
    hooks: Arc<dyn BatchHooks>,
    tasks: TaskTracker,
    stopping: CancellationToken,
    cache: ViewCache,
    hook_limits: HookLimits,
    decompression: Decompression,
    metrics: Arc<BrokerMetrics>,
}

impl ViewReader {
    pub(crate) fn new(
        config: &BrokerConfig,
        hooks: Arc<dyn BatchHooks>,
        tasks: TaskTracker,
        decompression: &Decompression,
        metrics: &Arc<BrokerMetrics>,
        stopping: &CancellationToken,
    ) -> Self {
        Self(Arc::new(Shared {
            hooks,
            tasks,
            stopping: stopping.clone(),
            cache: ViewCache::new(usize::try_from(config.view_cache_bytes).unwrap_or(0)),
            hook_limits: HookLimits::new(),
            decompression: decompression.clone(),
            metrics: Arc::clone(metrics),
        }))
    }

    /// Returns the batches that are mapped before the deadline. An error is always that of the first batch, because
    /// batches before a later error can be returned.
    pub(crate) async fn show(&self, read: ReadView<'_>, is_strict: bool) -> Result<MappedRead, ViewError> {
        let not_ready = || ViewError::NotReady("the view's plugin is not ready".to_owned());
        let hook = self.0.hooks.view_for(read.view, is_strict).ok_or_else(not_ready)?;
        self.show_through(&hook, read).await
    }

    async fn show_through(&self, hook: &Arc<dyn View>, read: ReadView<'_>) -> Result<MappedRead, ViewError> {
        let ReadView { view, source, partition, batches, bytes_max, min_one_batch, deadline } = read;
        let damaged = |error| ViewError::Failed(format!("a stored batch is damaged: {error}"));
        let batches = whole_batches(batches).map_err(damaged)?;
        let show = |batch| self.show_batch(hook, view, source, partition, batch);
        let mut mapped = stream::iter(batches.into_iter().map(show)).buffered(BATCHES_AHEAD);
        let mut shown = MappedRead::default();
        let mut bytes = 0;
        loop {
            let batch = match tokio::time::timeout_at(deadline, mapped.next()).await {
                Ok(None) => return Ok(shown),
                Ok(Some(Ok(batch))) => batch,
                // Return the batches that are ready. The next read starts with the others.
                _ if !shown.batches.is_empty() => break,
                Ok(Some(Err(error))) => return Err(error),
                // The fetch returns data of other partitions.
                Err(_) if !min_one_batch => break,
                Err(_) => return Err(too_slow()),
            };
            let must = shown.batches.is_empty() && min_one_batch;
            if bytes + batch.len() > bytes_max && !must {
                break;
            }
            bytes += batch.len();
            shown.batches.push(batch);
        }
        shown.is_full = true;
        Ok(shown)
    }

    async fn show_batch(
        &self,
        hook: &Arc<dyn View>,
        view: &Arc<ViewImage>,
        source: &TopicName,
        partition: PartitionIndex,
        stored: Bytes,
    ) -> Result<Bytes, ViewError> {
        let failed = |error: String| ViewError::Failed(format!("a stored batch is damaged: {error}"));
        let batch = RecordBatch::new(&stored).map_err(|error| failed(error.to_string()))?;
        if batch.is_control() || batch.records_count() == 0 {
            return Ok(stored);
        }
        let key = ViewKey {
            view: view.id,
            version: hook.version(),
            partition,
            base_offset: batch.base_offset(),
            crc: batch.crc(),
        };
        let pending = match self.0.cache.find(key) {
            Lookup::Known(shown) => {
                let records = i64::from(batch.records_count());
                self.0.metrics.views.batch(&view.name, records, HookOutcome::Remembered);
                return Ok(shown.or_stored(stored));
            }
            Lookup::Pending(pending) => pending,
            Lookup::Missing(call, pending) => {
                batch.validate_header().map_err(|error| failed(error.to_string()))?;
                let rewrite = Rewrite::of(&batch).expect("the header has been checked");
                let request = ViewRequest {
                    view: view.name.clone(),
                    source: source.clone(),
                    partition,
                    batch: stored.clone(),
                    rewrite,
                };
                self.0.tasks.spawn(Arc::clone(&self.0).answer(Arc::clone(hook), view.id, request, call));
                pending
            }
        };
        let mapped = pending.answer().await;
        mapped.unwrap_or_else(|| Err(too_slow())).map(|shown| shown.or_stored(stored))
    }
}

impl Shared {
    async fn answer(
        self: Arc<Self>,
        hook: Arc<dyn View>,
        view_id: TopicId,
        request: ViewRequest,
        call: HookCall,
    ) {
        let (view, stored, begun) = (request.view.clone(), request.batch.clone(), Instant::now());
        let records_in = RecordBatch::new(&stored).map_or(0, |batch| i64::from(batch.records_count()));
        // Held until the batch is rebuilt, because the hook's result takes memory until then.
        let mut place = None;
        let asked = async {
            place = Some(self.hook_limits.admit(view_id, request.batch.len()).await);
            hook.map(request).await
        };
        let viewed = tokio::select! {
            biased;
            () = self.stopping.cancelled() => Err(ViewError::NotReady("the broker is stopping".to_owned())),
            viewed = tokio::time::timeout_at(begun + VIEW_TIME_MAX, asked) => {
                viewed.unwrap_or_else(|_| Err(too_slow()))
            }
        };
        self.metrics.views.observe(&view, begun.elapsed());
        let outcome = match &viewed {
            Ok(Viewed::Unchanged) => HookOutcome::Unchanged,
            Ok(Viewed::Rewritten(rewrite)) => {
                HookOutcome::Rewritten { records_out: i64::from(rewrite.records_count()) }
            }
            Err(ViewError::NotReady(_)) => HookOutcome::Later,
            Err(ViewError::Failed(error)) => {
                tracing::error!(%view, error, "the view can't return a batch");
                HookOutcome::Failed
            }
        };
        self.metrics.views.batch(&view, records_in, outcome);
        call.answer(self.rebuild(viewed, &stored).await);
        drop(place);
    }

    async fn rebuild(&self, viewed: Result<Viewed, ViewError>, stored: &Bytes) -> ViewResult {
        let rewrite = match viewed? {
            Viewed::Unchanged => return Ok(ViewBatch::AsStored),
            Viewed::Rewritten(rewrite) => rewrite,
        };
        let stored = stored.clone();
        let built = match rewrite.is_compressed() {
            true => self.decompression.run(move || rewrite.finish(&stored)).await,
            false => rewrite.finish(&stored),
        };
        built.map(ViewBatch::Rewritten).map_err(|error| ViewError::NotReady(error.to_string()))
    }
}

impl ViewBatch {
    fn or_stored(self, stored: Bytes) -> Bytes {
        match self {
            Self::AsStored => stored,
            Self::Rewritten(bytes) => bytes,
        }
    }
}

fn too_slow() -> ViewError {
    ViewError::NotReady(format!("the view's plugin gave no answer within {} s", VIEW_TIME_MAX.as_secs()))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;
    use millstream_record::{BatchBuilder, EndTransactionMarker, RecordBatchMut};
    use prometheus_client::registry::Registry;
    use uuid::Uuid;

    use super::*;
    use crate::hooks::NoHooks;

    /// Drops all records, and remembers the offsets of the batches that it has received.
    #[derive(Default)]
    struct DropAll(Mutex<Vec<i64>>);

    impl View for DropAll {
        fn version(&self) -> u64 {
            1
        }

        fn map(&self, request: ViewRequest) -> BoxFuture<'static, Result<Viewed, ViewError>> {
            self.0.lock().unwrap().push(RecordBatch::new(&request.batch).unwrap().base_offset());
            std::future::ready(Ok(Viewed::Rewritten(request.rewrite))).boxed()
        }
    }

    /// Without its marker, a reader would take the records after an aborted transaction for aborted, too.
    #[tokio::test]
    async fn a_transaction_keeps_its_marker() {
        let mut records = BatchBuilder::new(1000).base_offset(10).producer(7, 0, 0).transactional(true);
        records.append(1, None, Some(b"value"), []).unwrap();
        let records = Bytes::from(records.finish().unwrap());
        let mut marker = EndTransactionMarker { committed: false, coordinator_epoch: 0 }.to_batch(1, 7, 0);
        RecordBatchMut::new(&mut marker).unwrap().set_base_offset(11);
        let marker = Bytes::from(marker);

        let metrics = Arc::new(BrokerMetrics::new(&mut Registry::default()));
        let (config, hooks) = (BrokerConfig::default(), Arc::new(NoHooks));
        let (tasks, stopping) = (TaskTracker::new(), CancellationToken::new());
        let reader = ViewReader::new(&config, hooks, tasks, &Decompression::default(), &metrics, &stopping);
        let [id, source_id] = [1, 2].map(|id| TopicId(Uuid::from_u128(id)));
        let [name, source] = ["shown", "stored"].map(|name| TopicName::new(name).unwrap());
        let read = ReadView {
            view: &Arc::new(ViewImage { id, name, source_id }),
            source: &source,
            partition: PartitionIndex(0),
            batches: vec![records, marker.clone()],
            bytes_max: 1000,
            min_one_batch: true,
            deadline: Instant::now() + VIEW_TIME_MAX,
        };
        let drop_all = Arc::new(DropAll::default());
        let hook: Arc<dyn View> = drop_all.clone();
        let shown = reader.show_through(&hook, read).await.unwrap().batches;
        assert_eq!((shown.len(), &shown[1]), (2, &marker));
        let mapped = RecordBatch::new(&shown[0]).unwrap();
        assert!(mapped.is_transactional());
        assert_eq!((mapped.base_offset(), mapped.next_offset(), mapped.records_count()), (10, 11, 0));
        assert_eq!(*drop_all.0.lock().unwrap(), [10]);
    }
}
