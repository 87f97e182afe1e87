//! The finished records above a committed offset. A sink that can't park notes them in the offset's metadata when it gives a
//! partition up, so that the next owner does not repeat them.

use std::collections::VecDeque;
use std::ops::Range;

/// Stands before the lengths of the gaps and of the finished ranges, in turn.
const MARK: &str = " done=";
/// Kafka allows 4,096 bytes of metadata by default. Later ranges are left out, and are repeated in their order.
const MARK_BYTES_MAX: usize = 3000;

/// Ranges of offsets, in their order.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Marks(VecDeque<Range<i64>>);

impl Marks {
    pub(crate) fn parse(metadata: &str, committed: i64) -> Self {
        let text =
            metadata.rsplit_once(MARK).and_then(|(_, rest)| rest.split(' ').next()).unwrap_or_default();
        let numbers: Vec<u32> = text.split(',').map_while(|number| number.parse().ok()).collect();
        let mut end = committed;
        let range = |pair: &[u32; 2]| {
            let start = end.saturating_add(pair[0].into());
            end = start.saturating_add(pair[1].into());
            start..end
        };
        Self(numbers.as_chunks::<2>().0.iter().map(range).collect())
    }

    /// Returns the end of the metadata.
    pub(crate) fn text(&self, committed: i64) -> String {
        let (mut text, mut end) = (String::new(), committed);
        for range in self.0.iter().filter(|range| range.start >= committed) {
            if text.len() > MARK_BYTES_MAX {
                break;
            }
            let separator = if text.is_empty() { MARK } else { "," };
            text += &format!("{separator}{},{}", range.start - end, range.end - range.start);
            end = range.end;
        }
        text
    }

    /// Adds a range, unless it begins before the end of the last one.
    pub(super) fn push(&mut self, range: Range<i64>) {
        match self.0.back_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            Some(last) if last.end > range.start => {}
            _ => self.0.push_back(range),
        }
    }

    pub(super) fn append(&mut self, later: Self) {
        later.0.into_iter().for_each(|range| self.push(range));
    }

    /// Returns true if an offset is marked, and forgets it and all before it.
    pub(super) fn pass(&mut self, offset: i64) -> bool {
        while self.0.pop_front_if(|range| range.end <= offset).is_some() {}
        let found = self.0.front_mut().filter(|range| range.contains(&offset));
        found.map(|range| range.start = offset + 1).is_some()
    }
}
