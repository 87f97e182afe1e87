//! Predicts whether a replayed record will be late in a stage downstream of the topic that it is written to.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_api::stage::Stage;
use millstream_client::{Cluster, TopicClient};
use millstream_runtime::batch::Position;
use millstream_runtime::pipeline::{Growth, PipelineSpec, StageDefinition};
use millstream_runtime::time::{TimeField, TimeNote};

use crate::offsets::group_client;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lateness {
    /// Only the plugin can tell, or the record's time or the stage's event time is not known exactly.
    Possible,
    /// The record's window has closed.
    Certain,
}

/// The source of the time that a record has when it reaches a stage.
#[derive(Clone)]
enum RecordTime {
    Timestamp,
    Field(TimeField),
    /// A plugin sets it.
    Unknown,
}

/// A stage with event time.
struct Deadline {
    /// PIPELINE/STAGE.
    stage: String,
    time: RecordTime,
    event_time_ms: i64,
    /// False if `event_time_ms` is only an upper bound.
    is_exact: bool,
    grace_ms: i64,
    /// The length of tumbling windows that begin at its multiples.
    window_ms: Option<i64>,
}

/// The first stage with event time on each way from a topic.
pub struct Deadlines(Vec<Deadline>);

impl Deadlines {
    /// `statuses` has the event times of the stages that run. For other stages, their committed offsets give a bound.
    pub async fn find(
        cluster: &Arc<Cluster>,
        specs: &[PipelineSpec],
        statuses: &[Stage],
        topic: &str,
    ) -> Self {
        let mut deadlines = Vec::new();
        let mut seen = BTreeSet::new();
        let mut topics = vec![(topic.to_owned(), RecordTime::Timestamp)];
        while let Some((topic, time)) = topics.pop() {
            if !seen.insert(topic.clone()) {
                continue;
            }
            for (spec, stage) in readers(specs, &topic) {
                if stage.position == Position::View {
                    topics.push((stage.name.clone(), time.clone()));
                    continue;
                }
                let notes = notes(cluster, &stage.group, &topic).await.unwrap_or_default();
                let time = match &stage.time.field {
                    Some(field) => RecordTime::Field(field.clone()),
                    None if notes.iter().any(TimeNote::has_set_timestamps) => RecordTime::Unknown,
                    None => time.clone(),
                };
                match Deadline::of(spec, stage, statuses, &notes, &time) {
                    Some(deadline) => deadlines.push(deadline),
                    None => topics.extend(stage.to.iter().map(|(to, _)| (to.clone(), time.clone()))),
                }
            }
        }
        Self(deadlines)
    }

    /// Returns a stage in which a record will be late, or else one in which it may be.
    pub fn judge(&self, timestamp: i64, value: Option<&[u8]>) -> Option<(Lateness, &str)> {
        self.0.iter().filter_map(|of| Some((of.judge(timestamp, value)?, of.stage.as_str()))).max()
    }
}

impl Deadline {
    fn of(
        spec: &PipelineSpec,
        stage: &StageDefinition,
        statuses: &[Stage],
        notes: &[TimeNote],
        time: &RecordTime,
    ) -> Option<Self> {
        let plugins = || stage.descriptions();
        let status = statuses.iter().find(|of| of.pipeline == spec.name && of.stage == stage.name);
        let reported = status.and_then(|status| status.event_time_ms);
        let before_timers =
            notes.iter().filter_map(|note| note.timer).min().map(|timer| timer.saturating_sub(1));
        // A stage that has had records, and has no timer left, has closed all their windows.
        let has_closed_all = plugins()
            .any(|of| matches!(of.grows_with, Some(Growth::Windows | Growth::RecentRecords)))
            && notes.iter().any(|note| note.latest.is_some());
        Some(Self {
            stage: format!("{}/{}", spec.name, stage.name),
            time: time.clone(),
            event_time_ms: reported.or(before_timers).or(has_closed_all.then_some(i64::MAX))?,
            is_exact: reported.is_some(),
            // The delay of a join can be longer than its grace. An interval join of SQL states no wait.
            grace_ms: plugins()
                .filter(|of| !of.joins && of.wait_ms != Some(0))
                .filter_map(|of| of.delay_ms.try_into().ok())
                .max()
                .unwrap_or(0),
            window_ms: plugins().find_map(|of| of.window_ms?.try_into().ok()).filter(|size| *size > 0),
        })
    }

    fn judge(&self, timestamp: i64, value: Option<&[u8]>) -> Option<Lateness> {
        let time = match &self.time {
            RecordTime::Timestamp => Some(timestamp),
            RecordTime::Field(field) => field.read(value).ok(),
            RecordTime::Unknown => None,
        };
        let Some(time) = time else { return Some(Lateness::Possible) };
        let window = self.window_ms.unwrap_or(1);
        let closes = time.saturating_add(window - time.rem_euclid(window)).saturating_add(self.grace_ms);
        let is_certain = self.is_exact && self.window_ms.is_some();
        (closes <= self.event_time_ms).then_some(if is_certain {
            Lateness::Certain
        } else {
            Lateness::Possible
        })
    }
}

/// Returns the stages and views that read a topic.
fn readers<'a>(specs: &'a [PipelineSpec], topic: &str) -> Vec<(&'a PipelineSpec, &'a StageDefinition)> {
    let parts = specs.iter().flat_map(|spec| spec.stages.iter().map(move |stage| (spec, stage)));
    parts
        .filter(|(_, part)| part.runner.is_none() && part.position != Position::Ingest)
        .filter(|(_, part)| part.from.iter().any(|(from, _)| from == topic))
        .collect()
}

async fn notes(cluster: &Arc<Cluster>, group: &str, topic: &str) -> Option<Vec<TimeNote>> {
    let topic = TopicClient::open(Arc::clone(cluster), topic).await.ok()??;
    let partitions: Vec<_> = (0..topic.partitions()).map(|index| topic.partition(index)).collect();
    let offsets = group_client(cluster, group).last_committed(&partitions).await.ok()?;
    Some(offsets.values().filter_map(|(_, metadata)| TimeNote::of_metadata(metadata)).collect())
}
