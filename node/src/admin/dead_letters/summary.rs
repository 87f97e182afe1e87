//! Counts the newest letters of a topic that wait, by cause. Offsets don't tell their number: transactions have offsets
//! without a letter.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use millstream_api::dead_letters::{LetterCause, LetterTopic};
use millstream_api::records::Direction;
use millstream_dead_letters::letters::{ReplayGroup, ReplayedByPartition, WantedLetters};
use millstream_pipelines::dead_letters::Letter;
use millstream_topic_records::lane::{Lane, whole_lanes};
use millstream_topic_records::select::Room;
use tokio::time::Instant;
use uuid::Uuid;

use crate::admin::Refused;
use crate::admin::gate::Caller;
use crate::admin::parts::AdminParts;
use crate::admin::records::reader;

/// Counting ends after this many records, or this time.
const COUNTED_MAX: u64 = 50_000;
const COUNT_TIME_MAX: Duration = Duration::from_secs(3);
/// The limit for causes that are told apart. Letters of further ones count only as waiting.
const CAUSES_MAX: usize = 200;
const STEP: Room = Room { records: 5000, bytes: 4 << 20 };
/// The limits for counts that are kept. They expire, because compaction changes no offset.
const KEPT_MAX: usize = 100;
const KEPT_TIME_MAX: Duration = Duration::from_secs(5 * 60);
/// A count of at least this many records is not repeated for a millisecond per record, even if new letters come.
const COSTLY_RECORDS: u64 = 1000;

/// The last counts. A caller gets one only if it may read the topic, and has itself read the offsets and the replays
/// that the count is based on.
#[derive(Default)]
pub(in crate::admin) struct Summaries(Mutex<BTreeMap<Key, Kept>>);

/// A topic's name and id, and true if the caller may not see its replays.
type Key = (String, Option<Uuid>, bool);

struct Kept {
    lanes: Vec<Lane>,
    replayed: ReplayedByPartition,
    counted: LetterTopic,
    /// The end of its use if no letter has come, and if some have.
    until: Instant,
    grown_until: Instant,
}

impl Summaries {
    /// Returns a count that still holds. Offsets that have come since then are uncounted.
    fn get(&self, key: &Key, lanes: &[Lane], replayed: &ReplayedByPartition) -> Option<LetterTopic> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let kept =
            all.get(key).filter(|kept| kept.replayed == *replayed && kept.lanes.len() == lanes.len())?;
        let mut grown = 0;
        for (old, new) in kept.lanes.iter().zip(lanes) {
            if old.held.start != new.held.start || old.held.end > new.held.end {
                return None;
            }
            grown += new.held.end.abs_diff(old.held.end);
        }
        let until = if grown == 0 { kept.until } else { kept.grown_until };
        let uncounted = kept.counted.uncounted + grown;
        (Instant::now() < until).then(|| LetterTopic { uncounted, ..kept.counted.clone() })
    }

    fn keep(&self, key: Key, kept: Kept) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        all.retain(|_, old| now < old.until);
        if all.len() < KEPT_MAX || all.contains_key(&key) {
            all.insert(key, kept);
        }
    }
}

/// Returns the counts of a topic that the caller may read, without its name and its stages.
pub(super) async fn summary(node: &AdminParts, caller: &Caller, name: &str) -> Result<LetterTopic, Refused> {
    let reader = reader(node, caller, name).await?;
    let mut lanes = whole_lanes(&reader.topic, None).await?;
    if lanes.iter().all(|lane| lane.unread.is_empty()) {
        return Ok(LetterTopic::default());
    }
    let (replayed, problem) = ReplayGroup::new(caller.kafka(), name).read_if_allowed(&reader.topic).await?;
    let id = node.broker.snapshot().topic(name).map(|topic| topic.id);
    let key = (name.to_owned(), id, problem.is_some());
    if let Some(counted) = node.summaries.get(&key, &lanes, &replayed) {
        return Ok(LetterTopic { problem, ..counted });
    }
    for lane in &mut lanes {
        lane.skip_to(Direction::Newer, replayed.get(&lane.partition).map_or(0, |of| of.offset()));
    }
    let wanted = Arc::new(WantedLetters { replayed: replayed.clone(), cause: None, includes_done: false });
    let (mut causes, mut waiting, mut records) = (BTreeMap::new(), 0, 0);
    let until = Instant::now() + COUNT_TIME_MAX;
    // The partitions take turns.
    for at in (0..lanes.len()).cycle() {
        if records >= COUNTED_MAX
            || Instant::now() >= until
            || lanes.iter().all(|lane| lane.unread.is_empty())
        {
            break;
        }
        if !lanes[at].unread.is_empty() {
            let selection = reader.step(&mut lanes[at], Direction::Older, &wanted, STEP).await?;
            records += selection.records;
            waiting += selection.items.len() as u64;
            selection.items.iter().for_each(|selected| count(&mut causes, &selected.item));
        }
    }
    let mut causes: Vec<LetterCause> = causes.into_values().collect();
    causes.sort_by_key(|cause| Reverse(cause.letters));
    let uncounted = lanes.iter().map(Lane::offsets_left).sum();
    let counted = LetterTopic { waiting, uncounted, causes, ..LetterTopic::default() };
    let now = Instant::now();
    let grown_until = now + Duration::from_millis(if records < COSTLY_RECORDS { 0 } else { records });
    // A count that has run out of time may get further the next time.
    let until = if uncounted > 0 && records < COUNTED_MAX { grown_until } else { now + KEPT_TIME_MAX };
    node.summaries.keep(key, Kept { lanes, replayed, counted: counted.clone(), until, grown_until });
    Ok(LetterTopic { problem, ..counted })
}

fn count(causes: &mut BTreeMap<String, LetterCause>, letter: &Letter) {
    let id = letter.cause_id();
    if causes.len() >= CAUSES_MAX && !causes.contains_key(&id) {
        return;
    }
    let (error, reason) = (letter.error.as_ref(), letter.short_reason());
    let cause = causes.entry(id.clone()).or_insert_with(|| LetterCause {
        id,
        stage: error.map(|error| error.stage.clone()).unwrap_or_default(),
        plugin: error.and_then(|error| error.plugin.clone()),
        reason: reason.to_owned(),
        ..LetterCause::default()
    });
    if cause.reason != reason {
        cause.reason = letter.reason_pattern();
    }
    cause.letters += 1;
    cause.newest_ms = cause.newest_ms.max(letter.timestamp.unwrap_or(0));
}
