//! A shadow runs a stage's chain twice, with the running and with a new version, and compares the outputs.
//!
//! The stage's own outputs are not used: they depend on the time, on random bytes, and on the memory of instances. The two
//! chains get the same of each, and private overlays on one snapshot of the state. A shadow has no port, so it can't write.

mod compare;
mod feed;
mod pair;
mod recent;
mod twin;

use std::sync::Arc;
use std::time::Duration;

use millstream_api::diff::{DiffSource, StageDiff};
use tokio::time::timeout;

pub use self::compare::add_diff;
use self::feed::Feed;
pub(crate) use self::feed::Feeds;
use self::pair::Pair;
use super::spec::StageSpec;
use super::status::StageShared;
use crate::batch::Position;
use crate::plugin::{PluginError, StartError};
use crate::state::{StateBackend, StateError};

/// The time that a shadow may take in addition to its wait for records.
const WORK_TIME_MAX: Duration = Duration::from_secs(60);

/// See the module's documentation.
pub struct Shadow {
    pub(crate) stage: Arc<StageShared>,
    pub(crate) new: StageSpec,
    pub(crate) backend: StateBackend,
}

/// Selects the records of a shadow.
#[derive(Debug, Clone, Copy)]
pub struct ShadowSample {
    pub source: Option<DiffSource>,
    pub records: usize,
    pub wait: Duration,
    /// True on one node, which takes the recent records unless they need the tables of other nodes.
    pub is_leading: bool,
}

/// The reason why a comparison ends early.
#[derive(Debug, thiserror::Error)]
enum Gap {
    #[error("{0}")]
    Impossible(&'static str),
    #[error("a plugin does not start: {0}")]
    Start(#[from] StartError),
    #[error(transparent)]
    Node(#[from] PluginError),
    #[error("can't read the records or the state: {0}")]
    Read(#[from] StateError),
    #[error("the comparison has reached its limit for {0}")]
    Limit(&'static str),
    #[error(
        "the running version calls {0}, and the stage has not made that call: the request may contain a time or a random id, or the plugin caches answers"
    )]
    Unanswered(String),
    #[error("the comparison has ended at the first batch with new calls, because it sends no request")]
    NewCalls,
    #[error("the comparison has ended at a record that exceeds call_timeout_ms")]
    Timeout,
}

impl Shadow {
    /// Compares the versions. Plugins compute in this future, so it needs a thread of its own.
    pub async fn run(self, sample: ShadowSample) -> StageDiff {
        let running = self.stage.current_spec();
        let needs_live = running.has_state() || makes_calls(&running) || running.position == Position::Ingest;
        let source = sample.source.unwrap_or(if needs_live { DiffSource::Live } else { DiffSource::Recent });
        let mut diff = StageDiff { stage: running.name.clone(), source, ..StageDiff::default() };
        if source == DiffSource::Recent && running.tables.is_empty() && !sample.is_leading {
            return diff;
        }
        let ended = timeout(sample.wait + WORK_TIME_MAX, self.compare(running, sample, &mut diff)).await;
        if let Err(gap) = ended.unwrap_or(Err(Gap::Limit("time"))) {
            diff.gaps.insert(gap.to_string());
        }
        diff
    }

    async fn compare(
        &self,
        running: StageSpec,
        sample: ShadowSample,
        diff: &mut StageDiff,
    ) -> Result<(), Gap> {
        self.check(&running, diff.source).map_err(Gap::Impossible)?;
        let (feed, mut steps) = Feed::new(sample.records);
        let mut pair = Pair::start(self, running.clone(), &feed.replay).await?;
        // A batch may wait longer for its service than the diff waits for records.
        let more_time = if makes_calls(&running) { WORK_TIME_MAX * 9 / 10 } else { Duration::ZERO };
        match diff.source {
            DiffSource::Live => self.stage.open_feed(&feed, sample.wait + more_time),
            DiffSource::Recent => self.read_recent(&feed, sample.records).await?,
        }
        if diff.source == DiffSource::Recent && running.has_state() {
            diff.notes.insert(
                "both versions began with an empty state, because the stage's state includes these records; no record was late"
                    .into(),
            );
        }
        let deadline = tokio::time::Instant::now() + sample.wait;
        // Queued steps are returned after the deadline, too.
        while let Ok(Some(step)) = tokio::time::timeout_at(deadline, steps.recv()).await {
            if tokio::time::Instant::now() > deadline {
                feed.close();
            }
            pair.step(step, diff).await?;
        }
        while diff.records == 0
            && feed.replay.has_answers()
            && let Ok(Some(step)) = tokio::time::timeout_at(deadline + more_time, steps.recv()).await
        {
            pair.step(step, diff).await?;
        }
        feed.close();
        if feed.has_overflowed() {
            diff.notes.insert("fewer records were compared, because their queue or their answers have reached the memory limit".into());
        }
        if !makes_calls(&running) {
            return pair.flush(diff).await;
        }
        if running.plugins.iter().any(|link| link.plugin.has_timers) {
            diff.notes
                .insert("open windows were not compared, because their calls have no answers yet".into());
        }
        Ok(())
    }

    fn check(&self, running: &StageSpec, source: DiffSource) -> Result<(), &'static str> {
        match source {
            _ if running.runner.is_some() => {
                Err("sources and sinks can't be compared, because they act on other systems")
            }
            DiffSource::Recent if running.position == Position::Ingest => {
                Err("the input of an ingest is not stored: compare live records")
            }
            DiffSource::Recent if makes_calls(running) => {
                Err("the answers to earlier calls are not stored: compare live records")
            }
            DiffSource::Live if self.stage.is_over() || self.stage.is_paused() => {
                Err("the stage is paused or has failed: compare recent records")
            }
            DiffSource::Live if running.canary.is_some() && (running.has_state() || makes_calls(running)) => {
                Err("the stage has a canary: promote it or roll it back first")
            }
            _ => Ok(()),
        }
    }
}

fn makes_calls(stage: &StageSpec) -> bool {
    stage.plugins.iter().any(|link| link.plugin.makes_calls() && !link.grants.http.is_empty())
}
