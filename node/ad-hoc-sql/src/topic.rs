//! Reads the committed records of a topic for a query, as JSON, and finds its columns.

use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use millstream_api::records::Direction;
use millstream_api::sql::SqlInput;
use millstream_client::{Cluster, TopicClient};
use millstream_pipelines::columns::Inference;
use millstream_record::Header;
use millstream_runtime::trial::TrialRecord;
use millstream_sql::{Column, Columns, Input, InputKind, Type};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::QueryError;
use super::input::{Chunk, OpenInput, Source, stated_columns, stated_kind};
use millstream_codecs::latest::LatestShape;
use millstream_codecs::{Codecs, Part};
use millstream_topic_records::lane::{Lane, whole_lanes};
use millstream_topic_records::refusal::{Refused, refused, unavailable};
use millstream_topic_records::select::{Found, Reader, Room, Selector};

const CHUNK: Room = Room { records: 32_768, bytes: 4 << 20 };
/// Columns are inferred from this much at the beginning of a topic, and as much at its end.
const SAMPLE: Room = Room { records: 5000, bytes: 16 << 20 };
/// The keys of a table whose order is checked. Those that added partitions have moved are among the first.
const KEYS_MAX: usize = 400_000;
const QUOTA_WAIT_MAX: Duration = Duration::from_secs(600);

/// The properties of a topic that its cluster knows.
#[derive(Debug, Serialize, Deserialize)]
pub struct KnownTopic {
    /// An error is the reason why they are not available.
    pub columns: Option<Result<Columns, String>>,
    /// The declarations of the pipelines whose files the user may read, with their names.
    #[serde(default)]
    pub declared: Vec<(String, Columns)>,
    /// An error is the reason why the user must choose.
    pub is_table: Result<bool, String>,
    /// For an undecoded copy, the topic whose schema its values have.
    #[serde(default)]
    pub original: Option<String>,
}

/// The user's connection to a cluster.
#[derive(Clone)]
pub struct Kafka {
    pub cluster: Arc<Cluster>,
    /// A runtime with threads of its own.
    pub runtime: Handle,
    pub stop: CancellationToken,
}

impl Kafka {
    pub fn wait<T>(&self, call: impl Future<Output = Result<T, Refused>>) -> Result<T, QueryError> {
        Ok(self.runtime.block_on(self.stop.run_until_cancelled(call)).ok_or(QueryError::Stopped)??)
    }

    fn open(&self, name: &str) -> Result<(TopicClient, Vec<Lane>), QueryError> {
        self.wait(async {
            let topic = TopicClient::open(Arc::clone(&self.cluster), name).await?;
            let topic =
                topic.ok_or_else(|| refused(StatusCode::NOT_FOUND, format!("there is no topic {name}")))?;
            let lanes = whole_lanes(&topic, None).await?;
            Ok((topic.with_quota_wait(QUOTA_WAIT_MAX), lanes))
        })
    }
}

pub struct TopicSource {
    kafka: Kafka,
    reader: Reader,
    /// The first one has the next turn.
    lanes: VecDeque<Lane>,
    codecs: Option<Codecs>,
    /// Those of the keys and the values.
    shapes: [LatestShape; 2],
    /// See [`KnownTopic::original`].
    original: Option<String>,
    /// True once a value without a schema was read.
    has_plain_values: bool,
    is_table: bool,
    /// By the hash of a key, the partition and the timestamp of its last record.
    last_records: HashMap<u64, (i32, i64)>,
}

impl TopicSource {
    /// Notes the present ends of the partitions.
    pub fn open(kafka: &Kafka, name: &str, codecs: Option<Codecs>) -> Result<Self, QueryError> {
        let (topic, lanes) = kafka.open(name)?;
        Ok(Self {
            kafka: kafka.clone(),
            reader: Reader::for_scans(topic, Arc::new(Semaphore::new(1))),
            lanes: lanes.into(),
            codecs,
            shapes: [Part::Key, Part::Value].map(LatestShape::new),
            original: None,
            has_plain_values: false,
            is_table: false,
            last_records: HashMap::new(),
        })
    }

    /// Takes columns and kind from the user, the cluster, the topic's schema or its records, in this order.
    pub fn into_input(mut self, stated: &SqlInput, known: KnownTopic) -> Result<OpenInput, QueryError> {
        let name = self.reader.topic.name().to_string();
        let mut kind = match (stated_kind(stated), known.is_table) {
            (Some(kind), _) => kind,
            (None, Ok(true)) => InputKind::Table,
            (None, Ok(false)) => InputKind::Events,
            (None, Err(why)) => {
                return Err(QueryError::failed(format!(
                    "choose whether to read {name} as events or as a table (--read {name}=events or =table): {why}"
                )));
            }
        };
        let mut notes = Vec::new();
        let mut is_inferred = false;
        let mut interpreted = Vec::new();
        let mut kept_as_text = Vec::new();
        self.original = known.original;
        let mut columns = match stated_columns(&name, stated)?.map(Ok).or(known.columns) {
            Some(Ok(columns)) if stated.columns.is_none() || kind != InputKind::Events => columns,
            Some(Ok(columns)) => {
                if self.sample()?.0.has_changes() {
                    kind = InputKind::Table;
                }
                columns
            }
            unknown => {
                let (mut inference, is_whole) = self.sample()?;
                if inference.has_changes() && kind == InputKind::Events {
                    kind = InputKind::Table;
                }
                let codecs = self.codecs.as_mut().filter(|_| !self.has_plain_values);
                let of_schema = codecs.and_then(|codecs| codecs.columns(&name));
                is_inferred = of_schema.is_none();
                if let Some(Err(why)) = unknown.filter(|_| is_inferred) {
                    notes.push(format!("the columns of {name} are inferred from its records: {why}"));
                } else if is_inferred && !is_whole {
                    notes.push(format!("the columns of {name} are inferred from its first and last records"));
                }
                if is_inferred && is_whole {
                    interpreted = inference.interpreted();
                } else if is_inferred {
                    kept_as_text = inference.keep_strict_types();
                }
                of_schema.unwrap_or_else(|| as_declared(&name, &inference, known.declared, &mut notes))
            }
        };
        // A pipeline may have declared another type.
        for column in
            columns.columns.iter().filter(|of| of.ty == Type::Text && kept_as_text.contains(&of.name))
        {
            notes.push(format!(
                "column {} is text, because other records of {name} may have any text in it: a conversion in the query \
                 can change that",
                column.name
            ));
        }
        if columns.columns.is_empty() {
            notes.push(format!("{name} has no JSON objects, so it has only columns like _key and _value"));
        }
        self.is_table = kind == InputKind::Table;
        if !self.is_table {
            columns.key.clear();
        }
        let input = Input { columns, kind, time: stated.time.clone(), lags: None };
        Ok(OpenInput { name, input, is_inferred, interpreted, notes, source: Box::new(self) })
    }

    /// Also returns true if the sample has all records.
    fn sample(&mut self) -> Result<(Inference, bool), QueryError> {
        let mut inference = Inference::default();
        let mut lanes = self.lanes.clone();
        lanes.retain(|lane| lane.offsets_left() > 0);
        let count = lanes.len();
        for lane in &mut lanes {
            for direction in [Direction::Newer, Direction::Older] {
                let mut room =
                    Room { records: SAMPLE.records.div_ceil(count), bytes: SAMPLE.bytes.div_ceil(count) };
                while lane.offsets_left() > 0 && room.records > 0 && room.bytes > 0 {
                    let chunk = self.step(lane, direction, room)?;
                    room.records = room.records.saturating_sub(chunk.unreadable.len());
                    for (_, TrialRecord { key, value, .. }) in chunk.records {
                        let Some(value) = value else { continue };
                        inference.add_json(key.as_deref(), &value);
                        room.records = room.records.saturating_sub(1);
                        room.bytes = room.bytes.saturating_sub(value.len());
                    }
                }
            }
        }
        Ok((inference, lanes.iter().all(|lane| lane.offsets_left() == 0)))
    }

    fn step(&mut self, lane: &mut Lane, direction: Direction, room: Room) -> Result<Chunk, QueryError> {
        let mut ahead = lane.clone();
        let selection = self.kafka.wait(self.reader.step(&mut ahead, direction, &Arc::new(Whole), room))?;
        let mut chunk = Chunk { partition: lane.partition, ..Chunk::default() };
        let mut bytes = 0;
        for selected in selection.items {
            // JSON can be far larger than its encoding.
            if bytes > 4 * CHUNK.bytes {
                lane.skip_to(direction, selected.offset + i64::from(direction == Direction::Older));
                return Ok(chunk);
            }
            let mut record = selected.item;
            if let Some(why) = self.decode(&mut record)? {
                chunk.unreadable.push((selected.offset, why));
                // As in a stage, the row of a table then counts as deleted.
                if !self.is_table || record.key.is_none() {
                    continue;
                }
                record.value = None;
            }
            bytes += record.key.iter().chain(&record.value).map(Vec::len).sum::<usize>();
            chunk.records.push((selected.offset, record));
        }
        *lane = ahead;
        Ok(chunk)
    }

    /// A fetch skips the records that retention has deleted. Markers and compaction leave gaps, too.
    fn check_gap(&self, from: i64, chunk: &Chunk) -> Result<(), QueryError> {
        if chunk.records.first().is_some_and(|(offset, _)| *offset == from) {
            return Ok(());
        }
        let present = self.kafka.wait(whole_lanes(&self.reader.topic, Some(chunk.partition)))?;
        if present.iter().all(|lane| lane.held.start <= from) {
            return Ok(());
        }
        let place = self.place(chunk.partition, from);
        Err(QueryError::failed(format!("{place} was deleted during the query: run the query again")))
    }

    /// Partitions are read in any order, so an older version of a row could replace a newer one of another partition.
    fn check_order(&mut self, chunk: &Chunk) -> Result<(), QueryError> {
        if !self.is_table || self.partitions() == 1 {
            return Ok(());
        }
        for (offset, record) in chunk.records.iter().filter(|(_, record)| record.key.is_some()) {
            let hash = self.last_records.hasher().hash_one(&record.key);
            let last = self.last_records.get(&hash);
            if let Some((other, _)) =
                last.filter(|(other, at)| *other != chunk.partition && *at >= record.timestamp)
            {
                return Err(QueryError::failed(format!(
                    "{}: its key has a later record in partition {other}, so the topic can't be read as a \
                     table: read it as events, and keep the newest rows with DISTINCT ON (_key) and ORDER \
                     BY _key, _timestamp DESC",
                    self.place(chunk.partition, *offset)
                )));
            }
            if last.is_some() || self.last_records.len() < KEYS_MAX {
                self.last_records.insert(hash, (chunk.partition, record.timestamp));
            }
        }
        Ok(())
    }

    /// Returns the reason if the value does not match its schema.
    fn decode(&mut self, record: &mut TrialRecord) -> Result<Option<String>, Refused> {
        let Some(codecs) = &mut self.codecs else { return Ok(None) };
        let topic = self.reader.topic.name();
        for (shape, bytes) in self.shapes.iter_mut().zip([&mut record.key, &mut record.value]) {
            let part = shape.part;
            let header = record.headers.iter().rfind(|(name, _)| name == part.header());
            let owner = self.original.as_deref().filter(|_| part == Part::Value).unwrap_or(topic);
            let decoded =
                shape.decode(codecs, owner, header.and_then(|(_, id)| id.as_deref()), bytes.as_deref());
            match decoded.map_err(|why| unavailable(format!("can't read the schemas of {topic}: {why}")))? {
                Some(Ok(json)) => *bytes = Some(json),
                Some(Err(why)) if part == Part::Value => return Ok(Some(why)),
                _ => self.has_plain_values |= part == Part::Value && bytes.is_some(),
            }
        }
        Ok(None)
    }
}

/// Gives inferred columns the types and constraints with which pipelines read them, so that a query has their answers.
fn as_declared(
    topic: &str,
    inference: &Inference,
    mut declared: Vec<(String, Columns)>,
    notes: &mut Vec<String>,
) -> Columns {
    // Inferred columns are those within an envelope, and don't mix with its own fields.
    let of_envelope = |column: &Column| ["before", "after"].contains(&column.name.as_str());
    declared.retain(|(_, of)| !(inference.has_changes() && of.columns.iter().any(of_envelope)));
    let inferred = inference.columns();
    let mut found: Vec<(&str, &Column)> = Vec::new();
    let mut key = None;
    for (pipeline, of) in &declared {
        let known = found.len();
        for column in &of.columns {
            match found[..known].iter().find(|(_, first)| first.name == column.name) {
                Some((other, first)) if first.ty != column.ty => notes.push(format!(
                    "column {} of {topic} has the type {} as in pipeline {other}, but pipeline {pipeline} reads it as {}",
                    column.name, first.ty, column.ty
                )),
                Some(_) => {}
                None => found.push((pipeline, column)),
            }
        }
        let has_key = key.is_none() && !of.key.is_empty();
        key = key.or(has_key.then_some(&of.key));
        if found.len() > known || has_key {
            notes.push(format!("{topic} has the columns that pipeline {pipeline} declares"));
        }
    }
    let is_undeclared = |name: &str| found.iter().all(|(_, of)| of.name != name);
    let of_texts = inference.text_notes(|_| format!("a record of {topic}"));
    notes.extend(of_texts.filter(|(name, _)| is_undeclared(name)).map(|(_, note)| note));
    let others = inferred.columns.iter().filter(|column| is_undeclared(&column.name));
    let key = key.unwrap_or(&inferred.key);
    let columns = found.iter().map(|(_, of)| *of).chain(others).cloned().collect();
    let not_null = declared.iter().flat_map(|(_, of)| &of.not_null).cloned().collect();
    let key_has_nulls = inferred.key_has_nulls || declared.iter().any(|(_, of)| of.key_has_nulls);
    Columns { columns, key: key.clone(), key_has_nulls, not_null }
}

impl Source for TopicSource {
    fn partitions(&self) -> i32 {
        self.reader.topic.partitions()
    }

    fn read(&mut self) -> Result<Option<Chunk>, QueryError> {
        let next = self.lanes.iter().position(|lane| lane.offsets_left() > 0);
        let Some(mut lane) = next.and_then(|at| self.lanes.remove(at)) else { return Ok(None) };
        let from = lane.unread.start;
        let chunk = self.step(&mut lane, Direction::Newer, CHUNK);
        self.lanes.push_back(lane);
        let chunk = chunk?;
        self.check_gap(from, &chunk)?;
        self.check_order(&chunk).map(|()| Some(chunk))
    }

    fn extend(&mut self) -> Result<(), QueryError> {
        let name = self.reader.topic.name();
        let (topic, present) = self.kafka.open(name)?;
        if topic.id() != self.reader.topic.id() || present.len() != self.lanes.len() {
            let why = format!("{name} was created again, or has new partitions: run the query again");
            return Err(QueryError::failed(why));
        }
        self.lanes.make_contiguous().sort_by_key(|lane| lane.partition);
        for (lane, present) in self.lanes.iter_mut().zip(present) {
            lane.unread.end = lane.unread.end.max(present.unread.end);
        }
        Ok(())
    }

    fn place(&self, partition: i32, offset: i64) -> String {
        format!("{}, partition {partition}, offset {offset}", self.reader.topic.name())
    }
}

/// Copies each record.
struct Whole;

impl Selector for Whole {
    type Item = TrialRecord;

    fn item(&self, found: &Found<'_>) -> (TrialRecord, usize) {
        let header = |header: Header<'_>| {
            (String::from_utf8_lossy(header.key).into_owned(), header.value.map(<[u8]>::to_vec))
        };
        let record = TrialRecord {
            timestamp: found.timestamp,
            key: found.record.key.map(<[u8]>::to_vec),
            value: found.record.value.map(<[u8]>::to_vec),
            headers: found.record.headers.clone().map(header).collect(),
        };
        let bytes = found.record.body.as_bytes().len() + size_of_val(record.headers.as_slice());
        (record, bytes)
    }
}
