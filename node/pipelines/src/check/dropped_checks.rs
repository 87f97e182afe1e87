//! Finds edits that remove a check stage before it has passed its topic.
//!
//! A new plan checks only the topics from which rows come now. But the input of a stage may still have a record that was made
//! of a change in an earlier one, and only the old check holds that record back.

use std::time::Duration;

use millstream_runtime::pipeline::{PipelineSpec, Problem, StageDefinition};
use tokio::time::timeout;

use crate::dependencies::Dependencies;
use crate::problems::warning_at;

/// The check of a busy topic always lags a little.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(5);

/// Returns a warning for each check of `before` that `after` removes too early.
pub(super) async fn check(node: &Dependencies, before: &PipelineSpec, after: &PipelineSpec) -> Vec<Problem> {
    let is_removed = |check: &&StageDefinition| after.stages.iter().all(|stage| stage.name != check.name);
    let mut warnings = Vec::new();
    for check in before.stages.iter().filter(|stage| stage.is_check()).filter(is_removed) {
        let Some(reader) = after.stages.iter().find(|stage| relies_on(stage, check, before)) else {
            continue;
        };
        if timeout(CATCH_UP_TIME_MAX, node.flows.until_passed(&before.name, check)).await.is_ok() {
            continue;
        }
        let message = format!(
            "this file removes stage {:?}, which has not checked all rows of its topic, so stage {:?} could count an \
             update as a new row",
            check.name,
            reader.name_in_file()
        );
        let remedy =
            "let that check catch up first; or write \"read: events\" in the stage, to count each record";
        warnings.push(warning_at(&after.file, reader.place, message, Some(remedy.to_owned())));
    }
    warnings
}

/// True if a stage of the new file continues to read an input for which it has waited for a check.
fn relies_on(stage: &StageDefinition, check: &StageDefinition, before: &PipelineSpec) -> bool {
    let is_read = |topic: &String| stage.from.iter().any(|(input, _)| input == topic);
    let is_continued =
        |old: &&StageDefinition| old.group == stage.group && old.from.iter().any(|(topic, _)| is_read(topic));
    let mut awaited = before.stages.iter().filter(is_continued).flat_map(|old| before.checks_before(old));
    stage.reading.stated.is_none() && awaited.any(|awaited| awaited.name == check.name)
}
