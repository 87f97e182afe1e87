//! The state that all logs of a log dir share: the queue, the segments, the caches, and the error that fenced it.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, OnceLock};

use millstream_base::clock::SharedClock;
use millstream_base::ids::TopicIdPartition;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::queue::{Command, Queue};
use super::{FlushReceiver, Log};
use crate::block_cache::BlockCache;
use crate::config::LogDirConfig;
use crate::disk::Disk;
use crate::error::{AppendError, StorageError};
use crate::metrics::LogMetrics;
use crate::open_segments::OpenSegments;
use crate::piece_buffers::PieceBuffers;
use crate::segment::{Segment, SegmentId};
use crate::space_guard::SpaceGuard;
use crate::tail_cache::TailCache;
use crate::write_load::WriteLoad;

/// State that a log dir shares with its logs, its writer and its readers.
pub(crate) struct DirShared {
    pub(crate) path: PathBuf,
    pub(crate) config: LogDirConfig,
    pub(crate) clock: SharedClock,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) metrics: Arc<dyn LogMetrics>,
    pub(crate) queue: Queue,
    pub(crate) space: SpaceGuard,
    pub(crate) tail_cache: TailCache,
    pub(crate) block_cache: BlockCache,
    pub(crate) piece_buffers: PieceBuffers,
    pub(crate) open_segments: OpenSegments,
    pub(crate) next_log_number: AtomicU32,
    pub(crate) next_segment_id: AtomicU64,
    pub(crate) logs: RwLock<HashMap<TopicIdPartition, Arc<Log>>>,
    pub(crate) segments: RwLock<BTreeMap<u32, Arc<Segment>>>,
    pub(crate) write_load: Mutex<WriteLoad>,
    pub(crate) reclaiming: Mutex<()>,
    /// True if the last call of `reclaim` skipped a segment, because it wasn't sealed when the call began.
    pub(crate) has_skipped_segments: AtomicBool,
    /// Held while listeners are notified, so that none is notified of a flush after a failure.
    pub(crate) notifying: Mutex<()>,
    pub(crate) fenced: OnceLock<Arc<StorageError>>,
}

impl DirShared {
    pub(crate) fn logs(&self) -> RwLockReadGuard<'_, HashMap<TopicIdPartition, Arc<Log>>> {
        self.logs.read()
    }

    pub(crate) fn segments(&self) -> RwLockReadGuard<'_, BTreeMap<u32, Arc<Segment>>> {
        self.segments.read()
    }

    pub(crate) fn segments_mut(&self) -> RwLockWriteGuard<'_, BTreeMap<u32, Arc<Segment>>> {
        self.segments.write()
    }

    /// Registers a segment that was opened. If other segments are closed for it, removes their cached pieces, which
    /// would keep the files open.
    pub(crate) fn opened(&self, segment: &Arc<Segment>) {
        for closed in self.open_segments.opened(segment) {
            self.block_cache.forget(closed);
        }
    }

    pub(crate) fn next_segment_id(&self) -> SegmentId {
        SegmentId(self.next_segment_id.fetch_add(1, Ordering::AcqRel))
    }

    /// Refuses an append while the disk is nearly full.
    pub(crate) fn admit(&self) -> Result<(), AppendError> {
        self.space.admit(&*self.disk, &self.path).inspect_err(|_| self.metrics.refused(&self.path))
    }

    /// Queues a command of the log dir itself.
    pub(crate) fn enqueue(&self, command: Command) -> Result<(), Arc<StorageError>> {
        match self.queue.push(command) {
            Ok(()) => Ok(()),
            Err(AppendError::Fenced(error)) => Err(error),
            Err(error) => panic!("it has no bytes and no log: {error}"),
        }
    }

    /// Queues a barrier. The receiver gets a result when all commands that were queued before are on disk.
    pub(crate) fn start_flush(&self) -> Result<FlushReceiver, Arc<StorageError>> {
        let (sender, receiver) = sync_channel(1);
        self.enqueue(Command::Barrier(sender))?;
        Ok(receiver)
    }

    pub(crate) fn flush(&self) -> Result<(), Arc<StorageError>> {
        let receiver = self.start_flush()?;
        // A writer that panics drops the barriers that it has taken.
        let stopped = || self.fence(StorageError::inconsistent(&self.path, "the writer stopped"));
        receiver.recv().unwrap_or_else(|_| Err(stopped()))
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.fenced.get().is_some()
    }

    /// Runs `notify`, which notifies listeners of a flush, unless the log dir is fenced.
    pub(crate) fn notify_unless_fenced(&self, notify: impl FnOnce()) {
        let _notifying = self.notifying.lock();
        if !self.is_fenced() {
            notify();
        }
    }

    /// Fences the log dir: queued commands fail, and so do all later ones. After a disk error, the contents of the
    /// disk are unknown. A later sync that succeeds proves nothing about the failed one. Returns the first error.
    pub(crate) fn fence(&self, error: StorageError) -> Arc<StorageError> {
        let notifying = self.notifying.lock();
        let error = Arc::new(error);
        if self.fenced.set(error.clone()).is_err() {
            return self.fenced.get().cloned().unwrap_or(error);
        }
        let pending = self.queue.fence(&error);
        let logs: Vec<Arc<Log>> = self.logs().values().cloned().collect();
        for log in logs {
            log.notify_failed(&error);
        }
        drop(notifying);
        self.metrics.fenced();
        for command in pending {
            if let Command::Barrier(answer) = command {
                let _ = answer.send(Err(error.clone()));
            }
        }
        // Logged last: writing the message may block, and callers must get their answer before that.
        let cause = &*error as &dyn std::error::Error;
        tracing::error!(
            target: crate::TARGET,
            dir = %self.path.display(), error = cause,
            "log dir failed: its partitions go offline"
        );
        error
    }
}

impl std::fmt::Debug for DirShared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "DirShared({})", self.path.display())
    }
}
