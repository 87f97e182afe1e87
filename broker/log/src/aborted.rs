//! Aborted transactions. Consumers with `isolation.level=read_committed` get a list of them with the batches that they
//! read, and skip their records.
//!
//! An aborted transaction belongs to the segment that has its marker. Its records may be in earlier segments.

use std::ops::{ControlFlow, Range};

use millstream_base::ids::{Offset, ProducerId};

/// An aborted transaction of one log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// That of its marker.
    pub last_offset: Offset,
    /// Aborted transactions with later markers don't begin before this offset, so a search can stop here.
    pub(crate) next_first_offset: Offset,
}

/// Summary of the aborted transactions in one log's part of a sealed segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AbortedSummary {
    pub(crate) count: u64,
    /// The lowest first offset.
    pub(crate) first_offset: i64,
}

impl AbortedSummary {
    /// Returns `None` if there are no transactions.
    pub(crate) fn of(aborted: &[AbortedTransaction]) -> Option<Self> {
        let first_offset = aborted.iter().map(|transaction| transaction.first_offset.0).min()?;
        Some(Self { count: aborted.len() as u64, first_offset })
    }
}

/// The aborted transactions in one log's part of a segment.
#[derive(Debug)]
pub(crate) enum SpanAborted {
    /// The segment isn't sealed yet. All of them are in memory, ascending by marker.
    Memory(Vec<AbortedTransaction>),
    /// They are in the segment's `aborted` table.
    Sealed(Option<AbortedSummary>),
}

/// Collects the aborted transactions that have records at some offsets.
#[derive(Debug)]
pub(crate) struct AbortedSearch {
    pub(crate) offsets: Range<i64>,
    found: Vec<AbortedTransaction>,
}

impl AbortedSearch {
    pub(crate) fn new(offsets: Range<i64>) -> Self {
        Self { offsets, found: Vec::new() }
    }

    /// Adds a transaction if it has records at the offsets. Its marker must not be before them. Returns `Break` if no
    /// transaction with a later marker has such records.
    pub(crate) fn add(&mut self, transaction: &AbortedTransaction) -> ControlFlow<()> {
        if transaction.first_offset.0 < self.offsets.end {
            self.found.push(*transaction);
        }
        match transaction.next_first_offset.0 < self.offsets.end {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    }

    /// Adds those of a segment that isn't sealed.
    pub(crate) fn add_all(&mut self, aborted: &[AbortedTransaction]) {
        let first = aborted.partition_point(|transaction| transaction.last_offset.0 < self.offsets.start);
        let _ = aborted[first..].iter().try_for_each(|transaction| self.add(transaction));
    }

    /// Returns the transactions by first offset.
    pub(crate) fn finish(mut self) -> Vec<AbortedTransaction> {
        self.found.sort_unstable_by_key(|transaction| transaction.first_offset);
        self.found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns transactions with these first offsets, markers, and offsets at which a search can stop.
    fn aborted(transactions: &[(i64, i64, i64)]) -> Vec<AbortedTransaction> {
        let transaction = |(first, last, next): &(i64, i64, i64)| AbortedTransaction {
            producer_id: ProducerId(*first),
            first_offset: Offset(*first),
            last_offset: Offset(*last),
            next_first_offset: Offset(*next),
        };
        transactions.iter().map(transaction).collect()
    }

    #[test]
    fn a_search_finds_the_transactions_that_overlap() {
        // The transaction from 5 on is open for long, and later ones end before it does.
        let all = aborted(&[(0, 10, 5), (20, 25, 5), (5, 30, 31), (40, 50, 51), (60, 70, 71)]);
        let check = |offsets: Range<i64>, expected: &[i64]| {
            let mut search = AbortedSearch::new(offsets.clone());
            search.add_all(&all);
            let found: Vec<i64> = search.finish().iter().map(|found| found.first_offset.0).collect();
            assert_eq!(found, expected, "{offsets:?}");
        };
        check(0..100, &[0, 5, 20, 40, 60]);
        check(0..5, &[0]);
        check(0..6, &[0, 5]);
        check(10..21, &[0, 5, 20]);
        check(11..20, &[5]);
        check(31..40, &[]);
        check(50..60, &[40]);
        check(71..100, &[]);
    }
}
