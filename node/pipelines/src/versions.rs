//! The versions of one plugin of a pipeline: those that were deployed, those that run, and the one that a rollback
//! returns to. They are stored in the pipeline's document. This module has no clock: callers pass the time.
//!
//! ```text
//! apply, deploy ──> a new version, or an earlier one ──> active      the version before becomes `previous`
//! deploy --partitions ──> canary ── promote ──> active
//! rollback, crashes ──> previous ──> active
//! deploy of a version that needs more grants ──> waiting ── approve ──> active, or canary if deployed as one;
//!                                                        reject ──> deleted
//! ```
//!
//! No version runs with more grants than `granted`. The pipeline's file sets them whenever it is applied, and
//! approvals extend them. No rollback restores a grant that a file has withdrawn.
//!
//! If only limits change, a canary continues, and crashes still roll back to `previous`.

mod waiting;
mod watched;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use millstream_api::plugins::{CanaryVersion, Rollback};
use millstream_runtime::grants::{Grants, GrantsError};
use millstream_runtime::limits::PluginLimits;
use millstream_runtime::passwords::hide_passwords_in;
use millstream_runtime::pipeline::{self, PASSWORD_REMEDY, PluginSpec, PluginVersion};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub use self::waiting::WaitingVersion;
pub(crate) use self::watched::ComponentState;

/// The limit for stored versions. Versions that run are never deleted.
const VERSIONS_MAX: usize = 32;
/// After this time, a crash of the active version does not roll it back, because the version is hardly the cause.
const PROBATION_MS: i64 = 60 * 60 * 1000;

/// The versions of a pipeline's plugins, by the plugins' names.
pub type PluginVersions = BTreeMap<String, Versions>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Versions {
    /// Sorted by number.
    pub versions: Vec<Version>,
    /// The number of the version that runs.
    pub active: u32,
    /// The time when it began to run, in milliseconds since the Unix epoch. A change that only affects limits does
    /// not reset it as long as crashes roll back to `previous`.
    pub active_since_ms: i64,
    /// The version that a rollback returns to.
    pub previous: Option<u32>,
    pub canary: Option<CanaryVersion>,
    /// All grants that the plugin has now. None in a document from before versions had grants, until it is parsed.
    #[serde(default)]
    pub granted: Option<Grants>,
    /// The version that needs more grants than that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<WaitingVersion>,
    /// The sha-256 of the components that were rejected last. If one still lies in a watched directory, it does not
    /// request approval again.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub rejections: VecDeque<String>,
    /// The sha-256 of the component that was last handled in each broker's watched directory. The keys are broker ids
    /// as text, because a flattened struct can't parse JSON's keys as numbers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub watched_by: BTreeMap<String, String>,
    /// The same for all brokers, in a document from before there were separate entries. It applies to brokers without
    /// an entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watched: Option<String>,
    /// The sha-256 of components that ship with a broker's binary. They need no signature on any broker, even after
    /// an upgrade.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub shipped: BTreeSet<String>,
    /// The highest number that was assigned. Numbers are never reused, because somebody may have reviewed the version
    /// with that number.
    #[serde(default)]
    pub numbered: u32,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Version {
    pub number: u32,
    pub sha256: String,
    pub config: Value,
    pub limits: PluginLimits,
    #[serde(default)]
    pub grants: Grants,
    pub deployed_ms: i64,
    /// Set if the version crashed and was rolled back for it.
    pub taken_back: Option<Rollback>,
}

/// The content of a version. Different content makes a different version.
#[derive(Debug, Clone, PartialEq)]
pub struct Content {
    pub sha256: String,
    pub config: Value,
    pub limits: PluginLimits,
    pub grants: Grants,
}

/// The reason why versions can't be changed as requested.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    #[error("there is no version {0}: `millstream plugin versions` lists them")]
    Unknown(u32),
    #[error("version {0} runs already")]
    Active(u32),
    #[error("there is no previous version: `millstream plugin versions` lists the versions for --to")]
    NoPrevious,
    #[error(
        "version {active} has just replaced {before}: if you don't want {active} either, roll back again"
    )]
    Replaced { before: u32, active: u32 },
    #[error("the canary has changed or ended meanwhile: `millstream plugin versions` shows what runs")]
    OtherCanary,
    #[error("a canary can't be rebuilt: deploy the version for all partitions")]
    CanaryBuild,
    #[error("no canary is running: deploy one with --partitions")]
    NoCanary,
    #[error("version {number} was granted {}, which the plugin is not granted any more: grant it in the pipeline's file", .grants.join(", "))]
    Withdrawn { number: u32, grants: Vec<String> },
    #[error(
        "no version waits for approval: to grant more to the running version, change the pipeline's file \
         and apply it"
    )]
    NoneWaits,
    #[error("version {asked} does not wait for approval, version {waits} does: review that version first")]
    AnotherWaits { asked: u32, waits: u32 },
    #[error("version {0} waits for approval: `millstream plugin approve` runs it")]
    Waits(u32),
    #[error(transparent)]
    Grants(#[from] GrantsError),
    #[error("limits: {0}")]
    Limits(String),
    #[error("a URL in the configuration contains a password: {}", PASSWORD_REMEDY)]
    Password,
}

impl Content {
    /// Returns the content that the pipeline's file defines.
    pub fn of(plugin: &PluginSpec, sha256: &str) -> Self {
        let PluginSpec { config, limits, grants, .. } = plugin.clone();
        Self { sha256: sha256.to_owned(), config, limits, grants }
    }

    /// Returns the content with some limits changed, by their names.
    pub(crate) fn with_limits(self, changes: &Map<String, Value>) -> Result<Self, VersionError> {
        let limits = self.limits.changed(changes).map_err(VersionError::Limits)?;
        Ok(Self { limits, ..self })
    }
}

impl Versions {
    /// Hides the passwords in URLs before the versions are shown. An older release has accepted such configurations.
    pub fn hide_passwords(&mut self) {
        let waiting = self.waiting.iter_mut().map(|waiting| &mut waiting.version);
        for version in self.versions.iter_mut().chain(waiting) {
            version.config = hide_passwords_in(&version.config);
        }
    }

    /// Returns the versions of a new plugin.
    pub fn first(content: Content, now_ms: i64) -> Self {
        let granted = Some(content.grants.clone());
        let versions = vec![Version::new(1, content, now_ms)];
        Self {
            versions,
            active: 1,
            active_since_ms: now_ms,
            previous: None,
            canary: None,
            granted,
            waiting: None,
            rejections: VecDeque::new(),
            watched_by: BTreeMap::new(),
            watched: None,
            shipped: BTreeSet::new(),
            numbered: 1,
        }
    }

    /// Gives all versions the grants of the pipeline's file, if the document is from before versions had grants.
    pub(crate) fn adopt(&mut self, of_file: &Grants) {
        if self.granted.is_none() {
            self.granted = Some(of_file.clone());
            self.versions.iter_mut().for_each(|version| version.grants = of_file.clone());
        }
    }

    /// Applies the pipeline's file, which defines the active version and all grants.
    pub(crate) fn apply(&mut self, content: Content, now_ms: i64) {
        self.granted = Some(content.grants.clone());
        // If the plugin is unchanged, its canary continues.
        if !self.active().has_content(&content) {
            self.deploy(content, now_ms);
        }
        self.previous = self.previous.filter(|number| self.beyond_granted(*number).is_empty());
        let canary = self.canary.take();
        self.canary = canary.filter(|canary| self.beyond_granted(canary.version).is_empty());
    }

    /// Makes the version with this content the active one. If it is the canary, the canary ends.
    pub(crate) fn deploy(&mut self, content: Content, now_ms: i64) -> u32 {
        let number = self.number_of(content, now_ms);
        self.activate(number, now_ms);
        number
    }

    /// Changes the limits of the active version. The same limits change nothing.
    pub(crate) fn change_limits(&mut self, content: Content, now_ms: i64) -> u32 {
        let number = self.number_of(content, now_ms);
        if number != self.active {
            self.activate(number, now_ms);
        }
        number
    }

    /// Runs the version with this content as a canary on some partitions. An earlier canary ends.
    pub(crate) fn start_canary(
        &mut self,
        content: Content,
        partitions: BTreeSet<i32>,
        now_ms: i64,
    ) -> Result<u32, VersionError> {
        let number = self.number_of(content, now_ms);
        if number == self.active {
            return Err(VersionError::Active(number));
        }
        self.canary = Some(CanaryVersion { version: number, partitions });
        Ok(number)
    }

    /// Makes the canary the active version.
    pub(crate) fn promote(&mut self, now_ms: i64) -> Result<u32, VersionError> {
        let canary = self.canary.take().ok_or(VersionError::NoCanary)?;
        self.activate(canary.version, now_ms);
        Ok(canary.version)
    }

    /// Returns to a version, by default to the previous one. If a canary runs and no version is named, only the
    /// canary ends.
    pub(crate) fn roll_back(&mut self, to: Option<u32>, now_ms: i64) -> Result<u32, VersionError> {
        if to.is_none() && self.canary.take().is_some() {
            return Ok(self.active);
        }
        let number = to.or(self.previous).ok_or(VersionError::NoPrevious)?;
        if self.waiting.as_ref().is_some_and(|waiting| waiting.version.number == number) {
            return Err(VersionError::Waits(number));
        }
        self.version(number).ok_or(VersionError::Unknown(number))?;
        if number == self.active {
            return Err(VersionError::Active(number));
        }
        let grants = self.beyond_granted(number);
        if !grants.is_empty() {
            return Err(VersionError::Withdrawn { number, grants });
        }
        self.activate(number, now_ms);
        Ok(number)
    }

    /// Records that a stage has rolled a version back. Returns false if that is recorded already, or if another
    /// version was activated in the meantime.
    pub(crate) fn record_rollback(&mut self, from: u32, to: u32, reason: &str, now_ms: i64) -> bool {
        let of_canary = self.canary.as_ref().is_some_and(|canary| canary.version == from);
        if !of_canary && (self.active != from || self.version(to).is_none()) {
            return false;
        }
        if of_canary {
            self.canary = None;
        } else {
            self.active = to;
            self.active_since_ms = now_ms;
            self.previous = None;
        }
        if let Some(version) = self.versions.iter_mut().find(|version| version.number == from) {
            version.taken_back = Some(Rollback { at_ms: now_ms, reason: reason.to_owned() });
        }
        true
    }

    pub fn version(&self, number: u32) -> Option<&Version> {
        self.versions.iter().find(|version| version.number == number)
    }

    pub fn active(&self) -> &Version {
        self.version(self.active).expect("the active version is never forgotten")
    }

    /// Returns the active version and the canary. A client that requests a change has seen these.
    pub(crate) fn seen(&self) -> (u32, Option<u32>) {
        (self.active, self.canary.as_ref().map(|canary| canary.version))
    }

    /// Marks the versions whose component ships with this binary. The marks of other binaries stay as long as their
    /// versions.
    pub(crate) fn mark_shipped(&mut self, by_this_binary: &BTreeSet<String>) {
        let waiting = self.waiting.iter().map(|waiting| &waiting.version);
        let known = self.versions.iter().chain(waiting).map(|version| version.sha256.clone());
        let is_shipped = |sha256: &String| by_this_binary.contains(sha256) || self.shipped.contains(sha256);
        self.shipped = known.filter(is_shipped).collect();
    }

    /// Returns the versions that run, and the one to which a stage would roll back after a crash.
    pub(crate) fn running(&self) -> impl Iterator<Item = &Version> {
        let canary = self.canary.as_ref().map(|canary| canary.version);
        let numbers = [Some(self.active), self.previous, canary];
        self.versions.iter().filter(move |version| numbers.contains(&Some(version.number)))
    }

    /// Converts the versions for the runtime.
    pub(crate) fn to_runtime(&self) -> pipeline::Versions {
        let version = |number: u32| self.version(number).map(Version::to_runtime);
        let canary = self.canary.as_ref();
        pipeline::Versions {
            active: self.active().to_runtime(),
            previous: self
                .previous
                .and_then(version)
                .map(|previous| (previous, self.active_since_ms.saturating_add(PROBATION_MS))),
            canary: canary.and_then(|canary| Some((version(canary.version)?, canary.partitions.clone()))),
        }
    }

    /// Returns the number of the version with this content, which is added if it is new.
    fn number_of(&mut self, content: Content, now_ms: i64) -> u32 {
        if let Some(known) = self.versions.iter_mut().find(|version| version.has_content(&content)) {
            // The version was requested again, although it had crashed.
            known.taken_back = None;
            return known.number;
        }
        let number = self.next_number();
        self.versions.push(Version::new(number, content, now_ms));
        number
    }

    fn next_number(&mut self) -> u32 {
        let last = self.versions.last().map_or(0, |last| last.number);
        self.numbered = self.numbered.max(last) + 1;
        self.numbered
    }

    /// Returns the grants of a version that the plugin no longer has.
    fn beyond_granted(&self, number: u32) -> Vec<String> {
        let (Some(version), Some(granted)) = (self.version(number), &self.granted) else { return Vec::new() };
        version.grants.missing_from(granted)
    }

    fn activate(&mut self, number: u32, now_ms: i64) {
        let has_same_code = number != self.active && self.differ_in_limits(self.active, number);
        if number != self.active {
            // New limits don't cause a crash of the code, and a rollback to the old limits would run the same code.
            if !(has_same_code && self.returns_to_another(now_ms)) {
                self.previous = Some(self.active);
                self.active_since_ms = now_ms;
            }
            self.active = number;
        }
        self.canary = self.canary.take().filter(|canary| has_same_code && canary.version != number);
        // The active component needs no approval.
        let sha256 = &self.active().sha256;
        if self.waiting.as_ref().is_some_and(|waiting| waiting.version.sha256 == *sha256) {
            self.waiting = None;
        }
        self.forget_old();
    }

    /// True if a crash of the active version would roll back to a version that differs in more than limits.
    fn returns_to_another(&self, now_ms: i64) -> bool {
        let other = self.previous.filter(|previous| !self.differ_in_limits(self.active, *previous));
        other.is_some() && now_ms < self.active_since_ms.saturating_add(PROBATION_MS)
    }

    /// True if two versions differ in nothing but their limits.
    fn differ_in_limits(&self, one: u32, other: u32) -> bool {
        let (Some(one), Some(other)) = (self.version(one), self.version(other)) else { return false };
        one.has_content(&Content { limits: one.limits.clone(), ..other.content() })
    }

    fn forget_old(&mut self) {
        let running: Vec<u32> = self.running().map(|version| version.number).collect();
        while self.versions.len() > VERSIONS_MAX {
            let oldest = self.versions.iter().position(|version| !running.contains(&version.number));
            match oldest {
                Some(oldest) => self.versions.remove(oldest),
                None => return,
            };
        }
    }
}

impl Version {
    fn new(number: u32, content: Content, now_ms: i64) -> Self {
        let Content { sha256, config, limits, grants } = content;
        Self { number, sha256, config, limits, grants, deployed_ms: now_ms, taken_back: None }
    }

    pub(crate) fn content(&self) -> Content {
        let Self { sha256, config, limits, grants, .. } = self.clone();
        Content { sha256, config, limits, grants }
    }

    pub(crate) fn has_content(&self, content: &Content) -> bool {
        let Content { sha256, config, limits, grants } = content;
        self.sha256 == *sha256 && self.config == *config && self.limits == *limits && self.grants == *grants
    }

    fn to_runtime(&self) -> PluginVersion {
        let Self { number, sha256, config, limits, grants, .. } = self.clone();
        PluginVersion { number, sha256, config, limits, grants }
    }
}

#[cfg(test)]
mod tests;
