//! Runs the builds that belong to this node, and takes over those of nodes that are gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_api::builds::BuildPhase;
use millstream_runtime::runtime::Runtime;
use millstream_runtime::stage::BUILD_STORE_SUFFIX;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::catch_up::CatchUp;
use super::comparison::Comparison;
use super::port::{BuildPlacement, BuildPorts, Controls};
use crate::attempts::{RETRY_WAIT_MIN, retry_overtaken};
use crate::backend::DocumentError;
use crate::check::Checked;
use crate::dependencies::Dependencies;
use crate::error::{PipelineError, TransferError};
use crate::offsets::group_client;
use crate::pipelines::Pipelines;
use crate::stored::document::PIPELINE;
use crate::stored::rebuilds::{REBUILD, Rebuild};
use crate::stored::{is_restoring, read_document};
use crate::transfer::read::Reader;
use crate::transfer::room::until_short_of_room;

const RETRY_WAIT_MAX: Duration = Duration::from_secs(16);
/// A worker may die without any change to the documents.
const TAKEOVER_INTERVAL: Duration = Duration::from_secs(1);

impl Pipelines {
    /// Runs until the node stops.
    pub(crate) async fn follow_builds(self: Arc<Self>) {
        let mut watch = self.node.documents.watch();
        let mut drivers: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
        loop {
            drivers.retain(|_, driver| !driver.is_finished());
            let (snapshot, own) = (watch.snapshot(), self.node.peers.own_id());
            let is_gone = |build: &Rebuild| snapshot.document(PIPELINE, &build.status.pipeline).is_none();
            let open: Vec<Rebuild> =
                Rebuild::all(&snapshot).filter(|of| !of.is_tidy || is_gone(of)).collect();
            for build in open.iter().filter(|_| !is_restoring(&snapshot)) {
                let (pipeline, live) = (&build.status.pipeline, self.node.peers.live_members());
                if build.node == own && !drivers.contains_key(pipeline) {
                    let driver = Driver::new(&self, pipeline, &build.status.id);
                    drivers.insert(pipeline.clone(), self.node.tasks.spawn(driver.drive()));
                } else if !live.contains(&build.node) && live.first() == Some(&own) {
                    let version = snapshot.version(REBUILD, pipeline);
                    // After a conflict, the next snapshot decides.
                    let _ =
                        Rebuild { node: own, ..build.clone() }.store(&*self.node.documents, version).await;
                }
            }
            tokio::select! {
                biased;
                () = self.node.stop.cancelled() => return,
                changed = watch.changed() => if changed.is_none() { return },
                () = sleep(TAKEOVER_INTERVAL), if !open.is_empty() => {}
            }
        }
    }
}

/// Runs one build, as long as its document names this node.
pub(super) struct Driver {
    pub(super) pipelines: Arc<Pipelines>,
    pub(super) node: Arc<Dependencies>,
    pub(super) reader: Reader,
    pub(super) pipeline: String,
    id: String,
}

impl Driver {
    fn new(pipelines: &Arc<Pipelines>, pipeline: &str, id: &str) -> Self {
        let (node, pipelines) = (Arc::clone(&pipelines.node), Arc::clone(pipelines));
        Self { reader: Reader::new(&node), node, pipelines, pipeline: pipeline.to_owned(), id: id.to_owned() }
    }

    fn is_own(&self, build: &Rebuild) -> bool {
        build.status.id == self.id && build.node == self.node.peers.own_id()
    }

    /// Returns the document and its version, unless another node or another build has it now.
    pub(super) fn document(&self) -> Option<(Rebuild, u64)> {
        Rebuild::find(&self.node.snapshot(), &self.pipeline).filter(|(build, _)| self.is_own(build))
    }

    /// Changes the document of the build, unless that has ended.
    pub(super) async fn update(&self, change: impl Fn(&mut Rebuild) + Sync) -> Result<(), TransferError> {
        let updated = retry_overtaken(async || {
            let found = self.document().filter(|(build, _)| !build.status.phase.is_over());
            let (mut build, version) = found.ok_or_else(|| PipelineError::NoBuild(self.pipeline.clone()))?;
            let before = build.status.clone();
            change(&mut build);
            if build.status == before { Ok(()) } else { build.store(&*self.node.documents, version).await }
        });
        Ok(updated.await?)
    }

    /// Fails if the build has ended or belongs to another node, also if this node lags behind the cluster.
    pub(super) async fn require_ownership(&self) -> Result<(), TransferError> {
        let confirmed = retry_overtaken(async || {
            let found = self.document().filter(|(build, _)| !build.status.phase.is_over());
            let (build, version) = found.ok_or_else(|| PipelineError::NoBuild(self.pipeline.clone()))?;
            build.store(&*self.node.documents, version).await
        });
        Ok(confirmed.await?)
    }

    async fn drive(self) {
        let mut wait = RETRY_WAIT_MIN;
        while let Some((build, version)) = self.document().filter(|_| !self.node.stop.is_cancelled()) {
            let is_over = build.status.phase.is_over();
            let outcome = match is_over {
                true => self.node.stop.run_until_cancelled(self.tidy(build, version)).await,
                false => self.run(&build).await,
            };
            match outcome {
                Some(Ok(())) if is_over => break,
                Some(Err(error)) => {
                    self.node.stop.run_until_cancelled(self.recover(&error, wait)).await;
                    wait = RETRY_WAIT_MAX.min(wait * 2);
                }
                Some(Ok(())) | None => {}
            }
        }
        let is_own =
            |pipeline: &str, store: &str| pipeline == self.pipeline && store.ends_with(BUILD_STORE_SUFFIX);
        self.node.state_stores.retain(|pipeline, store| !is_own(pipeline, store));
    }

    /// Makes one attempt. Returns none if the build was taken away from it.
    async fn run(&self, build: &Rebuild) -> Option<Result<(), TransferError>> {
        let controls = Controls::new(build, &self.node.flows);
        let ports = |ports| BuildPorts { ports, controls: Arc::clone(&controls) };
        let placement =
            |placement| Arc::new(BuildPlacement { placement, controls: Arc::clone(&controls) }) as _;
        let runtime = self.node.runtime.beside(ports, placement, Arc::clone(&controls) as _);
        let is_withdrawn =
            |now: Option<&Rebuild>| now.is_none_or(|now| !self.is_own(now) || now.status.phase.is_over());
        let outcome = tokio::select! {
            biased;
            _ = self.pipelines.until_build(&self.pipeline, is_withdrawn) => None,
            error = self.until_short_of_room() => Some(Err(error)),
            outcome = Box::pin(self.attempt(build, &runtime, &controls)) => Some(outcome),
        };
        // The results must not wait for the build's stages to stop. If this fails, `tidy` repeats it.
        if self.document().is_some_and(|(build, _)| build.status.phase.is_over()) {
            let _ = self.pipelines.pauser.stop_for_switch(&self.pipeline, Default::default()).await;
        }
        runtime.shutdown().await;
        outcome
    }

    /// Never returns once the switch has begun, because that only goes forwards.
    async fn until_short_of_room(&self) -> TransferError {
        let error = until_short_of_room(&self.node).await;
        if self.document().is_some_and(|(build, _)| build.status.phase == BuildPhase::Switching) {
            std::future::pending::<()>().await;
        }
        error
    }

    async fn attempt(
        &self,
        build: &Rebuild,
        runtime: &Runtime,
        controls: &Controls,
    ) -> Result<(), TransferError> {
        let is_switching = build.status.phase == BuildPhase::Switching;
        if !is_switching {
            self.pipelines.pauser.stop_for_switch(&self.pipeline, Default::default()).await?;
            self.require_basis(build)?;
        }
        let checked = self.check(build).await?;
        if build.status.phase == BuildPhase::Restoring {
            Box::pin(self.restore(build)).await?;
        }
        self.require_topics(&build.layout)?;
        let mut comparison = Comparison::new(self, build);
        if is_switching {
            comparison.follow_settled().await?;
            comparison.tables.begin_round().await?;
        } else {
            let pipeline = checked.validated.pipeline.as_ref().expect("the check has passed");
            Box::pin(CatchUp::new(self, build, runtime, controls, &mut comparison).run(pipeline)).await?;
        }
        Box::pin(self.switch(build, checked, comparison)).await
    }

    pub(super) fn require_basis(&self, build: &Rebuild) -> Result<(), TransferError> {
        match self.node.snapshot().version(PIPELINE, &self.pipeline) == build.basis {
            true => Ok(()),
            false => Err(TransferError::Failed("the pipeline was changed meanwhile".to_owned())),
        }
    }

    /// Compiles the version that the build brings.
    pub(super) async fn check(&self, build: &Rebuild) -> Result<Checked, TransferError> {
        let snapshot = self.node.snapshot();
        let (running, _) = read_document(&snapshot, &self.pipeline)?;
        let mut document = build.next.clone().unwrap_or(running);
        document.built = build.status.stages.iter().cloned().collect();
        let checked = self.pipelines.checker.checked_document(document, build.basis).await;
        let mut checked = checked.map_err(PipelineError::Check)?;
        if checked.validated.pipeline.is_none() {
            return Err(PipelineError::Problems(checked.validated.problems).into());
        }
        checked.basis.newest = build.is_of_file.then(|| snapshot.newest_document(PIPELINE));
        Ok(checked)
    }

    /// Ends the build if the error is final and nothing was written yet. Otherwise shows the error, and waits.
    async fn recover(&self, error: &TransferError, wait: Duration) {
        let Some((build, _)) = self.document() else { return };
        let version = self.node.snapshot().version(PIPELINE, &self.pipeline);
        let has_written = build.has_written(&self.node.snapshot());
        let pipeline = &self.pipeline;
        if version == 0 || (matches!(error, TransferError::Failed(_)) && !has_written) {
            tracing::warn!(pipeline, %error, "a build has failed: the running version stays");
            if self.update(|build| build.end(BuildPhase::Failed, Some(error.to_string()))).await.is_ok() {
                return;
            }
        }
        tracing::warn!(pipeline, %error, "a build can't continue yet: trying again");
        // The next attempt makes up for either of these.
        if build.status.phase != BuildPhase::Switching {
            let _ = self.pipelines.pauser.stop_for_switch(pipeline, Default::default()).await;
        }
        let _ = self.update(|build| build.status.remark = Some(error.to_string())).await;
        sleep(wait).await;
    }

    /// Lets the stages run again, and deletes all that the build has stored.
    async fn tidy(&self, mut build: Rebuild, version: u64) -> Result<(), TransferError> {
        let pipeline = &self.pipeline;
        self.pipelines.pauser.stop_for_switch(pipeline, Default::default()).await?;
        if let Err(error) = self.delete_work(&build.layout).await {
            // A cluster that forbids a deletion must not keep the next build from starting.
            let TransferError::Failed(reason) = error else { return Err(error) };
            tracing::warn!(
                pipeline,
                reason,
                "can't delete the topics and groups of a build: delete them yourself"
            );
        }
        if self.node.snapshot().document(PIPELINE, pipeline).is_none() {
            return match self.node.documents.delete(REBUILD, pipeline, Some(version)).await {
                Ok(()) | Err(DocumentError::Missing(_)) => Ok(()),
                Err(error) => Err(error.into()),
            };
        }
        (build.is_tidy, build.layout) = (true, Default::default());
        Ok(build.store(&*self.node.documents, version).await?)
    }

    pub(super) async fn delete_work(
        &self,
        layout: &crate::stored::rebuilds::Layout,
    ) -> Result<(), TransferError> {
        for (hidden, _) in layout.hidden_topics() {
            self.node.topics.delete(hidden).await?;
        }
        for stage in &layout.stages {
            let deleted = group_client(&self.reader.0, &stage.hidden_group).delete().await;
            // The members of a node that has died stay until their sessions end.
            deleted.map_err(|error| match error.is_about_members() {
                true => TransferError::Unavailable(format!("group {} still has members", stage.hidden_group)),
                false => error.into(),
            })?;
        }
        Ok(())
    }
}
