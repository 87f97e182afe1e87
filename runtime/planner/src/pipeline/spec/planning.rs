//! Gives the parts of a file their steps of a plan, and reads the keys with which a file states its edition and kinds.

use std::sync::Arc;

use millstream_description::Kind;

use super::super::fields::Fields;
use super::super::plan::{Plan, Step, release_0_3};
use super::super::problem::{Place, Problem, Problems};
use super::super::yaml::yaml_options;
use super::{PipelineSpec, PluginSpec, PluginUse, builtin_of, parse_with};

const EDITION_MAX: u8 = 2;

/// The source of the plugins' descriptions.
#[derive(Clone, Copy)]
pub(super) enum Planning<'a> {
    Release0_3,
    /// There is none, and each stage stays as it is written.
    Unsplit,
    Planned(&'a Plan),
}

impl Planning<'_> {
    pub(super) fn describe(self, part: &str, chain: &mut [PluginUse], plugins: &[PluginSpec]) {
        for (index, used) in chain.iter_mut().enumerate() {
            used.step = match self {
                Self::Release0_3 => {
                    let (name, config) = builtin_of(used, plugins);
                    Step {
                        description: release_0_3::description(name, config),
                        index: Some(index),
                        ..Step::default()
                    }
                }
                Self::Unsplit => Step::default(),
                Self::Planned(plan) => plan.step(part, index).unwrap_or_default(),
            };
        }
    }
}

/// Parses a file, and splits its stages as its plan says.
pub fn parse_planned(file: &str, text: &str, plan: &Plan) -> Result<PipelineSpec, Vec<Problem>> {
    if !plan.is_known() {
        let mut problems = Problems::new(file);
        let remedy = "upgrade this node, or apply the file again".to_owned();
        problems.error(Place::default(), "a later release has planned this pipeline", Some(remedy));
        return Err(problems.into_sorted());
    }
    let mut spec = parse_with(file, text, yaml_options(), 2, Planning::Planned(plan))?;
    for stage in &mut spec.stages {
        stage.reading.rules = plan.rules_of(stage.name_in_file());
    }
    Ok(PipelineSpec { plan: Some(Arc::new(plan.clone())), ..spec })
}

impl PipelineSpec {
    /// Returns the pipeline with its stages as they are written.
    #[must_use]
    pub fn unsplit(&self) -> Self {
        let unsplit = parse_with(&self.file, &self.text, yaml_options(), 2, Planning::Unsplit);
        Self { former_outputs: self.former_outputs.clone(), ..unsplit.unwrap_or_else(|_| self.clone()) }
    }

    pub fn with_plan(&self, plan: &Plan) -> Result<Self, Vec<Problem>> {
        parse_planned(&self.file, &self.text, plan)
    }
}

/// Reads `kind` of a topic, or `read` of a stage.
pub(super) fn kind(fields: &mut Fields<'_>, key: &'static str, problems: &mut Problems) -> Option<Kind> {
    let (word, place) = fields.string(key, problems)?;
    kind_named(&word, key, place, problems)
}

pub(super) fn kind_named(word: &str, key: &str, place: Place, problems: &mut Problems) -> Option<Kind> {
    let kind = [("events", Kind::Events), ("table", Kind::Table)].into_iter().find(|(name, _)| *name == word);
    if kind.is_none() {
        problems.error(place, format!("{key:?} is {word:?}"), Some("write events or table".to_owned()));
    }
    kind.map(|(_, kind)| kind)
}

/// Reads the file's `edition` and `ties`.
pub(super) fn read_meanings(spec: &mut PipelineSpec, fields: &mut Fields<'_>, problems: &mut Problems) {
    let stated = fields.number("edition", 1, EDITION_MAX.into(), problems);
    spec.edition = stated.and_then(|edition| edition.try_into().ok()).unwrap_or(1);
    let takes_any = |word: &str| ["any", "origin"].contains(&word).then_some(word == "any");
    spec.takes_any_tie = fields.parsed("ties", takes_any, "write origin or any", problems).unwrap_or(false);
}
