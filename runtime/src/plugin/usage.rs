//! The usage of a plugin: its calls, their times, its CPU time and its memory. Counts all instances in a stage
//! and all versions.

use std::sync::Arc;
use std::time::Duration;

use millstream_api::stage::{self, Usage};
use parking_lot::Mutex;

use super::cpu_share::CpuAccount;
use super::usage_metrics::UsageMetrics;
use crate::clock::SharedClock;

/// Number of recent calls from which the percentiles are computed.
const RECENT_CALLS: usize = 1024;
/// Maximum time between two checks of the clock while a plugin waits for its CPU share.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The usage of one plugin in a stage's chain. All instances share it.
pub(crate) struct PluginUsage {
    counts: Mutex<Counts>,
    metrics: UsageMetrics,
}

#[derive(Debug, Clone, Default)]
struct Counts {
    status: Usage,
    cpu: Duration,
    throttled: Duration,
    /// Times of the last calls in microseconds, in no order.
    recent_us: Vec<u32>,
    /// Index of the time that is overwritten next.
    oldest: usize,
}

/// Usage of one call.
pub(crate) struct CallUsage {
    pub(crate) time: Duration,
    pub(crate) cpu: Duration,
    /// Numbers of input and output records, if the call returned.
    pub(crate) records: Option<(usize, usize)>,
}

impl PluginUsage {
    pub(crate) fn new(metrics: UsageMetrics) -> Self {
        Self { counts: Mutex::default(), metrics }
    }

    pub(crate) fn status(&self) -> Usage {
        let counts = self.counts.lock().clone();
        counts.into_status()
    }
}

/// The calls of one version of a plugin, while a canary is compared with the active version.
#[derive(Debug, Default)]
pub(crate) struct VersionUsage(Mutex<(Counts, u64)>);

impl VersionUsage {
    pub(crate) fn count(&self, call: &CallUsage, rejected: usize) {
        let (counts, records_rejected) = &mut *self.0.lock();
        counts.count(call);
        *records_rejected += rejected as u64;
    }

    pub(crate) fn status(&self) -> stage::VersionUsage {
        let (counts, records_rejected) = self.0.lock().clone();
        let Usage { calls, failed_calls, records_in, records_out, cpu_us, call_us_p50, call_us_p99, .. } =
            counts.into_status();
        stage::VersionUsage {
            calls,
            failed_calls,
            records_in,
            records_out,
            records_rejected,
            cpu_us,
            call_us_p50,
            call_us_p99,
        }
    }
}

impl Counts {
    /// Sorts the times. Call it on a copy, so that no call of the plugin waits for it.
    fn into_status(self) -> Usage {
        let Self { status, cpu, throttled, mut recent_us, oldest: _ } = self;
        recent_us.sort_unstable();
        let percentile = |percent: usize| {
            let rank = (recent_us.len() * percent).div_ceil(100).max(1);
            recent_us.get(rank - 1).copied().unwrap_or(0).into()
        };
        Usage {
            cpu_us: micros(cpu),
            throttled_us: micros(throttled),
            call_us_p50: percentile(50),
            call_us_p99: percentile(99),
            ..status
        }
    }

    fn count(&mut self, call: &CallUsage) {
        self.status.calls += 1;
        match call.records {
            Some((records_in, records_out)) => {
                self.status.records_in += records_in as u64;
                self.status.records_out += records_out as u64;
            }
            None => self.status.failed_calls += 1,
        }
        self.cpu += call.cpu;
        let us = u32::try_from(call.time.as_micros()).unwrap_or(u32::MAX);
        match self.recent_us.get_mut(self.oldest) {
            Some(oldest) => *oldest = us,
            None => self.recent_us.push(us),
        }
        self.oldest = (self.oldest + 1) % RECENT_CALLS;
    }
}

/// The usage of one live instance. Dropping it subtracts the instance's memory from the plugin's usage.
pub(crate) struct InstanceUsage {
    usage: Arc<PluginUsage>,
    account: Arc<CpuAccount>,
    memory_bytes: u64,
}

impl InstanceUsage {
    /// Creates the usage of an instance whose computed time is charged to `account`.
    pub(crate) fn new(usage: Arc<PluginUsage>, account: Arc<CpuAccount>, memory_bytes: u64) -> Self {
        {
            let mut counts = usage.counts.lock();
            counts.status.instances += 1;
            counts.status.memory_bytes += memory_bytes;
        }
        usage.metrics.change(1, signed(memory_bytes));
        Self { usage, account, memory_bytes }
    }

    pub(crate) fn count(&mut self, call: &CallUsage, memory_bytes: u64) {
        self.usage.metrics.count(call);
        self.usage.metrics.change(0, signed(memory_bytes) - signed(self.memory_bytes));
        let mut counts = self.usage.counts.lock();
        counts.count(call);
        counts.status.memory_bytes = counts.status.memory_bytes - self.memory_bytes + memory_bytes;
        self.memory_bytes = memory_bytes;
    }

    /// Charges CPU time that was computed since `began`, in a call or outside of one.
    pub(crate) fn charge(&self, began: Duration, cpu: Duration) {
        self.account.charge(began, cpu);
    }

    /// True if `pay` would wait.
    pub(crate) fn is_in_debt(&self, clock: &SharedClock) -> bool {
        self.account.owed_until(clock.monotonic()).is_some()
    }

    /// Waits until the plugin's CPU share allows another call. Cancel safe.
    pub(crate) async fn pay(&self, clock: &SharedClock) {
        let mut now = clock.monotonic();
        while let Some(until) = self.account.owed_until(now) {
            // A changed limit of a prefix ends the debt early.
            while now < until && self.account.owed_until(now).is_some() {
                let before = now;
                tokio::time::sleep(until.saturating_sub(now).min(CLOCK_CHECK_INTERVAL)).await;
                now = clock.monotonic();
                let waited = now.saturating_sub(before);
                self.usage.counts.lock().throttled += waited;
                self.usage.metrics.throttled.inc_by(waited.as_secs_f64());
            }
        }
    }
}

impl Drop for InstanceUsage {
    fn drop(&mut self) {
        self.usage.metrics.change(-1, -signed(self.memory_bytes));
        let mut counts = self.usage.counts.lock();
        counts.status.instances -= 1;
        counts.status.memory_bytes -= self.memory_bytes;
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(us: u64, records: Option<(usize, usize)>) -> CallUsage {
        CallUsage { time: Duration::from_micros(us), cpu: Duration::from_nanos(600), records }
    }

    #[test]
    fn calls_add_up_and_memory_counts_only_live_instances() {
        let usage = Arc::new(PluginUsage::new(UsageMetrics::unexported()));
        let mut one = InstanceUsage::new(Arc::clone(&usage), Arc::new(CpuAccount::new(100)), 10);
        let two = InstanceUsage::new(Arc::clone(&usage), Arc::new(CpuAccount::new(100)), 7);
        one.count(&call(5, Some((3, 4))), 30);
        one.count(&call(5, None), 20);
        let expected = Usage {
            calls: 2,
            failed_calls: 1,
            records_in: 3,
            records_out: 4,
            // Fractions of microseconds add up.
            cpu_us: 1,
            throttled_us: 0,
            instances: 2,
            memory_bytes: 27,
            call_us_p50: 5,
            call_us_p99: 5,
        };
        assert_eq!(usage.status(), expected);
        drop(one);
        drop(two);
        assert_eq!(usage.status(), Usage { instances: 0, memory_bytes: 0, ..expected });
    }

    #[test]
    fn percentiles_are_of_recent_calls() {
        let usage = Arc::new(PluginUsage::new(UsageMetrics::unexported()));
        let percentiles = || (usage.status().call_us_p50, usage.status().call_us_p99);
        assert_eq!(percentiles(), (0, 0), "nothing was called");
        let mut instance = InstanceUsage::new(Arc::clone(&usage), Arc::new(CpuAccount::new(100)), 0);
        (1..=100).for_each(|us| instance.count(&call(us, Some((1, 1))), 0));
        assert_eq!(percentiles(), (50, 99));
        (0..RECENT_CALLS).for_each(|_| instance.count(&call(7, Some((1, 1))), 0));
        assert_eq!(percentiles(), (7, 7), "what was slow long ago is forgotten");
    }
}
