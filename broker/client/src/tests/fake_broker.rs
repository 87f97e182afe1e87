//! A small fake cluster that fails on request. It has one member per group, and topics in memory. Its brokers share
//! all state except for leaders and coordinators. By default, the first broker has all these roles.

mod log;
mod state;
mod transactions;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_wire::{AnyRequest, ApiKey, ErrorCode, Reader, decode_request_header};
use tokio::sync::Notify;

use self::state::State;
use crate::transport::{Connector, Target, Transport, TransportError};

const LENGTH_PREFIX_BYTES: usize = 4;

/// The fault of one request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// The broker does nothing, and returns this error.
    Code(ErrorCode),
    /// The broker handles the request, but its answer is lost.
    AnswerLost,
    /// The broker answers after this time.
    Slow(Duration),
}

/// The way in which a broker is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gone {
    /// Connections to it break.
    Unreachable,
    /// It accepts requests and never answers.
    Silent,
}

/// The cluster, or a connection to one of its brokers.
#[derive(Clone, Default)]
pub(super) struct FakeBroker {
    state: Arc<Mutex<State>>,
    appended: Arc<Notify>,
    /// For a connection: the principal of the client, and the id of the broker.
    principal: String,
    id: i32,
}

impl FakeBroker {
    pub(super) fn with_topics(topics: &[(&str, usize)]) -> Self {
        let broker = Self::default();
        for (topic, partitions) in topics {
            broker.grow(topic, *partitions);
        }
        broker
    }

    pub(super) fn grow(&self, topic: &str, partitions: usize) {
        self.state().grow(topic, partitions);
    }

    /// Deletes a topic, and the offsets that groups have committed for it.
    pub(super) fn delete(&self, topic: &str) {
        self.state().delete(topic);
        self.appended.notify_waiters();
    }

    /// Configures all topics.
    pub(super) fn configure(&self, key: &'static str, value: &'static str) {
        self.state().configs.insert(key, value);
    }

    /// Makes the next request of this API fail. Several faults apply to consecutive requests.
    pub(super) fn fail(&self, key: ApiKey, fault: Fault) {
        self.state().faults.push_back((key, fault));
    }

    pub(super) fn append(&self, topic: &str, partition: usize, batch: &Bytes) {
        self.state().log(topic, partition).append(batch);
        self.appended.notify_waiters();
    }

    /// Makes this broker the leader of a partition. A negative id stands for no leader.
    pub(super) fn lead(&self, topic: &str, partition: i32, id: i32) {
        self.state().leaders.insert((topic.to_owned(), partition), id);
        self.appended.notify_waiters();
    }

    /// Makes this broker the coordinator of all groups.
    pub(super) fn coordinate(&self, id: i32) {
        self.state().coordinator = id;
    }

    pub(super) fn take_down(&self, id: i32, how: Gone) {
        self.state().gone.insert(id, how);
        self.appended.notify_waiters();
    }

    pub(super) fn bring_back(&self, id: i32) {
        self.state().gone.remove(&id);
    }

    /// Gives a broker an older release, which does not know transactions.
    pub(super) fn downgrade(&self, id: i32) {
        self.state().outdated.insert(id);
    }

    pub(super) fn upgrade(&self, id: i32) {
        self.state().outdated.remove(&id);
    }

    /// Makes the cluster an external Apache Kafka 3: offsets name their topics, and producers add partitions to their
    /// transactions.
    pub(super) fn become_kafka_3(&self) {
        self.state().is_kafka_3 = true;
    }

    /// Deletes all records, so that the log is empty and begins at this offset.
    pub(super) fn truncate(&self, topic: &str, partition: usize, offset: i64) {
        let mut state = self.state();
        let log = state.log(topic, partition);
        (log.start, log.end) = (offset, offset);
        log.batches.clear();
    }

    pub(super) fn batches(&self, topic: &str, partition: usize) -> Vec<Bytes> {
        self.state().log(topic, partition).batches.clone()
    }

    /// Returns the number of records of each batch that readers of committed records see.
    pub(super) fn committed_records(&self, topic: &str, partition: usize) -> Vec<i32> {
        self.state().log(topic, partition).committed_records()
    }

    /// Returns true if a transaction holds up the readers of a partition.
    pub(super) fn has_open_transaction(&self, topic: &str, partition: usize) -> bool {
        let mut state = self.state();
        let log = state.log(topic, partition);
        log.last_stable_offset() < log.end
    }

    pub(super) fn committed(&self, topic: &str, partition: i32) -> Option<i64> {
        self.state().committed.get(&(topic.to_owned(), partition)).copied()
    }

    /// Returns the requests of an API so far, as short texts.
    pub(super) fn requests(&self, key: ApiKey) -> Vec<String> {
        let state = self.state();
        let name = format!("{key} ");
        state.requests.iter().filter_map(|request| request.strip_prefix(&name).map(str::to_owned)).collect()
    }

    /// Returns the principals that have sent requests of an API.
    pub(super) fn principals(&self, key: ApiKey) -> Vec<String> {
        let state = self.state();
        let of_key = state.principals.iter().filter(|(asked, _)| *asked == key.to_string());
        of_key.map(|(_, principal)| principal.clone()).collect()
    }

    /// Returns the brokers that have answered requests of an API.
    pub(super) fn servers(&self, key: ApiKey) -> Vec<i32> {
        let state = self.state();
        state.servers.iter().filter(|(asked, _)| *asked == key.to_string()).map(|(_, id)| *id).collect()
    }

    /// Returns only if the broker is available.
    async fn reach(&self) -> Result<(), TransportError> {
        let gone = self.state().gone.get(&self.id).copied();
        match gone {
            None => Ok(()),
            Some(Gone::Unreachable) => Err(TransportError::Unreachable("connection refused".into())),
            Some(Gone::Silent) => std::future::pending().await,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    async fn answer(&self, request: Bytes) -> Result<Bytes, TransportError> {
        self.reach().await?;
        let mut reader = Reader::new(&request);
        let (key, header) = decode_request_header(&mut reader).unwrap();
        let version = header.request_api_version;
        let body = AnyRequest::decode(&mut reader, key, version).unwrap();
        self.state().principals.insert((key.to_string(), self.principal.clone()));
        let is_implicit = matches!((key, version), (ApiKey::Produce, 12..) | (ApiKey::EndTxn, 5..));
        assert!(!(is_implicit && self.is_external()), "{key} {version} belongs to the other protocol");
        let fault = self.state().next_fault(key);
        if let Some(Fault::Slow(by)) = fault {
            tokio::time::sleep(by).await;
        }
        if let AnyRequest::Fetch(fetch) = &body {
            let arrival = self.appended.notified();
            let waits = !self.state().has_news(self.id, fetch) && !matches!(fault, Some(Fault::Code(_)));
            if waits {
                let max = Duration::from_millis(u64::try_from(fetch.max_wait_ms).unwrap());
                let _ = tokio::time::timeout(max, arrival).await;
            }
        }
        let code = if let Some(Fault::Code(code)) = fault { code } else { ErrorCode::NONE };
        self.reach().await?;
        self.state().servers.insert((key.to_string(), self.id));
        let response = self.state().respond(self.id, body, code);
        if matches!(fault, Some(Fault::AnswerLost)) {
            return Err(TransportError::Unreachable("the connection was lost".into()));
        }
        let frame = response.encode_frame(version, header.correlation_id).unwrap();
        Ok(frame.into_bytes().slice(LENGTH_PREFIX_BYTES..))
    }
}

impl Transport for FakeBroker {
    fn call(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<Bytes>, TransportError>> {
        Box::pin(async move {
            let answer = self.answer(request).await?;
            // Answers in chunks, as a broker in the same process may do.
            Ok(vec![answer.slice(..answer.len() / 2), answer.slice(answer.len() / 2..)])
        })
    }
}

impl Connector for FakeBroker {
    fn connect(&self, to: Target, _: &str, principal: &str) -> Box<dyn Transport> {
        let id = if let Target::Broker(id) = to { id } else { 0 };
        Box::new(Self { principal: principal.to_owned(), id, ..self.clone() })
    }

    fn is_external(&self) -> bool {
        self.state().is_kafka_3
    }
}
