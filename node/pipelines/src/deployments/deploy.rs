//! Changes the versions of an applied pipeline's plugins: deploys, starts canaries, promotes, rolls back, approves
//! and rejects.
//!
//! A change calls its `permit` under the lock, after it has read the document. If another broker replaces that document,
//! the write fails and the change begins again. So the permissions hold for the pipeline that is changed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_api::builds::BuildOptions;
use millstream_api::pipelines::ApplyOutcome;
use millstream_api::plugins::{DeployOutcome, DeployRequest, RejectRequest, RollbackRequest, Waiting};
use millstream_base::ids::BrokerId;
use millstream_runtime::grants::Grants;
use millstream_runtime::passwords::has_password;
use millstream_runtime::pipeline::PipelineSpec;
use millstream_runtime::stage::{RolledBack, StageEvent};
use millstream_runtime::state::OTHER_FORMAT;

use super::Deployments;
use crate::attempts::{ChangeGuard, Permit, retry_overtaken, retry_until_possible};
use crate::builds::ANSWER_WAIT;
use crate::check::Checked;
use crate::error::PipelineError;
use crate::proposal::scope::Seeds;
use crate::stored::checkpoints::Checkpoint;
use crate::stored::document::{Basis, PipelineDocument};
use crate::stored::read_document;
use crate::versions::{Content, PluginVersions, Version, VersionError, Versions, WaitingVersion};

/// The longest time for which a deployment waits to see whether the version crashes.
const CRASH_WAIT_MAX: Duration = Duration::from_secs(5 * 60);

/// A request to deploy a version, from a client or from a watched directory.
#[derive(Debug)]
pub struct Deployment {
    pub wanted: DeployRequest,
    /// The broker whose watched directory has the component.
    pub watched_by: Option<BrokerId>,
}

impl From<DeployRequest> for Deployment {
    fn from(wanted: DeployRequest) -> Self {
        Self { wanted, watched_by: None }
    }
}

impl Deployment {
    /// True if the component and the configuration are those of the active version.
    fn is_about_limits(&self) -> bool {
        self.wanted.sha256.is_none() && self.wanted.config.is_none()
    }

    /// Records that the component lies in a watched directory, for the next start of the node.
    fn record_watched(&self, versions: &mut Versions) {
        if let (Some(broker), Some(sha256)) = (self.watched_by, &self.wanted.sha256) {
            versions.record_watched(broker, sha256);
        }
    }

    fn content(&self, active: &Version) -> Result<Content, VersionError> {
        let mut content = active.content();
        if let Some(sha256) = &self.wanted.sha256 {
            content.sha256.clone_from(sha256);
        }
        if let Some(config) = &self.wanted.config {
            if has_password(&config.to_string()) {
                return Err(VersionError::Password);
            }
            content.config.clone_from(config);
        }
        match &self.wanted.limits {
            Some(changes) => content.with_limits(changes),
            None => Ok(content),
        }
    }
}

fn waiting_of(pipeline: &str, plugin: &str, waiting: &WaitingVersion) -> Waiting {
    let version = waiting.version.number;
    let options = waiting.options();
    Waiting {
        pipeline: pipeline.to_owned(),
        plugin: plugin.to_owned(),
        version,
        sha256: waiting.version.sha256.clone(),
        needs: waiting.needs_text(),
        approve: format!("millstream plugin approve {pipeline}/{plugin} --version {version} {options}"),
    }
}

/// A checked change of a plugin's versions that does not run yet.
struct Change {
    /// The document before the change.
    before: PipelineDocument,
    version: u32,
    checked: Checked,
}

impl Deployments {
    /// Runs a version. A version that needs more grants than the plugin has is only stored, and waits for approval.
    pub fn deploy<'a>(
        &'a self,
        pipeline: &'a str,
        plugin: &'a str,
        request: Deployment,
        permit: Permit<'a>,
    ) -> BoxFuture<'a, Result<DeployOutcome, PipelineError>> {
        Box::pin(async move {
            if let Some(options) = request.wanted.rebuild {
                if request.wanted.config.is_some() {
                    self.check_config_has_effect(pipeline, plugin)?;
                }
                let change = |versions: &mut Versions| match request.wanted.partitions {
                    Some(_) => Err(VersionError::CanaryBuild),
                    None => {
                        Ok(versions.deploy(request.content(versions.active())?, self.node.clock.wall_ms()))
                    }
                };
                return self.build_version(pipeline, plugin, permit, change, |_| options).await;
            }
            let outcome = retry_overtaken(|| self.try_deploy(pipeline, plugin, &request, &permit)).await?;
            if let Some(wait_ms) = request.wanted.wait_ms.filter(|_| outcome.waiting.is_none()) {
                let time = Duration::from_millis(wait_ms.into()).min(CRASH_WAIT_MAX);
                self.watch_for_crash(pipeline, plugin, outcome.version, time).await?;
            }
            Ok(outcome)
        })
    }

    async fn try_deploy(
        &self,
        pipeline: &str,
        plugin: &str,
        request: &Deployment,
        permit: &(impl Fn() -> Result<(), String> + Sync),
    ) -> Result<DeployOutcome, PipelineError> {
        let now_ms = self.node.clock.wall_ms();
        let applying = self.pipelines.applying.lock(pipeline).await;
        if request.wanted.config.is_some() {
            self.check_config_has_effect(pipeline, plugin)?;
        }
        let change = |versions: &mut Versions| {
            let content = request.content(versions.active())?;
            request.record_watched(versions);
            match request.wanted.partitions.clone() {
                None if request.is_about_limits() => Ok(versions.change_limits(content, now_ms)),
                None => Ok(versions.deploy(content, now_ms)),
                Some(partitions) => versions.start_canary(content, partitions, now_ms),
            }
        };
        let mut changed = self.checked_change(pipeline, plugin, permit, change).await?;
        if !changed.checked.validated.needs.keys().eq([plugin]) {
            return self.finish_change(applying, plugin, changed).await;
        }
        let needs = changed.checked.validated.needs.remove(plugin).unwrap_or_default();
        let mut document = changed.before;
        let versions = document.versions.get_mut(plugin).expect("it was changed before");
        let content = request.content(versions.active())?;
        request.record_watched(versions);
        let version = versions.wait(content, needs, request.wanted.partitions.clone(), now_ms);
        let waiting = versions.waiting.as_ref().map(|waiting| waiting_of(pipeline, plugin, waiting));
        self.pipelines.write_document(applying, pipeline, document, changed.checked.basis).await?;
        tracing::warn!(
            pipeline,
            plugin,
            version,
            "a plugin version waits for approval: see `millstream plugin approve`"
        );
        Ok(DeployOutcome { waiting, ..unchanged(pipeline, plugin, version) })
    }

    /// Grants what the waiting version needs, and runs it, as a canary if it was deployed as one.
    pub fn approve<'a>(
        &'a self,
        pipeline: &'a str,
        plugin: &'a str,
        version: Option<u32>,
        grants: Grants,
        permit: Permit<'a>,
    ) -> BoxFuture<'a, Result<DeployOutcome, PipelineError>> {
        Box::pin(async move {
            let now_ms = self.node.clock.wall_ms();
            let change = |versions: &mut Versions| versions.approve(version, &grants, now_ms);
            self.change_versions(pipeline, plugin, permit, change).await
        })
    }

    /// Deletes the version that waits.
    pub fn reject<'a>(
        &'a self,
        pipeline: &'a str,
        plugin: &'a str,
        request: RejectRequest,
    ) -> BoxFuture<'a, Result<DeployOutcome, PipelineError>> {
        Box::pin(retry_overtaken(move || async move {
            let applying = self.pipelines.applying.lock(pipeline).await;
            let (mut document, basis) = read_document(&self.node.snapshot(), pipeline)?;
            let version = versions_of(&mut document, pipeline, plugin)?.reject(request.version)?;
            self.pipelines.write_document(applying, pipeline, document, basis).await?;
            Ok(unchanged(pipeline, plugin, version))
        }))
    }

    /// Records that a component in the watched directory was handled, so that it is not deployed again when another
    /// version runs.
    pub(super) async fn record_watched(
        &self,
        pipeline: &str,
        plugin: &str,
        sha256: &str,
    ) -> Result<(), PipelineError> {
        let broker = self.node.peers.own_id();
        // Other brokers may find the same file at the same time.
        retry_overtaken(async || {
            let applying = self.pipelines.applying.lock(pipeline).await;
            let (mut document, basis) = read_document(&self.node.snapshot(), pipeline)?;
            match versions_of(&mut document, pipeline, plugin)?.record_watched(broker, sha256) {
                true => self.pipelines.write_document(applying, pipeline, document, basis).await,
                false => Ok(()),
            }
        })
        .await
    }

    pub fn promote<'a>(
        &'a self,
        pipeline: &'a str,
        plugin: &'a str,
        permit: Permit<'a>,
    ) -> BoxFuture<'a, Result<DeployOutcome, PipelineError>> {
        Box::pin(async move {
            let now_ms = self.node.clock.wall_ms();
            let seen = self.stored_versions(pipeline, plugin).map(|of| of.seen());
            let change = |versions: &mut Versions| match seen {
                Some((_, canary)) if canary != versions.seen().1 => Err(VersionError::OtherCanary),
                _ => versions.promote(now_ms),
            };
            self.change_versions(pipeline, plugin, permit, change).await
        })
    }

    pub fn roll_back<'a>(
        &'a self,
        pipeline: &'a str,
        plugin: &'a str,
        request: RollbackRequest,
        permit: Permit<'a>,
    ) -> BoxFuture<'a, Result<DeployOutcome, PipelineError>> {
        Box::pin(async move {
            let now_ms = self.node.clock.wall_ms();
            // After a concurrent rollback, this one would return to a version that nobody has requested.
            let seen =
                self.stored_versions(pipeline, plugin).map(|of| of.seen()).filter(|_| request.to.is_none());
            let change = |versions: &mut Versions| {
                let (active, canary) = versions.seen();
                match seen {
                    Some((before, _)) if before != active => Err(VersionError::Replaced { before, active }),
                    Some((_, before)) if before != canary => Err(VersionError::OtherCanary),
                    _ => versions.roll_back(request.to, now_ms),
                }
            };
            let options = request.rebuild.unwrap_or_default();
            let last_with = |version: u32| {
                let all = Checkpoint::all_of(&self.node.snapshot(), pipeline);
                let last = all.iter().rfind(|checkpoint| checkpoint.versions.get(plugin) == Some(&version));
                BuildOptions { since_ms: options.since_ms.or(last.map(|last| last.time_ms)), ..options }
            };
            if request.rebuild.is_some() {
                return self.build_version(pipeline, plugin, permit, change, last_with).await;
            }
            match self.change_versions(pipeline, plugin, &permit, &change).await {
                // The version can't read the state that its successor has written.
                Err(PipelineError::Problems(problems))
                    if problems.iter().any(|of| of.message.contains(OTHER_FORMAT)) =>
                {
                    match self.build_version(pipeline, plugin, permit, change, last_with).await {
                        Err(PipelineError::Problems(_) | PipelineError::NotBuildable { .. }) => {
                            Err(PipelineError::Problems(problems))
                        }
                        built => built,
                    }
                }
                changed => changed,
            }
        })
    }

    /// Returns the versions of a plugin now. A request notes them, because it may have to wait for other changes.
    pub(super) fn stored_versions(&self, pipeline: &str, plugin: &str) -> Option<Versions> {
        let (mut document, _) = read_document(&self.node.snapshot(), pipeline).ok()?;
        document.versions.remove(plugin)
    }

    /// Returns the plugins' versions of all pipelines whose documents can be read.
    pub fn versions(&self) -> Vec<(String, PluginVersions)> {
        let snapshot = self.node.snapshot();
        let documents = PipelineDocument::all(&snapshot);
        documents.filter_map(|(name, document)| Some((name.to_owned(), document.ok()?.versions))).collect()
    }

    /// Returns the versions that wait for approval.
    pub fn waiting(&self) -> Vec<Waiting> {
        let mut all = Vec::new();
        for (pipeline, plugins) in self.versions() {
            for (plugin, versions) in plugins {
                all.extend(versions.waiting.map(|waiting| waiting_of(&pipeline, &plugin, &waiting)));
            }
        }
        all
    }

    /// Changes the versions of a plugin, then checks and runs the pipeline as if it was applied. If the check fails,
    /// nothing changes.
    async fn change_versions(
        &self,
        pipeline: &str,
        plugin: &str,
        permit: impl Fn() -> Result<(), String> + Send + Sync,
        change: impl Fn(&mut Versions) -> Result<u32, VersionError>,
    ) -> Result<DeployOutcome, PipelineError> {
        retry_overtaken(async || {
            let applying = self.pipelines.applying.lock(pipeline).await;
            let changed = self.checked_change(pipeline, plugin, &permit, &change).await?;
            self.finish_change(applying, plugin, changed).await
        })
        .await
    }

    /// Changes the versions of a plugin in a build. `options` gets the number of the version that will run.
    async fn build_version(
        &self,
        pipeline: &str,
        plugin: &str,
        permit: Permit<'_>,
        change: impl Fn(&mut Versions) -> Result<u32, VersionError>,
        options: impl Fn(u32) -> BuildOptions,
    ) -> Result<DeployOutcome, PipelineError> {
        let started = retry_overtaken(async || {
            let applying = self.pipelines.applying.lock(pipeline).await;
            let (mut document, basis) = read_document(&self.node.snapshot(), pipeline)?;
            permit().map_err(PipelineError::Forbidden)?;
            self.version_all(pipeline, &mut document)?;
            let version = change(versions_of(&mut document, pipeline, plugin)?)?;
            let seeds = Seeds::WithPlugin(plugin.to_owned());
            let build =
                self.pipelines.build_document(applying, document, basis.replaces, seeds, options(version));
            Ok((version, build.await?))
        });
        let (version, build) = started.await?;
        let mut outcome = unchanged(pipeline, plugin, version);
        outcome.applied.warnings.clone_from(&build.warnings);
        outcome.applied.build = Some(build);
        self.pipelines.await_outcome(&mut outcome.applied, ANSWER_WAIT).await?;
        Ok(outcome)
    }

    /// Checks the pipeline as a deploy would, and stores nothing.
    pub(super) async fn checked_deploy(
        &self,
        pipeline: &str,
        plugin: &str,
        wanted: DeployRequest,
    ) -> Result<Checked, PipelineError> {
        if wanted.config.is_some() {
            self.check_config_has_effect(pipeline, plugin)?;
        }
        let change = |versions: &mut Versions| {
            let content = Deployment::from(wanted).content(versions.active())?;
            Ok(versions.deploy(content, self.node.clock.wall_ms()))
        };
        Ok(self.checked_change(pipeline, plugin, &|| Ok(()), change).await?.checked)
    }

    async fn checked_change(
        &self,
        pipeline: &str,
        plugin: &str,
        permit: &(impl Fn() -> Result<(), String> + Sync),
        change: impl FnOnce(&mut Versions) -> Result<u32, VersionError>,
    ) -> Result<Change, PipelineError> {
        let (mut document, Basis { replaces: read, .. }) = read_document(&self.node.snapshot(), pipeline)?;
        permit().map_err(PipelineError::Forbidden)?;
        self.version_all(pipeline, &mut document)?;
        let before = document.clone();
        let versions = versions_of(&mut document, pipeline, plugin)?;
        let version = change(versions)?;
        let uploaded = versions.version(version).map(|version| version.sha256.clone());
        let formats = self.pipelines.queries.state_formats(pipeline).await;
        let mut checked = self.pipelines.checker.checked_change(document, read, formats).await?;
        checked.uploaded.extend(uploaded);
        Ok(Change { before, version, checked })
    }

    /// Returns an error if all parts that use the plugin have their own configuration, because that of a version
    /// would have no effect.
    fn check_config_has_effect(&self, pipeline: &str, plugin: &str) -> Result<(), PipelineError> {
        let (document, _) = read_document(&self.node.snapshot(), pipeline)?;
        let Ok(spec) = document.spec() else { return Ok(()) };
        let uses = spec.stages.iter().flat_map(|stage| stage.plugins.iter().map(move |used| (stage, used)));
        let uses: Vec<_> = uses.filter(|(_, used)| used.name == plugin).collect();
        if uses.is_empty() || uses.iter().any(|(_, used)| used.config.is_none()) {
            return Ok(());
        }
        let parts = uses.iter().map(|(stage, _)| stage.name.clone()).collect();
        Err(PipelineError::OwnConfig { pipeline: pipeline.to_owned(), plugin: plugin.to_owned(), parts })
    }

    async fn finish_change(
        &self,
        applying: ChangeGuard,
        plugin: &str,
        changed: Change,
    ) -> Result<DeployOutcome, PipelineError> {
        let Change { version, checked, before } = changed;
        let is_rollback = before.versions.get(plugin).is_some_and(|of| version <= of.active);
        let reason = if is_rollback { "rollback" } else { "deploy" };
        let applied = self.pipelines.run_checked(applying, checked, Some(reason)).await?;
        Ok(DeployOutcome { plugin: plugin.to_owned(), version, waiting: None, applied })
    }

    /// Creates the first versions of plugins in a document from before there were versions.
    fn version_all(&self, pipeline: &str, document: &mut PipelineDocument) -> Result<(), PipelineError> {
        let spec: PipelineSpec = document.spec().map_err(|_| PipelineError::Document(pipeline.to_owned()))?;
        let now_ms = self.node.clock.wall_ms();
        for plugin in &spec.plugins {
            if let Some(sha256) = document.plugins.get(&plugin.file) {
                let first = || Versions::first(Content::of(plugin, sha256), now_ms);
                document.versions.entry(plugin.name.clone()).or_insert_with(first);
            }
        }
        Ok(())
    }

    /// Records the automatic rollbacks of stages, until the node stops.
    pub(crate) async fn follow_stages(self: Arc<Self>, mut events: tokio::sync::mpsc::Receiver<StageEvent>) {
        while let Some(Some(event)) = self.node.stop.run_until_cancelled(events.recv()).await {
            let recorded = retry_until_possible(|| self.record_rollback(&event));
            let recorded = self.node.stop.run_until_cancelled(recorded);
            let StageEvent { pipeline, rolled_back: RolledBack { plugin, .. }, .. } = &event;
            if let Some(Err(error)) = recorded.await {
                tracing::error!(pipeline, plugin, %error, "can't record an automatic rollback");
            }
        }
    }

    /// Records an automatic rollback. It also rolls back the other stages of the pipeline with that version.
    async fn record_rollback(&self, event: &StageEvent) -> Result<(), PipelineError> {
        let StageEvent { pipeline, rolled_back, .. } = event;
        let applying = self.pipelines.applying.lock(pipeline).await;
        let (mut document, Basis { replaces: read, .. }) = read_document(&self.node.snapshot(), pipeline)?;
        let now_ms = self.node.clock.wall_ms();
        let Some(versions) = document.versions.get_mut(&rolled_back.plugin) else { return Ok(()) };
        if !versions.record_rollback(rolled_back.from, rolled_back.to, &rolled_back.reason, now_ms) {
            return Ok(());
        }
        let checked = self.pipelines.checker.checked_document(document, read).await?;
        // The stage has rolled back already, so a checkpoint would name the wrong version.
        self.pipelines.run_checked(applying, checked, None).await.map(drop)
    }
}

fn versions_of<'a>(
    document: &'a mut PipelineDocument,
    pipeline: &str,
    plugin: &str,
) -> Result<&'a mut Versions, PipelineError> {
    let known = document.versions.keys().cloned().collect();
    let unknown =
        || PipelineError::UnknownPlugin { pipeline: pipeline.to_owned(), plugin: plugin.to_owned(), known };
    document.versions.get_mut(plugin).ok_or_else(unknown)
}

/// Returns the outcome of a change that does not affect what runs.
fn unchanged(pipeline: &str, plugin: &str, version: u32) -> DeployOutcome {
    let applied = ApplyOutcome { pipeline: pipeline.to_owned(), ..ApplyOutcome::default() };
    DeployOutcome { plugin: plugin.to_owned(), version, waiting: None, applied }
}
