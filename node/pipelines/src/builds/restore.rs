//! Creates the topics of a build, fills them from its checkpoint, and sets the offsets at which its stages begin.

use std::collections::BTreeMap;
use std::ops::Range;

use millstream_api::builds::BuildPhase;
use millstream_runtime::stage::{CommittedOffset, TopicPartition};

use super::driver::Driver;
use crate::checkpoints::archive::{Archive, keeping_all};
use crate::error::TransferError;
use crate::offsets::{commit_noted, group_client, partitions_of};
use crate::stage_topics::changelogs;
use crate::stored::checkpoints::{Checkpoint, SavedOffset};
use crate::stored::history::History;
use crate::stored::rebuilds::{Layout, NewStage, Rebuild, Role};
use crate::transfer::writer::Writer;

impl Driver {
    /// Begins anew if an earlier attempt was interrupted.
    pub(super) async fn restore(&self, build: &Rebuild) -> Result<(), TransferError> {
        let layout = &build.layout;
        // The switch overwrites the running version's state.
        let unsaved = self.pipelines.checkpoints.before_change(&self.pipeline, "rebuild").await.err();
        if layout.hidden_topics().any(|(hidden, _)| self.node.snapshot().topic(hidden).is_some()) {
            self.delete_work(layout).await?;
        }
        for (hidden, output) in layout.hidden_topics() {
            let config = if output.role == Role::State { changelogs::config() } else { keeping_all() };
            self.node.topics.ensure(hidden, Some(output.partitions), config).await?;
        }
        match self.checkpoint(build)? {
            Some(checkpoint) => self.restore_checkpoint(layout, &checkpoint).await?,
            None => self.commit_beginnings(build).await?,
        }
        self.update(|build| {
            (build.status.phase, build.status.remark) = (BuildPhase::Building, None);
            build.status.warnings.extend(unsaved.clone());
        })
        .await
    }

    pub(super) fn checkpoint(&self, build: &Rebuild) -> Result<Option<Checkpoint>, TransferError> {
        let find = |id| {
            let found = Checkpoint::find(&self.node.snapshot(), &self.pipeline, id);
            found.ok_or_else(|| TransferError::Failed(format!("checkpoint {id} was deleted")))
        };
        build.status.checkpoint.map(find).transpose()
    }

    pub(super) fn require_topics(&self, layout: &Layout) -> Result<(), TransferError> {
        let snapshot = self.node.snapshot();
        match layout.hidden_topics().find(|(hidden, _)| snapshot.topic(hidden).is_none()) {
            Some((hidden, _)) => Err(TransferError::Failed(format!("its topic {hidden} was deleted"))),
            None => Ok(()),
        }
    }

    /// Skips the rows that an earlier rebuild of an input has replaced, which may have had other columns. A stage with an
    /// offset also notices if records expire before it reads them.
    async fn commit_beginnings(&self, build: &Rebuild) -> Result<(), TransferError> {
        let (snapshot, layout) = (self.node.snapshot(), &build.layout);
        let history = History::of_all(&snapshot);
        for stage in &layout.stages {
            let inputs = stage.from.iter().filter(|topic| !layout.topics.contains_key(*topic));
            let start = |TopicPartition { topic, partition }: TopicPartition| {
                let next_offset = history.new_rows_start(&snapshot.topic(&topic)?.id.to_string(), partition);
                let is_compacted =
                    self.node.topics.config(&topic, "cleanup.policy").is_some_and(|of| of == "compact");
                (next_offset > 0 || !(is_compacted || build.is_forced)).then(|| CommittedOffset {
                    topic,
                    partition,
                    next_offset,
                    metadata: "".into(),
                })
            };
            let offsets: Vec<_> = partitions_of(&snapshot, inputs).into_iter().filter_map(start).collect();
            commit_noted(&group_client(&self.reader.0, &stage.hidden_group), &offsets).await?;
        }
        Ok(())
    }

    async fn restore_checkpoint(
        &self,
        layout: &Layout,
        checkpoint: &Checkpoint,
    ) -> Result<(), TransferError> {
        let mut writer = Writer::open(&self.node, &self.pipeline, "build").await?;
        let mut archive = Archive::open(&self.reader, checkpoint).await?;
        while let Some(batches) = archive.next().await? {
            for (of, batch) in batches.iter().filter(|(of, _)| layout.hidden(&of.topic) != &*of.topic) {
                let to = TopicPartition { topic: layout.hidden(&of.topic).into(), ..*of };
                batch.each_record(&mut |timestamp, body| {
                    writer.add(&to, timestamp, body);
                    Ok(())
                })?;
            }
            writer.commit_if_full().await?;
        }
        let saved_of =
            |stage: &NewStage| checkpoint.offsets.get(&stage.stored.to_string()).into_iter().flatten();
        let backlogs = self
            .copy_backlogs(&mut writer, layout, checkpoint, layout.stages.iter().flat_map(saved_of).collect())
            .await?;
        writer.finish().await?;
        for stage in &layout.stages {
            let start = |saved: &SavedOffset| CommittedOffset {
                topic: layout.hidden(&saved.topic).into(),
                partition: saved.partition,
                next_offset: match layout.topics.get(&saved.topic).map(|output| output.role) {
                    None => saved.offset,
                    Some(Role::Shuffle) => 0,
                    Some(_) => backlogs[&(saved.topic.as_str(), saved.partition, saved.offset)],
                },
                metadata: saved.metadata.as_str().into(),
            };
            let offsets: Vec<_> = saved_of(stage).map(start).collect();
            commit_noted(&group_client(&self.reader.0, &stage.hidden_group), &offsets).await?;
        }
        Ok(())
    }

    /// Copies the records that stages had not read in the users' topics between them. Returns the offset in the copy for
    /// each saved one.
    async fn copy_backlogs<'a>(
        &self,
        writer: &mut Writer<'_>,
        layout: &Layout,
        checkpoint: &Checkpoint,
        saved: Vec<&'a SavedOffset>,
    ) -> Result<BTreeMap<(&'a str, i32, i64), i64>, TransferError> {
        let is_between =
            |topic: &String| layout.topics.get(topic).is_some_and(|output| output.role != Role::Shuffle);
        let saved = saved.into_iter().filter(|saved| is_between(&saved.topic));
        let mut places: Vec<_> =
            saved.map(|saved| (saved.topic.as_str(), saved.partition, saved.offset)).collect();
        places.sort_unstable();
        places.dedup();
        let mut starts = BTreeMap::new();
        for (at, &(topic, partition, offset)) in places.iter().enumerate() {
            let to = TopicPartition { topic: layout.hidden(topic).into(), partition };
            writer.commit().await?;
            starts.insert(places[at], self.reader.settled_ends(std::slice::from_ref(&to)).await?[0]);
            let next_reader = places.get(at + 1).filter(|next| (next.0, next.1) == (topic, partition));
            let end = next_reader.map_or(checkpoint.topics[topic].ends[partition as usize], |next| next.2);
            let from = TopicPartition { topic: topic.into(), partition };
            self.copy(writer, &from, offset..end, &to).await?;
            // These are events of the running version.
            writer.commit().await?;
            self.note_sent(
                writer,
                layout,
                &from,
                self.reader.settled_ends(std::slice::from_ref(&to)).await?[0],
            );
        }
        Ok(starts)
    }

    pub(super) async fn copy(
        &self,
        writer: &mut Writer<'_>,
        from: &TopicPartition,
        mut offsets: Range<i64>,
        to: &TopicPartition,
    ) -> Result<(), TransferError> {
        while !offsets.is_empty() {
            self.reader.portion(from, &mut offsets).await?.each_record(&mut |timestamp, body| {
                writer.add(to, timestamp, body);
                Ok(())
            })?;
            writer.commit_if_full().await?;
        }
        Ok(())
    }
}
