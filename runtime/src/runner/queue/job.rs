//! A record that a sink works on, with its attempts and the lanes that order it.

use std::sync::Arc;

use bytes::Bytes;
use millstream_planner::queue::Order;
use millstream_record::RecordBody;
use serde::{Deserialize, Serialize};

use crate::batch::{InputBatch, InputRecord, Position, Span, put_record};
use crate::http::calls::digest;

/// Numbers the records of a [line](super::line) in their order. Offsets would not do for several topics.
pub(crate) type Turn = u64;

/// The hash of something whose records keep their order. A collision only adds order. It is stored, so it never changes.
pub(crate) type Lane = u64;

#[derive(Debug, Clone)]
pub(crate) struct Record {
    pub(crate) topic: Arc<str>,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    /// Key, value and headers, which were checked when their batch was opened.
    pub(crate) body: Bytes,
}

/// The history of a record.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attempts {
    /// The failures that count towards the limit.
    pub(crate) attempts: u32,
    /// All failures, also those of an outage.
    pub(crate) failures: u32,
    pub(crate) due_ms: i64,
    /// The time of the last failure, or else that at which the record was read or began.
    pub(crate) since_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    /// True if it is rejected with its error when its turn comes.
    pub(crate) is_rejected: bool,
}

/// The effect of a finished record. It is written with the commit that covers the record.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Effect {
    /// Packed messages.
    Done(Vec<u8>),
    Rejected(String),
}

impl Record {
    pub(crate) fn all_of(batch: &InputBatch) -> impl Iterator<Item = Self> {
        batch.records.iter().map(|record| Self {
            topic: Arc::clone(&batch.topic),
            offset: batch.offset(record),
            timestamp: record.timestamp,
            body: batch.section.slice_ref(batch.body(record)),
        })
    }

    pub(crate) fn fields(&self) -> RecordBody<'_> {
        RecordBody::trusted(&self.body)
    }

    /// Returns the lane of the record in this order, if it has one.
    pub(super) fn lane(&self, order: Order) -> Option<Lane> {
        match order {
            Order::Key => Some(lane_of("key", &self.topic, self.fields().key()?)),
            Order::Partition => Some(lane_of("partition", &self.topic, &[])),
            Order::None => None,
        }
    }

    /// Returns a batch of this record and later ones of its partition. Their offsets must be near.
    pub(crate) fn batch<'a>(&self, partition: i32, later: impl Iterator<Item = &'a Self>) -> InputBatch {
        let (mut section, mut records) = (Vec::new(), Vec::new());
        let mut add = |Self { offset, timestamp, body, .. }: &Self| {
            let offset_delta = i32::try_from(offset - self.offset).expect("the offsets are near");
            put_record(&mut section, timestamp.wrapping_sub(self.timestamp), offset_delta, body);
            let body = Span::new(section.len() - body.len(), section.len());
            records.push(InputRecord { timestamp: *timestamp, offset_delta, body, may_have_headers: true });
        };
        add(self);
        later.for_each(add);
        InputBatch {
            position: Position::Stream,
            topic: Arc::clone(&self.topic),
            source: None,
            partition,
            base_offset: self.offset,
            base_timestamp: self.timestamp,
            append_time: None,
            section: section.into(),
            records,
            lineage: Vec::new(),
        }
    }
}

pub(super) fn lane_of(kind: &str, topic: &str, name: &[u8]) -> Lane {
    let hash = digest([kind.as_bytes(), topic.as_bytes(), name]);
    Lane::from_be_bytes(*hash.first_chunk().expect("a digest has 32 bytes"))
}
