//! The offsets that a request has yet to read in each partition, and the cursors that carry them to the next request.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;

use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_api::position::Position;
use millstream_api::records::{Direction, ReadParameters};
use millstream_client::{ClientError, TIMESTAMP_EARLIEST, TIMESTAMP_LATEST, TopicClient};
use millstream_record::RecordBatch;

use crate::refusal::{Refused, bad_request, refused};

/// Kafka reads only forwards. So older records are read in windows of offsets, with at most about this many bytes.
const WINDOW_BYTES: usize = 4 << 20;
/// The offsets of the first window.
const FIRST_SPAN: i64 = 64;

#[derive(Debug, Clone)]
pub struct Lane {
    pub partition: i32,
    /// The committed offsets of the partition when the request began.
    pub held: Range<i64>,
    pub unread: Range<i64>,
    /// The offsets of the next window.
    span: i64,
}

/// Fetched batches. They have all committed records within `offsets`, and may have others.
pub(super) struct Chunk {
    pub(super) partition: i32,
    pub(super) offsets: Range<i64>,
    pub(super) batches: Vec<Bytes>,
    pub(super) bytes: usize,
}

impl Lane {
    pub fn new(partition: i32, held: Range<i64>) -> Self {
        Self { partition, unread: held.clone(), held, span: FIRST_SPAN }
    }

    /// Returns a lane with one offset, or the reason why the partition does not have it.
    pub fn of_record(
        topic: &TopicClient,
        partition: i32,
        offset: i64,
    ) -> BoxFuture<'_, Result<Self, Refused>> {
        Box::pin(async move {
            let lane = whole_lanes(topic, Some(partition)).await?.remove(0);
            let Range { start, end } = lane.held;
            let why = match offset {
                _ if offset < start => format!("it begins at offset {start}, and older records were deleted"),
                _ if offset >= end => format!("its committed records end before offset {end}"),
                _ => return Ok(Self { unread: offset..offset + 1, ..lane }),
            };
            let why = format!("partition {partition} has no record at offset {offset}: {why}");
            Err(refused(StatusCode::NOT_FOUND, why))
        })
    }

    /// Returns the boundary between the offsets that were read and the others.
    pub fn position(&self, direction: Direction) -> i64 {
        match direction {
            Direction::Older => self.unread.end,
            Direction::Newer => self.unread.start,
        }
    }

    /// Leaves out the offsets that come before a position in this direction.
    pub fn skip_to(&mut self, direction: Direction, position: i64) {
        let position = Position::within(position, self.unread.start, self.unread.end);
        match direction {
            Direction::Older => self.unread.end = position,
            Direction::Newer => self.unread.start = position,
        }
    }

    pub fn offsets_left(&self) -> u64 {
        self.unread.end.abs_diff(self.unread.start)
    }

    /// Fetches the next unread offsets, of which there must be some. They stay unread.
    pub(super) fn fetch<'a>(
        &'a mut self,
        topic: &'a TopicClient,
        direction: Direction,
        fetch_bytes: i32,
    ) -> BoxFuture<'a, Result<Chunk, ClientError>> {
        Box::pin(async move {
            let Range { start: first, end } = self.unread;
            if direction == Direction::Newer {
                return self.read(topic, first..end, fetch_bytes, 0).await;
            }
            loop {
                let start = end.saturating_sub(self.span).max(first);
                let chunk = self.read(topic, start..end, fetch_bytes, WINDOW_BYTES).await?;
                if chunk.offsets.end < end {
                    self.span = ((chunk.offsets.end - start) / 2).max(1);
                    continue;
                }
                // Compaction can leave millions of offsets without a record.
                if chunk.bytes < WINDOW_BYTES / 2 {
                    self.span = self.span.saturating_mul(if chunk.bytes == 0 { 8 } else { 2 });
                }
                return Ok(chunk);
            }
        })
    }

    /// Fetches at least once, and then until it has all wanted offsets or more than `bytes_max`.
    async fn read(
        &self,
        topic: &TopicClient,
        wanted: Range<i64>,
        fetch_bytes: i32,
        bytes_max: usize,
    ) -> Result<Chunk, ClientError> {
        let offsets = wanted.start..wanted.start;
        let mut chunk = Chunk { partition: self.partition, offsets, batches: Vec::new(), bytes: 0 };
        while chunk.offsets.end < wanted.end && chunk.bytes <= bytes_max {
            let (fetched, next_offset) = topic.fetch(self.partition, chunk.offsets.end, fetch_bytes).await?;
            // The client has checked the batches.
            for batch in RecordBatch::batches(&fetched).map_while(Result::ok) {
                if batch.base_offset() < wanted.end {
                    // The first batch may begin earlier, and need not be fetched again.
                    chunk.offsets.start = chunk.offsets.start.min(batch.base_offset().max(self.unread.start));
                    chunk.bytes += batch.size_in_bytes();
                    chunk.batches.push(fetched.slice_ref(batch.bytes()));
                }
            }
            chunk.offsets.end = next_offset.min(wanted.end);
        }
        Ok(chunk)
    }
}

/// Returns a lane with all committed offsets for one partition, or for each.
pub fn whole_lanes(topic: &TopicClient, partition: Option<i32>) -> BoxFuture<'_, Result<Vec<Lane>, Refused>> {
    Box::pin(async move {
        let partitions: Vec<i32> = match partition {
            Some(partition) => vec![existing(topic, partition)?],
            None => (0..topic.partitions()).collect(),
        };
        let explain =
            |error: ClientError| name_leaderless(error.into(), &partitions, topic.partitions_with_leaders());
        let starts = topic.offsets(&partitions, TIMESTAMP_EARLIEST).await.map_err(explain)?;
        let ends = topic.offsets(&partitions, TIMESTAMP_LATEST).await.map_err(explain)?;
        let lane = |(partition, start): (i32, i64)| Lane::new(partition, start..ends[&partition].max(start));
        Ok(starts.into_iter().map(lane).collect())
    })
}

/// Adds the partitions without a leader to the reason why a topic is unavailable.
fn name_leaderless(Refused(status, why): Refused, partitions: &[i32], with_leaders: &[i32]) -> Refused {
    let leaderless: Vec<String> =
        partitions.iter().filter(|of| !with_leaders.contains(of)).map(ToString::to_string).collect();
    if status != StatusCode::SERVICE_UNAVAILABLE || leaderless.is_empty() {
        return Refused(status, why);
    }
    let remedy =
        if with_leaders.is_empty() { "" } else { ". The others can be read one by one: choose a partition" };
    Refused(status, format!("partitions without a leader: {} ({why}){remedy}", leaderless.join(", ")))
}

pub(super) fn existing(topic: &TopicClient, partition: i32) -> Result<i32, Refused> {
    let count = topic.partitions();
    let why = || format!("there is no partition {partition}: {} has {count}, counted from 0", topic.name());
    if (0..count).contains(&partition) { Ok(partition) } else { Err(refused(StatusCode::NOT_FOUND, why())) }
}

/// Returns the direction and the lanes that the parameters of a request select.
pub fn lanes<'a>(
    topic: &'a TopicClient,
    parameters: &'a ReadParameters,
) -> BoxFuture<'a, Result<(Direction, Vec<Lane>), Refused>> {
    Box::pin(async move {
        let mut lanes = whole_lanes(topic, parameters.partition).await?;
        let from = parameters.from.unwrap_or(Position::End);
        let usual = if from == Position::End { Direction::Older } else { Direction::Newer };
        let direction = parameters.direction.unwrap_or(usual);
        let (direction, positions, otherwise) = match (&parameters.cursor, from) {
            (Some(cursor), _) => {
                let invalid = || bad_request("the cursor is invalid: take it from an answer");
                let (direction, positions) = parse_cursor(cursor).ok_or_else(invalid)?;
                (direction, positions, 0)
            }
            (None, Position::Beginning) => (direction, BTreeMap::new(), 0),
            (None, Position::End) => (direction, BTreeMap::new(), i64::MAX),
            (None, Position::Offset(offset)) => (direction, BTreeMap::new(), offset),
            (None, Position::Timestamp(time_ms)) => {
                let partitions: Vec<i32> = lanes.iter().map(|lane| lane.partition).collect();
                let mut found = topic.offsets(&partitions, time_ms.max(0)).await?;
                // A negative offset means that all records are older.
                found.retain(|_, offset| *offset >= 0);
                (direction, found, i64::MAX)
            }
        };
        for lane in &mut lanes {
            lane.skip_to(direction, positions.get(&lane.partition).copied().unwrap_or(otherwise));
        }
        Ok((direction, lanes))
    })
}

/// Returns a cursor like `older.0-17.3-250`. It leaves out partitions whose position is 0.
pub fn cursor(direction: Direction, positions: impl Iterator<Item = (i32, i64)>) -> String {
    let mut cursor = if direction == Direction::Older { "older" } else { "newer" }.to_owned();
    for (partition, position) in positions.filter(|(_, position)| *position > 0) {
        write!(cursor, ".{partition}-{position}").expect("a string takes any text");
    }
    cursor
}

/// Returns the cursor of the unread offsets.
pub fn cursor_of(direction: Direction, lanes: &[Lane]) -> String {
    cursor(direction, lanes.iter().map(|lane| (lane.partition, lane.position(direction))))
}

pub fn parse_cursor(cursor: &str) -> Option<(Direction, BTreeMap<i32, i64>)> {
    let mut parts = cursor.split('.');
    let direction = match parts.next()? {
        "older" => Direction::Older,
        "newer" => Direction::Newer,
        _ => return None,
    };
    let position = |part: &str| {
        let (partition, position) = part.split_once('-')?;
        Some((partition.parse::<i32>().ok()?, position.parse::<i64>().ok()?))
    };
    Some((direction, parts.map(position).collect::<Option<_>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_partitions_without_a_leader() {
        let why = name_leaderless(refused(StatusCode::SERVICE_UNAVAILABLE, "x"), &[0, 1, 2], &[1]).1;
        assert!(why.contains("without a leader: 0, 2 (x)") && why.contains("one by one"), "{why}");
    }

    #[test]
    fn a_cursor_has_a_direction_and_positions() {
        let text = cursor(Direction::Older, [(0, 17), (1, 0), (3, i64::MAX)].into_iter());
        assert_eq!(parse_cursor(&text), Some((Direction::Older, BTreeMap::from([(0, 17), (3, i64::MAX)]))));
        assert_eq!(parse_cursor("newer"), Some((Direction::Newer, BTreeMap::new())));
        for invalid in ["", "up.0-1", "older.", "older.0", "older.x-1", "older.0-99999999999999999999"] {
            assert_eq!(parse_cursor(invalid), None, "{invalid}");
        }
    }
}
