//! Matches a parsed regular expression in linear time, by following all of its alternatives at once (a Pike VM).
//!
//! The engines of the regex crates can't be given jq's `\b` and `$`.

use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;

use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Look, Repetition};

use super::classes::{contains, is_word};

/// The most steps of an expression, multiplied by its number of groups. This limits the memory of a search.
const SIZE_MAX: usize = 500_000;

/// The bytes of a match and of each of its groups.
pub(super) type Groups = Vec<Option<Range<usize>>>;
/// The start and the end of each group. Threads share them until one changes.
type Slots = Rc<[Option<usize>]>;

enum Step {
    Character(char),
    Class(Rc<ClassUnicode>),
    Look(Look),
    /// Writes the offset into a slot.
    Save(usize),
    /// Continues with the next step and, with a lower priority, with this one.
    Fork(usize),
    Match,
}

pub(super) struct TooLarge;

/// The first of the steps that were added.
type Compiled = Result<usize, TooLarge>;

pub(super) struct Matcher {
    /// Each step, with the index of the next one.
    steps: Vec<(Step, usize)>,
    first: usize,
    is_anchored: bool,
    /// The name of each group. The first group is the whole match.
    pub(super) names: Vec<Option<Box<str>>>,
}

#[derive(Default)]
struct Compiler {
    steps: Vec<(Step, usize)>,
    names: Vec<Option<Box<str>>>,
    /// The classes by their address in the expression, so that `\w{100}` stores one.
    classes: HashMap<*const Class, Rc<ClassUnicode>>,
}

impl Matcher {
    pub(super) fn new(expression: &Hir) -> Result<Self, TooLarge> {
        let mut compiler = Compiler { steps: vec![(Step::Match, 0)], ..Compiler::default() };
        let first = compiler.group(0, None, expression, 0)?;
        let is_anchored = expression.properties().look_set_prefix().contains(Look::Start);
        Ok(Self { steps: compiler.steps, first, is_anchored, names: compiler.names })
    }

    /// Returns the first match from the offset `at` on. Without `has_groups`, it is empty, and is found faster.
    pub(super) fn find(&self, text: &str, mut at: usize, has_groups: bool) -> Option<Groups> {
        let empty: Slots = vec![None; if has_groups { 2 * self.names.len() } else { 0 }].into();
        // The last offset at which a thread has reached each step. Another thread would only repeat its work.
        let mut reached = vec![usize::MAX; self.steps.len()];
        // The threads at this offset, with the highest priority last; and those at the next one, with it first.
        let mut threads = Vec::new();
        let mut advanced = Vec::new();
        let mut found: Option<Slots> = None;
        loop {
            if found.is_none() && (at == 0 || !self.is_anchored) {
                threads.push((self.first, Rc::clone(&empty)));
            } else if advanced.is_empty() {
                break;
            }
            threads.extend(advanced.drain(..).rev());
            let character = text[at..].chars().next();
            while let Some((mut index, mut slots)) = threads.pop() {
                while std::mem::replace(&mut reached[index], at) != at {
                    let (step, next) = &self.steps[index];
                    match step {
                        Step::Fork(other) => threads.push((*other, Rc::clone(&slots))),
                        Step::Save(slot) if has_groups => Rc::make_mut(&mut slots)[*slot] = Some(at),
                        Step::Save(_) => {}
                        Step::Look(look) if holds(*look, text, at) => {}
                        Step::Match if !has_groups => return Some(Vec::new()),
                        Step::Match => {
                            found = Some(slots);
                            threads.clear();
                            break;
                        }
                        _ if character.is_some_and(|character| step.takes(character)) => {
                            advanced.push((*next, slots));
                            break;
                        }
                        _ => break,
                    }
                    index = *next;
                }
            }
            let Some(character) = character else { break };
            at += character.len_utf8();
        }
        Some(found?.chunks(2).map(|ends| Some(ends[0]?..ends[1]?)).collect())
    }
}

impl Step {
    fn takes(&self, character: char) -> bool {
        match self {
            Self::Character(expected) => character == *expected,
            Self::Class(class) => contains(class, character),
            _ => false,
        }
    }
}

fn holds(look: Look, text: &str, at: usize) -> bool {
    let (before, after) = text.split_at(at);
    let is_boundary = || before.ends_with(is_word) != after.starts_with(is_word);
    match look {
        Look::Start => before.is_empty(),
        Look::End => after.is_empty(),
        Look::StartLF | Look::StartCRLF => before.is_empty() || (before.ends_with('\n') && !after.is_empty()),
        Look::EndLF => after.is_empty() || after.starts_with('\n'),
        // The translation of jq's `$`.
        Look::EndCRLF => after.is_empty() || after == "\n",
        Look::WordAsciiNegate | Look::WordUnicodeNegate => !is_boundary(),
        _ => is_boundary(),
    }
}

/// Each function adds steps that lead to the step `next`, and returns the first of them.
impl Compiler {
    fn push(&mut self, step: Step, next: usize) -> Compiled {
        if self.steps.len().saturating_mul(self.names.len()) > SIZE_MAX {
            return Err(TooLarge);
        }
        self.steps.push((step, next));
        Ok(self.steps.len() - 1)
    }

    fn expression(&mut self, expression: &Hir, next: usize) -> Compiled {
        match expression.kind() {
            HirKind::Empty => Ok(next),
            HirKind::Literal(text) => String::from_utf8_lossy(&text.0)
                .chars()
                .try_rfold(next, |next, character| self.push(Step::Character(character), next)),
            HirKind::Class(class) => {
                let shared = self.classes.entry(class).or_insert_with(|| match class {
                    Class::Unicode(class) => Rc::new(class.clone()),
                    Class::Bytes(class) => {
                        Rc::new(class.to_unicode_class().unwrap_or_else(ClassUnicode::empty))
                    }
                });
                let step = Step::Class(Rc::clone(shared));
                self.push(step, next)
            }
            HirKind::Look(look) => self.push(Step::Look(*look), next),
            HirKind::Repetition(repetition) => self.repetition(repetition, next),
            HirKind::Capture(group) => self.group(group.index as usize, group.name.clone(), &group.sub, next),
            HirKind::Concat(parts) => parts.iter().try_rfold(next, |next, part| self.expression(part, next)),
            HirKind::Alternation(alternatives) => {
                let Some((last, others)) = alternatives.split_last() else { return Ok(next) };
                let last = self.expression(last, next)?;
                others.iter().try_rfold(last, |later, alternative| {
                    let first = self.expression(alternative, next)?;
                    self.push(Step::Fork(later), first)
                })
            }
        }
    }

    fn group(&mut self, number: usize, name: Option<Box<str>>, inner: &Hir, next: usize) -> Compiled {
        self.names.resize(self.names.len().max(number + 1), None);
        self.names[number] = name;
        let end = self.push(Step::Save(2 * number + 1), next)?;
        let first = self.expression(inner, end)?;
        self.push(Step::Save(2 * number), first)
    }

    fn repetition(&mut self, repetition: &Repetition, next: usize) -> Compiled {
        let Repetition { min, max, greedy, ref sub } = *repetition;
        let fork = |round| if greedy { (Step::Fork(next), round) } else { (Step::Fork(round), next) };
        let mut first = next;
        // The rounds are added from the last to the first. Without a maximum, the last one repeats itself.
        for round in (0..max.unwrap_or(min.max(1))).rev() {
            if max.is_none() && round + 1 >= min {
                let again = self.push(Step::Fork(next), next)?;
                first = self.expression(sub, again)?;
                self.steps[again] = fork(first);
            } else {
                first = self.expression(sub, first)?;
            }
            if round >= min {
                let (step, preferred) = fork(first);
                first = self.push(step, preferred)?;
            }
        }
        Ok(first)
    }
}
