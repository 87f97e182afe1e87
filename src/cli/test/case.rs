//! The format of a case: its settings and its steps.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::cli::cases::parse_cases;
use crate::cli::cases::records::Record;
use crate::cli::cases::schemas::CaseSchema;
use crate::cli::cases::state::Stores;
use crate::cli::cases::times::{NOW_MS, Time, Wait, check_after};

const PARTITIONS_MAX: i32 = 1000;

/// A case is its first step, with the settings and the other steps.
pub(super) type Case = Step;

/// One step. Its parts take effect in the order of these fields.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Step {
    name: Option<String>,
    pub(super) set: BTreeMap<String, String>,
    pub(super) secrets: BTreeMap<String, String>,
    /// The answers to the calls of plugins.
    pub(super) calls: Vec<millstream_runtime::http::GivenAnswer>,
    pub(super) partitions: BTreeMap<String, i32>,
    /// Versions that the registry has before the pipeline is applied.
    pub(super) schemas: Vec<CaseSchema>,
    /// By stage, the records with which its changelog begins.
    pub(super) initial_state: BTreeMap<String, Vec<Record>>,
    now: Option<Time>,
    #[serde(alias = "after_ms")]
    after: Option<Wait>,
    /// Rows by table and key. Null deletes a row.
    pub(super) tables: BTreeMap<String, BTreeMap<String, Value>>,
    pub(super) input: BTreeMap<String, Vec<Record>>,
    pub(super) event_time: Option<Time>,
    pub(super) end: bool,
    /// A topic has none until `--update` has recorded them.
    #[serde(deserialize_with = "null_as_empty")]
    pub(super) output: BTreeMap<String, Option<Vec<Record>>>,
    pub(super) any_order: Option<bool>,
    pub(super) state: BTreeMap<String, Stores>,
    pub(super) rejected: BTreeMap<String, u64>,
    pub(super) late: BTreeMap<String, u64>,
    /// A part of the reason, for each input that its topic refuses.
    pub(super) refused: BTreeMap<String, Vec<String>>,
    /// A part of the reason, for each stage that stops.
    pub(super) stopped: BTreeMap<String, String>,
    then: Vec<Step>,
}

fn null_as_empty<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Parses the cases of a file, and checks what needs no pipeline.
pub(super) fn parse(text: &str) -> Result<Vec<Case>, String> {
    if text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
        return Ok(Vec::new());
    }
    let cases: Vec<Case> = parse_cases(text)?;
    for (number, case) in (1..).zip(&cases) {
        let name = case.name.as_ref().ok_or_else(|| format!("case {number} has no `name`"))?;
        case.check().map_err(|reason| format!("case {name:?}: {reason}"))?;
    }
    Ok(cases)
}

impl Step {
    pub(super) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.now.map_or(NOW_MS, |time| time.ms)
    }

    pub(super) fn after_ms(&self) -> u64 {
        self.after.map_or(0, |Wait(ms)| ms)
    }

    /// Returns all steps of a case, beginning with itself.
    pub(super) fn steps(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.then)
    }

    /// True if the step expects anything.
    pub(super) fn has_checks(&self) -> bool {
        let Self { output, state, rejected, late, refused, stopped, .. } = self;
        let stores = state.values().map(BTreeMap::len).sum::<usize>();
        output.len() + stores + rejected.len() + late.len() + refused.len() + stopped.len() > 0
    }

    fn check(&self) -> Result<(), String> {
        if let Some((topic, _)) =
            self.partitions.iter().find(|(_, count)| !(1..=PARTITIONS_MAX).contains(count))
        {
            return Err(format!("`partitions` of {topic} must be between 1 and {PARTITIONS_MAX}"));
        }
        if self.now_ms() < 0 {
            return Err("`now` is before 1970".to_owned());
        }
        for Self { set, secrets, calls, partitions, schemas, initial_state, now, then, .. } in &self.then {
            if set.len() + secrets.len() + calls.len() + partitions.len() + schemas.len() + then.len() > 0
                || now.is_some()
                || !initial_state.is_empty()
            {
                return Err(
                    "`set`, `secrets`, `calls`, `partitions`, `schemas`, `initial_state`, `now` and `then` belong to the case, not to a step"
                        .to_owned(),
                );
            }
        }
        self.initial_state.values().flatten().try_for_each(Record::check_as_input)?;
        for step in self.steps() {
            check_after(step.after)?;
            let records = || step.input.values().chain(step.output.values().flatten()).flatten();
            if records().any(|record| record.topic.is_some()) {
                return Err("a record of a pipeline has no `topic`: list it under its topic".to_owned());
            }
            let timestamps = records().filter_map(|record| record.timestamp);
            timestamps.chain(step.now).chain(step.event_time).try_for_each(Time::check_range)?;
            step.input.values().flatten().try_for_each(Record::check_as_input)?;
            step.output.values().flatten().flatten().try_for_each(Record::check_as_output)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_named() {
        for (text, expected) in [
            ("name: a\noutputs: {}", "unknown field `outputs`"),
            ("- input: {}", "case 1 has no `name`"),
            ("name: a\ninput: {t: [{amount: 5}]}", "unknown field `amount`"),
            ("name: a\ninput: {t: [{error: x}]}", "only an expected record"),
            ("name: a\ninput: {t: [{timestamp: soon}]}", "\"soon\" is not a time"),
            ("name: a\nthen: [{now: 5}]", "belong to the case"),
            ("name: a\nafter: 999w", "more than ten years"),
            ("name: a\nafter: 1s\nafter_ms: 5", "duplicate"),
            ("name: a\ninput: {t: [{timestamp: -2}]}", "-2 is not a time"),
            ("name: a\nthen: [{event_time: 999999999999999}]", "is not a time"),
            ("name: a\noutput: {t: [{topic: u}]}", "has no `topic`"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn times_have_units() {
        let cases = parse("---\n- {name: a, now: 2026-03-01T00:00:00Z, after: 1.5m, then: [{after_ms: 20}]}")
            .unwrap();
        assert_eq!(cases[0].steps().map(Step::after_ms).collect::<Vec<_>>(), [90_000, 20]);
        assert_eq!(cases[0].now_ms(), 1_772_323_200_000);
        assert_eq!(parse("{name: a, now: '1772323200'}").unwrap()[0].now_ms(), 1_772_323_200_000);
        assert_eq!(millstream_api::timestamp::format(NOW_MS), "2035-01-01T00:00:00Z");
    }
}
