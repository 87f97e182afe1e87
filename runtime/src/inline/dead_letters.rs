//! Dead letters of an ingest. They are written before the producer gets the response for its batch. So no dead letter
//! is missing, but one can be duplicated if the producer retries a batch because it got no response.
//!
//! ```text
//! requests, each in its turn ── rejected batches (bounded) ──> a task of the node: describes the topic, writes, responds
//! ```

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use super::answer::{DeadLetterError, InlineError};
use crate::batch::InputBatch;
use crate::limits::PARALLELISM_MAX;
use crate::runner::OutputQueue;
use crate::stage::{
    AnyFactory, AnyPort, Cause, Commit, Delivery, Letter, Original, PortError, PortRequest, Rejection,
    StagePlugin, StageShared,
};

/// Maximum number of batches whose dead letters are written together.
const BATCHES_MAX: usize = PARALLELISM_MAX as usize;
/// Time limit for closing a port. After it the port is dropped.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Sends rejected records of a binding to the task that writes them.
pub(crate) struct DeadLetterSender(mpsc::Sender<RejectedBatch>);

/// The task that writes dead letters. It ends when all senders are dropped.
pub(crate) struct DeadLetterTask(JoinHandle<()>);

/// A batch with rejected records, for which dead letters are to be written.
struct RejectedBatch {
    input: InputBatch,
    rejections: Vec<Rejection>,
    /// The plugins of the chain that processed the batch.
    plugins: Vec<StagePlugin>,
    reply: oneshot::Sender<Result<(), DeadLetterError>>,
}

impl DeadLetterSender {
    pub(crate) fn open(
        shared: Arc<StageShared>,
        factory: AnyFactory,
        handle: &tokio::runtime::Handle,
    ) -> (Self, DeadLetterTask) {
        let (batches, receiver) = mpsc::channel(BATCHES_MAX);
        let request = PortRequest {
            from: Vec::new(),
            // A producer waits for each letter.
            delivery: Delivery::AtLeastOnce,
            ..shared.spec.port_request(0)
        };
        let writing = OutputQueue::new(&shared.spec);
        let task = handle.spawn(Writer { shared, factory, request, port: None, writing }.work(receiver));
        (Self(batches), DeadLetterTask(task))
    }
}

/// The dead letters of a batch, before they are written.
pub(super) struct PendingLetters {
    pub(super) sender: Arc<DeadLetterSender>,
    pub(super) input: InputBatch,
    pub(super) rejections: Vec<Rejection>,
    pub(super) plugins: Vec<StagePlugin>,
}

impl PendingLetters {
    /// Returns when the letters are stored. Dropping this future cancels the write unless it has begun.
    pub(super) async fn write(self) -> Result<(), InlineError> {
        let Self { sender, input, rejections, plugins } = self;
        let (reply, answer) = oneshot::channel();
        let batch = RejectedBatch { input, rejections, plugins, reply };
        sender.0.send(batch).await.map_err(|_| InlineError::Stopped)?;
        answer.await.map_err(|_| InlineError::Stopped)?.map_err(InlineError::Letters)
    }
}

impl DeadLetterTask {
    /// Waits until all dead letters are written, up to a time limit.
    pub(super) async fn end(mut self) {
        if tokio::time::timeout(CLOSE_WAIT_MAX, &mut self.0).await.is_err() {
            self.0.abort();
        }
    }
}

struct Writer {
    shared: Arc<StageShared>,
    factory: AnyFactory,
    request: PortRequest,
    /// `None` until it is needed, and after an error.
    port: Option<AnyPort>,
    writing: OutputQueue,
}

impl Writer {
    async fn work(mut self, mut receiver: mpsc::Receiver<RejectedBatch>) {
        let mut batches = Vec::new();
        while receiver.recv_many(&mut batches, BATCHES_MAX).await > 0 {
            let mut batches = mem::take(&mut batches);
            // The producer of a request that no longer waits will send its batch again.
            batches.retain(|batch| !batch.reply.is_closed());
            self.deliver(batches).await;
        }
        self.close().await;
    }

    async fn deliver(&mut self, batches: Vec<RejectedBatch>) {
        let described = self.describe().await;
        let mut taken = Vec::with_capacity(batches.len());
        for batch in batches {
            match described.clone().and_then(|()| self.check(&batch)) {
                Ok(()) => taken.push(batch),
                Err(fault) => _ = batch.reply.send(Err(fault)),
            }
        }
        if taken.is_empty() {
            return;
        }
        let written = self.write_all(&taken).await;
        if written.is_err() {
            self.writing.forget();
            self.close().await;
        }
        for RejectedBatch { reply, .. } in taken {
            // Fails if the request no longer waits.
            let _ = reply.send(written.clone());
        }
    }

    async fn describe(&mut self) -> Result<(), DeadLetterError> {
        let now = self.shared.clock.monotonic();
        let Some(names) = self.writing.unknown(now).map(Vec::from) else { return Ok(()) };
        let infos = self.port().await?.describe_topics(&names).await?;
        self.writing.describe(infos, now).map_err(DeadLetterError::Retry)
    }

    /// Checks that the topic accepts every dead letter of a batch. Otherwise each retry would write the valid ones
    /// again.
    fn check(&self, batch: &RejectedBatch) -> Result<(), DeadLetterError> {
        batch.rejections.iter().try_for_each(|rejection| self.letter(batch, rejection).map(drop))
    }

    fn letter(&self, batch: &RejectedBatch, rejection: &Rejection) -> Result<Letter, DeadLetterError> {
        let original = Original::unstored(&batch.input, rejection.origin);
        let plugin = rejection.plugin.and_then(|index| batch.plugins.get(index));
        let cause = Cause::of(&self.shared.spec, &rejection.reason, plugin);
        self.writing.letter(&original, &cause, self.shared.clock.wall_ms()).map_err(DeadLetterError::Fatal)
    }

    async fn write_all(&mut self, batches: &[RejectedBatch]) -> Result<(), DeadLetterError> {
        for batch in batches {
            for rejection in &batch.rejections {
                let letter = self.letter(batch, rejection)?;
                self.writing.put(letter);
                if self.writing.is_full() {
                    self.write().await?;
                }
            }
        }
        self.write().await
    }

    async fn write(&mut self) -> Result<(), DeadLetterError> {
        let (outputs, _) = self.writing.batches();
        let commit = Commit { outputs, ..Commit::default() };
        self.port().await?.commit(commit).await?;
        self.writing.written();
        Ok(())
    }

    async fn port(&mut self) -> Result<&AnyPort, DeadLetterError> {
        let port = match self.port.take() {
            Some(port) => port,
            None => self.factory.open(self.request.clone()).await?,
        };
        Ok(self.port.insert(port))
    }

    async fn close(&mut self) {
        if let Some(port) = self.port.take() {
            let _ = tokio::time::timeout(CLOSE_WAIT_MAX, port.close()).await;
        }
    }
}

impl From<PortError> for DeadLetterError {
    fn from(error: PortError) -> Self {
        match &error {
            PortError::Fatal(_) => Self::Fatal(error.to_string()),
            PortError::Fenced(_) | PortError::Undecided(_) | PortError::Unavailable(_) => {
                Self::Retry(error.to_string())
            }
        }
    }
}
