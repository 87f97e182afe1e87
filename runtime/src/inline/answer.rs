//! The result of a batch that an ingest or a view has transformed.

use std::time::Duration;

use millstream_record::RecordBody;

use crate::batch::{InputBatch, InputError, Span, UNCOMPRESSED_BYTES_MAX};
use crate::plugin::PluginError;
use crate::rejected_rows::is_marked;
use crate::stage::{Chain, OnError, Rejection};

/// The result of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InlineAnswer {
    /// All records stay unchanged.
    Unchanged,
    Records(InlineRecords),
    /// The binding's policy rejects the whole batch. For each bad record: its index in the batch, and the reason.
    Rejected(Vec<(u32, String)>),
}

/// The remaining records of a batch, in their original order, at most one for each input record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct InlineRecords {
    pub records: Vec<InlineRecord>,
    bodies: Vec<u8>,
    /// Number of records that were removed because they were rejected.
    pub rejected: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InlineRecord {
    /// Offset relative to the batch's base offset. Equals that of the input record.
    pub offset_delta: i32,
    pub timestamp: i64,
    body: Span,
}

/// The reason why a batch has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InlineError {
    #[error("the plugin is stopped")]
    Stopped,
    #[error("the plugin did not answer within {} ms (budget_ms)", .budget.as_millis())]
    Late { budget: Duration },
    #[error("can't open the batch: {0}")]
    Input(#[from] InputError),
    #[error("{plugin}: {error}")]
    Plugin { plugin: String, error: PluginError },
    /// The plugin returned outputs that are not allowed in an ingest or view.
    #[error("{plugin}: {message}")]
    Answer { plugin: String, message: String },
    #[error("{0}")]
    NotStarted(String),
    #[error("can't write dead letters: {0}")]
    Letters(DeadLetterError),
}

/// The reason why dead letters were not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeadLetterError {
    /// A later attempt may succeed.
    #[error("{0}")]
    Retry(String),
    /// The dead letter topic does not accept them, so a retry cannot succeed.
    #[error("{0}")]
    Fatal(String),
}

impl InlineError {
    /// Returns the short name under which errors of this kind are counted.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Late { .. } => "timeout",
            Self::Input(_) => "input",
            Self::Plugin { error, .. } => error.kind(),
            Self::Answer { .. } => "invalid_output",
            Self::NotStarted(_) => "start",
            Self::Letters(_) => "dead_letter",
        }
    }
}

impl InlineRecords {
    /// Returns key, value and headers in the encoding of a record.
    pub fn body(&self, record: &InlineRecord) -> &[u8] {
        record.body.of(&self.bodies)
    }

    fn push(&mut self, offset_delta: i32, timestamp: i64, body: &[u8]) {
        let start = self.bodies.len();
        self.bodies.extend_from_slice(body);
        let body = Span::new(start, self.bodies.len());
        self.records.push(InlineRecord { offset_delta, timestamp, body });
    }

    /// Returns an error if the results of the parts so far are too large for one batch.
    pub(super) fn check_size(&self, chain: &Chain) -> Result<(), InlineError> {
        if self.bodies.len() <= UNCOMPRESSED_BYTES_MAX {
            return Ok(());
        }
        let message = format!("the outputs of one batch have more than {UNCOMPRESSED_BYTES_MAX} bytes");
        Err(InlineError::Answer { plugin: chain.last_name().unwrap_or_default(), message })
    }

    /// Appends the result of the next part of the batch.
    pub(super) fn append(&mut self, part: &InputBatch, answer: InlineAnswer) {
        match answer {
            InlineAnswer::Unchanged => {
                for record in &part.records {
                    self.push(record.offset_delta, record.timestamp, part.body(record));
                }
            }
            InlineAnswer::Records(records) => {
                for record in &records.records {
                    self.push(record.offset_delta, record.timestamp, records.body(record));
                }
                self.rejected += records.rejected;
            }
            InlineAnswer::Rejected(_) => unreachable!("a part's bad records are left out"),
        }
    }
}

/// The rule for the outputs of an ingest or view: at most one for each record, in the order of the records, and in the
/// partition of their batch.
pub(crate) struct InlineOrder {
    partition: i32,
    last: Option<u32>,
}

impl InlineOrder {
    pub(crate) fn new(partition: i32) -> Self {
        Self { partition, last: None }
    }

    /// Checks the next output, which was made from the input record `origin`. Returns the reason if it is not allowed.
    pub(crate) fn check(&mut self, origin: u32, partition: Option<i32>) -> Result<(), &'static str> {
        if self.last.is_some_and(|last| origin <= last) {
            return Err("more than one output for a record, or not in the order of the records");
        }
        if partition.is_some_and(|partition| partition != self.partition) {
            return Err("an output for another partition");
        }
        self.last = Some(origin);
        Ok(())
    }
}

/// Converts the outputs of the plugin chain into the result of a batch. Fails if an output is not allowed in an
/// ingest or view.
pub(super) fn answer(
    chain: &Chain,
    input: &InputBatch,
    on_error: &OnError,
) -> Result<InlineAnswer, InlineError> {
    let output = chain.output(input);
    let rejected = Rejection::first_of_each(output.rejected.to_vec());
    if !rejected.is_empty() && *on_error == OnError::Stop {
        let rejected = rejected.into_iter().map(|of| (of.origin, of.reason.to_string()));
        return Ok(InlineAnswer::Rejected(rejected.collect()));
    }
    let is_rejected = |origin: u32| rejected.binary_search_by_key(&origin, |of| of.origin).is_ok();
    let mut records = InlineRecords { rejected: rejected.len(), ..InlineRecords::default() };
    let (mut unchanged, mut order) = (rejected.is_empty(), InlineOrder::new(input.partition));
    // The view of a table has a tombstone in the place of a rejected row.
    for record in
        output.records().filter(|of| !is_rejected(of.origin) || is_marked(RecordBody::trusted(of.body)))
    {
        if let Err(message) = order.check(record.origin, record.partition) {
            let plugin = chain.last_name().unwrap_or_default();
            return Err(InlineError::Answer { plugin, message: message.to_owned() });
        }
        let origin = &input.records[record.origin as usize];
        unchanged &= !record.changed && record.timestamp == origin.timestamp;
        records.push(origin.offset_delta, record.timestamp, record.body);
    }
    if unchanged && records.records.len() == input.len() {
        return Ok(InlineAnswer::Unchanged);
    }
    Ok(InlineAnswer::Records(records))
}
