//! Limits the CPU time and the memory that the plugins of all pipelines with a prefix take together on this node. If
//! several prefixes match a name, each of their limits holds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::cpu_share::CpuShare;
use super::error::SharedMemory;
use crate::limits::{PrefixLimits, prefix_limit_reached};

/// The time for which the status says that a prefix has used up its CPU time.
const THROTTLE_SHOWN: Duration = Duration::from_secs(10);

/// The accounts of all prefixes. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Prefixes(Arc<Mutex<Accounts>>);

#[derive(Default)]
struct Accounts {
    /// By prefix.
    cpu: BTreeMap<String, PrefixCpu>,
    /// By prefix.
    memory_bytes_max: BTreeMap<String, u64>,
    /// By pipeline, also without a limit: one may be set while the pipeline runs.
    memory_bytes: BTreeMap<Arc<str>, u64>,
}

struct PrefixCpu {
    share: CpuShare,
    /// The end of the last debt.
    throttled_until: Option<Duration>,
}

/// The accounts of the prefixes of one pipeline. The default has no limits.
#[derive(Clone, Default)]
pub(crate) struct PipelinePrefixes {
    all: Prefixes,
    pipeline: Arc<str>,
}

impl Prefixes {
    /// Replaces all limits. A prefix keeps its debt unless its CPU limit changes.
    pub(crate) fn set_limits(&self, limits: &BTreeMap<String, PrefixLimits>) {
        let mut accounts = self.0.lock();
        let mut before = std::mem::take(&mut accounts.cpu);
        accounts.memory_bytes_max.clear();
        for (prefix, limits) in limits {
            if let Some(percent) = limits.cpu_percent_max {
                let known = before.remove(prefix).filter(|known| known.share.percent == percent);
                let cpu = known.unwrap_or(PrefixCpu { share: CpuShare::new(percent), throttled_until: None });
                accounts.cpu.insert(prefix.clone(), cpu);
            }
            if let Some(bytes) = limits.memory_bytes_max {
                accounts.memory_bytes_max.insert(prefix.clone(), bytes);
            }
        }
    }

    pub(crate) fn of(&self, pipeline: &str) -> PipelinePrefixes {
        PipelinePrefixes { all: self.clone(), pipeline: pipeline.into() }
    }
}

impl PipelinePrefixes {
    fn has(&self, prefix: &str) -> bool {
        self.pipeline.starts_with(prefix)
    }

    /// Adds `cpu` of CPU time, computed since `began`, to the debt of each prefix.
    pub(super) fn charge(&self, began: Duration, cpu: Duration) {
        for (_, account) in self.all.0.lock().cpu.iter_mut().filter(|(prefix, _)| self.has(prefix)) {
            account.share.charge(began, cpu);
            account.throttled_until = account.share.owed_until(began + cpu).or(account.throttled_until);
        }
    }

    /// Returns the time until which the next call must wait, or `None` if no prefix has a debt.
    pub(super) fn owed_until(&self, now: Duration) -> Option<Duration> {
        let accounts = self.all.0.lock();
        let own = accounts.cpu.iter().filter(|(prefix, _)| self.has(prefix));
        own.filter_map(|(_, account)| account.share.owed_until(now)).max()
    }

    /// Returns a warning if the plugins of a prefix have had to wait for CPU time lately.
    pub(crate) fn cpu_warning(&self, now: Duration) -> Option<String> {
        let accounts = self.all.0.lock();
        let is_recent = |until: Duration| now < until.saturating_add(THROTTLE_SHOWN);
        let mut own = accounts.cpu.iter().filter(|(prefix, _)| self.has(prefix));
        let (prefix, account) = own.find(|(_, account)| account.throttled_until.is_some_and(is_recent))?;
        let limit = format!("{} % of a CPU core", account.share.percent);
        Some(format!("throttled: {}", prefix_limit_reached(prefix, &limit, "--cpu PERCENT")))
    }

    /// Takes memory. Returns the limit that has too little left, and takes nothing then.
    pub(super) fn take_memory(&self, bytes: u64) -> Result<(), SharedMemory> {
        let mut accounts = self.all.0.lock();
        self.check_room(&accounts, bytes)?;
        *accounts.memory_bytes.entry(Arc::clone(&self.pipeline)).or_default() += bytes;
        Ok(())
    }

    pub(super) fn give_back_memory(&self, bytes: u64) {
        let mut accounts = self.all.0.lock();
        let left = accounts.memory_bytes.remove(&self.pipeline).unwrap_or(0).saturating_sub(bytes);
        if left > 0 {
            accounts.memory_bytes.insert(Arc::clone(&self.pipeline), left);
        }
    }

    /// Returns a limit that was set below the memory that the plugins have.
    pub(crate) fn check_memory(&self) -> Result<(), SharedMemory> {
        self.check_room(&self.all.0.lock(), 0)
    }

    fn check_room(&self, accounts: &Accounts, more: u64) -> Result<(), SharedMemory> {
        for (prefix, &bytes_max) in accounts.memory_bytes_max.iter().filter(|(prefix, _)| self.has(prefix)) {
            let own = accounts.memory_bytes.iter().filter(|(name, _)| name.starts_with(prefix.as_str()));
            if own.map(|(_, bytes)| bytes).sum::<u64>().saturating_add(more) > bytes_max {
                return Err(SharedMemory::Prefix { prefix: prefix.clone(), bytes_max });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited(limits: &[(&str, PrefixLimits)]) -> BTreeMap<String, PrefixLimits> {
        limits.iter().map(|(prefix, limits)| ((*prefix).to_owned(), *limits)).collect()
    }

    #[test]
    fn the_pipelines_of_a_prefix_share_its_memory() {
        let memory = |bytes| PrefixLimits { memory_bytes_max: Some(bytes), ..PrefixLimits::default() };
        let refused =
            |prefix: &str, bytes_max| Err(SharedMemory::Prefix { prefix: prefix.to_owned(), bytes_max });
        let prefixes = Prefixes::default();
        let [orders, europe, other] =
            ["shop.orders", "shop.eu.orders", "shopping"].map(|name| prefixes.of(name));
        assert_eq!(orders.take_memory(60), Ok(()));
        prefixes.set_limits(&limited(&[("shop.", memory(100)), ("shop.eu.", memory(50))]));
        assert_eq!(europe.take_memory(41), refused("shop.", 100));
        assert_eq!((europe.take_memory(40), other.take_memory(1000)), (Ok(()), Ok(())));
        orders.give_back_memory(60);
        assert_eq!(europe.take_memory(11), refused("shop.eu.", 50));
        prefixes.set_limits(&limited(&[("shop.", memory(39))]));
        assert_eq!((orders.check_memory(), other.check_memory()), (refused("shop.", 39), Ok(())));
    }

    #[test]
    fn the_pipelines_of_a_prefix_pay_for_each_other() {
        let cpu = |percent| {
            limited(&[("a.", PrefixLimits { cpu_percent_max: Some(percent), ..Default::default() })])
        };
        let (prefixes, at) = (Prefixes::default(), Duration::from_secs);
        let [busy, idle, other] = ["a.busy", "a.idle", "b"].map(|name| prefixes.of(name));
        prefixes.set_limits(&cpu(10));
        // A second at a tenth of a core is paid in ten, of which one was saved.
        busy.charge(at(100), at(1));
        prefixes.set_limits(&cpu(10));
        assert!(idle.owed_until(at(108)).is_some() && idle.owed_until(at(109)).is_none());
        assert!(idle.cpu_warning(at(110)).unwrap().contains("limits set a. --cpu"));
        assert_eq!((other.owed_until(at(101)), other.cpu_warning(at(101))), (None, None));
        assert_eq!(idle.cpu_warning(at(120)), None);
        prefixes.set_limits(&cpu(200));
        assert_eq!(idle.owed_until(at(101)), None);
    }
}
