//! Limits the CPU share that a plugin uses over time. Computed time creates a debt, which is paid off as
//! time passes. A plugin in debt waits before its next call. So a single call may use its whole time limit, and is
//! paid for afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::prefixes::PipelinePrefixes;

/// Maximum credit that an idle plugin accumulates.
const SAVED_MAX: Duration = Duration::from_secs(1);
/// Additional wait of a plugin in debt: a few long waits are better than a short one for every batch.
const SLICE: Duration = Duration::from_millis(50);

/// The CPU accounts of a stage's plugins. Each version has its own account, so no version pays for another. A
/// version keeps its account when it is replaced and comes back, and has a single account even if it occurs in the
/// chain several times.
#[derive(Default)]
pub(crate) struct CpuAccounts(Mutex<BTreeMap<(String, u32), Arc<CpuAccount>>>);

/// The CPU account that all instances of one version share. The prefixes of its pipeline pay, too.
pub(crate) struct CpuAccount {
    share: Mutex<CpuShare>,
    prefixes: PipelinePrefixes,
}

impl CpuAccounts {
    /// Returns the account of `version`, which may use `percent` percent of a core.
    pub(crate) fn of(
        &self,
        version: String,
        percent: u32,
        prefixes: &PipelinePrefixes,
        now: Duration,
    ) -> Arc<CpuAccount> {
        let mut accounts = self.0.lock();
        // An account with full credit is the same as a new one, so it can be dropped.
        accounts.retain(|_, account| Arc::strong_count(account) > 1 || !account.is_as_new(now));
        let account = accounts.entry((version, percent));
        Arc::clone(account.or_insert_with(|| {
            Arc::new(CpuAccount { prefixes: prefixes.clone(), ..CpuAccount::new(percent) })
        }))
    }
}

impl CpuAccount {
    pub(super) fn new(percent: u32) -> Self {
        Self { share: Mutex::new(CpuShare::new(percent)), prefixes: PipelinePrefixes::default() }
    }

    /// Adds `cpu` of CPU time, computed since `began`, to the debt.
    pub(crate) fn charge(&self, began: Duration, cpu: Duration) {
        self.share.lock().charge(began, cpu);
        self.prefixes.charge(began, cpu);
    }

    /// Returns the time until which the next call must wait, or `None` if the plugin has no debt.
    pub(crate) fn owed_until(&self, now: Duration) -> Option<Duration> {
        let own = self.share.lock().owed_until(now);
        own.max(self.prefixes.owed_until(now))
    }

    fn is_as_new(&self, now: Duration) -> bool {
        let share = self.share.lock();
        share.paid.saturating_add(SAVED_MAX) <= now
    }
}

/// The accounting itself, without a lock or a clock.
#[derive(Debug)]
pub(super) struct CpuShare {
    /// Percent of one core.
    pub(super) percent: u32,
    /// Time at which everything computed so far is paid off.
    paid: Duration,
}

impl CpuShare {
    pub(super) fn new(percent: u32) -> Self {
        Self { percent, paid: Duration::ZERO }
    }

    pub(super) fn charge(&mut self, began: Duration, cpu: Duration) {
        let price = cpu.saturating_mul(100) / self.percent.max(1);
        self.paid = self.paid.max(began.saturating_sub(SAVED_MAX)).saturating_add(price);
    }

    pub(super) fn owed_until(&self, now: Duration) -> Option<Duration> {
        (self.paid > now).then(|| self.paid.saturating_add(SLICE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// A plugin that computes whenever it is allowed to gets its share and no more, however long its calls are.
    #[test]
    fn a_plugin_gets_its_share_of_the_processor_and_no_more() {
        for (percent, call) in [(20, 10), (20, 3000), (1, 5), (50, 400), (100, 100)] {
            let mut share = CpuShare::new(percent);
            // The last use was long ago.
            let begun = ms(1_000_000);
            let (mut now, mut computed) = (begun, Duration::ZERO);
            while now < begun + ms(600_000) {
                if let Some(until) = share.owed_until(now) {
                    assert!(until > now);
                    now = until;
                }
                share.charge(now, ms(call));
                (now, computed) = (now + ms(call), computed + ms(call));
            }
            let elapsed = now - begun;
            let most = (elapsed + SAVED_MAX) * percent / 100 + ms(call);
            assert!(computed <= most, "{percent}% in calls of {call} ms: {computed:?} in {elapsed:?}");
            let least = elapsed * percent / 100 * 3 / 4;
            assert!(
                computed >= least.saturating_sub(ms(call)),
                "{percent}%: only {computed:?} in {elapsed:?}"
            );
        }
    }

    /// Several instances cannot get more than the share of one account.
    #[test]
    fn instances_share_one_account() {
        let mut share = CpuShare::new(200);
        (0..4).for_each(|_| share.charge(ms(10_000), ms(1000)));
        // 4 s at two cores are 2 s, of which 1 s was saved.
        assert_eq!(share.owed_until(ms(10_999)), Some(ms(11_000) + SLICE));
        assert_eq!(share.owed_until(ms(11_000)), None);
    }

    /// A canary, or a version that comes and goes, neither changes another version's share nor loses its own debt.
    #[test]
    fn each_version_has_its_account_and_keeps_its_debts() {
        let accounts = CpuAccounts::default();
        let of = |version: &str, percent, now| {
            accounts.of(version.to_owned(), percent, &PipelinePrefixes::default(), now)
        };
        let stable = of("a@1", 1, ms(5000));
        stable.charge(ms(5000), ms(600));
        assert_eq!(of("a@2", 1, ms(5001)).owed_until(ms(5001)), None);
        assert_eq!(of("a@1", 50, ms(5001)).owed_until(ms(5001)), None);
        drop(stable);
        // 600 ms at a percent are a minute, of which 1 s was saved.
        assert_eq!(of("a@1", 1, ms(6000)).owed_until(ms(63_999)), Some(ms(64_000) + SLICE));
        // All holders of an account share it with later ones.
        assert!(Arc::ptr_eq(&of("a@1", 1, ms(6000)), &of("a@1", 1, ms(6000))));
        of("a@3", 1, ms(65_000));
        assert_eq!(accounts.0.lock().len(), 1, "what is paid for is forgotten");
    }
}
