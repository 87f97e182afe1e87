//! Rejected records of a batch, and the reasons.

pub(super) mod encoding;
pub(super) mod halving;
pub mod headers;
pub(super) mod letter;
pub(super) mod undecoded;

use std::sync::Arc;

use super::chain::ChainRecord;
use crate::batch::InputBatch;

/// A rejected record of the stage's input.
#[derive(Debug, Clone)]
pub(crate) struct Rejection {
    pub(crate) origin: u32,
    /// The index of the plugin that rejected the record or an output made from it; none if a topic does not take the
    /// output.
    pub(crate) plugin: Option<usize>,
    pub(crate) reason: Arc<str>,
    /// The timestamp and body of a timer's output, which is rejected alone. The others can stand for unrelated records.
    pub(crate) output: Option<(i64, Arc<[u8]>)>,
    /// True if the stage has rejected the record because it can't read its `time`.
    pub(crate) lacks_time: bool,
}

impl Rejection {
    pub(crate) fn new(origin: u32, plugin: Option<usize>, reason: Arc<str>) -> Self {
        Self { origin, plugin, reason, output: None, lacks_time: false }
    }

    /// True if a plugin has rejected the record as late. The contract has only a text for this, which the SDKs begin alike.
    pub(super) fn is_late(&self) -> bool {
        self.reason.starts_with("late: ")
    }

    /// True if an output is left out because of this rejection.
    pub(super) fn drops(&self, record: &ChainRecord<'_>) -> bool {
        let is_same = |(at, body): &(i64, Arc<[u8]>)| {
            self.plugin.is_none() && (*at, &**body) == (record.timestamp, record.body)
        };
        self.origin == record.origin && self.output.as_ref().is_none_or(is_same)
    }

    /// Returns rejections of all records of a batch, for the same reason.
    pub(crate) fn of_all(input: &InputBatch, plugin: Option<usize>, reason: &Arc<str>) -> Vec<Self> {
        (0..input.count()).map(|origin| Self::new(origin, plugin, Arc::clone(reason))).collect()
    }

    /// Keeps only the first rejection of each record, in the order of the input. A record is written or rejected, never both:
    /// if one of its outputs is rejected, by a later plugin or by its topic, the other outputs are dropped.
    pub(crate) fn first_of_each(mut found: Vec<Self>) -> Vec<Self> {
        found.sort_by_key(|rejection| rejection.origin);
        found.dedup_by(|next, first| next.origin == first.origin && first.output.is_none());
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_record_is_known_by_the_words_of_the_sdks() {
        let is_late = |reason: &str| Rejection::new(0, Some(0), reason.into()).is_late();
        assert!(is_late("late: its windows are closed, because other records are 23 ms ahead"));
        assert!(!is_late("field late: expected a number"));
    }
}
