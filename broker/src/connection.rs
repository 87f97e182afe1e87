//! One client connection: reads requests, and writes the responses in the order of the requests.
//!
//! ```text
//! login (only with SASL), then:
//! socket -> read_requests: FrameReader, api::begin -> Exchange --bounded queue--> write_responses -> socket
//! ```
//! As in Kafka, a connection's requests are answered in the order in which they came. A Produce starts as soon as it is
//! read, if all unanswered requests before it are Produces too: it is checked and queued for the disk or for its hook.
//! So one commit serves all Produces that a client has in flight. Any other request starts when its turn to be answered
//! comes, so it sees the effects of all requests before it. If a Produce has to wait for its turn, no request is read
//! until it is answered, so that the Produces behind it start as they are read again.

mod file_writes;
mod frame;
mod login;

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use millstream_wire::{ApiKey, Chunk};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use self::file_writes::ResponseWriter;
pub(crate) use self::frame::FrameLimits;
use self::frame::{FrameError, FrameReader};
use self::login::login;
use crate::api::{self, Outcome, Peer, RequestError, in_memory};
use crate::broker::Broker;
use crate::gathered_writes::{Gathered, StallLimits};
use crate::refusals::Refusal;

/// Most requests of one connection that are read and not yet answered.
const PIPELINE_MAX: usize = 512;
/// Response bytes that are gathered before a write to the socket.
const WRITE_GATHER_BYTES: usize = 256 * 1024;
/// After a peer stopped sending, it gets responses for this long: it may have closed one direction only.
const CLOSED_GRACE: Duration = Duration::from_secs(10);

/// A request whose response is not yet written.
struct Exchange {
    outcome: BoxFuture<'static, Outcome>,
    /// True if the request starts only when its turn to be answered comes.
    deferred: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the client could not authenticate: {0}")]
    Login(String),
    #[error("can't write to the peer")]
    Write(#[source] io::Error),
}

impl ConnectionError {
    /// Returns the refusal to log, if the connection ended because of the data that its client sent.
    pub(crate) fn refusal(&self) -> Option<(Refusal, String)> {
        match self {
            Self::Frame(FrameError::Foreign { refusal: Refusal::TlsClient, .. }) => {
                Some((Refusal::TlsClient, String::new()))
            }
            Self::Frame(FrameError::Foreign { refusal, received }) => Some((*refusal, received.clone())),
            Self::Frame(
                error @ (FrameError::Length(_)
                | FrameError::TooLarge { .. }
                | FrameError::TooLargeRequest { .. }),
            ) => Some((Refusal::InvalidRequest, error.to_string())),
            Self::Request(
                error @ (RequestError::Header(_)
                | RequestError::UnknownApi(_)
                | RequestError::UnsupportedVersion { .. }
                | RequestError::Malformed { .. }),
            ) => Some((Refusal::InvalidRequest, error.to_string())),
            Self::Login(reason) | Self::Request(RequestError::Unauthenticated(reason)) => {
                Some((Refusal::Unauthenticated, reason.clone()))
            }
            Self::Frame(_) | Self::Request(_) | Self::Write(_) => None,
        }
    }
}

/// The reason why reading ended without an error.
enum ReadEnd {
    Closed,
    Shutdown,
}

/// Serves one connection until the peer closes it, breaks the protocol, or `shutdown` fires. Requests that were read by
/// then are answered first. For a peer that stopped sending, this takes at most `CLOSED_GRACE`, because the peer may be
/// gone and its request may wait for minutes.
pub(crate) async fn serve(
    reader: impl AsyncRead + Unpin,
    mut writer: impl ResponseWriter,
    mut peer: Peer,
    broker: Arc<Broker>,
    limits: FrameLimits,
    shutdown: CancellationToken,
) -> Result<(), ConnectionError> {
    let mut frames = FrameReader::new(reader, limits, broker.request_budget.share());
    if peer.session.principal().is_none() {
        frames.set_frame_bytes_max(broker.config.sasl_server_max_receive_size.unsigned_abs() as usize);
        let login = login(&mut frames, &mut writer, &mut peer, &broker);
        match shutdown.run_until_cancelled(login).await {
            Some(Ok(true)) => frames.set_frame_bytes_max(limits.frame_bytes_max),
            Some(Ok(false)) | None => return Ok(()),
            Some(Err(error)) => return Err(error),
        }
    }
    frames.set_mute(Arc::clone(&peer.mute));
    peer.takes_files = writer.plain_socket().is_some();
    let (queue, exchanges) = mpsc::channel(PIPELINE_MAX);
    let deferred = AtomicUsize::new(0);
    let none_deferred = Notify::new();
    let mut read = pin!(read_requests(frames, &peer, &broker, queue, &deferred, &none_deferred, &shutdown));
    let budgets = [Some(&broker.response_budget), Some(&broker.view_response_budget)];
    let stall_limits = StallLimits { idle_max: limits.idle_max, budgets };
    let mut write = pin!(write_responses(writer, exchanges, &deferred, &none_deferred, &stall_limits));
    let read = tokio::select! {
        // A broken writer ends the reader at once. Without an error, the writer never ends before the reader.
        written = &mut write => return written,
        read = &mut read => read,
    };
    match read {
        Ok(ReadEnd::Shutdown) => write.await,
        Ok(ReadEnd::Closed) => tokio::time::timeout(CLOSED_GRACE, write).await.unwrap_or(Ok(())),
        Err(error) => {
            // Requests before the error are answered, if the peer still reads.
            let _ = tokio::time::timeout(CLOSED_GRACE, write).await;
            Err(error)
        }
    }
}

async fn read_requests<R: AsyncRead + Unpin>(
    mut frames: FrameReader<R>,
    peer: &Peer,
    broker: &Arc<Broker>,
    queue: mpsc::Sender<Exchange>,
    deferred: &AtomicUsize,
    none_deferred: &Notify,
    shutdown: &CancellationToken,
) -> Result<ReadEnd, ConnectionError> {
    loop {
        let frame = tokio::select! {
            biased;
            () = shutdown.cancelled() => return Ok(ReadEnd::Shutdown),
            () = queue.closed() => return Ok(ReadEnd::Closed),
            frame = frames.next() => match frame? {
                Some(frame) => frame,
                None => return Ok(ReadEnd::Closed),
            },
        };
        let is_produce = frame.starts_with(&(ApiKey::Produce as i16).to_be_bytes());
        if api::is_write(&frame) {
            broker.writes.pass().await;
        }
        // Reserve the place in the queue first: a request that has started must be answered.
        let Ok(place) = queue.reserve().await else { return Ok(ReadEnd::Closed) };
        broker.metrics.bytes_in.inc_by(frame.len() as u64);
        let may_begin = deferred.load(Ordering::Acquire) == 0;
        let mut request = api::begin(broker, peer, frame, may_begin)?;
        request.start().await;
        if request.deferred {
            deferred.fetch_add(1, Ordering::AcqRel);
        }
        place.send(Exchange { outcome: request.outcome, deferred: request.deferred });
        // Each Produce that is read meanwhile would be deferred, too, and take a sync of its own. With a busy producer,
        // that would never end.
        while is_produce && deferred.load(Ordering::Acquire) > 0 {
            if shutdown.run_until_cancelled(none_deferred.notified()).await.is_none() {
                return Ok(ReadEnd::Shutdown);
            }
        }
    }
}

async fn write_responses(
    mut writer: impl ResponseWriter,
    mut exchanges: mpsc::Receiver<Exchange>,
    deferred: &AtomicUsize,
    none_deferred: &Notify,
    stall_limits: &StallLimits<'_>,
) -> Result<(), ConnectionError> {
    let mut gathered = Gathered::default();
    while let Some(mut exchange) = exchanges.recv().await {
        loop {
            // Responses that are ready are written together. They are written before the wait for one that is not.
            let outcome = match exchange.outcome.as_mut().now_or_never() {
                Some(outcome) => outcome,
                None => {
                    gathered.write_to(&mut writer, stall_limits).await.map_err(ConnectionError::Write)?;
                    exchange.outcome.as_mut().await
                }
            };
            if exchange.deferred && deferred.fetch_sub(1, Ordering::AcqRel) == 1 {
                none_deferred.notify_one();
            }
            match outcome {
                Ok(Some(chunks)) if chunks.iter().any(|chunk| matches!(chunk, Chunk::Opaque(_))) => {
                    // The responses before this one.
                    gathered.write_to(&mut writer, stall_limits).await.map_err(ConnectionError::Write)?;
                    let socket = writer.plain_socket().expect("the peer takes files");
                    file_writes::write(socket, chunks, stall_limits).await.map_err(ConnectionError::Write)?;
                }
                Ok(Some(chunks)) => gathered.extend(in_memory(chunks)),
                Ok(None) => {}
                Err(error) => {
                    // Write the responses before the failed request, then close the connection.
                    gathered.write_to(&mut writer, stall_limits).await.map_err(ConnectionError::Write)?;
                    return Err(error.into());
                }
            }
            if gathered.bytes() >= WRITE_GATHER_BYTES {
                break;
            }
            match exchanges.try_recv() {
                Ok(next) => exchange = next,
                Err(_) => break,
            }
        }
        gathered.write_to(&mut writer, stall_limits).await.map_err(ConnectionError::Write)?;
    }
    // The peer may be gone already, so an error doesn't matter.
    let _ = writer.shutdown().await;
    Ok(())
}
