//! Heartbeats of consumer groups: epochs, reconciliation, timeouts, static members and subscriptions.

use std::sync::Arc;
use std::time::Duration;

use super::consumer_bench::{
    Client, T, U, View, answer, bench, bench_with, described, matching, names, of_t, pair, settings, settle,
};
use crate::group::testing::{Bench, leave};
use crate::group::{
    Assignment, ConsumerHeartbeat, Event, GroupConfig, GroupError, GroupId, GroupState, MemberEpoch,
    MemberId, Request, Settings, UpdatePattern,
};
use crate::ids::PartitionIndex;

#[test]
fn a_partition_moves_only_after_its_owner_has_reported_it_gone() {
    let mut bench = bench(2);
    let mut a = Client::joined(&mut bench, "a");
    assert_eq!((a.epoch, &a.owned), (MemberEpoch(1), &of_t(&[0, 1])));
    let mut b = Client::joined(&mut bench, "b");
    assert_eq!((b.epoch, b.owned.len()), (MemberEpoch(2), 0));
    let revoking = a.beat(&mut bench);
    assert_eq!((a.epoch, a.owned.len()), (MemberEpoch(1), 1));
    assert_eq!(revoking.heartbeat_interval, Duration::from_millis(250));
    // Neither a missing list nor the old one confirms anything.
    for owned in [None, Some(of_t(&[0, 1]))] {
        assert_eq!(
            answer(&mut bench, ConsumerHeartbeat { owned, ..a.bare() }).unwrap().member_epoch,
            a.epoch
        );
        let waiting = b.beat(&mut bench);
        assert_eq!((waiting.assignment, waiting.heartbeat_interval), (None, Duration::from_millis(250)));
    }
    assert_eq!(described(&mut bench).state, GroupState::Reconciling);
    assert_eq!(a.beat(&mut bench).member_epoch, MemberEpoch(2));
    assert_eq!(b.beat(&mut bench).heartbeat_interval, Duration::from_secs(1));
    assert_eq!(&a.owned | &b.owned, of_t(&[0, 1]));
    assert_eq!(described(&mut bench).state, GroupState::Stable);
}

#[test]
fn a_member_that_joins_a_hundred_others_takes_only_its_share() {
    let mut bench = bench(1_000);
    let mut clients: Vec<_> = (0..100).map(|at| Client::joined(&mut bench, &format!("m{at}"))).collect();
    settle(&mut bench, &mut clients.iter_mut().collect::<Vec<_>>());
    let mut new = Client::joined(&mut bench, "new");
    let mut moved = Assignment::new();
    for client in &mut clients {
        let before = client.owned.clone();
        client.beat(&mut bench);
        client.beat(&mut bench);
        moved.extend(&before ^ &client.owned);
    }
    new.beat(&mut bench);
    assert_eq!((moved.len(), &moved), (9, &new.owned));
    assert_eq!(described(&mut bench).state, GroupState::Stable);
}

#[test]
fn invalid_heartbeats_are_refused_and_create_no_group() {
    let check = |change: fn(&mut ConsumerHeartbeat), expected: &str| {
        let (mut bench, mut request) = (bench(1), Client::new("a").request());
        change(&mut request);
        let error = answer(&mut bench, request).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!((bench.log.len(), bench.state("g")), (0, None));
    };
    check(|request| request.member_id = MemberId::unknown(), "MemberId");
    check(|request| request.member_epoch = MemberEpoch(-3), "less than -2");
    check(|request| request.member_epoch = MemberEpoch::LEAVE_STATIC, "needs an InstanceId");
    check(|request| request.member_epoch = MemberEpoch(7), "member id is unknown");
    check(|request| request.rebalance_timeout_ms = None, "RebalanceTimeoutMs");
    check(|request| request.owned = Some(of_t(&[0])), "empty TopicPartitions");
    check(|request| request.topics = None, "SubscribedTopicNames");
    check(|request| request.assignor = Some("sticky".into()), "group.consumer.assignors");
    check(|request| request.topics = Some(names(&[&"x".repeat(40_000)])), "longer than");
    check(|r| r.topics = Some(Arc::new((0..9_000).map(|at| format!("{at:0100}")).collect())), "fewer topics");
}

#[test]
fn only_a_member_that_has_missed_answers_may_use_an_old_epoch() {
    let mut bench = bench(2);
    let (mut a, b) = pair(&mut bench);
    b.leave(&mut bench, MemberEpoch::LEAVE);
    answer(&mut bench, a.request()).unwrap();
    // A second lost answer, in yet another epoch.
    Client::joined(&mut bench, "c").leave(&mut bench, MemberEpoch::LEAVE);
    answer(&mut bench, a.request()).unwrap();
    let fenced = [
        ConsumerHeartbeat { owned: Some(of_t(&[5])), ..a.bare() },
        ConsumerHeartbeat { member_epoch: MemberEpoch(1), ..a.request() },
        ConsumerHeartbeat { member_epoch: MemberEpoch(99), ..a.request() },
    ];
    for request in fenced {
        assert_eq!(answer(&mut bench, request), Err(GroupError::FencedMemberEpoch));
    }
    // librdkafka lists no partitions after a timeout.
    assert_eq!(answer(&mut bench, a.bare()).unwrap().assignment, Some(of_t(&[0, 1])));
    a.beat(&mut bench);
    assert_eq!((a.epoch, a.owned), (MemberEpoch(5), of_t(&[0, 1])));
}

/// KAFKA-16147 and KAFKA-19449: the partition counted as held after its return, or as free during the revocation.
#[test]
fn a_partition_may_return_to_the_member_that_is_revoking_it() {
    let mut bench = bench(2);
    let mut a = Client::joined(&mut bench, "a");
    let b = Client::joined(&mut bench, "b");
    a.beat(&mut bench);
    b.leave(&mut bench, MemberEpoch::LEAVE);
    assert_eq!(answer(&mut bench, a.bare()).unwrap().assignment, Some(of_t(&[0])));
    a.beat(&mut bench);
    assert_eq!(a.owned, of_t(&[0, 1]));
    let mut c = Client::joined(&mut bench, "c");
    assert_eq!(c.owned, of_t(&[]));
    settle(&mut bench, &mut [&mut a, &mut c]);
    assert_eq!((a.owned.len(), c.owned.len()), (1, 1));
}

#[test]
fn a_member_that_never_gives_up_its_partitions_is_removed() {
    let mut bench = bench(2);
    let a = Client::joined(&mut bench, "a");
    let mut b = Client::joined(&mut bench, "b");
    for _ in 0..6 {
        answer(&mut bench, a.request()).unwrap();
        assert_eq!(b.beat(&mut bench).assignment, None);
        bench.advance_ms(10_000);
    }
    assert_eq!(answer(&mut bench, a.request()), Err(GroupError::UnknownMemberId));
    assert_eq!(b.beat(&mut bench).assignment, Some(of_t(&[0, 1])));
}

#[test]
fn a_silent_member_is_removed_when_its_session_ends() {
    let mut bench = bench(2);
    let (mut a, _b) = pair(&mut bench);
    bench.advance_ms(44_999);
    assert_eq!(a.beat(&mut bench).assignment, None);
    bench.advance_ms(1);
    assert_eq!(a.beat(&mut bench).assignment, Some(of_t(&[0, 1])));
}

/// KAFKA-20601: a full group refused the static member that returned.
#[test]
fn a_static_member_returns_to_its_partitions_also_in_a_full_group() {
    let mut bench = bench_with(GroupConfig { consumer_max_size: 2, ..GroupConfig::default() }, 2);
    let (mut a, mut b) = (Client::with_instance("a", "i"), Client::new("b"));
    settle(&mut bench, &mut [&mut a, &mut b]);
    let mut successor = Client::with_instance("a2", "i");
    assert_eq!(answer(&mut bench, successor.request()), Err(GroupError::UnreleasedInstanceId));
    a.leave(&mut bench, MemberEpoch::LEAVE_STATIC);
    assert_eq!(answer(&mut bench, Client::new("c").request()), Err(GroupError::GroupMaxSizeReached));
    assert_eq!(b.beat(&mut bench).assignment, None);
    successor.beat(&mut bench);
    assert_eq!((successor.epoch, &successor.owned), (a.epoch, &a.owned));
    assert_eq!(answer(&mut bench, a.request()), Err(GroupError::FencedInstanceId));
    bench.call(leave("g", &[("", Some("i"))]));
    assert_eq!(b.beat(&mut bench).assignment, Some(of_t(&[0, 1])));
}

/// KAFKA-20434: the new assignor caused no rebalance.
#[test]
fn a_static_member_that_returns_with_another_assignor_starts_an_epoch() {
    let mut bench = bench(2);
    let mut a = Client::with_instance("a", "i");
    a.beat(&mut bench);
    a.leave(&mut bench, MemberEpoch::LEAVE_STATIC);
    let request =
        ConsumerHeartbeat { assignor: Some("range".into()), ..Client::with_instance("a2", "i").request() };
    assert_eq!(answer(&mut bench, request).unwrap().member_epoch, MemberEpoch(2));
    assert_eq!(described(&mut bench).assignor, "range");
}

/// KAFKA-19891: dropping the pattern caused no rebalance.
#[test]
fn a_member_follows_the_topics_of_its_pattern_until_it_drops_it() {
    let mut bench = bench(1);
    bench.event(Event::Settings(settings(&[("t", T, 1), ("u", U, 1)])));
    let mut a = Client::new("a");
    let join = ConsumerHeartbeat { topics: None, pattern: Some(matching(".", &["t"])), ..a.request() };
    assert_eq!(a.send(&mut bench, join).unwrap().pattern, Some(matching(".", &["t"])));
    for (pattern, expected) in [("other", 1), (".", 2)] {
        let (group_id, member_id, matched) =
            (GroupId::new("g"), a.id.clone(), matching(pattern, &["t", "u"]));
        bench.call(Request::UpdatePattern(UpdatePattern { group_id, member_id, matched }));
        a.beat(&mut bench);
        assert_eq!(a.owned.len(), expected);
    }
    let drop = ConsumerHeartbeat { pattern: Some(matching("", &[])), ..a.request() };
    let reply = a.send(&mut bench, drop).unwrap();
    assert_eq!((reply.pattern, reply.assignment), (None, Some(of_t(&[]))));
}

/// Sends a heartbeat while the member's pattern matches these topics. librdkafka repeats the pattern, and Java does not.
fn beat_matching(bench: &mut Bench, client: &mut Client, topics: &[&str], repeats_pattern: bool) {
    let matched = matching(".", topics);
    let pattern = repeats_pattern.then(|| matched.clone());
    client.send(bench, ConsumerHeartbeat { topics: None, pattern, ..client.request() }).unwrap();
    let update = UpdatePattern { group_id: GroupId::new("g"), member_id: client.id.clone(), matched };
    bench.call(Request::UpdatePattern(update));
}

#[test]
fn new_topics_of_a_pattern_are_shared_in_one_rebalance() {
    for repeats_pattern in [false, true] {
        let mut bench = bench(1);
        bench.event(Event::Settings(settings(&[("t", T, 2), ("u", U, 2)])));
        let mut clients = ["a", "b"].map(Client::new);
        for client in &mut clients {
            beat_matching(&mut bench, client, &[], true);
        }
        for (topics, expected) in [(&["t"][..], 0), (&["t", "u"], 0), (&["t", "u"], 0), (&["t", "u"], 2)] {
            for client in &mut clients {
                beat_matching(&mut bench, client, topics, repeats_pattern);
                assert_eq!(client.owned.len(), expected);
            }
            bench.advance_ms(1_000);
        }
        assert_eq!(described(&mut bench).group_epoch, 3);
    }
}

#[test]
fn a_new_topic_is_assigned_although_more_follow_and_a_member_may_not_see_it() {
    let mut bench = bench(2);
    let [mut a, mut b] = ["a", "b"].map(Client::new);
    beat_matching(&mut bench, &mut b, &[], true);
    let topics = ["t", "1", "2", "3", "4", "5", "6", "7"];
    for count in 1..=topics.len() {
        beat_matching(&mut bench, &mut a, &topics[..count], true);
        bench.advance_ms(1_000);
    }
    assert_eq!(a.owned, of_t(&[0, 1]));
}

#[test]
fn a_group_follows_a_topic_that_is_created_grown_recreated_and_deleted() {
    let mut bench = bench(1);
    let mut a = Client::new("a");
    let mut check = |topics: &[_], expected: Assignment, epoch: i32| {
        bench.event(Event::Settings(settings(topics)));
        settle(&mut bench, &mut [&mut a]);
        assert_eq!((&a.owned, a.epoch.0), (&expected, epoch));
    };
    check(&[], of_t(&[]), 1);
    check(&[("t", T, 1)], of_t(&[0]), 2);
    check(&[("t", T, 1), ("u", U, 1)], of_t(&[0]), 2);
    check(&[("t", T, 2)], of_t(&[0, 1]), 3);
    check(&[("t", U, 1)], [(U, PartitionIndex(0))].into(), 4);
    check(&[], of_t(&[]), 5);
}

#[test]
fn the_assignment_interval_delays_the_next_target() {
    let mut bench = bench(2);
    let view = View { topics: vec![("t", T, 2)], assignment_interval: Duration::from_secs(1) };
    bench.event(Event::Settings(Settings { cluster: Some(Arc::new(view)), ..Settings::default() }));
    let (mut a, mut b) = (Client::joined(&mut bench, "a"), Client::joined(&mut bench, "b"));
    assert_eq!((a.beat(&mut bench).assignment, described(&mut bench).state), (None, GroupState::Assigning));
    bench.advance_ms(1_000);
    settle(&mut bench, &mut [&mut a, &mut b]);
    assert_eq!(b.owned.len(), 1);
}
