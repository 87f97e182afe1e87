//! A text in which some ranges were replaced, and the way back from its positions to those of the original.

use std::ops::Range;

use millstream_runtime::pipeline::Place;

/// A range of the original, and the text that replaces it.
pub(crate) type Edit = (Range<usize>, String);

#[derive(Debug, Clone)]
pub(crate) struct Rewritten {
    original: String,
    pub(crate) text: String,
    /// The range of each edit in `text`, and in `original`.
    edits: Vec<(Range<usize>, Range<usize>)>,
}

impl Rewritten {
    /// The edits must not overlap.
    pub(crate) fn new(original: &str, mut edits: Vec<Edit>) -> Self {
        edits.sort_by_key(|(range, _)| range.start);
        let (mut text, mut ranges, mut copied) = (String::new(), Vec::new(), 0);
        for (old, new) in edits {
            text.push_str(&original[copied..old.start]);
            copied = old.end;
            ranges.push((text.len()..text.len() + new.len(), old));
            text.push_str(&new);
        }
        text.push_str(&original[copied..]);
        Self { original: original.to_owned(), text, edits: ranges }
    }

    /// Returns the offset in the original. An offset inside of a replacement becomes the start of what it has replaced.
    pub(super) fn original_offset(&self, offset: usize) -> usize {
        match self.edits[..self.edits.partition_point(|(new, _)| new.start <= offset)].last() {
            None => offset,
            Some((new, old)) if offset < new.end => old.start,
            Some((new, old)) => old.end + (offset - new.end),
        }
    }

    /// Returns the line and the column in the original.
    pub(crate) fn original_place(&self, place: Place) -> Place {
        match offset_of(&self.text, place) {
            Some(offset) if !self.edits.is_empty() => place_of(&self.original, self.original_offset(offset)),
            _ => place,
        }
    }
}

pub(super) fn place_of(text: &str, offset: usize) -> Place {
    let before = text.get(..offset).unwrap_or(text);
    let line_start = line_starts(before).last().unwrap_or(0);
    Place {
        line: line_starts(before).count() as u64,
        column: before[line_start..].chars().count() as u64 + 1,
    }
}

fn offset_of(text: &str, Place { line, column }: Place) -> Option<usize> {
    let index = |number: u64| usize::try_from(number.checked_sub(1)?).ok();
    let start = line_starts(text).nth(index(line)?)?;
    Some(start + text[start..].chars().take(index(column)?).map(char::len_utf8).sum::<usize>())
}

/// As in YAML, a line ends with LF, CR LF or CR.
fn line_starts(text: &str) -> impl Iterator<Item = usize> {
    let ends = text.match_indices(['\n', '\r']).filter(|(at, _)| !text[*at..].starts_with("\r\n"));
    std::iter::once(0).chain(ends.map(|(at, _)| at + 1))
}
