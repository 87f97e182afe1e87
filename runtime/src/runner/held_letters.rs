//! The dead letters of a partition that wait for the commit of their records. A sink that delivers exactly once writes
//! both in one transaction, so a crash repeats no dead letter.

use std::collections::BTreeMap;

use crate::stage::Letter;

/// The dead letters of a partition, by the offset of their records.
#[derive(Default)]
pub(super) struct HeldLetters {
    letters: BTreeMap<i64, Letter>,
    bytes: usize,
}

impl HeldLetters {
    /// Adds a dead letter. It replaces an earlier one of the same record.
    pub(super) fn insert(&mut self, offset: i64, letter: Letter) {
        self.bytes += letter.bytes();
        self.bytes -= self.letters.insert(offset, letter).map_or(0, |replaced| replaced.bytes());
    }

    /// Returns the dead letters that a commit of `next_offset` covers.
    pub(super) fn below(&self, next_offset: i64) -> impl Iterator<Item = &Letter> {
        self.letters.range(..next_offset).map(|(_, letter)| letter)
    }

    /// Drops the dead letters that a commit of `next_offset` has covered.
    pub(super) fn committed(&mut self, next_offset: i64) {
        self.bytes -= self.below(next_offset).map(Letter::bytes).sum::<usize>();
        self.letters = self.letters.split_off(&next_offset);
    }

    pub(super) fn take(&mut self) -> impl Iterator<Item = Letter> + use<> {
        std::mem::take(self).letters.into_values()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
