//! Validates a value, with a limit on the work.

use std::collections::{HashMap, HashSet};

use super::graph::{ALL_TYPES, ANY, Count, Graph, Link, NOTHING, Rules, canonical, type_names, type_of};
use super::number::Number;
use super::strings::Matcher;
use crate::error::{Result, ValueError, shortened};
use crate::json::{Items, Json, Members, expected};

/// Most subschemas that are applied within each other.
const DEPTH_MAX: usize = 520;
/// A record may take this many steps, and `STEPS_PER_BYTE` more for each of its bytes.
const STEPS_MIN: usize = 1 << 20;
const STEPS_PER_BYTE: usize = 64;

pub(super) fn validate(graph: &Graph, json: Json, bytes: usize) -> Result {
    let steps = bytes.saturating_mul(STEPS_PER_BYTE).saturating_add(STEPS_MIN);
    match Validator::new(graph, steps).check(graph.root, json, None) {
        Ok(()) => return Ok(()),
        Err(Stop::Undecided(error)) => return Err(error),
        Err(_) => {}
    }
    // Branches of valid records fail too, so only this second pass writes messages.
    match (Validator { explains: true, ..Validator::new(graph, steps) }).check(graph.root, json, None) {
        Err(Stop::Mismatch(Some(error)) | Stop::Undecided(error)) => Err(error),
        _ => Err(ValueError::new("the record does not match the schema")),
    }
}

enum Stop {
    Mismatch(Option<ValueError>),
    /// Ends the validation, also within `not` or `anyOf`.
    Undecided(ValueError),
}

type Checked<T = ()> = Result<T, Stop>;

impl Stop {
    fn within(self, step: impl FnOnce(ValueError) -> ValueError) -> Self {
        match self {
            Self::Mismatch(error) => Self::Mismatch(error.map(step)),
            Self::Undecided(error) => Self::Undecided(step(error)),
        }
    }
}

/// Marks the items or members that a subschema has looked at, if `unevaluatedItems` or its like needs to know.
type Evaluated<'e> = Option<&'e mut [bool]>;

pub(super) struct Validator<'g> {
    graph: &'g Graph,
    pub(super) steps_left: usize,
    depth: usize,
    explains: bool,
}

impl<'g> Validator<'g> {
    pub(super) fn new(graph: &'g Graph, steps: usize) -> Self {
        Self { graph, steps_left: steps, depth: 0, explains: false }
    }

    /// Returns `None` if the validator can't tell.
    pub(super) fn accepts(&mut self, id: usize, json: Json) -> Option<bool> {
        self.attempt(id, json, None).ok().map(|outcome| outcome.is_ok())
    }

    fn check(&mut self, id: usize, json: Json, evaluated: Evaluated) -> Checked {
        if id == ANY {
            return Ok(());
        }
        self.spend(1)?;
        if self.depth >= DEPTH_MAX {
            let reason = format!("the record needs more than {DEPTH_MAX} subschemas within each other");
            return Err(Stop::Undecided(ValueError::new(reason)));
        }
        let rules = &self.graph.nodes[id].rules;
        self.check_value(rules, json)?;
        let unevaluated = match json {
            Json::Array(_) => rules.unevaluated_items,
            Json::Object(_) => rules.unevaluated_properties,
            _ => None,
        };
        self.depth += 1;
        let result = match unevaluated {
            None => self.check_parts(rules, json, evaluated),
            Some(link) => {
                self.check_unevaluated(rules, link, json).map(|()| evaluated.unwrap_or_default().fill(true))
            }
        };
        self.depth -= 1;
        result
    }

    fn spend(&mut self, steps: usize) -> Checked {
        const REASON: &str =
            "the record takes too much work to validate: use fewer allOf, anyOf and oneOf in each other";
        self.steps_left = self.steps_left.saturating_sub(steps);
        if self.steps_left == 0 { Err(Stop::Undecided(ValueError::new(REASON))) } else { Ok(()) }
    }

    fn mismatch(&self, error: impl FnOnce() -> ValueError) -> Checked {
        Err(Stop::Mismatch(self.explains.then(error)))
    }

    /// Checks the keywords that have no subschema.
    fn check_value(&mut self, rules: &Rules, json: Json) -> Checked {
        if let Json::Number(text) | Json::String(text) = json {
            self.spend(text.len() / 32)?;
        }
        match rules.refused_types {
            ALL_TYPES => return self.mismatch(|| ValueError::new("the schema does not allow it")),
            refused if refused != 0 && refused & type_of(json) != 0 => {
                return self.mismatch(|| expected(&type_names(!refused), json));
            }
            _ => {}
        }
        if let Some(values) = &rules.values
            && !values.contains(&self.canonical(json)?)
        {
            return self.mismatch(|| {
                let listed: Vec<_> = values.iter().take(10).map(|value| shortened(value)).collect();
                let more = if values.len() > listed.len() { ", …" } else { "" };
                ValueError::unlisted(format!("the value is not one of [{}{more}]", listed.join(", ")))
            });
        }
        match json {
            Json::Number(text) if !rules.bounds.is_empty() || rules.multiple_of.is_some() => {
                self.check_number(rules, &Number::new(text))
            }
            Json::String(text) => self.check_string(rules, text),
            Json::Array(items) => self.check_array(rules, items),
            Json::Object(members) => self.check_object(rules, members),
            _ => Ok(()),
        }
    }

    fn canonical(&mut self, json: Json) -> Checked<String> {
        let text = canonical(json);
        self.spend(1 + text.len() / 4).map(|()| text)
    }

    fn check_count(&self, limits: Count, count: usize, unit: &str) -> Checked {
        match limits.broken_by(Count::exactly(count)) {
            Some(limit) => {
                self.mismatch(|| ValueError::new(format!("expected {limit} {unit}, found {count}")))
            }
            None => Ok(()),
        }
    }

    fn check_number(&self, rules: &Rules, number: &Number) -> Checked {
        let error = |rule: String| {
            ValueError::new(format!("expected {rule}, found {}", shortened(&number.to_string())))
        };
        if let Some(bound) = rules.bounds.iter().find(|bound| !bound.admits(number)) {
            return self.mismatch(|| error(bound.describe()));
        }
        match &rules.multiple_of {
            Some(divisor) if !number.is_multiple_of(divisor) => {
                self.mismatch(|| error(format!("a multiple of {divisor}")))
            }
            _ => Ok(()),
        }
    }

    fn check_string(&mut self, rules: &Rules, text: &str) -> Checked {
        if rules.length != Count::default() {
            self.check_count(rules.length, text.chars().count(), "characters")?;
        }
        for matcher in &rules.matchers {
            if !self.matches(matcher, text)? {
                return self.mismatch(|| {
                    ValueError::new(format!("the string does not match {}", matcher.describe()))
                });
            }
        }
        Ok(())
    }

    fn matches(&mut self, matcher: &Matcher, text: &str) -> Checked<bool> {
        self.spend(matcher.steps(text))?;
        matcher.matches(text).ok_or_else(|| {
            let pattern = matcher.describe();
            let reason =
                format!("{pattern} can't be evaluated: write it without look-around and back references");
            Stop::Undecided(ValueError::new(reason))
        })
    }

    fn check_array(&mut self, rules: &Rules, items: Items) -> Checked {
        self.check_count(rules.item_count, items.len(), "items")?;
        if rules.has_unique_items {
            let mut seen = HashMap::new();
            for (index, item) in items.enumerate() {
                if let Some(first) = seen.insert(self.canonical(item)?, index) {
                    let reason = || format!("the item equals item {first}, but items must be unique");
                    return self.mismatch(|| ValueError::new(reason()).in_item(index));
                }
            }
        }
        Ok(())
    }

    fn check_object(&mut self, rules: &Rules, members: Members) -> Checked {
        self.check_count(rules.property_count, members.len(), "properties")?;
        if rules.required.is_empty() && rules.dependent_required.is_empty() {
            return Ok(());
        }
        self.spend(
            rules.dependent_required.len() + members.map(|(name, _)| 1 + name.len() / 32).sum::<usize>(),
        )?;
        let names: HashSet<_> = members.map(|(name, _)| name).collect();
        if let Some(name) = rules.required.iter().find(|name| !names.contains(name.as_str())) {
            return self.mismatch(|| ValueError::new("the field is required, but missing").in_field(name));
        }
        let mut dependent = rules.dependent_required.iter();
        match dependent.find(|(name, other)| names.contains(name.as_str()) && !names.contains(other.as_str()))
        {
            Some((name, other)) => self.mismatch(|| {
                ValueError::new(format!("the field is required with {}, but missing", shortened(name)))
                    .in_field(other)
            }),
            None => Ok(()),
        }
    }

    fn check_unevaluated(&mut self, rules: &Rules, link: Link, json: Json) -> Checked {
        let parts: Vec<_> = match json {
            Json::Array(items) => items.map(|item| (None, item)).collect(),
            Json::Object(members) => members.map(|(name, value)| (Some(name), value)).collect(),
            _ => Vec::new(),
        };
        self.spend(parts.len())?;
        let mut evaluated = vec![false; parts.len()];
        self.check_parts(rules, json, Some(&mut evaluated))?;
        for (index, (name, part)) in parts.into_iter().enumerate().filter(|(index, _)| !evaluated[*index]) {
            self.check(link.0, part, None).map_err(|stop| match name {
                Some(name) => stop.within(|error| error.in_field(name)),
                None => stop.within(|error| error.in_item(index)),
            })?;
        }
        Ok(())
    }

    /// Checks the keywords that have subschemas.
    fn check_parts(&mut self, rules: &Rules, json: Json, mut evaluated: Evaluated) -> Checked {
        match json {
            Json::Array(items) => self.check_items(rules, items, evaluated.as_deref_mut())?,
            Json::Object(members) => self.check_members(rules, members, evaluated.as_deref_mut())?,
            _ => {}
        }
        self.spend(rules.all_of.len() / 8)?;
        for link in &rules.all_of {
            self.check(link.0, json, evaluated.as_deref_mut())?;
        }
        if !rules.any_of.is_empty() {
            let enough = if evaluated.is_some() { usize::MAX } else { 1 };
            self.count_branches(&rules.any_of, enough, json, evaluated.as_deref_mut())?;
        }
        if !rules.one_of.is_empty()
            && self.count_branches(&rules.one_of, 2, json, evaluated.as_deref_mut())? > 1
        {
            return self.mismatch(|| ValueError::new("the value matches more than one schema of oneOf"));
        }
        if let Some(link) = rules.not
            && self.attempt(link.0, json, None)?.is_ok()
        {
            return self.mismatch(|| ValueError::new("the value matches the schema under `not`"));
        }
        if let Some([condition, then, otherwise]) = rules.condition {
            let holds = self.attempt(condition.0, json, evaluated.as_deref_mut())?.is_ok();
            self.check(if holds { then.0 } else { otherwise.0 }, json, evaluated)?;
        }
        Ok(())
    }

    /// Checks a subschema that may fail. Its marks count only if it does not.
    fn attempt(
        &mut self,
        id: usize,
        json: Json,
        evaluated: Evaluated,
    ) -> Checked<Result<(), Option<ValueError>>> {
        let mut own = evaluated.as_deref().map(<[bool]>::to_vec);
        self.spend(1 + own.as_ref().map_or(0, |own| own.len() / 32))?;
        match self.check(id, json, own.as_deref_mut()) {
            Ok(()) => {
                if let (Some(evaluated), Some(own)) = (evaluated, own) {
                    evaluated.copy_from_slice(&own);
                }
                Ok(Ok(()))
            }
            Err(Stop::Mismatch(error)) => Ok(Err(error)),
            Err(undecided) => Err(undecided),
        }
    }

    /// Counts the branches that match, up to `enough`. If none does, it fails as the branch that came closest.
    fn count_branches(
        &mut self,
        branches: &[Link],
        enough: usize,
        json: Json,
        mut evaluated: Evaluated,
    ) -> Checked<usize> {
        let (mut count, mut errors) = (0, Vec::new());
        for link in branches {
            match self.attempt(link.0, json, evaluated.as_deref_mut())? {
                Ok(()) => count += 1,
                Err(error) => errors.extend(error.map(|error| (link.0, error))),
            }
            if count == enough {
                break;
            }
        }
        if count > 0 { Ok(count) } else { Err(Stop::Mismatch(self.closest(errors, json))) }
    }

    fn closest(&self, errors: Vec<(usize, ValueError)>, json: Json) -> Option<ValueError> {
        let (kind, refused) = (type_of(json), |id: usize| self.graph.nodes[id].rules.refused_types);
        let refused_by_all = errors.iter().fold(ALL_TYPES, |types, (id, _)| types & refused(*id));
        if refused_by_all != ALL_TYPES && refused_by_all & kind != 0 {
            return Some(expected(&type_names(!refused_by_all), json));
        }
        // A field with a fixed value, such as `type`, tells that the record means another branch.
        let rank = |(id, error): &(usize, ValueError)| {
            let is_other_branch = error.depth() == 1 && error.is_unlisted();
            (refused(*id) & kind == 0, error.depth() > 0, !is_other_branch, error.depth())
        };
        errors.into_iter().rev().max_by_key(rank).map(|(_, error)| error)
    }

    fn check_items(&mut self, rules: &Rules, items: Items, mut evaluated: Evaluated) -> Checked {
        let mut mark = |index: usize| evaluated.iter_mut().for_each(|evaluated| evaluated[index] = true);
        for (index, item) in items.enumerate() {
            let Some(id) = rules.item(index) else { break };
            self.spend(1)?;
            self.check(id, item, None).map_err(|stop| stop.within(|error| error.in_item(index)))?;
            mark(index);
        }
        let Some((link, limits)) = rules.contains else { return Ok(()) };
        let mut count = 0;
        for (index, item) in items.enumerate() {
            if self.attempt(link.0, item, None)?.is_ok() {
                count += 1;
                mark(index);
            }
        }
        self.check_count(limits, count, "items that match `contains`")
    }

    fn check_members(&mut self, rules: &Rules, members: Members, mut evaluated: Evaluated) -> Checked {
        // Scalars come first: a wrong branch of a recursive oneOf then fails before it descends.
        for takes_scalars in [true, false] {
            for (index, (name, value)) in members.enumerate() {
                if takes_scalars != matches!(value, Json::Array(_) | Json::Object(_))
                    && self
                        .check_member(rules, name, value)
                        .map_err(|stop| stop.within(|error| error.in_field(name)))?
                    && let Some(evaluated) = &mut evaluated
                {
                    evaluated[index] = true;
                }
            }
        }
        for (name, link) in &rules.dependent_schemas {
            self.spend(1 + members.len() / 4)?;
            if members.get(name).is_some() {
                self.check(link.0, Json::Object(members), evaluated.as_deref_mut())?;
            }
        }
        Ok(())
    }

    /// Returns true if a subschema applies to the member.
    fn check_member(&mut self, rules: &Rules, name: &str, value: Json) -> Checked<bool> {
        self.spend(1)?;
        if let Some(link) = rules.property_names
            && self.attempt(link.0, Json::String(name), None)?.is_err()
        {
            self.mismatch(|| ValueError::new("the name does not match propertyNames"))?;
        }
        let mut is_declared = false;
        if let Some(link) = rules.properties.get(name) {
            is_declared = true;
            self.check(link.0, value, None)?;
        }
        for (pattern, link) in &rules.pattern_properties {
            if self.matches(pattern, name)? {
                is_declared = true;
                self.check(link.0, value, None)?;
            }
        }
        match rules.other_properties.filter(|_| !is_declared) {
            Some(Link(NOTHING)) => self.mismatch(|| ValueError::new("the schema has no such field"))?,
            Some(link) => self.check(link.0, value, None)?,
            None => return Ok(is_declared),
        }
        Ok(true)
    }
}
