//! Members of consumer groups that must lose partitions before they have reported them.

use super::consumer_bench::{Client, answer, bench, failed_over, names, of_t, settings, settle};
use crate::group::testing::Bench;
use crate::group::{ConsumerHeartbeat, Event, GroupError, MemberEpoch};

/// Returns a heartbeat of a member whose listener is still taking its first partitions.
fn taking(client: &Client) -> ConsumerHeartbeat {
    ConsumerHeartbeat { owned: Some(of_t(&[])), ..client.bare() }
}

/// Checks for 50 s that `slow` is offered both partitions, and `other` none.
fn check_waits(bench: &mut Bench, slow: &Client, other: &mut Client) {
    for _ in 0..5 {
        for request in [taking(slow), slow.bare()] {
            assert_eq!(answer(bench, request).unwrap().assignment, Some(of_t(&[0, 1])));
            other.beat(bench);
            assert_eq!(other.owned, of_t(&[]));
        }
        bench.advance_ms(10_000);
    }
}

#[test]
fn a_partition_that_a_member_is_still_taking_is_not_free_even_after_a_failover() {
    let mut bench = bench(2);
    let mut a = Client::joined(&mut bench, "a");
    let mut b = Client::joined(&mut bench, "b");
    check_waits(&mut bench, &a, &mut b);
    let mut bench = failed_over(&bench, 2);
    check_waits(&mut bench, &a, &mut b);
    settle(&mut bench, &mut [&mut a, &mut b]);
    bench.advance_ms(20_000);
    settle(&mut bench, &mut [&mut a, &mut b]);
    assert_eq!((a.owned.len(), b.owned.len()), (1, 1));
}

#[test]
fn a_member_that_joins_again_must_report_again_or_is_removed() {
    let mut bench = bench(2);
    Client::joined(&mut bench, "a").beat(&mut bench);
    let a = Client::joined(&mut bench, "a");
    let mut b = Client::joined(&mut bench, "b");
    check_waits(&mut bench, &a, &mut b);
    bench.advance_ms(10_000);
    assert_eq!(answer(&mut bench, a.bare()), Err(GroupError::UnknownMemberId));
    assert_eq!(b.beat(&mut bench).assignment, Some(of_t(&[0, 1])));
}

#[test]
fn a_new_coordinator_asks_for_a_list_when_it_needs_one() {
    let mut bench = bench(2);
    let mut a = Client::joined(&mut bench, "a");
    a.beat(&mut bench);
    let mut bench = failed_over(&bench, 2);
    answer(&mut bench, a.bare()).unwrap();
    Client::joined(&mut bench, "b");
    assert_eq!(answer(&mut bench, a.bare()), Err(GroupError::CoordinatorNotAvailable));
    assert_eq!(a.beat(&mut bench).assignment, Some(of_t(&[0])));
}

#[test]
fn a_deleted_topic_needs_no_report() {
    let mut bench = bench(2);
    let a = Client::joined(&mut bench, "a");
    bench.event(Event::Settings(settings(&[])));
    let reply = answer(&mut bench, a.bare()).unwrap();
    assert_eq!((reply.member_epoch, reply.assignment), (MemberEpoch(2), Some(of_t(&[]))));
}

#[test]
fn a_topic_that_a_member_leaves_without_a_report_is_free_when_it_has_joined_again() {
    let mut bench = bench(2);
    let a = Client::joined(&mut bench, "a");
    let mut b = Client::joined(&mut bench, "b");
    answer(&mut bench, ConsumerHeartbeat { topics: Some(names(&["u"])), ..taking(&a) }).unwrap();
    bench.advance_ms(15_000);
    assert_eq!(answer(&mut bench, a.bare()), Err(GroupError::FencedMemberEpoch));
    b.beat(&mut bench);
    assert_eq!(b.owned, of_t(&[]));
    answer(&mut bench, ConsumerHeartbeat { topics: Some(names(&["u"])), ..Client::new("a").request() })
        .unwrap();
    assert_eq!(b.beat(&mut bench).assignment, Some(of_t(&[0, 1])));
}
