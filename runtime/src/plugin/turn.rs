//! Usage of a source or sink. It is counted in turns, because a source or sink is not called for each batch.

use std::time::Duration;

use super::usage::{CallUsage, InstanceUsage};
use crate::clock::SharedClock;

/// The work of a plugin between two waits. Usage counts a turn as one call.
pub(crate) struct Turn {
    pub(crate) usage: InstanceUsage,
    pub(crate) clock: SharedClock,
    pub(crate) began: Duration,
    cpu_began: Duration,
    pub(crate) records_in: usize,
    pub(crate) records_out: usize,
    /// CPU time up to which the plugin's share has been charged.
    cpu_charged: Duration,
}

impl Turn {
    pub(crate) fn new(usage: InstanceUsage, clock: SharedClock) -> Self {
        let (began, cpu_began) = (clock.monotonic(), clock.thread_cpu());
        Self { usage, clock, began, cpu_began, records_in: 0, records_out: 0, cpu_charged: cpu_began }
    }

    /// Ends the turn, because the plugin is about to wait or has ended.
    pub(crate) fn end(&mut self, memory_bytes: u64, is_failed: bool) {
        let records = (!is_failed).then_some((self.records_in, self.records_out));
        let time = self.clock.monotonic().saturating_sub(self.began);
        let cpu = self.clock.thread_cpu().saturating_sub(self.cpu_began);
        self.usage.count(&CallUsage { time, cpu, records }, memory_bytes);
    }

    /// Starts a turn in which the plugin receives `records_in` records.
    pub(crate) fn begin(&mut self, records_in: usize) {
        (self.began, self.cpu_began) = (self.clock.monotonic(), self.clock.thread_cpu());
        (self.records_in, self.records_out) = (records_in, 0);
    }

    /// Charges the time computed since the last charge to the plugin's share. Must be called before each wait: the
    /// charge assumes that the time was computed just before, and a wait must not earn more than the maximum credit.
    pub(crate) fn charge(&mut self) {
        let (now, until) = (self.clock.monotonic(), self.clock.thread_cpu());
        let cpu = until.saturating_sub(self.cpu_charged);
        self.usage.charge(now.saturating_sub(cpu), cpu);
        self.cpu_charged = until;
    }

    pub(crate) fn is_in_debt(&self) -> bool {
        self.usage.is_in_debt(&self.clock)
    }
}

/// Computed time is charged to the plugin however the instance ends.
impl Drop for Turn {
    fn drop(&mut self) {
        self.charge();
    }
}
