//! Follows changelogs and results, and keeps the last record of each key. Two topics can be the old and the new side of
//! one table.
//!
//! A comparison scans all rows once, and marks those that differ. From then on, each record that arrives marks its row.
//! So the last comparison, for which the results pause, looks only at marked rows.

use std::collections::BTreeSet;
use std::ops::Range;

use millstream_record::{Header, RecordBody};
use millstream_runtime::clock::SharedClock;
use millstream_runtime::partitioner::Partitioner;
use millstream_runtime::stage::TopicPartition;
use millstream_runtime::state::{COMPLETE_FROM, EVENT_TIME, is_expiry, wall_timer_at};

use super::read::{Reader, numbered};
use super::rows::SortedRows;
use crate::dependencies::Dependencies;
use crate::error::TransferError;

/// The first byte of a key in the sorted rows. Then come table, partition, and the length and the bytes of the record's
/// key. A row ends with its side, so that its two sides are neighbours.
const ROW: u8 = b'r';
const MARK: u8 = b'm';
const HEAD_BYTES: usize = 13;
/// The beginnings of the headers in which the host notes where a record comes from.
const HOST_HEADERS: [&[u8]; 2] = [b"millstream.", b"__"];
/// The rows that are looked up together. Each may have two megabytes.
const ROWS_TOGETHER: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Old,
    New,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    State,
    Results,
}

/// A topic that is followed.
pub(crate) struct Log {
    pub(crate) partitions: Vec<TopicPartition>,
    content: Content,
    /// None if only its event time is of interest.
    place: Option<(u32, Side)>,
    /// The offsets from which it is read on. Empty stands for the beginning.
    pub(crate) next: Vec<i64>,
    /// The latest event time of its partitions.
    pub(crate) event_time: Option<i64>,
    /// The timers of the node's clock that were due when they were read, and have not fired.
    due_timers: BTreeSet<(i32, Vec<u8>)>,
    /// True if a plugin has waited for a time of the node's clock. A timer at 0 only continues long work.
    pub(crate) follows_clock: bool,
    /// True if a plugin has stored an entry that expires by the node's clock.
    pub(crate) has_lifetimes: bool,
    /// True while each result has been in the partition that the default partitioner gives its key.
    is_hashed: bool,
}

impl Log {
    pub(crate) fn new(topic: &str, partitions: i32, content: Content, place: Option<(u32, Side)>) -> Self {
        let partitions = numbered(topic, partitions);
        Self {
            partitions,
            content,
            place,
            next: Vec::new(),
            event_time: None,
            due_timers: BTreeSet::new(),
            follows_clock: false,
            has_lifetimes: false,
            is_hashed: true,
        }
    }

    pub(crate) fn has_due_timers(&self) -> bool {
        !self.due_timers.is_empty()
    }

    fn hashed_partition(&self, key: &[u8]) -> i32 {
        let count = i32::try_from(self.partitions.len()).expect("it was a number of partitions");
        Partitioner::default().partition(key, count)
    }

    /// Returns the partitions that may have a result with this key.
    fn partitions_for(&self, key: &[u8]) -> impl Iterator<Item = i32> {
        let only = self.is_hashed.then(|| self.hashed_partition(key));
        self.partitions.iter().map(|of| of.partition).filter(move |at| only.is_none_or(|only| only == *at))
    }
}

/// The last record of a key, which may be a tombstone: its timestamp, and then its body.
#[derive(Clone)]
pub(crate) struct Row(Vec<u8>);

impl Row {
    pub(crate) fn timestamp(&self) -> i64 {
        i64::from_be_bytes(*self.0.first_chunk().expect("a row begins with its timestamp"))
    }

    pub(crate) fn body(&self) -> RecordBody<'_> {
        RecordBody::trusted(&self.0[size_of::<i64>()..])
    }

    pub(crate) fn value(&self) -> Option<&[u8]> {
        self.body().fields().1
    }

    fn own_headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let is_own = |header: &Header<'_>| !HOST_HEADERS.iter().any(|start| header.key.starts_with(start));
        self.body().fields().2.filter(is_own).map(|header| (header.key, header.value))
    }
}

/// The two sides of a key.
pub(crate) struct Pair {
    /// The key in the sorted rows, without its first byte and its side.
    place: Vec<u8>,
    pub(crate) old: Option<Row>,
    pub(crate) new: Option<Row>,
    /// True if a record has come since [`Tables::begin_round`].
    pub(crate) is_changing: bool,
}

impl Pair {
    fn number(&self, at: usize) -> [u8; 4] {
        *self.place[at..].first_chunk().expect("a place begins with three numbers")
    }

    pub(crate) fn table(&self) -> usize {
        u32::from_be_bytes(self.number(0)) as usize
    }

    pub(crate) fn partition(&self) -> i32 {
        i32::from_be_bytes(self.number(4))
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.place[HEAD_BYTES - 1..]
    }

    /// Returns the place of its key in another partition.
    fn place_in(&self, partition: i32) -> Vec<u8> {
        [&self.number(0)[..], &partition.to_be_bytes(), &self.place[8..]].concat()
    }

    /// Returns the old and the new row, without tombstones.
    pub(crate) fn present(&self) -> [Option<&Row>; 2] {
        [&self.old, &self.new].map(|row| row.as_ref().filter(|row| row.value().is_some()))
    }

    pub(crate) fn differs(&self) -> bool {
        match self.present() {
            [Some(old), Some(new)] => old.value() != new.value() || old.own_headers().ne(new.own_headers()),
            [old, new] => old.is_some() != new.is_some(),
        }
    }
}

/// The position of a scan.
pub(crate) struct Cursor {
    /// [`ROW`] or [`MARK`]. The range is used up before the marks of its last page are.
    first: u8,
    range: Range<Vec<u8>>,
    /// A row whose new side may begin the next page.
    unfinished: Option<Pair>,
    marks: std::vec::IntoIter<(Vec<u8>, Vec<u8>)>,
}

impl Cursor {
    pub(crate) fn all_rows() -> Self {
        Self::of(ROW)
    }

    pub(crate) fn marked_rows() -> Self {
        Self::of(MARK)
    }

    fn of(first: u8) -> Self {
        Self { first, range: vec![first]..vec![first + 1], unfinished: None, marks: Vec::new().into_iter() }
    }
}

/// See the module's documentation.
pub(crate) struct Tables {
    reader: Reader,
    clock: SharedClock,
    rows: SortedRows,
    pub(crate) logs: Vec<Log>,
    /// The number of the round with which records mark their rows. 0 before the first scan.
    round: u32,
    key_buffer: Vec<u8>,
}

impl Tables {
    pub(crate) fn new(node: &Dependencies, reader: &Reader, pipeline: &str) -> Self {
        let rows = SortedRows::new(&node.state_stores, pipeline);
        Self {
            reader: reader.clone(),
            clock: node.clock.clone(),
            rows,
            logs: Vec::new(),
            round: 0,
            key_buffer: Vec::new(),
        }
    }

    pub(crate) fn has_scanned(&self) -> bool {
        self.round > 0
    }

    /// Reads all logs as far as their transactions are decided.
    pub(crate) async fn follow_all(&mut self) -> Result<(), TransferError> {
        for log in 0..self.logs.len() {
            let ends = self.reader.stable_ends(&self.logs[log].partitions).await?;
            self.follow(log, &ends).await?;
        }
        Ok(())
    }

    /// Reads all that has been written to a log by now.
    pub(crate) async fn follow_settled(&mut self, log: usize) -> Result<(), TransferError> {
        let ends = self.reader.settled_ends(&self.logs[log].partitions).await?;
        self.follow(log, &ends).await
    }

    pub(crate) async fn follow(&mut self, log: usize, ends: &[i64]) -> Result<(), TransferError> {
        let partitions = self.logs[log].partitions.clone();
        if self.logs[log].next.is_empty() {
            self.logs[log].next = self.reader.starts(&partitions).await?;
        }
        for (at, of) in partitions.iter().enumerate() {
            let mut unread = self.logs[log].next[at]..ends[at];
            while !unread.is_empty() {
                let portion = self.reader.portion(of, &mut unread).await?;
                for part in portion.parts()? {
                    part.each_record(&mut |timestamp, body| self.add(log, of.partition, timestamp, body))?;
                    // The requests of the running stages share this thread.
                    tokio::task::yield_now().await;
                }
                self.logs[log].next[at] = unread.start;
                self.limit_memory().await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn limit_memory(&mut self) -> Result<(), TransferError> {
        Ok(self.rows.limit_memory().await?)
    }

    /// Adds a record of a log. Call [`Self::limit_memory`] after some megabytes.
    pub(crate) fn add(
        &mut self,
        log: usize,
        partition: i32,
        timestamp: i64,
        body: RecordBody<'_>,
    ) -> Result<(), TransferError> {
        let log = &mut self.logs[log];
        let (Some(key), value, _) = body.fields() else {
            let topic = &log.partitions[0].topic;
            return Err(TransferError::Failed(format!(
                "topic {topic} has a record without a key, which is no row"
            )));
        };
        if log.content == Content::State {
            log.follows_clock |= value.is_some() && wall_timer_at(key).is_some_and(|at| at > 0);
            log.has_lifetimes |= is_expiry(key);
            match (key, wall_timer_at(key)) {
                // It names an offset of this changelog, and means nothing in another.
                (COMPLETE_FROM, _) => return Ok(()),
                (EVENT_TIME, _) => log.event_time = log.event_time.max(event_time_in(value)),
                (_, Some(at)) if value.is_some() && at <= self.clock.wall_ms() => {
                    log.due_timers.insert((partition, key.to_vec()));
                }
                (_, Some(_)) => _ = log.due_timers.remove(&(partition, key.to_vec())),
                (_, None) => {}
            }
        }
        let Some((table, side)) = log.place else { return Ok(()) };
        if (log.content, side) == (Content::Results, Side::New) {
            log.is_hashed &= partition == log.hashed_partition(key);
        }
        let length = u32::try_from(key.len()).expect("a batch has less than 4 GiB");
        let whole = &mut self.key_buffer;
        whole.clear();
        for part in [
            &[ROW][..],
            &table.to_be_bytes(),
            &partition.to_be_bytes(),
            &length.to_be_bytes(),
            key,
            &[side as u8],
        ] {
            whole.extend_from_slice(part);
        }
        self.rows.set(whole, &[&timestamp.to_be_bytes(), body.as_bytes()]);
        if self.round > 0 {
            whole[0] = MARK;
            self.rows.set(&whole[..whole.len() - 1], &[&self.round.to_be_bytes()]);
        }
        Ok(())
    }

    fn mark(&mut self, place: &[u8], round: Option<u32>) {
        self.rows.set(
            &[&[MARK], place].concat(),
            round.map(u32::to_be_bytes).as_ref().map(|round| &round[..]).as_slice(),
        );
    }

    /// Lets later records count as changes. The first call scans all rows, and later ones remove the marks of equal rows.
    pub(crate) async fn begin_round(&mut self) -> Result<(), TransferError> {
        let is_first = self.round == 0;
        let mut cursor = if is_first { Cursor::all_rows() } else { Cursor::marked_rows() };
        while let Some(pairs) = self.next(&mut cursor).await? {
            for pair in pairs.iter().filter(|pair| pair.differs() == is_first) {
                self.mark(&pair.place, is_first.then_some(0));
            }
            self.limit_memory().await?;
        }
        self.round += 1;
        Ok(())
    }

    /// Returns the next rows of a scan, in the order of their tables; none at its end.
    pub(crate) async fn next(&mut self, cursor: &mut Cursor) -> Result<Option<Vec<Pair>>, TransferError> {
        if cursor.first == MARK {
            return self.next_marked(cursor).await;
        }
        let page = self.rows.page(&mut cursor.range).await?;
        let mut pairs = Vec::from_iter(cursor.unfinished.take());
        if page.is_empty() {
            return Ok(Some(pairs).filter(|last| !last.is_empty()));
        }
        for (mut place, row) in page {
            let side = place.pop().expect("a row's key ends with its side");
            place.remove(0);
            if pairs.last().is_none_or(|last| last.place != place) {
                pairs.push(Pair { place, old: None, new: None, is_changing: false });
            }
            let pair = pairs.last_mut().expect("it was just added");
            *(if side == Side::Old as u8 { &mut pair.old } else { &mut pair.new }) = Some(Row(row));
        }
        cursor.unfinished = pairs.pop();
        Ok(Some(pairs))
    }

    /// Removes the old results whose keys the new side has in another partition, as after a topic has got more of them. Their
    /// tombstones would delete live rows in sinks.
    pub(crate) async fn remove_moved(&mut self, pairs: &mut Vec<Pair>) -> Result<(), TransferError> {
        let mut is_moved = vec![false; pairs.len()];
        let mut elsewhere = Vec::new();
        for (at, pair) in
            pairs.iter().enumerate().filter(|(_, pair)| matches!(pair.present(), [Some(_), None]))
        {
            let place = Some((u32::from_be_bytes(pair.number(0)), Side::New));
            let new = self.logs.iter().filter(|log| log.place == place && log.content == Content::Results);
            let others = new.flat_map(|log| log.partitions_for(pair.key()));
            elsewhere.extend(others.filter(|other| *other != pair.partition()).map(|other| (at, other)));
        }
        for together in elsewhere.chunks(ROWS_TOGETHER) {
            let keys = together.iter().map(|(at, other)| row_key(&pairs[*at].place_in(*other), Side::New));
            for ((at, _), row) in together.iter().zip(self.rows.values(keys.collect()).await?) {
                is_moved[*at] |= row.is_some_and(|row| Row(row).value().is_some());
            }
        }
        let mut is_moved = is_moved.into_iter();
        pairs.retain(|_| is_moved.next() == Some(false));
        Ok(())
    }

    async fn next_marked(&mut self, cursor: &mut Cursor) -> Result<Option<Vec<Pair>>, TransferError> {
        if cursor.marks.as_slice().is_empty() {
            cursor.marks = self.rows.page(&mut cursor.range).await?.into_iter();
        }
        let marks: Vec<_> = cursor.marks.by_ref().take(ROWS_TOGETHER).collect();
        let keys =
            marks.iter().flat_map(|(key, _)| [Side::Old, Side::New].map(|side| row_key(&key[1..], side)));
        let mut rows = self.rows.values(keys.collect()).await?.into_iter().map(|row| row.map(Row));
        let pair = |(key, round): (Vec<u8>, Vec<u8>)| Pair {
            place: key[1..].to_vec(),
            old: rows.next().flatten(),
            new: rows.next().flatten(),
            is_changing: round == self.round.to_be_bytes(),
        };
        Ok(Some(Vec::from_iter(marks.into_iter().map(pair))).filter(|pairs| !pairs.is_empty()))
    }
}

fn row_key(place: &[u8], side: Side) -> Vec<u8> {
    [&[ROW], place, &[side as u8]].concat()
}

/// Reads the value of [`EVENT_TIME`].
pub(crate) fn event_time_in(value: Option<&[u8]>) -> Option<i64> {
    str::from_utf8(value?).ok()?.parse().ok()
}
