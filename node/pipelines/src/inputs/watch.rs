//! Compares the group of each stage and sink with its inputs every few seconds, whatever the stage does.
//!
//! Each node does that for the lag of its own tasks. The owner of an input's first partition also stores the progress,
//! and looks for unread records that expire soon.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use millstream_api::stage::StageState;
use millstream_base::ids::BrokerId;
use millstream_client::{ClientError, Cluster, TIMESTAMP_LATEST, offsets_at};
use millstream_runtime::pipeline::StageDefinition;
use millstream_runtime::runtime::Runtime;
use millstream_runtime::stage::{GroupPosition, StageStatus, TopicPartition, consumer_lag, on_beat};
use tokio::time::timeout;

use super::progress::{Bounds, Halted, Keeper, Mark, Progress};
use super::report::Risk;
use super::{Input, InputError, Inputs, Key, read_bounds, source_of, stored};
use crate::backend::{DocumentError, Snapshot};
use crate::offsets::partitions_of;
use crate::stored::history::written_topics;

const INTERVAL: Duration = Duration::from_secs(5);
/// A broker or a bucket that hangs must not keep the other inputs from being watched.
const READ_TIME_MAX: Duration = Duration::from_secs(5);
const STAGES_AT_A_TIME: usize = 16;

/// The last look at an input.
#[derive(Clone, Default)]
struct Look {
    /// The start of the stage's state at that time.
    since_ms: i64,
    bounds: BTreeMap<TopicPartition, Bounds>,
    risk: Option<Risk>,
}

impl Look {
    /// Returns the partitions in which records wait. A stage that runs is given one interval for new records.
    fn behind(&self, last: &Self, halted: Halted) -> Vec<(&TopicPartition, &Bounds)> {
        let is_behind = |(of, bounds): &(&TopicPartition, &Bounds)| {
            let old_end = last.bounds.get(*of).map_or(0, |last| last.end);
            bounds.lag() > 0 && (halted == Halted::Everywhere || bounds.end - bounds.lag() < old_end)
        };
        self.bounds.iter().filter(is_behind).collect()
    }
}

struct Watcher {
    inputs: Arc<Inputs>,
    runtime: Arc<Runtime>,
    own_id: BrokerId,
    cluster: Arc<Cluster>,
    /// A search by time may wait for a bucket, and a connection answers in order.
    searching: Arc<Cluster>,
    looks: BTreeMap<Key, Look>,
}

/// Runs until it is dropped.
pub(crate) async fn run(inputs: Arc<Inputs>, runtime: Arc<Runtime>, own_id: BrokerId) {
    let (cluster, searching) = (inputs.cluster(), inputs.cluster());
    let mut watcher = Watcher { inputs, runtime, own_id, cluster, searching, looks: BTreeMap::new() };
    loop {
        tokio::time::sleep(on_beat(INTERVAL)).await;
        watcher.looks = watcher.look_at_all().await;
        let risks = watcher.looks.iter().filter_map(|(key, look)| Some((key.clone(), look.risk?)));
        *watcher.inputs.risks.lock() = risks.collect();
        if let Err(error) = watcher.inputs.release_unused().await {
            tracing::debug!(%error, "can't release the inputs of removed stages now");
        }
    }
}

impl Watcher {
    async fn look_at_all(&self) -> BTreeMap<Key, Look> {
        let specs = self.inputs.flows.pipelines(&self.inputs.documents.snapshot());
        let statuses = self.runtime.status();
        let mut looking = Vec::new();
        for spec in specs.iter() {
            for stage in spec.stages.iter().filter(|stage| !stage.group.is_empty()) {
                let status = statuses.iter().find(|of| of.pipeline == spec.name && of.stage == stage.name);
                // The work of a sink that has finished is done.
                if status.is_none_or(|status| status.state != StageState::Finished) {
                    looking.push(self.look_at_stage(&spec.name, stage, status));
                }
            }
        }
        let looks = futures_util::stream::iter(looking).buffer_unordered(STAGES_AT_A_TIME);
        looks.concat().await.into_iter().collect()
    }

    /// `status` is none if the pipeline can't start on this node.
    async fn look_at_stage(
        &self,
        pipeline: &str,
        stage: &StageDefinition,
        status: Option<&StageStatus>,
    ) -> Vec<(Key, Look)> {
        let snapshot = self.inputs.documents.snapshot();
        let mut looks = Vec::new();
        let mut positions = BTreeMap::new();
        for input in self.inputs.inputs_of(&snapshot, stage) {
            let look = self.look_at(&snapshot, &input, status).await;
            for (of, bounds) in &look.bounds {
                let next_offset = bounds.committed.unwrap_or(0).max(bounds.start);
                let is_owned = snapshot.owner(&of.topic, of.partition) == Some(self.own_id);
                positions.insert(of.clone(), GroupPosition { next_offset, end: bounds.end, is_owned });
            }
            looks.push((input.key, look));
        }
        self.runtime.set_group_positions(pipeline, &stage.name, positions);
        looks
    }

    /// Partitions that can't be read keep their last numbers, because a lower lag could end an alert.
    async fn look_at(&self, snapshot: &Snapshot, input: &Input, status: Option<&StageStatus>) -> Look {
        let since_ms = status.map_or(0, |status| status.since_ms);
        let last = self.looks.get(&input.key).cloned().unwrap_or_default();
        let now_ms = self.inputs.clock.wall_ms();
        let all = input.partitions(snapshot);
        let mut led = all.clone();
        led.retain(|of| snapshot.owner(&of.topic, of.partition).is_some());
        let halted = match status.map(|status| &status.state) {
            Some(StageState::Paused | StageState::Failed) => Halted::Everywhere,
            Some(StageState::Running) => Halted::Nowhere,
            _ => Halted::WithoutCommit,
        };
        // Only a reset moves offsets back, and the stage is paused for that.
        let has_run = halted == Halted::Nowhere && since_ms == last.since_ms;
        let read = timeout(READ_TIME_MAX, self.read(input, &led, has_run.then_some(&last))).await;
        let Ok(Ok(bounds)) = read else {
            tracing::debug!(group = input.key.0, topic = input.key.1, "the lag can't be read now");
            return last;
        };
        let mut look = Look { since_ms, bounds: last.bounds.clone(), risk: None };
        look.bounds.retain(|of, _| all.contains(of));
        look.bounds.extend(led.iter().cloned().zip(bounds.iter().copied()));
        if led.len() == all.len() && snapshot.owner(&input.key.1, 0) == Some(self.own_id) {
            let before = stored::find(snapshot, &input.key);
            let mut behind = Vec::new();
            if !self.inputs.topics.announces_deletions() {
                behind.extend(
                    look.behind(&last, halted).iter().map(|(of, _)| of.partition.unsigned_abs() as usize),
                );
            }
            let observed = self.inputs.observe(input, before, now_ms, &bounds, halted, &behind);
            if let Ok(Err(error)) = timeout(READ_TIME_MAX, observed).await {
                tracing::debug!(group = input.key.0, topic = input.key.1, %error, "can't store the progress now");
            }
            let risk = timeout(READ_TIME_MAX, self.find_risk(input, &look, &last, halted)).await;
            look.risk = risk.ok().and_then(Result::ok).unwrap_or(last.risk);
        }
        look
    }

    /// An input without news costs one request, if the stage has run since the `last` look.
    async fn read(
        &self,
        input: &Input,
        partitions: &[TopicPartition],
        last: Option<&Look>,
    ) -> Result<Vec<Bounds>, ClientError> {
        let read_to_end = |of| last?.bounds.get(of).copied().filter(|bounds| bounds.lag() == 0);
        if let Some(known) = partitions.iter().map(read_to_end).collect::<Option<Vec<_>>>() {
            let ends = offsets_at(&self.cluster, partitions, TIMESTAMP_LATEST).await?;
            if partitions.iter().zip(&known).all(|(of, bounds)| ends[of] == bounds.end) {
                return Ok(known);
            }
        }
        read_bounds(&self.cluster, &input.key.0, partitions).await
    }

    /// Finds the unread records that have used up half of their time, or of the room in their partition.
    async fn find_risk(
        &self,
        input: &Input,
        look: &Look,
        last: &Look,
        halted: Halted,
    ) -> Result<Option<Risk>, ClientError> {
        let behind = look.behind(last, halted);
        if behind.is_empty() {
            return Ok(None);
        }
        let (snapshot, now_ms) = (self.inputs.documents.snapshot(), self.inputs.clock.wall_ms());
        let progress = Progress::of(input, stored::find(&snapshot, &input.key));
        let risk = |setting, records: i64| (records > 0).then_some(Risk { records, setting });
        let lag_where = |is_at_risk: &dyn Fn(usize, &Bounds) -> bool| {
            let found =
                behind.iter().filter(|(of, bounds)| is_at_risk(of.partition.unsigned_abs() as usize, bounds));
            found.map(|(_, bounds)| bounds.lag()).sum()
        };
        let may_lose_tombstones = |at: usize, bounds: &Bounds| {
            let expiry = progress.tombstones_expire_ms(at, bounds.end - bounds.lag());
            let half_ms = progress.tombstones_kept_ms.unwrap_or(0) / 2;
            bounds.has_read() && expiry.is_some_and(|at_ms| at_ms.saturating_sub(half_ms) <= now_ms)
        };
        // No request tells how near a partition is to its size limit.
        let may_overflow = |_, bounds: &Bounds| {
            let is_mostly_unread = bounds.lag() > (bounds.end - bounds.start) / 2;
            input.retention.is_limited_by_size && (halted == Halted::Everywhere || is_mostly_unread)
        };
        let found = risk(None, lag_where(&may_lose_tombstones))
            .or_else(|| risk(Some("retention.bytes"), lag_where(&may_overflow)));
        let Some(retention_ms) = input.retention.records_ms.filter(|_| found.is_none()) else {
            return Ok(found);
        };
        let old_ms = now_ms.saturating_sub(retention_ms / 2);
        // Our brokers keep the results of pipelines for the retention after they were written, whatever their timestamps.
        let is_young = progress.passed.at_ms > old_ms
            && !self.inputs.topics.trims_topics()
            && written_topics(&snapshot).contains(&input.source);
        if is_young || old_ms < 0 {
            return Ok(None);
        }
        let partitions: Vec<_> = behind.iter().map(|(of, _)| (*of).clone()).collect();
        let first_young = offsets_at(&self.searching, &partitions, old_ms).await?;
        let old = |(of, bounds): &(&TopicPartition, &Bounds)| {
            let old_end = Some(first_young[*of]).filter(|offset| *offset >= 0).unwrap_or(bounds.end);
            consumer_lag(bounds.committed.unwrap_or(0), bounds.start, old_end)
        };
        Ok(risk(Some("retention.ms"), behind.iter().map(old).sum()))
    }
}

impl Bounds {
    pub(super) fn lag(&self) -> i64 {
        consumer_lag(self.committed.unwrap_or(0), self.start, self.end)
    }
}

impl Inputs {
    /// Stores the bounds of all partitions, unless the progress has changed since `before`, which was read before them.
    /// A reset may have made them obsolete. The unread offsets of the partitions in `behind` are stored, too.
    pub(super) async fn observe(
        &self,
        input: &Input,
        before: Option<Progress>,
        now_ms: i64,
        bounds: &[Bounds],
        halted: Halted,
        behind: &[usize],
    ) -> Result<(), InputError> {
        let mut progress = Progress::of(input, before.clone());
        progress.observe(now_ms, bounds, input, halted);
        if before.is_none()
            && let Some(young) = self.date_unread(input, now_ms, bounds).await?
        {
            progress.backdate(&young);
        }
        for &partition in behind {
            progress.note_unread(partition, bounds, input);
        }
        let after = Some(progress);
        if after != before && self.is_current(input).await? {
            let observed = |stored| if stored == before { after.clone() } else { stored };
            stored::update(&*self.documents, &input.key, observed).await?;
        }
        Ok(())
    }

    /// Makes a mark from timestamps, for a group that has read rows without marks, as under release 0.4. The records
    /// behind a young one were written after it. Returns none if the group waits for no tombstone.
    async fn date_unread(
        &self,
        input: &Input,
        now_ms: i64,
        bounds: &[Bounds],
    ) -> Result<Option<Mark>, ClientError> {
        /// The ages that are tried, in eighths of `delete.retention.ms`. The rest of it is left to catch up.
        const AGES: [i64; 3] = [1, 4, 7];
        let waits = |bounds: &Bounds| input.needs_deletes && bounds.has_read() && bounds.lag() > 0;
        let Some(kept_ms) = input.retention.tombstones_ms.filter(|_| bounds.iter().any(waits)) else {
            return Ok(None);
        };
        let (cluster, partitions) = (self.cluster(), input.partitions(&self.documents.snapshot()));
        let mut mark = Mark::default();
        for eighths in AGES {
            let at_ms = (now_ms - kept_ms / 8 * eighths).max(0);
            let found = offsets_at(&cluster, &partitions, at_ms).await?;
            let first_young = |(of, bounds): (&TopicPartition, &Bounds)| match found[of] {
                _ if !waits(bounds) => 0,
                ..0 => bounds.end,
                offset => offset,
            };
            mark = Mark { at_ms, offsets: partitions.iter().zip(bounds).map(first_young).collect() };
            if mark.offsets.iter().zip(bounds).all(|(young, bounds)| *young <= bounds.committed.unwrap_or(0))
            {
                break;
            }
        }
        Ok(Some(mark))
    }

    /// Releases the tombstones that no applied stage needs, and deletes the progress that nobody could need again.
    pub(crate) async fn release_unused(&self) -> Result<(), DocumentError> {
        let snapshot = self.documents.snapshot();
        // A restore brings the progress before the pipelines.
        if crate::stored::is_restoring(&snapshot) {
            return Ok(());
        }
        let specs = self.flows.pipelines(&snapshot);
        let stages = || specs.iter().flat_map(|spec| &spec.stages);
        for progress in stored::all(&snapshot) {
            let source = source_of(&snapshot, &progress.topic);
            let is_replaced = source.as_ref().is_some_and(|(_, id)| *id != progress.source_id);
            let is_read = |stage: &StageDefinition| {
                stage.group == progress.group && stage.from.iter().any(|(topic, _)| *topic == progress.topic)
            };
            if stages().any(is_read) {
                continue;
            }
            let mut released = progress.clone();
            released.keepers.retain(|keeper| match keeper {
                Keeper::Topic(id) => snapshot.topics().iter().any(|topic| topic.id == *id),
                Keeper::Outside => true,
            });
            let source = source.filter(|_| !is_replaced);
            released
                .release(source.as_ref().and_then(|(name, _)| self.retention_of(name, true).tombstones_ms));
            let can_continue =
                source.is_some() && (progress.tombstones_kept_ms.is_some() || progress.loss.exists());
            let released = (can_continue || !released.keepers.is_empty()).then_some(released);
            let replace = |stored: Option<Progress>| {
                if stored.as_ref() == Some(&progress) { released.clone() } else { stored }
            };
            stored::update(&*self.documents, &progress.key(), replace).await?;
        }
        Ok(())
    }
}

/// Returns the first of these stages that lags in any partition, or whose lag can't be read, as `PIPELINE/STAGE`.
pub(crate) async fn first_lagging(inputs: &Inputs, runtime: &Runtime, names: &[String]) -> Option<String> {
    let cluster = inputs.cluster();
    for status in runtime.status().iter().filter(|status| !status.group.is_empty()) {
        let name = format!("{}/{}", status.pipeline, status.stage);
        if names.contains(&name) {
            let bounds = read_bounds(
                &cluster,
                &status.group,
                &partitions_of(&inputs.documents.snapshot(), &status.from),
            )
            .await;
            if !bounds.is_ok_and(|bounds| bounds.iter().all(|bounds| bounds.lag() == 0)) {
                return Some(name);
            }
        }
    }
    None
}
