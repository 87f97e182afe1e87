//! The queue of commands for the writer of a log dir.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use super::{DirShared, Log};
use crate::batch::BatchMeta;
use crate::error::{AppendError, StorageError};
use crate::segment::Segment;
use crate::span::Span;
use crate::state::Change;

/// The longest time for which a commit waits for announced commands, and the bytes from which it does not wait.
const LINGER_TIME_MAX: Duration = Duration::from_millis(2);
const LINGER_BYTES_MAX: usize = 256 << 10;

/// A command for the writer.
#[derive(Debug)]
pub(crate) enum Command {
    Create(Arc<Log>),
    Delete(Arc<Log>),
    Append {
        log: Arc<Log>,
        data: Bytes,
        metas: Vec<BatchMeta>,
    },
    Change {
        log: Arc<Log>,
        change: Change,
    },
    /// The segment's file is removed once this is synced.
    RemoveSegment(u32),
    /// The compacted segments take effect once this is synced.
    AddSegments(Arc<CompactedSegments>),
    /// Seals the newest segment and begins a new one.
    Roll,
    /// Confirms the last commit, if there was none since the previous command of this kind.
    Confirm,
    /// Gets a result when all earlier commands are on disk.
    Barrier(SyncSender<Result<(), Arc<StorageError>>>),
}

impl Command {
    /// Returns the bytes that the command keeps in memory.
    fn bytes(&self) -> usize {
        match self {
            Self::Append { data, metas, .. } => data.len() + metas.len() * size_of::<BatchMeta>(),
            _ => 0,
        }
    }

    /// Returns the number of entries that the command writes.
    fn entries(&self) -> usize {
        match self {
            Self::Append { metas, .. } => metas.len(),
            _ => 1,
        }
    }
}

/// Segments that compaction has written, with the spans of each log in them. They take effect when the writer commits
/// them.
#[derive(Debug)]
pub(crate) struct CompactedSegments {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) logs: Mutex<Vec<(Arc<Log>, Vec<Span>)>>,
}

impl CompactedSegments {
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u32> {
        self.segments.iter().map(|segment| segment.number)
    }

    /// Makes the segments visible to readers.
    pub(crate) fn publish(&self, shared: &DirShared) {
        shared.segments_mut().extend(self.segments.iter().map(|segment| (segment.number, segment.clone())));
        let logs = std::mem::take(&mut *self.logs.lock());
        for (log, spans) in logs {
            // A log that was deleted meanwhile has no live bytes in them.
            if shared.logs().contains_key(&log.topic_id_partition()) {
                log.inner_mut().replace_compacted(spans);
            }
        }
    }
}

/// The number of commands is unlimited, only their bytes are limited. The request memory already limits the bytes
/// that clients have in flight, and `bytes_max` is a second limit.
#[derive(Debug)]
pub(crate) struct Queue {
    bytes_max: usize,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    commands: VecDeque<Command>,
    bytes: usize,
    is_closed: bool,
    fenced: Option<Arc<StorageError>>,
    next_commit: NextCommit,
    /// True while the writer waits for announced commands.
    is_lingering: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum NextCommit {
    #[default]
    Prompt,
    /// More commands are announced.
    Lingers,
    /// A client waits for a queued command, so announcements have no effect.
    Urgent,
}

impl State {
    fn should_linger(&self) -> bool {
        self.next_commit == NextCommit::Lingers && self.bytes < LINGER_BYTES_MAX && !self.is_closed
    }
}

impl Queue {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, state: Mutex::default(), changed: Condvar::new() }
    }

    pub(crate) fn push(&self, command: Command) -> Result<(), AppendError> {
        let mut state = self.state.lock();
        if let Some(error) = &state.fenced {
            return Err(AppendError::Fenced(error.clone()));
        }
        let bytes = command.bytes();
        if bytes > 0 && state.bytes + bytes > self.bytes_max {
            return Err(AppendError::QueueFull { queued_bytes: state.bytes });
        }
        state.bytes += bytes;
        state.commands.push_back(command);
        let wakes = !(state.is_lingering && state.should_linger());
        drop(state);
        if wakes {
            self.changed.notify_one();
        }
        Ok(())
    }

    pub(crate) fn linger(&self) {
        let mut state = self.state.lock();
        if state.next_commit == NextCommit::Prompt {
            state.next_commit = NextCommit::Lingers;
        }
    }

    pub(crate) fn hurry(&self) {
        let mut state = self.state.lock();
        state.next_commit = if state.commands.is_empty() { NextCommit::Prompt } else { NextCommit::Urgent };
        if state.is_lingering {
            drop(state);
            self.changed.notify_one();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().commands.is_empty()
    }

    /// Returns true if commands are queued, with at least `bytes_min` bytes in total.
    pub(crate) fn has_bytes(&self, bytes_min: usize) -> bool {
        let state = self.state.lock();
        !state.commands.is_empty() && state.bytes >= bytes_min
    }

    /// Waits for commands, and takes as many as fit into one commit. `None` once the queue is closed and empty.
    pub(crate) fn take(&self, commit_bytes_max: usize, commit_entries_max: usize) -> Option<Vec<Command>> {
        let mut state = self.state.lock();
        while state.commands.is_empty() {
            if state.is_closed {
                return None;
            }
            self.changed.wait(&mut state);
        }
        if state.should_linger() {
            state.is_lingering = true;
            self.changed.wait_while_for(&mut state, |state| state.should_linger(), LINGER_TIME_MAX);
            state.is_lingering = false;
            // Only a fence takes commands away.
            state.commands.front()?;
        }
        state.next_commit = NextCommit::Prompt;
        let (mut bytes, mut entries, mut count) = (0, 0, 0);
        for command in &state.commands {
            let fits = bytes + command.bytes() <= commit_bytes_max
                && entries + command.entries() <= commit_entries_max;
            if count > 0 && !fits {
                break;
            }
            bytes += command.bytes();
            entries += command.entries();
            count += 1;
        }
        state.bytes -= bytes;
        Some(state.commands.drain(..count).collect())
    }

    /// Refuses new commands. The queued ones can still be taken.
    pub(crate) fn close(&self, error: StorageError) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.fenced.get_or_insert_with(|| Arc::new(error));
        drop(state);
        self.changed.notify_all();
    }

    /// Refuses new commands, and returns the queued ones.
    pub(crate) fn fence(&self, error: &Arc<StorageError>) -> VecDeque<Command> {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.fenced.get_or_insert_with(|| error.clone());
        state.bytes = 0;
        std::mem::take(&mut state.commands)
    }
}
