//! Lets each record count once in the stages behind those that a reset moves back.
//!
//! If a whole pipeline is reset, its stages write the topics between them again. So the readers of these topics skip
//! what is there, and begin without state. That would lose records that others have written to such a topic. Then the
//! topic counts as an input: it is read again, and the parts that write it stay where they are.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_api::graph::NodeKind;
use millstream_api::pipelines::ResetOffset;
use millstream_api::position::Position;
use millstream_client::{Cluster, high_watermarks, retry};
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{PipelineSpec, Problem, StageDefinition};
use millstream_runtime::stage::TopicPartition;
use tokio::time::{Instant, timeout_at};

use crate::backend::{Documents, Snapshot};
use crate::error::{PipelineError, ResetError, list};
use crate::offsets::RETRY_TIME_MAX;
use crate::problems::warning_of;
use crate::reset::Planned;
use crate::stored::history::{History, change_history};
use crate::stored::parts::{Flow, Part};
use crate::stored::{applied_specs, has_changelog};
use crate::writers::{SEARCH_TIME_MAX, Writers, find_writers};

pub(crate) struct Replay {
    pipeline: String,
    /// The parts of all pipelines.
    pub(super) parts: Vec<Part>,
    is_forced: bool,
    /// The parts that are not reset, by their names in the file.
    kept: BTreeSet<String>,
    /// The topics whose readers skip what is there.
    pub(crate) rewritten: BTreeSet<String>,
    /// The stages whose state has no description, and counts as totals.
    pub(super) lasting: BTreeSet<String>,
    /// The topics that may have records of producers, each with the reason why that is not known.
    unsearched: Vec<(String, &'static str)>,
    pub(crate) warnings: Vec<Problem>,
}

impl Replay {
    /// Warns that a stage with `by` goes back without the stage that reads its input.
    pub(crate) fn warn_of_reader(&mut self, reader: &StageDefinition, writer: &StageDefinition) {
        let (pipeline, reader, writer) = (&self.pipeline, &reader.name, &writer.name);
        let message = format!(
            "stage {reader:?} reads only what {writer} has passed on, and no records from before it had \"by\""
        );
        let remedy = format!("to read its input again, pause the pipeline, and reset {pipeline}/{writer}");
        self.warn(message, remedy);
    }

    pub(crate) fn keeps(&self, stage: &StageDefinition) -> bool {
        self.kept.contains(stage.name_in_file())
    }

    /// Leaves check stages where they are, unless their input is written again. Other stages take the offsets of a check
    /// as proof that no row before them has changed. One that the user has named is moved only by force.
    pub(super) fn leave_checks(
        &mut self,
        stages: &mut Vec<&StageDefinition>,
        is_named: bool,
    ) -> Result<(), ResetError> {
        if !is_named {
            let is_rewritten = |(topic, _): &(String, _)| self.rewritten.contains(topic);
            stages.retain(|stage| !stage.is_check() || stage.from.iter().any(is_rewritten));
        } else if let Some(check) = stages.iter().find(|stage| stage.is_check()) {
            self.refuse(
                format!("if stage {:?} skips an update, other stages count it as a new row", check.name),
                "reset it to `beginning`, or write \"read: events\" in those stages".to_owned(),
            )?;
        }
        Ok(())
    }

    fn own(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| part.pipeline == self.pipeline && part.has_progress())
    }

    fn part_of(&self, stage: &StageDefinition) -> Option<&Part> {
        self.own().find(|part| part.name == stage.name_in_file())
    }

    /// Returns the topics whose records reach a stage.
    pub(super) fn upstream_of(&self, stage: &StageDefinition) -> BTreeSet<String> {
        let inputs = self.part_of(stage).into_iter().flat_map(|part| &part.from);
        Flow::of(&self.parts).upstream(inputs).into_iter().cloned().collect()
    }

    /// Returns the topics that are written again on the way from one part that is reset to another.
    fn topics_between(&self) -> BTreeSet<String> {
        let flow = Flow::of(&self.parts);
        let reset = || self.own().filter(|part| !self.kept.contains(&part.name));
        let written = flow.downstream(reset().flat_map(Part::outputs));
        let read = flow.upstream(reset().flat_map(|part| &part.from));
        written.intersection(&read).map(|topic| (*topic).clone()).collect()
    }

    /// True if a part writes the topic that does not write its records again.
    fn has_other_writer(&self, topic: &String, between: &BTreeSet<String>) -> bool {
        self.parts.iter().any(|part| match part.kind {
            NodeKind::Ingest => part.dead_letter.as_ref() == Some(topic),
            _ if !part.outputs().any(|output| output == topic) => false,
            _ if part.pipeline == self.pipeline && part.has_progress() => self.kept.contains(&part.name),
            _ => !part.from.iter().all(|input| between.contains(input)),
        })
    }

    /// Leaves the parts in front of a topic where they are.
    fn keep_writers(&mut self, topic: &String) {
        let upstream = Flow::of(&self.parts).upstream([topic]);
        let writers = self.own().filter(|part| part.outputs().any(|output| upstream.contains(output)));
        let names: Vec<String> = writers.map(|part| part.name.clone()).collect();
        let message = format!(
            "not reset: {}; topic {topic} also has records of others, so it is read again as it is",
            list(&names)
        );
        let remedy =
            "to process the input in front of it again, give the others a topic of their own".to_owned();
        self.warn(message, remedy);
        self.kept.extend(names);
    }

    pub(super) fn warn(&mut self, message: String, remedy: String) {
        self.warnings.push(warning_of(&self.pipeline, message, Some(remedy)));
    }

    /// Refuses the reset. If it is forced, only warns.
    pub(super) fn refuse(&mut self, message: String, remedy: String) -> Result<(), ResetError> {
        if !self.is_forced {
            return Err(ResetError::NeedsForce(format!("{message}; {remedy}")));
        }
        self.warn(message, remedy);
        Ok(())
    }

    /// Refuses to skip a topic if results would lack the records that producers may have written to it.
    fn check_unsearched(
        &mut self,
        planned: &[Planned],
        has_own_state: impl Fn(&Part) -> bool,
    ) -> Result<(), ResetError> {
        for (topic, reason) in std::mem::take(&mut self.unsearched) {
            let behind = Flow::of(&self.parts).downstream([&topic]);
            let mut offsets = planned.iter().flat_map(|reset| &reset.offsets);
            // A part without state has passed on what it has read.
            let is_lost = offsets.any(|of| of.topic == topic && of.from.unwrap_or(0) < of.to)
                || self
                    .own()
                    .any(|part| has_own_state(part) && part.from.iter().any(|input| behind.contains(input)));
            if is_lost && self.rewritten.contains(&topic) {
                self.refuse(
                format!("topic {topic} {reason}, so records of other producers can't be found in it: they would be skipped"),
                "if it has any, produce them again".to_owned(),
            )?;
            }
        }
        Ok(())
    }

    /// Moves the readers of rewritten topics to their ends, and puts them first: if the reset is interrupted, the
    /// stages in front of them still go back when it is repeated.
    pub(crate) async fn skip_rewritten(
        &self,
        planned: &mut [Planned],
        to: Position,
    ) -> Result<(), ResetError> {
        if self.rewritten.is_empty() {
            return Ok(());
        }
        for Planned { stage, group, offsets, .. } in planned.iter_mut() {
            for offset in offsets {
                if !self.rewritten.contains(&offset.topic) {
                    continue;
                }
                let of =
                    [TopicPartition { topic: offset.topic.as_str().into(), partition: offset.partition }];
                // The marker of the last transaction may still be on its way.
                let ends = retry(RETRY_TIME_MAX, || high_watermarks(&group.cluster, &of)).await;
                offset.to = ends.map_err(|error| ResetError::of(stage, error.to_port_error()))?[&of[0]];
            }
        }
        let flow = Flow::of(&self.parts);
        let going_back = planned.iter().filter(|reset| to == Position::Beginning || reset.goes_back());
        let again = flow
            .downstream(going_back.filter_map(|reset| self.part_of(&reset.stage)).flat_map(Part::outputs));
        let inputs = |reset: &Planned| self.part_of(&reset.stage).into_iter().flat_map(|part| &part.from);
        for reset in planned.iter_mut() {
            reset.begins_anew = inputs(reset).any(|input| again.contains(input));
        }
        planned.sort_by_cached_key(|reset| {
            let upstream = flow.upstream(inputs(reset));
            std::cmp::Reverse(upstream.iter().filter(|topic| self.rewritten.contains(**topic)).count())
        });
        Ok(())
    }
}

impl Planned {
    /// True if it writes outputs again.
    pub(super) fn goes_back(&self) -> bool {
        self.stage.runner == Some(RunnerKind::Source) || self.offsets.iter().any(ResetOffset::goes_back)
    }
}

/// Finds the parts that stay and the topics that are written again. There are none unless `is_whole`.
pub(crate) async fn plan_replay(
    documents: &dyn Documents,
    cluster: &Arc<Cluster>,
    pipeline: &str,
    is_whole: bool,
    is_forced: bool,
) -> Result<Replay, ResetError> {
    let mut replay = Replay {
        pipeline: pipeline.to_owned(),
        parts: Part::applied(&documents.snapshot()),
        is_forced,
        kept: BTreeSet::new(),
        rewritten: BTreeSet::new(),
        lasting: BTreeSet::new(),
        unsearched: Vec::new(),
        warnings: Vec::new(),
    };
    if !is_whole {
        return Ok(replay);
    }
    let deadline = Instant::now() + SEARCH_TIME_MAX;
    for topic in replay.topics_between() {
        match timeout_at(deadline, find_writers(documents, cluster, &replay.parts, &topic)).await {
            Ok(Ok(Writers::OnlyParts)) => {}
            Ok(Ok(Writers::AlsoProducers)) => replay.keep_writers(&topic),
            Ok(Ok(Writers::Unknown)) => {
                replay.unsearched.push((topic, "is written at least once or was restored"))
            }
            Ok(Err(error)) => {
                return Err(ResetError::Unavailable {
                    stage: pipeline.to_owned(),
                    error: error.to_port_error(),
                });
            }
            Err(_) => replay.unsearched.push((topic, "is too large")),
        }
    }
    loop {
        let between = replay.topics_between();
        match between.iter().find(|topic| replay.has_other_writer(topic, &between)) {
            Some(topic) => replay.keep_writers(topic),
            None => return Ok(Replay { rewritten: between, ..replay }),
        }
    }
}

/// Refuses a reset after which records count twice or not at all, and notes the topics that will have them twice.
pub(crate) async fn note_duplicates(
    documents: &dyn Documents,
    replay: &mut Replay,
    planned: &[Planned],
) -> Result<(), PipelineError> {
    let (snapshot, pipeline) = (documents.snapshot(), replay.pipeline.clone());
    let id_of = |topic: &String| Some(snapshot.topic(topic)?.id.to_string());
    let history = History::of_all(&snapshot);
    let meets_both = |offset: &ResetOffset| {
        id_of(&offset.topic).is_some_and(|id| {
            history.rewritten.contains(&id) || offset.to < history.new_rows_start(&id, offset.partition)
        })
    };
    let specs = applied_specs(&snapshot);
    let has_own_state = |part: &Part| has_own_state(&snapshot, &specs, part);
    let takes_rows = |part: &Part| takes_rows(&snapshot, &specs, part);
    replay.check_unsearched(planned, has_own_state)?;
    for reset in planned {
        let is_table_of_query = reset.stage.piece.is_some() && reset.stage.reads_rows();
        if is_table_of_query || replay.part_of(&reset.stage).is_some_and(takes_rows) {
            continue;
        }
        let is_outdated = |of: &&ResetOffset| {
            of.goes_back() && id_of(&of.topic).is_some_and(|id| history.of_old_builds.contains(&id))
        };
        if let Some(ResetOffset { topic, .. }) = reset.offsets.iter().find(is_outdated) {
            let name = reset.stage.name_in_file();
            replay.refuse(
                format!(
                    "topic {topic} has the events from before a rebuild, and {name:?} would read them again"
                ),
                format!("to get those of the present version, run `millstream pipeline rebuild {pipeline}`"),
            )?;
        }
        let twice = reset.offsets.iter().filter(|offset| offset.goes_back() && meets_both(offset));
        for topic in twice.map(|offset| &offset.topic).collect::<BTreeSet<_>>() {
            let name = reset.stage.name_in_file();
            replay.refuse(
                format!(
                    "a rebuild or an earlier reset has written records of topic {topic} twice, and {name:?} may read both"
                ),
                "to count each record once, reset the whole pipeline that writes the topic".to_owned(),
            )?;
        }
    }
    let going_back = planned.iter().filter(|reset| reset.goes_back() || reset.begins_anew);
    let outputs = going_back.filter_map(|reset| replay.part_of(&reset.stage)).flat_map(Part::outputs);
    let again = Flow::of(&replay.parts).downstream(outputs);
    let ids: Vec<String> = again.iter().filter_map(|topic| id_of(topic)).collect();
    let is_reset = |part: &Part| planned.iter().any(|reset| replay.part_of(&reset.stage) == Some(part));
    let readers = replay.parts.iter().filter(|part| part.has_progress() && !is_reset(part));
    let readers = readers.filter(|part| !(takes_rows(part) && has_own_state(part)));
    let readers = readers.filter(|part| !part.queries_only_rows_of(&again));
    let readers: Vec<&Part> =
        readers.filter(|part| part.from.iter().any(|input| again.contains(input))).collect();
    if !readers.is_empty() {
        let labels: Vec<String> = readers.iter().map(|part| part.label_in(&pipeline)).collect();
        let remedy = match readers.iter().all(|part| part.pipeline == pipeline) {
            true => format!("to count each record once, pause and reset the whole pipeline: `millstream pipeline reset {pipeline} --to POSITION`"),
            false => "to count each record once, pause these before you resume, and reset each first to `beginning` with `--force`, \
                      which deletes its state, and then to `end`"
                .to_owned(),
        };
        let message = format!("{} will get records a second time", list(&labels));
        // Parts without state only pass on what the reset is meant to write again.
        let mut of_events = readers.iter().filter(|part| !takes_rows(part));
        if of_events.any(|part| has_own_state(part)) {
            replay.refuse(format!("{message}, and count them twice"), remedy)?;
        } else {
            replay.warn(message, remedy);
        }
    }
    change_history(documents, &pipeline, |history| history.rewritten.extend(ids)).await
}

fn has_own_state(snapshot: &Snapshot, specs: &[PipelineSpec], part: &Part) -> bool {
    let stages = specs.iter().filter(|spec| spec.name == part.pipeline).flat_map(|spec| &spec.stages);
    let mut plugins = stages.filter(|stage| stage.name == part.name).flat_map(StageDefinition::descriptions);
    // The queue of a sink counts nothing.
    part.is_query_with_state()
        || (part.kind != NodeKind::Sink
            && has_changelog(snapshot, &part.pipeline, &part.name)
            && plugins.all(|plugin| plugin.looks_up.is_none()))
}

/// A row that comes again replaces itself, unless state takes it as an event.
fn takes_rows(snapshot: &Snapshot, specs: &[PipelineSpec], part: &Part) -> bool {
    specs.iter().filter(|spec| spec.name == part.pipeline).any(|spec| {
        let is_table =
            |topic: &String| spec.plan.as_ref().and_then(|plan| plan.kind_of(topic)) == Some("table");
        spec.stages.iter().any(|stage| stage.name == part.name && stage.reading.is_regrouped)
            || (!has_own_state(snapshot, specs, part) && part.from.iter().all(is_table))
    })
}
