//! Finds a moment at which no stage of a pipeline commits, and reads its state and its result rows up to that moment.
//!
//! Most records are read while the stages run. Then they are held, and the rest is read between two readings of their
//! offsets and of the ends of their changelogs. Each commit changes one of these. So if both readings are equal, no
//! transaction is cut in two, and compaction has removed no record for a later one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use millstream_api::graph::NodeKind;
use millstream_base::gather::Gather as _;
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::archive::{self, Cut};
use crate::backend::Snapshot;
use crate::cluster_queries::ClusterQueries;
use crate::dead_letters::replay_group;
use crate::dependencies::Dependencies;
use crate::error::{PipelineError, TransferError};
use crate::inputs::holds::HOLD_TIME_MAX;
use crate::offsets::{partitions_of, source_of};
use crate::stored::checkpoints::{Checkpoint, Maker, SavedOffset, SavedTopic};
use crate::stored::document::{PIPELINE, PipelineDocument};
use crate::stored::old_letters::{all_old_letters, offsets_in, old_letters};
use crate::stored::parts::{Part, kind_of};
use crate::stored::works::{work_of_all, writes_rows};
use crate::stored::{pauses_of, read_document};
use crate::transfer::read::Reader;
use crate::transfer::tables::{Content, Log, Side, Tables};

const HOLDS_MAX: usize = 3;

/// All that a commit changes.
#[derive(PartialEq)]
struct Progress {
    offsets: BTreeMap<String, Vec<SavedOffset>>,
    changelog_ends: Vec<i64>,
}

struct Cutter<'a> {
    node: &'a Dependencies,
    reader: Reader,
    snapshot: Snapshot,
    spec: PipelineSpec,
    changelogs: Vec<String>,
    tables: Tables,
    /// The topic of each log in `tables`.
    logs: Vec<String>,
    topics: BTreeMap<String, SavedTopic>,
}

pub(super) async fn make(
    node: &Dependencies,
    queries: &Arc<ClusterQueries>,
    pipeline: &str,
    reason: &str,
) -> Result<Cut, TransferError> {
    let snapshot = node.snapshot();
    let (document, _) = read_document(&snapshot, pipeline)?;
    let spec = document.spec().map_err(PipelineError::Problems)?;
    let mut cutter = Cutter::new(node, snapshot, spec);
    cutter.require_unchanged()?;
    cutter.recall_expired_rows().await?;
    cutter.date_unread_deletes().await?;
    let (offsets, time_ms) = cutter.cut(queries).await?;
    let (mut replays, mut old_letters) = (BTreeMap::new(), BTreeMap::new());
    let mut parts = Part::all_of(&cutter.spec);
    parts.retain(|part| part.kind == NodeKind::Stage);
    for part in &parts {
        let Some(topic) = &part.dead_letter else { continue };
        replays.insert(topic.clone(), replay_progress(node, &cutter.reader, topic, None).await?);
        let name = part.stored_as.to_string();
        old_letters.insert(name.clone(), all_old_letters(&cutter.snapshot, &name));
    }
    cutter.require_unchanged()?;
    let without_canary = document.versions.iter().filter(|(_, versions)| versions.canary.is_none());
    let checkpoint = Checkpoint {
        pipeline: pipeline.to_owned(),
        id: 0,
        archive: archive::new_topic(pipeline),
        writer: Some(node.peers.own_id()),
        time_ms,
        reason: reason.to_owned(),
        bytes: 0,
        records: 0,
        work: work_of_all(&document, &cutter.spec),
        versions: without_canary.map(|(plugin, versions)| (plugin.clone(), versions.active)).gather(),
        makers: stages(&cutter.spec).filter_map(|stage| maker_of(&document, pipeline, stage)).gather(),
        parts,
        offsets,
        topics: cutter.topics,
        replays,
        old_letters,
        replaced: Default::default(),
    };
    Ok(Cut { checkpoint, tables: cutter.tables, bytes_max: cutter.spec.checkpoints.bytes_max })
}

/// Returns a text that changes when a letter of this topic is replayed or dismissed. It is empty before the first one.
/// A letter also counts if a replay has skipped it, but the state of `start` lacks its record.
pub(crate) async fn replay_progress(
    node: &Dependencies,
    reader: &Reader,
    topic: &str,
    start: Option<&Checkpoint>,
) -> Result<String, TransferError> {
    let partitions = partitions_of(&node.snapshot(), [topic]);
    let done = reader.last_commits(&replay_group(topic), &partitions).await?;
    // A replay only steps over outdated letters. Those of another part may lie among them.
    let snapshot = node.snapshot();
    let mut writers = Part::applied(&snapshot);
    writers.retain(|part| part.dead_letter.as_deref() == Some(topic));
    let outdated =
        if let [part] = &writers[..] { outdated_letters(&snapshot, part, topic, start) } else { Vec::new() };
    let texts = partitions.iter().filter_map(|of| {
        let (mut offset, metadata) = done.get(of).cloned()?;
        while let Some((_, range)) =
            outdated.iter().find(|(at, range)| *at == of.partition && range.contains(&(offset - 1)))
        {
            offset = range.start;
        }
        (offset > 0 || !metadata.is_empty()).then(|| format!("{} {offset} {metadata};", of.partition))
    });
    Ok(texts.collect())
}

/// Returns the letters of a part that are outdated now, and stay so after a build from `start`.
fn outdated_letters(
    snapshot: &Snapshot,
    part: &Part,
    topic: &str,
    start: Option<&Checkpoint>,
) -> Vec<(i32, Range<i64>)> {
    let mut outdated = old_letters(snapshot, &part.stored_as, topic);
    let then = start
        .and_then(|start| start.old_letters.get(&part.stored_as.to_string()).zip(start.topics.get(topic)));
    if let Some((notes, saved)) = then {
        for (partition, offsets) in &mut outdated {
            offsets.start = offsets.start.max(saved.ends.get(*partition as usize).copied().unwrap_or(0));
        }
        outdated.extend(offsets_in(snapshot, notes.clone(), topic));
    }
    outdated
}

fn maker_of(document: &PipelineDocument, pipeline: &str, stage: &StageDefinition) -> Option<(String, Maker)> {
    let used = stage.plugins.iter().find(|used| used.step.description.has_state && stage.piece.is_none())?;
    let version = document.versions.get(&used.name)?.active();
    let config = used.config.as_ref().unwrap_or(&version.config).clone();
    Some((stage.stored_name(pipeline).to_string(), Maker { sha256: version.sha256.clone(), config }))
}

fn stages(spec: &PipelineSpec) -> impl Iterator<Item = &StageDefinition> {
    spec.stages.iter().filter(|stage| kind_of(stage) == NodeKind::Stage)
}

impl<'a> Cutter<'a> {
    fn new(node: &'a Dependencies, snapshot: Snapshot, spec: PipelineSpec) -> Self {
        let mut changelogs: Vec<_> = stages(&spec).map(|of| of.stored_name(&spec.name).changelog()).collect();
        changelogs.retain(|topic| snapshot.topic(topic).is_some());
        let specs = node.flows.pipelines(&snapshot);
        let mut logs = changelogs.clone();
        let mut named: Vec<String> = stages(&spec).flat_map(|of| &of.from).map(|of| of.0.clone()).collect();
        for part in Part::all_of(&spec).iter().filter(|part| part.kind == NodeKind::Stage) {
            for topic in part.to.iter().filter(|topic| snapshot.topic(topic).is_some()) {
                if writes_rows(&specs, &spec, part, topic) && !logs.contains(topic) {
                    logs.push(topic.clone());
                }
            }
            named.extend(part.outputs().cloned());
        }
        let reader = Reader::new(node);
        let mut tables = Tables::new(node, &reader, &spec.name);
        for (table, topic) in (0..).zip(&logs) {
            let content = if changelogs.contains(topic) { Content::State } else { Content::Results };
            let partitions = snapshot.partition_count(topic).unwrap_or(0);
            tables.logs.push(Log::new(topic, partitions, content, Some((table, Side::Old))));
        }
        let saved = |topic: &String| {
            let id = source_of(&snapshot, topic)?.1.to_string();
            Some((topic.clone(), SavedTopic { id, has_rows: logs.contains(topic), ..SavedTopic::default() }))
        };
        let topics = named.iter().chain(&logs).filter_map(saved).gather();
        Self { node, reader, snapshot, spec, changelogs, tables, logs, topics }
    }

    /// A change of the pipeline, a reset or the switch of a build would put two histories into one checkpoint.
    fn require_unchanged(&self) -> Result<(), TransferError> {
        let (name, now) = (&self.spec.name, self.node.snapshot());
        let (pauses, pauses_version) = pauses_of(&now, name);
        let is_same = |(topic, saved): (&String, &SavedTopic)| {
            source_of(&now, topic).is_some_and(|(_, id)| id.to_string() == saved.id)
        };
        let is_unchanged = now.version(PIPELINE, name) == self.snapshot.version(PIPELINE, name)
            && pauses_version == pauses_of(&self.snapshot, name).1
            && pauses.is_ok_and(|pauses| pauses.switching.is_empty())
            && crate::stored::rebuilding_of(&now, name).is_none()
            && stages(&self.spec)
                .filter_map(StageDefinition::shuffle_input)
                .all(|of| now.topic(of).is_some())
            && self.topics.iter().all(is_same);
        is_unchanged
            .then_some(())
            .ok_or_else(|| TransferError::Unavailable("the pipeline is being changed".to_owned()))
    }

    /// Takes the rows that a result topic has deleted from the last checkpoint. A total may be older than its topic's
    /// retention.
    async fn recall_expired_rows(&mut self) -> Result<(), TransferError> {
        let last = Checkpoint::all_of(&self.snapshot, &self.spec.name).pop();
        let mut recalled = BTreeMap::new();
        for (log, topic) in self.logs.iter().enumerate().skip(self.changelogs.len()) {
            let starts = self.reader.starts(&self.tables.logs[log].partitions).await?;
            let is_compacted =
                self.node.topics.config(topic, "cleanup.policy").is_some_and(|of| of == "compact");
            if is_compacted || starts.iter().all(|start| *start == 0) {
                continue;
            }
            let saved = self.topics.get_mut(topic).expect("each log has an entry");
            let earlier = last.as_ref().and_then(|last| last.topics.get(topic));
            let earlier =
                earlier.filter(|of| of.has_rows && of.id == saved.id && of.ends.len() == starts.len());
            saved.lacks_rows = true;
            if let Some(earlier) =
                earlier.filter(|of| of.ends.iter().zip(&starts).all(|(end, start)| start <= end))
            {
                saved.lacks_rows = earlier.lacks_rows;
                self.tables.logs[log].next.clone_from(&earlier.ends);
                recalled.insert(topic.as_str(), log);
            }
        }
        let Some(last) = last.filter(|_| !recalled.is_empty()) else { return Ok(()) };
        let mut archive = archive::Archive::open(&self.reader, &last).await?;
        while let Some(batches) = archive.next().await? {
            for (of, batch) in batches {
                let Some(log) = recalled.get(&*of.topic) else { continue };
                batch.each_record(&mut |timestamp, body| {
                    self.tables.add(*log, of.partition, timestamp, body)
                })?;
            }
            self.tables.limit_memory().await?;
        }
        Ok(())
    }

    /// A paused or failed stage may lag by days. The tombstones behind its offsets then expire long before those that are
    /// written now.
    async fn date_unread_deletes(&mut self) -> Result<(), TransferError> {
        for stage in stages(&self.spec) {
            for (topic, at_ms) in self.node.inputs.expiry_of_unread_deletes(stage).await? {
                if let Some(saved) = self.topics.get_mut(&topic) {
                    saved.deletes_expire_ms = saved.deletes_expire_ms.into_iter().chain([at_ms]).min();
                }
            }
        }
        Ok(())
    }

    /// Returns the offsets of the stages, and the time.
    async fn cut(
        &mut self,
        queries: &Arc<ClusterQueries>,
    ) -> Result<(BTreeMap<String, Vec<SavedOffset>>, i64), TransferError> {
        let pipeline = self.spec.name.clone();
        for _ in 0..HOLDS_MAX {
            // The second pass reads what has come during the first.
            self.tables.follow_all().await?;
            self.tables.follow_all().await?;
            let end = Instant::now() + HOLD_TIME_MAX;
            // The hold also ends if this future is dropped.
            let (release, released) = oneshot::channel::<()>();
            let (holder, name) = (Arc::clone(queries), pipeline.clone());
            let ended = self.node.tasks.spawn(async move {
                let _ = released.await;
                holder.hold_commits(&name, false).await;
            });
            queries.hold_commits(&pipeline, true).await;
            let mut found = self.attempt().await;
            while matches!(found, Ok(None)) && Instant::now() < end {
                found = self.attempt().await;
            }
            let time_ms = self.node.clock.wall_ms();
            drop(release);
            let _ = ended.await;
            if let Some(progress) = found? {
                return Ok((progress.offsets, time_ms));
            }
        }
        Err(TransferError::Unavailable("its stages don't finish their transactions in time".to_owned()))
    }

    /// Returns none if a stage has committed meanwhile.
    async fn attempt(&mut self) -> Result<Option<Progress>, TransferError> {
        let before = self.progress().await?;
        for (topic, saved) in &mut self.topics {
            let partitions = partitions_of(&self.snapshot, [topic]);
            let is_written =
                saved.has_rows || stages(&self.spec).flat_map(|of| &of.to).any(|of| of.0 == *topic);
            let is_input = stages(&self.spec).flat_map(|of| &of.from).any(|of| of.0 == *topic);
            // The open transaction of a producer must not delay the stages.
            let is_unread_output = is_written && !is_input && !saved.has_rows;
            saved.ends = match is_input && !is_written {
                true => vec![0; partitions.len()],
                false if is_unread_output => self.reader.ends(&partitions).await?,
                false => self.reader.settled_ends(&partitions).await?,
            };
        }
        for (log, topic) in self.logs.iter().enumerate() {
            self.tables.follow(log, &self.topics[topic].ends).await?;
        }
        Ok(Some(self.progress().await?).filter(|after| *after == before))
    }

    async fn progress(&self) -> Result<Progress, TransferError> {
        let mut offsets = BTreeMap::new();
        for stage in stages(&self.spec) {
            let partitions = partitions_of(&self.snapshot, stage.from.iter().map(|(topic, _)| topic));
            let mut committed = self.reader.decided_commits(&stage.group, &partitions).await?;
            let saved = partitions.iter().zip(self.reader.starts(&partitions).await?).map(|(of, start)| {
                let (offset, metadata) = committed.remove(of).unwrap_or((start, String::new()));
                SavedOffset { topic: of.topic.to_string(), partition: of.partition, offset, metadata }
            });
            offsets.insert(stage.stored_name(&self.spec.name).to_string(), saved.collect());
        }
        let changelog_ends =
            self.reader.settled_ends(&partitions_of(&self.snapshot, &self.changelogs)).await?;
        Ok(Progress { offsets, changelog_ends })
    }
}
