//! Consumer groups and the log: slow and failed writes, failovers, and logs that are compacted or cut short.

use std::collections::HashSet;

use super::consumer_bench::{Client, answer, bench, described, failed_over, matching, of_t, pair, settle};
use crate::coordinator::AppendError;
use crate::group::config::APPEND_TIME_MAX;
use crate::group::testing::{Bench, commit, fetch, fetched};
use crate::group::{
    ConsumerHeartbeat, Event, GroupConfig, GroupError, GroupRecord, MemberEpoch, Reply, Request, record_codec,
};

/// Returns the last record of each key, after a round trip through its bytes, and without tombstones.
pub(super) fn compacted(log: &[GroupRecord]) -> Vec<GroupRecord> {
    let mut keys = HashSet::new();
    let mut kept = Vec::new();
    for record in log.iter().rev() {
        let stored = record_codec::encode(record);
        assert_eq!(record_codec::decode(&stored).unwrap().as_ref(), Some(record));
        assert!(record.size_bound() >= stored.key.len() + stored.value.as_ref().map_or(0, |v| v.len()) + 30);
        if keys.insert(stored.key) && stored.value.is_some() {
            kept.insert(0, record.clone());
        }
    }
    kept
}

fn send(bench: &mut Bench, client: &Client) -> u64 {
    bench.send(Request::ConsumerHeartbeat(client.request()))
}

fn refused(error: GroupError) -> Option<Reply> {
    Some(Reply::ConsumerHeartbeat(Err(error)))
}

#[test]
fn a_heartbeat_that_changes_nothing_writes_nothing_and_waits_for_no_write() {
    let mut bench = bench(2);
    let mut a = Client::joined(&mut bench, "a");
    let written = bench.log.len();
    a.beat(&mut bench);
    assert_eq!(bench.log.len(), written);
    let b = Client::joined(&mut bench, "b");
    bench.auto_append = false;
    let revocation = send(&mut bench, &a);
    answer(&mut bench, b.request()).unwrap();
    // A repeated request must not see the change earlier than the first.
    let repeated = send(&mut bench, &a);
    bench.assert_parked(revocation);
    bench.assert_parked(repeated);
    bench.append_all();
    assert!(bench.take(revocation).is_some() && bench.take(repeated).is_some());
}

/// Symptom: two members owned a partition. Cause: one had given it up to the next coordinator, and then reached the one
/// before, which was cut off and handed it back. Fix: a member gets partitions only after a write.
#[test]
fn a_coordinator_that_can_not_write_hands_out_no_partition() {
    let mut old = bench(2);
    let mut a = Client::joined(&mut old, "a");
    a.beat(&mut old);
    let mut next = failed_over(&old, 2);
    a.beat(&mut next);
    Client::joined(&mut next, "b");
    a.beat(&mut next);
    assert_eq!(a.owned.len(), 1);
    old.auto_append = false;
    let token = send(&mut old, &a);
    old.assert_parked(token);
}

#[test]
fn members_that_join_during_a_write_share_the_next() {
    let mut bench = bench(4);
    bench.auto_append = false;
    let tokens = ["a", "b", "c", "d"].map(|id| send(&mut bench, &Client::new(id)));
    bench.appended(Ok(()));
    assert_eq!(tokens.map(|token| bench.take(token).is_some()), [true, false, false, false]);
    bench.appended(Ok(()));
    assert_eq!(tokens.map(|token| bench.take(token).is_some()), [false, true, true, true]);
    assert_eq!(bench.in_flight, None);
}

#[test]
fn a_release_that_was_not_written_is_written_with_the_next_owner() {
    let mut bench = bench(2);
    let (mut a, mut b) = (Client::joined(&mut bench, "a"), Client::joined(&mut bench, "b"));
    a.beat(&mut bench);
    bench.auto_append = false;
    let tokens = [send(&mut bench, &a), send(&mut bench, &b)];
    bench.appended(Err(AppendError::NotEnoughReplicas));
    for token in tokens {
        assert_eq!(bench.take(token), refused(GroupError::CoordinatorNotAvailable));
    }
    let elsewhere = answer(&mut failed_over(&bench, 2), b.request()).unwrap();
    assert_eq!(elsewhere.assignment, Some(of_t(&[])), "the log still has the first owner");
    bench.auto_append = true;
    bench.advance_ms(200);
    assert_eq!(described(&mut failed_over(&bench, 2)), described(&mut bench));
    settle(&mut bench, &mut [&mut a, &mut b]);
    assert_eq!(&a.owned | &b.owned, of_t(&[0, 1]));
}

#[test]
fn waiting_requests_are_refused_when_the_disk_is_slow_or_the_partition_moves() {
    let mut bench = bench(1);
    bench.auto_append = false;
    let slow = send(&mut bench, &Client::new("a"));
    bench.advance(APPEND_TIME_MAX);
    assert_eq!(bench.take(slow), refused(GroupError::CoordinatorNotAvailable));
    let moved = send(&mut bench, &Client::new("a"));
    bench.event(Event::Unload);
    assert_eq!(bench.take(moved), refused(GroupError::NotCoordinator));
}

/// KAFKA-19862 and KAFKA-20254: loading failed on a partition with two owners, and on offsets before their group.
#[test]
fn a_compacted_log_loads_in_any_order() {
    let mut bench = bench(3);
    bench.call(Request::CommitOffsets(commit("g", 5)));
    let (mut a, mut b) = pair(&mut bench);
    let mut c = Client::new("c");
    let join = ConsumerHeartbeat { topics: None, pattern: Some(matching("t.*", &["t"])), ..c.request() };
    c.send(&mut bench, join).unwrap();
    a.beat(&mut bench);
    let expected = described(&mut bench);
    bench.log = compacted(&bench.log);
    for _ in 0..bench.log.len() {
        bench.log.rotate_left(1);
        let mut loaded = failed_over(&bench, 3);
        assert_eq!(described(&mut loaded), expected);
        assert_eq!(fetched(loaded.call(fetch("g", false))), Some(5));
    }
    let mut loaded = failed_over(&bench, 3);
    settle(&mut loaded, &mut [&mut c, &mut b, &mut a]);
    assert_eq!((described(&mut loaded).group_epoch, c.owned.len()), (expected.group_epoch, 1));
}

#[test]
fn a_log_that_ends_after_any_record_leads_to_a_full_assignment() {
    let mut bench = bench(4);
    let (mut a, b) = pair(&mut bench);
    b.leave(&mut bench, MemberEpoch::LEAVE);
    a.beat(&mut bench);
    while bench.log.pop().is_some() {
        let mut loaded = failed_over(&bench, 4);
        loaded.advance_ms(45_000);
        let (c, d) = pair(&mut loaded);
        assert_eq!(&c.owned | &d.owned, of_t(&[0, 1, 2, 3]));
        assert_eq!(described(&mut failed_over(&loaded, 4)), described(&mut loaded));
    }
}

#[test]
fn a_loaded_group_takes_no_partitions_away_before_it_knows_the_topics() {
    let mut bench = bench(1);
    let a = Client::joined(&mut bench, "a");
    let mut loaded = bench.reloaded(GroupConfig::default());
    assert_eq!(answer(&mut loaded, a.request()), Err(GroupError::CoordinatorLoadInProgress));
}
