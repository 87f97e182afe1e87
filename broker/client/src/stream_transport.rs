//! A transport over a byte stream. Kafka's frames begin with their length, and are answered in the order in which
//! they were sent.
//!
//! A task owns the stream, so that a cancelled call leaves neither half a request nor half an answer in it. The task
//! ends with the stream or with the transport. The next call starts another task.
//!
//! A broker closes a connection whose login has expired. So before that, the task waits for the pending answers and
//! continues on a new stream. Callers don't notice it.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::transport::{Transport, TransportError};

/// The limit for requests in the queue. Further calls wait.
const QUEUED_MAX: usize = 8;
/// The limit for requests that are written and not answered.
const UNANSWERED_MAX: usize = 32;
/// The longest answer that is accepted.
const FRAME_BYTES_MAX: usize = 128 << 20;
/// The smallest step in which the buffer of an answer grows. It grows as the bytes arrive, because the declared
/// length may be wrong.
const READ_STEP_BYTES: usize = 64 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// An answer, or the error that has ended the stream. All pending calls share this error.
type Answer = Result<Bytes, Arc<io::Error>>;
type Open<S> = Arc<dyn Fn() -> BoxFuture<'static, io::Result<Opened<S>>> + Send + Sync>;

/// A stream that is ready for requests.
pub(crate) struct Opened<S> {
    pub(crate) stream: S,
    /// From this time on, requests need a new stream.
    pub(crate) renew_at: Option<Instant>,
}

struct Call {
    request: Bytes,
    answer: oneshot::Sender<Answer>,
}

pub struct StreamTransport<S> {
    open: Open<S>,
    open_timeout: Duration,
    tasks: TaskTracker,
    /// Cancels the task, whatever it waits for.
    closed: DropGuard,
    /// The queue of the task that owns the stream, if there is one. Locked in the order in which calls are first
    /// polled.
    calls: Mutex<Option<mpsc::Sender<Call>>>,
}

impl<S: AsyncRead + AsyncWrite + Send + 'static> StreamTransport<S> {
    pub fn new(
        open: impl Fn() -> BoxFuture<'static, io::Result<S>> + Send + Sync + 'static,
        tasks: TaskTracker,
    ) -> Self {
        Self::renewing(move || open().map_ok(|stream| Opened { stream, renew_at: None }).boxed(), tasks)
    }

    /// Returns a transport whose streams may be valid for a limited time.
    pub(crate) fn renewing(
        open: impl Fn() -> BoxFuture<'static, io::Result<Opened<S>>> + Send + Sync + 'static,
        tasks: TaskTracker,
    ) -> Self {
        Self {
            open: Arc::new(open),
            open_timeout: CONNECT_TIMEOUT,
            tasks,
            calls: Mutex::new(None),
            closed: CancellationToken::new().drop_guard(),
        }
    }

    /// Allows more time to open the stream, for several addresses or a login.
    pub(crate) fn with_extra_open_time(mut self, extra: Duration) -> Self {
        self.open_timeout = self.open_timeout.saturating_add(extra);
        self
    }

    /// Starts a task, which opens the stream. Until it is open, calls wait in the queue in their order.
    fn begin(&self) -> mpsc::Sender<Call> {
        let (sender, calls) = mpsc::channel(QUEUED_MAX);
        let task = serve(Arc::clone(&self.open), self.open_timeout, calls);
        self.tasks.spawn(self.closed.token().clone().run_until_cancelled_owned(task));
        sender
    }
}

impl<S: AsyncRead + AsyncWrite + Send + 'static> Transport for StreamTransport<S> {
    fn call(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<Bytes>, TransportError>> {
        Box::pin(async move {
            let (answer, answered) = oneshot::channel();
            let mut calls = self.calls.lock().await;
            let open = match calls.take().filter(|calls| !calls.is_closed()) {
                Some(open) => open,
                None => self.begin(),
            };
            // Sent under the lock, so that calls keep their order. An error shows in the answer.
            let _ = calls.insert(open).send(Call { request, answer }).await;
            drop(calls);
            match answered.await {
                Ok(Ok(frame)) => Ok(vec![frame]),
                Ok(Err(error)) => Err(TransportError::Unreachable(Box::new(error))),
                Err(_) => Err(TransportError::Unreachable("the connection was closed".into())),
            }
        })
    }
}

/// Opens the stream and serves calls, until the stream or the transport ends.
async fn serve<S: AsyncRead + AsyncWrite>(
    open: Open<S>,
    open_timeout: Duration,
    mut calls: mpsc::Receiver<Call>,
) {
    let mut unanswered = VecDeque::new();
    let mut postponed = None;
    let error = loop {
        let ended = match tokio::time::timeout(open_timeout, open()).await {
            Ok(Ok(opened)) => exchange(opened, &mut postponed, &mut calls, &mut unanswered).await,
            Ok(Err(error)) => Err(error),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the broker does not answer")),
        };
        match ended {
            Ok(()) if postponed.is_some() => {}
            Ok(()) => return,
            Err(error) => break Arc::new(error),
        }
    };
    calls.close();
    unanswered.extend(postponed.map(|call| call.answer));
    while let Ok(call) = calls.try_recv() {
        unanswered.push_back(call.answer);
    }
    for answer in unanswered {
        // This fails if the caller has given up.
        let _ = answer.send(Err(Arc::clone(&error)));
    }
}

/// Writes requests and reads answers. Ends without an error when the transport is dropped, or when the stream has to be
/// renewed. `postponed` is the first call of the next stream.
async fn exchange<S: AsyncRead + AsyncWrite>(
    Opened { stream, renew_at }: Opened<S>,
    postponed: &mut Option<Call>,
    calls: &mut mpsc::Receiver<Call>,
    unanswered: &mut VecDeque<oneshot::Sender<Answer>>,
) -> io::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let (waiting, mut answered) = mpsc::channel(UNANSWERED_MAX);
    let write = async {
        let mut is_new = true;
        loop {
            let next = match postponed.take() {
                Some(call) => Some(call),
                None => calls.recv().await,
            };
            let Some(call) = next else { break };
            // Each stream carries at least one request, however short its login is.
            if !std::mem::take(&mut is_new) && renew_at.is_some_and(|at| at <= Instant::now()) {
                *postponed = Some(call);
                // The whole queue is free when all requests are answered.
                let _ = waiting.reserve_many(UNANSWERED_MAX).await;
                break;
            }
            let Call { request, answer } = call;
            if answer.is_closed() {
                continue;
            }
            // Queued before the request is written, so that its answer finds the caller.
            if waiting.send(answer).await.is_err() {
                break;
            }
            let length = u32::try_from(request.len()).map_err(io::Error::other)?.to_be_bytes();
            writer.write_all_buf(&mut Buf::chain(&length[..], request)).await?;
            writer.flush().await?;
        }
        Ok(())
    };
    let read = async {
        loop {
            let frame = read_frame(&mut reader).await?;
            let answer: oneshot::Sender<Answer> =
                answered.try_recv().map_err(|_| invalid("an answer without a request"))?;
            // This fails if the caller has given up.
            let _ = answer.send(Ok(frame));
        }
    };
    let ended = tokio::select! {
        ended = write => ended,
        ended = read => ended,
    };
    answered.close();
    while let Ok(answer) = answered.try_recv() {
        unanswered.push_back(answer);
    }
    ended
}

pub(crate) async fn read_frame(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let length = usize::try_from(reader.read_u32().await?).map_err(io::Error::other)?;
    if length > FRAME_BYTES_MAX {
        return Err(invalid("an answer that is too long"));
    }
    let mut frame = BytesMut::new();
    while frame.len() < length {
        let missing = length - frame.len();
        if frame.capacity() == frame.len() {
            frame.reserve(missing.min(READ_STEP_BYTES));
        }
        if reader.read_buf(&mut (&mut frame).limit(missing)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(frame.freeze())
}

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests;
