//! Reports input that was deleted before a stage or a sink has read it.

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Weak};

use super::port::{PortRequest, TopicPartition};
use super::status::StageShared;

/// Shows the offsets that a port has to skip in the status of its stage. The default shows them nowhere.
#[derive(Clone, Default)]
pub struct SkipReporter(Weak<StageShared>);

impl SkipReporter {
    pub fn report(&self, of: &TopicPartition, offsets: Range<i64>) {
        let Some(shared) = self.0.upgrade() else { return };
        let TopicPartition { topic, partition } = of;
        let warning = format!(
            "records of topic {topic} were deleted before they were read, last at offsets {} to {} of partition \
             {partition}, so the results lack them; raise `retention.ms` or `retention.bytes` of the topic, and produce \
             them again",
            offsets.start,
            offsets.end - 1
        );
        shared.set_warning(&format!("skipped {topic}"), Some(warning));
    }
}

impl fmt::Debug for SkipReporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SkipReporter")
    }
}

impl PortRequest {
    /// Returns the request of a task that reports skipped input.
    pub(crate) fn of_task(shared: &Arc<StageShared>, task: u32) -> Self {
        Self { skips: SkipReporter(Arc::downgrade(shared)), ..Self::of(&shared.spec, task) }
    }
}
