//! Names the topics and groups of a build.

use millstream_runtime::pipeline::{Pipeline, PipelineSpec, StageDefinition};
use millstream_runtime::stage::StoredName;
use millstream_runtime::state::changelog_topic;

use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::proposal::Proposal;
use crate::proposal::scope::{Change, is_read_by};
use crate::stage_topics::shuffles;
use crate::stored::document::PipelineDocument;
use crate::stored::parts::Part;
use crate::stored::rebuilds::{Layout, NewStage, OldStage, Output, RESENT, Role};
use crate::stored::works::{has_state, in_order};

struct Planner<'a> {
    change: &'a Change,
    proposal: &'a Proposal,
    layout: Layout,
}

/// The topics of the file must exist.
pub(super) fn lay_out(
    node: &Dependencies,
    document: &PipelineDocument,
    pipeline: &Pipeline,
    proposal: &Proposal,
) -> Result<Layout, PipelineError> {
    let change = &Change::new(node, document)?;
    let parts: Vec<&Part> =
        change.new.parts.iter().filter(|part| proposal.parts.contains(&part.name)).collect();
    let old_parts: Vec<&Part> = parts.iter().filter_map(|part| change.old_part(part)).collect();
    let (old_stages, stages) = (in_order(&change.old.spec, &old_parts), in_order(&change.new.spec, &parts));
    let mut planner = Planner {
        change,
        proposal,
        layout: Layout { replays: proposal.replays.clone(), ..Layout::default() },
    };
    planner.layout.old_stages = old_stages.iter().map(|stage| old_stage(&pipeline.name, stage)).collect();
    for part in &parts {
        planner.add_outputs(part, &parts)?;
    }
    for stage in stages {
        let part =
            parts.iter().find(|part| part.name == stage.name_in_file()).expect("the stages are the parts'");
        let old_name = change.old_part(part).map(|old| old.name.as_str());
        let replaces = (0..old_stages.len()).filter(|at| Some(old_stages[*at].name_in_file()) == old_name);
        let has_state = pipeline.stages.iter().any(|of| of.name == stage.name && of.has_state());
        planner.add_stage(stage, has_state, replaces.collect())?;
    }
    if !proposal.status.resent_events.is_empty() {
        planner.add_topic(RESENT, 1, Role::Resent, true);
    }
    let mut layout = planner.layout;
    let stores = old_stages.iter().flat_map(|stage| {
        [stage.stored_name(&pipeline.name).changelog()]
            .into_iter()
            .chain(stage.shuffle_input().map(str::to_owned))
    });
    layout.obsolete =
        stores.filter(|of| !layout.topics.contains_key(of) && change.snapshot.topic(of).is_some()).collect();
    Ok(layout)
}

fn names(topics: &[(String, millstream_runtime::pipeline::Place)]) -> Vec<String> {
    topics.iter().map(|(topic, _)| topic.clone()).collect()
}

fn old_stage(pipeline: &str, stage: &StageDefinition) -> OldStage {
    OldStage {
        name: stage.name.clone(),
        from: names(&stage.from),
        to: names(&stage.to),
        stored: stage.stored_name(pipeline),
        group: stage.group.clone(),
    }
}

impl Planner<'_> {
    fn partitions(&self, topic: &str) -> Result<i32, PipelineError> {
        let own = self.layout.topics.get(topic).map(|output| output.partitions);
        own.or_else(|| self.change.snapshot.partition_count(topic)).ok_or_else(|| {
            PipelineError::NotBuildable {
                pipeline: self.change.new.spec.name.clone(),
                reason: format!("topic {topic} does not exist"),
            }
        })
    }

    /// The names begin like those of the pipeline's changelogs, so that permissions for their prefix cover them.
    fn add_topic(&mut self, topic: &str, partitions: i32, role: Role, is_kept: bool) {
        let name = format!("build-{}.topic-{}", self.proposal.status.id, self.layout.topics.len());
        let hidden = is_kept.then(|| changelog_topic(&self.change.new.spec.name, &name));
        self.layout.topics.entry(topic.to_owned()).or_insert(Output { hidden, partitions, role });
    }

    fn add_outputs(&mut self, part: &Part, parts: &[&Part]) -> Result<(), PipelineError> {
        let old = self.change.old_part(part);
        for topic in &part.to {
            let is_table = self.change.writes_rows(part, topic);
            let role = if is_table { self.role_of_rows(part, old) } else { Role::Events };
            let is_kept =
                is_table || is_read_by(parts, topic) || self.proposal.status.resent_events.contains(topic);
            self.add_topic(topic, self.partitions(topic)?, role, is_kept);
        }
        if let Some(topic) = &part.dead_letter {
            self.add_topic(topic, self.partitions(topic)?, Role::Letters, true);
        }
        let letters = [Some(part), old].into_iter().flatten().filter_map(|of| of.dead_letter.clone());
        self.layout.parts.insert(part.stored_as.to_string(), letters.collect());
        Ok(())
    }

    fn role_of_rows(&self, part: &Part, old: Option<&Part>) -> Role {
        let Change { old: before, new: after, .. } = self.change;
        let Some(old) = old else { return Role::Rows { has_other_columns: false, has_other_keys: false } };
        let key = |spec: &PipelineSpec, part: &Part| {
            let plugins =
                spec.stages.iter().filter(|of| of.name == part.name).flat_map(StageDefinition::descriptions);
            let groups: Vec<_> =
                plugins.filter(|_| part.query.is_none()).filter_map(|of| of.groups.clone()).collect();
            (part.query.as_ref().map(|query| query.key.clone()), groups, has_state(spec, part))
        };
        Role::Rows {
            has_other_columns: self.change.has_other_columns(part),
            has_other_keys: key(&before.spec, old) != key(&after.spec, part),
        }
    }

    fn add_stage(
        &mut self,
        stage: &StageDefinition,
        has_state: bool,
        replaces: Vec<usize>,
    ) -> Result<(), PipelineError> {
        let pipeline = &self.change.new.spec.name;
        if let Some(shuffle) = stage.shuffle_input() {
            self.add_topic(shuffle, self.shuffle_partitions(stage, shuffle)?, Role::Shuffle, true);
        }
        let hidden = StoredName::new(
            pipeline,
            &format!("build-{}.{}", self.proposal.status.id, self.layout.stages.len()),
        );
        let stored = stage.stored_name(pipeline);
        if has_state {
            let counts: Result<Vec<i32>, _> =
                stage.from.iter().map(|(topic, _)| self.partitions(topic)).collect();
            let partitions = counts?.into_iter().max().expect("a stage has an input");
            let output = Output { hidden: Some(hidden.changelog()), partitions, role: Role::State };
            self.layout.topics.insert(stored.changelog(), output);
        }
        self.layout.stages.push(NewStage {
            name: stage.name.clone(),
            from: names(&stage.from),
            to: names(&stage.to),
            stored,
            group: stage.group.clone(),
            hidden_group: hidden.default_group(),
            hidden,
            reads_rows: stage.reads_rows(),
            replaces,
        });
        Ok(())
    }

    fn shuffle_partitions(&self, reader: &StageDefinition, shuffle: &str) -> Result<i32, PipelineError> {
        let spec = &self.change.new.spec;
        if let Some(saved) = self.proposal.start.as_ref().and_then(|start| start.topics.get(shuffle)) {
            return Ok(i32::try_from(saved.ends.len()).expect("it was a number of partitions"));
        }
        let inputs = match &reader.piece {
            Some(piece) if piece.is_single() => return Ok(1),
            Some(_) => shuffles::inputs_of(spec, reader),
            None => {
                let writers = spec.stages.iter().filter(|writer| writer.repartitions_for(reader));
                writers.map(|writer| writer.from[0].0.as_str()).collect()
            }
        };
        inputs.into_iter().try_fold(1, |most, input| Ok(self.partitions(input)?.max(most)))
    }
}
