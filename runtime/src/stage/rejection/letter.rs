//! Creates a dead letter, and appends it to the outputs of a stage.

use super::encoding::{self, Cause, Original};
use crate::stage::output::assemble::Assembler;
use crate::stage::output::topic::OutputTopic;

/// A dead letter that fits its topic.
pub(crate) struct Letter {
    topic: usize,
    partition: i32,
    timestamp: i64,
    body: Vec<u8>,
}

impl Letter {
    /// Creates a dead letter. `topic` is the dead letter topic, with its index in the assembler. The error is the
    /// reason why the topic takes no dead letter.
    pub(crate) fn new(
        assembler: &Assembler,
        (at, topic): (usize, &OutputTopic),
        original: &Original<'_>,
        cause: &Cause<'_>,
        now_ms: i64,
    ) -> Result<Self, String> {
        let accepted = topic.rules.takes_timestamp(original.timestamp, now_ms);
        let timestamp = if accepted { original.timestamp } else { now_ms };
        let fits = |body: &[u8]| assembler.takes(at, timestamp, body, now_ms).is_ok();
        let body = encoding::body(original, cause, assembler.body_bytes_max(at), fits);
        // A shorter value does not help if the limit is too small for any dead letter, or if a key is missing.
        let body = body.ok_or_else(|| format!("topic {:?} refuses the dead letter", topic.name))?;
        assembler.takes(at, timestamp, &body, now_ms).map_err(|refusal| refusal.to_string())?;
        Ok(Self { topic: at, partition: original.partition.rem_euclid(topic.partitions), timestamp, body })
    }

    /// Returns the memory that the dead letter takes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.body.len()
    }

    pub(crate) fn put(&self, assembler: &mut Assembler) {
        assembler.append(self.topic, self.partition, self.timestamp, &self.body);
    }
}
