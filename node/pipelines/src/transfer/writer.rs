//! Writes records to any partitions, in transactions of a few megabytes.

use std::collections::BTreeMap;
use std::sync::Arc;

use millstream_client::{ClientPort, PortConfig};
use millstream_record::{BatchBuilder, Header, NewBody, RecordBody};
use millstream_runtime::stage::{Commit, OutputBatch, StagePort as _, TopicPartition};

use crate::client_ids::{PRINCIPAL, TRANSACTIONAL_ID_PREFIX};
use crate::dependencies::Dependencies;
use crate::error::TransferError;

const CLIENT_ID: &str = "millstream-transfer";
const TRANSACTION_BYTES: usize = 4 << 20;
/// The size at which a batch is closed, unless its topic has a lower limit.
const BATCH_BYTES: usize = 256 << 10;
/// The most that a record adds to a batch beside its body.
const RECORD_HEAD_BYTES: usize = 32;

/// Gathers records into batches.
#[derive(Default)]
pub(crate) struct Batches {
    open: BTreeMap<TopicPartition, BatchBuilder>,
    closed: Vec<OutputBatch>,
    bytes: usize,
}

impl Batches {
    pub(crate) fn add(&mut self, to: &TopicPartition, timestamp: i64, body: RecordBody<'_>) {
        self.add_within(to, timestamp, body, BATCH_BYTES);
    }

    /// A record that is larger than `bytes_max` gets a batch of its own.
    fn add_within(&mut self, to: &TopicPartition, timestamp: i64, body: RecordBody<'_>, bytes_max: usize) {
        let bytes = RECORD_HEAD_BYTES + body.as_bytes().len();
        if self.open.get(to).is_some_and(|batch| batch.size_in_bytes() + bytes > bytes_max) {
            self.closed.extend(self.open.remove_entry(to).map(finish));
        }
        let batch = self.open.entry(to.clone()).or_insert_with(|| BatchBuilder::new(usize::MAX));
        batch.append_body(timestamp, body).expect("the batch has no limit");
        self.bytes += bytes;
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= TRANSACTION_BYTES
    }

    pub(crate) fn take(&mut self) -> Vec<OutputBatch> {
        let Self { open, mut closed, .. } = std::mem::take(self);
        closed.extend(open.into_iter().map(finish));
        closed
    }
}

fn finish((TopicPartition { topic, partition }, batch): (TopicPartition, BatchBuilder)) -> OutputBatch {
    let records = batch.records_count().unsigned_abs();
    OutputBatch { topic, partition, records, bytes: batch.finish().expect("it has a record").into() }
}

pub(crate) struct Writer<'a> {
    node: &'a Dependencies,
    port: ClientPort,
    batches: Batches,
    /// The size at which a batch is closed, by topic.
    limits: BTreeMap<Arc<str>, usize>,
}

impl<'a> Writer<'a> {
    /// Fences the earlier writer of this job, whichever node it is on.
    pub(crate) async fn open(
        node: &'a Dependencies,
        pipeline: &str,
        job: &str,
    ) -> Result<Self, TransferError> {
        let config =
            PortConfig { writes_as: PRINCIPAL.to_owned(), ..PortConfig::new(CLIENT_ID, "", Vec::new()) };
        let id = format!("{TRANSACTIONAL_ID_PREFIX}{pipeline}/{job}");
        let port =
            ClientPort::open_transactional(Arc::clone(&node.connector), config, &id, &node.tasks).await?;
        Ok(Self { node, port, batches: Batches::default(), limits: BTreeMap::new() })
    }

    pub(crate) fn add(&mut self, to: &TopicPartition, timestamp: i64, body: RecordBody<'_>) {
        let limit = self.limits.entry(Arc::clone(&to.topic)).or_insert_with(|| {
            let limit = self.node.topics.config(&to.topic, "max.message.bytes");
            limit.and_then(|limit| limit.parse().ok()).unwrap_or(BATCH_BYTES).min(BATCH_BYTES)
        });
        self.batches.add_within(to, timestamp, body, *limit);
    }

    pub(crate) fn add_new(
        &mut self,
        to: &TopicPartition,
        timestamp: i64,
        key: &[u8],
        value: Option<&[u8]>,
        header: Option<Header<'_>>,
    ) {
        let mut body = Vec::new();
        NewBody::new(Some(key), value, header.into_iter()).write(&mut body);
        self.add(to, timestamp, RecordBody::trusted(&body));
    }

    pub(crate) async fn commit_if_full(&mut self) -> Result<(), TransferError> {
        if self.batches.is_full() { self.commit().await } else { Ok(()) }
    }

    pub(crate) async fn commit(&mut self) -> Result<(), TransferError> {
        let outputs = self.batches.take();
        if outputs.is_empty() {
            return Ok(());
        }
        Ok(self.port.commit(Commit { outputs, ..Commit::default() }).await?)
    }

    pub(crate) async fn finish(mut self) -> Result<(), TransferError> {
        let committed = self.commit().await;
        self.port.close().await;
        committed
    }
}
