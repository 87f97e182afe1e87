//! The outcomes of transactions, and the invariants between them and the records that consumers get.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::committed::Record;

/// Length of each value. With it, the transactions of a long run fill several segments.
const VALUE_BYTES: usize = 500;

/// Identifies a transaction: its producer, and its number among that producer's transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TransactionId {
    pub(super) producer: u32,
    pub(super) number: u64,
}

/// The outcome of a transaction, as far as its client knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Committed,
    /// The client has aborted the transaction, or has never asked to commit it.
    Aborted,
    /// The client has asked to commit the transaction, and has got no answer.
    Unknown,
}

pub(super) struct Transaction {
    pub(super) id: TransactionId,
    /// The partition of each of its records.
    pub(super) partitions: Vec<i32>,
    pub(super) outcome: Outcome,
}

/// A record that a consumer has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stored {
    partition: i32,
    offset: i64,
    transaction: TransactionId,
    /// The record's index in its transaction.
    index: usize,
}

/// Returns the value of a record.
pub(super) fn value_of(TransactionId { producer, number }: TransactionId, index: usize) -> String {
    let ids = format!("{producer} {number} {index}");
    format!("{ids:<VALUE_BYTES$}")
}

impl Stored {
    /// Reads the ids from a record's value.
    pub(super) fn new(record: &Record) -> Self {
        let numbers: Vec<u64> =
            record.value.split_whitespace().map(|number| number.parse().expect("a number")).collect();
        let [producer, number, index] = numbers[..] else { panic!("not a value of ours: {}", record.value) };
        let producer = u32::try_from(producer).expect("there are few");
        Self {
            partition: record.partition,
            offset: record.offset,
            transaction: TransactionId { producer, number },
            index: usize::try_from(index).expect("there are few"),
        }
    }
}

/// Returns a line for each violation. `before` is what a consumer got while the node was killed, and `after` what
/// another one got when everything was over.
pub(super) fn violations(transactions: &[Transaction], before: &[Stored], after: &[Stored]) -> Vec<String> {
    [broken(transactions, after), disordered(after), changed(before, after)].concat()
}

/// A transaction must be there whole and once, or not at all. The client may know which.
fn broken(transactions: &[Transaction], stored: &[Stored]) -> Vec<String> {
    let mut found: BTreeMap<TransactionId, Vec<(usize, i32)>> = BTreeMap::new();
    for record in stored {
        found.entry(record.transaction).or_default().push((record.index, record.partition));
    }
    let mut violations = Vec::new();
    for Transaction { id, partitions, outcome } in transactions {
        let sent: Vec<(usize, i32)> = partitions.iter().copied().enumerate().collect();
        let mut read = found.remove(id).unwrap_or_default();
        read.sort_unstable();
        let problem = match outcome {
            Outcome::Committed if read.is_empty() => "committed and lost",
            Outcome::Aborted if !read.is_empty() => "aborted and read",
            _ if read.is_empty() || read == sent => continue,
            _ if read.windows(2).any(|pair| pair[0] == pair[1]) => "duplicated",
            _ => "torn",
        };
        violations.push(format!("{problem}: {id}; (record, partition) read: {read:?}, sent: {sent:?}"));
    }
    violations.extend(found.keys().map(|id| format!("never written: {id}")));
    violations
}

/// In each partition, the records of a producer must be in the order in which it sent them.
fn disordered(stored: &[Stored]) -> Vec<String> {
    let mut last = BTreeMap::new();
    let mut violations = Vec::new();
    for record in stored {
        let producer = (record.partition, record.transaction.producer);
        let number = (record.transaction.number, record.index);
        if last.insert(producer, number).is_some_and(|before| before > number) {
            violations.push(format!("out of order: {record}"));
        }
    }
    violations
}

/// In each partition, a consumer must get the same records before a kill and after it.
fn changed(before: &[Stored], after: &[Stored]) -> Vec<String> {
    let partitions: BTreeSet<i32> = before.iter().map(|record| record.partition).collect();
    let mut violations = Vec::new();
    for partition in partitions {
        let is_here = |record: &&Stored| record.partition == partition;
        let mut after = after.iter().filter(is_here);
        for record in before.iter().filter(is_here) {
            let now = after.next();
            if now != Some(record) {
                let now = now.map_or_else(|| "nothing".to_owned(), ToString::to_string);
                violations.push(format!("changed: a consumer got {record}, and a later one {now}"));
                // All records behind this one differ, too.
                break;
            }
        }
    }
    violations
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "transaction {} of producer {}", self.number, self.producer)
    }
}

impl fmt::Display for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition, offset, transaction, index } = self;
        write!(f, "record {index} of {transaction} at offset {offset} of partition {partition}")
    }
}

const ID: TransactionId = TransactionId { producer: 1, number: 4 };
/// The partitions of its records.
const SENT: [i32; 3] = [0, 1, 0];

/// Returns the records with these indexes, one behind the other.
fn stored(indexes: &[usize]) -> Vec<Stored> {
    let places = indexes.iter().zip(0..);
    places.map(|(&index, offset)| Stored { partition: SENT[index], offset, transaction: ID, index }).collect()
}

/// Returns the names of the violations.
fn names(violations: &[String]) -> Vec<&str> {
    violations.iter().map(|violation| violation.split(':').next().unwrap_or_default()).collect()
}

#[test]
fn a_transaction_must_be_whole_or_not_there() {
    let check = |outcome, read: &[usize], expected: &[&str]| {
        let transaction = Transaction { id: ID, partitions: SENT.to_vec(), outcome };
        let violations = violations(&[transaction], &[], &stored(read));
        assert_eq!(names(&violations), expected, "{outcome:?}, {read:?}: {violations:?}");
    };
    check(Outcome::Committed, &[0, 1, 2], &[]);
    check(Outcome::Committed, &[], &["committed and lost"]);
    check(Outcome::Committed, &[0, 2], &["torn"]);
    check(Outcome::Committed, &[0, 1, 1, 2], &["duplicated"]);
    check(Outcome::Committed, &[1, 2, 0], &["out of order"]);
    check(Outcome::Aborted, &[], &[]);
    check(Outcome::Aborted, &[0, 1, 2], &["aborted and read"]);
    check(Outcome::Unknown, &[], &[]);
    check(Outcome::Unknown, &[0, 1, 2], &[]);
    check(Outcome::Unknown, &[1], &["torn"]);
    assert_eq!(names(&violations(&[], &[], &stored(&[0]))), ["never written"]);
}

#[test]
fn consumers_must_get_the_same_records_before_and_after_a_kill() {
    let check = |before: &[usize], after: &[usize], expected: usize| {
        assert_eq!(changed(&stored(before), &stored(after)).len(), expected, "{before:?}, {after:?}");
    };
    check(&[0, 1], &[0, 1, 2], 0);
    check(&[0, 1], &[0], 1);
    check(&[0, 1, 2], &[2, 1, 0], 1);
}

#[test]
fn a_value_tells_its_record() {
    let record = Record { key: String::new(), partition: 1, offset: 0, value: value_of(ID, 1) };
    assert_eq!(Stored::new(&record), stored(&[1])[0]);
}
