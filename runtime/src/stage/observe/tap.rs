//! Taps copy the records of a stage for an observer. Without a tap, a batch costs one atomic load. A tap has a bounded
//! queue. Records that do not fit are counted and dropped, so that no tap slows its stage down.

use std::cell::LazyCell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

pub use millstream_api::tap::{TapFate, TapSide};
use millstream_record::RecordBody;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::batch::{InputBatch, InputRecord};
use crate::stage::REPARTITION_PREFIX;
use crate::stage::chain::{ChainOutput, ChainRecord};
use crate::stage::narrowing::MARK_HEADER;
use crate::stage::rejection::Rejection;
use crate::stage::rejection::undecoded::{KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER, may_name_schema};

/// The most taps of one stage. Each copies its records.
const TAPS_MAX: usize = 4;
/// The most records in a tap's queue, and the most bytes.
const RECORDS_MAX: usize = 1000;
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// The most bytes of a key, a value or a header. The rest is cut.
const FIELD_BYTES_MAX: usize = 16 * 1024;
const HEADERS_MAX: usize = 64;

/// The taps of a stage.
#[derive(Default)]
pub(crate) struct Taps {
    /// True for a piece of a query, whose shuffles have binary rows.
    is_piece: bool,
    open: AtomicUsize,
    taps: Mutex<Vec<Arc<Queue>>>,
}

/// An open tap. It is closed when this value is dropped.
pub struct Tap {
    queue: Arc<Queue>,
    taps: Weak<Taps>,
}

struct Queue {
    filter: TapFilter,
    waiting: Mutex<Waiting>,
    changed: Notify,
}

#[derive(Default)]
struct Waiting {
    news: TapNews,
    bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum TapError {
    #[error(
        "no stage, ingest or view {stage:?} of pipeline {pipeline:?} is running: `millstream status` lists \
         those that are"
    )]
    NoStage { pipeline: String, stage: String },
    #[error("{TAPS_MAX} taps are open at this stage already: close one")]
    TooMany,
}

/// A filter for records. All conditions must hold. A key or a value that may name a schema meets its condition: the
/// reader of the tap decodes it, and checks it again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TapFilter {
    /// None for both sides.
    pub side: Option<TapSide>,
    pub partition: Option<i32>,
    pub key: Option<String>,
    /// Matches only input records.
    pub fate: Option<TapFate>,
    /// A text in the part of the value that is shown.
    pub value_contains: Option<String>,
}

/// A copied record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TapRecord {
    pub side: TapSide,
    /// The topic of an input record, or the target topic of an output.
    pub topic: Arc<str>,
    pub partition: i32,
    /// The offset of the input record. For an output, it is the record that the output was made from.
    pub offset: i64,
    /// None for an output.
    pub fate: Option<TapFate>,
    pub outputs: usize,
    /// The plugin that rejected the record, if one did, and the reason.
    pub plugin: Option<String>,
    pub reason: Option<String>,
    pub timestamp: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// True if the key, the value or the headers were cut.
    pub cut: bool,
}

/// The records of a tap since the last call.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TapNews {
    pub records: Vec<TapRecord>,
    /// The number of records that were dropped because the queue was full.
    pub missed: u64,
    /// True if the stage was stopped or replaced.
    pub over: bool,
}

/// A mapped batch, for the taps.
pub(crate) struct TappedBatch<'a> {
    pub(crate) input: &'a InputBatch,
    /// None if the batch has no outputs.
    pub(crate) output: Option<&'a ChainOutput<'a>>,
    /// Rejections in the order of the input, at most one for each record.
    pub(crate) rejections: &'a [Rejection],
    /// The fate of rejected records.
    pub(crate) rejected: TapFate,
    /// The fate of other records without an output.
    pub(crate) without_output: TapFate,
}

impl Taps {
    pub(crate) fn new(is_piece: bool) -> Self {
        Self { is_piece, open: AtomicUsize::new(0), taps: Mutex::default() }
    }

    fn has_rows(&self, topic: &str) -> bool {
        self.is_piece && topic.starts_with(REPARTITION_PREFIX)
    }

    pub(crate) fn open(self: &Arc<Self>, filter: TapFilter) -> Result<Tap, TapError> {
        let mut taps = self.taps.lock();
        if taps.len() >= TAPS_MAX {
            return Err(TapError::TooMany);
        }
        let queue = Arc::new(Queue { filter, waiting: Mutex::default(), changed: Notify::new() });
        taps.push(Arc::clone(&queue));
        self.open.store(taps.len(), Ordering::Relaxed);
        Ok(Tap { queue, taps: Arc::downgrade(self) })
    }

    /// True if a tap is open.
    pub(crate) fn is_open(&self) -> bool {
        self.open.load(Ordering::Relaxed) > 0
    }

    /// Copies the records of a batch to the taps. `name` returns a plugin's name by its index in the chain, and `place`
    /// returns the topic and partition of an output.
    pub(crate) fn show(
        &self,
        batch: &TappedBatch<'_>,
        name: impl Fn(usize) -> String,
        place: impl Fn(&ChainRecord<'_>) -> (Arc<str>, i32),
    ) {
        let taps: Vec<Arc<Queue>> = self.taps.lock().clone();
        let rejection = |origin: u32| {
            let found = batch.rejections.binary_search_by_key(&origin, |rejection| rejection.origin);
            found.ok().map(|at| &batch.rejections[at])
        };
        let is_kept = |record: &ChainRecord<'_>| {
            rejection(record.origin).is_none() || !batch.rejections.iter().any(|of| of.drops(record))
        };
        let kept = || batch.output.into_iter().flat_map(ChainOutput::records).filter(is_kept);
        let wanted = |side: TapSide| taps.iter().any(|tap| tap.wants(side));
        let mut outputs = vec![0_usize; batch.input.records.len()];
        if wanted(TapSide::In) {
            kept().for_each(|record| outputs[record.origin as usize] += 1);
        }
        let came_in = |origin: usize| {
            let (record, outputs) = (&batch.input.records[origin], outputs[origin]);
            let rejection =
                rejection(u32::try_from(origin).expect("a batch's records are counted by an i32"));
            let fate = match (rejection, outputs) {
                (Some(_), _) => batch.rejected,
                (None, 0) => batch.without_output,
                (None, _) => TapFate::Passed,
            };
            for tap in taps.iter().filter(|tap| tap.wants(TapSide::In)) {
                tap.offer(
                    Some(fate),
                    batch.input.partition,
                    batch.input.fields(record),
                    self.has_rows(&batch.input.topic),
                    || TapRecord {
                        outputs,
                        plugin: rejection.and_then(|rejection| rejection.plugin).map(&name),
                        reason: rejection.map(|rejection| rejection.reason.to_string()),
                        ..incoming(batch.input, record, fate)
                    },
                );
            }
        };
        // An input record comes before its outputs. So both sides are visible even if the batch does not fit the queue.
        let mut shown = 0;
        if wanted(TapSide::Out) {
            kept().for_each(|record| {
                let behind = record.origin as usize + 1;
                (shown..behind).for_each(came_in);
                shown = shown.max(behind);
                let (topic, partition) = place(&record);
                let origin = &batch.input.records[record.origin as usize];
                let body = RecordBody::parse(record.body).expect("bodies are checked when they enter");
                for tap in taps.iter().filter(|tap| tap.wants(TapSide::Out)) {
                    tap.offer(None, partition, body, self.has_rows(&topic), || TapRecord {
                        side: TapSide::Out,
                        topic: Arc::clone(&topic),
                        partition,
                        fate: None,
                        timestamp: record.timestamp,
                        ..incoming(batch.input, origin, TapFate::Passed)
                    });
                }
            });
        }
        (shown..outputs.len()).for_each(came_in);
        taps.iter().for_each(|tap| tap.changed.notify_one());
    }

    /// Copies the records of a batch that was rejected as a whole. `fate` is the fate of all its records, and `name`
    /// returns a plugin's name by its index in the chain.
    pub(crate) fn show_rejected(
        &self,
        input: &InputBatch,
        rejections: &[Rejection],
        fate: TapFate,
        name: impl Fn(usize) -> String,
    ) {
        let batch = TappedBatch { input, output: None, rejections, rejected: fate, without_output: fate };
        self.show(&batch, name, |_| unreachable!("a rejected batch has no outputs"));
    }
}

impl Drop for Taps {
    fn drop(&mut self) {
        for tap in self.taps.lock().iter() {
            tap.waiting.lock().news.over = true;
            tap.changed.notify_one();
        }
    }
}

/// Returns the copy of an input record without key, value and headers.
fn incoming(input: &InputBatch, record: &InputRecord, fate: TapFate) -> TapRecord {
    TapRecord {
        side: TapSide::In,
        topic: Arc::clone(&input.topic),
        partition: input.partition,
        offset: input.offset(record),
        fate: Some(fate),
        outputs: 0,
        plugin: None,
        reason: None,
        timestamp: record.timestamp,
        key: None,
        value: None,
        headers: Vec::new(),
        cut: false,
    }
}

impl Queue {
    fn wants(&self, side: TapSide) -> bool {
        // An output has no fate.
        self.filter.side.is_none_or(|wanted| wanted == side)
            && (side == TapSide::In || self.filter.fate.is_none())
    }

    /// Copies a record if the filter matches and the queue has room.
    fn offer(
        &self,
        fate: Option<TapFate>,
        partition: i32,
        body: RecordBody<'_>,
        is_row: bool,
        record: impl FnOnce() -> TapRecord,
    ) {
        let (key, value, headers) = body.fields();
        let TapFilter { side: _, partition: of, key: with_key, fate: with_fate, value_contains: text } =
            &self.filter;
        let json = LazyCell::new(|| value.filter(|_| is_row).and_then(millstream_sql::shown));
        let value = || json.as_deref().map(str::as_bytes).or(value);
        let shown = |bytes: &[u8]| bytes.len().min(FIELD_BYTES_MAX);
        let contains = |text: &String| {
            text.is_empty()
                || may_name_schema(body, value(), VALUE_SCHEMA_HEADER)
                || value().is_some_and(|value| finds(&value[..shown(value)], text.as_bytes()))
        };
        let is_wanted = of.is_none_or(|of| of == partition)
            && with_key.as_ref().is_none_or(|wanted| key == Some(wanted.as_bytes()) || may_name_schema(body, key, KEY_SCHEMA_HEADER))
            && with_fate.is_none_or(|wanted| fate == Some(wanted))
            // Checked last, because it costs the most. It searches only the part that is shown. This precedes the check
            // for room, so that records that do not match take no room.
            && text.as_ref().is_none_or(contains);
        if !is_wanted {
            return;
        }
        // Other holders of this lock only swap two queues.
        let mut waiting = self.waiting.lock();
        if waiting.news.records.len() >= RECORDS_MAX || waiting.bytes >= BYTES_MAX {
            waiting.news.missed += 1;
            return;
        }
        let mut cut = false;
        let mut copy = |bytes: &[u8]| {
            cut |= bytes.len() > FIELD_BYTES_MAX;
            bytes[..shown(bytes)].to_vec()
        };
        let mut record = record();
        (record.key, record.value) = (key.map(&mut copy), value().map(&mut copy));
        let mut bytes = record.key.as_ref().map_or(0, Vec::len) + record.value.as_ref().map_or(0, Vec::len);
        for (at, header) in headers.filter(|header| header.key != MARK_HEADER.as_bytes()).enumerate() {
            if at == HEADERS_MAX || bytes > 3 * FIELD_BYTES_MAX {
                cut = true;
                break;
            }
            let value = header.value.map(&mut copy);
            let name = String::from_utf8_lossy(&copy(header.key)).into_owned();
            bytes += name.len() + value.as_ref().map_or(0, Vec::len);
            record.headers.push((name, value));
        }
        record.cut = cut;
        waiting.bytes += bytes;
        waiting.news.records.push(record);
    }
}

impl Tap {
    /// Waits for records or for the end of the stage.
    pub async fn news(&self) -> TapNews {
        loop {
            let news = self.take();
            if news != TapNews::default() {
                return news;
            }
            self.queue.changed.notified().await;
        }
    }

    fn take(&self) -> TapNews {
        let mut waiting = self.queue.waiting.lock();
        let news = std::mem::take(&mut *waiting).news;
        waiting.news.over = news.over;
        news
    }
}

fn finds(value: &[u8], text: &[u8]) -> bool {
    value.windows(text.len()).any(|window| window == text)
}

impl Drop for Tap {
    fn drop(&mut self) {
        let Some(taps) = self.taps.upgrade() else { return };
        let mut open = taps.taps.lock();
        open.retain(|queue| !Arc::ptr_eq(queue, &self.queue));
        taps.open.store(open.len(), Ordering::Relaxed);
    }
}
