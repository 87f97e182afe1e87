//! Reads the originals of marked records from the input of their shuffle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millstream_port::{Changelog, ChangelogPart, StateError};
use millstream_record::{RecordBatch, crc32c_append};

use super::mark::{MARK_HEADER, Mark};
use crate::batch::{InputBatch, Position, UNCOMPRESSED_BYTES_MAX, put_body};
use crate::outputs::{OutputRecord, Transformed};
use crate::stage::chain::next_input;
use crate::stage::spec::StageSpec;
use crate::state::StateBackend;

/// A marked batch is made of one unit of its writer, which has read less than this.
const RESTORED_BYTES_MAX: usize = 4 * UNCOMPRESSED_BYTES_MAX;
const CACHED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A read returns nothing while an open transaction precedes its records.
const READS_MAX: usize = 10;
/// The least retention of an input from which dead letters get their records.
const RETENTION_MS_MIN: i64 = 86_400_000;
const RETENTION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// By partition and offset.
type Values = BTreeMap<(i32, i64), Vec<u8>>;

/// See the module's documentation.
pub(in crate::stage) struct Originals {
    backend: Option<StateBackend>,
    sources: Vec<Changelog>,
    /// The last read of each partition, with its first offset. It has the originals of the next batches, too.
    cached: BTreeMap<(Arc<str>, i32), (i64, ChangelogPart)>,
    /// For a writer: the time of the last check of its input's retention, and the result.
    retention: Option<(Duration, bool)>,
}

impl Originals {
    pub(super) fn new(backend: Option<StateBackend>, sources: Vec<Changelog>) -> Self {
        Self { backend, sources, cached: BTreeMap::new(), retention: None }
    }

    pub(in crate::stage) fn of(reader: &StageSpec, backend: Option<StateBackend>) -> Self {
        let source = |topic: &Arc<str>| Changelog {
            topic: Arc::clone(topic),
            reads_as: reader.shuffle.sources_read_as.clone(),
            ..reader.changelog()
        };
        Self::new(backend, reader.shuffle.sources.iter().map(source).collect())
    }

    /// True if a writer must leave records whole, because its input may delete them before they become dead letters. The plan
    /// can't decide that: the input may not exist yet, and its settings can change.
    pub(in crate::stage) fn may_expire(&mut self, writer: &StageSpec, now: Duration) -> bool {
        if writer.shuffle.narrowing.is_none() || writer.on_error.dead_letter().is_none() {
            return false;
        }
        if let Some((at, may_expire)) = self.retention
            && now.saturating_sub(at) < RETENTION_CHECK_INTERVAL
        {
            return may_expire;
        }
        let limit = |key: &str| -> Option<i64> {
            self.backend.as_ref()?.placement.config(writer.from.first()?, key)?.parse().ok()
        };
        let may_expire = limit("retention.ms").is_none_or(|ms| (0..RETENTION_MS_MIN).contains(&ms))
            || limit("retention.bytes").is_none_or(|bytes| bytes >= 0);
        self.retention = Some((now, may_expire));
        may_expire
    }

    pub(in crate::stage) fn clear_cache(&mut self) {
        self.cached.clear();
    }

    /// Returns the batch with whole records, which have the keys and the offsets of the marked ones.
    pub(in crate::stage) async fn restore(&mut self, input: &InputBatch) -> Result<InputBatch, StateError> {
        let places = places_of(input);
        // The stage may have got more inputs since.
        for source in self.sources.clone() {
            let values = self.values(source, places.clone()).await?;
            if let Some(whole) = with_values(input, &values) {
                return Ok(whole);
            }
        }
        Err(StateError::Fatal(format!(
            "the records at {} have only some fields, and the stage's input no longer has their originals",
            input.place()
        )))
    }

    /// Returns the values at these places, up to the first one that is missing.
    async fn values(
        &mut self,
        mut of: Changelog,
        mut places: BTreeSet<(i32, i64)>,
    ) -> Result<Values, StateError> {
        let mut values = Values::new();
        let mut bytes = 0;
        while let Some(&(partition, offset)) = places.first() {
            of.partition = partition;
            let part = self.read(&of, offset).await?;
            for batch in RecordBatch::batches(&part.batches).map_while(Result::ok) {
                let Some(&(_, next)) = places.first().filter(|next| next.0 == partition) else { break };
                if batch.base_offset() > next || bytes > RESTORED_BYTES_MAX {
                    break;
                }
                if batch.last_offset() < next {
                    continue;
                }
                let opened =
                    InputBatch::open(Position::Stream, &of.topic, partition, &batch, &part.batches, next);
                let Ok(Some(opened)) = opened else { break };
                for record in &opened.records {
                    if let Some(place) = places.take(&(partition, opened.offset(record))) {
                        let value = opened.fields(record).fields().1.unwrap_or_default();
                        bytes += value.len();
                        values.insert(place, value.to_vec());
                    }
                }
            }
            if places.contains(&(partition, offset)) {
                break;
            }
        }
        Ok(values)
    }

    /// Returns batches around an offset; none if the partition does not have it.
    async fn read(&mut self, of: &Changelog, offset: i64) -> Result<ChangelogPart, StateError> {
        let key = (Arc::clone(&of.topic), of.partition);
        if let Some((from, part)) = self.cached.get(&key)
            && (*from..part.next_offset).contains(&offset)
        {
            return Ok(part.clone());
        }
        let Some(backend) = &self.backend else { return Ok(ChangelogPart::default()) };
        if backend.placement.partitions(&of.topic).is_some_and(|count| of.partition >= count) {
            return Ok(ChangelogPart::default());
        }
        let bounds = backend.changelogs.bounds(of).await?;
        if !(bounds.start_offset..bounds.end_offset).contains(&offset) {
            return Ok(ChangelogPart::default());
        }
        for _ in 0..READS_MAX {
            let part = backend.changelogs.read(of, offset).await?;
            if part.next_offset > offset {
                if self.cached.values().map(|(_, part)| part.batches.len()).sum::<usize>() > CACHED_BYTES_MAX
                {
                    self.cached.clear();
                }
                self.cached.insert(key, (offset, part.clone()));
                return Ok(part);
            }
        }
        let Changelog { topic, partition, .. } = of;
        Err(StateError::Unavailable(format!("offset {offset} of {topic}-{partition} can't be read yet")))
    }
}

fn places_of(input: &InputBatch) -> BTreeSet<(i32, i64)> {
    let mut places = BTreeSet::new();
    for mark in input.records.iter().filter_map(|record| Mark::of(&input.fields(record).fields().2)) {
        places.extend(mark.originals().map(|(offset, _)| (mark.partition, offset)));
    }
    places
}

/// Returns `None` if a value is missing, or is not the one that the writer has read.
fn with_values(input: &InputBatch, values: &Values) -> Option<InputBatch> {
    let mut out = Transformed::default();
    for (index, record) in (0_u32..).zip(&input.records) {
        let (key, _, headers) = input.fields(record).fields();
        let copy = OutputRecord { index, ..OutputRecord::default() };
        let Some(mark) = Mark::of(&headers) else {
            out.outputs.push(copy);
            continue;
        };
        let headers = headers.filter(|header| header.key != MARK_HEADER.as_bytes());
        let mut checksum = 0;
        for (offset, age) in mark.originals() {
            let value =
                values.get(&(mark.partition, offset)).filter(|_| out.payload.len() <= RESTORED_BYTES_MAX)?;
            checksum = crc32c_append(checksum, value);
            let body = Some(put_body(&mut out.payload, key, Some(value.as_slice()), headers.clone()));
            out.outputs.push(OutputRecord {
                body,
                timestamp: Some(record.timestamp.saturating_sub(age)),
                ..copy
            });
        }
        if checksum != mark.checksum {
            return None;
        }
    }
    Some(InputBatch { lineage: Vec::new(), ..next_input(input, &out) })
}
