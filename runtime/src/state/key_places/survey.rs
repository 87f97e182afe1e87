//! Learns the keys of the other partitions, which other nodes may have.
//!
//! A key that a partition has admitted is in its committed ledger, or else in the input a little behind the ledger's position.
//! So of two partitions that get one key, at least one learns of the other. An input that can be read whole has all keys, and
//! no ledger is read. If the input has keys that never reach the state, a partition commits its claims before it compares them.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{self, StreamExt as _};
use millstream_port::{Changelog, Changelogs, StateError};

use super::known::{FIRST_KEYS, Known};
use super::ledger::{Line, POSITION_STEP, Scope};
use crate::state::budget::COMMIT_BYTES_MAX;
use crate::state::side_read::{ANSWER_TIME_MAX, News, Progress, READS_MAX, read};
use crate::state::topic_keys::KEYS_MAX;
use crate::time::Flows;

/// A task has read less of a partition beyond its last commit: it has at most three units, and each ends with a whole batch.
const UNCOMMITTED_BYTES_MAX: usize = 5 * COMMIT_BYTES_MAX;
/// The wait before a ledger is read again whose last transaction is still open.
const OPEN_WAIT: Duration = Duration::from_millis(20);

/// The places from which a survey reads.
pub(super) struct Source<'a> {
    pub(super) changelogs: &'a dyn Changelogs,
    /// Names the changelog, and the stage as its reader.
    pub(super) reader: Changelog,
    pub(super) inputs: &'a [Arc<str>],
    pub(super) offsets: Option<(&'a dyn Flows, &'a str)>,
    /// The offsets of the scope, by partition.
    pub(super) ranges: Vec<Range<i64>>,
    /// False if the input has keys that never reach the state.
    pub(super) reads_input: bool,
    pub(super) is_alone: bool,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) known: Known,
    scope: Scope,
    tracks: Vec<Track>,
    /// By partition.
    ledgers: HashMap<i32, Progress>,
    opened: BTreeSet<i32>,
    /// True if the ledgers were read, and all later claims were made on this node.
    knows_all: bool,
}

/// The progress in one partition of an input.
#[derive(Default)]
struct Track {
    topic: usize,
    partition: i32,
    progress: Progress,
    /// The position in its ledger.
    position: i64,
    /// The first offset and the bytes of each read.
    reads: VecDeque<(i64, usize)>,
    is_at_end: bool,
}

impl Track {
    /// True if it has been read further than its owner can be.
    fn is_ahead(&mut self) -> bool {
        self.reads.retain(|(from, _)| *from >= self.position + POSITION_STEP);
        self.is_at_end || self.reads.iter().map(|(_, bytes)| bytes).sum::<usize>() >= UNCOMMITTED_BYTES_MAX
    }
}

impl Survey {
    /// Notes that this node begins to work on a partition.
    pub(super) fn open(&mut self, scope: Scope, topics: usize, partition: i32) -> &mut Known {
        if self.scope != scope {
            let of_topic = |topic| {
                (0..scope.partitions).map(move |partition| Track { topic, partition, ..Track::default() })
            };
            let tracks = (0..topics).flat_map(of_topic).collect();
            *self = Self { known: Known::new(topics, scope.partitions), scope, tracks, ..Self::default() };
        }
        // Another node may have had it meanwhile.
        self.knows_all &= self.opened.insert(partition);
        &mut self.known
    }

    /// Learns all keys that other partitions have admitted so far.
    pub(super) async fn catch_up(&mut self, source: &Source<'_>) -> Result<(), StateError> {
        self.knows_all &= source.is_alone;
        if self.known.pin.is_some() || self.known.keys() >= KEYS_MAX {
            return Ok(());
        }
        let outcome = self.learn(source).await;
        if let Err(StateError::Damaged(reason)) = outcome {
            // A topic was created again, or has deleted records during a read.
            self.ledgers.clear();
            self.tracks.iter_mut().for_each(|track| {
                *track = Track { reads: VecDeque::new(), progress: Progress::default(), ..*track }
            });
            return Err(StateError::Unavailable(reason));
        }
        let has_first_keys =
            |track: &Track| track.is_at_end || self.known.has_first_keys(track.topic, track.partition);
        if outcome.is_ok()
            && (self.knows_all || !source.reads_input || self.tracks.iter().all(has_first_keys))
        {
            self.known.try_pin();
        }
        outcome
    }

    async fn learn(&mut self, source: &Source<'_>) -> Result<(), StateError> {
        if self.knows_all || (source.reads_input && self.try_inputs(source).await) {
            return Ok(());
        }
        self.read_ledgers(source).await?;
        self.knows_all = source.is_alone;
        self.tracks.iter_mut().for_each(|track| track.is_at_end = false);
        while source.reads_input && !source.is_alone && self.known.pin.is_none() {
            let behind: Vec<usize> =
                (0..self.tracks.len()).filter(|at| !self.tracks[*at].is_ahead()).collect();
            if behind.is_empty() {
                break;
            }
            self.read_inputs(source, behind, true).await?;
        }
        Ok(())
    }

    /// Returns true if the inputs had all keys, and were read to their ends. Reads on only while that can lead to a pin,
    /// which saves the claims of a backlog.
    async fn try_inputs(&mut self, source: &Source<'_>) -> bool {
        // A node that is alone only reads the input to stop before the first output.
        if source.is_alone && self.known.keys() > 2 * FIRST_KEYS {
            return false;
        }
        let mut unread: Vec<usize> = (0..self.tracks.len()).collect();
        while !unread.is_empty() {
            let before = self.known.keys();
            if !matches!(self.read_inputs(source, unread.clone(), false).await, Ok(true)) {
                return false;
            }
            let is_growing = self.known.keys() > before && self.known.may_pin();
            unread.retain(|at| {
                let Track { topic, partition, is_at_end, .. } = self.tracks[*at];
                is_growing && !is_at_end && !self.known.has_first_keys(topic, partition)
            });
        }
        self.tracks.iter().all(|track| track.is_at_end)
    }

    /// Reads about a MiB of each of these tracks. Returns false if it has left one out because records are deleted.
    async fn read_inputs(
        &mut self,
        source: &Source<'_>,
        tracks: Vec<usize>,
        skips: bool,
    ) -> Result<bool, StateError> {
        let mut reads: Vec<BoxFuture<'_, _>> = Vec::new();
        for at in tracks {
            let Track { topic, partition, ref mut progress, .. } = self.tracks[at];
            progress.next_offset = progress.next_offset.max(source.range(partition).start);
            let (of, progress) = (source.input(topic, partition), progress.clone());
            reads.push(async move { (at, source.read(&of, progress).await) }.boxed());
        }
        let (mut reads, mut is_whole) = (stream::iter(reads).buffer_unordered(READS_MAX), true);
        while let Some((at, news)) = reads.next().await {
            let (news, track) = (news?, &mut self.tracks[at]);
            if !skips && news.has_gaps(track.progress.next_offset) {
                is_whole = false;
                continue;
            }
            let end = source.range(track.partition).end;
            news.for_each_at(end, |record, _, _| {
                record.key.into_iter().for_each(|key| self.known.add(key, track.topic, track.partition));
            });
            if skips {
                track.reads.push_back((track.progress.next_offset, news.progress.bytes));
            }
            // Records that can't be read yet belong to an open transaction, so no task has them.
            track.is_at_end =
                news.is_complete || news.progress.bytes == 0 || news.progress.next_offset >= end;
            track.progress = news.progress;
        }
        Ok(is_whole)
    }

    async fn read_ledgers(&mut self, source: &Source<'_>) -> Result<(), StateError> {
        let mut reads: Vec<BoxFuture<'_, _>> = Vec::new();
        for partition in source.continued(self.scope.partitions).await? {
            let (progress, scope) = (self.ledgers.get(&partition).cloned().unwrap_or_default(), self.scope);
            reads.push(async move { (partition, source.ledger(scope, partition, progress).await) }.boxed());
        }
        let mut reads = stream::iter(reads).buffer_unordered(READS_MAX);
        while let Some((partition, read)) = reads.next().await {
            let (lines, progress) = read?;
            for line in lines {
                line.add_to(&mut self.known, partition);
                let Line::Position { topic, offset } = line else { continue };
                let own = self
                    .tracks
                    .iter_mut()
                    .filter(|track| (track.topic, track.partition) == (topic, partition));
                for track in own {
                    // After a build, the position may be that of another topic.
                    let end = source.changelogs.bounds(&source.input(topic, partition)).await?.stable_offset;
                    track.position = offset.min(end);
                    track.progress.next_offset = track.progress.next_offset.max(track.position);
                }
            }
            self.ledgers.insert(partition, progress);
        }
        Ok(())
    }
}

impl Source<'_> {
    /// True if only the committed ledgers show which keys other nodes take.
    pub(super) fn needs_commits(&self) -> bool {
        !self.reads_input && !self.is_alone
    }

    fn range(&self, partition: i32) -> &Range<i64> {
        &self.ranges[partition.unsigned_abs() as usize]
    }

    fn input(&self, topic: usize, partition: i32) -> Changelog {
        let name = &self.inputs[topic];
        let topic = self.offsets.map_or_else(|| Arc::clone(name), |(flows, _)| flows.stored_topic(name));
        Changelog { topic, partition, ..self.reader.clone() }
    }

    async fn read(&self, of: &Changelog, mut progress: Progress) -> Result<News, StateError> {
        progress.bytes = 0;
        let news = tokio::time::timeout(ANSWER_TIME_MAX, read(self.changelogs, of, progress)).await;
        news.map_err(|_| {
            StateError::Unavailable(format!("can't read the keys of {}-{} in time", of.topic, of.partition))
        })?
    }

    /// Returns the partitions that have offsets. The state of any other is about to be deleted.
    async fn continued(&self, partitions: i32) -> Result<BTreeSet<i32>, StateError> {
        let Some((flows, group)) = self.offsets else { return Ok((0..partitions).collect()) };
        let mut inputs = Vec::new();
        for topic in self.inputs {
            inputs.extend((0..partitions).map(|partition| (Arc::clone(topic), partition)));
        }
        let notes = flows.notes(group, &inputs).await.map_err(StateError::Unavailable)?;
        Ok(inputs.iter().zip(notes).filter_map(|(of, note)| note.and(Some(of.1))).collect())
    }

    /// Returns the entries that a ledger has got since `progress`.
    async fn ledger(
        &self,
        scope: Scope,
        partition: i32,
        mut progress: Progress,
    ) -> Result<(Vec<Line>, Progress), StateError> {
        let (of, prefix) = (Changelog { partition, ..self.reader.clone() }, scope.prefix());
        let bounds = self.changelogs.bounds(&of).await?;
        // A commit returns before its records can be read.
        let end = if self.needs_commits() { bounds.end_offset } else { bounds.stable_offset };
        let (mut lines, mut waited) = (HashMap::new(), Duration::ZERO);
        while progress.next_offset < end {
            let news = self.read(&of, progress).await?;
            news.for_each(|record, _| {
                if let Some(name) = record.key.and_then(|key| key.strip_prefix(&prefix[..])) {
                    lines.insert(
                        name.to_vec(),
                        record.value.and_then(|value| Line::parse(name, value, self.inputs)),
                    );
                }
            });
            if news.progress.bytes == 0 && news.progress.next_offset < end {
                if !news.is_complete || waited >= ANSWER_TIME_MAX {
                    return Err(StateError::Unavailable(format!(
                        "{}-{partition} can't be read to its end yet",
                        of.topic
                    )));
                }
                waited += OPEN_WAIT;
                tokio::time::sleep(OPEN_WAIT).await;
            }
            progress = news.progress;
        }
        Ok((lines.into_values().flatten().collect(), progress))
    }
}
