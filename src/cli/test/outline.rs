//! Finds the places of the values in a YAML text, so that some can be replaced while all else stays as it is.

use std::ops::Range;

use serde_saphyr::granit_parser::{Event, Parser, StructureStyle};

/// A value, and its bytes in the text.
#[derive(Default)]
pub(super) struct Node {
    pub(super) bytes: Range<usize>,
    /// True for a list or a mapping in brackets.
    pub(super) is_flow: bool,
    pub(super) is_list: bool,
    /// The items of a list, or the keys and values of a mapping in turns.
    pub(super) children: Vec<Node>,
    text: String,
}

impl Node {
    /// Returns the outline of the first document.
    pub(super) fn of(text: &str) -> Option<Self> {
        let mut open: Vec<Self> = Vec::new();
        for event in Parser::new_from_str(text) {
            let (event, span) = event.ok()?;
            let Range { start, end } = span.byte_range()?;
            let is_list = matches!(event, Event::SequenceStart(..));
            let done = match event {
                Event::SequenceStart(style, ..) | Event::MappingStart(style, ..) => {
                    open.push(Self {
                        bytes: start..start,
                        // In `[key: value]`, the mapping has no brackets of its own.
                        is_flow: style == StructureStyle::Flow && text[start..].starts_with(['[', '{']),
                        is_list,
                        ..Self::default()
                    });
                    continue;
                }
                Event::SequenceEnd | Event::MappingEnd => open.pop()?.closed(text, start),
                Event::Scalar(scalar, ..) => {
                    let end = start + text.get(start..end)?.trim_end().len();
                    Self { bytes: start..end, text: scalar.into_owned(), ..Self::default() }
                }
                Event::Alias(_) => Self { bytes: start..end, ..Self::default() },
                _ => continue,
            };
            match open.last_mut() {
                Some(parent) => parent.children.push(done),
                None => return Some(done),
            }
        }
        None
    }

    /// Sets the bytes of a collection whose end the parser reports at `at`.
    fn closed(mut self, text: &str, at: usize) -> Self {
        if !self.is_list {
            // The parser places a missing value anywhere near its key. Here it comes right after the colon.
            for pair in self.children.as_chunks_mut::<2>().0 {
                if text
                    .get(pair[1].bytes.clone())
                    .is_none_or(|written| ["", ":", ",", "}"].contains(&written))
                {
                    let rest = &text[pair[0].bytes.end..];
                    let colon = rest.trim_start().strip_prefix(':').map_or(rest.len(), str::len);
                    pair[1].bytes = text.len() - colon..text.len() - colon;
                }
            }
        }
        match (self.is_flow, self.children.first(), self.children.last()) {
            (false, Some(first), Some(last)) => {
                self.bytes = if self.is_list { self.bytes.start } else { first.bytes.start }..last.bytes.end;
            }
            _ => self.bytes.end = at + 1,
        }
        self
    }

    /// Returns a key of a mapping, and its value.
    pub(super) fn entry(&self, name: &str) -> Option<(&Self, &Self)> {
        let mut pairs = self.children.as_chunks::<2>().0.iter().filter(|_| !self.is_list);
        pairs.find(|pair| pair[0].text == name).map(|pair| (&pair[0], &pair[1]))
    }

    /// Returns the column at which the value begins, from 0.
    pub(super) fn column(&self, text: &str) -> usize {
        text[..self.bytes.start].chars().rev().take_while(|character| *character != '\n').count()
    }

    /// Returns the comments between `start` and the value's end, each with its place.
    pub(super) fn comments<'a>(&self, text: &'a str, mut start: usize) -> Vec<(usize, &'a str)> {
        let (mut found, mut nodes) = (Vec::new(), vec![self]);
        let mut search = |between: Range<usize>| {
            let mut at = between.start;
            for line in text.get(between).unwrap_or_default().split_inclusive('\n') {
                found.extend(line.find('#').map(|hash| (at + hash, line[hash..].trim_end())));
                at += line.len();
            }
        };
        // Outside of scalars, each `#` begins a comment.
        while let Some(node) = nodes.pop() {
            nodes.extend(node.children.iter().rev());
            if node.children.is_empty() && !node.is_flow {
                search(start..node.bytes.start);
                start = node.bytes.end;
            }
        }
        search(start..self.bytes.end);
        found
    }
}
