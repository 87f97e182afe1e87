//! Follows the columns of a topic's key to a join, so that its shuffle can give the keys of both inputs one form.
//!
//! Totals by `[day, shop]` have the key `[2,1]`, and a query writes `{"shop":1,"day":2}`. Beside totals by `[shop, day]`,
//! both become `[1,2]`. `builtin:rekey` does that with each row; this module chooses the form.

use std::collections::BTreeMap;

use millstream_description::{Description, GroupField, Groups, Keys};
use millstream_value::key::likeness;
use serde::{Deserialize, Serialize};

use super::super::problem::Problems;
use super::super::spec::{BUILTIN, PipelineSpec, StageDefinition, builtin_of, fields_in};
use super::edge::maps_rows;
use super::former::FormerOutput;
use super::planner::writes;
use super::{Facts, Plan};
use crate::own_plugins::REKEY;
use crate::stage::{EqualKeys, KeyNames, KeyWriter};

/// A longer way is a circle, which another check reports.
const STEPS_MAX: usize = 64;

/// The columns of which a stage makes the keys of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeyColumns {
    names: Vec<String>,
    form: Form,
    /// True if edition 2 has written `7` in the place of `"7"`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    lacks_quotes: bool,
    /// True for the groups of totals, which are neither arrays nor objects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_scalars: bool,
    /// True if only the description of a user's plugin says that its keys have this form.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_presumed: bool,
}

/// If two inputs differ, the results have the form that comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Form {
    /// Fields that the `by` of a join lists. A single one may hold a whole composite key.
    Listed,
    /// The values in their order, or the only one by itself.
    Array,
    Object,
    /// An array that may have further values, like the rank in a top list.
    Beginning,
}

/// The setting `columns` of a join's shuffle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::pipeline) struct JoinKey {
    /// The key that the records of both inputs get. A join with a foreign key has none, because only its plugin knows
    /// the fields of that key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    common: Option<KeyColumns>,
    /// The known keys of the inputs, by topic.
    topics: BTreeMap<String, KeyColumns>,
    /// True if `topics` has all keys that are compared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    knows_all: bool,
}

/// Returns the key of each join that has the current rules, and a foreign key or an input whose columns are known.
/// `others` may include the applied version of the pipeline.
pub(super) fn join_keys(
    spec: &PipelineSpec,
    facts: &Facts,
    others: &[PipelineSpec],
    problems: &mut Problems,
) -> BTreeMap<String, JoinKey> {
    let pipelines = Pipelines::new(spec, facts, others);
    let mut keys = BTreeMap::new();
    for part in spec.stages.iter().filter(|part| !facts.rules_of(&part.name).is_legacy()) {
        let of_topic = |topic: &String| pipelines.key_for_join(&part.name, topic, 0);
        let of_some_rows = |topic: &String| of_topic(topic).or_else(|| pipelines.key_of_some_rows(topic));
        let key = JoinKey::of(part, spec, facts, of_some_rows).filter(JoinKey::has_field);
        let Some(key) = key.or_else(|| JoinKey::of(part, spec, facts, of_topic)) else { continue };
        for (topic, place) in &part.from {
            let both = key.topics.get(topic).zip(key.common.as_ref());
            if let Some((own, common)) = both.filter(|(own, common)| !own.can_match(common)) {
                let message = format!(
                    "stage {:?} joins rows by their keys, but the key ({}) of {topic} does not match the key ({})",
                    part.name,
                    own.names.join(", "),
                    common.names.join(", ")
                );
                let remedy = "give both keys the same columns, or name the fields to compare in \"by\"";
                problems.error(*place, message, Some(remedy.to_owned()));
            }
            if spec.edition == 1 && key.topics.get(topic).is_some_and(|own| own.lacks_quotes) {
                let message = format!(
                    "stage {:?} would miss rows of {topic}, in whose keys edition 2 writes 7 for \"7\"",
                    part.name
                );
                problems.error(*place, message, Some("write \"edition: 2\" in this file, too".to_owned()));
            }
        }
        keys.insert(part.name.clone(), key);
    }
    keys
}

/// Returns what is known of the keys in each lookup that has the current rules.
pub(super) fn lookup_keys(
    spec: &PipelineSpec,
    facts: &Facts,
    others: &[PipelineSpec],
) -> BTreeMap<String, KeyNames> {
    let pipelines = Pipelines::new(spec, facts, others);
    let of_part = |part: &StageDefinition| {
        let (topic, record) = pipelines.lookup_of(part)?;
        let names = |key: Option<KeyColumns>| {
            key.filter(|key| key.form == Form::Array && key.names.len() > 1 && !key.is_listed_in(spec))
                .map(|key| key.names)
                .unwrap_or_default()
        };
        // A topic keeps its rows when its writer is deleted.
        let before = pipelines.applied.and_then(|facts| facts.lookup_keys.get(&part.name));
        let of_table = pipelines.key_of(topic, 0);
        let is_left = pipelines.writers(topic).is_empty();
        let of_some_rows = pipelines.key_of_some_rows(topic);
        // The last writer may have had another key than the lookup was planned with.
        let is_last =
            |before: &&KeyNames| of_table.is_none() && (of_some_rows.is_none() || before.columns.len() < 2);
        let (table, writer, columns) = match before.filter(|before| is_left && is_last(before)) {
            Some(before) => (before.table.clone(), before.writer.clone(), before.columns.clone()),
            None => {
                let whole = of_table.as_ref().or(of_some_rows.as_ref().filter(|_| is_left));
                let columns = whole.and_then(KeyColumns::all_names).unwrap_or_default();
                (names(of_table.clone()), of_table.as_ref().and_then(KeyColumns::writer), columns.to_vec())
            }
        };
        let record_width = record.as_ref().and_then(KeyColumns::all_names).map(<[String]>::len);
        let record_width = record_width.filter(|_| !columns.is_empty());
        // No array found an object in release 0.4, so only the order against another array can be meant.
        let record = match record {
            Some(record) if table.is_empty() => record.names_for_objects(of_table),
            record => names(record),
        };
        let writer = writer.or_else(|| of_some_rows?.writer());
        Some((part.name.clone(), KeyNames { record, table, writer, columns, record_width }))
            .filter(|(_, names)| *names != KeyNames::default())
    };
    spec.stages.iter().filter(|part| !facts.rules_of(&part.name).is_legacy()).filter_map(of_part).collect()
}

impl Plan {
    /// Returns `None` under the legacy rules.
    pub(in crate::pipeline) fn equal_keys(&self, part: &str, table: &str, edition: u8) -> Option<EqualKeys> {
        let mut plugins = self.facts.descriptions.get(part)?.iter();
        let is_looked_up = plugins.any(|plugin| plugin.looks_up.as_deref() == Some(table));
        let names = self.facts.lookup_keys.get(part).filter(|_| is_looked_up).cloned().unwrap_or_default();
        (!self.rules_of(part).is_legacy()).then_some(EqualKeys { names, ignores_quotes: edition > 1 })
    }
}

fn joins_by_time(plugin: &Description) -> bool {
    plugin.joins && plugin.groups == Some(Groups::Key)
}

/// True if the keys behind a plugin have the same columns. In the first edition, any conversion but an encoding may be meant
/// to give a key the form that a producer writes.
fn keeps_keys(plugin: &Description, edition: u8) -> bool {
    let is_same = edition > 1 || plugin.encodes || plugin.decodes;
    (plugin.keys == Keys::Kept || (plugin.keys == Keys::Converted && is_same))
        && (maps_rows(plugin) || matches!(plugin.groups, Some(Groups::Key | Groups::Equal(_))))
}

impl JoinKey {
    /// Returns `None` for a part that is not a join.
    fn of(
        part: &StageDefinition,
        spec: &PipelineSpec,
        facts: &Facts,
        of_topic: impl Fn(&String) -> Option<KeyColumns>,
    ) -> Option<Self> {
        let plugins = facts.descriptions.get(&part.name)?;
        let at = plugins.iter().position(|plugin| plugin.groups.is_some())?;
        let keeps_keys = plugins[..at].iter().all(|plugin| keeps_keys(plugin, spec.edition));
        let of_topic = |topic: &String| of_topic(topic).filter(|_| keeps_keys);
        match &plugins[at].groups {
            Some(Groups::Tables { everywhere: None }) => Self::with_common(part, of_topic),
            Some(Groups::Tables { everywhere: Some(topic) }) => {
                let topics = BTreeMap::from_iter(of_topic(topic).map(|key| (topic.clone(), key)));
                Some(Self { common: None, knows_all: !topics.is_empty(), topics })
            }
            _ if joins_by_time(&plugins[at]) => {
                Self::with_common(part, |topic| match part.listed_key(topic) {
                    Some(fields) => KeyColumns::new(fields, Form::Listed),
                    None => of_topic(topic).map(|key| {
                        if key.is_listed_in(spec) { KeyColumns { form: Form::Listed, ..key } } else { key }
                    }),
                })
            }
            _ => None,
        }
    }

    fn with_common(join: &StageDefinition, of_topic: impl Fn(&String) -> Option<KeyColumns>) -> Option<Self> {
        let known = join.from.iter().filter_map(|(topic, _)| Some((topic.clone(), of_topic(topic)?)));
        let known = Vec::from_iter(known);
        let common =
            known.iter().map(|(_, key)| key).min_by_key(|key| (key.is_one_field(), key.form))?.clone();
        let common = KeyColumns { is_presumed: known.iter().any(|(_, key)| key.is_presumed), ..common };
        Some(Self {
            common: Some(common),
            knows_all: known.len() == join.from.len(),
            topics: known.into_iter().collect(),
        })
    }

    /// True if a field is compared with a key.
    fn has_field(&self) -> bool {
        self.common.is_none() || self.topics.values().any(KeyColumns::is_one_field)
    }

    /// Returns the topics with a key of one column that a field is compared with.
    pub(super) fn single_keys(&self) -> impl Iterator<Item = &String> {
        self.topics.iter().filter(|(_, key)| self.has_field() && key.is_single()).map(|(topic, _)| topic)
    }

    /// Returns those of them whose key a plan does not know.
    pub(super) fn new_keys(&self, planned: Option<&Self>) -> impl Iterator<Item = &String> {
        self.single_keys()
            .filter(move |topic| planned.is_none_or(|planned| !planned.topics.contains_key(*topic)))
    }

    /// True if a shuffle that was planned with another key, or with none, could pair the wrong rows.
    pub(super) fn is_missed_by(&self, planned: Option<&Self>, edition: u8) -> bool {
        self.topics.iter().any(|(topic, own)| {
            let expected =
                planned.map_or(self.common.as_ref(), |key| key.topics.get(topic).or(key.common.as_ref()));
            // The first edition pairs listed fields with an array by position.
            let ignores_names = edition == 1 && own.form != Form::Object && !own.lacks_quotes;
            // A referenced key names its columns in a header or an object, unless a stage's `by` has written it.
            let Some(expected) = expected else {
                return !ignores_names && own.form == Form::Array && own.names.len() > 1 && !own.has_scalars;
            };
            // With any key, the shuffle reads the names of an object itself.
            let is_arranged = planned.is_some() && own.form == Form::Object;
            let is_listed = ignores_names && [own.form, expected.form].contains(&Form::Listed);
            // The shuffle would take the keys with a further value for those of an earlier version.
            let old = planned.and_then(|key| key.topics.get(topic));
            let has_grown = own.form == Form::Beginning && old.is_some_and(|old| old.form != own.form);
            // A column with another name would be paired by its position, though it may mean something else.
            let is_renamed =
                edition > 1 && own.names.len() > 1 && old.is_some_and(|old| old.names != own.names);
            has_grown
                || is_renamed
                || !own.can_match(expected)
                || !(is_arranged || is_listed || own.has_bytes_of(expected))
        })
    }
}

impl KeyColumns {
    fn new(names: Vec<String>, form: Form) -> Option<Self> {
        (!names.is_empty()).then_some(Self {
            names,
            form,
            lacks_quotes: false,
            has_scalars: false,
            is_presumed: false,
        })
    }

    fn writer(&self) -> Option<KeyWriter> {
        match (&self.names[..], self.form) {
            ([field], Form::Array) if self.has_scalars => Some(KeyWriter::Totals(field.clone())),
            ([field], Form::Array | Form::Object) => Some(KeyWriter::Stage(field.clone())),
            _ => None,
        }
    }

    /// Returns the key as a shuffle of this pipeline writes it.
    fn shuffled_in(self, spec: &PipelineSpec) -> Self {
        Self { lacks_quotes: spec.edition > 1 && self.names.len() > 1, ..self }
    }

    /// True if the `by` of a stage has made the key, and its order is its meaning, as in the first edition.
    fn is_listed_in(&self, spec: &PipelineSpec) -> bool {
        self.form == Form::Array && !self.has_scalars && (spec.edition == 1 || self.names.len() == 1)
    }

    /// Returns the names under which the values of an array are found in an object. Those without a namesake in the key of a
    /// query have the order of its SELECT.
    fn names_for_objects(self, table: Option<Self>) -> Vec<String> {
        if self.form != Form::Array || self.names.len() < 2 {
            return Vec::new();
        }
        let lacks_namesakes = |query: &Self| {
            let has_namesake = |own: &String| query.names.iter().any(|of| likeness(own, of) > 0);
            query.names.len() == self.names.len() && !self.names.iter().all(has_namesake)
        };
        table.filter(|table| table.form == Form::Object && lacks_namesakes(table)).unwrap_or(self).names
    }

    /// Returns the columns of a composite key whose bytes don't name them.
    pub(super) fn order(&self) -> Option<&[String]> {
        (self.names.len() > 1 && self.form != Form::Object).then_some(&self.names)
    }

    /// Returns its columns, unless a key may have further values.
    pub(super) fn all_names(&self) -> Option<&[String]> {
        (!self.is_presumed && self.form != Form::Beginning).then_some(&self.names)
    }

    pub(super) fn is_single(&self) -> bool {
        self.names.len() == 1 && self.form != Form::Beginning
    }

    fn is_one_field(&self) -> bool {
        self.form == Form::Listed && self.names.len() == 1
    }

    /// Columns with equal names are paired. The others are paired by their order, if that is beyond doubt.
    fn can_match(&self, other: &Self) -> bool {
        if self.form == Form::Beginning || other.form == Form::Beginning {
            return true;
        }
        if self.form == Form::Listed || other.form == Form::Listed {
            return self.names.len() == other.names.len() || self.is_one_field() || other.is_one_field();
        }
        let is_named = |name: &&String| other.names.iter().any(|other| likeness(name, other) > 0);
        let unnamed = self.names.len() - self.names.iter().filter(is_named).count();
        self.names.len() == other.names.len()
            && match (self.form, other.form) {
                (Form::Array, Form::Array) => unnamed == 0 || !self.has_moved_names(other),
                _ => unnamed <= 1,
            }
    }

    /// True if equal values give equal plain keys in both, so that no shuffle needs to arrange them.
    fn has_bytes_of(&self, other: &Self) -> bool {
        match (self.form, other.form) {
            _ if self.names.len() == 1 && other.names.len() == 1 => true,
            (Form::Object, Form::Object) => self.names.iter().all(|name| other.names.contains(name)),
            (Form::Object, _) | (_, Form::Object) => false,
            _ => !self.has_moved_names(other),
        }
    }

    /// True if the name of a column matches the other key better at another position than at its own.
    fn has_moved_names(&self, other: &Self) -> bool {
        self.names.iter().enumerate().any(|(at, name)| {
            let in_place = other.names.get(at).map_or(0, |other| likeness(name, other));
            other.names.iter().any(|other| likeness(name, other) > in_place)
        })
    }
}

pub(super) struct Pipelines<'a> {
    own: (&'a PipelineSpec, &'a Facts),
    foreign: Vec<&'a PipelineSpec>,
    /// Those of the own pipeline's applied version.
    applied: Option<&'a Facts>,
}

/// A part as its file has it.
pub(super) struct Writer<'a> {
    pub(super) part: StageDefinition,
    spec: &'a PipelineSpec,
    pub(super) facts: &'a Facts,
}

impl<'a> Pipelines<'a> {
    /// `others` may include the applied version of the pipeline.
    pub(super) fn new(spec: &'a PipelineSpec, facts: &'a Facts, others: &'a [PipelineSpec]) -> Self {
        let (applied, foreign): (Vec<_>, _) = others.iter().partition(|other| other.name == spec.name);
        let applied = applied.first().and_then(|applied| Some(&applied.plan.as_ref()?.facts));
        Self { own: (spec, facts), foreign, applied }
    }

    /// Returns the key of an input of an own join. A topic keeps its rows when its writer is deleted.
    fn key_for_join(&self, join: &str, topic: &str, steps: usize) -> Option<KeyColumns> {
        let planned = || self.applied?.join_keys.get(join)?.topics.get(topic).cloned();
        self.key_of(topic, steps).or_else(|| planned().filter(|_| self.writers(topic).is_empty()))
    }

    /// Returns the keys of a join's inputs. An applied join writes a composite key as it was planned.
    fn join_key(&self, Writer { part, spec, facts }: &Writer<'_>, steps: usize) -> Option<JoinKey> {
        let is_composite = |key: &&JoinKey| key.common.as_ref().is_some_and(|common| !common.is_single());
        let of_input = |input: &String| match spec.name == self.own.0.name {
            true => self.key_for_join(&part.name, input, steps + 1),
            false => self.key_of(input, steps + 1),
        };
        let planned = facts.join_keys.get(&part.name).filter(is_composite).cloned();
        planned.or_else(|| JoinKey::of(part, spec, facts, of_input))
    }

    /// Returns what the earlier writers of a topic have left there.
    pub(super) fn former(&self, topic: &str) -> Option<&'a FormerOutput> {
        self.own.0.former_outputs.get(topic)
    }

    /// Returns the table of a part's lookup, and the key that its records have there.
    pub(super) fn lookup_of<'p>(
        &self,
        part: &'p StageDefinition,
    ) -> Option<(&'p String, Option<KeyColumns>)> {
        let (spec, facts) = self.own;
        let mut plugins = facts.descriptions.get(&part.name)?.iter().enumerate();
        let (at, name) = plugins.find_map(|(at, plugin)| Some((at, plugin.looks_up.as_ref()?)))?;
        let topic = &part.tables.iter().find(|table| table.name == *name)?.topic;
        Some((topic, self.key_behind(&Writer { part: part.clone(), spec, facts }, at, 0)))
    }

    pub(super) fn writers(&self, topic: &str) -> Vec<Writer<'a>> {
        let of = |parts: &[StageDefinition], spec: &'a PipelineSpec, facts: &'a Facts| {
            let parts = parts.iter().filter(|part| writes(part, topic));
            Vec::from_iter(parts.map(|part| Writer { part: part.clone(), spec, facts }))
        };
        let (spec, facts) = self.own;
        let mut writers = of(&spec.stages, spec, facts);
        for other in self.foreign.iter().filter(|other| other.stages.iter().any(|part| writes(part, topic))) {
            if let Some(plan) = &other.plan {
                writers.extend(of(&other.unsplit().stages, other, &plan.facts));
            }
        }
        writers
    }

    /// Returns a key of one column that a deleted stage has left in a topic, or that one of several writers makes. A row shows
    /// if it has that key, so the other rows count as a producer's.
    fn key_of_some_rows(&self, topic: &str) -> Option<KeyColumns> {
        let writers = self.writers(topic);
        if writers.is_empty() {
            return self.former(topic)?.key.clone().filter(KeyColumns::is_single);
        }
        let keys = writers.iter().filter_map(|writer| self.key_behind(writer, writer.part.plugins.len(), 0));
        // A reader of plain keys finds objects, too.
        Some(Vec::from_iter(keys))
            .filter(|keys| keys.iter().all(KeyColumns::is_single))?
            .into_iter()
            .min_by_key(|key| key.form)
    }

    pub(super) fn key_of(&self, topic: &str, steps: usize) -> Option<KeyColumns> {
        let writers = self.writers(topic);
        // In the first edition, a producer may have taken the topic over with other keys.
        if writers.is_empty() && self.own.0.edition > 1 {
            return self.former(topic)?.key.clone().filter(|key| !key.is_single());
        }
        // Branches that meet again and again would multiply the ways.
        let steps = if writers.len() > 1 { steps + STEPS_MAX / 4 } else { steps };
        let mut keys = writers.iter().map(|writer| self.key_behind(writer, writer.part.plugins.len(), steps));
        let first = keys.next()??;
        // Each row shows if it has the field of the first writer.
        let is_alike = |key: KeyColumns| first.is_single() && key.is_single() && key.form == first.form;
        keys.all(|key| key.is_some_and(is_alike)).then_some(first)
    }

    /// Returns the key that the records of a part have behind so many of its plugins.
    fn key_behind(&self, writer: &Writer<'_>, plugins: usize, steps: usize) -> Option<KeyColumns> {
        let Writer { part, spec, facts } = writer;
        if steps >= STEPS_MAX {
            return None;
        }
        let of_input = |input: &String| self.key_of(input, steps + 1);
        if let Some(planned) = facts.queries.get(&part.name) {
            if let [(input, _)] = &part.from[..]
                && planned.query.keeps_input_keys()
            {
                return of_input(input);
            }
            // A list of fields follows the order of SELECT, and the key that of the query's input.
            let (mut names, columns) = (planned.query.columns.key.clone(), &planned.query.columns.columns);
            names.sort_by_key(|name| columns.iter().position(|column| column.name == *name));
            return KeyColumns::new(names, Form::Object);
        }
        let edition = self.own.0.edition;
        let mut plugins = part.plugins.iter().zip(facts.descriptions.get(&part.name)?).take(plugins).rev();
        let Some((used, plugin)) =
            plugins.find(|(_, plugin)| joins_by_time(plugin) || !keeps_keys(plugin, edition))
        else {
            return match &part.from[..] {
                _ if part.reading.changes_keys => {
                    Some(KeyColumns::new(part.by.clone(), Form::Array)?.shuffled_in(spec))
                }
                [(input, _)] => of_input(input),
                _ => None,
            };
        };
        let (name, config) = builtin_of(used, &spec.plugins);
        if REKEY.strip_prefix(BUILTIN) == Some(name) {
            return Some(KeyColumns::new(fields_in(&config["by"]), Form::Array)?.shuffled_in(spec));
        }
        match plugin.groups.as_ref().filter(|_| plugin.keys == Keys::Kept)? {
            Groups::Fields(fields) => {
                let path = |field: &GroupField| match field {
                    GroupField::Whole(path) | GroupField::Start { of: path, .. } => path.clone(),
                };
                // A plugin that needs only some fields sums its rows up. Another may keep several of them in a group.
                let form = if plugin.fields.is_some() { Form::Array } else { Form::Beginning };
                let key = KeyColumns::new(fields.iter().map(path).collect(), form)?;
                Some(KeyColumns { has_scalars: true, is_presumed: name.is_empty(), ..key })
            }
            Groups::Tables { everywhere: None } => {
                Some(self.join_key(writer, steps)?.common?.shuffled_in(spec))
            }
            Groups::Tables { everywhere: Some(referenced) } => {
                of_input(&part.from.iter().find(|(input, _)| input != referenced)?.0)
            }
            Groups::Key if plugin.joins => {
                let JoinKey { common, knows_all, .. } = self.join_key(writer, steps)?;
                // A record without a partner may keep the key that its producer has written.
                let common = common.filter(|common| knows_all || common.names.len() > 1)?;
                Some(KeyColumns { form: common.form.max(Form::Array), ..common }.shuffled_in(spec))
            }
            Groups::Key | Groups::Equal(_) => None,
        }
    }
}
