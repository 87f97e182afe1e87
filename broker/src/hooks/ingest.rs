//! Appends the batches of clients. A batch gets a task if this takes longer than a network thread may: if an ingest
//! hook processes the batch, or if it must be decompressed to be checked.
//!
//! ```text
//! begin_append -> check_sent -> enter_lane -> run_hook -> rebuild -> Turn::come -> append_in_turn -> Partition::append
//!             \-> no hook, but the batch must be decompressed, or the lane is busy: enter_lane -> Turn::come -> ...
//!             \-> otherwise: Partition::append at once
//! ```
//! The hook processes the batches of a partition concurrently, and may finish them in any order. The partition's lane
//! gives them their offsets in the order in which they came. Each partition has its own lane.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | one for each batch in a lane | the broker's tracker | its batch is appended or rejected, within `INGEST_TIME_MAX` after the batches before it; at once when the broker stops |
//!
//! The task continues when its client disconnects: the batch may be appended, and a client that retries gets this
//! result.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use millstream_record::RecordBatch;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::hook_limits::{HookLimits, HookPermit};
use super::{INGEST_TIME_MAX, Ingest, IngestBinding, IngestOutcome, IngestRequest, Rewrite};
use crate::ids::Principal;
use crate::log::batch::{BatchMeta, ProducerBatch};
use crate::memory::{Decompression, with_lease};
use crate::metrics::{BrokerMetrics, HookOutcome};
use crate::partition::{
    Acks, AppendError, Appended, LocalTopic, Origin, Partition, REFUSALS_MAX, RecordRefusal, Sent, Turn,
    is_compressed, must_decompress, redated,
};

/// Most batches in the lanes of all partitions. The request budget limits their memory, but not their number.
const IN_LANES_MAX: usize = 32 * 1024;
/// Longest message of a hook that is sent to a client.
const MESSAGE_BYTES_MAX: usize = 1024;

/// The reason why a client's batch was not appended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IngestError {
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("{message}")]
    Refused { message: String, records: Vec<RecordRefusal> },
    /// The client may retry.
    #[error("{0}")]
    Later(String),
}

/// A batch whose append has started.
pub(crate) enum Appending {
    Done(Result<Appended, IngestError>),
    InLane(JoinHandle<Result<Appended, IngestError>>),
}

/// Appends the batches of clients to all partitions. Has the limits that the batches share.
pub(crate) struct Lanes {
    tasks: TaskTracker,
    hook_limits: HookLimits,
    places: Arc<Semaphore>,
    decompression: Decompression,
    metrics: Arc<BrokerMetrics>,
    stopping: CancellationToken,
}

/// The client that sends a batch, and the acks that it requests.
pub(crate) struct Sender<'a> {
    pub(crate) client_id: &'a Arc<str>,
    pub(crate) principal: &'a Principal,
    pub(crate) acks: Acks,
    /// True if its requests don't rule that client out.
    pub(crate) may_be_kafkajs: bool,
}

impl Sender<'_> {
    /// True for a compressed batch of kafkajs, whose maxTimestamp leaves out the records that it has dated itself. It
    /// writes the epoch 0 for the leader and for a missing producer, where most clients write -1.
    fn may_misdate(&self, batch: &[u8]) -> bool {
        self.may_be_kafkajs
            && RecordBatch::new(batch).is_ok_and(|batch| {
                batch.partition_leader_epoch() == 0 && batch.producer_epoch() >= 0 && is_compressed(&batch)
            })
    }
}

/// A batch in a lane.
struct InLane {
    partition: Arc<Partition>,
    batch: Bytes,
    acks: Acks,
    may_be_misdated: bool,
    turn: Turn,
    _place: OwnedSemaphorePermit,
}

/// A batch that an ingest hook processes before it is stored. `hook` is `None` if the hook is not ready.
struct HookInput {
    hook: Option<Arc<dyn Ingest>>,
    request: IngestRequest,
    /// Completes [`IngestRequest::turn`].
    turn_sender: oneshot::Sender<bool>,
    meta: BatchMeta,
    arrived: Instant,
}

impl Lanes {
    pub(crate) fn new(
        tasks: TaskTracker,
        decompression: &Decompression,
        metrics: &Arc<BrokerMetrics>,
        stopping: &CancellationToken,
    ) -> Self {
        Self {
            tasks,
            hook_limits: HookLimits::new(),
            places: Arc::new(Semaphore::new(IN_LANES_MAX)),
            decompression: decompression.clone(),
            metrics: Arc::clone(metrics),
            stopping: stopping.clone(),
        }
    }

    /// Starts to append a batch. Batches of one partition get their offsets in the order of these calls.
    pub(crate) fn begin_append(
        self: &Arc<Self>,
        topic: &LocalTopic,
        partition: &Arc<Partition>,
        binding: &IngestBinding,
        batch: Bytes,
        sender: &Sender<'_>,
    ) -> Appending {
        let acks = sender.acks;
        let hook = match binding {
            IngestBinding::None => return self.begin_unhooked(topic, partition, batch, sender),
            IngestBinding::Pending => None,
            IngestBinding::Active(hook) => Some(Arc::clone(hook)),
        };
        let meta = match partition.check_sent(&batch, acks) {
            Ok(Sent::New(meta)) => meta,
            Ok(Sent::Duplicate(appended)) => return Appending::Done(Ok(appended)),
            Err(error) => return Appending::Done(Err(error.into())),
        };
        let rewrite = RecordBatch::new(&batch).ok().and_then(|batch| Rewrite::of(&batch));
        let (turn_sender, turn) = oneshot::channel();
        let request = IngestRequest {
            topic: topic.image().name.clone(),
            topic_id: topic.image().id,
            partition: partition.id.partition,
            client_id: Arc::clone(sender.client_id),
            principal: sender.principal.clone(),
            batch: batch.clone(),
            rewrite: rewrite.expect("the header has been checked"),
            turn,
        };
        let input = HookInput { hook, request, turn_sender, meta, arrived: Instant::now() };
        self.enter_lane(partition, batch, sender, |lanes, in_lane| lanes.append_hooked(in_lane, input))
    }

    fn begin_unhooked(
        self: &Arc<Self>,
        topic: &LocalTopic,
        partition: &Arc<Partition>,
        batch: Bytes,
        sender: &Sender<'_>,
    ) -> Appending {
        if partition.lane.is_idle() && !must_decompress(&batch, &topic.config) && !sender.may_misdate(&batch)
        {
            return Appending::Done(self.append(partition, batch, Origin::Client, sender.acks));
        }
        self.enter_lane(partition, batch, sender, |lanes, in_lane| async move {
            in_lane.turn.come().await;
            lanes.append_in_turn(&in_lane, in_lane.batch.clone(), Origin::Client).await
        })
    }

    /// Puts a batch into the partition's lane, and runs `work` for it in a new task.
    fn enter_lane<F>(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        batch: Bytes,
        sender: &Sender<'_>,
        work: impl FnOnce(Arc<Self>, InLane) -> F,
    ) -> Appending
    where
        F: Future<Output = Result<Appended, IngestError>> + Send + 'static,
    {
        let Ok(place) = Arc::clone(&self.places).try_acquire_owned() else {
            turn_away(partition, &batch);
            let message = format!("{IN_LANES_MAX} batches are waiting already");
            return Appending::Done(Err(IngestError::Later(message)));
        };
        let turn = partition.lane.enter();
        let in_lane = InLane {
            partition: Arc::clone(partition),
            may_be_misdated: sender.may_misdate(&batch),
            batch,
            acks: sender.acks,
            turn,
            _place: place,
        };
        Appending::InLane(self.tasks.spawn(work(Arc::clone(self), in_lane)))
    }

    async fn append_hooked(
        self: Arc<Self>,
        in_lane: InLane,
        input: HookInput,
    ) -> Result<Appended, IngestError> {
        let HookInput { hook, request, turn_sender, meta, arrived } = input;
        let (topic, records_in) = (request.topic.clone(), meta.last_offset.0 + 1);
        // Held until the batch is appended, because the hook's result takes memory until then.
        let mut place = None;
        let outcome = match hook {
            Some(hook) => {
                let tell_turn = async {
                    in_lane.turn.come().await;
                    // Fails if the hook does not need it.
                    let _ = turn_sender.send(in_lane.partition.is_next_in_sequence(&meta));
                    std::future::pending().await
                };
                let outcome = self.run_hook(&in_lane, &*hook, request, tell_turn, arrived, &mut place).await;
                self.metrics.ingest.observe(&topic, arrived.elapsed());
                outcome
            }
            None => {
                IngestOutcome::TryLater { message: "the topic's ingest plugin is not ready yet".to_owned() }
            }
        };
        let counted = match &outcome {
            IngestOutcome::Unchanged => HookOutcome::Unchanged,
            IngestOutcome::Rewritten(rewrite) => {
                HookOutcome::Rewritten { records_out: i64::from(rewrite.records_count()) }
            }
            IngestOutcome::Refused { .. } => HookOutcome::Refused,
            IngestOutcome::TryLater { .. } => HookOutcome::Later,
        };
        self.metrics.ingest.batch(&topic, records_in, counted);
        let dropped = match &outcome {
            IngestOutcome::Rewritten(rewrite) => rewrite.dropped(),
            _ => Vec::new(),
        };
        let verdict = self.rebuild(&in_lane, outcome).await;
        in_lane.turn.come().await;
        match verdict {
            Ok((bytes, origin)) => {
                Ok(Appended { dropped, ..self.append_in_turn(&in_lane, bytes, origin).await? })
            }
            Err(error) => {
                if let (IngestError::Later(_), Some(producer)) = (&error, &meta.producer) {
                    in_lane.partition.expect_retry(producer);
                }
                Err(error)
            }
        }
    }

    /// Runs the hook, and `tell_turn` beside it. Returns `TryLater` if it does not finish in time.
    async fn run_hook(
        &self,
        in_lane: &InLane,
        hook: &dyn Ingest,
        request: IngestRequest,
        tell_turn: impl Future<Output = Infallible>,
        arrived: Instant,
        place: &mut Option<HookPermit>,
    ) -> IngestOutcome {
        let limits = &self.hook_limits;
        let asked = async {
            *place = Some(tokio::select! {
                biased;
                place = limits.admit(request.topic_id, request.batch.len()) => place,
                place = async {
                    in_lane.turn.come().await;
                    limits.admit_first().await
                } => place,
            });
            tokio::select! {
                outcome = hook.transform(request) => outcome,
                never = tell_turn => match never {},
            }
        };
        let later = |message: String| IngestOutcome::TryLater { message };
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => later("the broker is stopping".to_owned()),
            answered = tokio::time::timeout_at(arrived + INGEST_TIME_MAX, asked) => answered.unwrap_or_else(|_| {
                later(format!("the topic's ingest plugin gave no answer within {} s", INGEST_TIME_MAX.as_secs()))
            }),
        }
    }

    /// Builds the batch to store. Compression runs outside the network threads.
    async fn rebuild(
        &self,
        in_lane: &InLane,
        outcome: IngestOutcome,
    ) -> Result<(Bytes, Origin), IngestError> {
        let rewrite = match outcome {
            IngestOutcome::Unchanged => return Ok((in_lane.batch.clone(), Origin::Client)),
            IngestOutcome::Rewritten(rewrite) => rewrite,
            IngestOutcome::Refused { message, mut records } => {
                records.truncate(REFUSALS_MAX);
                for record in &mut records {
                    record.message = shortened(std::mem::take(&mut record.message));
                }
                return Err(IngestError::Refused { message: shortened(message), records });
            }
            IngestOutcome::TryLater { message } => {
                return Err(IngestError::Later(shortened(message)));
            }
        };
        let (sent, must_compress) = (in_lane.batch.clone(), rewrite.is_compressed());
        // The sent batch has the lease of the request budget, which the rewritten batch must keep.
        let build = move || rewrite.finish(&sent).map(|bytes| with_lease(bytes, sent));
        let built = match must_compress {
            true => self.decompression.run(build).await,
            false => build(),
        };
        built.map(|bytes| (bytes, Origin::Ingest)).map_err(|error| IngestError::Later(error.to_string()))
    }

    async fn append_in_turn(
        self: &Arc<Self>,
        in_lane: &InLane,
        bytes: Bytes,
        origin: Origin,
    ) -> Result<Appended, IngestError> {
        let partition = &in_lane.partition;
        let is_opened = must_decompress(&bytes, &partition.config());
        if !is_opened && !in_lane.may_be_misdated {
            return self.append(partition, bytes, origin, in_lane.acks);
        }
        let (lanes, partition, acks) = (Arc::clone(self), Arc::clone(partition), in_lane.acks);
        self.decompression
            .run(move || {
                let bytes = if is_opened { bytes } else { redated(&bytes).unwrap_or(bytes) };
                lanes.append(&partition, bytes, origin, acks)
            })
            .await
    }

    fn append(
        &self,
        partition: &Partition,
        bytes: Bytes,
        origin: Origin,
        acks: Acks,
    ) -> Result<Appended, IngestError> {
        let length = bytes.len();
        let appended = partition.append(bytes, origin, acks)?;
        self.metrics.produced(&partition.id.topic, appended.records, length);
        Ok(appended)
    }
}

fn turn_away(partition: &Partition, batch: &Bytes) {
    if let Some(producer) = ProducerBatch::read(batch) {
        partition.expect_retry(&producer);
    }
}

fn shortened(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
    message
}

#[cfg(test)]
mod tests;
