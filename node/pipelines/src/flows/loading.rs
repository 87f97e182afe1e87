//! Lets a stage wait until its tables are loaded: their sources have caught up, and the stages in between have passed
//! these records on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_runtime::pipeline::{PipelineSpec, StageDefinition, table_writers};
use millstream_runtime::time::{Flow, Flows as _};

use super::NodeFlows;
use crate::stored::caught_up::{CAUGHT_UP, OF_TABLES, filled_topics, options_of};

pub(super) const WAIT_MIN: Duration = Duration::from_millis(20);
pub(super) const WAIT_MAX: Duration = Duration::from_secs(1);

/// The thing that a stage in between still has to do.
enum Goal {
    /// It has to commit these offsets.
    Read(Vec<i64>),
    /// It has to handle its timers up to this time, which write the outputs of those records.
    Release(i64),
    Done,
}

impl NodeFlows {
    pub(super) async fn store_caught_up(&self, pipeline: &str, source: &str, topics: &[Arc<str>]) {
        let pipelines = self.pipelines(&self.documents.snapshot());
        if let Some((spec, part)) =
            planned_part(&pipelines, pipeline, source).filter(|(_, part)| catches_up(part))
        {
            let filled = topics.iter().map(ToString::to_string).chain([options_of(spec, part)]).collect();
            self.store_topics(&format!("{pipeline}/{source}"), filled).await;
        }
    }

    async fn store_topics(&self, name: &str, topics: Vec<String>) {
        while filled_topics(&self.documents.snapshot(), name) != topics {
            let bytes = serde_json::to_vec(&topics).expect("names are JSON");
            match self.documents.put(CAUGHT_UP, name, bytes, None).await {
                Ok(_) => return,
                Err(error) if error.may_pass() => tokio::time::sleep(WAIT_MAX).await,
                Err(error) => return tracing::warn!(name, %error, "can't store the catch-up status"),
            }
        }
    }

    pub(super) async fn wait_for_tables(
        &self,
        pipeline: &str,
        stage: &str,
        report: &(dyn Fn(String) + Sync),
    ) {
        let (mut goals, mut wait) = (BTreeMap::new(), WAIT_MIN);
        while let Err(reason) = self.check_loaded(pipeline, stage, &mut goals).await {
            report(format!("its tables are loading: {reason}"));
            tokio::time::sleep(wait).await;
            wait = WAIT_MAX.min(wait + WAIT_MIN);
        }
    }

    /// Returns what the stage has to wait for. `goals` are by group.
    async fn check_loaded(
        &self,
        pipeline: &str,
        stage: &str,
        goals: &mut BTreeMap<String, Goal>,
    ) -> Result<(), String> {
        let snapshot = self.documents.snapshot();
        let pipelines = self.pipelines(&snapshot);
        let Some((_, own)) = planned_part(&pipelines, pipeline, stage) else { return Ok(()) };
        let name = format!("{pipeline}/{stage}{OF_TABLES}");
        let mut tables: Vec<String> = own.tables.iter().map(|table| table.topic.clone()).collect();
        let writers = table_writers(&pipelines, pipeline, stage);
        let sources =
            writers.iter().filter(|((spec, part), _)| spec.name == pipeline && part.from.is_empty());
        tables.extend(sources.map(|((spec, part), _)| options_of(spec, part)));
        if writers.is_empty() || filled_topics(&snapshot, &name) == tables {
            return Ok(());
        }
        for ((spec, part), topic) in writers {
            let label = format!("{}/{}", spec.name, part.name);
            let is_done = match catches_up(part) {
                true => [topic.to_owned(), options_of(spec, part)]
                    .iter()
                    .all(|of| filled_topics(&snapshot, &label).contains(of)),
                false => self.has_passed_on(&spec.name, part, goals).await?,
            };
            if !is_done {
                // Another pipeline may be another team's.
                return Err(format!(
                    "{} has not caught up",
                    if spec.name == pipeline { &label } else { "another pipeline" }
                ));
            }
        }
        self.store_topics(&name, tables).await;
        Ok(())
    }

    /// True if a part is no stage, or has written the outputs of all records that it had at the first call.
    async fn has_passed_on(
        &self,
        pipeline: &str,
        part: &StageDefinition,
        goals: &mut BTreeMap<String, Goal>,
    ) -> Result<bool, String> {
        let Some(stage) = self.flow(pipeline, &part.name).and_then(|mut flow| flow.stages.pop()) else {
            return Ok(true);
        };
        let wait_ms = stage.wait_ms;
        let readings = self.read(&Flow { stages: vec![stage] }).await?.concat().concat();
        let notes = || readings.iter().filter_map(|reading| reading.note.as_ref());
        let goal = goals
            .entry(part.group.clone())
            .or_insert_with(|| Goal::Read(readings.iter().map(|of| of.end).collect()));
        if let Goal::Read(ends) = goal
            && readings.iter().zip(ends).all(|(reading, end)| reading.has_passed(*end))
        {
            // The results of open windows are not awaited.
            let latest =
                notes().filter_map(|note| note.latest).max().filter(|_| part.time.waits_only_for_order);
            *goal = Goal::Release(
                latest.map_or(0, |at| at.min(self.clock.wall_ms()).saturating_add(wait_ms).saturating_add(1)),
            );
        }
        if let Goal::Release(until) = *goal
            && notes().filter_map(|note| note.timer).all(|timer| timer > until)
        {
            *goal = Goal::Done;
        }
        Ok(matches!(goal, Goal::Done))
    }
}

pub(super) fn planned_part<'a>(
    pipelines: &'a [PipelineSpec],
    pipeline: &str,
    name: &str,
) -> Option<(&'a PipelineSpec, &'a StageDefinition)> {
    let spec = pipelines.iter().find(|spec| spec.name == pipeline && spec.plan.is_some())?;
    Some((spec, spec.stages.iter().find(|part| part.name == name)?))
}

fn catches_up(part: &StageDefinition) -> bool {
    part.from.is_empty() && part.descriptions().any(|plugin| plugin.catches_up)
}
