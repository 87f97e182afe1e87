//! Reads the letters that a request selects, has them delivered, and remembers which are done.
//!
//! Letters are sent in chunks. After each chunk, the letters that were written are committed as done, also if others
//! have failed. So a letter is sent twice only if a broker or this process fails in between.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use millstream_api::dead_letters::{LetterFilter, LetterPlace, ReplayOutcome, ReplayRequest};
use millstream_api::position::Position;
use millstream_api::records::{Direction, ReadParameters};
use millstream_client::{SoleMember, TopicClient};
use millstream_pipelines::dead_letters::{Letter, Replayed};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::access::Access;
use super::delivery::{Delivery, Fate, ONE};
use super::inputs::Writer;
use super::letters::{ReplayGroup, ReplayedByPartition, WantedLetters};
use millstream_topic_records::lane::{Lane, cursor_of, lanes, parse_cursor};
use millstream_topic_records::no_record;
use millstream_topic_records::refusal::{Refused, refused};
use millstream_topic_records::select::{Reader, Room};
use millstream_topic_records::send::RecordBytes;

/// The letters that are sent before the replay commits.
const CHUNK: Room = Room { records: 100, bytes: 8 << 20 };
/// After this time a request ends with a cursor.
const REPLAY_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) struct Replay<'a> {
    request: Arc<ReplayRequest>,
    reader: Reader,
    lanes: Vec<Lane>,
    /// None if the request marks no letters as done.
    group: Option<(&'a ReplayGroup, &'a SoleMember)>,
    replayed: ReplayedByPartition,
    /// A hash of all that decides which letters are withheld.
    inputs_hash: String,
    delivery: Delivery,
}

impl Replay<'_> {
    pub(super) async fn run(
        access: Access,
        name: &str,
        request: ReplayRequest,
        correction: Option<RecordBytes>,
        client_left: CancellationToken,
    ) -> Result<(StatusCode, ReplayOutcome), Refused> {
        check(&request, name).map_err(|why| refused(StatusCode::BAD_REQUEST, why))?;
        let reader = access.open(name, Writer::Caller).await?;
        let inputs_hash =
            format!("{:x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(&access.inputs));
        let lanes = selected_lanes(&reader.topic, &request, &inputs_hash).await?;
        let group = request.filter.is_none().then(|| ReplayGroup::new(Arc::clone(&access.as_caller), name));
        let member = match &group {
            _ if request.dry_run => None,
            Some(group) => Some(group.lock(name).await?),
            // A replay with a filter needs no right to the group. Another Kafka has no lock for such a user, and two
            // replays at a time then send what they would send one after the other.
            None => match ReplayGroup::new(Arc::clone(&access.for_lock), name).lock(name).await {
                Err(Refused(StatusCode::FORBIDDEN, _)) => None,
                locked => Some(locked?),
            },
        };
        let replay = Box::pin(async {
            let mut replayed = match &group {
                Some(group) => group.read(&reader.topic).await?,
                None => BTreeMap::new(),
            };
            for lane in &lanes {
                replayed.entry(lane.partition).or_default().advance(lane.held.start);
            }
            let group = group.as_ref().zip(member.as_ref());
            if let Some((group, member)) = group {
                // No letter is sent unless the caller may commit. This also keeps the offsets from expiring.
                group.commit(member, &reader.topic, &replayed).await?;
            }
            let request = Arc::new(request);
            let delivery = Delivery::new(access, Arc::clone(&request), correction);
            let replay = Replay { request, reader, lanes, group, replayed, inputs_hash, delivery };
            Ok(replay.send(client_left).await)
        });
        match &member {
            Some(member) => member.during(replay).await,
            None => replay.await,
        }
    }

    async fn send(mut self, client_left: CancellationToken) -> (StatusCode, ReplayOutcome) {
        let mut lanes = std::mem::take(&mut self.lanes);
        let (status, error) = match self.replay_lanes(&mut lanes, &client_left).await {
            Ok(()) => (StatusCode::OK, None),
            Err(Refused(status, why)) => (status, Some(why)),
        };
        let is_throttled = status == StatusCode::TOO_MANY_REQUESTS;
        let continues = (error.is_none() || is_throttled) && lanes.iter().any(|lane| !lane.unread.is_empty());
        let parts =
            [cursor_of(Direction::Older, &lanes), cursor_of(Direction::Newer, &lanes), self.inputs_hash];
        let cursor = continues.then(|| parts.join("~"));
        (status, ReplayOutcome { error, is_throttled, cursor, ..self.delivery.outcome })
    }

    async fn replay_lanes(
        &mut self,
        lanes: &mut [Lane],
        client_left: &CancellationToken,
    ) -> Result<(), Refused> {
        let until = Instant::now() + REPLAY_TIME_MAX;
        for lane in lanes {
            if self.request.letter.is_none() {
                let replayed = self.replayed.entry(lane.partition).or_default();
                lane.skip_to(Direction::Newer, replayed.next_offset(self.request.cause.as_deref()));
            }
            while !lane.unread.is_empty() {
                self.replay_chunk(lane).await?;
                if Instant::now() >= until || client_left.is_cancelled() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn of(&mut self, lane: &Lane) -> &mut Replayed {
        self.replayed.entry(lane.partition).or_default()
    }

    fn wanted(&mut self, lane: &Lane, cause: Option<String>, includes_done: bool) -> Arc<WantedLetters> {
        Arc::new(WantedLetters {
            replayed: BTreeMap::from([(lane.partition, self.of(lane).clone())]),
            cause,
            includes_done,
        })
    }

    async fn replay_chunk(&mut self, lane: &mut Lane) -> Result<(), Refused> {
        let request = Arc::clone(&self.request);
        let start = lane.unread.start;
        // True if letters before this chunk may keep waiting.
        let leaves_gap =
            request.letter.is_some() || request.cause.is_some() || self.of(lane).offset() < start;
        let is_full = self.group.is_some() && self.of(lane).is_full();
        if is_full && leaves_gap {
            let why =
                "the group can't remember more single letters and causes: replay or dismiss all letters";
            return Err(refused(StatusCode::CONFLICT, why));
        }
        let wanted = self.wanted(lane, request.cause.clone(), request.letter.is_some());
        let selection =
            self.reader.step(lane, Direction::Newer, &wanted, if is_full { ONE } else { CHUNK }).await?;
        let mut letters: Vec<Letter> = selection.items.into_iter().map(|selected| selected.item).collect();
        if let Some(filter) = &request.filter {
            self.delivery.outcome.others +=
                letters.extract_if(.., |letter| !matches(filter, letter)).count() as u64;
        }
        if let Some(LetterPlace { partition, offset }) = request.letter {
            let letter = letters.first().ok_or_else(|| no_record(partition, offset))?;
            if wanted.is_done(letter) && !request.again && !request.dismiss {
                let why = "this letter was replayed or dismissed already: set `again` to send it once more";
                return Err(refused(StatusCode::CONFLICT, why));
            }
        }
        let mut fates = vec![Fate::Unsent; letters.len()];
        let delivered = self.delivery.deliver(&letters, &mut fates).await;
        if let Some(at) = fates.iter().position(|fate| *fate == Fate::Unsent) {
            lane.unread.start = letters[at].offset;
        }
        if self.group.is_some() {
            self.mark_done(lane, start, &letters, &fates);
            if leaves_gap && lane.unread.is_empty() {
                self.advance_to_waiting(lane).await;
            }
        }
        let replayed = BTreeMap::from([(lane.partition, self.of(lane).clone())]);
        if let Some((group, member)) = self.group.filter(|_| replayed != wanted.replayed) {
            let committed = group.commit(member, &self.reader.topic, &replayed).await;
            committed.map_err(|Refused(status, why)| {
                Refused(status, format!("{why}: the last letters may be sent again"))
            })?;
        }
        delivered
    }

    /// Notes the letters of a chunk that began at `start`. The offset stays at the first one that waits. Behind it,
    /// letters are noted by their origin, which takes the same room for any number of them.
    fn mark_done(&mut self, lane: &Lane, start: i64, letters: &[Letter], fates: &[Fate]) {
        let replayed = self.replayed.entry(lane.partition).or_default();
        let cause = self.request.cause.as_deref();
        let is_single = self.request.letter.is_some();
        if !is_single && replayed.next_offset(cause) >= start {
            let waiting = fates.iter().position(|fate| *fate != Fate::Done);
            let reached = waiting.map_or(lane.unread.start, |at| letters[at].offset);
            match cause {
                Some(cause) => replayed.advance_cause(cause, reached),
                None => replayed.advance(reached),
            }
        }
        for (letter, _) in letters.iter().zip(fates).filter(|(_, fate)| **fate == Fate::Done) {
            if is_single || letter.offset >= lane.unread.start {
                replayed.add(letter.offset);
            } else if !replayed.has(letter) {
                replayed.advance_cause(&letter.origin_id(cause), lane.unread.start);
            }
        }
    }

    /// Moves the offset past letters that are done, which frees the room that they take in its metadata.
    async fn advance_to_waiting(&mut self, lane: &Lane) {
        let mut rest = lane.clone();
        rest.unread = rest.held.clone();
        rest.skip_to(Direction::Newer, self.of(lane).offset());
        let waiting = self.wanted(lane, None, false);
        // If this fails, the next replay tries it again.
        if !rest.unread.is_empty()
            && let Ok(selection) = self.reader.step(&mut rest, Direction::Newer, &waiting, ONE).await
        {
            self.of(lane).advance(selection.items.front().map_or(rest.unread.start, |first| first.offset));
        }
    }
}

fn check(request: &ReplayRequest, topic: &str) -> Result<(), &'static str> {
    match request {
        ReplayRequest { letter: Some(_), cause: Some(_), .. } => Err("name a letter or a cause, not both"),
        ReplayRequest { letter: None, record: Some(_), .. }
        | ReplayRequest { letter: None, again: true, .. } => Err("record and again need a letter"),
        ReplayRequest { cause: Some(id), .. } if !Letter::is_cause_id(id) => Err("the cause is not an id"),
        ReplayRequest { filter: Some(_), .. } if request.letter.is_some() || request.dismiss => {
            Err("a filter can't be combined with letter or dismiss")
        }
        ReplayRequest { filter: Some(LetterFilter { offset: Some(_), partition: None, .. }), .. } => {
            Err("the offset of a filter needs a partition")
        }
        ReplayRequest { to: Some(to), .. } if to == topic => {
            Err("`to` names the topic that already holds these dead letters: name another one")
        }
        _ => Ok(()),
    }
}

/// Returns the offsets to read. A cursor is `ENDS~POSITIONS~INPUTS_HASH`.
async fn selected_lanes(
    topic: &TopicClient,
    request: &ReplayRequest,
    inputs_hash: &str,
) -> Result<Vec<Lane>, Refused> {
    let LetterFilter { partition, offset, from, .. } = request.filter.clone().unwrap_or_default();
    let single = request.letter.map(|place| (place.partition, place.offset)).or(partition.zip(offset));
    if let Some((partition, offset)) = single {
        return Ok(vec![Lane::of_record(topic, partition, offset).await?]);
    }
    let from = from.or(Some(Position::Beginning));
    let parameters =
        ReadParameters { partition, from, direction: Some(Direction::Newer), ..Default::default() };
    let (_, mut lanes) = lanes(topic, &parameters).await?;
    let Some(cursor) = &request.cursor else { return Ok(lanes) };
    let mut parts: Vec<&str> = cursor.splitn(3, '~').collect();
    // Letters that were withheld before pipelines or permissions changed must not count as done: they are read again.
    if request.filter.is_none() && parts.get(2) != Some(&inputs_hash) {
        parts.truncate(1);
    }
    for (part, expected) in parts.into_iter().zip([Direction::Older, Direction::Newer]) {
        let invalid =
            || refused(StatusCode::BAD_REQUEST, "the cursor is invalid: take it from the answer of a replay");
        let (_, positions) =
            parse_cursor(part).filter(|(direction, _)| *direction == expected).ok_or_else(invalid)?;
        for lane in &mut lanes {
            lane.skip_to(expected, positions.get(&lane.partition).copied().unwrap_or(0));
        }
    }
    Ok(lanes)
}

/// Returns true if the letter meets the conditions on plugin, stage and reason. Its partition and offset are not
/// checked here. A record that is not a dead letter passes only if there are no such conditions.
fn matches(filter: &LetterFilter, letter: &Letter) -> bool {
    let Some(error) = &letter.error else {
        return filter.plugin.is_none() && filter.stage.is_none() && filter.reason_contains.is_none();
    };
    let is_stage = |stage: &str| {
        error.stage == stage
            || error.stage.strip_suffix(stage).is_some_and(|pipeline| pipeline.ends_with('.'))
    };
    filter.plugin.as_ref().is_none_or(|plugin| error.plugin.as_ref() == Some(plugin))
        && filter.stage.as_deref().is_none_or(is_stage)
        && filter.reason_contains.as_ref().is_none_or(|text| error.reason.contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_pipelines::dead_letters::examples::letter;

    #[test]
    fn each_condition_must_hold() {
        let some = |text: &str| Some(text.to_owned());
        let check = |plugin: Option<&str>, stage: Option<&str>, reason: Option<&str>, expected: bool| {
            let filter = LetterFilter {
                plugin: plugin.and_then(some),
                stage: stage.and_then(some),
                reason_contains: reason.and_then(some),
                ..LetterFilter::default()
            };
            assert_eq!(matches(&filter, &letter("not JSON")), expected, "{filter:?}");
        };
        check(None, None, None, true);
        check(Some("a@b"), Some("p.s"), Some("JSON"), true);
        check(None, Some("s"), None, true);
        check(None, Some("p"), None, false);
        check(None, Some(".s"), None, false);
        check(Some("a"), None, None, false);
        check(Some("a@b"), None, Some("json"), false);
        let no_letter = Letter { error: None, ..letter("") };
        assert!(matches(&LetterFilter::default(), &no_letter));
        assert!(!matches(&LetterFilter { stage: some("s"), ..LetterFilter::default() }, &no_letter));
    }
}
