//! The writer thread of a log dir. Only this thread appends, and it determines the order of everything on disk.
//!
//! Commands that are queued while one commit is synced form the next commit. It waits only for commands
//! that are announced.
//!
//! Under load, the sync thread syncs and publishes a commit while the writer prepares the next one: it copies the
//! batches, fills redb's pages and computes their checksums. Its first write waits for that sync (`file_sync.rs`).
//!
//! ```text
//! writer:       prepare 1 | write 1 | prepare 2 | wait | write 2   | prepare 3
//! sync thread:                      | sync 1           | publish 1 | sync 2
//! ```
//!
//! **Invariant**: the sync thread works only during `Writer::overlap`. So commits are published in order, and a roll
//! or a close finds all of them published.
//!
//! A test can open a log dir without a writer thread, and then decides when the writer takes a step.

mod syncing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use self::syncing::{Barrier, InFlightLogs, SyncThread, UnsyncedCommit, answer, publish_in_flight};
use super::LogNumber;
use super::commit::{COMMIT_ENTRIES_MAX, Commit};
use super::error::StorageError;
use super::partition::{Command, DirShared, Log};
use super::roll::{SEGMENT_NUMBER_STEP, create_segment, write_seal};
use super::schema::SealRow;
use super::segment::Segment;

/// The segment that is being written.
pub(crate) struct Active {
    pub(crate) segment: Arc<Segment>,
    /// True if an older release, with an older format, began the segment. Then it gets no more commits: the older
    /// release would take the rows of this one for damaged. It refuses a segment with a newer version in its header.
    pub(crate) is_older_format: bool,
    /// Position of the next batch.
    pub(crate) position: u64,
    /// Number of batches in the segment. It limits the size of the index in memory.
    pub(crate) entries: usize,
    pub(crate) next_commit: u64,
}

pub struct Writer {
    pub(crate) shared: Arc<DirShared>,
    pub(crate) active: Active,
    /// The logs whose creation is written. A checkpoint has the states of these logs.
    pub(crate) logs: BTreeMap<LogNumber, Arc<Log>>,
    pub(crate) sealing: Sealing,
    pub(crate) last_commit: LastCommit,
}

/// After a crash, redb takes a damaged last commit for a torn one, and silently undoes it. So an idle writer confirms
/// its last commit with an empty one. From then on, damage is an error, and no offset is given out twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastCommit {
    New,
    /// A [`Command::Confirm`] has come since the commit.
    Waiting,
    Confirmed,
}

/// How a full segment is sealed.
pub(crate) enum Sealing {
    /// By a separate thread. The handle is that of the last one.
    Thread(Option<JoinHandle<()>>),
    /// By the writer, before the next commit.
    Inline,
}

impl Writer {
    /// Writes commits until the log dir is closed or fails.
    pub(crate) fn run(mut self) {
        std::thread::scope(|scope| {
            let sync_thread = SyncThread::start(scope, Arc::clone(&self.shared));
            self.write_commits(sync_thread.as_ref());
        });
        self.join_seal();
        if !self.shared.is_fenced()
            && let Err(error) = self.active.segment.close_writable()
        {
            self.shared.fence(error);
        }
    }

    fn write_commits(&mut self, sync_thread: Option<&SyncThread>) {
        while let Some(begun) = self.begin() {
            let mut written = self.write(begun);
            while let Some(sync_thread) = sync_thread
                && let Some(last) = self.take_to_overlap(&mut written)
            {
                let Some(next) = self.overlap(sync_thread, last, written.barriers) else { return };
                written = next;
            }
            if !self.complete(written) {
                return;
            }
        }
    }

    /// Takes the commit if it is large, another large one is queued, and nothing must happen between the two.
    fn take_to_overlap(&self, written: &mut Written) -> Option<UnsyncedCommit> {
        if written.roll || written.confirm || self.is_full() {
            return None;
        }
        let bytes_min = self.shared.config.overlap_bytes_min;
        let commit = written.commit.as_mut().ok()?;
        commit.take_if(|last| last.commit.bytes >= bytes_min as u64 && self.shared.queue.has_bytes(bytes_min))
    }

    /// Prepares and writes the next commit, while the sync thread syncs and publishes the last one. `None` if the log
    /// dir has failed.
    fn overlap(
        &mut self,
        sync_thread: &SyncThread,
        last: UnsyncedCommit,
        barriers: Vec<Barrier>,
    ) -> Option<Written> {
        let (outcome, next) = sync_thread.sync_during(last, barriers, |in_flight| {
            let begun = self.build()?;
            // If the sync thread has panicked, `sync_during` panics, too.
            let _ = in_flight.send(self.in_flight(&begun));
            Some(self.write(begun))
        });
        let next = next?;
        if outcome.is_err() {
            answer(next.barriers, &outcome);
            return None;
        }
        Some(next)
    }

    /// Waits for commands, builds a commit from the queued ones, and lets followers read it. `None` if the queue is
    /// closed and empty, or if the log dir has failed.
    pub fn begin(&mut self) -> Option<PendingCommit> {
        let begun = self.build()?;
        publish_in_flight(self.in_flight(&begun));
        Some(begun)
    }

    fn in_flight(&self, begun: &PendingCommit) -> InFlightLogs {
        let Some(commit) = &begun.commit else { return Vec::new() };
        let logs = commit.in_flight(self.active.position);
        logs.map(|(touched, in_flight)| (Arc::clone(&touched.log), in_flight)).collect()
    }

    fn build(&mut self) -> Option<PendingCommit> {
        let taken = self.shared.queue.take(self.shared.config.commit_bytes_max, COMMIT_ENTRIES_MAX)?;
        let (mut commands, mut barriers) = (Vec::with_capacity(taken.len()), Vec::new());
        let (mut roll, mut confirm) = (false, false);
        for command in taken {
            match command {
                Command::Barrier(answer) => barriers.push(answer),
                Command::Roll => roll = true,
                Command::Confirm => confirm = true,
                command => commands.push(command),
            }
        }
        if self.active.is_older_format
            && !commands.is_empty()
            && let Err(error) = self.roll()
        {
            let error = self.shared.fence(error);
            answer(barriers, &Err(error));
            return None;
        }
        let started = self.shared.clock.monotonic();
        let commit = (!commands.is_empty()).then(|| Commit::build(commands, self.active.position));
        Some(PendingCommit { commit, started, barriers, roll, confirm })
    }

    /// Writes and syncs a commit. Returns false if the log dir has failed: then there are no more commits.
    pub fn finish(&mut self, begun: PendingCommit) -> bool {
        let written = self.write(begun);
        self.complete(written)
    }

    fn write(&mut self, begun: PendingCommit) -> Written {
        let PendingCommit { commit, started, barriers, roll, confirm } = begun;
        let commit = commit.map(|commit| self.write_commit(commit, started)).transpose();
        Written { commit, barriers, roll, confirm }
    }

    /// Syncs and publishes a commit on this thread. Returns false if the log dir has failed.
    fn complete(&mut self, written: Written) -> bool {
        let Written { commit, barriers, roll, confirm } = written;
        let committed =
            commit.and_then(|commit| commit.map_or(Ok(()), |commit| commit.sync_and_publish(&self.shared)));
        let committed = committed.and_then(|()| if confirm { self.confirm() } else { Ok(()) });
        let result =
            committed.and_then(|()| self.roll_if_due(roll)).map_err(|error| self.shared.fence(error));
        answer(barriers, &result);
        result.is_ok()
    }

    /// Returns true if [`begin`](Self::begin) would wait.
    pub fn is_idle(&self) -> bool {
        self.shared.queue.is_empty()
    }

    fn write_commit(&mut self, commit: Commit, started: Duration) -> Result<UnsyncedCommit, StorageError> {
        let position = self.active.position;
        let segment = self.active.segment.clone();
        let number = self.active.next_commit;
        let sync = segment.write_unsynced(|database| commit.write(database, &segment, number, position))?;

        self.last_commit = LastCommit::New;
        self.active.next_commit += 1;
        self.active.position += commit.bytes;
        self.active.entries += commit.batches;
        for log in &commit.created {
            self.logs.insert(log.number, Arc::clone(log));
        }
        for log in &commit.deleted {
            self.logs.remove(&log.number);
        }
        Ok(UnsyncedCommit { commit, segment, position, sync, started })
    }

    fn confirm(&mut self) -> Result<(), StorageError> {
        match self.last_commit {
            LastCommit::New => self.last_commit = LastCommit::Waiting,
            // On a full disk, even an empty commit may fail.
            LastCommit::Waiting if !self.shared.space.is_low() => {
                let path = &self.active.segment.path;
                self.active.segment.write(|database| {
                    let transaction = database.begin_write().map_err(StorageError::segment(path))?;
                    transaction.commit().map_err(StorageError::segment(path))
                })?;
                self.last_commit = LastCommit::Confirmed;
            }
            LastCommit::Waiting | LastCommit::Confirmed => {}
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        let config = &self.shared.config;
        self.active.position >= config.segment_bytes || self.active.entries >= config.segment_entries_max
    }

    fn roll_if_due(&mut self, asked: bool) -> Result<(), StorageError> {
        let config = &self.shared.config;
        let (bytes, entries) = (self.active.position, self.active.entries);
        // On request, even an empty segment is rolled: the numbers between two segments limit how many compacted ones
        // fit there.
        if !self.is_full() && !asked {
            return Ok(());
        }
        // Only one segment is sealed at a time, which limits the indexes in memory. If the disk is too slow for that,
        // the new segment may reach twice its size before the writer waits.
        let is_pending = matches!(&self.sealing, Sealing::Thread(Some(seal)) if !seal.is_finished());
        if is_pending && bytes < 2 * config.segment_bytes && entries < 2 * config.segment_entries_max {
            return Ok(());
        }
        self.join_seal();
        // If the seal failed, no segment is created: at the next start, the unsealed segment must be next to the
        // newest.
        if self.shared.is_fenced() { Ok(()) } else { self.roll() }
    }

    /// Begins a new segment, and seals the old one. The seal of an earlier segment must be complete.
    fn roll(&mut self) -> Result<(), StorageError> {
        let old = self.active.segment.clone();
        let next =
            create_segment(&self.shared, next_number(old.number), self.active.next_commit, &self.logs)?;
        let seal = SealRow { end_commit: self.active.next_commit, end_position: self.active.position };
        // At first, a new file takes more space than its commits.
        self.shared.space.check(&*self.shared.disk, &self.shared.path);
        self.active.segment = next;
        self.active.is_older_format = false;
        self.active.position = 0;
        self.active.entries = 0;

        let shared = self.shared.clone();
        let logs: Vec<Arc<Log>> = self.logs.values().cloned().collect();
        let write = move || {
            let started = shared.clock.monotonic();
            match write_seal(&old, &logs, &seal) {
                Ok(()) => {
                    // Its file is closed, but the places of its pieces are still in memory.
                    shared.opened(&old);
                    shared.metrics.sealed(shared.clock.monotonic() - started);
                }
                Err(error) => drop(shared.fence(error)),
            }
        };
        match &mut self.sealing {
            Sealing::Inline => write(),
            Sealing::Thread(sealing) => {
                let thread = std::thread::Builder::new().name("log-seal".to_owned()).spawn(write);
                let failed = StorageError::io("start a thread for", &self.shared.path);
                *sealing = Some(thread.map_err(failed)?);
            }
        }
        Ok(())
    }

    fn join_seal(&mut self) {
        if let Sealing::Thread(sealing) = &mut self.sealing
            && let Some(seal) = sealing.take()
        {
            seal.join().expect("sealing panics only on a broken invariant");
        }
    }
}

/// Returns the number of the next segment. With 16 MiB for each segment, the numbers last for a pebibyte.
fn next_number(number: u32) -> u32 {
    number.checked_add(SEGMENT_NUMBER_STEP).expect("segments' numbers don't run out")
}

/// A commit that is about to be written.
pub struct PendingCommit {
    commit: Option<Commit>,
    started: Duration,
    barriers: Vec<Barrier>,
    roll: bool,
    confirm: bool,
}

/// A [`PendingCommit`] between its write and its sync.
struct Written {
    commit: Result<Option<UnsyncedCommit>, StorageError>,
    barriers: Vec<Barrier>,
    roll: bool,
    confirm: bool,
}
