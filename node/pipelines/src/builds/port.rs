//! Connects the stages of a build to its own topics, and lets them read only as far as its driver allows.
//!
//! Plugins see the names of topics, so the stages keep the usual ones, and the port translates them.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_runtime::growth::{CopiedRows, Cuts};
use millstream_runtime::partitioner::Partitioner;
use millstream_runtime::stage::{
    AnyFactory, AnyPort, Commit, CommittedOffset, FetchedPartition, Polled, PortError, PortFactory,
    PortRequest, SeekTo, SkipReporter, Skipped, StagePort, StoredName, TopicInfo, TopicPartition,
};
use millstream_runtime::state::{Changelog, Placement};
use millstream_runtime::time::{Flow, Flows, Readings, TimeNote};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::batches::{batches_before, has_keyless_row, without};
use crate::dead_letters::{CopyKind, copy_since};
use crate::flows::NodeFlows;
use crate::stored::rebuilds::{Layout, Rebuild, Role};

/// How soon a port notices that it may read on.
const LIMIT_INTERVAL: Duration = Duration::from_millis(20);

/// The state that a driver shares with the stages of its build.
pub(super) struct Controls {
    pub(super) layout: Layout,
    flows: Arc<NodeFlows>,
    /// By stage, the offsets before which it stops in the inputs that the build does not write.
    limits: Mutex<HashMap<String, HashMap<TopicPartition, i64>>>,
    /// The offsets at which the stages have begun in those inputs, if they read them as events.
    starts: Mutex<HashMap<(String, TopicPartition), i64>>,
    /// The event time of each stage.
    times: Mutex<HashMap<String, i64>>,
    time_moved: Notify,
    /// An input that has deleted records before the build could read them.
    lost_input: OnceLock<Arc<str>>,
    is_forced: bool,
    /// True while no stage may commit. Each commit holds it for reading.
    is_frozen: tokio::sync::RwLock<bool>,
}

impl Controls {
    pub(super) fn new(build: &Rebuild, flows: &Arc<NodeFlows>) -> Arc<Self> {
        let (limits, starts, times, time_moved, lost_input) = Default::default();
        Arc::new(Self {
            layout: build.layout.clone(),
            is_forced: build.is_forced,
            is_frozen: Default::default(),
            flows: Arc::clone(flows),
            limits,
            starts,
            times,
            time_moved,
            lost_input,
        })
    }

    pub(super) fn require_whole_input(&self) -> Result<(), String> {
        self.lost_input.get().filter(|_| !self.is_forced).map_or(Ok(()), |topic| {
            Err(format!("topic {topic} has deleted records before the build has read them; to accept this, build again with --force"))
        })
    }

    /// Waits for the commits in flight, and then refuses later ones, or allows them again. A pause would take longer, because
    /// it writes the local stores.
    pub(super) async fn set_frozen(&self, is_frozen: bool) {
        *self.is_frozen.write().await = is_frozen;
    }

    pub(super) fn set_limits(&self, stage: &str, limits: HashMap<TopicPartition, i64>) {
        self.limits.lock().insert(stage.to_owned(), limits);
    }

    pub(super) fn set_start(&self, stage: &str, of: TopicPartition, offset: i64) {
        self.starts.lock().insert((stage.to_owned(), of), offset);
    }

    pub(super) fn start(&self, stage: &str, of: &TopicPartition) -> Option<i64> {
        self.starts.lock().get(&(stage.to_owned(), of.clone())).copied()
    }

    pub(super) fn give_time(&self, stage: &str, time: i64) {
        if self.times.lock().insert(stage.to_owned(), time) != Some(time) {
            self.time_moved.notify_waiters();
        }
    }

    fn limit(&self, stage: &str, of: &TopicPartition) -> i64 {
        if self.layout.topics.contains_key(&*of.topic) {
            return i64::MAX;
        }
        self.limits.lock().get(stage).and_then(|limits| limits.get(of).copied()).unwrap_or(0)
    }

    fn hide(&self, topic: &str) -> Arc<str> {
        self.layout.hidden(topic).into()
    }

    fn hide_all(&self, partitions: &[TopicPartition]) -> Vec<TopicPartition> {
        partitions.iter().map(|of| TopicPartition { topic: self.hide(&of.topic), ..*of }).collect()
    }

    fn show(&self, topic: &mut Arc<str>) {
        let mut outputs = self.layout.topics.iter();
        if let Some((usual, _)) = outputs.find(|(_, output)| output.hidden.as_deref() == Some(topic)) {
            *topic = usual.as_str().into();
        }
    }
}

/// A build has no flow of its own. Its event time is that of the running version, so both close the same windows.
impl Flows for Controls {
    fn flow(&self, _pipeline: &str, _stage: &str) -> Option<Flow> {
        None
    }

    fn read<'a>(&'a self, flow: &'a Flow) -> BoxFuture<'a, Result<Readings, String>> {
        self.flows.read(flow)
    }

    fn cuts(&self, topic: &str) -> Option<Cuts> {
        self.flows.cuts(&self.hide(topic))
    }

    fn usual_cuts(&self, topic: &str) -> Option<Cuts> {
        self.flows.cuts(topic)
    }

    fn ordered_rows(&self, pipeline: &str, stage: &str) -> Option<CopiedRows> {
        self.flows.ordered_rows(pipeline, stage)
    }

    /// The switch must find each key in the same partition of both versions.
    fn partitioner_of<'a>(
        &'a self,
        group: &'a str,
        input: &'a str,
        outputs: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Option<Partitioner>, String>> {
        let both =
            BTreeSet::from_iter(outputs.iter().flat_map(|topic| [Arc::clone(topic), self.hide(topic)]));
        Box::pin(async move { self.flows.partitioner_of(group, input, &Vec::from_iter(both)).await })
    }

    fn given_time(&self, stage: &str) -> Option<i64> {
        self.times.lock().get(stage).copied()
    }

    fn notes<'a>(
        &'a self,
        group: &'a str,
        partitions: &'a [(Arc<str>, i32)],
    ) -> BoxFuture<'a, Result<Vec<Option<TimeNote>>, String>> {
        let hidden: Vec<_> =
            partitions.iter().map(|(topic, partition)| (self.hide(topic), *partition)).collect();
        Box::pin(async move { self.flows.notes(group, &hidden).await })
    }

    fn committed<'a>(&'a self, group: &'a str, topic: &'a str) -> BoxFuture<'a, Result<Vec<i64>, String>> {
        self.flows.committed(group, self.layout.hidden(topic))
    }

    fn stored_topic(&self, input: &Arc<str>) -> Arc<str> {
        self.hide(input)
    }

    fn flush(&self, _pipeline: &str, _stage: &str) -> Option<u64> {
        None
    }

    fn until_checked<'a>(
        &'a self,
        pipeline: &'a str,
        stage: &'a str,
        inputs: &'a [Arc<str>],
        report: &'a (dyn Fn(String) + Sync),
    ) -> BoxFuture<'a, ()> {
        self.flows.until_checked(pipeline, stage, inputs, report)
    }

    fn next_flush(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.time_moved.notified())
    }
}

/// Tells the stages of a build how many partitions its shuffles have. All other topics have as many as the usual ones.
pub(super) struct BuildPlacement {
    pub(super) placement: Arc<dyn Placement>,
    pub(super) controls: Arc<Controls>,
}

impl Placement for BuildPlacement {
    fn partitions(&self, topic: &str) -> Option<i32> {
        let shuffle = self.controls.layout.topics.get(topic).filter(|output| output.role == Role::Shuffle);
        shuffle.map(|output| output.partitions).or_else(|| self.placement.partitions(topic))
    }

    fn rank(&self, of: &Changelog) -> Option<usize> {
        self.placement.rank(of)
    }

    fn config(&self, topic: &str, key: &str) -> Option<String> {
        self.placement.config(topic, key)
    }

    fn is_alone(&self) -> bool {
        self.placement.is_alone()
    }

    fn grows_with_input(&self, of: &Changelog) -> bool {
        self.placement.grows_with_input(of)
    }
}

pub(super) struct BuildPorts {
    pub(super) ports: AnyFactory,
    pub(super) controls: Arc<Controls>,
}

impl PortFactory for BuildPorts {
    fn open(&self, request: PortRequest) -> BoxFuture<'_, Result<AnyPort, PortError>> {
        Box::pin(async move {
            let (controls, stage) = (Arc::clone(&self.controls), request.stage.clone());
            let reported = Arc::clone(&controls);
            let note_loss = move |of: &TopicPartition, skipped| {
                if matches!(skipped, Skipped::Deleted(_)) {
                    reported.lost_input.get_or_init(|| Arc::clone(&of.topic));
                }
            };
            let request = PortRequest {
                from: request.from.iter().map(|topic| controls.hide(topic)).collect(),
                // This names the transactions. All builds of a stage share them, so that none are left over.
                stored_as: Some(StoredName::new(&request.pipeline, &format!("{stage}/build"))),
                skips: SkipReporter::new(note_loss),
                chain: None,
                ..request
            };
            let port = self.ports.open(request).await?;
            Ok(Box::new(BuildPort { port, controls, stage, stopped: Mutex::default() }) as AnyPort)
        })
    }
}

struct BuildPort {
    port: AnyPort,
    controls: Arc<Controls>,
    stage: String,
    /// The partitions that have reached their limit, each with the offset at which it continues.
    stopped: Mutex<BTreeMap<TopicPartition, i64>>,
}

impl BuildPort {
    /// Cuts the records off at the limit. Returns false if none are left.
    fn limit(&self, fetched: &mut FetchedPartition) -> Result<bool, PortError> {
        let of = TopicPartition { topic: Arc::clone(&fetched.topic), partition: fetched.partition };
        let mut stopped = self.stopped.lock();
        if stopped.contains_key(&of) {
            return Ok(false);
        }
        let limit = self.controls.limit(&self.stage, &of);
        if let Some(batches) =
            batches_before(&fetched.batches, fetched.position, limit).map_err(PortError::Fatal)?
        {
            fetched.batches = batches;
            self.port.seek(&of, SeekTo::Paused);
            stopped.insert(of, limit.max(fetched.position));
        }
        Ok(!fetched.batches.is_empty())
    }

    /// A captured row without a key is known by its offset. The offsets of a hidden topic also occur in the usual one, so two
    /// rows would become one.
    fn require_keys(&self, fetched: &FetchedPartition) -> Result<(), String> {
        let (layout, topic) = (&self.controls.layout, &fetched.topic);
        let is_between = layout.topics.get(&**topic).is_some_and(|output| output.role == Role::Events);
        if !is_between || !layout.stages.iter().any(|stage| stage.name == self.stage && stage.reads_rows) {
            return Ok(());
        }
        if has_keyless_row(&fetched.batches) {
            return Err(format!(
                "topic {topic} has rows without a key, which a build can't tell from the running version's: give the \
                 table a key, or reset the pipeline"
            ));
        }
        Ok(())
    }

    /// Removes the copies that replays have made of records which this build reads, too. A correction must stay, because its
    /// original is likely to be rejected again.
    fn remove_copies(&self, fetched: &mut FetchedPartition) -> Result<(), String> {
        let of = TopicPartition { topic: Arc::clone(&fetched.topic), partition: fetched.partition };
        let Some(start) = self.controls.start(&self.stage, &of) else { return Ok(()) };
        let has_correction = Cell::new(false);
        fetched.batches = without(&fetched.batches, &|offset, body| {
            let kind = copy_since(start, &of, offset, body);
            has_correction.set(has_correction.get() || kind == Some(CopyKind::Corrected));
            kind == Some(CopyKind::Unchanged)
        });
        if has_correction.get() && !self.controls.is_forced {
            return Err(format!(
                "topic {} has a corrected dead letter, which counts twice if its original is accepted now: start from a \
                 later checkpoint, or accept this with --force",
                of.topic
            ));
        }
        Ok(())
    }

    fn forget(&self, partitions: &mut [TopicPartition]) {
        for of in partitions {
            self.controls.show(&mut of.topic);
            self.stopped.lock().remove(of);
        }
    }
}

impl StagePort for BuildPort {
    fn poll(&self, max_wait: Duration) -> BoxFuture<'_, Result<Polled, PortError>> {
        Box::pin(async move {
            self.stopped.lock().retain(|of, next| {
                let may_continue = self.controls.limit(&self.stage, of) > *next;
                if may_continue {
                    self.port.seek(of, SeekTo::Offset(*next));
                }
                !may_continue
            });
            let wait = if self.stopped.lock().is_empty() { max_wait } else { LIMIT_INTERVAL };
            let mut polled = self.port.poll(wait).await?;
            self.forget(&mut polled.revoked);
            self.forget(&mut polled.assigned);
            for mut fetched in std::mem::take(&mut polled.fetched) {
                self.controls.show(&mut fetched.topic);
                if self.limit(&mut fetched)? {
                    self.require_keys(&fetched).map_err(PortError::Fatal)?;
                    self.remove_copies(&mut fetched).map_err(PortError::Fatal)?;
                    polled.fetched.push(fetched);
                }
            }
            Ok(polled)
        })
    }

    fn poll_revoked(&self) -> BoxFuture<'_, Vec<TopicPartition>> {
        Box::pin(async move {
            let mut revoked = self.port.poll_revoked().await;
            self.forget(&mut revoked);
            revoked
        })
    }

    fn commit(&self, mut commit: Commit) -> BoxFuture<'_, Result<(), PortError>> {
        // No offset behind a loss is committed, so the next attempt finds it again.
        if let Err(loss) = self.controls.require_whole_input() {
            return Box::pin(async { Err(PortError::Fatal(loss)) });
        }
        let topics = &self.controls.layout.topics;
        commit.outputs.retain(|batch| topics.get(&*batch.topic).is_none_or(|output| output.hidden.is_some()));
        for batch in &mut commit.outputs {
            let is_state = |(hidden, output): (&String, &crate::stored::rebuilds::Output)| {
                output.role == Role::State && **hidden == *batch.topic
            };
            assert!(
                topics.contains_key(&*batch.topic) || self.controls.layout.hidden_topics().any(is_state),
                "a build writes only its own topics"
            );
            batch.topic = self.controls.hide(&batch.topic);
        }
        commit.offsets.iter_mut().for_each(|offset| offset.topic = self.controls.hide(&offset.topic));
        Box::pin(async move {
            let is_frozen = self.controls.is_frozen.read().await;
            match *is_frozen {
                true => Err(PortError::Unavailable("the build is stopped for its switch".to_owned())),
                false => self.port.commit(commit).await,
            }
        })
    }

    /// The usual topics decide which records are rejected. A shuffle may have other partitions in the build.
    fn describe_topics<'a>(
        &'a self,
        topics: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Vec<Option<TopicInfo>>, PortError>> {
        let name = |topic: &Arc<str>| match self.controls.layout.topics.get(&**topic) {
            Some(output) if output.role == Role::Shuffle => self.controls.hide(topic),
            _ => Arc::clone(topic),
        };
        let names: Vec<_> = topics.iter().map(name).collect();
        Box::pin(async move { self.port.describe_topics(&names).await })
    }

    fn seek(&self, partition: &TopicPartition, to: SeekTo) {
        self.stopped.lock().remove(partition);
        self.port.seek(&TopicPartition { topic: self.controls.hide(&partition.topic), ..*partition }, to);
    }

    fn committed<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<i64>>, PortError>> {
        Box::pin(async move { self.port.committed(&self.controls.hide_all(partitions)).await })
    }

    fn last_commits<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<CommittedOffset>>, PortError>> {
        Box::pin(async move {
            let mut commits = self.port.last_commits(&self.controls.hide_all(partitions)).await?;
            commits.iter_mut().flatten().for_each(|commit| self.controls.show(&mut commit.topic));
            Ok(commits)
        })
    }

    fn last_value<'a>(
        &'a self,
        partition: &'a TopicPartition,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Bytes>, PortError>> {
        self.port.last_value(partition, key)
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        self.port.close()
    }
}
