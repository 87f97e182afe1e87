//! Turns a regular expression into an automaton, in which each part is a range of steps that can run alone.

use std::ops::Range;
use std::rc::Rc;

use super::syntax::{Constraint, Node, Preference, Quantifier, Set};

const NODES_MAX: usize = 5000;

pub(super) enum Step {
    Char(char),
    Set(Rc<Set>),
    Constraint(Constraint),
    /// Goes on with the next step, and also with this one.
    Fork(usize),
    Jump(usize),
}

/// The properties that decide how a match is divided among the parts.
#[derive(Clone, Copy, Default)]
pub(super) struct Traits {
    pub(super) preference: Option<Preference>,
    pub(super) captures: bool,
    has_both_preferences: bool,
}

impl Traits {
    fn preferring(preference: Option<Preference>) -> Self {
        Self { preference, ..Self::default() }
    }

    /// The first preference wins.
    fn then(self, next: Self) -> Self {
        let differ = self.preference.zip(next.preference).is_some_and(|(a, b)| a != b);
        Self {
            preference: self.preference.or(next.preference),
            captures: self.captures || next.captures,
            has_both_preferences: differ || self.has_both_preferences || next.has_both_preferences,
        }
    }

    fn is_plain(self) -> bool {
        !self.captures && !self.has_both_preferences
    }
}

pub(super) enum Kind {
    Sequence,
    Choice,
    Group(usize),
    /// Each child is an optional repetition. The last one may be a loop.
    Repetitions,
}

pub(super) struct Part {
    pub(super) steps: Range<usize>,
    pub(super) traits: Traits,
    pub(super) kind: Kind,
    /// Empty if the part captures nothing.
    pub(super) children: Vec<Part>,
}

#[derive(Default)]
pub(super) struct Compiler {
    pub(super) steps: Vec<Step>,
    nodes: usize,
}

impl Compiler {
    /// Returns `None` if the expression is too large.
    pub(super) fn compile(&mut self, node: &Node) -> Option<Part> {
        self.nodes += 1;
        let start = self.steps.len();
        let step = match node {
            _ if self.nodes > NODES_MAX => return None,
            Node::Char(c) => Step::Char(*c),
            Node::Set(set) => Step::Set(set.clone()),
            Node::Constraint(constraint) => Step::Constraint(*constraint),
            Node::Sequence(nodes) => return self.sequence(nodes),
            Node::Choice(nodes) => return self.choice(nodes),
            Node::Repeat(node, quantifier) => return self.repeat(node, *quantifier),
            Node::Group(number, node) => {
                let inner = self.compile(node)?;
                let own = Traits { captures: true, ..Traits::default() };
                return Some(self.part(start, own, Kind::Group(*number), vec![inner]));
            }
        };
        self.steps.push(step);
        Some(self.part(start, Traits::default(), Kind::Sequence, Vec::new()))
    }

    fn part(&self, start: usize, own: Traits, kind: Kind, children: Vec<Part>) -> Part {
        let traits = children.iter().fold(own, |traits, child| traits.then(child.traits));
        Part {
            steps: start..self.steps.len(),
            traits,
            kind,
            children: if traits.captures { children } else { Vec::new() },
        }
    }

    /// Plain neighbors become one part, which takes its share of a match as a whole.
    fn sequence(&mut self, nodes: &[Node]) -> Option<Part> {
        let start = self.steps.len();
        let mut children: Vec<Part> = Vec::new();
        let mut open = None;
        for node in nodes {
            let part = self.compile(node)?;
            let joined = open.unwrap_or(Traits::default()).then(part.traits);
            match children.last_mut() {
                Some(last) if open.is_some() && joined.is_plain() => {
                    last.steps.end = part.steps.end;
                    last.traits = joined;
                }
                _ => children.push(part),
            }
            open = joined.is_plain().then_some(joined);
        }
        Some(self.part(start, Traits::default(), Kind::Sequence, children))
    }

    fn choice(&mut self, nodes: &[Node]) -> Option<Part> {
        let start = self.steps.len();
        let mut children = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            let fork = self.steps.len();
            self.steps.push(Step::Jump(fork + 1));
            children.push(self.compile(node)?);
            self.steps.push(Step::Jump(0));
            if index + 1 < nodes.len() {
                self.steps[fork] = Step::Fork(self.steps.len());
            }
        }
        for child in &children {
            self.steps[child.steps.end] = Step::Jump(self.steps.len());
        }
        Some(self.part(start, Traits::preferring(Some(Preference::Longest)), Kind::Choice, children))
    }

    fn repeat(&mut self, node: &Node, Quantifier { min, max, preference }: Quantifier) -> Option<Part> {
        let start = self.steps.len();
        let own = Traits::preferring(preference.filter(|_| max != Some(0)));
        for _ in 1..min {
            self.compile(node)?;
        }
        let mut optional = Vec::new();
        for _ in 0..max.map_or(1, |max| max - min) {
            let fork = self.steps.len();
            self.steps.push(Step::Fork(0));
            optional.push(self.compile(node)?);
            self.steps.extend(max.is_none().then_some(Step::Jump(fork)));
        }
        for part in &optional {
            self.steps[part.steps.start - 1] = Step::Fork(self.steps.len());
        }
        if min == 0 {
            return Some(self.part(start, own, Kind::Repetitions, optional));
        }
        // Only the last repetition captures, and it gets what the others leave.
        let mut others = self.part(start, own, Kind::Sequence, Vec::new());
        let last = self.compile(node)?;
        others.traits.preference = own.then(last.traits).preference;
        Some(self.part(start, own, Kind::Sequence, vec![others, last]))
    }
}
