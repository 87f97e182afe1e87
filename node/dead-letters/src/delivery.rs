//! Turns letters into records, and writes them. No record is written after one of the same partition that has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::http::StatusCode;
use millstream_api::dead_letters::{LetterPlace, LetterRemark, ReplayOutcome, ReplayRequest};
use millstream_api::records::{Direction, SentState};
use millstream_base::clock::SystemClock;
use millstream_pipelines::dead_letters::{Deadlines, Error, Lateness, Letter};
use millstream_record::{Compression, crc32c_append};
use millstream_runtime::stage::{KEY_HEADER, MARK_HEADER, Mark, SOURCE_HEADER};

use super::access::Access;
use super::first_place::{FirstArrival, mark_copy};
use super::inputs::{Origin, Trust, Withheld, Writer, check_team, is_outdated, origin_of};
use millstream_topic_records::lane::whole_lanes;
use millstream_topic_records::refusal::{Refused, refused};
use millstream_topic_records::select::{Found, Reader, Room, Selector};
use millstream_topic_records::send::{RecordBytes, send};

pub(super) const ONE: Room = Room { records: 1, bytes: usize::MAX };
const STORED_PAGE: Room = Room { records: 4096, bytes: 4 << 20 };

const UNVERIFIED: &str = "users who may not write to its topic can write letters, and that topic does not have its \
    record: if you trust the letter, use `millstream dlq replay` with --partition, --offset and --to";
const OUTDATED: &str = "its stage was rebuilt or reset since, and has read its input again";
const SHUFFLE: &str = "that topic is the internal shuffle of a query, and only the query may write to it: \
     name an input of the query";
const REPEATED: &str = "this replay has sent its record already, for another letter";
const DELETED: &str = "users who may not write to that topic can write letters, and it has deleted the record, so the \
    letter can't be verified: if you trust the letters, name their topic with `millstream dlq replay --to`, or else \
    dismiss this one";
const NO_PIPELINE: &str = "no pipeline uses this dead letter topic, or you lack READ on the topic \
    __millstream.PIPELINE.documents of its workers: if you trust the letters, name their topic with \
    `millstream dlq replay --to`";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// The replay has stopped before it was written.
    Unsent,
    Withheld,
    Done,
}

/// A topic, a partition and an offset.
type Place = (String, i32, i64);

/// A topic that records are written to.
struct Target {
    reader: Reader,
    deadlines: Deadlines,
}

/// The records of consecutive letters from one topic. A batch of a repartition topic can have only one source.
struct Run {
    target: Arc<Target>,
    source: String,
    /// The index of each record's letter.
    letters: Vec<usize>,
    records: Vec<RecordBytes>,
}

/// The decision on a letter.
enum Step {
    Send(Arc<Target>, Box<RecordBytes>),
    Dismiss,
    PassOver(&'static str),
    Withhold(Withheld),
}

pub(super) struct Delivery {
    access: Arc<Access>,
    request: Arc<ReplayRequest>,
    correction: Option<RecordBytes>,
    targets: BTreeMap<(String, Writer), Arc<Target>>,
    /// The place of each record that was taken from an input, and its index among the originals there. A team that shares
    /// the dead letter topic can copy a letter any number of times.
    taken: BTreeSet<(Place, usize)>,
    /// The place that was read last. The letters of a partial follow each other.
    last_read: Option<(Place, Stored)>,
    pub(super) outcome: ReplayOutcome,
}

impl Delivery {
    pub(super) fn new(access: Access, request: Arc<ReplayRequest>, correction: Option<RecordBytes>) -> Self {
        let access = Arc::new(access);
        Self {
            access,
            request,
            correction,
            targets: BTreeMap::new(),
            taken: BTreeSet::new(),
            last_read: None,
            outcome: ReplayOutcome::default(),
        }
    }

    /// Sends or dismisses letters up to the first failure, and sets their fates.
    pub(super) async fn deliver(&mut self, letters: &[Letter], fates: &mut [Fate]) -> Result<(), Refused> {
        let mut runs: Vec<Run> = Vec::new();
        let mut unsent = Vec::new();
        let mut result = Ok(());
        for (at, letter) in letters.iter().enumerate() {
            match self.decide(letter).await {
                Ok(Step::Send(target, record)) => {
                    let source = letter.error.as_ref().map(|error| error.topic.clone()).unwrap_or_default();
                    match runs
                        .last_mut()
                        .filter(|run| Arc::ptr_eq(&run.target, &target) && run.source == source)
                    {
                        Some(run) => {
                            run.letters.push(at);
                            run.records.push(*record);
                        }
                        None => runs.push(Run { target, source, letters: vec![at], records: vec![*record] }),
                    }
                }
                Ok(step) => unsent.push((at, step)),
                Err(why) => {
                    result = Err((at, why));
                    break;
                }
            }
        }
        for run in &runs {
            if let Err(failure) = self.write_run(run, letters, fates).await {
                result = Err(failure);
                break;
            }
        }
        let end = result.as_ref().err().map_or(letters.len(), |(at, _)| *at);
        for (at, step) in unsent.into_iter().filter(|(at, _)| *at < end) {
            fates[at] = self.count_unsent(&letters[at], &step);
        }
        result.map_err(|(at, why)| self.stop_at(&letters[at], why))
    }

    fn stop_at(&mut self, letter: &Letter, Refused(status, why): Refused) -> Refused {
        self.outcome.stopped_at = Some(LetterPlace { partition: letter.partition, offset: letter.offset });
        let topic = self.request.to.as_ref().or(letter.error.as_ref().map(|error| &error.topic));
        let to = topic.map(|topic| format!(" to {topic}")).unwrap_or_default();
        Refused(status, format!("can't replay the letter at {}{to}: {why}", letter.place()))
    }

    /// Returns the step for a letter. Leaving it out is a failure if the replay could do nothing else.
    async fn decide(&mut self, letter: &Letter) -> Result<Step, Refused> {
        let step = self.step_for(letter).await?;
        let Access { inputs, can_remember_origins, .. } = &*self.access;
        let is_single = self.request.letter.is_some();
        let may_write = inputs.iter().any(|input| input.writer.is_some());
        match step {
            Step::PassOver(why) if is_single => Err(refused(StatusCode::UNPROCESSABLE_ENTITY, why)),
            Step::Withhold(_) if inputs.is_empty() => {
                Err(refused(StatusCode::UNPROCESSABLE_ENTITY, NO_PIPELINE))
            }
            Step::Withhold(why @ Withheld::NotWritable(_)) if !may_write => {
                Err(refused(StatusCode::FORBIDDEN, why))
            }
            Step::Withhold(why) if is_single || !can_remember_origins => {
                Err(refused(StatusCode::FORBIDDEN, why))
            }
            step => Ok(step),
        }
    }

    async fn step_for(&mut self, letter: &Letter) -> Result<Step, Refused> {
        let access = Arc::clone(&self.access);
        if let Some(Err(why)) = letter.error.as_ref().map(|error| check_team(&access.inputs, error)) {
            return Ok(Step::Withhold(why));
        }
        if self.request.dismiss {
            return Ok(Step::Dismiss);
        }
        let Some(error) = letter.error.as_ref().filter(|error| !error.is_timer()) else {
            return Ok(Step::PassOver(letter.incomplete().unwrap_or_default()));
        };
        let is_corrected = self.correction.is_some();
        let (topic, origin) = match (&self.request.to, origin_of(&access.inputs, error, is_corrected)) {
            (Some(to), _) => (to.clone(), None),
            (None, Ok(origin)) => (origin.input.topic.clone(), Some(origin)),
            (None, Err(why)) => return Ok(Step::Withhold(why)),
        };
        if origin.is_some() && is_outdated(&access.inputs, letter, error) {
            return Ok(Step::PassOver(OUTDATED));
        }
        if access
            .specs
            .iter()
            .flat_map(|spec| &spec.stages)
            .any(|of| of.piece.is_some() && of.is_shuffle(&topic))
        {
            return Err(refused(StatusCode::UNPROCESSABLE_ENTITY, SHUFFLE));
        }
        if let Some(why) = letter.incomplete().filter(|_| !is_corrected) {
            return Ok(Step::PassOver(why));
        }
        let writer = origin.as_ref().and_then(|origin| origin.input.writer).unwrap_or(Writer::Caller);
        let target = self.target(topic, writer).await?;
        let mut record = match &origin {
            // Nothing of such a letter is written: it only points to a record that the topic has taken before.
            Some(origin) if origin.input.trust != Trust::Full => {
                match self.verify(letter, &target, origin).await? {
                    Step::Send(_, record) => *record,
                    other => return Ok(other),
                }
            }
            _ => restored(letter, error, origin.as_ref()),
        };
        let first = FirstArrival::of(&access.inputs, error, origin.as_ref(), &record);
        let topic = &target.reader.topic;
        let named = (**topic.name() == *error.topic).then_some(error.partition);
        let original = origin.map(|origin| origin.partition).or(named);
        record.partition = original.filter(|partition| (0..topic.partitions()).contains(partition));
        record.timestamp = record.timestamp.filter(|_| !self.request.new_timestamps);
        if let Some(correction) = self.correction.clone() {
            let partition =
                correction.partition.or(record.partition.filter(|_| correction.key == letter.key));
            record =
                RecordBytes { partition, timestamp: correction.timestamp.or(record.timestamp), ..correction };
        }
        if let Some(first) = first {
            first.mark(&mut record, topic.name(), &access.specs, is_corrected);
        }
        mark_copy(&mut record, error, topic.name(), &access.specs, is_corrected);
        if record.key.is_none() {
            // Records without a key stay together, and so keep their order.
            record.partition.get_or_insert(error.partition.rem_euclid(topic.partitions()));
        }
        Ok(Step::Send(target, Box::new(record)))
    }

    /// Finds the stored record that equals a letter.
    async fn verify(
        &mut self,
        letter: &Letter,
        target: &Arc<Target>,
        origin: &Origin<'_>,
    ) -> Result<Step, Refused> {
        let place = (origin.input.topic.clone(), origin.partition, origin.offset);
        let found = match self.last_read.take() {
            Some((last, found)) if last == place => found,
            _ => self.originals(target, origin).await?,
        };
        let records = match &self.last_read.insert((place.clone(), found)).1 {
            Stored::Records(records) => records,
            // The letter may be the last copy, so it must not count as done. A filtered replay marks none.
            Stored::Deleted if self.request.filter.is_none() => {
                return Err(refused(StatusCode::UNPROCESSABLE_ENTITY, DELETED));
            }
            _ => return Ok(Step::PassOver(UNVERIFIED)),
        };
        let mut why = UNVERIFIED;
        for (index, record) in records.iter().enumerate() {
            if record.value == letter.value
                && (records.len() == 1 || record.timestamp == letter.original_timestamp())
            {
                if self.taken.insert((place.clone(), index)) {
                    return Ok(Step::Send(Arc::clone(target), Box::new(record.clone())));
                }
                why = REPEATED;
            }
        }
        Ok(Step::PassOver(why))
    }

    /// Returns the record at a letter's place, or the whole records that it stands for in a narrow shuffle. These are read from
    /// the stage's input, because a forged letter can match a checksum.
    async fn originals(&mut self, target: &Target, origin: &Origin<'_>) -> Result<Stored, Refused> {
        let mut record = match stored(&target.reader, origin.partition, &[origin.offset]).await? {
            Stored::Records(mut records) => records.remove(0),
            other => return Ok(other),
        };
        let sources = &origin.input.sources;
        let header =
            record.headers.pop_if(|header| !sources.is_empty() && header.0 == MARK_HEADER.as_bytes());
        let Some((_, bytes)) = header else { return Ok(Stored::Records(vec![record])) };
        let Some(mark) = bytes.as_deref().and_then(Mark::parse) else { return Ok(Stored::Never) };
        let (offsets, ages): (Vec<i64>, Vec<i64>) = mark.originals().unzip();
        for source in sources {
            let source = self.target(source.clone(), origin.input.writer.unwrap_or(Writer::Caller)).await?;
            let Stored::Records(found) = stored(&source.reader, mark.partition, &offsets).await? else {
                continue;
            };
            let mut checksum = 0;
            let mut whole = Vec::with_capacity(found.len());
            for (RecordBytes { value, .. }, age) in found.into_iter().zip(&ages) {
                checksum = crc32c_append(checksum, value.as_deref().unwrap_or_default());
                let timestamp = record.timestamp.map(|latest| latest.saturating_sub(*age));
                whole.push(RecordBytes { timestamp, value, ..record.clone() });
            }
            if checksum == mark.checksum {
                return Ok(Stored::Records(whole));
            }
        }
        Ok(Stored::Deleted)
    }

    async fn target(&mut self, topic: String, writer: Writer) -> Result<Arc<Target>, Refused> {
        let key = (topic, writer);
        if let Some(target) = self.targets.get(&key) {
            return Ok(Arc::clone(target));
        }
        let Access { as_node, specs, statuses, .. } = &*self.access;
        let reader = self.access.open(&key.0, writer).await?;
        let target =
            Arc::new(Target { reader, deadlines: Deadlines::find(as_node, specs, statuses, &key.0).await });
        self.targets.insert(key, Arc::clone(&target));
        Ok(target)
    }

    /// An error has the index of the letter.
    async fn write_run(
        &mut self,
        run: &Run,
        letters: &[Letter],
        fates: &mut [Fate],
    ) -> Result<(), (usize, Refused)> {
        let whole = 0..run.records.len();
        if self.request.dry_run {
            whole.for_each(|at| self.count_written(run, at, letters, fates));
            return Ok(());
        }
        let mut parts = vec![whole];
        while let Some(part) = parts.pop() {
            // A record may have fitted its topic only because it was compressed.
            let sent = send(&run.target.reader.topic, &run.records[part.clone()], Compression::Zstd).await;
            let sent = sent.map_err(|why| (run.letters[part.start], why))?;
            for (at, _) in
                part.clone().zip(&sent.records).filter(|(_, sent)| sent.state == SentState::Written)
            {
                self.count_written(run, at, letters, fates);
            }
            let Some((failed, mut why)) = sent.failure else { continue };
            if sent.records.iter().any(|sent| sent.state == SentState::Unknown) {
                why.1.push_str(": it may have been written");
            } else if part.len() > 1 && why.0 == StatusCode::UNPROCESSABLE_ENTITY {
                // A topic refuses a whole batch for one record. The records before that one are still to be written.
                parts.extend(
                    part.rev().filter(|at| fates[run.letters[*at]] == Fate::Unsent).map(|at| at..at + 1),
                );
                continue;
            }
            self.outcome.needs_new_timestamps = sent.has_invalid_timestamp;
            return Err((run.letters[part.start + failed], why));
        }
        Ok(())
    }

    fn count_written(&mut self, run: &Run, at: usize, letters: &[Letter], fates: &mut [Fate]) {
        fates[run.letters[at]] = Fate::Done;
        let ReplayOutcome { to, late, maybe_late, plan, .. } = &mut self.outcome;
        let target = run.target.reader.topic.name();
        *to.entry(target.to_string()).or_default() += 1;
        let record = &run.records[at];
        let timestamp = record.timestamp.unwrap_or_else(|| SystemClock::shared().wall_ms());
        let mut remark = String::new();
        if let Some((lateness, stage)) = run.target.deadlines.judge(timestamp, record.value.as_deref()) {
            let (counts, verb) =
                if lateness == Lateness::Certain { (late, "will") } else { (maybe_late, "may") };
            *counts.entry(stage.to_owned()).or_default() += 1;
            remark = format!(", and {verb} be late in {stage}");
        }
        let letter = &letters[run.letters[at]];
        if let Some(Error { topic, partition, offset, .. }) = &letter.error
            && self.request.dry_run
            && plan.len() < ReplayOutcome::LISTED_MAX
        {
            let place = letter.place();
            plan.push(format!(
                "{place} would go to {target}: it was {topic}-{partition} offset {offset}{remark}"
            ));
        }
    }

    fn count_unsent(&mut self, letter: &Letter, step: &Step) -> Fate {
        let ReplayOutcome { dismissed, unreplayable, withheld, named, .. } = &mut self.outcome;
        let (count, why, fate) = match step {
            Step::Send(..) => return Fate::Unsent,
            Step::Dismiss => (dismissed, None, Fate::Done),
            Step::PassOver(why) => (unreplayable, Some((*why).to_owned()), Fate::Done),
            Step::Withhold(why) => (withheld, Some(why.to_string()), Fate::Withheld),
        };
        *count += 1;
        if let Some(why) = why.filter(|_| named.len() < ReplayOutcome::LISTED_MAX) {
            named.push(LetterRemark { partition: letter.partition, offset: letter.offset, why });
        }
        fate
    }
}

/// Returns the record that a letter was made of.
fn restored(letter: &Letter, error: &Error, origin: Option<&Origin<'_>>) -> RecordBytes {
    let mut headers = letter.headers.clone();
    if let Some(Origin { input, .. }) = origin.filter(|origin| !origin.input.sources.is_empty()) {
        headers.retain(|(name, _)| name != SOURCE_HEADER && name != KEY_HEADER && name != MARK_HEADER);
        if input.topic != error.topic {
            let source = format!("{} {} {}", error.topic, error.partition, error.offset);
            headers.push((SOURCE_HEADER.to_owned(), Some(source.into_bytes())));
        }
    }
    RecordBytes {
        timestamp: letter.original_timestamp(),
        key: letter.key.clone(),
        value: letter.value.clone(),
        headers: headers.into_iter().map(|(name, value)| (name.into_bytes(), value)).collect(),
        ..RecordBytes::default()
    }
}

/// The contents of a topic at the place that a letter names.
enum Stored {
    Records(Vec<RecordBytes>),
    /// Retention or compaction may have removed a record there.
    Deleted,
    Never,
}

/// Returns the record at each of these ascending offsets, unless one is missing.
async fn stored(reader: &Reader, partition: i32, offsets: &[i64]) -> Result<Stored, Refused> {
    let Some((&first, &last)) = offsets.first().zip(offsets.last()) else { return Ok(Stored::Never) };
    if !(0..reader.topic.partitions()).contains(&partition) {
        return Ok(Stored::Never);
    }
    let mut lane = whole_lanes(&reader.topic, Some(partition)).await?.remove(0);
    if !lane.held.contains(&first) || !lane.held.contains(&last) {
        return Ok(if (0..lane.held.start).contains(&first) { Stored::Deleted } else { Stored::Never });
    }
    let mut records = Vec::with_capacity(offsets.len());
    while let Some(&next) = offsets.get(records.len()) {
        lane.unread = next..last + 1;
        let selection = reader.step(&mut lane, Direction::Newer, &Arc::new(Unchanged), STORED_PAGE).await?;
        let before = records.len();
        for selected in selection.items {
            if offsets.get(records.len()) == Some(&selected.offset) {
                records.push(selected.item);
            }
        }
        if records.len() == before {
            return Ok(Stored::Deleted);
        }
    }
    Ok(Stored::Records(records))
}

/// Selects records as they are stored.
struct Unchanged;

impl Selector for Unchanged {
    type Item = RecordBytes;

    fn item(&self, Found { timestamp, record, .. }: &Found<'_>) -> (RecordBytes, usize) {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let item = RecordBytes {
            timestamp: Some(*timestamp).filter(|timestamp| *timestamp >= 0),
            key: owned(record.key),
            value: owned(record.value),
            headers: record
                .headers
                .clone()
                .map(|header| (header.key.to_vec(), owned(header.value)))
                .collect(),
            ..RecordBytes::default()
        };
        (item, record.body.as_bytes().len())
    }
}
