//! Collects the polled records in ranges, and writes a range when it is large or old, or when memory is short.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use jiff::Timestamp;
use millstream_sdk::prelude::*;
use millstream_sdk::run::connector::{self, Figure};
use millstream_sdk::run::{Partition, SeekTo};

use crate::claim::{Claim, Claims, taken_over};
use crate::columns::OTHER;
use crate::config::{Config, Format, OtherFields};
use crate::infer::SeenRows;
use crate::layout::{self, Layout};
use crate::range::Range;
use crate::store::Store;
use crate::stored_columns::{self, StoredColumns};
use crate::tombstones::TombstoneFilter;

const POLL_RECORDS_MAX: u32 = 5000;
/// Ranges are ended by the clock at least this often.
const POLL_TIME: Duration = Duration::from_millis(200);
/// The most objects that wait in all partitions. Each is a request, and a stop must have time for all.
const OBJECTS_MAX: usize = 1000;
/// The most memory for the records from which columns are inferred. The node lets a sink reject the last 16 MiB.
const SAMPLE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The size of all waiting dead letters at which their ranges are written. The node holds up to 16 MiB of them.
const LETTER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A dead letter is about this much larger than its record.
const LETTER_HEADER_BYTES: usize = 1024;

pub(crate) struct Writer<'a> {
    config: &'a Config,
    store: &'a Store<'a>,
    /// By topic. It is `None` while the topic's records go to the sample.
    layouts: BTreeMap<String, Option<Rc<Layout<'a>>>>,
    sample: Sample,
    tombstones: TombstoneFilter,
    progress_keys: BTreeMap<Partition, String>,
    /// The partitions whose claims were looked at since they were assigned, with the start of the last claim.
    opened: BTreeMap<Partition, Option<i64>>,
    /// Partitions with an unfinished claim that wait for another one. So only one range can't be ended at will.
    paused: BTreeSet<Partition>,
    ranges: BTreeMap<Partition, Range>,
    /// The sums over all ranges.
    memory: usize,
    objects: usize,
    objects_written: u64,
}

/// The first records of the topics that have no columns yet.
#[derive(Default)]
struct Sample {
    messages: Vec<Message>,
    bytes: usize,
    begun: Timestamp,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(config: &'a Config, store: &'a Store<'a>) -> Self {
        Self {
            config,
            store,
            layouts: BTreeMap::new(),
            sample: Sample::default(),
            tombstones: TombstoneFilter::default(),
            progress_keys: BTreeMap::new(),
            opened: BTreeMap::new(),
            paused: BTreeSet::new(),
            ranges: BTreeMap::new(),
            memory: 0,
            objects: 0,
            objects_written: 0,
        }
    }

    /// Polls records, and writes the ranges that are due.
    pub(crate) fn poll(&mut self, sink: &mut Sink) -> Result<()> {
        self.report();
        let messages = sink.poll(POLL_RECORDS_MAX, POLL_TIME)?;
        if messages.is_empty() && sink.assignment().is_empty() {
            // The group rebalances, and this is the last chance to commit.
            self.write_all(sink)?;
            *self = Self { objects_written: self.objects_written, ..Self::new(self.config, self.store) };
            return Ok(());
        }
        for part in messages.chunk_by(is_same_partition) {
            self.note_progress_key(sink, &partition_of(&part[0]))?;
        }
        for part in messages.chunk_by(is_same_partition) {
            match self.layout(sink, &part[0].topic)? {
                Some(layout) => self.add(sink, &layout, part)?,
                None => self.sample.add(part),
            }
        }
        drop(messages);
        let (now, roll_ms) = (Timestamp::now(), self.config.roll_ms);
        let is_old =
            |begun: Timestamp| now.duration_since(begun).unsigned_abs().as_millis() >= roll_ms.into();
        if self.sample.bytes >= SAMPLE_BYTES_MAX.min(self.config.roll_bytes) || is_old(self.sample.begun) {
            self.infer_columns(sink)?;
        }
        self.write_each(sink, |range| range.is_empty() || is_old(range.begun))?;
        if !self.has_inherited() {
            std::mem::take(&mut self.paused)
                .iter()
                .try_for_each(|partition| sink.resume(partition).map(drop))?;
        }
        // This moves the offsets past the markers of transactions.
        if self.ranges.is_empty() && self.sample.messages.is_empty() && !sink.commit()? {
            return Err(taken_over());
        }
        Ok(())
    }

    /// Writes all records that wait. Those of an incomplete claim stay for the next owner.
    pub(crate) fn write_all(&mut self, sink: &mut Sink) -> Result<()> {
        match self.infer_columns(sink) {
            // A rejected record has stopped the sink. The records before it are written.
            Ok(()) | Err(Error::Stopping) => self.write_each(sink, |_| true),
            Err(error) => Err(error),
        }
    }

    fn note_progress_key(&mut self, sink: &mut Sink, partition: &Partition) -> Result<()> {
        let key = sink.progress_key(partition)?.ok_or_else(taken_over)?;
        match self.progress_keys.insert(partition.clone(), key.clone()) {
            Some(before) if before != key => Err(Error::retry("the offsets were reset")),
            _ => Ok(()),
        }
    }

    /// Returns the layout of a topic, or `None` if its columns must be inferred first.
    fn layout(&mut self, sink: &mut Sink, topic: &str) -> Result<Option<Rc<Layout<'a>>>> {
        if let Some(layout) = self.layouts.get(topic) {
            return Ok(layout.clone());
        }
        let is_inferred = self.config.format() == Format::Parquet && self.config.columns.is_none();
        let columns = if is_inferred { self.stored_columns(sink, topic)? } else { None };
        let layout = match columns {
            None if is_inferred => None,
            columns => Some(Rc::new(Layout::new(self.config, columns)?)),
        };
        self.layouts.insert(topic.to_owned(), layout.clone());
        Ok(layout)
    }

    fn stored_columns(&self, sink: &mut Sink, topic: &str) -> Result<Option<StoredColumns>> {
        StoredColumns::load(self.store, sink, layout::columns_key(self.config, topic))
    }

    /// Infers the columns of the sample, and adds its records to their ranges. All writers begin with the columns that
    /// the first one has stored.
    fn infer_columns(&mut self, sink: &mut Sink) -> Result<()> {
        let Sample { messages, begun, .. } = std::mem::take(&mut self.sample);
        let key_of = |topic: &str| layout::columns_key(self.config, topic);
        let topics: BTreeSet<&str> = messages.iter().map(|message| message.topic.as_str()).collect();
        let mut inferred = BTreeMap::new();
        for topic in &topics {
            let key = key_of(topic);
            let sharing: BTreeSet<&str> =
                topics.iter().copied().filter(|other| key_of(other) == key).collect();
            let shared = messages.iter().filter(|message| sharing.contains(message.topic.as_str()));
            // The calls of the host keep a large sample within `call_timeout_ms`.
            let shared = shared.inspect(|_| _ = metrics::counter("sampled", 1));
            let mut rows = SeenRows::default();
            shared
                .filter_map(|message| layout::json(self.config, message).ok())
                .for_each(|json| _ = rows.add(&json));
            let except = (self.config.other_fields == Some(OtherFields::Keep)).then_some(OTHER);
            if let Some(columns) = rows.into_columns(except) {
                stored_columns::create(self.store, sink, &key, &columns)?;
            }
            let columns = self.stored_columns(sink, topic)?;
            inferred.insert(*topic, (columns.is_some(), Rc::new(Layout::new(self.config, columns)?)));
        }
        for part in messages.chunk_by(is_same_partition) {
            let (has_columns, layout) = &inferred[part[0].topic.as_str()];
            self.layouts.insert(part[0].topic.clone(), has_columns.then(|| Rc::clone(layout)));
            self.add(sink, layout, part)?;
            if let Some(range) = self.ranges.get_mut(&partition_of(&part[0])) {
                range.begun = range.begun.min(begun);
            }
        }
        Ok(())
    }

    /// Adds consecutive records of a partition.
    fn add(&mut self, sink: &mut Sink, layout: &Layout<'_>, messages: &[Message]) -> Result<()> {
        let partition = partition_of(&messages[0]);
        if !self.open(sink, layout, &partition, messages[0].offset)? {
            return Ok(());
        }
        for message in messages {
            let is_skipped = self.tombstones.skips(self.config.tombstones, &partition, message);
            let row = (!is_skipped).then(|| layout.row(message)).transpose();
            self.end_before(sink, &partition, message)?;
            let is_rejected = row.is_err();
            let row = match row {
                Ok(None) => metrics::counter("tombstones_skipped", 1).map(|()| None)?,
                Ok(row) => row,
                Err(error) => sink.reject(message, error.reason()).map(|()| None)?,
            };
            if !self.ranges.contains_key(&partition) {
                self.ranges.insert(partition.clone(), Range::new(message.offset, None));
            }
            let range = self.ranges.get_mut(&partition).expect("the partition has a range");
            range.next = message.offset + 1;
            if is_rejected {
                range.letter_bytes += size_in_memory(message) + LETTER_HEADER_BYTES;
            }
            if let Some(row) = row {
                let objects = range.folders.len();
                self.memory += range.push(row.folder, &row.json, layout.row_bytes_min.get());
                self.objects += range.folders.len() - objects;
                if row.has_dropped_fields {
                    metrics::counter("records_with_dropped_fields", 1)?;
                }
            }
            if range.may_end() && (range.inherited.is_some() || range.bytes >= self.config.roll_bytes) {
                self.write(sink, &partition)?;
            }
            self.make_room(sink)?;
            if is_rejected
                && self.ranges.values().map(|range| range.letter_bytes).sum::<usize>() >= LETTER_BYTES_MAX
            {
                self.write_each(sink, |range| range.letter_bytes > 0)?;
            }
        }
        Ok(())
    }

    /// Looks for an unfinished claim at the first record of a partition. Returns false if the partition must wait.
    fn open(
        &mut self,
        sink: &mut Sink,
        layout: &Layout<'_>,
        partition: &Partition,
        offset: i64,
    ) -> Result<bool> {
        if self.paused.contains(partition) {
            return Ok(false);
        }
        if let Some(range) = self.ranges.get(partition).filter(|range| offset < range.next) {
            return Err(Error::retry(format!("the records from offset {} on are read again", range.first)));
        }
        if self.opened.contains_key(partition) {
            return Ok(true);
        }
        let claims = Claims::new(self.store, partition, &self.progress_keys[partition]);
        claims.register(sink, &self.progress_keys[partition], offset)?;
        let last = claims.last(sink, offset, &layout.hash)?;
        match last.unfinished {
            Some(_) if self.has_inherited() => {
                self.paused.insert(partition.clone());
                sink.seek(partition, SeekTo::Offset(offset))?;
                sink.pause(partition)?;
                return Ok(false);
            }
            Some(claim) => _ = self.ranges.insert(partition.clone(), Range::new(offset, Some(claim))),
            None => {}
        }
        self.opened.insert(partition.clone(), last.start);
        Ok(true)
    }

    /// Writes the range of a partition if the message does not belong to it.
    fn end_before(&mut self, sink: &mut Sink, partition: &Partition, message: &Message) -> Result<()> {
        let Some(range) = self.ranges.get_mut(partition) else { return Ok(()) };
        match &range.inherited {
            // Compaction has removed the last records of the claim.
            Some(claim) if message.offset >= claim.next => range.next = claim.next,
            None if range.bytes > 0 && range.bytes + message.value().len() >= self.config.roll_bytes => {}
            _ => return Ok(()),
        }
        self.write(sink, partition)
    }

    /// Writes the largest ranges while memory is short, or too many objects wait. An inherited range does not count.
    fn make_room(&mut self, sink: &mut Sink) -> Result<()> {
        while self.memory > self.config.buffer_bytes || self.objects >= OBJECTS_MAX {
            let is_memory = self.memory > self.config.buffer_bytes;
            let size = |range: &Range| if is_memory { range.memory } else { range.folders.len() };
            let limit = if is_memory { self.config.buffer_bytes } else { OBJECTS_MAX - 1 };
            let own = || self.ranges.iter().filter(|(_, range)| range.inherited.is_none());
            let is_over = own().map(|(_, range)| size(range)).sum::<usize>() > limit;
            let Some((largest, _)) = own().max_by_key(|(_, range)| size(range)).filter(|_| is_over) else {
                break;
            };
            self.write(sink, &largest.clone())?;
        }
        Ok(())
    }

    fn write_each(&mut self, sink: &mut Sink, is_due: impl Fn(&Range) -> bool) -> Result<()> {
        let due = self.ranges.iter().filter(|(_, range)| range.may_end() && is_due(range));
        let due: Vec<Partition> = due.map(|(partition, _)| partition.clone()).collect();
        due.iter().try_for_each(|partition| self.write(sink, partition))
    }

    /// Writes the objects of a partition's range, and commits it.
    fn write(&mut self, sink: &mut Sink, partition: &Partition) -> Result<()> {
        let Some(range) = self.ranges.remove(partition) else { return Ok(()) };
        (self.memory, self.objects) = (self.memory - range.memory, self.objects - range.folders.len());
        let progress_key = &self.progress_keys[partition];
        let claims = Claims::new(self.store, partition, progress_key);
        // A range of a topic without columns has only rejected records.
        let layout = self.layouts.get(&partition.topic).and_then(Option::as_ref);
        let Some(layout) = layout.filter(|_| !range.is_empty()) else {
            return claims.commit(sink, range.next);
        };
        let first = range.inherited.as_ref().map_or(range.first, |claim| claim.first);
        let name = layout.name(partition, progress_key, first..range.next);
        let objects = range.folders.keys().map(|folder| format!("{folder}{name}")).collect();
        let claim = Claim { first, next: range.next, layout: layout.hash.clone(), objects };
        let may_exist = claims.take(sink, range.first, &claim)? || range.inherited.is_some();
        let widened = layout.widen(self.store, sink)?;
        for (key, lines) in claim.objects.iter().zip(range.folders.into_values()) {
            let body = layout.encode(lines, widened.as_ref())?;
            self.store.create(Some(sink), (key, layout.kind().1), &body, may_exist)?;
            metrics::counter("objects", 1)?;
            metrics::counter("object_bytes", body.len() as u64)?;
            self.objects_written += 1;
            self.report();
        }
        claims.commit(sink, range.next)?;
        metrics::counter("written", range.rows)?;
        let before = self.opened.insert(partition.clone(), Some(range.first)).flatten();
        before.filter(|start| *start != range.first).map_or(Ok(()), |start| claims.release(sink, start))
    }

    fn has_inherited(&self) -> bool {
        self.ranges.values().any(|range| range.inherited.is_some())
    }

    fn report(&self) {
        let waiting = self.ranges.values().map(|range| range.bytes).sum::<usize>() + self.sample.bytes;
        let figures =
            [Figure::count("objects", self.objects_written), Figure::bytes("waiting", waiting as u64)];
        connector::set_status(
            &format!("writing to s3://{}/{}", self.config.bucket, self.config.prefix()),
            &figures,
        );
    }
}

impl Sample {
    fn add(&mut self, messages: &[Message]) {
        if self.messages.is_empty() {
            self.begun = Timestamp::now();
        }
        self.bytes += messages.iter().map(size_in_memory).sum::<usize>();
        self.messages.extend_from_slice(messages);
    }
}

fn size_in_memory(message: &Message) -> usize {
    let headers = message.headers().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len));
    size_of::<Message>()
        + message.key().map_or(0, <[u8]>::len)
        + message.value().len()
        + headers.sum::<usize>()
}

fn is_same_partition(one: &Message, other: &Message) -> bool {
    one.partition == other.partition && one.topic == other.topic
}

fn partition_of(message: &Message) -> Partition {
    Partition { topic: message.topic.clone(), partition: message.partition }
}
