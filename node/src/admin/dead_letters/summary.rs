//! Counts the newest letters of a topic that wait, by cause. Offsets don't tell their number: transactions have offsets
//! without a letter.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_api::dead_letters::{LetterCause, LetterTopic};
use millstream_api::records::Direction;
use millstream_pipelines::dead_letters::Letter;
use tokio::time::Instant;

use super::letters::{ReplayGroup, Wanted};
use crate::admin::Refused;
use crate::admin::gate::Caller;
use crate::admin::parts::AdminParts;
use crate::admin::records::lane::{Lane, whole_lanes};
use crate::admin::records::select::Room;
use crate::admin::records::{open, reader};

/// Counting ends after this many records, or this time.
const COUNTED_MAX: u64 = 50_000;
const COUNT_TIME_MAX: Duration = Duration::from_secs(3);
/// The limit for causes that are told apart. Letters of further ones count only as waiting.
const CAUSES_MAX: usize = 200;
const STEP: Room = Room { records: 5000, bytes: 4 << 20 };

/// Returns the counts of a topic, without its name and its stages.
pub(super) async fn summary(node: &AdminParts, caller: &Caller, name: &str) -> Result<LetterTopic, Refused> {
    let reader = reader(node, open(node, caller, name).await?);
    let mut lanes = whole_lanes(&reader.topic, None).await?;
    if lanes.iter().all(|lane| lane.unread.is_empty()) {
        return Ok(LetterTopic::default());
    }
    let (replayed, problem) = ReplayGroup::new(node, caller, name).read_if_allowed(&reader.topic).await?;
    for lane in &mut lanes {
        lane.skip_to(Direction::Newer, replayed.get(&lane.partition).map_or(0, |of| of.offset()));
    }
    let wanted = Arc::new(Wanted { replayed, cause: None, includes_done: false });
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
    Ok(LetterTopic { waiting, uncounted, causes, problem, ..LetterTopic::default() })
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
