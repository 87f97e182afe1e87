//! The stages of the whole cluster. Each broker reports its own tasks, and the broker that a client has queried
//! merges them into one stage.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::builds::Build;
use millstream_api::name_of;
use millstream_api::stage::{Stage, StageState, merge};
use millstream_base::ids::BrokerId;

use super::ClusterQueries;
use super::broker_query::BrokerQuery;
use crate::backups::pause_reason;
use crate::stored::rebuilding_of;
use crate::stored::rebuilds::Rebuild;

impl ClusterQueries {
    /// Returns the stages of all brokers that answer soon, as `GET /v1/status` shows them.
    pub(crate) async fn stages_everywhere(self: &Arc<Self>) -> Vec<Stage> {
        self.stages_and_silent_brokers().await.0
    }

    /// Returns the same, and the brokers whose stages are missing because they have not answered.
    pub fn stages_and_silent_brokers(self: &Arc<Self>) -> BoxFuture<'_, (Vec<Stage>, Vec<BrokerId>)> {
        Box::pin(async move {
            let (answers, silent) = self.query_all_blocking::<Vec<Stage>>(&BrokerQuery::Stages).await;
            (merge(answers.into_iter().map(|(broker, stages)| (broker.0, stages)).collect()), silent)
        })
    }

    /// Returns the stages of this node, each with the partitions of its state and its tables. Blocks on the disk.
    pub(super) fn stages_with_state(&self) -> Vec<Stage> {
        let mut stages = self.stages();
        for stage in &mut stages {
            stage.records_waiting += self.node.runtime.records_waiting(&stage.pipeline, &stage.stage);
            stage.state_partitions = self.node.runtime.state_partitions(&stage.pipeline, &stage.stage);
            stage.tables = self.node.runtime.table_copies(&stage.pipeline, &stage.stage);
        }
        for mut report in self.node.inputs.reports(self.node.peers.own_id()) {
            let is_same =
                |stage: &&mut Stage| stage.pipeline == report.pipeline && stage.stage == report.stage;
            let Some(stage) = stages.iter_mut().find(is_same) else { continue };
            (stage.records_lost, stage.records_expiring) = (report.records_lost, report.records_expiring);
            // A stage that a loss has stopped gives it as its reason.
            report.warnings.retain(|warning| stage.reason.as_ref() != Some(warning));
            stage.warnings.extend(report.warnings);
        }
        let snapshot = self.node.snapshot();
        let specs = self.node.flows.pipelines(&snapshot);
        for stage in stages.iter_mut().filter(|of| of.state == StageState::Paused && of.reason.is_none()) {
            let Some(spec) = specs.iter().find(|spec| spec.name == stage.pipeline) else { continue };
            let part = spec.stages.iter().find(|part| part.name == stage.stage);
            stage.reason = part.and_then(|part| pause_reason(&snapshot, spec, part));
        }
        for stage in
            stages.iter_mut().filter(|of| of.state != StageState::Failed && !of.stage.ends_with(".by"))
        {
            stage.warnings.extend(
                self.node.flows.outdated(&snapshot, &stage.pipeline, &stage.stage).map(|of| of.message),
            );
            if stage.state == StageState::Paused
                && rebuilding_of(&snapshot, &stage.pipeline)
                    .is_some_and(|of| of.stages.contains_key(&stage.stage))
            {
                stage.warnings.push(self.run_state.rebuild_remark(&stage.pipeline));
            }
        }
        for build in Rebuild::all(&snapshot).filter(|build| !build.status.phase.is_over()) {
            let Build { pipeline, phase, stages: built, .. } = &build.status;
            let remark =
                format!("a new build is {}: `millstream pipeline diff {pipeline}` shows it", name_of(phase));
            let own =
                stages.iter_mut().filter(|stage| stage.pipeline == *pipeline && built.contains(&stage.stage));
            own.for_each(|stage| stage.warnings.push(remark.clone()));
        }
        stages
    }
}
