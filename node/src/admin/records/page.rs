//! Reads a page of records from several partitions, and merges them by time.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use millstream_api::records::Direction;
use millstream_topic_records::lane::{Lane, cursor};
use millstream_topic_records::select::{Reader, Room, Selected, Selector};
use tokio::time::{Instant, timeout_at};

use crate::admin::{Refused, unavailable};

/// After this time a page ends with the records that it has.
const PAGE_TIME_MAX: Duration = Duration::from_secs(15);
/// A page gets no further record when it has this many bytes. Its partitions together read as much ahead.
const PAGE_BYTES: usize = 8 << 20;
/// The number of partitions that are read at a time.
const READS_MAX: usize = 8;

pub(in crate::admin) struct Page<T> {
    pub(in crate::admin) items: Vec<T>,
    /// Each lane, with the offsets whose records are in this page.
    covered: Vec<(Lane, Range<i64>)>,
}

impl<T> Page<T> {
    pub(in crate::admin) fn older(&self) -> Option<String> {
        let has_older = self.covered.iter().any(|(lane, covered)| lane.held.start < covered.start);
        let positions = self.covered.iter().map(|(lane, covered)| (lane.partition, covered.start));
        has_older.then(|| cursor(Direction::Older, positions))
    }

    pub(super) fn newer(&self) -> String {
        cursor(Direction::Newer, self.ends())
    }

    /// Returns the offset after this page in each partition.
    pub(super) fn ends(&self) -> impl Iterator<Item = (i32, i64)> {
        self.covered.iter().map(|(lane, covered)| (lane.partition, covered.end))
    }

    pub(super) fn is_newest(&self) -> bool {
        self.covered.iter().all(|(lane, covered)| covered.end >= lane.held.end)
    }
}

/// A lane, and its records that were read and are not in the page yet.
struct Ahead<T> {
    lane: Lane,
    began: i64,
    items: VecDeque<Selected<T>>,
}

impl<T> Ahead<T> {
    fn covered(self, direction: Direction) -> (Lane, Range<i64>) {
        let (next, position) = (self.items.front().map(|next| next.offset), self.lane.position(direction));
        let covered = match direction {
            Direction::Older => next.map_or(position, |offset| offset + 1)..self.began,
            Direction::Newer => self.began..next.unwrap_or(position),
        };
        (self.lane, covered)
    }
}

pub(in crate::admin) async fn page<S: Selector>(
    reader: &Reader,
    lanes: Vec<Lane>,
    direction: Direction,
    selector: Arc<S>,
    limit: usize,
) -> Result<Page<S::Item>, Refused> {
    let until = Instant::now() + PAGE_TIME_MAX;
    let with_records = lanes.iter().filter(|lane| !lane.unread.is_empty()).count().max(1);
    let room = Room { records: limit, bytes: PAGE_BYTES / with_records + 1 };
    let ahead = |lane: Lane| Ahead { began: lane.position(direction), lane, items: VecDeque::new() };
    let mut all: Vec<Ahead<S::Item>> = lanes.into_iter().map(ahead).collect();
    let (mut items, mut bytes, mut is_late) = (Vec::new(), 0, false);
    while items.len() < limit && bytes < PAGE_BYTES {
        let mut reads: Vec<BoxFuture<'_, Result<(), Refused>>> = Vec::new();
        for ahead in all.iter_mut().filter(|ahead| ahead.items.is_empty() && !ahead.lane.unread.is_empty()) {
            reads.push(read_ahead(reader, ahead, direction, &selector, room).boxed());
        }
        match timeout_at(until, read_all(reads)).await {
            Ok(read) => read?,
            Err(_) => {
                is_late = true;
                break;
            }
        }
        let Some(next) = take_next(&mut all, direction) else { break };
        bytes += next.bytes;
        items.push(next.item);
    }
    let covered: Vec<_> = all.into_iter().map(|ahead| ahead.covered(direction)).collect();
    if is_late && covered.iter().all(|(_, covered)| covered.is_empty()) {
        let why = format!("can't read a record within {} s: choose one partition", PAGE_TIME_MAX.as_secs());
        return Err(unavailable(why));
    }
    Ok(Page { items, covered })
}

fn read_all(reads: Vec<BoxFuture<'_, Result<(), Refused>>>) -> BoxFuture<'_, Result<(), Refused>> {
    stream::iter(reads).buffer_unordered(READS_MAX).try_collect::<()>().boxed()
}

/// Reads until the lane has a record, or has ended.
async fn read_ahead<S: Selector>(
    reader: &Reader,
    ahead: &mut Ahead<S::Item>,
    direction: Direction,
    selector: &Arc<S>,
    room: Room,
) -> Result<(), Refused> {
    while ahead.items.is_empty() && !ahead.lane.unread.is_empty() {
        ahead.items = reader.step(&mut ahead.lane, direction, selector, room).await?.items;
    }
    Ok(())
}

fn take_next<T>(all: &mut [Ahead<T>], direction: Direction) -> Option<Selected<T>> {
    let heads = all.iter().enumerate().filter_map(|(at, ahead)| Some((ahead.items.front()?.timestamp, at)));
    let (_, at) = if direction == Direction::Older { heads.max() } else { heads.min() }?;
    all[at].items.pop_front()
}
