//! The deployment of a stage: the plugin versions that process its records. It can change while the stage runs.
//!
//! ```text
//! Runtime::apply ── replace ──> Deployments ── generation ──> each task's worker: checks it between two batches,
//! a worker ── crashed ────────>   (shared)                    and takes the chains that were prepared for it
//! ```
//!
//! The instances of a new deployment are started first, beside the old ones. If the node has no capacity for both, a
//! worker starts its instances after the old ones have stopped.

pub(super) mod instances;
mod reversible;
pub(super) mod track_record;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use millstream_base::gather::Gather as _;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::instances::DeployedChains;
use self::track_record::{PROVEN_RECORDS_MIN, TrackRecord, TrackRecords};
use super::spec::{Previous, StagePlugin};
use crate::clock::SharedClock;
use crate::plugin::VersionUsage;
use crate::state::UsedFormats;

/// A plugin version is rolled back after this many crashes within `CRASHES_TIME`, if the version before it is proven.
const CRASHES_MAX: usize = 3;
const CRASHES_TIME: Duration = Duration::from_secs(60);

/// The plugin versions of a stage.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deployment {
    /// The number of the deployment since the stage started.
    pub(crate) generation: u64,
    pub(crate) plugins: Vec<StagePlugin>,
    pub(crate) canary: Option<Canary>,
    /// The calls of the version that the canary would replace, and those of the canary. Both count the same time.
    pub(crate) active_usage: Arc<VersionUsage>,
    pub(crate) canary_usage: Arc<VersionUsage>,
}

/// A canary: another version of one plugin, for some partitions of the stage's input.
#[derive(Debug, Clone, PartialEq)]
pub struct Canary {
    /// The index of the plugin in the chain.
    pub index: usize,
    pub plugin: StagePlugin,
    pub partitions: BTreeSet<i32>,
}

impl Deployment {
    fn new(generation: u64, plugins: Vec<StagePlugin>, canary: Option<Canary>) -> Self {
        Self { generation, plugins, canary, active_usage: Arc::default(), canary_usage: Arc::default() }
    }

    /// Returns all versions that process records: those of the chain, and the canary.
    pub(crate) fn versions(&self) -> impl Iterator<Item = &StagePlugin> {
        self.plugins.iter().chain(self.canary.as_ref().map(|canary| &canary.plugin))
    }

    /// Returns the plugins of the canary's partitions; none without a canary.
    pub(super) fn canary_plugins(&self) -> Option<Vec<StagePlugin>> {
        let Canary { index, plugin, .. } = self.canary.as_ref()?;
        let mut plugins = self.plugins.clone();
        plugins[*index] = plugin.clone();
        Some(plugins)
    }

    pub(crate) fn same_as(&self, plugins: &[StagePlugin], canary: Option<&Canary>) -> bool {
        self.plugins == plugins && self.canary.as_ref() == canary
    }
}

/// An automatic rollback of a plugin version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolledBack {
    /// The name of the plugin.
    pub plugin: String,
    /// The number of the version that crashed.
    pub from: u32,
    pub to: u32,
    /// The SHA-256 of the version that crashed.
    pub sha256: [u8; 32],
    pub canary: bool,
    pub reason: String,
}

/// The reaction to a crash.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AfterCrash {
    /// Try again with the current deployment.
    Again,
    /// Continue with another deployment, because the version was rolled back.
    RolledBack(RolledBack),
    /// Do not try again. No version that can be rolled back has caused the crash.
    GiveUp,
}

/// A crash of a plugin.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Crash<'a> {
    pub(crate) generation: u64,
    pub(crate) canary: bool,
    /// The index of the plugin in the chain.
    pub(crate) index: usize,
    pub(crate) reason: &'a str,
    /// True if this batch, or this start, was tried before.
    pub(crate) again: bool,
}

impl<'a> Crash<'a> {
    /// Describes the crash of a plugin that had records of this partition.
    pub(crate) fn of(
        chains: &DeployedChains,
        partition: i32,
        index: usize,
        reason: &'a str,
        again: bool,
    ) -> Self {
        let canary = chains.is_canary(partition);
        Self { generation: chains.generation(), canary, index, reason, again }
    }
}

/// The deployment of a running stage, shared by its tasks.
pub(crate) struct Deployments {
    /// The generation of `State::current`. Workers check it before each batch, and wait for a change while they are
    /// idle.
    generation: watch::Sender<u64>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    current: Arc<Deployment>,
    /// Prepared instances, by the number of their task.
    prepared: BTreeMap<u32, DeployedChains>,
    /// Crashes of the current deployment: the time, the index in the chain, and true for the canary.
    crashes: VecDeque<(Duration, usize, bool)>,
    records: TrackRecords,
}

impl Deployments {
    pub(crate) fn new(plugins: Vec<StagePlugin>, canary: Option<Canary>) -> Self {
        let current = Arc::new(Deployment::new(1, plugins, canary));
        let state = State { current, ..State::default() };
        Self { generation: watch::channel(1).0, state: Mutex::new(state) }
    }

    pub(crate) fn current(&self) -> Arc<Deployment> {
        Arc::clone(&self.state.lock().current)
    }

    pub(crate) fn is_current(&self, generation: u64) -> bool {
        *self.generation.borrow() == generation
    }

    /// Returns the track record of a plugin version in this stage.
    pub(crate) fn track_record(&self, plugin: &StagePlugin) -> Arc<TrackRecord> {
        self.state.lock().records.of(plugin)
    }

    /// Returns the version before the one at this index, and the number of records that it has let through, if only its
    /// short track record prevents a rollback to it.
    pub(crate) fn unproven(&self, index: usize, clock: &SharedClock) -> Option<(u32, u64)> {
        let state = self.state.lock();
        let previous = state.current.plugins.get(index)?.previous.as_ref()?;
        let records = state.records.records(&previous.plugin);
        let is_unproven = records < PROVEN_RECORDS_MIN && clock.wall_ms() < previous.until_ms;
        is_unproven.then_some((previous.plugin.version, records))
    }

    /// Waits until the current deployment is not the one of `generation`.
    pub(crate) async fn replaced(&self, generation: u64) {
        let mut current = self.generation.subscribe();
        // `self` owns the sender, so this can't fail.
        let _ = current.wait_for(|current| *current != generation).await;
    }

    /// Creates the next deployment, for `replace`.
    pub(crate) fn next(&self, plugins: Vec<StagePlugin>, canary: Option<Canary>) -> Arc<Deployment> {
        Arc::new(Deployment::new(self.state.lock().current.generation + 1, plugins, canary))
    }

    /// Makes `next` the current deployment. `prepared` are its chains, for the tasks from 0 on.
    pub(crate) fn replace(&self, next: Arc<Deployment>, prepared: Vec<DeployedChains>) {
        let mut state = self.state.lock();
        let generation = state.current.generation + 1;
        let fits = generation == next.generation;
        // Unused instances are dropped only after the lock is released, because that takes time.
        let unused = match fits {
            true => self.set(&mut state, next),
            // A version was rolled back in the meantime, so the prepared instances belong to a deployment that never
            // existed.
            false => self.set(&mut state, Arc::new(Deployment { generation, ..Deployment::clone(&next) })),
        };
        let wanted = if fits { prepared } else { Vec::new() };
        state.prepared = (0..).zip(wanted).gather();
        drop(state);
        drop(unused);
    }

    /// Returns the instances that were prepared for this task and the current deployment.
    pub(super) fn take_prepared(&self, task: u32) -> Option<DeployedChains> {
        self.state.lock().prepared.remove(&task)
    }

    /// Counts a crash and decides the reaction to it. Rolls the version back if that is the reaction, but never to a
    /// version that can't read the `formats` of the state.
    pub(super) fn crashed(&self, crash: Crash<'_>, formats: &UsedFormats, clock: &SharedClock) -> AfterCrash {
        let (now, wall_ms) = (clock.monotonic(), clock.wall_ms());
        let mut state = self.state.lock();
        let Crash { generation, canary, index, reason, again } = crash;
        if state.current.generation != generation {
            // Another task has rolled the version back in the meantime, or a new version was deployed. The current
            // deployment gets a new attempt.
            return AfterCrash::Again;
        }
        let current = Arc::clone(&state.current);
        let suspect = match (&current.canary, canary) {
            (Some(canary), true) if canary.index == index => Some((&canary.plugin, true)),
            _ => current.plugins.get(index).map(|plugin| (plugin, false)),
        };
        let Some((suspect, of_canary)) = suspect else { return AfterCrash::GiveUp };
        let replacement = match &suspect.previous {
            _ if of_canary => Some(current.plugins[index].clone()),
            Some(previous) if wall_ms < previous.until_ms && state.is_proven(&previous.plugin) => {
                Some(previous.plugin.clone())
            }
            _ => None,
        };
        let Some(replacement) = replacement.filter(|version| state.records.can_read(version, formats)) else {
            return if again { AfterCrash::GiveUp } else { AfterCrash::Again };
        };
        let since = now.saturating_sub(CRASHES_TIME);
        state.crashes.retain(|(at, ..)| *at >= since);
        state.crashes.push_back((now, index, of_canary));
        let mine = |(_, at, canary): &&(Duration, usize, bool)| (*at, *canary) == (index, of_canary);
        if state.crashes.iter().filter(mine).count() < CRASHES_MAX {
            return AfterCrash::Again;
        }
        let rolled_back = RolledBack {
            plugin: suspect.name.clone(),
            from: suspect.version,
            to: replacement.version,
            sha256: *suspect.plugin.sha256(),
            canary: of_canary,
            reason: reason.to_owned(),
        };
        let mut plugins = current.plugins.clone();
        let mut left = current.canary.clone();
        match of_canary {
            true => left = None,
            false => plugins[index] = replacement,
        }
        let next = Deployment::new(generation + 1, plugins, left);
        let unused = self.set(&mut state, Arc::new(next));
        drop(state);
        drop(unused);
        AfterCrash::RolledBack(rolled_back)
    }

    /// Sets the current deployment. Returns the instances that were prepared for the previous one.
    fn set(&self, state: &mut State, next: Arc<Deployment>) -> BTreeMap<u32, DeployedChains> {
        let generation = next.generation;
        state.records.retain(next.versions());
        state.current = next;
        state.crashes.clear();
        self.generation.send_replace(generation);
        std::mem::take(&mut state.prepared)
    }
}

impl State {
    fn is_proven(&self, plugin: &StagePlugin) -> bool {
        self.records.records(plugin) >= PROVEN_RECORDS_MIN
    }
}

impl Previous {
    /// Creates the version that a rollback returns to, until `until_ms`.
    pub fn new(plugin: StagePlugin, until_ms: i64) -> Self {
        // A rollback goes back one version only, so that version has no previous one.
        Self { plugin: StagePlugin { previous: None, ..plugin }, until_ms }
    }
}
