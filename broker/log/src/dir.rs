//! A log dir: the logs placed in one directory, their segments, and the thread that writes them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use millstream_base::clock::SharedClock;
use millstream_base::ids::TopicIdPartition;
use parking_lot::{Mutex, RwLock};

use super::LogNumber;
use super::block_cache::BlockCache;
use super::config::LogDirConfig;
use super::disk::{DirLock, Disk, Space};
use super::error::{AppendError, OpenError, StorageError};
use super::metrics::LogMetrics;
use super::open_segments::OpenSegments;
use super::partition::{Command, DirShared, Log, LogInner, Queue};
use super::piece_buffers::PieceBuffers;
use super::recovery;
use super::space_guard::SpaceGuard;
use super::tail_cache::TailCache;
use super::writer::{LastCommit, Sealing, Writer};

/// External dependencies of a log dir.
#[derive(Clone)]
pub struct LogDirContext {
    pub clock: SharedClock,
    pub disk: Arc<dyn Disk>,
    pub metrics: Arc<dyn LogMetrics>,
}

/// An open log dir. Dropping it writes the queued commands and closes the segment. [`LogDir::close`] also returns
/// errors.
pub struct LogDir {
    pub(crate) shared: Arc<DirShared>,
    /// `None` after it was closed.
    open: Mutex<Option<Open>>,
}

struct Open {
    /// `None` if a test runs the writer itself.
    writer: Option<JoinHandle<()>>,
    _lock: Box<dyn DirLock>,
}

/// Parts of a log dir that was just opened.
type Parts = (Arc<DirShared>, Box<dyn DirLock>, Writer);

/// Reason why a log can't be created.
#[derive(Debug, thiserror::Error)]
pub enum CreateLogError {
    #[error("can't create a log for {0}: it exists already")]
    Exists(TopicIdPartition),
    #[error("can't create a log for {0}")]
    Append(TopicIdPartition, #[source] AppendError),
}

impl LogDir {
    /// Opens or creates a log dir. Blocks: it may have to read a whole segment.
    pub fn open(path: &Path, config: LogDirConfig, context: LogDirContext) -> Result<Self, OpenError> {
        let (shared, lock, writer) = Self::recover(path, config, context, Sealing::Thread(None))?;
        let thread = std::thread::Builder::new().name("log-writer".to_owned());
        let guarded = shared.clone();
        let run = move || {
            let _guard = FenceOnPanic(guarded);
            writer.run();
        };
        let writer = thread.spawn(run).map_err(|error| OpenError::Storage {
            path: path.to_owned(),
            source: StorageError::io("start a thread for", path)(error),
        })?;
        Ok(Self { shared, open: Mutex::new(Some(Open { writer: Some(writer), _lock: lock })) })
    }

    /// Fences the log dir, as a failed write does. For tests.
    pub fn fence(&self, error: StorageError) {
        self.shared.fence(error);
    }

    /// Opens a log dir without a writer thread. Only steps of the returned writer write to the disk, so a blocking
    /// flush never returns. For tests.
    pub fn open_without_thread(
        path: &Path,
        config: LogDirConfig,
        context: LogDirContext,
    ) -> Result<(Self, Writer), OpenError> {
        let (shared, lock, writer) = Self::recover(path, config, context, Sealing::Inline)?;
        Ok((Self { shared, open: Mutex::new(Some(Open { writer: None, _lock: lock })) }, writer))
    }

    fn recover(
        path: &Path,
        config: LogDirConfig,
        context: LogDirContext,
        sealing: Sealing,
    ) -> Result<Parts, OpenError> {
        let lock = recovery::lock(path, &*context.disk)?;
        let shared = Arc::new(DirShared {
            path: path.to_owned(),
            queue: Queue::new(config.queue_bytes_max),
            space: SpaceGuard::default(),
            tail_cache: TailCache::new(config.tail_cache_bytes),
            block_cache: BlockCache::new(config.block_cache_bytes),
            piece_buffers: PieceBuffers::default(),
            open_segments: OpenSegments::new(config.open_segments_max),
            config,
            clock: context.clock,
            disk: context.disk,
            metrics: context.metrics,
            next_log_number: AtomicU32::new(0),
            next_segment_id: AtomicU64::new(0),
            logs: RwLock::default(),
            segments: RwLock::default(),
            write_load: Mutex::default(),
            reclaiming: Mutex::default(),
            has_skipped_segments: AtomicBool::new(false),
            notifying: Mutex::default(),
            fenced: OnceLock::new(),
        });
        let (active, logs) = recovery::recover(&shared)?;
        shared.space.check(&*shared.disk, &shared.path);
        let by_partition = logs.values().map(|log| (log.topic_id_partition(), log.clone()));
        shared.logs.write().extend(by_partition);
        let writer =
            Writer { shared: shared.clone(), active, logs, sealing, last_commit: LastCommit::Confirmed };
        Ok((shared, lock, writer))
    }

    pub fn path(&self) -> &Path {
        &self.shared.path
    }

    /// Returns the absolute path, for administrators.
    pub fn absolute_path(&self) -> PathBuf {
        std::path::absolute(self.path()).unwrap_or_else(|_| self.path().to_owned())
    }

    /// Returns the size and the free space of the disk.
    pub fn space(&self) -> io::Result<Space> {
        self.shared.disk.space(&self.shared.path)
    }

    /// Returns the logs, in no particular order.
    pub fn logs(&self) -> Vec<Arc<Log>> {
        self.shared.logs().values().cloned().collect()
    }

    pub fn segment_count(&self) -> usize {
        self.shared.segments().len()
    }

    /// Announces more commands. The next commit waits a moment for them, or until [`hurry`](Self::hurry) is called.
    pub fn linger(&self) {
        self.shared.queue.linger();
    }

    /// Commits the queued commands without waiting for announced ones.
    pub fn hurry(&self) {
        self.shared.queue.hurry();
    }

    pub fn log_count(&self) -> usize {
        self.shared.logs().len()
    }

    pub fn log(&self, tp: &TopicIdPartition) -> Option<Arc<Log>> {
        self.shared.logs().get(tp).cloned()
    }

    /// Creates an empty log. It accepts appends immediately, and is on disk after the next commit.
    pub fn create_log(&self, tp: TopicIdPartition) -> Result<Arc<Log>, CreateLogError> {
        let mut logs = self.shared.logs.write();
        if logs.contains_key(&tp) {
            return Err(CreateLogError::Exists(tp));
        }
        let number = LogNumber(self.shared.next_log_number.fetch_add(1, Ordering::AcqRel));
        let inner = LogInner::default();
        let log = Arc::new(Log::new(tp, number, self.shared.clone(), inner));
        let command = Command::Create(log.clone());
        self.shared.queue.push(command).map_err(|error| CreateLogError::Append(tp, error))?;
        logs.insert(tp, log.clone());
        Ok(log)
    }

    /// Deletes a log, if it exists. Reclaiming frees its bytes later.
    pub fn delete_log(&self, tp: &TopicIdPartition) -> Result<(), AppendError> {
        let mut logs = self.shared.logs.write();
        if let Some(log) = logs.get(tp) {
            log.mark_deleted()?;
            logs.remove(tp);
        }
        Ok(())
    }

    /// Waits until all commands that were queued before are on disk. Blocks.
    pub fn flush(&self) -> Result<(), Arc<StorageError>> {
        self.shared.flush()
    }

    /// Waits until all listeners know of a commit, if some are being notified of it. A listener must not call this.
    pub fn wait_for_listeners(&self) {
        drop(self.shared.notifying.lock());
    }

    /// Checks the free space of the disk. Other processes may fill it, too.
    pub fn check_space(&self) {
        let shared = &self.shared;
        let space = shared.space.check(&*shared.disk, &shared.path);
        let is_writable = !self.is_full() && !shared.is_fenced();
        shared.metrics.space_checked(&shared.path, space, is_writable);
    }

    /// Returns true if appends are refused because the disk is nearly full.
    pub fn is_full(&self) -> bool {
        self.shared.space.is_low()
    }

    /// Returns true if `reclaim` must be called again for a segment that is being sealed, or was sealed during the last
    /// call. Only a sealed segment can be reclaimed.
    pub fn is_sealing(&self) -> bool {
        let segments = self.shared.segments();
        let is_sealing = segments.values().rev().skip(1).any(|segment| !segment.is_sealed());
        let has_skipped = self.shared.has_skipped_segments.load(Ordering::Acquire);
        !self.shared.is_fenced() && (is_sealing || has_skipped)
    }

    /// Returns the error that fenced the log dir.
    pub fn failure(&self) -> Option<Arc<StorageError>> {
        self.shared.fenced.get().cloned()
    }

    /// Writes the queued commands, and closes the segment so that the next open needs no repair. Blocks.
    pub fn close(&self) -> Result<(), Arc<StorageError>> {
        let mut open = self.open.lock();
        if let Some(open) = open.take() {
            self.shared.queue.close(StorageError::Closed { path: self.shared.path.clone() });
            // A writer that panicked has fenced the log dir.
            let _ = open.writer.map(JoinHandle::join);
            // The logs and the log dir refer to each other.
            self.shared.logs.write().clear();
        }
        self.failure().map_or(Ok(()), Err)
    }
}

impl Drop for LogDir {
    fn drop(&mut self) {
        // Callers that need the result call `close`.
        let _ = self.close();
    }
}

/// Fences the log dir if the writer panics, so that nobody waits for it. The cause is a broken invariant of storage
/// or of a listener.
struct FenceOnPanic(Arc<DirShared>);

impl Drop for FenceOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let what = "the writer stopped on a broken invariant";
            self.0.fence(StorageError::inconsistent(&self.0.path, what));
        }
    }
}
