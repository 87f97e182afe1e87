//! Reads the letters of a dead letter topic.

use std::collections::BTreeMap;
use std::ops::Range;

use rdkafka::Message as _;
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Header};

use crate::cli::consume::POLL;
use crate::cli::consume::source::{Source, check_stall};
use crate::kafka::connection::Connection;
use crate::kafka::headers;
use crate::kafka::queries::{Cluster, Ranges, TopicPartition};
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use millstream_api::position::Position;
use millstream_base::gather::Gather as _;
use millstream_pipelines::dead_letters::{Letter, Replayed};

/// The most offsets that are read to count letters.
const COUNTED_MAX: u64 = 10_000;

/// The next step, as the visitor of a letter decides.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Next {
    Letter,
    /// Skip the rest of this letter's partition.
    OtherPartition,
    End,
}

/// Reads one dead letter topic, until the user interrupts.
pub(super) struct Reader<'a> {
    pub(super) connection: &'a Connection,
    pub(super) cluster: &'a Cluster,
    pub(super) topic: &'a str,
    pub(super) interrupt: &'a Interrupt,
}

impl Reader<'_> {
    /// Returns the offsets that each partition of the topic holds at present, or only those of `partition`.
    pub(super) fn offset_ranges(&self, partition: Option<i32>) -> Result<Ranges, Failure> {
        let wanted = self.cluster.partitions(&[self.topic.to_owned()], partition.as_slice(), "read")?;
        let held = self.cluster.held(&wanted)?;
        Ok(held.into_iter().map(|((_, partition), range)| (partition, range)).gather())
    }

    /// Cuts the ranges in `held` so that they begin at `position`.
    pub(super) fn ranges_from(&self, mut held: Ranges, position: Position) -> Result<Ranges, Failure> {
        let partitions: Vec<TopicPartition> =
            held.keys().map(|index| (self.topic.to_owned(), *index)).collect();
        for ((_, partition), offset) in self.cluster.offsets(&partitions, position)? {
            if let Some(range) = held.get_mut(&partition) {
                range.start = offset.clamp(range.start, range.end);
            }
        }
        Ok(held)
    }

    /// Calls `visit` for each letter until it returns [`Next::End`] or there are no more letters. Returns false if the user
    /// has interrupted.
    pub(super) fn read(
        &self,
        ranges: &Ranges,
        mut visit: impl FnMut(Letter) -> Result<Next, Failure>,
    ) -> Result<bool, Failure> {
        if ranges.values().all(Range::is_empty) {
            return Ok(true);
        }
        let Self { connection, topic, interrupt, .. } = *self;
        let mut source = Source::of_ranges(connection, topic, ranges)?;
        let mut quiet = Stopwatch::start();
        while !source.at_end() {
            if interrupt.requested() {
                return Ok(false);
            }
            match source.poll(POLL) {
                Some(Ok(message)) => {
                    let (partition, offset) = (message.partition(), message.offset());
                    let is_wanted = ranges.get(&partition).is_some_and(|range| range.contains(&offset));
                    let letter = (is_wanted && source.is_unread(partition)).then(|| letter_of(&message));
                    drop(message);
                    source.mark_read(partition, offset);
                    match letter.map(&mut visit).transpose()? {
                        Some(Next::End) => break,
                        Some(Next::OtherPartition) => source.reached_end(partition),
                        Some(Next::Letter) | None => {}
                    }
                    // The clock starts again after the visit, which may wait for the reader of the output.
                    quiet = Stopwatch::start();
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => source.reached_end(partition),
                Some(Err(error)) => return Err(Failure::kafka(format!("read {topic}"), &error)),
                None => check_stall(topic, quiet.seconds())?,
            }
        }
        Ok(true)
    }

    /// Returns the number of letters in these ranges that wait. Transactions and compaction leave offsets without a letter, so
    /// the newest offsets are read. Each older one counts as a letter, unless some of them may be done.
    pub(super) fn count_waiting(
        &self,
        ranges: &Ranges,
        replayed: &BTreeMap<i32, Replayed>,
    ) -> Result<u64, Failure> {
        let all_wait = replayed.values().all(|of| of.metadata().is_empty());
        let newest = newest_ranges(ranges, if all_wait { COUNTED_MAX } else { u64::MAX });
        let mut letters = 0;
        let is_whole = self.read(&newest, |letter| {
            letters += u64::from(!replayed.get(&letter.partition).is_some_and(|of| of.has(&letter)));
            Ok(Next::Letter)
        })?;
        let letters = if is_whole { letters } else { offsets(&newest) };
        Ok(offsets(ranges) - offsets(&newest) + letters)
    }
}

fn letter_of(message: &BorrowedMessage<'_>) -> Letter {
    let (headers, unreadable) = message.headers().map(headers::read).unwrap_or_default();
    let owned = |header: Header<'_, &[u8]>| (header.key.to_owned(), header.value.map(<[u8]>::to_vec));
    Letter {
        timestamp: message.timestamp().to_millis(),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        unreadable,
        ..Letter::with_headers(
            message.partition(),
            message.offset(),
            headers.into_iter().map(owned).collect(),
        )
    }
}

fn offsets(ranges: &Ranges) -> u64 {
    ranges.values().map(|range| (range.end - range.start).max(0).unsigned_abs()).sum()
}

/// Returns the ranges of the newest offsets: an equal share of `offsets` for each partition, and at least one.
pub(super) fn newest_ranges(held: &Ranges, offsets: u64) -> Ranges {
    let share = i64::try_from(offsets / held.len().max(1) as u64).unwrap_or(i64::MAX).max(1);
    let last = |(partition, range): (&i32, &Range<i64>)| {
        (*partition, range.end.saturating_sub(share).max(range.start)..range.end)
    };
    held.iter().map(last).gather()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_offsets_are_the_last_of_each_partition() {
        let held = BTreeMap::from([(0, 10..100), (1, 95..100), (2, 0..0)]);
        assert_eq!(newest_ranges(&held, 30), BTreeMap::from([(0, 90..100), (1, 95..100), (2, 0..0)]));
        assert_eq!(newest_ranges(&held, 0), BTreeMap::from([(0, 99..100), (1, 99..100), (2, 0..0)]));
        assert_eq!(newest_ranges(&held, u64::MAX), held);
        assert_eq!(newest_ranges(&BTreeMap::new(), 5), BTreeMap::new());
    }
}
