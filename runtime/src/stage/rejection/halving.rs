//! Finds the records that crash a plugin. A batch that crashes it is halved, and then each half that crashes it, until
//! a single record is left.

use std::ops::Range;

/// The parts of a batch that are still to be tried.
pub(crate) struct Halving {
    /// Last in, first out: the records keep their order.
    parts: Vec<Range<usize>>,
}

impl Halving {
    /// Starts a search in these parts, in their order.
    pub(crate) fn new(parts: impl DoubleEndedIterator<Item = Range<usize>>) -> Self {
        Self { parts: parts.rev().collect() }
    }

    pub(crate) fn next_part(&mut self) -> Option<Range<usize>> {
        self.parts.pop()
    }

    /// Puts a part back, to be tried again before the others.
    pub(crate) fn again(&mut self, part: Range<usize>) {
        self.parts.push(part);
    }

    /// Puts the halves of a part that crashed the plugin before the others. Returns false if the part must be rejected
    /// instead.
    pub(crate) fn halve(&mut self, part: &Range<usize>) -> bool {
        if part.len() <= 1 {
            return false;
        }
        let middle = part.start + part.len() / 2;
        self.parts.push(middle..part.end);
        self.parts.push(part.start..middle);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the parts that are found if the records `bad` crash the plugin, and the number of calls.
    fn find(count: usize, bad: &[usize]) -> (Vec<Range<usize>>, usize) {
        let (mut halving, mut found, mut calls) = (Halving::new(std::iter::once(0..count)), Vec::new(), 0);
        while let Some(part) = halving.next_part() {
            calls += 1;
            if bad.iter().any(|index| part.contains(index)) && !halving.halve(&part) {
                found.push(part);
            }
        }
        (found, calls)
    }

    #[test]
    fn single_records_are_found_in_order() {
        assert_eq!(find(8, &[6, 1]).0, [1..2, 6..7]);
        assert_eq!(find(8, &[]), (Vec::new(), 1));
    }

    #[test]
    fn no_good_record_is_rejected_among_many_bad_ones() {
        let bad: Vec<usize> = (0..1000).step_by(3).collect();
        assert_eq!(find(1000, &bad).0.into_iter().flatten().collect::<Vec<_>>(), bad);
    }
}
