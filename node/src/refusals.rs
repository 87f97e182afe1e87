//! Keeps the reasons of the last batches that ingests have refused. librdkafka drops the reason in a broker's response,
//! so `millstream produce` asks for it.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_broker::hooks::{Ingest, IngestBinding, IngestOutcome, IngestRequest};
use millstream_broker::ids::{Principal, TopicName};
use millstream_codecs::query::Refusal;
use millstream_record::RecordBatch;
use parking_lot::Mutex;

const KEPT_MAX: usize = 256;

/// Clones share the refusals.
#[derive(Clone, Default)]
pub(crate) struct Refusals(Arc<Mutex<VecDeque<(Batch, Refusal)>>>);

struct Batch {
    client: Principal,
    topic: TopicName,
    partition: i32,
    first_timestamp: Option<i64>,
}

impl Refusals {
    /// Returns the same ingest, whose refusals are kept.
    pub(crate) fn watch(&self, binding: IngestBinding) -> IngestBinding {
        let IngestBinding::Active(ingest) = binding else { return binding };
        IngestBinding::Active(Arc::new(WatchedIngest { ingest, refusals: self.clone() }))
    }

    /// A client finds only the refusals of its own batches.
    pub(crate) fn find(
        &self,
        client: &Principal,
        topic: &str,
        partition: i32,
        timestamp: i64,
    ) -> Option<Refusal> {
        let is_meant = |batch: &Batch| {
            batch.client == *client
                && batch.topic.as_str() == topic
                && batch.partition == partition
                && batch.first_timestamp == Some(timestamp)
        };
        self.0.lock().iter().find(|(batch, _)| is_meant(batch)).map(|(_, refusal)| refusal.clone())
    }
}

struct WatchedIngest {
    ingest: Arc<dyn Ingest>,
    refusals: Refusals,
}

impl Ingest for WatchedIngest {
    fn transform(&self, request: IngestRequest) -> BoxFuture<'static, IngestOutcome> {
        let batch = Batch {
            client: request.principal.clone(),
            topic: request.topic.clone(),
            partition: request.partition.0,
            first_timestamp: RecordBatch::new(&request.batch).ok().map(|batch| batch.base_timestamp()),
        };
        let refusals = self.refusals.clone();
        let outcome = self.ingest.transform(request);
        Box::pin(async move {
            let outcome = outcome.await;
            if let IngestOutcome::Refused { message, records } = &outcome {
                let index = records.first().and_then(|record| usize::try_from(record.index).ok());
                let mut kept = refusals.0.lock();
                if kept.len() == KEPT_MAX {
                    kept.pop_front();
                }
                kept.push_back((batch, Refusal { index, reason: message.clone() }));
            }
            outcome
        })
    }
}
