//! Syncs and publishes a written commit: on the writer thread, or on the sync thread while the writer continues.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel};
use std::thread::Scope;
use std::time::Duration;

use crate::commit::Commit;
use crate::error::StorageError;
use crate::file_sync::FileSync;
use crate::in_flight::InFlight;
use crate::metrics::CommitStats;
use crate::partition::{DirShared, Log};
use crate::segment::Segment;

/// The result of a commit. The error is the one that fenced the log dir.
type Outcome = Result<(), Arc<StorageError>>;
pub(super) type Barrier = SyncSender<Outcome>;
/// The batches of a commit that followers may read before its sync.
pub(super) type InFlightLogs = Vec<(Arc<Log>, InFlight)>;

/// A commit that is in the file, but perhaps not on disk. No index refers to its batches yet.
pub(super) struct UnsyncedCommit {
    pub(super) commit: Commit,
    pub(super) segment: Arc<Segment>,
    pub(super) position: u64,
    pub(super) sync: Arc<FileSync>,
    pub(super) started: Duration,
}

impl UnsyncedCommit {
    /// Syncs the commit, makes it visible to readers, and then notifies the listeners.
    pub(super) fn sync_and_publish(self, shared: &DirShared) -> Result<(), StorageError> {
        let Self { commit, segment, position, sync, started } = self;
        sync.complete()
            .map_err(|error| StorageError::segment(&segment.path)(redb::StorageError::Io(error)))?;

        let stats = CommitStats {
            batches: commit.batches,
            bytes: commit.bytes,
            logs: commit.logs.len(),
            duration: shared.clock.monotonic() - started,
        };
        segment.set_bytes(position + commit.bytes);
        shared.tail_cache.push(segment.id, position, commit.chunks);
        for touched in &commit.logs {
            touched.log.apply(&segment, &touched.changes);
        }
        for added in commit.added {
            added.publish(shared);
        }
        shared.notify_unless_fenced(|| {
            for touched in &commit.logs {
                touched.log.notify_flushed();
            }
        });
        for log in commit.deleted {
            log.inner_mut().clear();
        }
        shared.metrics.committed(&stats);
        shared.write_load.lock().committed(&stats, started + stats.duration);
        shared.space.committed(stats.bytes, &*shared.disk, &shared.path);
        Ok(())
    }
}

/// The thread that syncs a commit while the writer prepares the next one. It ends when this is dropped.
pub(super) struct SyncThread {
    jobs: Sender<Job>,
    outcomes: Receiver<Outcome>,
}

struct Job {
    commit: UnsyncedCommit,
    barriers: Vec<Barrier>,
    /// Receives the batches of the next commit. A log has only one commit in flight, so they wait for this one.
    next: Receiver<InFlightLogs>,
}

impl SyncThread {
    /// `None` if no thread can be started. Then the writer syncs all commits itself.
    pub(super) fn start<'scope>(scope: &'scope Scope<'scope, '_>, shared: Arc<DirShared>) -> Option<Self> {
        let (jobs, queued) = channel::<Job>();
        let (done, outcomes) = channel::<Outcome>();
        let run = move || {
            for Job { commit, barriers, next } in queued {
                let outcome = commit.sync_and_publish(&shared).map_err(|error| shared.fence(error));
                answer(barriers, &outcome);
                if let Ok(logs) = next.recv()
                    && !shared.is_fenced()
                {
                    publish_in_flight(logs);
                }
                // The writer may have panicked.
                let _ = done.send(outcome);
            }
        };
        std::thread::Builder::new().name("log-sync".to_owned()).spawn_scoped(scope, run).ok()?;
        Some(Self { jobs, outcomes })
    }

    /// Syncs and publishes `commit`, and answers its barriers, while the calling thread runs `prepare`. Returns when
    /// both are done. `prepare` gets a sender for the batches of the next commit.
    pub(super) fn sync_during<T>(
        &self,
        commit: UnsyncedCommit,
        barriers: Vec<Barrier>,
        prepare: impl FnOnce(Sender<InFlightLogs>) -> T,
    ) -> (Outcome, T) {
        const RUNS: &str = "the sync thread panics only on a broken invariant";
        let (in_flight, next) = channel();
        self.jobs.send(Job { commit, barriers, next }).expect(RUNS);
        let prepared = prepare(in_flight);
        (self.outcomes.recv().expect(RUNS), prepared)
    }
}

pub(super) fn publish_in_flight(logs: InFlightLogs) {
    for (log, in_flight) in logs {
        log.publish_in_flight(in_flight);
    }
}

pub(super) fn answer(barriers: Vec<Barrier>, outcome: &Outcome) {
    for barrier in barriers {
        // The receiver may not exist any more.
        let _ = barrier.send(outcome.clone());
    }
}
