//! `builtin:stdin` and `builtin:stdout`. `millstream run` does their work itself, as a client of its node. So the parser
//! takes these parts out of the pipeline's stages, and a node sees only their topics.

use serde::Deserialize;
use serde_json::Value;

use super::super::problem::{Place, Problem, Problems, Severity};
use super::super::whole_arrays;
use super::{BUILTIN, OnErrorSpec, PipelineSpec, PluginSpec, StageDefinition, builtin_of};
use crate::grants::RunnerKind;

const STDIN: &str = "stdin";
const STDOUT: &str = "stdout";

/// A source with `builtin:stdin`, or a sink with `builtin:stdout`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StdioPart {
    pub name: String,
    pub place: Place,
    /// True for `builtin:stdin`.
    pub is_input: bool,
    /// The one topic that the source writes, or the topics that the sink reads.
    pub topics: Vec<(String, Place)>,
    /// Empty for the source.
    pub group: String,
    pub config: StdioConfig,
    /// True if the source's readers need an array that is its only line as one record.
    pub keeps_array: bool,
}

/// The `config` of `builtin:stdin` and `builtin:stdout`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StdioConfig {
    /// The text between the key and the value in a line.
    pub key_separator: Option<String>,
    /// True if the input is a CSV file. Only `builtin:stdin` has this option.
    pub csv: Option<bool>,
    /// True if each element of a JSON array is a record; false if each line is. Only `builtin:stdin` has this option.
    pub json: Option<bool>,
}

impl StdioPart {
    /// True if the parts differ only in their places in the file.
    pub fn does_the_same(&self, other: &Self) -> bool {
        (&self.name, self.is_input, &self.group, &self.config)
            == (&other.name, other.is_input, &other.group, &other.config)
            && self.topics.iter().map(|(topic, _)| topic).eq(other.topics.iter().map(|(topic, _)| topic))
    }

    /// Returns the name of its plugin, with `builtin:`.
    pub fn plugin(&self) -> String {
        format!("{BUILTIN}{}", if self.is_input { STDIN } else { STDOUT })
    }
}

impl PipelineSpec {
    /// Returns the reason why only `millstream run` can run this pipeline, with the remedy.
    pub fn stdio_refusal(&self) -> Option<String> {
        let Problem { file, place: Place { line, column }, message, remedy, .. } = self.stdio_problem()?;
        Some(format!("{file}:{line}:{column}: {message}; {}", remedy.unwrap_or_default()))
    }

    /// Returns the same as an error of the file.
    pub fn stdio_problem(&self) -> Option<Problem> {
        let (part, file) = (self.stdio.first()?, &self.file);
        Some(Problem {
            severity: Severity::Error,
            file: file.clone(),
            place: part.place,
            message: format!("{} works only in `millstream run {file}`", part.plugin()),
            remedy: Some(format!(
                "to apply the pipeline to a node, delete {:?}, declare its topic, and use `millstream {}`",
                part.name,
                if part.is_input { "produce" } else { "consume" }
            )),
        })
    }
}

/// Removes the parts with these plugins, and the plugins themselves.
pub(super) fn take(
    plugins: &mut Vec<PluginSpec>,
    stages: &mut Vec<StageDefinition>,
    problems: &mut Problems,
) -> Vec<StdioPart> {
    let mut parts: Vec<StdioPart> = Vec::new();
    stages.retain(|stage| {
        let mut builtins = stage.plugins.iter().map(|used| (used.place, builtin_of(used, plugins)));
        let Some((place, (name, config))) = builtins.find(|(_, (name, _))| [STDIN, STDOUT].contains(name))
        else {
            return true;
        };
        match part(stage, name == STDIN, config) {
            Ok(part) if part.is_input && parts.iter().any(|other| other.is_input) => {
                let remedy = "keep one, and let several stages read its topic".to_owned();
                problems.error(place, "two sources read builtin:stdin", Some(remedy));
            }
            Ok(part) => parts.push(part),
            Err((message, remedy)) => {
                problems.error(place, format!("{BUILTIN}{name} {message}"), Some(remedy.to_owned()));
            }
        }
        false
    });
    plugins.retain(|plugin| !matches!(plugin.file.strip_prefix(BUILTIN), Some(STDIN | STDOUT)));
    for input in parts.iter_mut().filter(|part| part.is_input) {
        let reads_csv = |stage: &StageDefinition| {
            stage.from.iter().any(|(topic, _)| *topic == input.topics[0].0)
                && stage.descriptions().any(|plugin| plugin.reads_csv)
        };
        let is_csv = stages.iter().any(reads_csv);
        input.config.csv.get_or_insert(is_csv);
        input.keeps_array = whole_arrays::are_wanted(&input.topics[0].0, stages, plugins);
    }
    parts
}

/// The error is a message that follows the plugin's name, and a remedy.
fn part(
    stage: &StageDefinition,
    is_input: bool,
    config: &Value,
) -> Result<StdioPart, (String, &'static str)> {
    let refuse = |message: &str, remedy| Err((message.to_owned(), remedy));
    match (is_input, stage.runner) {
        (true, Some(RunnerKind::Source)) | (false, Some(RunnerKind::Sink)) => {}
        (true, _) => return refuse("is a source", "put it under \"sources\""),
        (false, _) => return refuse("is a sink", "put it under \"sinks\""),
    }
    if is_input && stage.to.len() != 1 {
        return refuse("writes one topic", "name one in \"to\", and let several stages read it");
    }
    let has_sink_keys = !stage.to.is_empty() || stage.parallelism != 1 || stage.on_error != OnErrorSpec::Stop;
    if !is_input && (has_sink_keys || stage.was.is_some()) {
        return refuse("takes no \"to\", \"parallelism\", \"on_error\" or \"was\"", "delete these keys");
    }
    let config = Option::<StdioConfig>::deserialize(config)
        .map_err(|error| (format!("refuses its configuration: {error}"), "correct its \"config\""))?
        .unwrap_or_default();
    if config.key_separator.as_deref() == Some("") {
        return refuse("has an empty \"key_separator\"", "write one like \"\\t\", or delete the option");
    }
    if !is_input && config.csv.is_some() {
        return refuse("has no option \"csv\"", "delete it, or write CSV to a file");
    }
    if !is_input && config.json.is_some() {
        return refuse("has no option \"json\"", "delete it: values are written as they are");
    }
    Ok(StdioPart {
        name: stage.name.clone(),
        place: stage.place,
        is_input,
        topics: if is_input { stage.to.clone() } else { stage.from.clone() },
        group: stage.group.clone(),
        config,
        keeps_array: false,
    })
}

#[cfg(test)]
mod tests {
    use super::super::parse;

    #[test]
    fn the_parts_leave_the_stages_and_csv_follows_the_reader() {
        let text = "pipeline: p\nplugins: {print: builtin:stdout}\nsources: {in: {plugin: builtin:stdin, to: a}}\n\
                    stages: {s: {from: a, plugin: builtin:csv-lines, to: b}}\nsinks: {out: {from: b, plugin: print}}";
        let spec = parse("p.yaml", text).unwrap();
        assert_eq!((spec.stages.len(), spec.plugins.len()), (1, 1));
        let parts: Vec<_> =
            spec.stdio.iter().map(|part| (&*part.name, &*part.group, part.config.csv)).collect();
        assert_eq!(parts, [("in", "", Some(true)), ("out", "p.out", None)]);
    }

    #[test]
    fn a_wrong_use_is_refused() {
        for (parts, expected) in [
            ("stages: {s: {from: a, plugin: builtin:stdout, to: b}}", "builtin:stdout is a sink"),
            ("sinks: {s: {from: a, plugin: builtin:stdin}}", "builtin:stdin is a source"),
            ("sources: {s: {to: [a, b], plugin: builtin:stdin}}", "writes one topic"),
            ("sources: {s: {to: a, plugin: builtin:stdin, config: {cvs: true}}}", "unknown field `cvs`"),
            (
                "sources: {s: {to: a, plugin: builtin:stdin}, t: {to: b, plugin: builtin:stdin}}",
                "two sources",
            ),
        ] {
            let problems = parse("p.yaml", &format!("pipeline: p\n{parts}")).unwrap_err();
            assert!(problems[0].message.contains(expected), "{problems:?}");
        }
    }
}
