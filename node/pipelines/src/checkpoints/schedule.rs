//! Takes the checkpoints that are due, and deletes those that are too old, too many or too large. The live node with the
//! lowest id does that for all pipelines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millstream_runtime::pipeline::{self, PipelineSpec};
use tokio::time::sleep;

use super::{Checkpoints, is_large, require_level};
use crate::error::TransferError;
use crate::stored::checkpoints::{CHECKPOINT, Checkpoint, pipeline_of};
use crate::stored::document::PIPELINE;
use crate::stored::rebuilds::Rebuild;
use crate::stored::works::work_of_all;
use crate::stored::{applied_spec, find_spec, is_restoring, pauses_of, read_document};

const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The longest wait for the first checkpoint of a version, and for the next attempt after a failure.
const LOOK_INTERVAL_MAX: Duration = Duration::from_secs(10 * 60);
/// Each has a topic.
const COUNT_MAX: usize = 12;

impl Checkpoints {
    /// Runs until it is dropped.
    pub(crate) async fn follow_schedule(self: Arc<Self>) {
        // By pipeline, the version of its document, and the time at which this node next looks whether one is due.
        let mut looks: BTreeMap<String, (u64, i64)> = BTreeMap::new();
        loop {
            let specs = self.node.flows.pipelines(&self.node.snapshot());
            sleep(specs.iter().map(|spec| spec.checkpoints.every).fold(INTERVAL_MAX, Duration::min)).await;
            if require_level(&self.node).is_err() || is_restoring(&self.node.snapshot()) {
                continue;
            }
            let is_responsible = self.node.peers.live_members().first() == Some(&self.node.peers.own_id());
            // A file may have been applied during the wait.
            let snapshot = self.node.snapshot();
            let specs = self.node.flows.pipelines(&snapshot);
            let names: BTreeSet<&str> = snapshot.documents(CHECKPOINT).map(|of| pipeline_of(of.0)).collect();
            for pipeline in names {
                if let Err(error) = self.tidy(pipeline, is_responsible).await {
                    tracing::warn!(pipeline, %error, "can't delete old checkpoints: trying again");
                }
            }
            looks.retain(|name, _| specs.iter().any(|spec| spec.name == *name));
            for spec in specs.iter().filter(|spec| is_responsible && spec.checkpoints.is_on) {
                let version = snapshot.version(PIPELINE, &spec.name);
                let later_ms =
                    self.node.clock.wall_ms() + millis(spec.checkpoints.every.min(LOOK_INTERVAL_MAX));
                let (known, look_ms) = looks.entry(spec.name.clone()).or_insert((version, later_ms));
                if std::mem::replace(known, version) != version {
                    let is_large = Checkpoint::all_of(&snapshot, &spec.name).last().is_some_and(is_large);
                    *look_ms = if is_large { 0 } else { later_ms.min(*look_ms) };
                }
                if *look_ms <= self.node.clock.wall_ms() {
                    *look_ms = self.take_if_due(spec).await.unwrap_or(later_ms);
                }
            }
        }
    }

    /// Returns the time of the next checkpoint if this call takes none. One is also due after a change, so that the next change
    /// need not wait for its own.
    async fn take_if_due(&self, spec: &PipelineSpec) -> Option<i64> {
        let (pipeline, snapshot) = (&spec.name, self.node.snapshot());
        // It would fail during a switch.
        if pauses_of(&snapshot, pipeline).0.is_ok_and(|pauses| !pauses.switching.is_empty()) {
            return Some(0);
        }
        let work = work_of_all(&read_document(&snapshot, pipeline).ok()?.0, spec);
        let last = Checkpoint::all_of(&snapshot, pipeline)
            .pop()
            .filter(|of| of.work == work && of.replaced.is_empty());
        let due_ms = last.map(|last| last.time_ms.saturating_add(millis(spec.checkpoints.every)));
        if due_ms > Some(self.node.clock.wall_ms()) {
            return due_ms;
        }
        if self.has_state(spec).await
            && let Err(error) = self.take(pipeline, "schedule").await
        {
            tracing::warn!(pipeline, %error, "can't take a checkpoint: trying again later");
            // A state that is too large, or a missing right, does not pass soon.
            let is_final = matches!(error, TransferError::Failed(_));
            return is_final
                .then(|| self.node.clock.wall_ms().saturating_add(millis(spec.checkpoints.every)));
        }
        None
    }

    async fn tidy(&self, pipeline: &str, is_responsible: bool) -> Result<(), TransferError> {
        let lock = self.lock_of(pipeline);
        let Ok(_taking) = lock.try_lock() else { return Ok(()) };
        let (snapshot, live) = (self.node.snapshot(), self.node.peers.live_members());
        for checkpoint in Checkpoint::with_unfinished(&snapshot, pipeline) {
            let is_abandoned =
                |node| node == self.node.peers.own_id() || (is_responsible && !live.contains(&node));
            if checkpoint.writer.is_some_and(is_abandoned) {
                self.remove(&checkpoint).await?;
            }
        }
        match snapshot.document(PIPELINE, pipeline) {
            _ if !is_responsible => Ok(()),
            None => self.remove_all(pipeline).await,
            Some(_) if find_spec(&snapshot, pipeline).is_none() => Ok(()),
            Some(_) => self.remove_surplus(pipeline).await,
        }
    }

    pub(super) async fn remove_surplus(&self, pipeline: &str) -> Result<(), TransferError> {
        let snapshot = self.node.snapshot();
        let settings = applied_spec(&snapshot, pipeline)?.checkpoints;
        let in_use = Rebuild::running(&snapshot, pipeline).and_then(|build| build.status.checkpoint);
        let mut all = Checkpoint::all_of(&snapshot, pipeline);
        all.retain(|checkpoint| Some(checkpoint.id) != in_use);
        let mut kept: Vec<Kept> = all.iter().map(Kept::of).collect();
        while let Some(at) = surplus(&kept, &settings, self.node.clock.wall_ms()) {
            kept.remove(at);
            self.remove(&all.remove(at)).await?;
        }
        Ok(())
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

#[derive(Debug, Clone, Copy)]
struct Kept {
    time_ms: i64,
    bytes: u64,
    is_scheduled: bool,
}

impl Kept {
    fn of(checkpoint: &Checkpoint) -> Self {
        Self {
            time_ms: checkpoint.time_ms,
            bytes: checkpoint.bytes,
            is_scheduled: checkpoint.reason == "schedule",
        }
    }
}

/// Returns the next checkpoint to delete. `kept` begins with the oldest.
///
/// A rebuild needs one from before a mistake of any age. So the one goes whose gap would be the smallest for its age, and
/// the rest lie further apart the older they are. Those of commands and changes go last.
fn surplus(kept: &[Kept], settings: &pipeline::Checkpoints, now_ms: i64) -> Option<usize> {
    let age_ms = |of: &Kept| i128::from(now_ms.saturating_sub(of.time_ms).max(1));
    if age_ms(kept.first()?) > millis(settings.keep).into() {
        return Some(0);
    }
    if kept.len() <= COUNT_MAX && kept.iter().map(|of| of.bytes).sum::<u64>() <= settings.bytes_max {
        return None;
    }
    let worth = |at: &usize| {
        let gap_ms = age_ms(&kept[at - 1]) - age_ms(&kept[at + 1]);
        (!kept[*at].is_scheduled && is_few_of_them(kept), gap_ms * 1000 / age_ms(&kept[*at]))
    };
    Some((1..kept.len() - 1).min_by_key(worth).unwrap_or(0))
}

/// Many deploys must leave room for the schedule.
fn is_few_of_them(kept: &[Kept]) -> bool {
    kept.iter().filter(|of| !of.is_scheduled).count() <= COUNT_MAX / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// Takes a checkpoint in each of so many hours. Returns the ages of those that are left, in hours.
    fn ages_after(hours: i64, bytes: u64, deploy_hour: i64) -> Vec<i64> {
        let mut kept = Vec::new();
        for hour in 0..=hours {
            kept.push(Kept { time_ms: hour * HOUR_MS, bytes, is_scheduled: hour != deploy_hour });
            while let Some(at) = surplus(&kept, &pipeline::Checkpoints::default(), hour * HOUR_MS) {
                kept.remove(at);
            }
        }
        kept.iter().map(|of| hours - of.time_ms / HOUR_MS).collect()
    }

    #[test]
    fn old_checkpoints_lie_further_apart() {
        for hours in 200..400 {
            let ages = ages_after(hours, 1, hours - 50);
            assert!(ages.len() <= COUNT_MAX && ages.contains(&0) && ages.contains(&50), "{ages:?}");
            assert!((72..=168).contains(&ages[0]), "{ages:?}");
            assert!(ages.windows(2).all(|pair| pair[0] <= 3 * pair[1] + 3), "{ages:?}");
        }
    }

    #[test]
    fn the_budget_keeps_the_newest_one() {
        assert_eq!(ages_after(20, 4 << 30, -1), [20, 0]);
        assert_eq!(ages_after(20, 6 << 30, -1), [0]);
    }
}
