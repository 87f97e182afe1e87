//! One batch that a guest processes: its read position, and its outputs so far.

use std::sync::Arc;
use std::time::Duration;

use millstream_record::varint::take_varint;
use millstream_record::{RecordBody, RecordFault};

use crate::batch::{InputBatch, Span};
use crate::outputs::{OutputError, OutputRecord, OutputRules, Transformed, cut, topic_index};

/// Key of the only option of a write: the topic's name, preceded by its length.
const TOPIC_OPTION: u8 = 0x01;
/// The key, a varint, and the longest name that a topic can have.
const OPTIONS_BYTES_MAX: usize = 1 + 5 + 249;

/// See the module's documentation.
pub(super) struct Job {
    pub(super) input: InputBatch,
    /// Index of the next record to read. Outputs belong to the one before.
    pub(super) next: usize,
    pub(super) budget: Duration,
    topics: Vec<Arc<str>>,
    outputs_max: usize,
    output_bytes_max: usize,
    pub(super) out: Transformed,
}

/// The reason why a record was not written.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    #[error("a record was written before one was read")]
    NoRecord,
    #[error("a malformed record was written: {0}")]
    Record(RecordFault),
    #[error("a record was written with malformed options")]
    Options,
    /// The module gets an error number, and decides what to do with the record.
    #[error("a record was not written: topic {0:?} is not one of the stage's output topics")]
    UnknownTopic(String),
    #[error("a record was not written: the topic's name is not UTF-8")]
    TopicNotUtf8,
    /// Fails the call, because a module that continued after this error would lose records.
    #[error(transparent)]
    Limit(#[from] OutputError),
}

impl Job {
    pub(super) fn new(
        input: &InputBatch,
        rules: &OutputRules<'_>,
        budget: Duration,
        out: Transformed,
    ) -> Self {
        Self {
            input: input.clone(),
            next: 0,
            budget,
            topics: rules.topics.to_vec(),
            outputs_max: rules.outputs_max,
            // A module may always write each record unchanged.
            output_bytes_max: rules.output_bytes_max.max(input.section.len()),
            out,
        }
    }

    /// Accepts an output for the record that was read last.
    pub(super) fn write(&mut self, body: &[u8], options: &[u8]) -> Result<(), WriteError> {
        let index = self.next.checked_sub(1).ok_or(WriteError::NoRecord)?;
        // Checked before anything reads the bytes, which can be as many as the guest's whole memory.
        let (start, end) = (self.out.payload.len(), self.out.payload.len() + body.len());
        if end > self.output_bytes_max {
            return Err(OutputError::TooLarge { size: end, max: self.output_bytes_max }.into());
        }
        if self.out.outputs.len() >= self.outputs_max {
            return Err(OutputError::TooMany { max: self.outputs_max }.into());
        }
        RecordBody::parse(body).map_err(WriteError::Record)?;
        let declared =
            |name: &str| topic_index(name, &self.topics).ok_or_else(|| WriteError::UnknownTopic(cut(name)));
        let topic = topic_option(options)?.map(declared).transpose()?;
        self.out.payload.extend_from_slice(body);
        let index = u32::try_from(index).expect("a batch's records are counted by an i32");
        let body = Some(Span::new(start, end));
        self.out.outputs.push(OutputRecord { index, topic, partition: None, timestamp: None, body });
        Ok(())
    }
}

/// Returns the topic that a write names.
fn topic_option(options: &[u8]) -> Result<Option<&str>, WriteError> {
    // The options can be as long as the guest's whole memory, and no time limit interrupts the host.
    if options.len() > OPTIONS_BYTES_MAX {
        return Err(WriteError::Options);
    }
    let Some((&key, mut rest)) = options.split_first() else { return Ok(None) };
    if key != TOPIC_OPTION {
        return Err(WriteError::Options);
    }
    let length = take_varint(&mut rest).map_err(|_| WriteError::Options)?;
    if usize::try_from(length) != Ok(rest.len()) {
        return Err(WriteError::Options);
    }
    std::str::from_utf8(rest).map(Some).map_err(|_| WriteError::TopicNotUtf8)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::batch::tests::sample;

    proptest! {
        /// For any writes of a guest, the accepted ones obey the rules of the stage.
        #[test]
        fn accepted_writes_obey_the_rules(
            writes in prop::collection::vec((any::<bool>(), prop::collection::vec(any::<u8>(), 0..12), prop::collection::vec(0_u8..8, 0..5)), 0..40),
        ) {
            let topics: [Arc<str>; 2] = ["\u{1}\u{2}".into(), "\u{3}".into()];
            let rules = OutputRules { record_count: 5, outputs_max: 6, output_bytes_max: 80, topics: &topics };
            let mut job = Job::new(&sample(5), &rules, Duration::ZERO, Transformed::default());
            for (read, body, options) in &writes {
                if *read && job.input.records.get(job.next).is_some() {
                    job.next += 1;
                }
                // Random bytes rarely parse as a record, so they are also written with a valid frame.
                let framed = [&[1, 2 * body.len() as u8][..], body, &[0]].concat();
                for body in [body, &framed] {
                    let before = job.out.outputs.len();
                    let taken = job.write(body, options).is_ok();
                    prop_assert_eq!(job.out.outputs.len(), before + usize::from(taken));
                }
            }
            let out = job.out;
            prop_assert!(out.outputs.len() <= rules.outputs_max && out.payload.len() <= 80);
            let mut previous = 0;
            for output in &out.outputs {
                prop_assert!(output.index >= previous && (output.index as usize) < rules.record_count);
                prop_assert!(output.topic.is_none_or(|topic| usize::from(topic) < topics.len()));
                prop_assert!(RecordBody::parse(output.body.expect("a body").of(&out.payload)).is_ok());
                previous = output.index;
            }
        }
    }
}
