//! Follows the topic of the documents, and writes to it. `document_log` has the rules.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_client::retry;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::document_log::DocumentLog;
use super::state::{State, States};
use super::{KafkaBackend, RETRY_TIME_MAX, RETRY_WAIT, needs, text_of};
use crate::backend::{ClusterState as _, DocumentError, Documents, Snapshot, Watch};
use crate::stored::checkpoints::{CHECKPOINT, Checkpoint};
use crate::stored::document::{PIPELINE, PipelineDocument};
use crate::stored::rebuilds::{REBUILD, Rebuild};

impl KafkaBackend {
    /// Reads the documents, as long as the worker runs.
    pub(super) async fn follow_documents(self: Arc<Self>) {
        let (mut reader, start_end) = loop {
            match tokio::try_join!(self.documents.reader(None), self.documents.end()) {
                Ok(opened) => break opened,
                Err(_) => sleep(RETRY_WAIT).await,
            }
        };
        let mut log = DocumentLog::default();
        loop {
            match reader.read().await {
                Ok(records) => records.into_iter().for_each(|record| log.read(record)),
                Err(error) if error.is_retriable() => {
                    sleep(RETRY_WAIT).await;
                    continue;
                }
                Err(error) => {
                    let why = format!("can't read topic {}: {}", self.documents.topic(), text_of(error));
                    self.failure.get_or_init(|| why);
                    return;
                }
            }
            log.end = reader.position();
            if log.end < start_end {
                continue;
            }
            // A snapshot with a document has the topics that were created before it.
            let specs = log.documents(PIPELINE).filter_map(|(_, of)| PipelineDocument::spec_in(of.bytes));
            let named: Vec<String> = specs.flat_map(|spec| needs::topics_of(&spec)).collect();
            self.followed.lock().extend(named);
            self.followed.lock().extend(Self::saved_topics(&log));
            while self.describe_followed().await.is_err() {
                sleep(RETRY_WAIT).await;
            }
            self.state.send_modify(|state| Arc::make_mut(state).log = Arc::new(log.clone()));
        }
    }

    /// Returns the topics of checkpoints and builds.
    fn saved_topics(log: &DocumentLog) -> Vec<String> {
        let checkpoints =
            log.documents(CHECKPOINT).filter_map(|(_, of)| serde_json::from_slice(of.bytes).ok());
        let mut topics: Vec<String> = checkpoints.map(|checkpoint: Checkpoint| checkpoint.archive).collect();
        for (_, document) in log.documents(REBUILD) {
            let Ok(Rebuild { layout, next, .. }) = serde_json::from_slice(document.bytes) else { continue };
            topics.extend(layout.hidden_topics().map(|(hidden, _)| hidden.clone()));
            topics.extend(next.and_then(|next| next.spec().ok()).iter().flat_map(needs::topics_of));
        }
        topics
    }

    /// Returns a state with all documents that were written before this call.
    pub(super) async fn catch_up(&self) -> Result<Arc<State>, DocumentError> {
        let end = retry(RETRY_TIME_MAX, || self.documents.end()).await;
        self.read_to(end.map_err(|error| DocumentError::Unavailable(text_of(error)))?).await
    }

    async fn read_to(&self, end: i64) -> Result<Arc<State>, DocumentError> {
        let mut states = self.state.subscribe();
        match timeout(RETRY_TIME_MAX, states.wait_for(|state| state.log.end >= end)).await {
            Ok(Ok(state)) => Ok(Arc::clone(&state)),
            _ => Err(DocumentError::Unavailable(format!("topic {} can't be read", self.documents.topic()))),
        }
    }

    /// Writes or deletes a document, if `check` accepts the documents that come right before it.
    async fn write(
        &self,
        kind: &str,
        name: &str,
        bytes: Option<&[u8]>,
        check: &(dyn Fn(&State) -> Result<(), DocumentError> + Sync),
    ) -> Result<u64, DocumentError> {
        let _writing = self.writing.lock().await;
        let (topic, give_up_at) = (self.documents.topic(), Instant::now() + RETRY_TIME_MAX);
        let mut keys = Vec::new();
        loop {
            let state = self.catch_up().await?;
            // An attempt whose answer was lost may have won.
            if let Some(version) = state.log.version_of(kind, name, &keys) {
                return Ok(version);
            }
            check(&state)?;
            let key = Uuid::new_v4();
            keys.push(key.to_string());
            let records = state.log.write(key.to_string(), kind, name, bytes);
            let why = match self.documents.append(&records, self.clock.wall_ms()).await {
                Ok(offset) if offset == state.log.end => {
                    let end = offset + records.len() as i64;
                    self.read_to(end).await?;
                    return Ok(end.unsigned_abs());
                }
                Ok(_) => format!("other workers keep writing to topic {topic}"),
                Err(error) if error.is_retriable() => text_of(error),
                Err(error) => {
                    let (size, why) = (bytes.map_or(0, <[u8]>::len), text_of(error));
                    return Err(DocumentError::Refused(format!("topic {topic} refuses {size} bytes: {why}")));
                }
            };
            if Instant::now() >= give_up_at {
                return Err(DocumentError::Unavailable(why));
            }
            // A random wait, so that two writers don't void each other's records again.
            sleep(Duration::from_millis(key.as_bytes()[0].into())).await;
        }
    }
}

/// Returns a conflict unless the document has the `expected` version. A missing document has version 0.
fn require_version(
    state: &State,
    kind: &str,
    name: &str,
    expected: Option<u64>,
) -> Result<(), DocumentError> {
    let found = state.version(kind, name);
    match expected.filter(|expected| *expected != found) {
        Some(expected) => {
            Err(DocumentError::Conflict(format!("{kind} {name} has version {found}, not {expected}")))
        }
        None => Ok(()),
    }
}

impl Documents for KafkaBackend {
    fn snapshot(&self) -> Snapshot {
        self.state()
    }

    fn watch(&self) -> Box<dyn Watch> {
        Box::new(States(self.state.subscribe()))
    }

    fn put<'a>(
        &'a self,
        kind: &'a str,
        name: &'a str,
        bytes: Vec<u8>,
        replaces: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, DocumentError>> {
        Box::pin(async move {
            let check = |state: &State| require_version(state, kind, name, replaces);
            self.write(kind, name, Some(&bytes), &check).await
        })
    }

    fn put_compared<'a>(
        &'a self,
        kind: &'a str,
        name: &'a str,
        bytes: Vec<u8>,
        replaces: u64,
        newest: u64,
    ) -> BoxFuture<'a, Result<u64, DocumentError>> {
        Box::pin(async move {
            let check = |state: &State| match state.newest_document(kind) > newest {
                true => Err(DocumentError::Conflict(format!("another {kind} has changed meanwhile"))),
                false => require_version(state, kind, name, Some(replaces)),
            };
            self.write(kind, name, Some(&bytes), &check).await
        })
    }

    fn delete<'a>(
        &'a self,
        kind: &'a str,
        name: &'a str,
        version: Option<u64>,
    ) -> BoxFuture<'a, Result<(), DocumentError>> {
        Box::pin(async move {
            let check = |state: &State| match state.document(kind, name) {
                None => Err(DocumentError::Missing(format!("there is no {kind} {name}"))),
                Some(_) => require_version(state, kind, name, version),
            };
            self.write(kind, name, None, &check).await.map(drop)
        })
    }
}
