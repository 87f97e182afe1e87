//! The letters of a partition that are done: replayed or dismissed. A consumer group remembers them. All letters before
//! its offset are done. The offset's metadata names later ones, like `17..19 3f9a01c2d4<250`: ranges of offsets, and
//! causes or origins whose letters are done before an offset.

use std::collections::BTreeMap;

use millstream_base::gather::Gather as _;

use super::letter::Letter;

/// Brokers accept 4096 bytes of metadata by default. The rest is for the letters of a chunk that fails in part.
const METADATA_BYTES_FULL: usize = 2400;

/// Returns the group that remembers the replays of a dead letter topic.
pub fn replay_group(topic: &str) -> String {
    format!("millstream-dlq-replay.{topic}")
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replayed {
    offset: i64,
    /// The end of each range, by its start.
    ranges: BTreeMap<i64, i64>,
    causes: BTreeMap<String, i64>,
}

impl Replayed {
    /// Reads a committed offset. Metadata of other tools is ignored.
    pub fn new(offset: i64, metadata: &str) -> Self {
        let range = |word: &str| {
            let (start, end) = word.split_once("..")?;
            Some((start.parse::<i64>().ok()?, end.parse::<i64>().ok()?))
        };
        let cause = |word: &str| {
            let (id, end) = word.split_once('<')?;
            Some((id.to_owned(), end.parse::<i64>().ok()?))
        };
        let words = metadata.split(' ');
        Self {
            offset,
            ranges: words.clone().filter_map(range).gather(),
            causes: words.filter_map(cause).gather(),
        }
    }

    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// Returns the offset before which all letters of a cause are done, or all letters.
    pub fn next_offset(&self, cause: Option<&str>) -> i64 {
        cause.and_then(|cause| self.causes.get(cause)).map_or(self.offset, |end| self.offset.max(*end))
    }

    pub fn metadata(&self) -> String {
        let ranges = self.ranges.iter().map(|(start, end)| format!("{start}..{end}"));
        let causes = self.causes.iter().map(|(id, end)| format!("{id}<{end}"));
        ranges.chain(causes).collect::<Vec<_>>().join(" ")
    }

    pub fn is_full(&self) -> bool {
        self.metadata().len() >= METADATA_BYTES_FULL
    }

    pub fn has(&self, letter: &Letter) -> bool {
        let has_cause = || {
            let cause = letter.cause_id();
            let ids = [letter.origin_id(None), letter.origin_id(Some(&cause)), cause];
            ids.iter().any(|id| letter.offset < self.next_offset(Some(id)))
        };
        self.has_offset(letter.offset) || (!self.causes.is_empty() && has_cause())
    }

    fn has_offset(&self, offset: i64) -> bool {
        offset < self.offset || self.ranges.range(..=offset).next_back().is_some_and(|(_, end)| offset < *end)
    }

    /// Marks all letters before this offset as done.
    pub fn advance(&mut self, offset: i64) {
        let offset = offset.max(self.offset);
        self.offset = offset;
        self.ranges.retain(|_, end| *end > offset);
        self.causes.retain(|_, end| *end > offset);
    }

    /// Marks the letters of a cause or an origin before this offset as done.
    pub fn advance_cause(&mut self, cause: &str, offset: i64) {
        if offset > self.next_offset(Some(cause)) {
            self.causes.insert(cause.to_owned(), offset);
        }
    }

    /// Marks one letter as done.
    pub fn add(&mut self, offset: i64) {
        if self.has_offset(offset) {
            return;
        }
        let end = self.ranges.remove(&(offset + 1)).unwrap_or(offset + 1);
        let before = self.ranges.range(..offset).next_back().filter(|(_, end)| **end == offset);
        let start = before.map_or(offset, |(start, _)| *start);
        self.ranges.insert(start, end);
    }
}

#[cfg(test)]
mod tests {
    use super::super::examples::letter;
    use super::*;

    fn done(replayed: &Replayed, reason: &str) -> Vec<i64> {
        (0..12).filter(|offset| replayed.has(&Letter { offset: *offset, ..letter(reason) })).collect()
    }

    #[test]
    fn single_letters_and_causes_are_remembered_until_the_offset_passes_them() {
        let (mut replayed, cause) = (Replayed::new(2, "of another tool"), letter("a").cause_id());
        [9, 7, 8, 8, 1, 11].into_iter().for_each(|offset| replayed.add(offset));
        replayed.advance_cause(&cause, 5);
        assert_eq!(replayed.metadata(), format!("7..10 11..12 {cause}<5"));
        assert_eq!(Replayed::new(2, &replayed.metadata()), replayed);
        assert_eq!(done(&replayed, "a"), [0, 1, 2, 3, 4, 7, 8, 9, 11]);
        assert_eq!(done(&replayed, "b"), [0, 1, 7, 8, 9, 11]);
        replayed.advance(10);
        replayed.advance(3);
        assert_eq!((replayed.offset(), replayed.metadata().as_str()), (10, "11..12"));
    }
}
