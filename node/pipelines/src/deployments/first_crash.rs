//! Watches a version for a while after its deployment, so that the client learns whether it crashes.

use std::time::Duration;

use millstream_api::stage::{Plugin, Stage, StageState};
use tokio::time::Instant;

use super::Deployments;
use crate::error::PipelineError;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl Deployments {
    /// Waits for `time`. Fails as soon as the version is rolled back or stops a stage, on any broker.
    pub(super) async fn watch_for_crash(
        &self,
        pipeline: &str,
        plugin: &str,
        version: u32,
        time: Duration,
    ) -> Result<(), PipelineError> {
        let end = Instant::now() + time;
        loop {
            let reason = match self.rollback_reason(pipeline, plugin, version) {
                Some(reason) => Some(reason),
                None => {
                    stopped_by(&self.pipelines.queries.stages_everywhere().await, pipeline, plugin, version)
                }
            };
            if let Some(reason) = reason {
                let (pipeline, plugin) = (pipeline.to_owned(), plugin.to_owned());
                return Err(PipelineError::Crashed { pipeline, plugin, version, reason });
            }
            let now = Instant::now();
            if now >= end {
                return Ok(());
            }
            tokio::time::sleep_until(end.min(now + CHECK_INTERVAL)).await;
        }
    }

    fn rollback_reason(&self, pipeline: &str, plugin: &str, version: u32) -> Option<String> {
        Some(self.stored_versions(pipeline, plugin)?.version(version)?.taken_back.as_ref()?.reason.clone())
    }
}

/// Returns the reason why a stage with this version has stopped, from the status of all stages.
fn stopped_by(stages: &[Stage], pipeline: &str, plugin: &str, version: u32) -> Option<String> {
    let is_version = |of: &Plugin| {
        of.name == plugin
            && (of.number == version || of.canary.as_ref().is_some_and(|canary| canary.number == version))
    };
    let mut failed =
        stages.iter().filter(|stage| stage.pipeline == pipeline && stage.state == StageState::Failed);
    failed.find_map(|Stage { stage, reason, failure, plugins, .. }| {
        let failure = failure.as_ref().filter(|failure| failure.plugin.as_deref() == Some(plugin))?;
        let reason = reason.as_deref().unwrap_or_default();
        plugins.iter().any(is_version).then(|| match failure.place() {
            None => format!("{stage} has stopped: {reason}"),
            Some((topic, partition, offset)) => {
                format!(
                    "{stage} has stopped at topic {topic}, partition {partition}, offset {offset}: {reason}"
                )
            }
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_stage_that_the_version_has_stopped_is_found() {
        let stage = |pipeline: &str, state: &str, number: u32| {
            json!({
                "pipeline": pipeline, "stage": "s", "state": state, "plugin": "f", "reason": "boom",
                "kind": "trap", "topic": "in", "partition": 0, "offset": 7,
                "plugins": [{"name": "f", "number": number, "canary": {"number": 5}}],
            })
        };
        let stopped =
            |stage: Value, version| stopped_by(&[serde_json::from_value(stage).unwrap()], "p", "f", version);
        let expected = "s has stopped at topic in, partition 0, offset 7: boom";
        assert_eq!(stopped(stage("p", "failed", 2), 2).as_deref(), Some(expected));
        assert_eq!(stopped(stage("p", "failed", 2), 5).as_deref(), Some(expected), "it is the canary");
        for (stage, version) in
            [(stage("p", "failed", 2), 3), (stage("p", "running", 2), 2), (stage("q", "failed", 2), 2)]
        {
            assert_eq!(stopped(stage, version), None);
        }
    }
}
