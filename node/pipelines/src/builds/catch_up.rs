//! Runs the stages of a build in rounds, until a round is short. Then stops the old stages, and runs a last one.
//!
//! A round notes the event time of the old stages, and then the offsets to reach. It waits for each new stage in turn:
//! until it has read that far, and has fired its timers up to that time. So the build has all results of exactly these
//! records, and no total goes back at the switch.
//!
//! If the build has events, these offsets are those of the old stages, which first finish all that they have taken. The
//! events that the build drops are then exactly those for input that the old version has answered.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use millstream_api::builds::BuildPhase;
use millstream_api::stage::StageState;
use millstream_runtime::pipeline::Pipeline;
use millstream_runtime::runtime::Runtime;
use millstream_runtime::stage::TopicPartition;
use millstream_runtime::time::TimeNote;
use tokio::time::{Instant, sleep, timeout};

use super::comparison::Comparison;
use super::driver::Driver;
use super::port::Controls;
use crate::error::TransferError;
use crate::offsets::partitions_of;
use crate::stage_topics::key_moves::with_partitioners;
use crate::stored::pauses_of;
use crate::stored::rebuilds::{Layout, NewStage, OldStage, Rebuild};

/// After a round of this length the switch begins, and after a longer one that is hardly shorter than the one before.
const SHORT_ROUND: Duration = Duration::from_secs(1);
const LONG_ROUND: Duration = Duration::from_secs(20);
/// The longest time for which the old stages wait for the last round. It doubles after each attempt.
const FIRST_PATIENCE: Duration = Duration::from_secs(15);
const PATIENCE_MAX: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval at which the progress is stored, and at which a held build compares again.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// By stage, the offsets to reach in the inputs that the build does not write.
type Limits = Vec<HashMap<TopicPartition, i64>>;

pub(super) struct CatchUp<'a> {
    pub(super) driver: &'a Driver,
    pub(super) build: &'a Rebuild,
    pub(super) layout: &'a Layout,
    pub(super) runtime: &'a Runtime,
    pub(super) controls: &'a Controls,
    pub(super) comparison: &'a mut Comparison,
    reported: Instant,
    /// The old stages that are stopped for the switch.
    stopped: BTreeSet<String>,
}

impl<'a> CatchUp<'a> {
    pub(super) fn new(
        driver: &'a Driver,
        build: &'a Rebuild,
        runtime: &'a Runtime,
        controls: &'a Controls,
        comparison: &'a mut Comparison,
    ) -> Self {
        let (layout, reported) = (&build.layout, Instant::now());
        Self { driver, build, layout, runtime, controls, comparison, reported, stopped: BTreeSet::new() }
    }

    /// Returns in the phase `switching`. Both versions are stopped then, and the comparison has all their records.
    pub(super) async fn run(mut self, pipeline: &Pipeline) -> Result<(), TransferError> {
        self.note_starts().await?;
        self.runtime.apply(&self.hidden_pipeline(pipeline)).await;
        self.round().await?;
        let (mut before, mut patience) = (Duration::MAX, FIRST_PATIENCE);
        loop {
            self.comparison.tables.follow_all().await?;
            self.comparison.tables.begin_round().await?;
            let began = Instant::now();
            self.round().await?;
            let took = began.elapsed();
            tracing::debug!(pipeline = self.driver.pipeline, ?took, "a build has finished a round");
            let is_near =
                took <= SHORT_ROUND || (took <= LONG_ROUND && took >= before.mul_f32(0.75).min(LONG_ROUND));
            before = took;
            if self.driver.document().is_some_and(|(build, _)| build.is_held) {
                self.show_difference().await?;
            } else if is_near {
                self.comparison.tables.follow_all().await?;
                if timeout(patience, self.last_round()).await.unwrap_or(Ok(false))? {
                    return self.begin_switch().await;
                }
                self.resume_both(patience).await?;
                patience = PATIENCE_MAX.min(patience * 2);
            }
        }
    }

    /// Tells the ports which records the build reads again, so that they can skip replayed copies of these.
    async fn note_starts(&self) -> Result<(), TransferError> {
        let checkpoint = self.driver.checkpoint(self.build)?;
        for stage in self.layout.stages.iter().filter(|stage| !stage.reads_rows) {
            let inputs = stage.from.iter().filter(|topic| !self.layout.topics.contains_key(*topic));
            let partitions = partitions_of(&self.driver.node.snapshot(), inputs);
            let saved = checkpoint.as_ref().and_then(|of| of.offsets.get(&stage.stored.to_string()));
            for (of, log_start) in partitions.iter().zip(self.driver.reader.starts(&partitions).await?) {
                let mut saved = saved.into_iter().flatten();
                let saved = saved.find(|saved| *saved.topic == *of.topic && saved.partition == of.partition);
                // Only a forced build may skip expired records.
                let first = if self.build.is_forced { log_start } else { 0 };
                self.controls.set_start(&stage.name, of.clone(), saved.map_or(first, |saved| saved.offset));
            }
        }
        Ok(())
    }

    fn hidden_pipeline(&self, pipeline: &Pipeline) -> Pipeline {
        let mut hidden = with_partitioners(&self.driver.node.snapshot(), pipeline);
        hidden.inlines.clear();
        hidden.stages.retain_mut(|spec| {
            let Some(stage) = self.layout.stages.iter().find(|stage| stage.name == spec.name) else {
                return false;
            };
            spec.stored_as = Some(stage.hidden.clone());
            spec.group.clone_from(&stage.hidden_group);
            spec.standby = 0;
            spec.keys.is_in_build = true;
            spec.keys.commit_interval = Duration::ZERO;
            // A crash must end the build. An earlier version would compute the results that are to be replaced.
            spec.plugins.iter_mut().for_each(|plugin| plugin.previous = None);
            // With `skip` or `dead_letter`, a new version that always crashes would delete all results.
            spec.keys.stops_at_crash = self.build.next.is_some() && !self.build.is_forced;
            true
        });
        hidden
    }

    async fn round(&mut self) -> Result<Limits, TransferError> {
        let times = self.event_times().await?;
        let limits = self.limits().await?;
        for (stage, limits) in self.layout.stages.iter().zip(&limits) {
            self.controls.set_limits(&stage.name, limits.clone());
        }
        for ((stage, own), time) in self.layout.stages.iter().zip(&limits).zip(times) {
            while self.offsets_left(stage, own).await? > 0 {
                self.wait(&limits).await?;
            }
            while self.has_due_timers(stage, time).await? {
                self.wait(&limits).await?;
            }
        }
        Ok(limits)
    }

    /// Returns the event time for each new stage, and true if an old stage has stored it for that stage.
    async fn event_times(&mut self) -> Result<Vec<Option<(i64, bool)>>, TransferError> {
        let mut old = Vec::new();
        for stage in &self.layout.old_stages {
            old.push(self.old_time(stage).await?);
        }
        let stages = &self.layout.stages;
        let mut times = vec![None; stages.len()];
        for (at, stage) in stages.iter().enumerate().rev() {
            let same = stage.replaces.iter().find(|of| self.layout.old_stages[**of].stored == stage.stored);
            let own = same.and_then(|of| old[*of]);
            let of_part = stage.replaces.iter().filter_map(|of| old[*of]).min();
            // A stage is never behind those that read its outputs.
            let readers =
                (at..stages.len()).filter(|of| stages[*of].from.iter().any(|topic| stage.to.contains(topic)));
            let behind = readers.filter_map(|of| times[of]).map(|(time, _)| time).max();
            times[at] = own.or(of_part).max(behind).map(|time| (time, own.is_some()));
        }
        Ok(times)
    }

    async fn old_time(&mut self, stage: &OldStage) -> Result<Option<i64>, TransferError> {
        Ok(self.comparison.follow(&stage.stored.changelog()).await?.and_then(|log| log.event_time))
    }

    async fn limits(&self) -> Result<Limits, TransferError> {
        let (snapshot, reader) = (self.driver.node.snapshot(), &self.driver.reader);
        let pauses = pauses_of(&snapshot, &self.driver.pipeline).0.unwrap_or_default();
        // The input of a paused stage must stay unread.
        let follows_old =
            self.layout.has_events() || self.layout.old_stages.iter().any(|of| pauses.is_paused(&of.name));
        let mut all = Limits::new();
        for stage in &self.layout.stages {
            let mut limits = HashMap::new();
            for topic in stage.from.iter().filter(|topic| !self.layout.topics.contains_key(*topic)) {
                let partitions = partitions_of(&snapshot, [topic]);
                let old = stage.replaces.iter().map(|at| &self.layout.old_stages[*at]);
                let old = old.filter(|old| follows_old && old.from.contains(topic));
                match old.max_by_key(|old| old.stored == stage.stored) {
                    None => {
                        limits.extend(partitions.iter().cloned().zip(reader.stable_ends(&partitions).await?))
                    }
                    Some(old) => {
                        let read = reader.decided_commits(&old.group, &partitions).await?;
                        limits.extend(read.into_iter().map(|(of, (offset, _))| (of, offset)));
                    }
                }
            }
            all.push(limits);
        }
        Ok(all)
    }

    fn hidden_inputs(&self, stage: &NewStage) -> Vec<TopicPartition> {
        partitions_of(&self.driver.node.snapshot(), stage.from.iter().map(|topic| self.layout.hidden(topic)))
    }

    async fn offsets_left(
        &self,
        stage: &NewStage,
        limits: &HashMap<TopicPartition, i64>,
    ) -> Result<i64, TransferError> {
        let written = stage.from.iter().filter(|topic| self.layout.topics.contains_key(*topic));
        let written =
            partitions_of(&self.driver.node.snapshot(), written.map(|topic| self.layout.hidden(topic)));
        let ends = self.driver.reader.ends(&written).await?;
        let goals =
            written.into_iter().zip(ends).chain(limits.iter().map(|(of, limit)| (of.clone(), *limit)));
        self.lag(&stage.hidden_group, goals.collect()).await
    }

    /// Returns the number of offsets that a group still has to commit before these.
    async fn lag(&self, group: &str, goals: Vec<(TopicPartition, i64)>) -> Result<i64, TransferError> {
        let (partitions, goals): (Vec<_>, Vec<_>) = goals.into_iter().unzip();
        let read = self.driver.reader.last_commits(group, &partitions).await?;
        let starts = self.driver.reader.starts(&partitions).await?;
        let left = |at: usize| goals[at] - read.get(&partitions[at]).map_or(0, |of| of.0).max(starts[at]);
        Ok((0..partitions.len()).map(|at| left(at).max(0)).sum())
    }

    /// Returns the time of the first timer of event time that a stage has noted.
    async fn first_timer(
        &self,
        group: &str,
        inputs: &[TopicPartition],
    ) -> Result<Option<i64>, TransferError> {
        let commits = self.driver.reader.last_commits(group, inputs).await?;
        Ok(commits.values().filter_map(|(_, metadata)| TimeNote::of_metadata(metadata)?.timer).min())
    }

    /// Gives a stage its event time. Returns true while it has timers to fire.
    async fn has_due_timers(
        &mut self,
        stage: &NewStage,
        time: Option<(i64, bool)>,
    ) -> Result<bool, TransferError> {
        if let Some((time, is_own)) = time {
            let first = self.first_timer(&stage.hidden_group, &self.hidden_inputs(stage)).await?;
            // A stage that has no use for event time must not begin to store it.
            if is_own || first.is_some() {
                self.controls.give_time(&stage.name, time);
            }
            if first.is_some_and(|first| first <= time) {
                return Ok(true);
            }
        }
        // A query continues long work with timers of the node's clock.
        Ok(self.comparison.follow(&stage.hidden.changelog()).await?.is_some_and(|log| log.has_due_timers()))
    }

    /// Waits a moment. Fails if a stage of the build has failed.
    async fn wait(&mut self, limits: &Limits) -> Result<(), TransferError> {
        let mut remark = None;
        for status in self.runtime.status() {
            let reason = status.reason.unwrap_or_default();
            match status.state {
                StageState::Failed => {
                    let remedy = if self.build.is_of_file {
                        "; to leave the old records alone, apply with --swap"
                    } else {
                        ""
                    };
                    let crashes = match self.build.next.is_some() && !self.build.is_forced {
                        true => "; with --force, `on_error` also applies to crashes",
                        false => "",
                    };
                    return Err(TransferError::Failed(format!(
                        "its stage {:?} has failed: {reason}{remedy}{crashes}",
                        status.stage
                    )));
                }
                StageState::Waiting => remark = Some(format!("its stage {:?} waits: {reason}", status.stage)),
                _ => {}
            }
        }
        if self.reported.elapsed() >= REPORT_INTERVAL && self.stopped.is_empty() {
            // The first scan is faster if it gets one partition after the other, and not a slice of each.
            if self.comparison.tables.has_scanned() {
                self.comparison.tables.follow_all().await?;
            }
            let mut left = 0;
            for (stage, limits) in self.layout.stages.iter().zip(limits) {
                left += self.offsets_left(stage, limits).await?;
            }
            self.driver
                .update(|build| (build.status.offsets_left, build.status.remark) = (left, remark.clone()))
                .await?;
            self.reported = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    async fn show_difference(&mut self) -> Result<(), TransferError> {
        self.comparison.follow_settled().await?;
        let report = self.comparison.report(true).await?;
        // The counts of its stages don't outlast a restart, so this can't wait for the switch.
        self.require_few_rejections(&report)?;
        let tables = report.tables;
        self.driver
            .update(|build| {
                if build.is_held {
                    let status = &mut build.status;
                    (status.phase, status.offsets_left, status.remark) = (BuildPhase::Held, 0, None);
                    status.tables.clone_from(&tables);
                }
            })
            .await?;
        let is_promoted = |build: Option<&Rebuild>| build.is_none_or(|build| !build.is_held);
        let _ =
            timeout(REPORT_INTERVAL, self.driver.pipelines.until_build(&self.driver.pipeline, is_promoted))
                .await;
        Ok(())
    }

    /// Stops the old stages, lets the new ones reach them, and stops these too. Returns false if either has stopped with
    /// unfinished work.
    async fn last_round(&mut self) -> Result<bool, TransferError> {
        let old = &self.layout.old_stages;
        while self.stopped.len() < old.len() {
            let mut stopping = self.stopped.clone();
            for stage in old {
                if self.is_finished(stage).await? {
                    stopping.insert(stage.name.clone());
                }
            }
            if stopping == self.stopped {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            self.stopped.clone_from(&stopping);
            if stopping.len() == old.len() {
                // The new version may have other names.
                stopping.extend(self.build.status.stages.iter().cloned());
            }
            self.driver.pipelines.pauser.stop_for_switch(&self.driver.pipeline, stopping).await?;
        }
        let limits = self.round().await?;
        self.controls.set_frozen(true).await;
        for (stage, limits) in self.layout.stages.iter().zip(&limits) {
            self.driver.reader.decided_commits(&stage.hidden_group, &self.hidden_inputs(stage)).await?;
            if self.offsets_left(stage, limits).await? > 0 {
                return Ok(false);
            }
        }
        for stage in old {
            if !self.is_finished(stage).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// True if an old stage owes no event for the records that the stages before it have taken.
    async fn is_finished(&mut self, stage: &OldStage) -> Result<bool, TransferError> {
        if !self.layout.has_events() {
            return Ok(true);
        }
        let snapshot = self.driver.node.snapshot();
        let writers =
            self.layout.old_stages.iter().filter(|of| of.to.iter().any(|topic| stage.from.contains(topic)));
        if writers.clone().any(|writer| !self.stopped.contains(&writer.name)) {
            return Ok(false);
        }
        let written = partitions_of(
            &snapshot,
            stage.from.iter().filter(|topic| writers.clone().any(|of| of.to.contains(topic))),
        );
        let ends = self.driver.reader.settled_ends(&written).await?;
        if self.lag(&stage.group, written.into_iter().zip(ends).collect()).await? > 0 {
            return Ok(false);
        }
        let time = self.old_time(stage).await?;
        let first = self.first_timer(&stage.group, &partitions_of(&snapshot, &stage.from)).await?;
        Ok(first.zip(time).is_none_or(|(first, time)| first > time))
    }

    async fn resume_both(&mut self, patience: Duration) -> Result<(), TransferError> {
        let waiting = self.layout.old_stages.iter().find(|stage| !self.stopped.contains(&stage.name));
        let remark = match waiting {
            Some(old) => format!(
                "the running stage {:?} has not written all events that it owes: trying again",
                old.name
            ),
            None => {
                format!("it has not come to rest at the running version within {patience:?}: trying again")
            }
        };
        self.stopped.clear();
        self.driver.pipelines.pauser.stop_for_switch(&self.driver.pipeline, BTreeSet::new()).await?;
        self.controls.set_frozen(false).await;
        self.driver.update(|build| build.status.remark = Some(remark.clone())).await
    }
}
