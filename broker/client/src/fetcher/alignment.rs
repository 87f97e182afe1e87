//! In a backlog, the partitions that are behind in time are read first. Otherwise a partition with few records would run far
//! ahead, and all its windows would stay open until the others have followed.

use std::ops::RangeInclusive;
use std::time::Duration;

use millstream_port::FetchedPartition;
use millstream_record::RecordBatch;
use tokio::time::Instant;

use super::position::Position;

/// How long a partition waits before it is compared with the others again.
const WAIT: Duration = Duration::from_millis(20);

/// Returns the timestamps of the first and the last fetched batch, if the partition has more records after them.
pub(super) fn backlog_times(fetched: &FetchedPartition, next_offset: i64) -> Option<RangeInclusive<i64>> {
    if next_offset >= fetched.last_stable_offset {
        return None;
    }
    let batches = RecordBatch::batches(&fetched.batches).map_while(Result::ok);
    let mut times = batches
        .filter(|batch| !batch.is_control())
        .map(|batch| batch.max_timestamp())
        .filter(|time| *time >= 0);
    let first = times.next()?;
    Some(first..=times.last().unwrap_or(first).max(first))
}

/// Delays each partition whose last fetch is later in time than all fetched records of another partition. `is_read` is
/// false for a partition whose leader does not answer: such a partition delays no other.
pub(super) fn hold_back<'a>(
    positions: impl Iterator<Item = &'a mut Position>,
    is_read: impl Fn(&Position) -> bool,
    now: Instant,
) {
    let in_backlog = positions.filter(|position| position.is_due(now) && is_read(position));
    let in_backlog: Vec<_> =
        in_backlog.filter_map(|position| Some((position.backlog.clone()?, position))).collect();
    let Some(slowest) = in_backlog.iter().map(|(times, _)| *times.end()).min() else { return };
    for (_, position) in in_backlog.into_iter().filter(|(times, _)| *times.start() > slowest) {
        position.retry_at = Some(now + WAIT);
    }
}

#[cfg(test)]
mod tests {
    use millstream_port::TopicPartition;

    use super::*;

    #[tokio::test]
    async fn only_a_partition_that_is_a_whole_fetch_ahead_waits() {
        let position = |(partition, backlog)| {
            let mut position = Position::new(TopicPartition { topic: "t".into(), partition }, Some(0));
            position.backlog = backlog;
            position
        };
        let waiting = |hung: i32| {
            let backlogs = [Some(0..=10), Some(5..=50), Some(11..=90), None];
            let (mut positions, now): (Vec<Position>, _) =
                ((0..).zip(backlogs).map(position).collect(), Instant::now());
            hold_back(positions.iter_mut(), |position| position.partition.partition != hung, now);
            positions.iter().map(|position| !position.is_due(now)).collect::<Vec<_>>()
        };
        assert_eq!(waiting(-1), [false, false, true, false]);
        assert_eq!(waiting(0), [false; 4]);
    }
}
