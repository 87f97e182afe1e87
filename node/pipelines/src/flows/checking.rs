//! Holds the fetched records of a stage back until its check stages have passed the rows that they were made of.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_runtime::pipeline::StageDefinition;
use millstream_runtime::time::{Flow, Flows as _, Reading};

use super::NodeFlows;
use super::loading::{WAIT_MAX, WAIT_MIN, planned_part};

/// Each fetch waits a little. The status shows that only when the pauses have grown to this length.
const REPORTED_WAIT_MIN: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The waiting task is about to be stopped then. It must not pass on the records that a failed check has held back.
const CHANGED: &str = "the pipeline was changed";

/// By the group of a check stage, the ends of its topic when the wait began.
type Goals = BTreeMap<String, Vec<i64>>;

impl NodeFlows {
    pub(super) async fn wait_for_checks(
        &self,
        pipeline: &str,
        stage: &str,
        inputs: &[Arc<str>],
        report: &(dyn Fn(String) + Sync),
    ) {
        let mut goals = Goals::new();
        let mut wait = WAIT_MIN;
        while let Err(reason) = self.require_checked(pipeline, stage, inputs, &mut goals).await {
            if wait >= REPORTED_WAIT_MIN {
                report(format!("its rows are not checked for changes yet: {reason}"));
            }
            tokio::time::sleep(wait).await;
            wait = WAIT_MAX.min(wait + WAIT_MIN);
        }
    }

    /// Ends when a check stage has passed all records that its topic has now.
    pub(crate) async fn until_passed(&self, pipeline: &str, check: &StageDefinition) {
        let mut goals = Goals::new();
        while self.require_passed(pipeline, check, &mut goals).await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn require_checked(
        &self,
        pipeline: &str,
        stage: &str,
        inputs: &[Arc<str>],
        goals: &mut Goals,
    ) -> Result<(), String> {
        let pipelines = self.pipelines(&self.documents.snapshot());
        let (spec, own) = planned_part(&pipelines, pipeline, stage).ok_or(CHANGED)?;
        if own.from.iter().map(|(topic, _)| topic.as_str()).ne(inputs.iter().map(|topic| &**topic)) {
            return Err(CHANGED.to_owned());
        }
        for check in spec.checks_before(own) {
            self.require_passed(pipeline, check, goals).await?;
        }
        Ok(())
    }

    async fn require_passed(
        &self,
        pipeline: &str,
        check: &StageDefinition,
        goals: &mut Goals,
    ) -> Result<(), String> {
        let last = self.flow(pipeline, &check.name).and_then(|mut flow| flow.stages.pop()).ok_or(CHANGED)?;
        let standing = if last.is_paused { "is paused" } else { "lags or has failed" };
        let readings = self.read(&Flow { stages: vec![last] }).await?.concat().concat();
        if readings.is_empty() {
            return Err(format!("the input of {pipeline}/{} does not exist", check.name));
        }
        let ends = || readings.iter().map(|reading| reading.end).collect();
        let goal = goals.entry(check.group.clone()).or_insert_with(ends);
        if !readings.iter().zip(goal).all(|(reading, end)| has_checked(reading, *end)) {
            return Err(format!("{pipeline}/{} {standing}", check.name));
        }
        Ok(())
    }
}

/// Unlike [`Reading::has_passed`], this stays false when retention deletes the change at which a check has stopped.
fn has_checked(reading: &Reading, end: i64) -> bool {
    reading.committed.unwrap_or(reading.start) >= end.min(reading.end)
}
