//! Describes the losses of stages, and the records that they are about to lose.

use millstream_base::ids::BrokerId;
use millstream_base::own_problems::Problem;
use millstream_runtime::pipeline::StageDefinition;

use super::Inputs;
use super::progress::{Cause, Progress};

/// Unread records that expire soon.
#[derive(Debug, Clone, Copy)]
pub(super) struct Risk {
    pub(super) records: i64,
    /// The setting that would keep them longer. None for tombstones, whose end is fixed at their first compaction.
    pub(super) setting: Option<&'static str>,
}

/// One node's part of the report about a stage. Each input has one node that reports it, so the parts add up.
#[derive(Debug, Default)]
pub struct InputReport {
    pub pipeline: String,
    pub stage: String,
    pub records_lost: u64,
    pub records_expiring: u64,
    pub(crate) warnings: Vec<String>,
    pub(crate) problems: Vec<Problem>,
}

impl Inputs {
    /// Returns this node's report about each applied stage and sink.
    pub fn reports(&self, own_id: BrokerId) -> Vec<InputReport> {
        let snapshot = self.documents.snapshot();
        // A topic that was deleted has no owner, and neither has one that is offline.
        let stand_in = snapshot.brokers().iter().filter(|of| of.is_alive).map(|of| of.id).min();
        let mut reports = Vec::new();
        for spec in self.flows.pipelines(&snapshot).iter() {
            for stage in spec.stages.iter().filter(|stage| !stage.group.is_empty()) {
                let (pipeline, name) = (&spec.name, &stage.name);
                let mut report =
                    InputReport { pipeline: pipeline.clone(), stage: name.clone(), ..InputReport::default() };
                for progress in self.losses_of(stage) {
                    report.warnings.push(loss_warning(pipeline, stage, &progress));
                    if snapshot.owner(&progress.topic, 0).or(stand_in) == Some(own_id) {
                        // A deleted table may have had no unread record. Alerts and commands must still see its loss.
                        report.records_lost += progress.loss.records.unsigned_abs().max(1);
                        let what = format!("{pipeline}/{name}: {}", describe_loss(stage, &progress));
                        report.problems.push(Problem { what, remedy: remedy(pipeline, stage, &progress) });
                    }
                }
                for (topic, _) in &stage.from {
                    let risk = self.risks.lock().get(&(stage.group.clone(), topic.clone())).copied();
                    // A stage that has stopped for missed deletes can't catch up.
                    if let Some(risk) = risk.filter(|_| !self.is_stopped(stage)) {
                        report.records_expiring += risk.records.unsigned_abs();
                        report.warnings.push(risk_warning(stage, topic, risk));
                    }
                }
                reports.push(report);
            }
        }
        reports
    }
}

fn risk_warning(stage: &StageDefinition, topic: &str, Risk { records, setting }: Risk) -> String {
    match setting {
        Some(key) => format!(
            "{records} unread record(s) of topic {topic} may be deleted soon, and the results would lack them; let the \
             stage catch up, or raise `{key}` of {}",
            configured_topic(stage)
        ),
        None => format!(
            "tombstones among {records} unread record(s) of topic {topic} expire soon, or have expired; let the stage \
             catch up, which stops if it may have missed one"
        ),
    }
}

/// Names the topic whose retention the user sets. A repartition topic follows the inputs of its stage.
fn configured_topic(stage: &StageDefinition) -> &'static str {
    if stage.shuffle_input().is_some() { "the stage's input" } else { "the topic" }
}

pub(super) fn loss_warning(pipeline: &str, stage: &StageDefinition, progress: &Progress) -> String {
    format!("{}; {}", describe_loss(stage, progress), remedy(pipeline, stage, progress))
}

fn describe_loss(stage: &StageDefinition, Progress { topic, loss, .. }: &Progress) -> String {
    let (partition, offsets) = loss.last.clone().unwrap_or_default();
    let place = format!("offsets {} to {} of partition {partition}", offsets.start, offsets.end - 1);
    let event = match loss.cause {
        Cause::TopicDeletion if loss.last.is_none() => format!("topic {topic} was deleted with its rows"),
        Cause::TopicDeletion => format!(
            "topic {topic} was deleted with unread records, last at {place}, about {} in all",
            loss.records
        ),
        Cause::Compaction if stage.is_check() => {
            format!(
                "compaction may have removed records of topic {topic} before they were checked, such as at {place}"
            )
        }
        Cause::Compaction => {
            format!("tombstones of topic {topic} may have expired before they were read, at {place}")
        }
        Cause::Retention => format!(
            "records of topic {topic} were deleted before they were read, last at {place}, up to {} in all",
            loss.records
        ),
    };
    let effect = match loss.may_lack_deletes {
        _ if stage.is_check() => "could count a row that has changed",
        true => "would keep deleted rows",
        false => "lack them",
    };
    format!("{event}, so the results {effect}")
}

fn remedy(pipeline: &str, stage: &StageDefinition, progress: &Progress) -> String {
    let accept = format!("`millstream pipeline acknowledge {pipeline}/{}`", stage.name_in_file());
    if stage.is_check() {
        return format!(
            "to accept that, run {accept}; to count each record, write \"read: events\" in the stages that count these rows"
        );
    }
    if !progress.loss.may_lack_deletes {
        let remedy = format!("produce them again if you can, and run {accept}");
        return match progress.loss.cause {
            Cause::Retention => {
                format!("raise `retention.ms` or `retention.bytes` of {}, {remedy}", configured_topic(stage))
            }
            Cause::Compaction | Cause::TopicDeletion => remedy,
        };
    }
    let commands = match stage.runner {
        None => format!("`millstream pipeline rebuild {pipeline}/{}`", stage.name_in_file()),
        Some(_) => format!(
            "`millstream pipeline pause {pipeline}`, `millstream pipeline reset {pipeline} --to beginning` and `millstream \
             pipeline resume {pipeline}`"
        ),
    };
    format!("to compute them again, run {commands}; to continue with them as they are, run {accept}")
}
