//! Writes dead letters back to the topics that they came from, or dismisses them.
//!
//! Letters are sent in chunks. After each chunk, the letters that were written are committed as done, also if others
//! have failed. So a letter is sent twice only if a broker or this node fails in between.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | one for each replay, so that it commits even if its client leaves | [`Replays`] | its chunk is committed, and its time is over, its client has left, or no letter waits |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::extract::rejection::{JsonRejection, PathRejection};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_api::dead_letters::{LetterPlace, ReplayOutcome, ReplayRequest};
use millstream_api::records::{Direction, ReadParameters, SentState};
use millstream_client::TopicClient;
use millstream_pipelines::dead_letters::{Letter, Replayed};
use millstream_record::Compression;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::letters::{ReplayGroup, ReplayedByPartition, Wanted};
use crate::admin::gate::Caller;
use crate::admin::parts::AdminParts;
use crate::admin::records::lane::{Lane, cursor_of, lanes};
use crate::admin::records::schemas::RecordSchemas;
use crate::admin::records::select::{Reader, Room};
use crate::admin::records::send::{RecordBytes, send};
use crate::admin::records::{no_record, open, reader, record_bytes};
use crate::admin::{Node, Refused, read, refused};

/// The letters that are sent before the replay commits.
const CHUNK: Room = Room { records: 100, bytes: 8 << 20 };
const ONE: Room = Room { records: 1, bytes: usize::MAX };
/// After this time a request ends with a cursor.
const REPLAY_TIME_MAX: Duration = Duration::from_secs(5);

/// The replays of this node.
#[derive(Default)]
pub(super) struct Replays {
    topics: Mutex<BTreeSet<String>>,
    tasks: TaskTracker,
}

/// Keeps other replays of a topic from starting, because they would send the same letters.
struct Running(Arc<Replays>, String);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.topics.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.1);
    }
}

pub(super) async fn replay(
    State(node): Node,
    Extension(caller): Extension<Caller>,
    Extension(replays): Extension<Arc<Replays>>,
    name: Result<Path<String>, PathRejection>,
    request: Result<Json<ReplayRequest>, JsonRejection>,
) -> Result<(StatusCode, Json<ReplayOutcome>), Refused> {
    let (Path(name), request) = (name?, read(request)?);
    let is_new = replays.topics.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone());
    if !is_new {
        return Err(refused(
            StatusCode::CONFLICT,
            format!("a replay of {name} is running: wait until it ends"),
        ));
    }
    let running = Running(Arc::clone(&replays), name.clone());
    let (mut replay, lanes) = Replay::begin(node, caller, &name, request).await?;
    let _unless_dropped = replay.client_left.clone().drop_guard();
    let task = replays.tasks.spawn(async move {
        let _running = running;
        let result = replay.run(lanes).await;
        (result, replay.outcome)
    });
    Ok(match task.await.map_err(|error| refused(StatusCode::INTERNAL_SERVER_ERROR, error))? {
        (Ok(()), outcome) => (StatusCode::OK, Json(outcome)),
        (Err(Refused(status, why)), outcome) => (status, Json(ReplayOutcome { error: Some(why), ..outcome })),
    })
}

/// Returns the corrected record of a request, encoded if it names a schema.
async fn correction_of(
    request: &ReplayRequest,
    schemas: RecordSchemas,
) -> Result<Option<RecordBytes>, Refused> {
    let Some(record) = &request.record else { return Ok(None) };
    let invalid = |why| refused(StatusCode::BAD_REQUEST, format!("the record is invalid: {why}"));
    let mut record = record_bytes(record).map_err(invalid)?;
    let encoded = tokio::task::spawn_blocking(move || {
        schemas.encode(None, std::slice::from_mut(&mut record)).map(|()| Some(record))
    });
    encoded.await.map_err(|error| refused(StatusCode::INTERNAL_SERVER_ERROR, error))?
}

struct Replay {
    node: AdminParts,
    caller: Caller,
    request: ReplayRequest,
    correction: Option<RecordBytes>,
    reader: Reader,
    group: ReplayGroup,
    replayed: ReplayedByPartition,
    targets: BTreeMap<String, TopicClient>,
    client_left: CancellationToken,
    outcome: ReplayOutcome,
}

impl Replay {
    async fn begin(
        node: AdminParts,
        caller: Caller,
        name: &str,
        request: ReplayRequest,
    ) -> Result<(Self, Vec<Lane>), Refused> {
        let invalid = |why: &str| refused(StatusCode::BAD_REQUEST, why);
        match &request {
            ReplayRequest { letter: Some(_), cause: Some(_), .. } => {
                Err(invalid("name a letter or a cause, not both"))
            }
            ReplayRequest { letter: None, record: Some(_), .. }
            | ReplayRequest { letter: None, again: true, .. } => {
                Err(invalid("record and again need a letter"))
            }
            ReplayRequest { cause: Some(id), .. } if !Letter::is_cause_id(id) => {
                Err(invalid("the cause is not an id"))
            }
            _ => Ok(()),
        }?;
        let reader = reader(&node, open(&node, &caller, name).await?);
        let correction = correction_of(&request, RecordSchemas::new(&node, &caller)).await?;
        let lanes = match request.letter {
            Some(LetterPlace { partition, offset }) => {
                vec![Lane::of_record(&reader.topic, partition, offset).await?]
            }
            None => {
                let parameters =
                    ReadParameters { cursor: request.cursor.clone(), ..ReadParameters::default() };
                // Any other cursor would skip letters, which would then count as done.
                let (Direction::Older, selected) = lanes(&reader.topic, &parameters).await? else {
                    return Err(invalid("the cursor is invalid: take it from the answer of a replay"));
                };
                selected
            }
        };
        let group = ReplayGroup::new(&node, &caller, name);
        let mut replayed = group.read(&reader.topic).await?;
        for lane in &lanes {
            replayed.entry(lane.partition).or_default().advance(lane.held.start);
        }
        // No letter is sent unless the caller may commit. This also keeps the offsets from expiring.
        group.commit(&reader.topic, &replayed).await?;
        let (targets, client_left, outcome) = Default::default();
        Ok((
            Self {
                node,
                caller,
                request,
                correction,
                reader,
                group,
                replayed,
                targets,
                client_left,
                outcome,
            },
            lanes,
        ))
    }

    async fn run(&mut self, lanes: Vec<Lane>) -> Result<(), Refused> {
        let (until, ends) = (Instant::now() + REPLAY_TIME_MAX, cursor_of(Direction::Older, &lanes));
        for mut lane in lanes {
            if self.request.letter.is_none() {
                let replayed = self.replayed.entry(lane.partition).or_default();
                lane.skip_to(Direction::Newer, replayed.next_offset(self.request.cause.as_deref()));
            }
            while !lane.unread.is_empty() {
                self.replay_chunk(&mut lane).await?;
                if self.request.letter.is_none()
                    && (Instant::now() >= until || self.client_left.is_cancelled())
                {
                    self.outcome.cursor = Some(ends);
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn of(&mut self, lane: &Lane) -> &mut Replayed {
        self.replayed.entry(lane.partition).or_default()
    }

    fn wanted(&mut self, lane: &Lane, cause: Option<String>, includes_done: bool) -> Arc<Wanted> {
        Arc::new(Wanted {
            replayed: BTreeMap::from([(lane.partition, self.of(lane).clone())]),
            cause,
            includes_done,
        })
    }

    async fn replay_chunk(&mut self, lane: &mut Lane) -> Result<(), Refused> {
        let (is_single, cause) = (self.request.letter.is_some(), self.request.cause.clone());
        let is_full = self.of(lane).is_full();
        if is_full && (is_single || cause.is_some()) {
            let why =
                "the group can't remember more single letters and causes: replay or dismiss all letters";
            return Err(refused(StatusCode::CONFLICT, why));
        }
        let wanted = self.wanted(lane, cause.clone(), is_single);
        let selection =
            self.reader.step(lane, Direction::Newer, &wanted, if is_full { ONE } else { CHUNK }).await?;
        let letters: Vec<Letter> = selection.items.into_iter().map(|selected| selected.item).collect();
        if let Some(place) = self.request.letter {
            self.check_single(place, letters.first(), &wanted)?;
        }
        let mut done = vec![false; letters.len()];
        let sent = self.send(&letters, &mut done).await;
        let first_left = letters.iter().zip(&done).find(|(_, done)| !**done).map(|(letter, _)| letter.offset);
        let (reached, replayed) = (first_left.unwrap_or(lane.unread.start), self.of(lane));
        match &cause {
            Some(cause) => replayed.advance_cause(cause, reached),
            None if !is_single => replayed.advance(reached),
            None => {}
        }
        for (letter, _) in letters.iter().zip(&done).filter(|(_, done)| **done) {
            if is_single || letter.offset >= reached {
                replayed.add(letter.offset);
            }
        }
        if (is_single || cause.is_some()) && lane.unread.is_empty() {
            self.advance_to_waiting(lane).await;
        }
        let replayed = BTreeMap::from([(lane.partition, self.of(lane).clone())]);
        let committed = self.group.commit(&self.reader.topic, &replayed).await;
        committed.map_err(|Refused(status, why)| {
            Refused(status, format!("{why}: the last letters may be sent again"))
        })?;
        sent
    }

    fn check_single(
        &self,
        place: LetterPlace,
        letter: Option<&Letter>,
        wanted: &Wanted,
    ) -> Result<(), Refused> {
        let letter = letter.ok_or_else(|| no_record(place.partition, place.offset))?;
        if self.request.dismiss {
            return Ok(());
        }
        if wanted.is_done(letter) && !self.request.again {
            let why = "this letter was replayed or dismissed already: set `again` to send it once more";
            return Err(refused(StatusCode::CONFLICT, why));
        }
        match letter.incomplete().filter(|_| self.correction.is_none() || letter.error.is_none()) {
            Some(why) => {
                Err(refused(StatusCode::UNPROCESSABLE_ENTITY, format!("can't replay this letter: {why}")))
            }
            None => Ok(()),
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

    /// Sends or dismisses letters, and sets `done` for those that no longer wait.
    async fn send(&mut self, letters: &[Letter], done: &mut [bool]) -> Result<(), Refused> {
        let mut by_topic = BTreeMap::<&str, Vec<usize>>::new();
        for (at, letter) in letters.iter().enumerate() {
            match &letter.error {
                _ if self.request.dismiss => self.outcome.dismissed += 1,
                Some(error) if letter.incomplete().is_none() || self.correction.is_some() => {
                    by_topic.entry(&error.topic).or_default().push(at);
                    continue;
                }
                _ => self.outcome.unreplayable += 1,
            }
            done[at] = true;
        }
        for (name, places) in by_topic {
            let stopped = |at: usize, Refused(status, why)| {
                Refused(
                    status,
                    format!("can't replay the letter at {} to {name}: {why}", letters[places[at]].place()),
                )
            };
            if !self.targets.contains_key(name) {
                let topic = open(&self.node, &self.caller, name).await.map_err(|why| stopped(0, why))?;
                self.targets.insert(name.to_owned(), topic);
            }
            let topic = &self.targets[name];
            let records: Vec<RecordBytes> =
                places.iter().map(|at| self.record(&letters[*at], topic)).collect();
            // A record may have fitted its topic only because it was compressed.
            let sent = send(topic, &records, Compression::Zstd).await.map_err(|why| stopped(0, why))?;
            for (at, _) in
                places.iter().zip(&sent.records).filter(|(_, sent)| sent.state == SentState::Written)
            {
                done[*at] = true;
                *self.outcome.to.entry(name.to_owned()).or_default() += 1;
            }
            if let Some((at, mut why)) = sent.failure {
                if sent.records.iter().any(|sent| sent.state == SentState::Unknown) {
                    why.1.push_str(": it may have been written");
                }
                return Err(stopped(at, why));
            }
        }
        Ok(())
    }

    /// Returns the original record, or its correction. It goes to the original partition, so that records with the same
    /// key stay together, unless the correction has another key.
    fn record(&self, letter: &Letter, topic: &TopicClient) -> RecordBytes {
        let header = |(name, value): &(String, Option<Vec<u8>>)| (name.clone().into_bytes(), value.clone());
        let mut record = self.correction.clone().unwrap_or_else(|| RecordBytes {
            key: letter.key.clone(),
            value: letter.value.clone(),
            headers: letter.headers.iter().map(header).collect(),
            ..RecordBytes::default()
        });
        let original = letter.error.as_ref().map(|error| error.partition);
        let original = original.filter(|of| record.key == letter.key && (0..topic.partitions()).contains(of));
        record.partition = record.partition.or(original);
        record.timestamp =
            record.timestamp.or(letter.original_timestamp().filter(|_| !self.request.new_timestamps));
        record
    }
}
