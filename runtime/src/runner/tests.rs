//! Tests of the input queue of a sink. The modules test the search for poisonous records, and sources.

mod poison;
mod sources;

use std::sync::Arc;

use bytes::Bytes;
use millstream_record::{BatchBuilder, EndTransactionMarker, RecordBatch};

use super::input_queue::{InputQueue, Resumed, Undeliverable};
use crate::stage::{FetchedPartition, SeekTo, TopicPartition};

fn partition(partition: i32) -> TopicPartition {
    TopicPartition { topic: "in".into(), partition }
}

/// Returns adjacent batches of partition `of`, from offset `from` on. `counts` are their numbers of records.
fn fetched(of: i32, from: i64, counts: &[usize], value: &[u8]) -> FetchedPartition {
    let (mut batches, mut next) = (Vec::new(), from);
    for count in counts {
        let mut batch = BatchBuilder::new(usize::MAX);
        (0..*count).for_each(|_| batch.append(1, None, Some(value), []).unwrap());
        let mut bytes = batch.finish().unwrap();
        let prefix = millstream_record::RecordBatch::new(&bytes).unwrap().patched_prefix(next, 0);
        bytes[..prefix.len()].copy_from_slice(&prefix);
        batches.extend_from_slice(&bytes);
        next += *count as i64;
    }
    FetchedPartition {
        topic: Arc::from("in"),
        partition: of,
        position: from,
        log_start_offset: 0,
        last_stable_offset: next,
        batches: Bytes::from(batches),
    }
}

fn queue(partitions: &[i32]) -> InputQueue {
    let mut queue = InputQueue::default();
    queue.assign(partitions.iter().copied().map(partition).collect());
    queue
}

fn taken(queue: &mut InputQueue, max: usize) -> Vec<(i32, usize)> {
    let Ok(taken) = queue.take(max, None) else { panic!("every batch can be opened") };
    taken.batches.iter().map(|batch| (batch.partition, batch.len())).collect()
}

#[test]
fn a_repeated_poll_waits_for_all_its_records_and_takes_no_others() {
    let poll = |queue: &mut InputQueue| -> Vec<(i32, usize)> {
        let Ok(taken) = queue.take_repeatable(3, 100, None) else { panic!("every batch can be opened") };
        taken.batches.iter().map(|batch| (batch.partition, batch.len())).collect()
    };
    let mut queue = queue(&[0, 1]);
    queue.set_poll_end(&partition(0), 5);
    assert!(queue.accept(FetchedPartition { last_stable_offset: 9, ..fetched(0, 0, &[2], b"v") }).is_ok());
    assert!(queue.accept(fetched(1, 0, &[1], b"v")).is_ok());
    assert_eq!(poll(&mut queue), [(1, 1)]);
    assert_eq!(poll(&mut queue), []);
    assert!(queue.accept(fetched(1, 1, &[1], b"v")).is_ok());
    assert!(queue.accept(fetched(0, 2, &[7], b"v")).is_ok());
    for expected in [&[(0, 2), (0, 3)][..], &[(0, 3)], &[(0, 1)], &[(1, 1)]] {
        assert_eq!(poll(&mut queue), expected);
    }
    // The log ends before the stored poll does.
    queue.set_poll_end(&partition(1), 50);
    assert!(queue.accept(fetched(1, 2, &[1], b"v")).is_ok());
    assert_eq!(poll(&mut queue), [(1, 1)]);
}

#[test]
fn polls_cut_batches_where_they_are_full() {
    let mut queue = queue(&[0, 1]);
    assert!(queue.accept(fetched(0, 10, &[3, 2], b"v")).is_ok());
    assert!(queue.accept(fetched(1, 0, &[4], b"v")).is_ok());
    // Records of a partition that is not assigned are dropped.
    assert!(queue.accept(fetched(7, 0, &[1], b"v")).is_ok());
    assert_eq!(taken(&mut queue, 4), [(0, 3), (0, 1)]);
    assert_eq!(queue.uncommitted(), [(partition(0), 14)]);
    assert_eq!(taken(&mut queue, 100), [(0, 1), (1, 4)]);
    let offsets = queue.uncommitted();
    assert_eq!(offsets, [(partition(0), 15), (partition(1), 4)]);
    queue.committed(&offsets);
    assert_eq!((queue.uncommitted(), taken(&mut queue, 100)), (vec![], vec![]));
    assert!(queue.lags().all(|(_, lag)| lag == 0));
}

/// Symptom: a sink that commits only after it got records had a lag of 1 for ever. Cause: a poll that was full left the
/// marker behind the last record in the queue. Fix: the position moves past markers at once.
#[test]
fn the_marker_behind_the_last_record_is_committed_with_it() {
    let mut queue = queue(&[0]);
    let mut found = fetched(0, 0, &[2], b"v");
    let mut marker = EndTransactionMarker { committed: true, coordinator_epoch: 0 }.to_batch(0, 1, 0);
    let prefix = RecordBatch::new(&marker).unwrap().patched_prefix(2, 0);
    marker[..prefix.len()].copy_from_slice(&prefix);
    found.batches = [&found.batches[..], &marker[..]].concat().into();
    found.last_stable_offset = 3;
    assert!(queue.accept(found).is_ok());
    assert_eq!(taken(&mut queue, 2), [(0, 2)]);
    assert_eq!(queue.uncommitted(), [(partition(0), 3)]);
    queue.committed(&[(partition(0), 2)]);
    assert!(queue.lags().all(|(_, lag)| lag == 0));
}

/// Symptom: the lag of a sink was too high after a seek below the log start. Cause: removed records were counted. Fix:
/// the lag starts at the log start.
#[test]
fn removed_records_are_no_lag() {
    let mut queue = queue(&[0]);
    assert!(queue.accept(FetchedPartition { log_start_offset: 10, ..fetched(0, 10, &[3], b"v") }).is_ok());
    queue.seek(&partition(0), SeekTo::Offset(2));
    assert_eq!(queue.lags().collect::<Vec<_>>(), [(partition(0), 3)]);
}

/// Symptom: the lag of a sink was that of one partition. Cause: a partition counted only after its first record was
/// polled. Fix: until then, its lag starts at the first fetched record.
#[test]
fn a_partition_has_lag_before_it_is_polled() {
    let mut queue = queue(&[0, 1]);
    assert!(queue.accept(fetched(0, 0, &[3], b"v")).is_ok());
    assert!(queue.accept(fetched(1, 10, &[4, 1], b"v")).is_ok());
    assert_eq!(taken(&mut queue, 1), [(0, 1)]);
    assert_eq!(queue.lags().collect::<Vec<_>>(), [(partition(0), 3), (partition(1), 5)]);
}

/// Symptom: a sink had no lag until its first commit. Cause: only a commit reported the lag. Fix: a poll does too.
#[test]
fn polled_records_are_lag_until_they_are_committed() {
    let mut queue = queue(&[0]);
    assert!(queue.accept(fetched(0, 10, &[5], b"v")).is_ok());
    assert_eq!(taken(&mut queue, 2), [(0, 2)]);
    assert_eq!(queue.lags().collect::<Vec<_>>(), [(partition(0), 5)]);
    // A sink may commit its old offset, to prove that it still owns the partition.
    queue.committed(&[(partition(0), 10)]);
    assert_eq!(queue.lags().collect::<Vec<_>>(), [(partition(0), 5)]);
    let offsets = queue.uncommitted();
    queue.committed(&offsets);
    assert_eq!(queue.lags().collect::<Vec<_>>(), [(partition(0), 3)]);
}

/// A record of any size is delivered. The limit on bytes applies to the records after the first.
#[test]
fn a_poll_is_bounded_by_bytes() {
    let mut queue = queue(&[0]);
    let large = vec![0; 3 * 1024 * 1024];
    assert!(queue.accept(fetched(0, 0, &[1, 1, 1], &large)).is_ok());
    for _ in 0..3 {
        assert_eq!(taken(&mut queue, 100), [(0, 1)]);
    }
    let huge = vec![0; 5 * 1024 * 1024];
    assert!(queue.accept(fetched(0, 3, &[2], &huge)).is_ok());
    for _ in 0..2 {
        assert_eq!(taken(&mut queue, 100), [(0, 1)]);
    }
    assert_eq!(queue.position(&partition(0)), Some(5));
}

#[test]
fn only_uncommitted_offsets_delay_a_revocation() {
    let mut queue = queue(&[0]);
    assert!(queue.accept(fetched(0, 0, &[2], b"v")).is_ok());
    assert_eq!(taken(&mut queue, 1), [(0, 1)]);
    assert!(queue.revoke(), "offset 1 is to be committed");
    assert!(queue.assignment().is_empty() && queue.owns(&partition(0)));
    assert_eq!(queue.lags().count(), 0, "its next owner reports the lag");
    assert!(taken(&mut queue, 10).is_empty(), "the rest is for the next owner");
    let offsets = queue.uncommitted();
    queue.committed(&offsets);
    queue.finish_revocation();
    assert!(!queue.owns(&partition(0)));
    queue.assign(vec![partition(0)]);
    assert!(!queue.revoke() && !queue.owns(&partition(0)));
}

#[test]
fn a_seek_or_a_pause_drops_fetched_records() {
    let mut queue = queue(&[0]);
    assert!(queue.accept(fetched(0, 0, &[4], b"v")).is_ok());
    assert_eq!(taken(&mut queue, 1), [(0, 1)]);
    assert!(!queue.seek(&partition(0), SeekTo::Offset(3)));
    assert!(taken(&mut queue, 10).is_empty());
    assert_eq!(queue.uncommitted(), [(partition(0), 3)], "as with any Kafka consumer");
    assert!(queue.accept(fetched(0, 3, &[1], b"v")).is_ok());
    assert!(queue.pause(&partition(0)) && !queue.pause(&partition(0)));
    assert!(taken(&mut queue, 10).is_empty());
    assert_eq!(queue.resume(&partition(0)), Resumed::At(SeekTo::Offset(3)));
    assert_eq!(queue.resume(&partition(0)), Resumed::NotPaused);
    // A seek before the pause, or during it, takes effect when the partition is resumed.
    assert!(!queue.seek(&partition(0), SeekTo::End) && queue.pause(&partition(0)));
    assert_eq!(queue.resume(&partition(0)), Resumed::At(SeekTo::End));
    assert!(queue.pause(&partition(0)) && queue.seek(&partition(0), SeekTo::Beginning));
    assert_eq!(queue.resume(&partition(0)), Resumed::At(SeekTo::Beginning));
    queue.rewind(&partition(0), None);
    assert_eq!((queue.uncommitted(), queue.position(&partition(0))), (vec![], None));
}

/// Symptom: records that no plugin had seen were committed. Cause: an error at the next batch dropped them after they
/// were taken. Fix: they are delivered before the error is returned.
#[test]
fn records_before_an_unreadable_batch_are_delivered_first() {
    let mut queue = queue(&[0]);
    let mut found = fetched(0, 0, &[2, 1], b"value");
    let mut bytes = found.batches.to_vec();
    // Damages the last record, so that the checksum is wrong.
    let last = bytes.len() - 3;
    bytes[last] ^= 1;
    found.batches = bytes.into();
    assert!(queue.accept(found).is_ok());
    assert_eq!(taken(&mut queue, 100), [(0, 2)]);
    assert_eq!(queue.uncommitted(), [(partition(0), 2)]);
    let unreadable = queue.take(100, None).err().expect("the second batch is damaged");
    assert_eq!((unreadable.offset, unreadable.what.is_some()), (2, true));
    assert_eq!(queue.uncommitted(), [(partition(0), 2)]);
    // The damaged batch stays first until it is skipped.
    assert!(queue.take(100, None).is_err());
    queue.skip();
    assert_eq!(queue.uncommitted(), [(partition(0), 3)]);
    assert!(taken(&mut queue, 100).is_empty());
}

/// Symptom: a record of 64 MiB with headers of 2 bytes took gigabytes of the node's memory, for a plugin that could not
/// hold them. Cause: each header was converted before the plugin's limit was checked. Fix: a record that can't fit is
/// not converted.
#[test]
fn typed_records_that_exceed_the_plugins_memory_are_not_delivered() {
    let mut batch = BatchBuilder::new(usize::MAX);
    for headers in [0, 1000, 0] {
        let header = millstream_record::Header { key: b"", value: None };
        batch.append(1, None, Some(b"v"), std::iter::repeat_n(header, headers)).unwrap();
    }
    let mut queue = queue(&[0]);
    let batches = batch.finish().unwrap().into();
    assert!(queue.accept(FetchedPartition { batches, ..fetched(0, 0, &[3], b"v") }).is_ok());
    let mut take = |typed| queue.take(100, typed).map(|taken| taken.records);
    // The first record fits. The second one has 1000 headers.
    assert_eq!(take(Some(20_000)).ok(), Some(1));
    let unfit = take(Some(20_000)).expect_err("1000 headers take 20 bytes each, at least");
    let Some(Undeliverable::Record(record)) = unfit.what else { panic!("the record is known") };
    assert_eq!((unfit.offset, record.len(), record.offset(&record.records[0])), (1, 1, 1));
    assert_eq!(take(Some(20_079)).err().map(|unfit| unfit.offset), Some(1), "and it stays");
    assert_eq!(take(Some(20_080)).ok(), Some(1), "alone, it may have all of the memory");
    assert_eq!(take(None).ok(), Some(1));
    // A skip leaves out only one record.
    let mut queue = self::queue(&[0]);
    let mut batch = BatchBuilder::new(usize::MAX);
    (0..3).for_each(|_| batch.append(1, None, Some(b"value"), []).unwrap());
    let batches = batch.finish().unwrap().into();
    assert!(queue.accept(FetchedPartition { batches, ..fetched(0, 0, &[3], b"v") }).is_ok());
    for next in 1..=3 {
        assert!(queue.take(100, Some(10)).is_err());
        queue.skip();
        assert_eq!(queue.uncommitted(), [(partition(0), next)]);
    }
    assert_eq!(queue.take(100, Some(10)).map(|taken| taken.records).ok(), Some(0));
}
