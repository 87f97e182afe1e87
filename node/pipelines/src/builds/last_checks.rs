//! Finds the losses that show only when a build has run, and then begins its switch.

use millstream_api::builds::BuildPhase;
use millstream_record::RecordBody;

use super::catch_up::CatchUp;
use super::comparison::Report;
use crate::checkpoints::cut::replay_progress;
use crate::dead_letters::copy_since;
use crate::error::TransferError;
use crate::offsets::partitions_of;
use crate::proposal::flaws::{LACKS_TOMBSTONES, may_lack_tombstones};
use crate::stored::checkpoints::Checkpoint;
use crate::stored::rebuilds::Role;

/// Fewer records say nothing about the share that a version rejects.
const SAMPLE_MIN: u64 = 1000;

impl CatchUp<'_> {
    /// Fails if the build has read a record, but not the copy that a replay has made of it. The stage would read that later.
    async fn require_no_unread_copy(&self) -> Result<(), TransferError> {
        let (snapshot, reader) = (self.driver.node.snapshot(), &self.driver.reader);
        let letters = partitions_of(&snapshot, self.layout.parts.values().flatten());
        if reader.ends(&letters).await?.iter().all(|end| *end == 0) {
            return Ok(());
        }
        for stage in &self.layout.stages {
            let inputs = partitions_of(
                &snapshot,
                stage.from.iter().filter(|of| !self.layout.topics.contains_key(*of)),
            );
            let read = reader.last_commits(&stage.hidden_group, &inputs).await?;
            let (starts, ends) = (reader.starts(&inputs).await?, reader.stable_ends(&inputs).await?);
            for (at, of) in inputs.iter().enumerate() {
                let Some((start, (next, _))) = self.controls.start(&stage.name, of).zip(read.get(of)) else {
                    continue;
                };
                let repeats = |_, body: RecordBody<'_>| copy_since(start, of, *next, body).is_some();
                if reader.has_record(of, starts[at].max(*next)..ends[at], repeats).await? {
                    return Err(TransferError::Failed(format!(
                        "stage {:?} has not read a replayed dead letter in topic {}, and would count it twice: let the stage \
                         catch up, and build again",
                        stage.name, of.topic
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns a loss that shows only when the build has run.
    fn find_loss(&self, report: &Report, start: Option<&Checkpoint>) -> Option<String> {
        let (layout, logs) = (self.layout, &self.comparison.tables.logs);
        if layout.has_events() && logs.iter().any(|log| log.follows_clock) {
            return Some(
                "its plugins set timers of the node's clock, whose events could be repeated or lost"
                    .to_owned(),
            );
        }
        let is_new = |topic: &str| layout.hidden_topics().any(|(hidden, _)| hidden == topic);
        // The results of tables are those of a fresh run, which reads its backlog as quickly.
        let reads_events = layout.stages.iter().any(|stage| {
            !stage.reads_rows && stage.from.iter().any(|topic| !layout.topics.contains_key(topic))
        });
        if reads_events && logs.iter().any(|log| log.has_lifetimes && is_new(&log.partitions[0].topic)) {
            return Some(
                "its plugins store entries with a lifetime, which have not expired between the old records"
                    .to_owned(),
            );
        }
        let mut inputs = layout.stages.iter().flat_map(|stage| &stage.from);
        let is_read = |topic: &String| start.is_none() && !layout.topics.contains_key(topic);
        if let Some(topic) = inputs.find(|of| is_read(of) && may_lack_tombstones(&self.driver.node, of)) {
            return Some(format!("topic {topic} {LACKS_TOMBSTONES}"));
        }
        let lacks_rows =
            |topic: &&String| start.and_then(|of| of.topics.get(*topic)).is_some_and(|of| of.lacks_rows);
        let topic = report.with_unknown_rows.iter().find(lacks_rows)?;
        Some(format!(
            "rows of topic {topic} had expired before the checkpoint, and could be deleted by mistake"
        ))
    }

    /// An error that a plugin throws is no crash, but it can empty a table as well.
    pub(super) fn require_few_rejections(&self, report: &Report) -> Result<(), TransferError> {
        let changes_rows = report.tables.iter().any(|table| table.deleted + table.changed > 0);
        if self.build.is_forced || self.build.status.checkpoint.is_some() || !changes_rows {
            return Ok(());
        }
        // After a restart, the counts cover only the rest of the input.
        let least = if self.build.status.phase == BuildPhase::Restoring { 0 } else { SAMPLE_MIN };
        let mut stages = self.runtime.status().into_iter().filter(|of| of.records_in >= least);
        let found = stages.find(|of| of.records_rejected > of.records_in / 2);
        found.map_or(Ok(()), |of| {
            let (rejected, read) = (of.records_rejected, of.records_in);
            Err(needing_force(&format!("its stage {:?} has rejected {rejected} of {read} records", of.stage)))
        })
    }

    /// Makes the last checks, after which there is no way back.
    pub(super) async fn begin_switch(self) -> Result<(), TransferError> {
        self.comparison.follow_settled().await?;
        let (report, start) = (self.comparison.report(false).await?, self.driver.checkpoint(self.build)?);
        if !self.build.is_forced {
            self.controls.require_whole_input().map_err(TransferError::Failed)?;
            self.require_no_unread_copy().await?;
            self.require_few_rejections(&report)?;
            if let Some(loss) = self.find_loss(&report, start.as_ref()) {
                return Err(needing_force(&loss));
            }
        }
        let Self { driver, build, layout, .. } = self;
        for (topic, then) in &layout.replays {
            if replay_progress(&driver.node, &driver.reader, topic, start.as_ref()).await? != *then {
                return Err(TransferError::Failed(format!(
                    "letters of topic {topic} were replayed or dismissed meanwhile"
                )));
            }
        }
        // The switch waits for these sinks, and then there is no way back.
        for (topic, output) in &layout.topics {
            if matches!(output.role, Role::Rows { has_other_keys: true, .. })
                && driver.pipelines.wait_for_sinks(topic).await.is_err()
            {
                return Err(TransferError::Failed(format!(
                    "the rows of topic {topic} get other keys, but a sink has not read the old ones: let it catch up first"
                )));
            }
        }
        driver.require_free_groups(layout).await?;
        driver.require_basis(build)?;
        driver
            .update(|build| {
                let status = &mut build.status;
                (status.phase, status.offsets_left, status.remark) = (BuildPhase::Switching, 0, None);
                status.tables.clone_from(&report.tables);
            })
            .await
    }
}

fn needing_force(loss: &str) -> TransferError {
    TransferError::Failed(format!("{loss}; to accept this, build again with --force"))
}
