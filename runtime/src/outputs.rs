//! Decodes and checks the outputs of a plugin: the packed encoding of `transform-batch.wit`, and the rules that both
//! forms share. All input is untrusted until it has been checked.

pub mod fuzz;
mod packed;
mod undeclared;

use std::sync::Arc;

use millstream_record::RecordFault;
use millstream_record::varint::VarintError;

use crate::batch::{InputBatch, Span};
use crate::limits::REASON_BYTES_MAX;
use crate::printable::printable;

pub use packed::decode;
pub use undeclared::Undeclared;

/// One output record. Without a body, the output is the unchanged input record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OutputRecord {
    /// Index of the input record from which the output was made.
    pub index: u32,
    /// Index into the stage's output topics.
    pub topic: Option<u16>,
    pub partition: Option<i32>,
    pub timestamp: Option<i64>,
    /// Position of key, value and headers in [`Transformed::payload`].
    pub body: Option<Span>,
}

/// An input record that the plugin could not process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejectedRecord {
    pub index: u32,
    pub reason: String,
}

/// The result of one batch. It is reused for the next call, so that calls rarely allocate.
#[derive(Debug, Default)]
pub struct Transformed {
    pub outputs: Vec<OutputRecord>,
    pub rejected: Vec<RejectedRecord>,
    /// Outputs that `reject_undeclared` has not processed yet.
    pub undeclared: Vec<Undeclared>,
    /// Buffer that contains the bodies of the outputs.
    pub payload: Vec<u8>,
}

/// The rules that outputs must obey.
#[derive(Debug, Clone, Copy)]
pub struct OutputRules<'a> {
    /// Number of input records of the call.
    pub record_count: usize,
    pub outputs_max: usize,
    pub output_bytes_max: usize,
    /// The stage's output topics.
    pub topics: &'a [Arc<str>],
}

/// An error in the outputs of a plugin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OutputError {
    #[error("{size} bytes, more than the {max} of the plugin's limit (output_bytes_max)")]
    TooLarge { size: usize, max: usize },
    #[error("more than {max} outputs for one batch (outputs_per_record_max)")]
    TooMany { max: usize },
    #[error("output {output}: {fault}")]
    Output { output: usize, fault: OutputFault },
    #[error("rejected record {index}, but the batch has {record_count}")]
    RejectedIndex { index: u32, record_count: usize },
    #[error("record {index} is rejected more than once, or also has outputs")]
    RejectedTwice { index: u32 },
}

/// An error in a single output.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OutputFault {
    #[error("truncated")]
    Truncated,
    #[error("a varint is too long")]
    VarintTooLong,
    #[error("unknown flags {0:#04x}")]
    Flags(u8),
    #[error("names input record {index}, but the batch has {record_count}")]
    Index { index: i64, record_count: usize },
    #[error("invalid length {0}")]
    Length(i32),
    #[error("invalid partition {0}")]
    Partition(i64),
    #[error("invalid timestamp {0}")]
    Timestamp(i64),
    #[error("invalid run length {0}")]
    RunLength(i32),
    #[error("the topic's name is not UTF-8")]
    TopicNotUtf8,
    #[error("body: {0}")]
    Body(RecordFault),
}

impl From<VarintError> for OutputFault {
    fn from(error: VarintError) -> Self {
        match error {
            VarintError::Truncated => Self::Truncated,
            VarintError::TooLong => Self::VarintTooLong,
        }
    }
}

impl Transformed {
    pub(crate) fn clear(&mut self) {
        self.outputs.clear();
        self.rejected.clear();
        self.undeclared.clear();
        self.payload.clear();
    }

    /// Appends the result of a part of the batch, which begins at the record `start`.
    pub(crate) fn append(&mut self, start: u32, part: Self) {
        let at = self.payload.len();
        self.payload.extend(part.payload);
        self.outputs.extend(part.outputs.into_iter().map(|output| OutputRecord {
            index: start + output.index,
            body: output.body.map(|span| Span::new(at + span.start as usize, at + span.end as usize)),
            ..output
        }));
        self.rejected
            .extend(part.rejected.into_iter().map(|of| RejectedRecord { index: start + of.index, ..of }));
    }

    /// Adds a rejected record. `check_rejected` checks all of them together.
    pub(crate) fn reject(&mut self, index: u32, reason: &str) {
        self.rejected.push(RejectedRecord { index, reason: cut(reason) });
    }

    /// Checks the size of the outputs that the host will copy. It can exceed the size of the returned bytes, because
    /// a few bytes can refer to the same large record again and again. Keeping every record once is always allowed.
    pub(crate) fn check_expanded(
        &self,
        input: &InputBatch,
        output_bytes_max: usize,
    ) -> Result<(), OutputError> {
        let max = output_bytes_max.max(input.section.len());
        let length = |span: Span| (span.end - span.start) as usize;
        let bytes = |output: &OutputRecord| {
            length(output.body.unwrap_or_else(|| input.records[output.index as usize].body))
        };
        let size = self.outputs.iter().map(bytes).fold(0, usize::saturating_add);
        if size > max { Err(OutputError::TooLarge { size, max }) } else { Ok(()) }
    }

    /// Checks that each rejected record exists, is rejected only once, and has no outputs. Otherwise a record could
    /// be both written and dead-lettered.
    pub(crate) fn check_rejected(&self, record_count: usize) -> Result<(), OutputError> {
        if self.rejected.is_empty() {
            return Ok(());
        }
        let mut taken = vec![false; record_count];
        for output in &self.outputs {
            taken[output.index as usize] = true;
        }
        for &RejectedRecord { index, .. } in &self.rejected {
            match taken.get_mut(index as usize) {
                None => return Err(OutputError::RejectedIndex { index, record_count }),
                Some(true) => return Err(OutputError::RejectedTwice { index }),
                Some(free) => *free = true,
            }
        }
        Ok(())
    }
}

/// Shortens a plugin's text to one line, without characters that could control a terminal. Mask secrets before: they may
/// have several lines.
pub(crate) fn cut(text: &str) -> String {
    // The whole text can have any size.
    let head = &text[..text.floor_char_boundary(REASON_BYTES_MAX)];
    let lines: Vec<_> = head.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    printable(&lines.join(" "), REASON_BYTES_MAX)
}

/// Returns the index of `name` in the stage's output topics, or `None` if the stage does not declare it.
pub(crate) fn topic_index(name: &str, topics: &[Arc<str>]) -> Option<u16> {
    let index = topics.iter().position(|topic| &**topic == name)?;
    Some(u16::try_from(index).expect("a stage has no more output topics than its limit"))
}

/// Checks a partition number from a plugin.
pub(crate) fn check_partition(partition: i64) -> Result<i32, OutputFault> {
    i32::try_from(partition).ok().filter(|partition| *partition >= 0).ok_or(OutputFault::Partition(partition))
}

/// Checks a timestamp from a plugin. Kafka's -1 (no timestamp) is refused, because every output has a timestamp.
pub(crate) fn check_timestamp(timestamp: i64) -> Result<i64, OutputFault> {
    if timestamp >= 0 { Ok(timestamp) } else { Err(OutputFault::Timestamp(timestamp)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_beginning_of_a_long_text_is_processed() {
        let gap = " ".repeat(REASON_BYTES_MAX);
        assert_eq!(cut(&format!("because{gap}of")), "because");
        assert_eq!(cut("because\r\n"), "because");
        assert_eq!(cut("[\r\n  too small\n\n]"), "[ too small ]");
        assert_eq!(cut(&"\u{20ac}".repeat(1000)), "\u{20ac}".repeat(341));
    }
}
