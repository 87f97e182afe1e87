//! Finds the stages and the other pipelines that can change the order in which the records of a group reach a plugin.

use std::collections::{BTreeMap, BTreeSet};

use millstream_description::{Description, Groups, Growth, Waits};

use super::super::order::{is_order_needed, is_ordered_for_others, passes_records, readers, spreads_results};
use super::super::spec::{PipelineSpec, Repartition::Writer, StageDefinition};
use super::super::topics::TopicCatalogue;
use super::facts::Cluster;
use super::{Plan, writes};
use crate::stage::{LostOrder, Position};

/// True for a plugin that compares each record with recent ones, and lets none wait unless the host asks for that.
pub(super) fn judges_at_once(plugin: &Description) -> bool {
    matches!(plugin.groups, Some(Groups::Equal(_)))
        && plugin.grows_with == Some(Growth::RecentRecords)
        && plugin.waits == Waits::ForTime
        && plugin.delay_ms == 0
}

/// Notes the parts that have to restore the order of their records, and the topics in which records have lost it.
pub(super) fn note_spreading(written: &PipelineSpec, plan: &mut Plan, cluster: &Cluster<'_>) {
    let Ok(spec) = written.with_plan(plan) else { return };
    // A new plan must end the stop of `reordered_since`, even if the topics of the cluster show that no order is lost.
    plan.facts.unordered = lost_by_files(&spec, cluster.others).into_values().flatten().collect();
    let spec = spec.with_implied_topics(cluster.topics);
    let own = Spreading { spec: &spec, topics: Some(cluster.topics) };
    let mut foreign = Foreign::new(&spec, cluster.others, own.topics);
    let facts = &mut plan.facts;
    for part in spec.stages.iter().filter(|part| !part.reading.rules.is_legacy() && part.sql.is_none()) {
        let Some(plugin) = part.descriptions().find(|of| of.waits == Waits::ForOrder || judges_at_once(of))
        else {
            continue;
        };
        let ways = own.ways_to(part, plugin);
        let lost = foreign.that_splits_groups(&ways);
        if judges_at_once(plugin) && (ways.spreader.is_some() || !(lost.is_empty() || spec.takes_any_tie)) {
            facts.reordered.insert(part.name.clone());
        }
        facts.unordered.extend(lost);
        facts.unordered.extend(lost_by_applied(&spec, &ways, cluster));
    }
    let inputs = spec.stages.iter().flat_map(|part| &part.from).map(|(topic, _)| topic);
    for topic in inputs.filter(|topic| is_ordered_for_others(&spec, topic)) {
        facts.unordered.extend(foreign.of(topic).lost.map(|lost| (topic.clone(), lost)));
    }
    if spec.takes_any_tie {
        facts.unordered.clear();
    }
}

/// Returns the topics in which earlier versions of the pipeline have spread records, before a plugin needed their numbers.
fn lost_by_applied(
    spec: &PipelineSpec,
    ways: &Ways<'_>,
    cluster: &Cluster<'_>,
) -> BTreeMap<String, LostOrder> {
    let Some(applied) = cluster.others.iter().find(|other| other.name == spec.name) else {
        return BTreeMap::new();
    };
    let mut before = Foreign::new(applied, cluster.others, Some(cluster.topics));
    let pipeline = Spreading { spec: applied, topics: Some(cluster.topics) };
    let own = applied.stages.iter().filter(|part| part.position != Position::View);
    before.parts.extend(own.map(|part| (pipeline, part)));
    let mut lost = before.that_splits_groups(ways);
    let is_noted = |topic: &str| applied.plan.as_ref().is_some_and(|plan| plan.lost_order(topic).is_some());
    lost.retain(|topic, _| is_noted(topic) || !is_order_needed(applied, topic));
    lost
}

/// Returns the parts that judge records at once, although another pipeline has begun to reorder them since their plan.
pub(super) fn reordered_since(spec: &PipelineSpec, all: &[PipelineSpec]) -> Vec<String> {
    let Some(plan) = spec.plan.as_ref().filter(|_| !spec.takes_any_tie) else { return Vec::new() };
    let mut lost = lost_by_files(spec, all);
    lost.retain(|_, topics| topics.keys().any(|topic| !plan.facts.unordered.contains_key(topic)));
    lost.into_keys().collect()
}

/// Returns the inputs with a lost order for each part that judges records at once, as far as the files alone show them.
fn lost_by_files(spec: &PipelineSpec, all: &[PipelineSpec]) -> BTreeMap<String, BTreeMap<String, LostOrder>> {
    let lost = |part: &StageDefinition| {
        let plugin = part.descriptions().find(|of| judges_at_once(of))?;
        let ways = Spreading { spec, topics: None }.ways_to(part, plugin);
        Some((part.name.clone(), Foreign::new(spec, all, None).that_splits_groups(&ways)))
    };
    spec.stages.iter().filter(|part| !part.reading.rules.is_legacy()).filter_map(lost).collect()
}

/// The parts of one pipeline.
#[derive(Clone, Copy)]
pub(super) struct Spreading<'a> {
    pub(super) spec: &'a PipelineSpec,
    /// Without it, only the file says how many partitions a topic has.
    pub(super) topics: Option<&'a dyn TopicCatalogue>,
}

/// The ways on which records reach a plugin within its pipeline.
pub(super) struct Ways<'a> {
    /// A stage that sends the records of a group different ways.
    pub(super) spreader: Option<&'a str>,
    /// Each has a flag: true if the records of a group have one key there, and so one partition.
    topics: Vec<(&'a str, bool)>,
}

impl<'a> Spreading<'a> {
    fn partitions(self, topic: &str) -> Option<i32> {
        let shuffle = self.spec.stages.iter().find(|of| of.repartition == Some(Writer) && writes(of, topic));
        let topic = shuffle.and_then(|of| of.from.first()).map_or(topic, |(input, _)| input);
        let declared = self.spec.topics.iter().find(|of| of.name == topic).and_then(|of| of.partitions);
        declared.max(self.topics.and_then(|topics| topics.partitions_of(topic)))
    }

    fn changes_width(self, part: &StageDefinition, to: &str) -> bool {
        let is_known = |topic: &str| self.topics.is_some() || self.partitions(topic).is_some();
        let differs =
            |from: &str| is_known(from) && is_known(to) && self.partitions(from) != self.partitions(to);
        part.from.iter().any(|(from, _)| differs(from))
    }

    /// True if records that have an order can reach several partitions of an output.
    pub(super) fn spreads_over(self, part: &StageDefinition, to: &str) -> bool {
        (part.descriptions().any(Description::changes_keys) || self.changes_width(part, to))
            && self.partitions(to) != Some(1)
            && (passes_records(part) || spreads_results(part))
    }

    pub(super) fn spreads(self, part: &StageDefinition) -> bool {
        part.to.iter().any(|(to, _)| self.spreads_over(part, to))
    }

    pub(super) fn ways_to(self, part: &'a StageDefinition, plugin: &Description) -> Ways<'a> {
        let spec = self.spec;
        let shuffle = spec.stages.iter().find(|of| of.repartitions_for(part));
        let mut seen = BTreeSet::from_iter(shuffle.unwrap_or(part).from.iter().map(|(topic, _)| topic));
        seen.retain(|topic| plugin.versions_of.as_ref().is_none_or(|versions| versions == *topic));
        let is_keyed = |topic| shuffle.is_none_or(|shuffle| keeps_keys(shuffle, topic, false));
        let mut open = Vec::from_iter(seen.iter().map(|topic| (*topic, is_keyed(topic))));
        let mut ways = Ways { spreader: None, topics: Vec::new() };
        while let Some((topic, is_keyed)) = open.pop() {
            ways.topics.push((topic, is_keyed));
            for writer in spec.stages.iter().filter(|of| writes(of, topic)) {
                let stage = readers(spec, writer).find(|of| writer.repartitions_for(of)).unwrap_or(writer);
                let versions = stage.descriptions().find_map(|of| of.versions_of.as_ref());
                for (from, _) in writer.from.iter().filter(|(from, _)| Some(from) != versions) {
                    let (keeps, passes) = (keeps_keys(writer, from, true), passes_records(writer));
                    let stays = is_keyed || writer.to.is_empty() || (keeps && stage.name != writer.name);
                    let is_new = passes && seen.insert(from);
                    if (passes && !is_new) || (!stays && self.spreads_over(writer, topic)) {
                        ways.spreader.get_or_insert(writer.name_in_file());
                    }
                    open.extend(is_new.then_some((from, is_keyed && keeps)));
                }
            }
        }
        ways
    }

    /// Returns what is lost in an output of a part, if `before` is lost in its inputs.
    fn behind(self, part: &StageDefinition, to: &str, before: Option<LostOrder>) -> Option<LostOrder> {
        let sets_keys = |of: &StageDefinition| of.from.iter().any(|(from, _)| !keeps_keys(of, from, false));
        // Behind the shuffle of equal records, they get their own keys back.
        let compares = part.descriptions().any(|plugin| matches!(plugin.groups, Some(Groups::Equal(_))));
        let mut shuffles = self.spec.stages.iter().filter(|of| compares && of.repartitions_for(part));
        let has_new_keys = sets_keys(part) || shuffles.any(sets_keys);
        let mut own_plugins = part.plugins.iter().filter(|used| used.step.index.is_none());
        let gathers = self.partitions(to) == Some(1)
            || own_plugins.any(|used| {
                used.config.as_ref().and_then(|shuffle| shuffle["by"].as_array()).is_some_and(Vec::is_empty)
            });
        match before {
            _ if !has_new_keys && !self.changes_width(part, to) => before,
            None => (!gathers).then_some(LostOrder::BetweenPartitions),
            Some(_) if has_new_keys => Some(LostOrder::Everywhere),
            Some(_) => before.max(Some(LostOrder::BetweenKeys)),
        }
    }
}

/// True if a part keeps the keys of an input. With `or_restores`, its shuffle may carry them in a header.
fn keeps_keys(part: &StageDefinition, topic: &str, or_restores: bool) -> bool {
    part.plugins.iter().all(|used| match used.config.as_ref().filter(|_| used.step.index.is_none()) {
        Some(shuffle) if or_restores && shuffle["key_header"].is_string() => true,
        Some(shuffle) => shuffle["by"].get(topic).unwrap_or(&shuffle["by"]).to_string().contains("\"$key\""),
        None => !used.step.description.changes_keys(),
    })
}

/// The way of a topic's records through other pipelines.
#[derive(Clone, Default)]
struct Past {
    lost: Option<LostOrder>,
    /// The topics that they have passed.
    topics: BTreeSet<String>,
}

impl Past {
    /// Adds another way. The records of a topic that both have can overtake each other.
    fn merge(mut self, other: Self) -> Self {
        let meet = (!self.topics.is_disjoint(&other.topics)).then_some(LostOrder::Everywhere);
        self.lost = self.lost.max(other.lost).max(meet);
        self.topics.extend(other.topics);
        self
    }
}

/// The parts that write to a pipeline's inputs: those of other pipelines, and its own views.
struct Foreign<'a> {
    parts: Vec<(Spreading<'a>, &'a StageDefinition)>,
    known: BTreeMap<String, Past>,
}

impl<'a> Foreign<'a> {
    fn new(own: &'a PipelineSpec, all: &'a [PipelineSpec], topics: Option<&'a dyn TopicCatalogue>) -> Self {
        let specs = all.iter().filter(|other| other.name != own.name).chain([own]);
        let parts =
            specs.flat_map(|spec| spec.stages.iter().map(move |part| (Spreading { spec, topics }, part)));
        let parts = parts.filter(|(of, part)| of.spec.name != own.name || part.position == Position::View);
        Self { parts: parts.collect(), known: BTreeMap::new() }
    }

    fn that_splits_groups(&mut self, ways: &Ways<'_>) -> BTreeMap<String, LostOrder> {
        let lost = |&(topic, is_keyed): &(&str, bool)| {
            let lost = self.of(topic).lost.filter(|lost| !is_keyed || *lost == LostOrder::Everywhere)?;
            Some((topic.to_owned(), lost))
        };
        ways.topics.iter().filter_map(lost).collect()
    }

    fn of(&mut self, topic: &str) -> Past {
        if let Some(known) = self.known.get(topic) {
            return known.clone();
        }
        // This ends a circle, which a later check refuses.
        self.known.insert(topic.to_owned(), Past::default());
        let writers: Vec<_> = self.parts.iter().copied().filter(|(_, part)| writes(part, topic)).collect();
        let mut past = Past::default();
        for (pipeline, part) in
            writers.into_iter().filter(|(_, of)| passes_records(of) || spreads_results(of))
        {
            let stage = readers(pipeline.spec, part).find(|of| part.repartitions_for(of)).unwrap_or(part);
            let versions = stage.descriptions().find_map(|of| of.versions_of.as_ref());
            let inputs = part.from.iter().filter(|(from, _)| passes_records(part) && Some(from) != versions);
            let mut way = inputs.map(|(from, _)| self.of(from)).fold(Past::default(), Past::merge);
            if part.position != Position::View {
                way.lost = pipeline.behind(part, topic, way.lost);
            }
            past = past.merge(way);
        }
        past.topics.insert(topic.to_owned());
        self.known.insert(topic.to_owned(), past.clone());
        past
    }
}
