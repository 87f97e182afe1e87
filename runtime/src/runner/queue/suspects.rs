//! Finds the record that crashes a plugin. The records that ran at a crash then run alone, and use up no attempt.

use std::collections::BTreeMap;

use millstream_port::TopicPartition;

/// A record that has crashed the plugin so often while it ran alone is the cause.
const CRASHES_ALONE: u32 = 2;

/// Outlives the instances. For each suspect, it has the number of crashes at which it ran alone.
#[derive(Default)]
pub(in crate::runner) struct Suspects(BTreeMap<(TopicPartition, i64), u32>);

impl Suspects {
    /// Notes a crash. Returns true if the only running record is its cause.
    pub(in crate::runner) fn crashed(&mut self, running: &[(TopicPartition, i64)]) -> bool {
        let is_alone = running.len() == 1;
        for record in running {
            *self.0.entry(record.clone()).or_default() += u32::from(is_alone);
        }
        is_alone && self.0[&running[0]] >= CRASHES_ALONE
    }

    /// Notes that an attempt has ended without a crash.
    pub(in crate::runner) fn acquit(&mut self, of: TopicPartition, offset: i64) {
        self.0.remove(&(of, offset));
    }

    /// True while records must run one at a time.
    pub(in crate::runner) fn has_any(&self) -> bool {
        !self.0.is_empty()
    }
}
