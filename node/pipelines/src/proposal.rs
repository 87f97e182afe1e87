//! Chooses the checkpoint from which a build starts, and finds the losses that need the user's consent.

pub(crate) mod flaws;
pub(crate) mod scope;
mod size;
mod timing;

use std::collections::{BTreeMap, BTreeSet};

use millstream_api::builds::{Build, BuildOptions};
use millstream_api::stage::StageState;
use millstream_record::RecordBody;
use millstream_runtime::pipeline::{Problem, Severity};
use millstream_runtime::stage::dead_letter_headers;
use tokio::time::timeout;

use self::flaws::{Reread, loss_of, repeated_rows};
use self::scope::{Change, Seeds, is_read_by};
use crate::checkpoints::cut::replay_progress;
use crate::checkpoints::{problem_of, require_support};
use crate::dependencies::Dependencies;
use crate::error::{PipelineError, TransferError};
use crate::offsets::{group_client, partitions_of, source_of};
use crate::stage_topics::repartition::unprocessed;
use crate::stored::builds::successions;
use crate::stored::checkpoints::Checkpoint;
use crate::stored::parts::Part;
use crate::stored::works::{counts_events, has_state, stages_of};
use crate::transfer::new_token;
use crate::transfer::read::Reader;
use crate::writers::{SEARCH_TIME_MAX, Writers, find_writers};

/// A build that is possible.
pub(crate) struct Proposal {
    /// Its warnings are the losses.
    pub(crate) status: Build,
    /// By their names in the file.
    pub(crate) parts: BTreeSet<String>,
    pub(crate) start: Option<Checkpoint>,
    pub(crate) replays: BTreeMap<String, String>,
}

impl Proposal {
    pub(crate) fn require_consent(&self, is_forced: bool) -> Result<(), PipelineError> {
        if is_forced || self.status.warnings.is_empty() {
            return Ok(());
        }
        let refusal = |loss: &Problem| {
            let remedy = loss.remedy.as_ref().map(|remedy| format!("{remedy}; or accept this with --force"));
            Problem { severity: Severity::Error, remedy, ..loss.clone() }
        };
        Err(PipelineError::Problems(self.status.warnings.iter().map(refusal).collect()))
    }
}

struct Review<'a> {
    node: &'a Dependencies,
    reader: Reader,
    change: &'a Change,
    parts: Vec<&'a Part>,
    proposal: Proposal,
    /// The reason why `since` has found no checkpoint.
    unusable: Option<String>,
}

/// Fails with [`PipelineError::NotBuildable`] if there can be no such build.
pub(crate) async fn propose(
    node: &Dependencies,
    change: &Change,
    seeds: &Seeds,
    options: BuildOptions,
) -> Result<Proposal, PipelineError> {
    let pipeline = &change.new.spec.name;
    let refused = |reason: String| PipelineError::NotBuildable { pipeline: pipeline.clone(), reason };
    require_support(node, &change.new.spec).await.map_err(|error| refused(error.to_string()))?;
    let parts = change.scope(seeds, options.resend).map_err(refused)?;
    if parts.is_empty() {
        return Err(PipelineError::NothingToBuild(pipeline.clone()));
    }
    let names: BTreeSet<String> = parts.iter().map(|part| part.name.clone()).collect();
    let events = Vec::from_iter(change.event_topics(&parts).into_iter().cloned());
    let (resent_events, kept_events) =
        if options.resend { (events, Vec::new()) } else { (Vec::new(), events) };
    let status = Build {
        pipeline: pipeline.clone(),
        id: new_token(),
        stages: names.iter().cloned().collect(),
        kept_events,
        resent_events,
        ..Build::default()
    };
    let proposal = Proposal { status, parts: names, start: None, replays: BTreeMap::new() };
    let mut review = Review { node, reader: Reader::new(node), change, parts, proposal, unusable: None };
    match review.check(options).await {
        Ok(()) => Ok(review.proposal),
        Err(TransferError::Failed(reason)) => Err(refused(reason)),
        Err(error) => Err(error.into()),
    }
}

impl Review<'_> {
    async fn check(&mut self, options: BuildOptions) -> Result<(), TransferError> {
        self.proposal.start = self.choose_start(options).await?;
        self.proposal.status.checkpoint = self.proposal.start.as_ref().map(|start| start.id);
        self.check_writers().await?;
        self.check_backlog().await?;
        for part in self.parts.clone() {
            for topic in &part.from {
                if self.parts.iter().all(|writer| !writer.to.contains(topic)) {
                    self.check_input(part, topic).await?;
                }
            }
            self.check_readers(part);
            self.check_lookups(part);
            self.check_effects(part).await?;
        }
        self.proposal.status.offsets_left = self.proposal.status.inputs.values().sum();
        self.proposal.status.bytes_needed =
            size::bytes_needed(&self.reader, self.change, &self.parts, &self.proposal.status).await?;
        Ok(())
    }

    async fn choose_start(&mut self, options: BuildOptions) -> Result<Option<Checkpoint>, TransferError> {
        let mut all = Checkpoint::all_of(&self.change.snapshot, &self.change.new.spec.name);
        if let Some(id) = options.checkpoint {
            let found = all.into_iter().find(|checkpoint| checkpoint.id == id);
            let unusable =
                |problem: &str| TransferError::Failed(format!("checkpoint {id} can't be used: {problem}"));
            let checkpoint = found.ok_or_else(|| unusable("it does not exist"))?;
            return self
                .problem_with(&checkpoint)
                .await?
                .map_or(Ok(Some(checkpoint)), |of| Err(unusable(&of)));
        }
        if options.since_ms.is_none() || self.reads_whole_tables().await? {
            return Ok(None);
        }
        let is_replaced =
            |of: &Checkpoint| self.parts.iter().any(|part| of.replaced.contains(&part.stored_as.to_string()));
        // A rollback names the exact time of the last checkpoint with its version. The build of the deploy that it undoes may
        // have replaced that one, but then no later one.
        let undone = all
            .iter()
            .rfind(|of| is_replaced(of))
            .filter(|of| Some(of.time_ms) == options.since_ms)
            .map(|of| of.id);
        all.retain(|of| Some(of.time_ms) <= options.since_ms && (!is_replaced(of) || Some(of.id) == undone));
        while let Some(checkpoint) = all.pop() {
            match self.problem_with(&checkpoint).await? {
                None => return Ok(Some(checkpoint)),
                Some(problem) => {
                    _ = self
                        .unusable
                        .get_or_insert(format!("checkpoint {} can't be used: {problem}", checkpoint.id))
                }
            }
        }
        self.unusable.get_or_insert("no checkpoint of this history is that old".to_owned());
        Ok(None)
    }

    /// True if the results follow from tables that still have all their rows. Such results are only right if one version has
    /// seen all of these.
    async fn reads_whole_tables(&self) -> Result<bool, TransferError> {
        if !self.parts.iter().all(|part| self.change.reads_rows(part)) {
            return Ok(false);
        }
        let may_expire = |topic: &&String| {
            self.parts.iter().all(|writer| !writer.to.contains(topic))
                && self.node.topics.config(topic, "cleanup.policy").is_none_or(|policy| policy != "compact")
        };
        let inputs = self.parts.iter().flat_map(|part| &part.from).filter(may_expire);
        let partitions = partitions_of(&self.change.snapshot, inputs);
        Ok(self.reader.starts(&partitions).await?.iter().all(|start| *start == 0))
    }

    async fn problem_with(&self, checkpoint: &Checkpoint) -> Result<Option<String>, TransferError> {
        let mut saved = Vec::new();
        for part in &self.parts {
            let found = checkpoint.parts.iter().find(|saved| self.continues(part, saved, checkpoint));
            let Some(found) = found else {
                return Ok(Some(format!(
                    "stage {:?} had other topics or another kind of state then",
                    part.name
                )));
            };
            saved.push(found.clone());
        }
        problem_of(self.node, &self.reader, checkpoint, &saved).await
    }

    fn continues(&self, part: &Part, saved: &Part, checkpoint: &Checkpoint) -> bool {
        let shape = |of: &Part| {
            (of.stored_as.clone(), of.from.clone(), of.is_repartitioned, of.reads_events, of.query.is_some())
        };
        let has_same_partitions = |topic: &String| {
            let then = checkpoint.topics.get(topic).map(|saved| saved.ends.len());
            then == self.change.snapshot.partition_count(topic).map(|count| count as usize)
        };
        let has_rows = |topic: &String| checkpoint.topics.get(topic).is_some_and(|saved| saved.has_rows);
        shape(part) == shape(saved)
            && part.query.as_ref().zip(saved.query.as_ref()).is_none_or(|(new, old)| new.continues(old))
            && (part.is_repartitioned
                || !has_state(&self.change.new.spec, part)
                || part.from.iter().all(has_same_partitions))
            && part.to.iter().all(|topic| {
                !self.change.writes_rows(part, topic) || (has_rows(topic) && has_same_partitions(topic))
            })
    }

    /// The switch would delete the rows of others, and the build's stages would miss their records.
    async fn check_writers(&mut self) -> Result<(), TransferError> {
        let applied = Part::applied(&self.change.snapshot);
        for topic in self.change.own_topics(&self.parts) {
            let search = find_writers(&*self.node.documents, &self.reader.0, &applied, topic);
            match timeout(SEARCH_TIME_MAX, search).await.unwrap_or(Ok(Writers::Unknown))? {
                Writers::OnlyParts => {}
                Writers::AlsoProducers => {
                    return Err(TransferError::Failed(format!("topic {topic} has records of producers")));
                }
                Writers::Unknown => {
                    let writer =
                        self.parts.iter().find(|part| part.to.contains(topic)).expect("it is an output");
                    let flaw = format!(
                        "topic {topic} is written at least once, was restored or is too large, so it may have records of \
                         others, which would be lost"
                    );
                    self.name_loss(writer, &flaw, "make sure that no producer writes it");
                }
            }
        }
        Ok(())
    }

    /// Nobody knows which events the records between two stopped stages would have made.
    async fn check_backlog(&self) -> Result<(), TransferError> {
        if self.change.event_topics(&self.parts).is_empty() {
            return Ok(());
        }
        let (spec, statuses) = (&self.change.old.spec, self.node.runtime.status());
        let old = self.parts.iter().filter_map(|part| self.change.old_part(part));
        let stages: Vec<_> = old.flat_map(|part| stages_of(spec, &part.name)).collect();
        for stage in &stages {
            let status = statuses.iter().find(|of| of.pipeline == spec.name && of.stage == stage.name);
            if status.is_some_and(|of| !matches!(of.state, StageState::Paused | StageState::Failed)) {
                continue;
            }
            let group = group_client(&self.reader.0, &stage.group);
            let is_written =
                |topic: &&String| stages.iter().flat_map(|of| &of.to).any(|(to, _)| to == *topic);
            for topic in stage.from.iter().map(|(topic, _)| topic).filter(is_written) {
                if unprocessed(&self.change.snapshot, &group, topic).await? > 0 {
                    return Err(TransferError::Failed(format!(
                        "stage {:?} does not run, and has not written the events of some records that it has taken: let \
                         it process them first",
                        stage.name_in_file()
                    )));
                }
            }
        }
        Ok(())
    }

    async fn check_input(&mut self, part: &Part, topic: &String) -> Result<(), TransferError> {
        let Change { snapshot, history, new, .. } = self.change;
        let partitions = partitions_of(snapshot, [topic]);
        let (starts, ends) =
            (self.reader.starts(&partitions).await?, self.reader.stable_ends(&partitions).await?);
        let saved = self.proposal.start.iter().flat_map(|start| start.offsets_of(part));
        let saved: Vec<_> = saved.filter(|saved| saved.topic == *topic).collect();
        let first = |at: usize| {
            saved.iter().find(|of| of.partition as usize == at).map_or(starts[at], |of| of.offset)
        };
        let unread = (0..ends.len()).map(|at| (ends[at] - first(at)).max(0)).sum();
        self.proposal.status.inputs.insert(topic.clone(), unread);
        let has_events = has_state(&new.spec, part)
            && stages_of(&new.spec, &part.name).any(|stage| {
                stage.from.iter().any(|of| of.0 == *topic)
                    && !stage.reads_rows()
                    && !stage.takes_only_inserts(topic)
            });
        let is_first = self.proposal.start.is_none();
        let is_lost =
            |of: &crate::stored::builds::Succession| of.new.part == *part && of.old.has_lost(topic, snapshot);
        let checkpoints = Checkpoint::all_of(snapshot, &new.spec.name);
        let had_other_topic = |of: &Checkpoint| {
            let ids = of.topics.get(topic).zip(source_of(snapshot, topic));
            !of.replaced.contains(&part.stored_as.to_string())
                && ids.is_some_and(|(then, now)| then.id != now.1.to_string())
        };
        let reread = Reread {
            topic,
            starts_at_beginning: is_first,
            starts_late: is_first && starts.iter().any(|start| *start > 0),
            was_deleted: is_first
                && (checkpoints.iter().any(had_other_topic)
                    || successions(snapshot, &new.spec).iter().any(is_lost)),
            has_events,
        };
        if let Some(flaw) = reread.find_flaw(self.node, history) {
            let remedy = self.other_way(part, &checkpoints).await?;
            self.name_loss(part, &flaw, &remedy);
        }
        Ok(())
    }

    /// Returns the remedy for input that a build can't read as it was.
    async fn other_way(&self, part: &Part, checkpoints: &[Checkpoint]) -> Result<String, TransferError> {
        if let Some(reason) = &self.unusable.as_ref().filter(|_| self.proposal.start.is_none()) {
            return Ok(format!(
                "{reason}; see `millstream pipeline checkpoint list {}`",
                self.change.pipeline()
            ));
        }
        for checkpoint in checkpoints.iter().filter(|_| self.proposal.start.is_none()) {
            if self.problem_with(checkpoint).await?.is_none() {
                return Ok(format!(
                    "add --since or --checkpoint, to start from one of `millstream pipeline checkpoint list {}`",
                    self.change.pipeline()
                ));
            }
        }
        let swap = match &part.query {
            Some(query) if query.is_table && !query.events.is_empty() && !self.change.is_none() => {
                "if the query only gains aggregates, apply with --swap, so that these count from now on; otherwise "
            }
            _ => "",
        };
        Ok(format!("{swap}keep the running stage, and add the new one with another name and another output"))
    }

    /// With other columns, the switch writes all rows. The readers in the same pipeline are part of the build.
    fn check_readers(&mut self, part: &Part) {
        let change = self.change;
        let others = || change.all.iter().filter(|spec| spec.name != change.pipeline());
        let is_counted = |topic: &&String| {
            change.writes_rows(part, topic)
                && others().any(|spec| spec.stages.iter().any(|stage| counts_events(spec, stage, topic)))
        };
        if let Some(topic) = part.to.iter().find(is_counted).filter(|_| change.has_other_columns(part)) {
            self.proposal.status.warnings.push(repeated_rows(&change.new.spec.file, part, topic));
        }
    }

    /// Lookups read the usual topics, which get the build's rows only at its switch.
    fn check_lookups(&mut self, part: &Part) {
        let writes =
            |writer: &&&Part| writer.name != part.name && writer.to.iter().any(|to| part.tables.contains(to));
        if let Some(writer) = self.parts.iter().find(writes).map(|writer| writer.name.clone()) {
            let flaw = format!("it would look up the rows that stage {writer:?} had before this build");
            self.name_loss(part, &flaw, &format!("rebuild stage {writer:?} first, and then this one"));
        }
    }

    async fn check_effects(&mut self, part: &Part) -> Result<(), TransferError> {
        let new = &self.change.new;
        let mut grants = stages_of(&new.spec, &part.name)
            .flat_map(|of| &of.plugins)
            .map(|of| new.document.grants(&of.name));
        if grants.any(|grants| !grants.http.is_empty()) {
            let remedy = match is_read_by(&self.parts, &part.to[0]) {
                true => "rebuild only the stages behind it",
                false => "make sure that the service does no harm then",
            };
            self.name_loss(part, "that repeats its HTTP calls", remedy);
        }
        let mut steps = stages_of(&new.spec, &part.name).flat_map(|of| &of.plugins).map(|used| &used.step);
        if steps.any(|step| step.spares_changes)
            && new.spec.plan.as_ref().is_some_and(|plan| plan.deletes_behind_compaction(&part.name))
        {
            let flaw =
                "if it selects captured changes, it deletes the results of those that compaction has removed";
            self.name_loss(part, flaw, "write \"read: table\" or \"read: events\" in the stage");
        }
        let retimed = timing::retimed_topic(self.change, &self.parts, part);
        if let Some(topic) = retimed.filter(|topic| self.proposal.status.kept_events.contains(topic)) {
            let flaw = format!(
                "its windows or waits have changed, so the events in {topic} may miss records or count them twice"
            );
            self.name_loss(part, &flaw, "write to another topic, or add --resend");
        }
        if let Some(topic) = &part.dead_letter
            && self
                .change
                .all
                .iter()
                .flat_map(|spec| &spec.stages)
                .flat_map(|of| &of.from)
                .any(|of| of.0 == *topic)
        {
            let flaw = format!("the readers of topic {topic} may get the same dead letters again");
            self.name_loss(part, &flaw, "make sure that they do no harm then");
        }
        self.check_replays(part).await
    }

    /// A build finds the records that a replay has written to its inputs, and reads those of later letters again. But it
    /// misses an earlier letter's record if that was replayed to a topic that the build fills itself.
    async fn check_replays(&mut self, part: &Part) -> Result<(), TransferError> {
        // The rows of a table are never replayed.
        let topic = part.dead_letter.as_ref().filter(|_| !self.change.reads_rows(part));
        let Some((topic, start)) = topic.zip(self.proposal.start.as_ref()) else { return Ok(()) };
        let search = timeout(SEARCH_TIME_MAX, self.has_inner_letters(part, topic, start)).await;
        // A reset or a build since may have let a replay skip any letter.
        if !start.replaced.contains(&part.stored_as.to_string()) && !search.unwrap_or(Ok(true))? {
            return Ok(());
        }
        let now = replay_progress(self.node, &self.reader, topic, Some(start)).await?;
        if now != start.replays.get(topic).map_or("", String::as_str) {
            let flaw = format!(
                "letters of topic {topic} were replayed or dismissed since the checkpoint, so their records may be missing"
            );
            self.name_loss(part, &flaw, "start from a later checkpoint, or from the beginning");
        }
        self.proposal.replays.insert(topic.clone(), now);
        Ok(())
    }

    /// False if all letters before a checkpoint come straight from an input of the build.
    async fn has_inner_letters(
        &self,
        part: &Part,
        topic: &str,
        start: &Checkpoint,
    ) -> Result<bool, TransferError> {
        let is_inner = |_, letter: RecordBody<'_>| {
            let header = |name: &str| letter.fields().2.last_of(name.as_bytes()).and_then(|of| of.value);
            let mut inputs =
                part.from.iter().filter(|of| self.parts.iter().all(|writer| !writer.to.contains(of)));
            header(dead_letter_headers::REPARTITIONED).is_some()
                || !inputs.any(|input| header(dead_letter_headers::TOPIC) == Some(input.as_bytes()))
        };
        let partitions = partitions_of(&self.change.snapshot, [topic]);
        let (starts, stable) =
            (self.reader.starts(&partitions).await?, self.reader.stable_ends(&partitions).await?);
        for (at, of) in partitions.iter().enumerate() {
            let end = start.topics.get(topic).and_then(|saved| saved.ends.get(at)).copied().unwrap_or(0);
            if end > 0
                && (starts[at] > 0
                    || stable[at] < end
                    || self.reader.has_record(of, 0..end, is_inner).await?)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn name_loss(&mut self, part: &Part, flaw: &str, remedy: &str) {
        self.proposal.status.warnings.push(loss_of(&self.change.new.spec.file, part, flaw, remedy));
    }
}
