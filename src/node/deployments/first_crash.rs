//! Watches a version for a while after its deployment, so that the client learns whether it crashes.

use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::Deployments;
use crate::node::pipelines::error::PipelineError;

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
                None => stopped_by(&self.queries.stages_everywhere().await, pipeline, plugin, version),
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
        let (_, plugins) = self.versions().into_iter().find(|(name, _)| name == pipeline)?;
        Some(plugins.get(plugin)?.version(version)?.taken_back.as_ref()?.reason.clone())
    }
}

/// Returns the reason why a stage with this version has stopped, from the status of all stages.
fn stopped_by(stages: &[Value], pipeline: &str, plugin: &str, version: u32) -> Option<String> {
    let runs = |stage: &&Value| {
        let plugins = stage["plugins"].as_array().into_iter().flatten();
        let mut versions = plugins.filter(|of| of["name"] == plugin);
        versions.any(|of| of["number"] == version || of["canary"]["number"] == version)
    };
    let mut failed =
        stages.iter().filter(|stage| stage["pipeline"] == pipeline && stage["state"] == "failed");
    let stage = failed.find(|stage| stage["plugin"] == plugin && runs(stage))?;
    let text = |key: &str| stage[key].as_str().unwrap_or_default();
    Some(match text("topic") {
        "" => format!("{} has stopped: {}", text("stage"), text("reason")),
        topic => {
            let place =
                format!("topic {topic}, partition {}, offset {}", stage["partition"], stage["offset"]);
            format!("{} has stopped at {place}: {}", text("stage"), text("reason"))
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_stage_that_the_version_has_stopped_is_found() {
        let stage = |pipeline: &str, state: &str, number: u32| {
            json!({
                "pipeline": pipeline, "stage": "s", "state": state, "plugin": "f", "reason": "boom",
                "topic": "in", "partition": 0, "offset": 7,
                "plugins": [{"name": "f", "number": number, "canary": {"number": 5}}],
            })
        };
        let stopped = |stage: Value, version| stopped_by(&[stage], "p", "f", version);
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
