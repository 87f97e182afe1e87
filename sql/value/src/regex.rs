//! Matches regular expressions by PostgreSQL's rules.
//!
//! Rust's libraries take the first alternative that matches. PostgreSQL takes the longest (or shortest) whole match, and
//! then divides it among the parts from left to right. So `a|ab` finds `ab`.

mod compile;
mod syntax;

use std::ops::Range;
use std::rc::Rc;

use self::compile::{Compiler, Kind, Part, Step};
use self::syntax::Preference::Shortest;
use crate::cache::Cache;
use crate::failure::{Result, quoting, require};

const PATTERN_BYTES_MAX: usize = 4000;
/// The most steps for one text, so that a hard match fails its row and not the plugin.
pub(crate) const WORK_MAX: usize = 50_000_000;
pub(crate) const TOO_HARD: &str = "the pattern needs too many steps for this text";

pub(crate) struct Regex {
    steps: Vec<Step>,
    root: Part,
    pub(crate) groups: usize,
    /// The bytes with which a match can begin.
    first_bytes: [bool; 256],
}

impl Regex {
    pub(crate) fn cached(pattern: &str, ignores_case: bool) -> Result<Rc<Self>> {
        thread_local!(static COMPILED: [Cache<Rc<Regex>>; 2] = const { [Cache::new(), Cache::new()] });
        COMPILED.with(|caches| {
            caches[usize::from(ignores_case)].get(pattern, || Self::new(pattern, ignores_case).map(Rc::new))
        })
    }

    fn new(pattern: &str, ignores_case: bool) -> Result<Self> {
        let invalid = |reason| quoting(&format!("invalid regular expression: {reason}"), pattern);
        require(pattern.len() <= PATTERN_BYTES_MAX, "the regular expression is longer than 4000 bytes")?;
        let (node, groups) = syntax::parse(pattern, ignores_case).map_err(invalid)?;
        let mut compiler = Compiler::default();
        let root = compiler.compile(&node).ok_or_else(|| invalid("it is too complex"))?;
        Ok(Self { first_bytes: first_bytes(&compiler.steps), steps: compiler.steps, root, groups })
    }

    pub(crate) fn search<'a>(&self, text: &'a str) -> Search<'_, 'a> {
        Search {
            regex: self,
            text,
            work: 0,
            visited: vec![0; self.steps.len() + 1],
            threads: Vec::new(),
            next: Vec::new(),
        }
    }
}

fn first_bytes(steps: &[Step]) -> [bool; 256] {
    let mut bytes = std::array::from_fn(|byte| byte >= 0xc0);
    let mut visited = vec![false; steps.len() + 1];
    let mut pending = vec![0];
    while let Some(index) = pending.pop() {
        match steps.get(index) {
            _ if std::mem::replace(&mut visited[index], true) => {}
            None => bytes[..128].fill(true),
            Some(Step::Char(c)) => bytes[if c.is_ascii() { *c as usize } else { 0xc0 }] = true,
            Some(Step::Set(set)) => {
                (0..128_u8).for_each(|byte| bytes[usize::from(byte)] |= set.contains(byte.into()))
            }
            Some(Step::Constraint(_)) => pending.push(index + 1),
            Some(Step::Fork(other)) => pending.extend([index + 1, *other]),
            Some(Step::Jump(other)) => pending.push(*other),
        }
    }
    bytes
}

/// Runs an expression on one text. Positions are in bytes.
pub(crate) struct Search<'r, 'a> {
    regex: &'r Regex,
    text: &'a str,
    work: usize,
    /// For each step, the last round that has reached it.
    visited: Vec<usize>,
    /// Steps, each with the position where its match began, earliest first.
    threads: Vec<(usize, usize)>,
    next: Vec<(usize, usize)>,
}

impl<'a> Search<'_, 'a> {
    /// Moves all threads and `at` over one character. Returns the earliest start that reached `goal` before it.
    fn advance(&mut self, at: &mut usize, goal: usize) -> Result<Option<usize>> {
        self.work += 1;
        require(self.work < WORK_MAX, TOO_HARD)?;
        let round = self.work;
        let (before, after) = self.text.split_at(*at);
        let c = after.chars().next();
        let mut arrived = None;
        self.threads.reverse();
        while let Some((index, start)) = self.threads.pop() {
            self.work += 1;
            match self.regex.steps.get(index) {
                _ if std::mem::replace(&mut self.visited[index], round) == round => {}
                _ if index == goal => arrived = Some(start),
                Some(Step::Char(wanted)) if c == Some(*wanted) => self.next.push((index + 1, start)),
                Some(Step::Set(set)) if c.is_some_and(|c| set.contains(c)) => {
                    self.next.push((index + 1, start))
                }
                Some(Step::Constraint(holds)) if holds(before.chars().next_back(), c) => {
                    self.threads.push((index + 1, start))
                }
                Some(Step::Fork(other)) => self.threads.extend([(index + 1, start), (*other, start)]),
                Some(Step::Jump(other)) => self.threads.push((*other, start)),
                _ => {}
            }
        }
        std::mem::swap(&mut self.threads, &mut self.next);
        *at += c.map_or(1, char::len_utf8);
        Ok(arrived)
    }

    /// Finds the next match from `from` on, and moves `from` to where the one after it may begin.
    pub(crate) fn find(&mut self, from: &mut usize) -> Result<Option<Range<usize>>> {
        let wants_longer = self.regex.root.traits.preference != Some(Shortest);
        let mut found = None;
        let mut at = *from;
        self.threads.clear();
        while at <= self.text.len() && (found.is_none() || !self.threads.is_empty()) {
            if self.threads.is_empty() {
                at += self.text[at..]
                    .bytes()
                    .take_while(|byte| !self.regex.first_bytes[usize::from(*byte)])
                    .count();
            }
            if found.is_none() {
                self.threads.push((0, at));
            }
            let end = at;
            if let Some(start) = self.advance(&mut at, self.regex.steps.len())? {
                found = Some(start..end);
                *from = if start == end { at } else { end };
                self.threads.retain(|(_, other)| *other < start + usize::from(wants_longer));
            }
        }
        Ok(found)
    }

    /// Returns the positions in the span at which the steps can end, if they begin at its start.
    fn ends(&mut self, steps: &Range<usize>, span: &Range<usize>) -> Result<Vec<usize>> {
        let mut ends = Vec::new();
        let mut at = span.start;
        self.threads.clear();
        self.threads.push((steps.start, at));
        while at <= span.end && !self.threads.is_empty() {
            let end = at;
            ends.extend(self.advance(&mut at, steps.end)?.map(|_| end));
        }
        Ok(ends)
    }

    fn covers(&mut self, steps: &Range<usize>, span: &Range<usize>) -> Result<bool> {
        Ok(self.ends(steps, span)?.last() == Some(&span.end))
    }

    /// Returns the end that a child prefers, of those after which the rest of its parent covers the span.
    fn share(&mut self, parent: &Part, child: &Part, span: &Range<usize>) -> Result<usize> {
        let rest = child.steps.end..parent.steps.end;
        let mut ends = if rest.is_empty() { Vec::new() } else { self.ends(&child.steps, span)? };
        ends.retain(|end| *end > span.start || !matches!(parent.kind, Kind::Repetitions));
        if child.traits.preference == Some(Shortest) {
            ends.reverse();
        }
        while let Some(end) = ends.pop() {
            if ends.is_empty() || self.covers(&rest, &(end..span.end))? {
                return Ok(end);
            }
        }
        Ok(span.end)
    }

    /// Returns the text of a match, followed by that of each group.
    pub(crate) fn groups(&mut self, span: Range<usize>) -> Result<Vec<Option<&'a str>>> {
        let mut groups = vec![None; self.regex.groups + 1];
        groups[0] = self.text.get(span.clone());
        self.divide(&self.regex.root, span, &mut groups)?;
        Ok(groups)
    }

    fn divide(&mut self, part: &Part, mut span: Range<usize>, groups: &mut [Option<&'a str>]) -> Result<()> {
        let Some(last) = part.children.last() else { return Ok(()) };
        match part.kind {
            Kind::Group(number) => {
                groups[number] = self.text.get(span.clone());
                self.divide(last, span, groups)?;
            }
            Kind::Sequence => {
                for child in &part.children {
                    let end = self.share(part, child, &span)?;
                    self.divide(child, span.start..end, groups)?;
                    span.start = end;
                }
            }
            Kind::Repetitions if !span.is_empty() => {
                for child in part.children.iter().chain(std::iter::repeat(last)) {
                    match self.share(part, child, &span)? {
                        end if end == span.end => return self.divide(child, span, groups),
                        end => span.start = end,
                    }
                }
            }
            Kind::Repetitions if last.traits.preference == Some(Shortest) => {}
            Kind::Choice | Kind::Repetitions => {
                for child in &part.children {
                    if self.covers(&child.steps, &span)? {
                        return self.divide(child, span, groups);
                    }
                }
            }
        }
        Ok(())
    }
}
