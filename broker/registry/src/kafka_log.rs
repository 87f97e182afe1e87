//! The topic `_schemas` as the registry's log.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_client::{ClientError, Cluster, Connector, TIMESTAMP_LATEST, TopicClient, with_causes};
use millstream_record::{BatchBuilder, Compression, RecordBatch, RecordIter};
use millstream_wire::ErrorCode;
use parking_lot::Mutex;

use crate::log::{Fetched, Log, LogEnd, LogError};
use crate::record::Record;

pub const TOPIC: &str = "_schemas";
/// Millstream's brokers append a batch with this leader epoch only at its own base offset.
pub const CONDITIONAL_EPOCH: i32 = -27;

const CLIENT_ID: &str = "millstream-registry";
const FETCH_BYTES_MAX: i32 = 1 << 20;
/// The size limit of an uncompressed batch.
const BATCH_BYTES_MAX: usize = 64 << 20;
/// After this time, a request goes to the broker that leads the topic by then.
const CALL_TIME_MAX: Duration = Duration::from_secs(5);

/// The broker whose cluster has the topic.
pub trait TopicOwner: Send + Sync {
    /// Returns when the broker knows the topic, if it exists.
    fn find(&self) -> BoxFuture<'_, Result<(), LogError>>;

    /// Returns when no retention can delete the topic's records. This is called only for a topic that has schemas or
    /// gets a change: any other one may be a user's own. `subjects` are those of the versions that are read or written.
    fn keep_records(&self, subjects: Vec<String>) -> BoxFuture<'_, Result<(), LogError>>;

    /// Returns when the topic exists, and all brokers support conditional appends.
    fn prepare_append(&self) -> BoxFuture<'_, Result<(), LogError>>;

    fn now_ms(&self) -> i64;
}

pub struct KafkaLog {
    connector: Arc<dyn Connector>,
    principal: String,
    owner: Option<Box<dyn TopicOwner>>,
    /// Replaced after each failure, together with its connections and the leader that it knows.
    cluster: Mutex<Option<Arc<Cluster>>>,
}

impl KafkaLog {
    /// Connects with the first request. Without an owner, the log can only be read, and may be in any Kafka cluster.
    pub fn new(connector: Arc<dyn Connector>, principal: &str, owner: Option<Box<dyn TopicOwner>>) -> Self {
        Self { connector, principal: principal.to_owned(), owner, cluster: Mutex::default() }
    }

    async fn open(&self) -> Result<Option<TopicClient>, LogError> {
        let connect = || Arc::new(Cluster::new(Arc::clone(&self.connector), CLIENT_ID, &self.principal));
        let cluster = Arc::clone(self.cluster.lock().get_or_insert_with(connect));
        let topic = match TopicClient::open(cluster, TOPIC).await {
            // Brokers say this even if there is no such topic, and a worker without schemas needs no permission on it.
            Err(ClientError::Topic { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. })
                if self.owner.is_none() =>
            {
                None
            }
            opened => opened?,
        };
        match topic {
            Some(topic) if topic.partitions() > 1 => Err(LogError::Refused(format!(
                "it has {} partitions, and must have one: delete it, or copy its records to one partition",
                topic.partitions()
            ))),
            topic => Ok(topic),
        }
    }

    async fn open_existing(&self) -> Result<TopicClient, LogError> {
        self.open().await?.ok_or_else(|| LogError::Unavailable("it does not exist".to_owned()))
    }

    fn limited<'a, T>(
        &'a self,
        call: impl Future<Output = Result<T, LogError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, LogError>> {
        Box::pin(async move {
            let late = |_| Err(LogError::Unavailable("its leader does not answer".to_owned()));
            let result = tokio::time::timeout(CALL_TIME_MAX, call).await.unwrap_or_else(late);
            if matches!(result, Err(LogError::Unavailable(_))) {
                *self.cluster.lock() = None;
            }
            result
        })
    }
}

impl Log for KafkaLog {
    fn end(&self) -> BoxFuture<'_, Result<LogEnd, LogError>> {
        self.limited(async {
            if let Some(owner) = &self.owner {
                owner.find().await?;
            }
            let Some(topic) = self.open().await? else { return Ok(LogEnd::default()) };
            let offset = topic.offsets(&[0], TIMESTAMP_LATEST).await?[&0];
            Ok(LogEnd { log_id: topic.id().as_u128(), offset })
        })
    }

    fn read(&self, from: i64) -> BoxFuture<'_, Result<Fetched, LogError>> {
        self.limited(async move {
            let (batches, next) = self.open_existing().await?.fetch(0, from, FETCH_BYTES_MAX).await?;
            let records = records_of(&batches, from).map_err(|error| LogError::Refused(error.to_string()))?;
            if let Some(owner) = &self.owner
                && let subjects = Vec::from_iter(records.iter().filter_map(|(_, record)| record.subject()))
                && !subjects.is_empty()
            {
                owner.keep_records(subjects).await?;
            }
            Ok((records, next))
        })
    }

    fn append<'a>(&'a self, at: i64, records: &'a [Record]) -> BoxFuture<'a, Result<(), LogError>> {
        self.limited(async move {
            let read_only = || LogError::Refused("only the brokers of its cluster change it".to_owned());
            let owner = self.owner.as_ref().ok_or_else(read_only)?;
            owner.prepare_append().await?;
            let batch = batch_of(at, records, owner.now_ms()).ok_or(LogError::TooLarge)?;
            let topic = self.open_existing().await?;
            owner.keep_records(records.iter().filter_map(Record::subject).collect()).await?;
            let Err(failure) = topic.append(0, batch.into()).await else {
                return Ok(());
            };
            Err(match failure.error.code() {
                Some(ErrorCode::OFFSET_OUT_OF_RANGE) => LogError::OtherEnd,
                Some(ErrorCode::MESSAGE_TOO_LARGE) => LogError::TooLarge,
                _ if failure.may_be_written => LogError::Unavailable(with_causes(&failure.error)),
                _ => failure.error.into(),
            })
        })
    }
}

impl From<ClientError> for LogError {
    fn from(error: ClientError) -> Self {
        // A new leader may not have the offset yet, or the topic was created again.
        match error.is_retriable() || error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) {
            true => Self::Unavailable(with_causes(&error)),
            false => Self::Refused(with_causes(&error)),
        }
    }
}

fn batch_of(at: i64, records: &[Record], now_ms: i64) -> Option<Vec<u8>> {
    let batch = BatchBuilder::new(BATCH_BYTES_MAX).base_offset(at).partition_leader_epoch(CONDITIONAL_EPOCH);
    // Only the tombstones of a subject with thousands of versions need compression to fit into a batch.
    let mut batch = batch.compression(if records.len() > 100 { Compression::Lz4 } else { Compression::None });
    for Record { key, value } in records {
        batch.append(now_ms, Some(key), value.as_deref(), []).ok()?;
    }
    batch.finish().ok()
}

fn records_of(batches: &[u8], from: i64) -> Result<Vec<(i64, Record)>, Box<dyn std::error::Error>> {
    let mut records = Vec::new();
    for batch in RecordBatch::batches(batches) {
        let batch = batch?;
        if batch.is_control() {
            continue;
        }
        for record in RecordIter::new(&batch.uncompressed_records(BATCH_BYTES_MAX)?) {
            let record = record?;
            let offset = batch.offset_of(&record);
            if offset >= from {
                let (key, value) =
                    (record.key.unwrap_or_default().to_vec(), record.value.map(<[u8]>::to_vec));
                records.push((offset, Record { key, value }));
            }
        }
    }
    Ok(records)
}
