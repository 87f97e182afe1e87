//! Follows a topic for a person who watches it. If records come faster than anybody can read them, it shows the newest
//! and counts the others, so that it costs little on any topic.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use futures_util::stream;
use millstream_api::records::{Direction, ReadParameters, RecordLine};
use millstream_client::TIMESTAMP_LATEST;
use millstream_topic_records::lane::{Lane, cursor_of, lanes};
use millstream_topic_records::select::Reader;

use super::page::page;
use super::schemas::RecordSchemas;
use super::shown::Shown;
use super::{next_step, push_line, reader, refuse_conditions, streamed};
use crate::admin::extract::{Path, Query};
use crate::admin::gate::Caller;
use crate::admin::parts::AdminParts;
use crate::admin::permits::FOLLOWS_MAX;
use crate::admin::slots::Slot;
use crate::admin::{Refused, bad_request, unavailable};

/// The pause between two rounds, and after a round that has skipped records.
const INTERVAL: Duration = Duration::from_millis(500);
const BUSY_INTERVAL: Duration = Duration::from_secs(2);
/// The most new offsets that a round reads completely.
const ROUND_OFFSETS_MAX: u64 = 200;
/// If there are more, a round reads the last offsets of a few partitions, which take turns.
const SAMPLE_PARTITIONS: usize = 4;
const SAMPLE_OFFSETS: i64 = 25;

pub(in crate::admin) async fn follow(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
    Query(mut parameters): Query<ReadParameters>,
) -> Result<Response, Refused> {
    refuse_conditions(&parameters)?;
    let Some(permit) = node.permits.follows.try_take(caller.team().as_ref()) else {
        let why = format!("{FOLLOWS_MAX} clients follow topics already: close one");
        return Err(unavailable(why));
    };
    let partitions = node.broker.snapshot().partition_count(&name);
    let reader = reader(&node, &caller, &name).await?;
    parameters.direction.get_or_insert(Direction::Newer);
    let (Direction::Newer, lanes) = lanes(&reader.topic, &parameters).await? else {
        return Err(bad_request("only newer records can be followed"));
    };
    let shown = Arc::new(Shown::cut(&name).decoded_with(RecordSchemas::new(&node, &caller)));
    let rounds = Rounds { reader, lanes, shown, pause: Duration::ZERO, turn: 0 };
    let follower = Follower { node, caller, rounds, partitions, _permit: permit };
    Ok(streamed(stream::unfold(Some(follower), |follower| async move {
        let mut follower = follower?;
        let (lines, goes_on) = follower.next_lines().await;
        Some((Ok(lines), goes_on.then_some(follower)))
    })))
}

struct Follower {
    node: AdminParts,
    caller: Caller,
    rounds: Rounds,
    /// The number of partitions at the beginning.
    partitions: Option<i32>,
    _permit: Slot,
}

impl Follower {
    /// Returns the lines of the next round, and false if the stream ends. There is at least a line break, because a
    /// proxy closes a silent connection.
    async fn next_lines(&mut self) -> (Vec<u8>, bool) {
        let round = next_step(&self.node, &self.caller, self.rounds.next()).await;
        let is_same =
            self.node.broker.snapshot().partition_count(self.rounds.reader.topic.name()) == self.partitions;
        let (lines, goes_on) = match round {
            Ok(lines) => (lines, is_same),
            Err(Refused(StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS, why)) => {
                (vec![RecordLine::Waiting(why)], is_same)
            }
            Err(refused) => (vec![RecordLine::Error(refused.1)], false),
        };
        let mut text = if lines.is_empty() { vec![b'\n'] } else { Vec::new() };
        lines.iter().for_each(|line| push_line(&mut text, line));
        (text, goes_on)
    }
}

struct Rounds {
    reader: Reader,
    lanes: Vec<Lane>,
    shown: Arc<Shown>,
    /// Zero before the first round, and after a failed one it is [`BUSY_INTERVAL`].
    pause: Duration,
    turn: usize,
}

impl Rounds {
    async fn next(&mut self) -> Result<Vec<RecordLine>, Refused> {
        let pause = std::mem::replace(&mut self.pause, BUSY_INTERVAL);
        tokio::time::sleep(pause).await;
        let partitions: Vec<i32> = self.lanes.iter().map(|lane| lane.partition).collect();
        let ends = self.reader.topic.offsets(&partitions, TIMESTAMP_LATEST).await?;
        let grown = |lane: &Lane| {
            Lane::new(lane.partition, lane.unread.start..ends[&lane.partition].max(lane.unread.start))
        };
        let mut lanes: Vec<Lane> = self.lanes.iter().map(grown).collect();
        let has_news = lanes.iter().any(|lane| !lane.unread.is_empty());
        let missed = sample(&mut lanes, self.turn);
        self.turn = self.turn.wrapping_add(SAMPLE_PARTITIONS);
        let limit = ROUND_OFFSETS_MAX as usize;
        let page = page(&self.reader, lanes, Direction::Newer, Arc::clone(&self.shown), limit).await?;
        self.lanes = page.ends().map(|(partition, end)| Lane::new(partition, end..end)).collect();
        self.pause = if missed > 0 { BUSY_INTERVAL } else { INTERVAL };
        let mut lines: Vec<RecordLine> =
            (missed > 0).then_some(RecordLine::Missed(missed)).into_iter().collect();
        lines.extend(page.items.into_iter().map(RecordLine::Record));
        // After a failed round, the cursor tells the client that the topic is followed again.
        if has_news || pause != INTERVAL {
            lines.push(RecordLine::Cursor(cursor_of(Direction::Newer, &self.lanes)));
        }
        Ok(lines)
    }
}

/// Skips offsets if there are too many for a round. Returns their number.
fn sample(lanes: &mut [Lane], turn: usize) -> u64 {
    let before: u64 = lanes.iter().map(Lane::offsets_left).sum();
    if before <= ROUND_OFFSETS_MAX {
        return 0;
    }
    let mut grown: Vec<&mut Lane> = lanes.iter_mut().filter(|lane| !lane.unread.is_empty()).collect();
    let first = turn % grown.len();
    grown.rotate_left(first);
    for (at, lane) in grown.into_iter().enumerate() {
        lane.skip_to(
            Direction::Newer,
            lane.unread.end - if at < SAMPLE_PARTITIONS { SAMPLE_OFFSETS } else { 0 },
        );
    }
    before - lanes.iter().map(Lane::offsets_left).sum::<u64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_topic_is_sampled_and_the_rest_is_counted() {
        let check = |ends: &[i64], turn, missed, left: &[u64]| {
            let mut lanes: Vec<Lane> = ends.iter().map(|end| Lane::new(0, 0..*end)).collect();
            assert_eq!(sample(&mut lanes, turn), missed);
            assert_eq!(lanes.iter().map(Lane::offsets_left).collect::<Vec<_>>(), left);
        };
        check(&[150, 0, 50], 0, 0, &[150, 0, 50]);
        check(&[1000, 0, 3], 0, 975, &[25, 0, 3]);
        check(&[100; 6], 4, 500, &[25, 25, 0, 0, 25, 25]);
    }
}
