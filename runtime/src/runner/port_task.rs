//! The task that owns a runner's port, on the node's runtime. It executes the session's requests, one at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::session::Session;
use super::thread;
use crate::stage::{
    AnyFactory, AnyPort, Commit, CommittedOffset, FetchedPartition, Polled, PortError, PortRequest, SeekTo,
    StageFailure, StageShared, StageState, TopicInfo, TopicPartition,
};
use crate::state::{PartitionState, StageStates};

/// The longest wait for a port to close.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(5);
/// A session sends one request and waits for its answer.
const REQUESTS_MAX: usize = 1;

pub(super) type Answer<T> = Result<T, PortError>;
pub(super) type Reply<T> = oneshot::Sender<Answer<T>>;

/// A request of a session. Its answer is dropped if the session has stopped waiting.
pub(super) enum Request {
    /// Reads these topics as a new member of the group.
    Subscribe {
        topics: Vec<Arc<str>>,
        reply: Reply<()>,
    },
    Poll {
        max_wait: Duration,
        /// False waits only for a revocation.
        wants_records: bool,
        reply: Reply<Polled>,
    },
    /// Opens the state of a partition. That needs connections, which must outlive the plugin's thread.
    OpenState {
        number: i32,
        positions: BTreeMap<Arc<str>, i64>,
        /// None if the partitions are revoked first.
        reply: Reply<Option<Arc<PartitionState>>>,
    },
    /// Closes all states that this task has opened.
    CloseStates {
        reply: Reply<()>,
    },
    Seek {
        partition: TopicPartition,
        to: SeekTo,
        reply: Reply<()>,
    },
    Committed {
        partitions: Vec<TopicPartition>,
        reply: Reply<Vec<Option<i64>>>,
    },
    LastCommits {
        partitions: Vec<TopicPartition>,
        reply: Reply<Vec<Option<CommittedOffset>>>,
    },
    Commit {
        commit: Commit,
        reply: Reply<()>,
    },
    Describe {
        topics: Vec<Arc<str>>,
        reply: Reply<Vec<Option<TopicInfo>>>,
    },
    LastValue {
        partition: TopicPartition,
        key: Arc<str>,
        reply: Reply<Option<Bytes>>,
    },
}

/// Runs one task of a source or sink until it is stopped, its work is done, or it fails. `stop` is cancelled for the
/// other tasks as well, if this one fails.
pub(crate) async fn run_runner(
    shared: Arc<StageShared>,
    factory: AnyFactory,
    task: u32,
    stop: CancellationToken,
) {
    let (requests, mut receiver) = mpsc::channel(REQUESTS_MAX);
    let session = Session::new(Arc::clone(&shared), task, requests);
    let thread = match thread::start(Arc::clone(&shared), session, task, stop.clone()) {
        Ok(thread) => thread,
        Err(error) => {
            shared.set_state(StageState::Failed(StageFailure::without_batch("worker", &error)));
            return stop.cancel();
        }
    };
    let mut port_task = PortTask {
        factory: shared.ordered_ports(factory),
        stop: stop.clone(),
        request: shared.port_request(task),
        port: None,
        undelivered: None,
        states: shared.states.clone(),
        open_states: Vec::new(),
    };
    while let Some(request) = receiver.recv().await {
        port_task.answer(request).await;
    }
    port_task.close().await;
    // The thread drops its sender of requests last, and the loop ends only then, so this join does not block.
    if thread.join().is_err() {
        let reason = "the thread panicked";
        shared.set_state(StageState::Failed(StageFailure::without_batch("worker", &reason)));
    }
    if shared.is_failed() {
        stop.cancel();
    }
}

struct PortTask {
    factory: AnyFactory,
    stop: CancellationToken,
    request: PortRequest,
    /// None until a request needs it. It is closed when a poll fails, and when the subscription changes.
    port: Option<AnyPort>,
    /// The result of a poll whose session had stopped waiting. The next poll returns it, because it may assign
    /// partitions.
    undelivered: Option<Result<Polled, PortError>>,
    states: Option<Arc<StageStates>>,
    open_states: Vec<i32>,
}

impl PortTask {
    async fn answer(&mut self, request: Request) {
        match request {
            Request::Subscribe { topics, reply } => {
                self.request.from = topics;
                self.undelivered = None;
                self.close().await;
                let _ = reply.send(Ok(()));
            }
            Request::Poll { max_wait, wants_records, reply } => {
                self.poll(max_wait, wants_records, reply).await
            }
            Request::OpenState { number, positions, reply } => {
                unless_given_up(reply, Ok(Box::pin(self.open_state(number, positions)))).await;
            }
            Request::CloseStates { reply } => {
                if let Some(states) = &self.states {
                    states.close(std::mem::take(&mut self.open_states)).await;
                }
                let _ = reply.send(Ok(()));
            }
            Request::Seek { partition, to, reply } => {
                if let Some(Ok(polled)) = &mut self.undelivered {
                    let is_of = |found: &FetchedPartition| {
                        (&found.topic, found.partition) == (&partition.topic, partition.partition)
                    };
                    polled.fetched.retain(|found| !is_of(found));
                }
                let _ = reply.send(self.port().await.map(|port| port.seek(&partition, to)));
            }
            Request::Committed { partitions, reply } => {
                let _ = reply.send(async { self.port().await?.committed(&partitions).await }.await);
            }
            Request::LastCommits { partitions, reply } => {
                let _ = reply.send(async { self.port().await?.last_commits(&partitions).await }.await);
            }
            Request::Commit { commit, mut reply } => {
                let stop = self.stop.clone();
                let committed = match self.port().await {
                    Ok(port) => tokio::select! {
                        committed = port.commit(commit) => committed,
                        // The session has stopped waiting, and sends nothing after this commit.
                        () = async { reply.closed().await; stop.cancelled().await } => return,
                    },
                    Err(error) => Err(error),
                };
                let _ = reply.send(committed);
            }
            Request::Describe { topics, reply } => {
                unless_given_up(reply, self.port().await.map(|port| port.describe_topics(&topics))).await;
            }
            Request::LastValue { partition, key, reply } => {
                let asked = self.port().await.map(|port| port.last_value(&partition, key.as_bytes()));
                unless_given_up(reply, asked).await;
            }
        }
    }

    async fn open_state(
        &mut self,
        number: i32,
        positions: BTreeMap<Arc<str>, i64>,
    ) -> Answer<Option<Arc<PartitionState>>> {
        let states = Arc::clone(self.states.as_ref().expect("the session has seen them"));
        if self.undelivered.as_ref().is_some_and(|of| !of.as_ref().is_ok_and(|of| of.revoked.is_empty())) {
            return Ok(None);
        }
        let port = self.port().await?;
        // A restore may take longer than the group waits, and the next owner may have the state already.
        tokio::select! {
            opened = states.open(number, positions) => opened?,
            revoked = port.poll_revoked() => {
                self.undelivered = Some(Ok(Polled { revoked, ..Polled::default() }));
                return Ok(None);
            }
        }
        self.open_states.push(number);
        Ok(Some(states.of(number).expect("only this task closes it")))
    }

    async fn poll(&mut self, max_wait: Duration, wants_records: bool, mut reply: Reply<Polled>) {
        if let Some(undelivered) = self.undelivered.take() {
            self.undelivered = reply.send(undelivered).err();
            return;
        }
        let polled = match self.port().await {
            Ok(port) => tokio::select! {
                biased;
                polled = port.poll(max_wait), if wants_records => polled,
                revoked = tokio::time::timeout(max_wait, port.poll_revoked()), if !wants_records => {
                    Ok(Polled { revoked: revoked.unwrap_or_default(), ..Polled::default() })
                }
                // A session that is told to stop sends a commit next.
                () = reply.closed() => return,
            },
            Err(error) => Err(error),
        };
        // After an error the next request opens a port with a new member.
        if polled.is_err() {
            self.close().await;
        }
        self.undelivered = reply.send(polled).err();
    }

    async fn port(&mut self) -> Result<&AnyPort, PortError> {
        let port = match self.port.take() {
            Some(port) => port,
            None => {
                // This may take a while, and a stop does not wait for it.
                let opened = self.stop.run_until_cancelled(self.factory.open(self.request.clone())).await;
                opened.ok_or_else(|| PortError::Unavailable("the node is stopping".to_owned()))??
            }
        };
        Ok(self.port.insert(port))
    }

    async fn close(&mut self) {
        if let Some(port) = self.port.take() {
            let _ = tokio::time::timeout(CLOSE_WAIT_MAX, port.close()).await;
        }
    }
}

/// Sends the answer of a port, unless the session stops waiting before.
async fn unless_given_up<T>(mut reply: Reply<T>, asked: Answer<BoxFuture<'_, Answer<T>>>) {
    tokio::select! {
        answer = async { asked?.await } => drop(reply.send(answer)),
        () = reply.closed() => {}
    }
}
