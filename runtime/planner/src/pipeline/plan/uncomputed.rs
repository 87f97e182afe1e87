//! Follows a field that a plugin can't compute without its optional state, and refuses the parts with the current rules
//! that read it. It runs on the split stages, so it also sees each `by`, lookup and piece of a query.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::super::problem::Problems;
use super::super::spec::{PipelineSpec, StageDefinition, builtin_of};
use super::Plan;
use super::optional_state::{reads_field, refuse_reader};
use crate::stage::Position;

/// A field that records have without its value, perhaps nested.
#[derive(Clone)]
struct Lack {
    field: String,
    /// The names under which lookups and joins have added other records. These may have a proper field of that name.
    others: Vec<String>,
}

/// By topic or view.
type Lacks = BTreeMap<String, Lack>;

impl Lack {
    fn new(field: &str) -> Self {
        Self { field: field.to_owned(), others: Vec::new() }
    }

    /// True if a program begins by going through all fields, as `.[]` does. Later steps may get another object, and a
    /// program that names the field may leave it out.
    fn is_reached_in(&self, text: &str) -> bool {
        let start = text.trim_start_matches(|letter: char| letter.is_whitespace() || "[(".contains(letter));
        let steps = [".[]", ".. ", "..|", "to_entries", "with_entries", "map_values"];
        let reaches_all = steps.into_iter().any(|step| start.starts_with(step));
        reaches_all && self.others.is_empty() && words(text, &self.field).next().is_none()
    }

    /// True if a program or a template has a path to the field, or takes it out of an object, as `{count}` does.
    fn is_read_in(&self, text: &str) -> bool {
        words(text, &self.field).any(|(before, behind)| {
            let quoted = before.strip_suffix('"').zip(behind.strip_prefix('"'));
            let (before, behind) = quoted.unwrap_or((before, behind));
            let (last, next) = (before.trim_end(), behind.trim_start());
            let is_deleted = before.rsplit_once("del(").is_some_and(|(_, paths)| !paths.contains(')'));
            let is_set = next.starts_with('=') && !next.starts_with("==");
            let parent = before.trim_end_matches(['.', '[', ']', '"', '?']);
            let is_of_other = |name: &String| {
                parent.strip_suffix(name.as_str()).is_some_and(|rest| !rest.ends_with(is_word))
            };
            if is_deleted || is_set || self.others.iter().any(is_of_other) {
                return false;
            }
            // A host name or a file name has dots, too, but does not begin with one.
            let start = before.trim_end_matches(|letter| is_word(letter) || letter == '.');
            let is_path = before[start.len()..].starts_with('.') || start.ends_with(['$', '{']);
            let is_index = quoted.is_some() && last.ends_with(['[', ',']) && next.starts_with(']');
            let is_member =
                last.ends_with(['{', ',']) && last.matches('{').count() > last.matches('}').count();
            let is_bound = last.contains("as {")
                && next.strip_prefix(':').is_some_and(|to| to.trim_start().starts_with('$'));
            (before.ends_with('.') && is_path)
                || is_index
                || (is_member && (next.starts_with([',', '}']) || is_bound))
        })
    }
}

pub(super) fn check_uncomputed(spec: &PipelineSpec, plan: &Plan, problems: &mut Problems) {
    let mut foreign = Lacks::new();
    for (topic, edges) in &plan.facts.foreign {
        foreign.extend(
            edges.iter().find_map(|edge| edge.lacks.as_deref()).map(|of| (topic.clone(), Lack::new(of))),
        );
    }
    let mut plugins = plan.facts.descriptions.values().flatten();
    let has_lack =
        !foreign.is_empty() || plugins.any(|plugin| plugin.state_sets.is_some() && !plugin.has_state);
    if !has_lack || problems.error_count() > 0 {
        return;
    }
    // The caller reports a file that can't be split.
    let Ok(spec) = spec.with_plan(plan) else { return };
    let round = |known: &Lacks, problems: &mut Problems| {
        let mut found = foreign.clone();
        for stage in &spec.stages {
            let Some(lack) = follow(&spec, stage, known, problems) else { continue };
            let outputs = match stage.position {
                Position::Stream => stage.to.iter().map(|(topic, _)| topic).collect(),
                Position::Ingest => stage.from.iter().map(|(topic, _)| topic).collect(),
                Position::View => vec![&stage.name],
            };
            found.extend(outputs.into_iter().map(|topic| (topic.clone(), lack.clone())));
        }
        found
    };
    // Each round gets one stage further.
    let all = spec.stages.iter().fold(foreign.clone(), |known, _| round(&known, &mut Problems::new("")));
    round(&all, problems);
}

/// Refuses the readers in a stage. Returns the lack of its outputs.
fn follow(
    spec: &PipelineSpec,
    stage: &StageDefinition,
    known: &Lacks,
    problems: &mut Problems,
) -> Option<Lack> {
    let mut inputs = stage.from.iter().filter(|_| stage.position != Position::Ingest);
    let mut lack = inputs.find_map(|(topic, _)| known.get(topic)).cloned();
    let mut refuse = |reader: &str, place, field: &str| {
        if !stage.reading.rules.is_legacy() {
            refuse_reader(reader, place, field, problems);
        }
    };
    if let Some(sql) = &stage.sql {
        let lack = lack?;
        let program = builtin_of(stage.plugins.first()?, &spec.plugins).1;
        let Some(Json::Array(fields)) = program.pointer("/source/read/fields") else { return Some(lack) };
        let is_column = fields.iter().any(|read| read["json"][0] == lack.field.as_str());
        let is_read = |(before, behind): (&str, &str)| {
            before.trim_end_matches(['\'', ' ']).ends_with("->>") || (is_column && !behind.starts_with('('))
        };
        if words(&sql.text.to_lowercase(), &lack.field.to_lowercase()).any(is_read) {
            refuse(&format!("the query of stage {:?}", sql.name), stage.place, &lack.field);
        }
        // `SELECT *` only passes it on.
        return is_column.then_some(lack);
    }
    for used in &stage.plugins {
        let (plugin, config) = (&used.step.description, builtin_of(used, &spec.plugins).1);
        let texts = texts_of(config);
        let can_read = plugin.fields.is_none() && !plugin.keeps_records;
        if let Some(lack) = &mut lack {
            if reads_field(plugin, config, &lack.field)
                || (can_read
                    && texts.iter().any(|(_, text)| lack.is_read_in(text) || lack.is_reached_in(text)))
            {
                let reader = match used.step.index {
                    Some(_) => format!("plugin {:?}", used.name),
                    None => format!("\"by\" of stage {:?}", stage.name_in_file()),
                };
                refuse(&reader, used.place, &lack.field);
            }
            let is_topic =
                |text: &str| spec.stages.iter().flat_map(|of| &of.from).any(|(topic, _)| topic == text);
            for (key, text) in texts {
                if plugin.looks_up.is_some() || (is_topic(text) && !known.contains_key(text)) {
                    lack.others.extend([key, text].map(str::to_owned));
                }
            }
        }
        let table = stage.tables.iter().find(|table| plugin.looks_up.as_ref() == Some(&table.name));
        let own = plugin.state_sets.as_deref().filter(|_| !plugin.has_state).map(Lack::new);
        let of_table = table.and_then(|table| known.get(&table.topic)).cloned();
        lack = own.or(of_table).or(lack.filter(|_| plugin.fields.is_none()));
    }
    lack
}

/// Returns the texts of a configuration, each with its key. That of an element of a list is the text itself.
fn texts_of(config: &Json) -> Vec<(&str, &str)> {
    match config {
        Json::String(text) => vec![(text, text)],
        Json::Array(all) => all.iter().flat_map(texts_of).collect(),
        Json::Object(all) => all
            .iter()
            .flat_map(|(key, value)| {
                value.as_str().map_or_else(|| texts_of(value), |text| vec![(key.as_str(), text)])
            })
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns the text before and behind each place where `word` stands by itself.
fn words<'a>(text: &'a str, word: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let around = text.match_indices(word).map(|(at, word)| (&text[..at], &text[at + word.len()..]));
    around.filter(|(before, behind)| !before.ends_with(is_word) && !behind.starts_with(is_word))
}

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}
