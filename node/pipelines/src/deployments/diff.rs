//! Compares a new version of a plugin with the running one. Each node checks the version as for a deploy, and runs a shadow
//! of each stage that uses the plugin.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all, try_join_all};
use millstream_api::diff::{DiffRequest, DiffSource, DiffVerdict, PluginDiff, StageDiff};
use millstream_api::plugins::DeployRequest;
use millstream_runtime::pipeline::Validated;
use millstream_runtime::stage::{Shadow, ShadowSample, add_diff};
use tokio::sync::{SemaphorePermit, oneshot};
use uuid::Uuid;

use super::Deployments;
use crate::attempts::Permit;
use crate::check_queue::CheckError;
use crate::cluster_queries::diffs::{DiffPart, DiffQuery};
use crate::error::PipelineError;

const RECORDS: u32 = 1000;
const RECORDS_MAX: u32 = 100_000;
const WAIT_MS: u32 = 10_000;
const WAIT_MS_MAX: u32 = 5 * 60_000;
/// Each shadow has a thread, and two instances of each plugin of its stage.
const SHADOWS_MAX: usize = 8;
const CHANGED: &str = "the pipeline was changed meanwhile: try again";
const STOPPING: &str = "the node is stopping";

/// The part of this node, ready to run.
struct Prepared<'a> {
    shadows: Vec<Shadow>,
    warnings: Vec<String>,
    _turn: SemaphorePermit<'a>,
}

fn refused(reason: impl Into<String>) -> PipelineError {
    PipelineError::Diff(reason.into())
}

impl Deployments {
    /// Compares the versions on all nodes. `permit` is called before and after that.
    pub fn diff<'a>(
        &'a self,
        pipeline: String,
        plugin: String,
        request: DiffRequest,
        permit: Permit<'a>,
    ) -> BoxFuture<'a, Result<PluginDiff, PipelineError>> {
        Box::pin(async move {
            let version = self.pipelines.version(&pipeline);
            permit().map_err(PipelineError::Forbidden)?;
            let query = DiffQuery { id: Uuid::new_v4(), pipeline, plugin, version, request };
            let sample = sample_of(&query.request, true)?;
            let Prepared { shadows, warnings, _turn } = self.prepare_diff(&query).await?;
            let mut others = self.node.peers.members();
            others.retain(|node| *node != self.node.peers.own_id());
            if !others.is_empty() {
                self.pipelines.uploads.share(query.request.sha256.iter().cloned().collect()).await;
            }
            let parts = join_all(others.into_iter().map(|node| self.pipelines.queries.diff_on(node, &query)));
            let (mut stages, parts) =
                tokio::try_join!(self.run_shadows(shadows, sample), async { Ok(parts.await) })?;
            permit().map_err(PipelineError::Forbidden)?;
            if self.pipelines.version(&query.pipeline) != version {
                return Err(refused(CHANGED));
            }
            for part in parts {
                match part {
                    Ok(part) => stages.iter_mut().zip(part).for_each(|(stage, other)| add_diff(stage, other)),
                    Err(gap) => stages.iter_mut().for_each(|stage| stage.gaps.extend([gap.clone()])),
                }
            }
            Ok(PluginDiff { verdict: conclude(&mut stages), stages, warnings })
        })
    }

    /// Runs this node's parts of the diffs of other nodes, until the node stops.
    pub(crate) async fn serve_diffs(self: Arc<Self>) {
        while let Some(asked) = self.node.stop.run_until_cancelled(self.pipelines.queries.diffs.asked()).await
        {
            for (query, sender) in asked {
                let own = Arc::clone(&self);
                self.node.tasks.spawn(async move {
                    let part = tokio::select! {
                        part = own.diff_part(&query) => part,
                        () = sender.closed() => return,
                        () = own.node.stop.cancelled() => Err(refused(STOPPING)),
                    };
                    sender.send_replace(
                        part.map_or_else(|error| DiffPart::Failed(error.to_string()), DiffPart::Done),
                    );
                });
            }
        }
    }

    async fn diff_part(&self, query: &DiffQuery) -> Result<Vec<StageDiff>, PipelineError> {
        let Prepared { shadows, _turn, .. } = self.prepare_diff(query).await?;
        self.run_shadows(shadows, sample_of(&query.request, false)?).await
    }

    async fn prepare_diff(&self, query: &DiffQuery) -> Result<Prepared<'_>, PipelineError> {
        let DiffQuery { pipeline, plugin, request, .. } = query;
        let turn = self.pipelines.queries.diffs.turns.try_acquire();
        let turn = turn.map_err(|_| refused("the node runs too many diffs: try again later"))?;
        let wanted = DeployRequest {
            sha256: request.sha256.clone(),
            config: request.config.clone(),
            limits: None,
            partitions: None,
            wait_ms: None,
            rebuild: None,
        };
        let checked = self.checked_deploy(pipeline, plugin, wanted).await?;
        if self.pipelines.version(pipeline) != query.version {
            return Err(refused(CHANGED));
        }
        let Validated { pipeline, problems, .. } = checked.validated;
        let Some(pipeline) = pipeline else { return Err(PipelineError::Problems(problems)) };
        let mut stages = pipeline.stages;
        stages.extend(pipeline.inlines.into_iter().map(|inline| inline.stage));
        stages.retain(|stage| stage.plugins.iter().any(|link| link.name == *plugin));
        let users: Vec<String> = stages.iter().map(|stage| stage.name.clone()).collect();
        stages.retain(|stage| request.stage.as_ref().is_none_or(|name| *name == stage.name));
        if users.is_empty() {
            return Err(refused("no stage uses the plugin"));
        }
        if !(1..=SHADOWS_MAX).contains(&stages.len()) {
            return Err(refused(format!(
                "name one of the plugin's stages with --stage: {}",
                users.join(", ")
            )));
        }
        let shadows: Option<_> = stages.into_iter().map(|stage| self.node.runtime.shadow(stage)).collect();
        let shadows =
            shadows.ok_or_else(|| refused("the pipeline does not run: `millstream status` says why"))?;
        Ok(Prepared {
            shadows,
            warnings: problems.into_iter().map(|problem| problem.message).collect(),
            _turn: turn,
        })
    }

    async fn run_shadows(
        &self,
        shadows: Vec<Shadow>,
        sample: ShadowSample,
    ) -> Result<Vec<StageDiff>, PipelineError> {
        try_join_all(shadows.into_iter().map(|shadow| self.run_shadow(shadow, sample))).await
    }

    /// Runs a shadow on a thread, which ends if this future is dropped.
    async fn run_shadow(&self, shadow: Shadow, sample: ShadowSample) -> Result<StageDiff, PipelineError> {
        let stop = self.node.stop.child_token();
        let _unless_dropped = stop.clone().drop_guard();
        let (sender, diff) = oneshot::channel();
        let runtime = tokio::runtime::Handle::current();
        // The thread uses the node's timers, so the node must wait for it.
        let tracked = self.node.tasks.token();
        let work = move || {
            let _ = sender.send(runtime.block_on(stop.run_until_cancelled(Box::pin(shadow.run(sample)))));
            drop(tracked);
        };
        std::thread::Builder::new().name("plugin-diff".to_owned()).spawn(work).map_err(CheckError::Thread)?;
        diff.await.map_err(|_| CheckError::Panicked)?.ok_or_else(|| refused(STOPPING))
    }
}

fn sample_of(request: &DiffRequest, is_leading: bool) -> Result<ShadowSample, PipelineError> {
    let records = request.records.unwrap_or(RECORDS);
    let wait_ms = request.wait_ms.unwrap_or(WAIT_MS);
    if !(1..=RECORDS_MAX).contains(&records) || wait_ms > WAIT_MS_MAX {
        return Err(refused(format!(
            "a diff takes 1 to {RECORDS_MAX} records, and waits {} s at most",
            WAIT_MS_MAX / 1000
        )));
    }
    Ok(ShadowSample {
        source: request.source,
        records: records as usize,
        wait: Duration::from_millis(wait_ms.into()),
        is_leading,
    })
}

/// Returns the verdict. A stage that has compared nothing gets a gap.
fn conclude(stages: &mut [StageDiff]) -> DiffVerdict {
    let differs =
        |of: &StageDiff| of.changed + of.added + of.removed + of.new_calls > 0 || !of.fields.is_empty();
    for stage in stages.iter_mut().filter(|stage| stage.gaps.is_empty() && !differs(stage)) {
        let gap = match (stage.records, stage.source) {
            (0, DiffSource::Live) => "no record has arrived: wait longer, or compare recent records",
            (0, DiffSource::Recent) => "the input has no recent records, or the stage's tables are not open",
            _ if stage.equal == 0 => "neither version has an output for these records: compare more of them",
            _ => continue,
        };
        stage.gaps.insert(gap.to_owned());
    }
    match stages.iter().all(|stage| stage.gaps.is_empty()) {
        _ if stages.iter().any(differs) => DiffVerdict::Differs,
        true => DiffVerdict::Equal,
        false => DiffVerdict::Unknown,
    }
}
