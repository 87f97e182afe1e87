//! Makes the usual topics and groups of a pipeline equal to those of its build. Both versions are stopped.
//!
//! Each step compares with what is there, so an interrupted switch can begin again.

use std::collections::BTreeSet;

use millstream_api::builds::BuildPhase;
use millstream_api::pipelines::StageChanges;
use millstream_record::Header;
use millstream_runtime::pipeline::{KEY_FIELDS_HEADER, Pipeline};
use millstream_runtime::stage::{CommittedOffset, TopicPartition};
use millstream_runtime::state::EVENT_TIME;

use super::comparison::Comparison;
use super::driver::Driver;
use crate::check::Checked;
use crate::error::{PipelineError, TransferError};
use crate::lost_rows::note_topics;
use crate::offsets::{commit_noted, group_client, partitions_of};
use crate::stage_topics::{changelogs, repartition};
use crate::stored::checkpoints::note_replaced;
use crate::stored::document::PIPELINE;
use crate::stored::history::{History, change_history};
use crate::stored::old_letters::{note_reread_letters, restore_old_letters};
use crate::stored::own_topics::tables_of;
use crate::stored::parts::Part;
use crate::stored::rebuilds::{Layout, Rebuild, Role};
use crate::stored::{applied_spec, pauses_of, unit_of};
use crate::transfer::read::numbered;
use crate::transfer::tables::{Cursor, Pair, Row, event_time_in};
use crate::transfer::writer::Writer;

/// The records that one pass over the differences writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// Only those of the tables whose keys get another form.
    Tombstones,
    Rest,
}

impl Driver {
    /// Commits the offsets that the groups have, which fails while one has a member.
    pub(super) async fn require_free_groups(&self, layout: &Layout) -> Result<(), TransferError> {
        for stage in &layout.stages {
            let partitions = partitions_of(&self.node.snapshot(), &stage.from);
            let commits = self.reader.last_commits(&stage.group, &partitions).await?;
            let same = |(of, (next_offset, metadata)): (TopicPartition, (i64, String))| CommittedOffset {
                topic: of.topic,
                partition: of.partition,
                next_offset,
                metadata: metadata.into(),
            };
            self.commit(&stage.group, &Vec::from_iter(commits.into_iter().map(same).take(1))).await?;
        }
        Ok(())
    }

    async fn commit(&self, group: &str, offsets: &[CommittedOffset]) -> Result<(), TransferError> {
        let committed = commit_noted(&group_client(&self.reader.0, group), offsets).await;
        committed.map_err(|error| match error.is_about_members() {
            true => TransferError::Unavailable(format!(
                "group {group:?} has active members: stop its other consumers"
            )),
            false => error.into(),
        })
    }

    pub(super) async fn switch(
        &self,
        build: &Rebuild,
        checked: Checked,
        mut comparison: Comparison,
    ) -> Result<(), TransferError> {
        let layout = &build.layout;
        let pipeline = checked.validated.pipeline.clone().expect("the check has passed");
        // This fences a node that has hung in the same switch.
        let mut writer = Writer::open(&self.node, &self.pipeline, "build").await?;
        self.require_ownership().await?;
        let changes = self.store_version(build, checked).await?;
        // A reader that the new keys would mislead must stop before the first of them.
        self.node.topics.until_readers_know().await.map_err(TransferError::Unavailable)?;
        self.create_stores(layout, &pipeline).await?;
        self.write_differences(&mut writer, &mut comparison).await?;
        self.resend_events(&mut writer, build).await?;
        self.replace_letters(&mut writer, build).await?;
        writer.finish().await?;
        self.move_offsets(layout).await?;
        self.forget_old_version(build).await?;
        tracing::info!(pipeline = self.pipeline, stages = ?build.status.stages, "switched to a new build");
        self.update(|build| {
            build.status.changes.clone_from(&changes);
            build.end(BuildPhase::Done, None);
        })
        .await
    }

    /// Stores the new version, whose rebuilt stages stay stopped. Returns its effects as they will be after the switch.
    async fn store_version(
        &self,
        build: &Rebuild,
        mut checked: Checked,
    ) -> Result<StageChanges, TransferError> {
        let mut changes = StageChanges::default();
        while build.next.is_some() && self.node.snapshot().version(PIPELINE, &self.pipeline) == build.basis {
            let applying = self.pipelines.applying.lock_with_files(&self.pipeline).await;
            match self.pipelines.store_checked(applying, checked).await {
                Ok(outcome) => {
                    changes = outcome.stages;
                    break;
                }
                // Another pipeline was applied since the check.
                Err(PipelineError::Overtaken(_)) => checked = self.check(build).await?,
                Err(error) => return Err(error.into()),
            }
        }
        let snapshot = self.node.snapshot();
        let pauses = pauses_of(&snapshot, &self.pipeline).0.unwrap_or_default();
        for stage in applied_spec(&snapshot, &self.pipeline)?.stages {
            if build.layout.stages.iter().any(|built| built.name == stage.name)
                && !pauses.is_paused(unit_of(&stage))
            {
                changes.paused.retain(|name| *name != stage.name);
                changes.restarted.push(stage.name);
            }
        }
        Ok(changes)
    }

    async fn create_stores(&self, layout: &Layout, pipeline: &Pipeline) -> Result<(), TransferError> {
        let shuffles = repartition::definitions(&self.node, pipeline);
        for (topic, output) in &layout.topics {
            let config = match output.role {
                Role::State => changelogs::config(),
                Role::Shuffle => {
                    shuffles.iter().find(|of| of.name == *topic).expect("a stage has it").config.clone()
                }
                Role::Rows { .. } | Role::Events | Role::Letters | Role::Resent => continue,
            };
            if self.node.snapshot().partition_count(topic) != Some(output.partitions) {
                self.node.topics.delete(topic).await?;
                self.node.topics.ensure(topic, Some(output.partitions), config).await?;
            }
        }
        Ok(())
    }

    async fn write_differences(
        &self,
        writer: &mut Writer<'_>,
        comparison: &mut Comparison,
    ) -> Result<(), TransferError> {
        let having = |is_meant: fn(Role) -> bool| {
            Vec::from_iter(
                comparison.topics.iter().filter(|(_, role)| is_meant(*role)).map(|of| of.0.clone()),
            )
        };
        let with_other_keys = having(|role| matches!(role, Role::Rows { has_other_keys: true, .. }));
        let with_other_columns = having(|role| matches!(role, Role::Rows { has_other_columns: true, .. }));
        if !with_other_keys.is_empty() {
            write_pass(writer, comparison, Cursor::marked_rows(), Pass::Tombstones).await?;
            for topic in &with_other_keys {
                let waited = self.pipelines.wait_for_sinks(topic).await;
                waited.map_err(|error| TransferError::Unavailable(error.to_string()))?;
            }
        }
        // A later build of a reader begins here, and never sees the old columns.
        for topic in &with_other_columns {
            let snapshot = self.node.snapshot();
            let ends = self.reader.ends(&partitions_of(&snapshot, [topic])).await?;
            let id = snapshot.topic(topic).map(|topic| topic.id.to_string()).unwrap_or_default();
            change_history(&*self.node.documents, &self.pipeline, |history| {
                history.note_cleared(&id, (0..).zip(ends))
            })
            .await?;
        }
        let cursor = if with_other_columns.is_empty() { Cursor::marked_rows() } else { Cursor::all_rows() };
        write_pass(writer, comparison, cursor, Pass::Rest).await
    }

    /// The build has read the records of the old letters again, and has its own letters.
    async fn replace_letters(&self, writer: &mut Writer<'_>, build: &Rebuild) -> Result<(), TransferError> {
        let (snapshot, start) = (self.node.snapshot(), self.checkpoint(build)?);
        for (part, topics) in &build.layout.parts {
            if let Some(saved) = start.as_ref().and_then(|start| start.old_letters.get(part)) {
                restore_old_letters(&*self.node.documents, part, saved).await?;
            }
            for topic in topics.iter().filter_map(|name| snapshot.topic(name)) {
                let saved = start.as_ref().and_then(|start| start.topics.get(topic.name));
                let first = |at: usize| saved.and_then(|saved| saved.ends.get(at).copied()).unwrap_or(0);
                let ends = self.reader.ends(&numbered(topic.name, topic.partitions)).await?;
                let offsets = ends.into_iter().enumerate().map(|(at, end)| first(at)..end);
                note_reread_letters(&*self.node.documents, part, topic.id, offsets.collect()).await?;
            }
        }
        for (topic, output) in build.layout.topics.iter().filter(|(_, output)| output.role == Role::Letters) {
            let hidden = numbered(build.layout.hidden(topic), output.partitions);
            let ends = self.reader.settled_ends(&hidden).await?;
            for ((from, end), to) in hidden.iter().zip(ends).zip(numbered(topic, output.partitions)) {
                self.copy(writer, from, 0..end, &to).await?;
            }
        }
        Ok(())
    }

    /// Lets each stage continue where the build's has stopped. Between stages, that is behind all records.
    async fn move_offsets(&self, layout: &Layout) -> Result<(), TransferError> {
        let snapshot = self.node.snapshot();
        for stage in &layout.stages {
            let mut offsets = Vec::new();
            for topic in &stage.from {
                let (usual, hidden) =
                    (partitions_of(&snapshot, [topic]), partitions_of(&snapshot, [layout.hidden(topic)]));
                let commits = self.reader.decided_commits(&stage.hidden_group, &hidden).await?;
                let is_between = layout.topics.contains_key(topic);
                let bounds = if is_between {
                    self.reader.settled_ends(&usual).await?
                } else {
                    self.reader.starts(&usual).await?
                };
                for (at, (of, bound)) in usual.into_iter().zip(bounds).enumerate() {
                    let (read, metadata) = hidden
                        .get(at)
                        .and_then(|of| commits.get(of))
                        .cloned()
                        .unwrap_or((bound, String::new()));
                    let next_offset = if is_between { bound } else { read };
                    offsets.push(CommittedOffset {
                        topic: of.topic,
                        partition: of.partition,
                        next_offset,
                        metadata: metadata.into(),
                    });
                }
            }
            self.commit(&stage.group, &offsets).await?;
        }
        Ok(())
    }

    async fn forget_old_version(&self, build: &Rebuild) -> Result<(), TransferError> {
        let (snapshot, layout) = (self.node.snapshot(), &build.layout);
        for topic in &layout.obsolete {
            self.node.topics.delete(topic).await?;
        }
        let spec = applied_spec(&snapshot, &self.pipeline)?;
        // A build drops the captured changes that only pass through, like events.
        let is_whole = |part: &Part| tables_of(&spec, part).all(|of| !build.status.kept_events.contains(of));
        let built = Part::all_of(&spec).into_iter().filter(|part| build.status.stages.contains(&part.name));
        note_topics(&self.node, &spec, &built.filter(is_whole).map(|part| part.name).collect()).await?;
        for stage in spec.stages {
            // The state of a checkpoint still lacks the records that were lost before it.
            let keeps_losses =
                build.status.checkpoint.is_some() && !self.node.inputs.topics_with_losses(&stage).is_empty();
            if layout.stages.iter().any(|built| built.name == stage.name) && !keeps_losses {
                self.node.inputs.forget(&stage).await?;
            }
        }
        let ids_of = |role: Role| -> BTreeSet<String> {
            let topics = layout.topics.iter().filter(|(_, output)| output.role == role);
            topics.filter_map(|(topic, _)| Some(snapshot.topic(topic)?.id.to_string())).collect()
        };
        let states = ids_of(Role::State);
        change_history(&*self.node.documents, &self.pipeline, |history| {
            let History { of_events, of_rows, of_shuffles, of_other_groups, .. } = history;
            for unfit in [of_events, of_rows, of_shuffles, of_other_groups] {
                unfit.retain(|id| !states.contains(id));
            }
            // The state of a checkpoint may still have keys that the shuffle has placed.
            history.placed_by.retain(|id, _| build.status.checkpoint.is_some() || !states.contains(id));
            history.of_old_builds.extend(ids_of(Role::Events));
            history
                .rewritten
                .extend(ids_of(Role::Events).into_iter().filter(|_| !build.status.resent_events.is_empty()));
        })
        .await?;
        let parts = layout.parts.keys().cloned().collect();
        Ok(note_replaced(&*self.node.documents, &self.pipeline, &parts, build.status.checkpoint).await?)
    }
}

async fn write_pass(
    writer: &mut Writer<'_>,
    comparison: &mut Comparison,
    mut cursor: Cursor,
    pass: Pass,
) -> Result<(), TransferError> {
    while let Some(pairs) = comparison.next(&mut cursor).await? {
        for pair in &pairs {
            let (topic, role) = &comparison.topics[pair.table()];
            let is_early =
                matches!(role, Role::Rows { has_other_keys: true, .. }) && pair.present()[1].is_none();
            if is_written(pair, *role) && is_early == (pass == Pass::Tombstones) {
                write_row(
                    writer,
                    &TopicPartition { topic: topic.as_str().into(), partition: pair.partition() },
                    pair,
                );
            }
        }
        writer.commit_if_full().await?;
    }
    writer.commit().await
}

fn is_written(pair: &Pair, role: Role) -> bool {
    match role {
        // A window that the old version has closed must not open again.
        Role::State if pair.key() == EVENT_TIME => {
            let [old, new] = pair.present().map(|row| event_time_in(row.and_then(Row::value)));
            new > old
        }
        Role::Rows { has_other_columns: true, .. } => pair.present().iter().any(Option::is_some),
        _ => pair.differs(),
    }
}

fn write_row(writer: &mut Writer<'_>, to: &TopicPartition, pair: &Pair) {
    match pair.present() {
        [_, Some(new)] => writer.add(to, new.timestamp(), new.body()),
        // With the old timestamp, event time does not move on.
        [Some(old), None] => {
            let names: Option<Header<'_>> = old.body().fields().2.last_of(KEY_FIELDS_HEADER.as_bytes());
            writer.add_new(to, old.timestamp(), pair.key(), None, names);
        }
        [None, None] => {}
    }
}
