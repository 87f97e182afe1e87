//! Proves that a reader's schema accepts every record that a writer's schema accepts.
//!
//! The proof takes the writer's `anyOf` and `oneOf` case by case, and then compares keyword with keyword. A
//! comparison that it meets again within itself is assumed to hold, which ends recursion. If it finds no proof, the
//! schemas are incompatible. As in Confluent's registry, a property with a `default` may become required.

mod containers;
mod written;

use std::collections::{HashMap, HashSet};

use super::graph::{
    ANY, ARRAY, FRACTION, Graph, INTEGER, Link, NUMBER, OBJECT, Rules, STRING, type_names, type_of,
};
use super::number::Number;
use super::validate::Validator;
use crate::error::{ValueError, shortened};
use crate::json::Document;
use written::Written;

const STEPS_MAX: usize = 4_000_000;
/// Most comparisons within each other.
const DEPTH_MAX: usize = 200;

/// Returns a message for each reason why `reader` may refuse a record of `writer`.
pub(super) fn check(reader: &Graph, writer: &Graph) -> Vec<String> {
    let mut prover = Prover {
        reader,
        writer,
        steps_left: STEPS_MAX,
        depth: 0,
        held: HashSet::new(),
        trail: Vec::new(),
        equal: HashMap::new(),
    };
    match prover.prove_part([writer.root], reader.root) {
        Ok(()) => Vec::new(),
        Err(_) if prover.steps_left == 0 => vec![
            "the schemas are too large or too deep to compare: simplify them, or set the compatibility to NONE".into(),
        ],
        Err(reasons) => reasons.iter().map(ToString::to_string).collect(),
    }
}

type Proof<T = ()> = Result<T, Vec<ValueError>>;

fn refuse(reason: impl Into<String>) -> Proof {
    Err(vec![ValueError::new(reason)])
}

/// Refuses a rule of the reader that the writer lacks.
fn refuse_rule(rule: &str) -> Proof {
    refuse(format!("the reader needs {rule}, but the writer does not"))
}

fn undecided(keyword: &str) -> Proof {
    refuse(format!(
        "can't tell if the reader's `{keyword}` accepts all values of the writer: keep it as it was"
    ))
}

struct Prover<'g> {
    reader: &'g Graph,
    writer: &'g Graph,
    steps_left: usize,
    depth: usize,
    /// The comparisons that are proven, or are being proven.
    held: HashSet<(Written, usize)>,
    /// `held` in order. A failure takes back all that may have relied on it.
    trail: Vec<(Written, usize)>,
    /// Nodes of the writer and the reader, with the result of `is_equal`.
    equal: HashMap<(usize, usize), bool>,
}

impl<'g> Prover<'g> {
    /// Returns false when no steps are left. Nothing is proven from then on.
    fn spend(&mut self, steps: usize) -> bool {
        self.steps_left = self.steps_left.saturating_sub(steps);
        self.steps_left > 0
    }

    fn rules(&self, written: &Written) -> Vec<&'g Rules> {
        written.nodes.iter().map(|id| &self.writer.nodes[*id].rules).collect()
    }

    fn narrowed(&mut self, written: &Written, ids: impl IntoIterator<Item = usize>) -> Written {
        let written = written.and(self.writer, ids);
        self.spend(written.nodes.len());
        written
    }

    /// Compares a value that matches all of the writer's nodes `ids`.
    fn prove_part(&mut self, ids: impl IntoIterator<Item = usize>, read: usize) -> Proof {
        let written = self.narrowed(&Written::default(), ids);
        self.prove(&written, read)
    }

    fn prove(&mut self, written: &Written, read: usize) -> Proof {
        let weight: usize = written.nodes.iter().map(|id| self.writer.nodes[*id].weight).sum();
        if self.depth >= DEPTH_MAX {
            self.steps_left = 0;
        }
        if !self.spend(4 + weight + self.reader.nodes[read].weight) {
            return refuse("");
        }
        if read == ANY || written.types == 0 || written.nodes.iter().any(|id| self.is_equal(*id, read)) {
            return Ok(());
        }
        if !self.held.insert((written.clone(), read)) {
            return Ok(());
        }
        let start = self.trail.len();
        self.trail.push((written.clone(), read));
        self.depth += 1;
        let proof = self.prove_cases(written, read);
        self.depth -= 1;
        if proof.is_err() {
            self.trail.drain(start..).for_each(|comparison| _ = self.held.remove(&comparison));
        }
        proof
    }

    /// Returns true if two nodes, and all that they link to, have the same rules.
    fn is_equal(&mut self, written: usize, read: usize) -> bool {
        let (mut pending, mut seen) = (vec![(written, read)], HashSet::new());
        while let Some(pair) = pending.pop() {
            let known = self.equal.get(&pair).copied();
            if known == Some(true) || !seen.insert(pair) {
                continue;
            }
            let (left, right) = (&self.writer.nodes[pair.0], &self.reader.nodes[pair.1]);
            if known == Some(false) || !self.spend(left.weight.min(right.weight)) || left.rules != right.rules
            {
                self.equal.insert((written, read), false);
                return false;
            }
            pending.extend(left.links.iter().copied().zip(right.links.iter().copied()));
        }
        self.equal.extend(seen.into_iter().map(|pair| (pair, true)));
        true
    }

    fn prove_cases(&mut self, written: &Written, read: usize) -> Proof {
        if let Some(values) = written.values(self.writer) {
            return self.prove_values(written, &values, read);
        }
        if let Some((union, branches)) = written.open_union(self.writer) {
            return branches.iter().enumerate().try_for_each(|(index, link)| {
                let mut case = self.narrowed(written, [link.0]);
                case.choices.insert(union, index);
                self.prove(&case, read)
            });
        }
        let rules = &self.reader.nodes[read].rules;
        if written.types & rules.refused_types != 0 {
            return refuse(match (type_names(!rules.refused_types), type_names(written.types)) {
                (read, _) if read.is_empty() => "the writer allows it, but the reader does not".to_owned(),
                (read, written) => format!("the type is {read} for the reader, but {written} for the writer"),
            });
        }
        if written.types.count_ones() > 1 {
            let mut types = (0..7).map(|bit| 1 << bit).filter(|types| written.types & types != 0);
            return types.try_for_each(|types| self.prove(&Written { types, ..written.clone() }, read));
        }
        if rules.values.is_some() {
            return refuse_rule("a value of its `enum` or `const`");
        }
        match written.types {
            INTEGER | FRACTION => self.prove_number(written, rules)?,
            STRING => self.prove_string(written, rules)?,
            ARRAY => self.prove_array(written, rules)?,
            OBJECT => self.prove_object(written, read)?,
            _ => {}
        }
        self.prove_combinators(written, rules)
    }

    /// Validates each of the few values that the writer has.
    fn prove_values(&mut self, written: &Written, values: &[&str], read: usize) -> Proof {
        for value in values {
            if self.may_write(written, value) && self.accepts(self.reader, read, value) != Some(true) {
                return refuse(format!("the writer allows {}, but the reader does not", shortened(value)));
            }
        }
        Ok(())
    }

    fn may_write(&mut self, written: &Written, value: &str) -> bool {
        let has_type = |document: Document| type_of(document.root()) & written.types != 0;
        Document::read(value.as_bytes()).map_or(true, has_type)
            && written.nodes.iter().all(|id| self.accepts(self.writer, *id, value) != Some(false))
    }

    fn accepts(&mut self, graph: &Graph, id: usize, value: &str) -> Option<bool> {
        self.spend(1 + value.len() / 8).then_some(())?;
        let mut validator = Validator::new(graph, self.steps_left);
        let accepts = validator.accepts(id, Document::read(value.as_bytes()).ok()?.root());
        self.steps_left = validator.steps_left;
        accepts
    }

    fn prove_number(&mut self, written: &Written, read: &Rules) -> Proof {
        let own = self.rules(written);
        for bound in &read.bounds {
            let mut limits =
                own.iter().flat_map(|rules| &rules.bounds).filter(|own| own.is_maximum == bound.is_maximum);
            if !limits
                .any(|own| bound.admits(&own.number) || (own.is_exclusive && own.number == bound.number))
            {
                return refuse_rule(&bound.describe());
            }
        }
        let one = (written.types == INTEGER).then(|| Number::new("1"));
        let mut steps = own.iter().flat_map(|rules| &rules.multiple_of).chain(&one);
        match &read.multiple_of {
            Some(divisor) if !steps.any(|step| step.is_multiple_of(divisor)) => {
                refuse_rule(&format!("a multiple of {divisor}"))
            }
            _ => Ok(()),
        }
    }

    fn prove_string(&mut self, written: &Written, read: &Rules) -> Proof {
        if let Some(limit) = read.length.broken_by(written.count(self.writer, |rules| rules.length)) {
            return refuse_rule(&format!("{limit} characters"));
        }
        let own = self.rules(written);
        match read.matchers.iter().find(|matcher| !own.iter().any(|rules| rules.matchers.contains(matcher))) {
            Some(matcher) => refuse_rule(&matcher.describe()),
            None => Ok(()),
        }
    }

    fn prove_combinators(&mut self, written: &Written, read: &Rules) -> Proof {
        read.all_of.iter().try_for_each(|link| self.prove(written, link.0))?;
        if !read.any_of.is_empty() {
            self.find_branch(written, &read.any_of, "anyOf")?;
        }
        if !read.one_of.is_empty() {
            let found = self.find_branch(written, &read.one_of, "oneOf")?;
            let mut others = read.one_of.iter().enumerate().filter(|(index, _)| *index != found);
            if let Some((index, _)) = others.find(|(_, link)| !self.is_apart(written, link.0, 0)) {
                return refuse(format!(
                    "a value of the writer may match both schemas {found} and {index} of the reader's oneOf: \
                     use anyOf, or tell them apart by a required property"
                ));
            }
        }
        if read.not.is_some_and(|link| !self.is_apart(written, link.0, 0)) {
            return undecided("not");
        }
        let Some([condition, then, otherwise]) = read.condition else { return Ok(()) };
        let mut own = self.rules(written).into_iter().filter_map(|rules| rules.condition);
        if let Some([own, own_then, own_otherwise]) = own.find(|[own, ..]| self.is_equal(own.0, condition.0))
        {
            let cases =
                [self.narrowed(written, [own.0, own_then.0]), self.narrowed(written, [own_otherwise.0])];
            return self.prove(&cases[0], then.0).and_then(|()| self.prove(&cases[1], otherwise.0));
        }
        let holds = (self.is_apart(written, condition.0, 0) || self.prove(written, then.0).is_ok())
            && self.prove(written, otherwise.0).is_ok();
        if holds { Ok(()) } else { undecided("if") }
    }

    /// Returns the position of a branch that accepts all of the written values.
    fn find_branch(&mut self, written: &Written, branches: &[Link], keyword: &str) -> Proof<usize> {
        let mut failures = Vec::new();
        let mut order: Vec<_> = (0..branches.len()).collect();
        // A branch mostly stays at its position.
        order.sort_by_key(|index| !written.choices.values().any(|chosen| chosen == index));
        for index in order {
            if !self.is_apart(written, branches[index].0, 0) {
                match self.prove(written, branches[index].0) {
                    Ok(()) => return Ok(index),
                    Err(reasons) if failures.is_empty() => failures = reasons,
                    Err(_) => {}
                }
            }
        }
        if failures.is_empty() {
            let types = type_names(written.types);
            failures.push(ValueError::new(format!(
                "no schema of the reader's {keyword} accepts the writer's {types}"
            )));
        }
        Err(failures)
    }

    /// Returns true if the reader's node surely accepts none of the written values.
    fn is_apart(&mut self, written: &Written, read: usize, depth: usize) -> bool {
        const APART_DEPTH_MAX: usize = 6;
        let node = &self.reader.nodes[read];
        if written.types & !node.rules.refused_types == 0 {
            return true;
        }
        if depth > APART_DEPTH_MAX || !self.spend(node.weight + written.nodes.len()) {
            return false;
        }
        if let Some(values) = written.values(self.writer) {
            return values.iter().all(|value| self.accepts(self.reader, read, value) == Some(false));
        }
        let rules = &node.rules;
        let mut all_apart = |links: &[Link]| {
            !links.is_empty() && links.iter().all(|link| self.is_apart(written, link.0, depth + 1))
        };
        rules.all_of.chunks(1).any(&mut all_apart)
            || all_apart(&rules.any_of)
            || all_apart(&rules.one_of)
            || rules
                .values
                .as_ref()
                .is_some_and(|values| !values.iter().any(|value| self.may_write(written, value)))
            || (written.types & !NUMBER == 0 && self.has_other_range(written, rules))
            || (written.types == OBJECT && self.is_other_object(written, rules, depth))
            || (depth == 0 && self.is_excluded(written, read))
    }

    fn has_other_range(&self, written: &Written, read: &Rules) -> bool {
        self.rules(written).iter().flat_map(|rules| &rules.bounds).any(|own| {
            let mut opposite = read.bounds.iter().filter(|bound| bound.is_maximum != own.is_maximum);
            opposite.any(|bound| !bound.admits(&own.number) || !own.admits(&bound.number))
        })
    }

    fn is_excluded(&mut self, written: &Written, read: usize) -> bool {
        let excluded = written.excluded(self.writer);
        self.spend(excluded.len() / 8) && excluded.into_iter().any(|id| self.is_equal(id, read))
    }
}
