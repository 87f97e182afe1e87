//! The rules of the group protocol, tested with events as input and replies and records as output.

mod consumer_bench;
mod consumer_offsets;
mod consumer_storage;
mod consumers;
mod groups;
mod migration;
mod offsets;
mod slow_members;
mod static_members;
mod transactions;

use std::time::Duration;

use bytes::Bytes;

use super::super::config::APPEND_TIME_MAX;
use super::super::testing::{
    Bench, START_MS, assigned, commit, fetch, fetched, heartbeat, join, leave, protocol, rejoin, static_join,
    sync, topic,
};
use super::super::{
    CommitOffsets, DeleteOffsets, Event, FetchOffsets, FetchOffsetsTopic, GenerationId, GroupConfig,
    GroupError, GroupId, GroupInstanceId, GroupRecord, GroupState, JoinGroup, JoinRefused, ListGroups,
    MemberId, MemberLeft, OffsetToCommit, Protocol, Reply, Request, SyncGroup,
};
use crate::coordinator::AppendError;
use crate::ids::{PartitionIndex, TopicId, TopicPartition};

fn bench() -> Bench {
    Bench::new(GroupConfig::default())
}

fn refused(error: GroupError, member_id: &str) -> Reply {
    Reply::Join(Err(JoinRefused { error, member_id: MemberId::new(member_id) }))
}

/// Creates a stable group with one static member; returns the member's id.
fn static_group(bench: &mut Bench) -> MemberId {
    let token = bench.send(Request::Join(static_join("g", "i")));
    let joined = bench.joined(token);
    assert!(joined.member_id.as_str().starts_with("i-"), "{}", joined.member_id);
    let token = bench.send(sync("g", &joined, std::slice::from_ref(&joined.member_id)));
    bench.synced(token);
    joined.member_id
}

/// Returns the group's members in the last record of the log, or `None` for a tombstone.
fn logged_members(bench: &Bench) -> Option<Vec<(String, Bytes)>> {
    match bench.log.last().expect("something was written") {
        GroupRecord::GroupMetadata { value, .. } => value.as_ref().map(|value| {
            value.members.iter().map(|m| (m.member_id.to_string(), m.assignment.clone())).collect()
        }),
        other => panic!("expected the group's record, got {other:?}"),
    }
}

#[test]
fn invalid_joins_are_refused() {
    let check = |change: fn(&mut JoinGroup), expected: GroupError| {
        let mut bench = bench();
        bench.stable_group("g", 1);
        let mut request = join("g");
        change(&mut request);
        let member_id = request.member_id.to_string();
        assert_eq!(bench.call(Request::Join(request)), refused(expected, &member_id));
    };
    check(|join| join.session_timeout_ms = 5_999, GroupError::InvalidSessionTimeout);
    check(|join| join.session_timeout_ms = 1_800_001, GroupError::InvalidSessionTimeout);
    check(|join| join.protocol_type = "connect".into(), GroupError::InconsistentGroupProtocol);
    check(|join| join.protocols = vec![protocol("other", &[])], GroupError::InconsistentGroupProtocol);
    check(|join| join.protocols.clear(), GroupError::InconsistentGroupProtocol);
    check(|join| join.member_id = MemberId::new("nobody"), GroupError::UnknownMemberId);
    check(
        |join| join.protocols[0].metadata = Bytes::from(vec![0; (1 << 20) + 1]),
        GroupError::InvalidRequest,
    );
    check(|join| join.client_id = "x".repeat(32_001).into(), GroupError::InvalidRequest);
    check(|join| join.group_id = GroupId::new(&"x".repeat(32_001)), GroupError::InvalidGroupId);
    check(
        |join| {
            join.group_id = GroupId::new("none");
            join.member_id = MemberId::new("m");
        },
        GroupError::UnknownMemberId,
    );
    check(
        |join| {
            join.group_id = GroupId::new("none");
            join.protocol_type = "".into();
        },
        GroupError::InconsistentGroupProtocol,
    );
}

#[test]
fn a_refused_join_leaves_no_group_behind() {
    let mut bench = bench();
    let request = JoinGroup { protocols: Vec::new(), ..join("g") };
    bench.call(Request::Join(request));
    assert_eq!(bench.state("g"), None);
}

#[test]
fn a_new_member_receives_an_id_and_joins_with_it() {
    let mut bench = bench();
    let member_id = bench.new_member_id(join("g"));
    assert!(member_id.as_str().starts_with("client-"), "{member_id}");
    assert_eq!(bench.state("g"), Some(GroupState::Empty));
    let token = bench.send(rejoin(join("g"), &member_id));
    let joined = bench.joined(token);
    assert_eq!((joined.member_id.clone(), joined.leader), (member_id.clone(), member_id));
    assert_eq!(joined.generation_id, GenerationId(1));
    assert_eq!(joined.protocol_name.as_deref(), Some("range"));
    assert_eq!(joined.members.len(), 1);
}

#[test]
fn an_old_client_joins_at_once() {
    let mut bench = bench();
    let token = bench.send(Request::Join(JoinGroup { requires_known_member_id: false, ..join("g") }));
    assert_eq!(bench.joined(token).generation_id, GenerationId(1));
}

#[test]
fn an_unused_member_id_expires_and_delays_the_rebalance_until_then() {
    let mut bench = bench();
    let first = bench.new_member_id(join("g"));
    let token = bench.send(rejoin(join("g"), &first));
    bench.joined(token);
    let slow = bench.new_member_id(JoinGroup { session_timeout_ms: 20_000, ..join("g") });
    let token = bench.send(rejoin(join("g"), &first));
    let repeated = bench.joined(token);
    assert_eq!(repeated.generation_id, GenerationId(1), "nothing has changed for the group yet");
    let third = bench.send(Request::Join(JoinGroup { requires_known_member_id: false, ..join("g") }));
    let token = bench.send(rejoin(join("g"), &first));
    bench.assert_parked(token);
    bench.advance_ms(20_000);
    assert_eq!(bench.joined(token).generation_id, GenerationId(2));
    bench.joined(third);
    assert_eq!(bench.call(rejoin(join("g"), &slow)), refused(GroupError::UnknownMemberId, slow.as_str()));
}

#[test]
fn a_group_with_only_a_pending_member_id_is_removed_with_it() {
    let mut bench = bench();
    bench.new_member_id(join("g"));
    bench.advance_ms(10_000);
    assert_eq!(bench.state("g"), None);
    assert!(bench.log.is_empty());
}

#[test]
fn the_first_rebalance_waits_for_more_members_up_to_the_rebalance_timeout() {
    let config =
        GroupConfig { initial_rebalance_delay: Duration::from_millis(3_000), ..GroupConfig::default() };
    let mut bench = Bench::new(config);
    let new = || {
        Request::Join(JoinGroup { requires_known_member_id: false, rebalance_timeout_ms: 7_000, ..join("g") })
    };
    let first = bench.send(new());
    bench.advance_ms(2_999);
    bench.assert_parked(first);
    let second = bench.send(new());
    // Another member has joined: wait 3 more seconds, of the 4 that are left.
    bench.advance_ms(3_000);
    bench.assert_parked(first);
    let third = bench.send(new());
    // Another one has joined, but only 1 second is left.
    bench.advance_ms(1_001);
    let joined = [first, second, third].map(|token| bench.joined(token));
    assert!(joined.iter().all(|joined| joined.generation_id == GenerationId(1)));
    assert_eq!(joined.iter().map(|joined| joined.members.len()).sum::<usize>(), 3, "the leader's members");
}

#[test]
fn the_most_preferred_protocol_that_all_members_support_is_selected() {
    let mut bench = bench();
    let with = |names: &[&str]| JoinGroup {
        protocols: names.iter().map(|name| protocol(name, &["t"])).collect(),
        ..join("g")
    };
    // Each member prefers another protocol, but not all members support it.
    let preferences = [&["x", "b", "a"][..], &["a", "b"], &["y", "b", "a"]];
    for joined in bench.join_together(preferences.map(with)) {
        assert_eq!(joined.protocol_name.as_deref(), Some("b"));
    }
}

#[test]
fn only_the_first_protocol_of_the_same_name_counts() {
    let mut bench = bench();
    let twice = JoinGroup { protocols: vec![protocol("range", &["t"]), protocol("range", &[])], ..join("g") };
    let id = bench.new_member_id(twice.clone());
    let token = bench.send(rejoin(twice, &id));
    assert_eq!(bench.joined(token).members[0].metadata, protocol("range", &["t"]).metadata);
}

#[test]
fn followers_wait_until_the_leaders_assignment_is_durable() {
    let mut bench = bench();
    let joined = bench.join_together([join("g"), join("g")]);
    let [leader, follower] = &joined[..] else { panic!() };
    let ids = [leader.member_id.clone(), follower.member_id.clone()];
    bench.auto_append = false;
    let early = bench.send(sync("g", follower, &[]));
    let leads = bench.send(sync("g", leader, &ids));
    bench.assert_parked(early);
    bench.assert_parked(leads);
    assert_eq!(bench.state("g"), Some(GroupState::CompletingRebalance));
    bench.appended(Ok(()));
    assert_eq!(bench.synced(early).assignment, assigned(&follower.member_id));
    assert_eq!(bench.synced(leads).assignment, assigned(&leader.member_id));
    assert_eq!(bench.state("g"), Some(GroupState::Stable));
    let mut expected: Vec<_> = ids.iter().map(|id| (id.to_string(), assigned(id))).collect();
    expected.sort();
    assert_eq!(logged_members(&bench), Some(expected));
}

/// Regression: on a full disk, one consumer made its group rebalance 1,300 times a second. An assignment that could
/// not be written started another generation, which could not be written either. Therefore the generation stays.
#[test]
fn a_generation_stays_while_its_assignment_can_not_be_written() {
    let mut bench = bench();
    let joined = bench.join_together([join("g"), join("g")]);
    let [leader, follower] = &joined[..] else { panic!() };
    let ids = [leader.member_id.clone(), follower.member_id.clone()];
    bench.auto_append = false;
    for failure in [AppendError::TimedOut, AppendError::NotEnoughReplicas] {
        let syncs = [sync("g", follower, &[]), sync("g", leader, &ids)].map(|sync| bench.send(sync));
        bench.appended(Err(failure));
        for token in syncs {
            assert_eq!(bench.take(token), Some(Reply::Sync(Err(GroupError::CoordinatorNotAvailable))));
        }
        assert_eq!(bench.state("g"), Some(GroupState::CompletingRebalance));
        // Clients take it for a failure of the coordinator, and join again.
        for member in &joined {
            let token = bench.send(rejoin(join("g"), &member.member_id));
            assert_eq!(bench.joined(token).generation_id, leader.generation_id);
        }
    }
    bench.auto_append = true;
    bench.sync_all("g", &joined);
    assert_eq!(bench.state("g"), Some(GroupState::Stable));
}

/// A member that does not sync again must not keep the others from their assignment.
#[test]
fn a_member_that_does_not_sync_again_is_removed() {
    let mut bench = bench();
    let joined = bench.join_together([join("g"), join("g")]);
    let [leader, follower] = &joined[..] else { panic!() };
    bench.auto_append = false;
    bench.send(sync("g", leader, &[]));
    bench.appended(Err(AppendError::TimedOut));
    bench.auto_append = true;
    for _ in 0..7 {
        bench.advance_ms(9_000);
        for member in &joined {
            bench.call(heartbeat("g", 1, &member.member_id));
        }
        bench.send(sync("g", follower, &[]));
    }
    assert_eq!(
        bench.call(heartbeat("g", 1, &leader.member_id)),
        Reply::Heartbeat(Err(GroupError::UnknownMemberId))
    );
}

#[test]
fn syncs_are_checked() {
    let mut bench = bench();
    let members = bench.stable_group("g", 2);
    let good = SyncGroup {
        group_id: GroupId::new("g"),
        generation_id: GenerationId(1),
        member_id: members[1].clone(),
        group_instance_id: None,
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments: Vec::new(),
    };
    let mut check = |change: fn(&mut SyncGroup), expected: Result<(), GroupError>| {
        let mut request = good.clone();
        change(&mut request);
        match bench.call(Request::Sync(request)) {
            Reply::Sync(result) => assert_eq!(result.map(|_| ()), expected),
            other => panic!("{other:?}"),
        }
    };
    check(|_| {}, Ok(()));
    check(
        |sync| {
            sync.protocol_type = None;
            sync.protocol_name = None;
        },
        Ok(()),
    );
    check(|sync| sync.generation_id = GenerationId(0), Err(GroupError::IllegalGeneration));
    check(|sync| sync.member_id = MemberId::new("x"), Err(GroupError::UnknownMemberId));
    check(|sync| sync.group_id = GroupId::new("x"), Err(GroupError::UnknownMemberId));
    check(|sync| sync.group_instance_id = Some(GroupInstanceId::new("x")), Err(GroupError::UnknownMemberId));
    check(|sync| sync.protocol_type = Some("x".into()), Err(GroupError::InconsistentGroupProtocol));
    check(|sync| sync.protocol_name = Some("x".into()), Err(GroupError::InconsistentGroupProtocol));
}

#[test]
fn heartbeats_and_syncs_fail_with_rebalance_in_progress_after_a_join() {
    let mut bench = bench();
    let members = bench.stable_group("g", 2);
    assert_eq!(bench.call(heartbeat("g", 1, &members[1])), Reply::Heartbeat(Ok(())));
    // A leader that joins again requests a rebalance, even if nothing has changed.
    let leader = bench.send(rejoin(join("g"), &members[0]));
    bench.assert_parked(leader);
    let rebalancing = Reply::Heartbeat(Err(GroupError::RebalanceInProgress));
    assert_eq!(bench.call(heartbeat("g", 1, &members[1])), rebalancing);
    let follower = bench.send(rejoin(join("g"), &members[1]));
    let joined = [bench.joined(leader), bench.joined(follower)];
    assert_eq!(joined[0].generation_id, GenerationId(2));
    assert_eq!(joined[0].leader, members[0], "the leader stays");
    // Heartbeats succeed between the join and the assignment.
    assert_eq!(bench.call(heartbeat("g", 2, &members[1])), Reply::Heartbeat(Ok(())));
    let old = Reply::Heartbeat(Err(GroupError::IllegalGeneration));
    assert_eq!(bench.call(heartbeat("g", 1, &members[1])), old);
    let parked = bench.send(sync("g", &joined[1], &[]));
    // The metadata changes before the assignment, so all members must join again.
    let changed = JoinGroup { protocols: vec![protocol("range", &["u"])], ..join("g") };
    let leader = bench.send(rejoin(changed, &members[0]));
    assert_eq!(bench.take(parked), Some(Reply::Sync(Err(GroupError::RebalanceInProgress))));
    bench.assert_parked(leader);
    let unknown = Reply::Heartbeat(Err(GroupError::UnknownMemberId));
    assert_eq!(bench.call(heartbeat("g", 2, &MemberId::new("x"))), unknown);
    assert_eq!(bench.call(heartbeat("none", 2, &members[1])), unknown);
}

#[test]
fn a_follower_that_joins_again_unchanged_receives_the_current_generation() {
    let mut bench = bench();
    let members = bench.stable_group("g", 2);
    let token = bench.send(rejoin(join("g"), &members[1]));
    let joined = bench.joined(token);
    assert_eq!((joined.generation_id, joined.members.len()), (GenerationId(1), 0));
    assert_eq!(bench.state("g"), Some(GroupState::Stable));
}

#[test]
fn a_repeated_join_ends_the_previous_one() {
    let mut bench = bench();
    let members = bench.stable_group("g", 2);
    let first = bench.send(rejoin(join("g"), &members[0]));
    let second = bench.send(rejoin(join("g"), &members[0]));
    assert_eq!(bench.join_error(first), GroupError::RebalanceInProgress);
    bench.assert_parked(second);
}

#[test]
fn members_that_do_not_join_by_the_rebalance_timeout_are_removed() {
    let mut bench = bench();
    let members = bench.stable_group("g", 3);
    let quiet = bench.send(rejoin(join("g"), &members[1]));
    bench.joined(quiet);
    let changed = JoinGroup { protocols: vec![protocol("range", &["u"])], ..join("g") };
    let token = bench.send(rejoin(changed, &members[1]));
    // All members keep their sessions, but only one joins.
    for _ in 0..7 {
        bench.advance_ms(8_571);
        bench.call(heartbeat("g", 1, &members[0]));
        bench.call(heartbeat("g", 1, &members[2]));
    }
    bench.assert_parked(token);
    bench.advance_ms(10);
    let joined = bench.joined(token);
    assert_eq!(joined.leader, members[1], "the old leader was removed");
    assert_eq!(joined.members.len(), 1);
    let gone = Reply::Heartbeat(Err(GroupError::UnknownMemberId));
    assert_eq!(bench.call(heartbeat("g", 2, &members[0])), gone);
}

#[test]
fn members_that_do_not_sync_in_time_are_removed() {
    let mut bench = bench();
    let joined = bench.join_together([join("g"), join("g")]);
    let ids: Vec<_> = joined.iter().map(|joined| joined.member_id.clone()).collect();
    let token = bench.send(sync("g", &joined[0], &ids));
    bench.synced(token);
    for _ in 0..7 {
        assert_eq!(bench.state("g"), Some(GroupState::Stable));
        bench.call(heartbeat("g", 1, &joined[0].member_id));
        bench.call(heartbeat("g", 1, &joined[1].member_id));
        bench.advance_ms(8_572);
    }
    assert_eq!(bench.state("g"), Some(GroupState::PreparingRebalance));
    let gone = Reply::Heartbeat(Err(GroupError::UnknownMemberId));
    assert_eq!(bench.call(heartbeat("g", 1, &joined[1].member_id)), gone);
}

#[test]
fn a_group_becomes_empty_when_all_members_are_silent() {
    let mut bench = bench();
    let members = bench.stable_group("g", 2);
    bench.advance_ms(9_999);
    bench.call(heartbeat("g", 1, &members[0]));
    bench.advance_ms(1);
    assert_eq!(bench.state("g"), Some(GroupState::PreparingRebalance));
    let written = bench.log.len();
    bench.advance_ms(10_000);
    assert_eq!(bench.state("g"), Some(GroupState::Empty));
    assert_eq!(bench.log.len(), written + 1);
    assert_eq!(logged_members(&bench), Some(Vec::new()));
}

#[test]
fn a_commit_keeps_the_session_alive() {
    let mut bench = bench();
    let members = bench.stable_group("g", 1);
    for offset in 0..3 {
        bench.advance_ms(9_000);
        let request = CommitOffsets {
            generation_id: GenerationId(1),
            member_id: members[0].clone(),
            ..commit("g", offset)
        };
        assert_eq!(bench.call(Request::CommitOffsets(request)), Reply::CommitOffsets(Ok(vec![Ok(())])));
    }
    assert_eq!(bench.state("g"), Some(GroupState::Stable));
}

#[test]
fn a_parked_join_keeps_a_new_member_for_a_limited_time_only() {
    let mut bench = bench();
    let slow = || JoinGroup { rebalance_timeout_ms: 1_000_000, ..join("g") };
    let first = bench.new_member_id(slow());
    let token = bench.send(rejoin(slow(), &first));
    let joined = bench.joined(token);
    let token = bench.send(sync("g", &joined, &[]));
    bench.synced(token);
    let second = bench.new_member_id(slow());
    let parked = bench.send(rejoin(slow(), &second));
    for _ in 0..33 {
        bench.advance_ms(9_000);
        bench.call(heartbeat("g", 1, &first));
    }
    bench.assert_parked(parked);
    bench.advance_ms(3_000);
    assert_eq!(bench.join_error(parked), GroupError::UnknownMemberId);
}

#[test]
fn a_full_group_refuses_new_members_and_removes_the_last_to_join() {
    let mut bench = Bench::new(GroupConfig { max_size: 2, ..GroupConfig::default() });
    let members = bench.stable_group("g", 2);
    let full = refused(GroupError::GroupMaxSizeReached, "");
    assert_eq!(bench.call(Request::Join(join("g"))), full);
    // During a rebalance, the first members to join stay.
    let leader = bench.send(rejoin(join("g"), &members[0]));
    let newcomer = bench.new_member_id(join("g"));
    let newcomer = bench.send(rejoin(join("g"), &newcomer));
    assert_eq!(bench.call(rejoin(join("g"), &members[1])), full);
    bench.joined(leader);
    bench.joined(newcomer);
}

#[test]
fn the_total_size_of_a_groups_protocols_is_limited() {
    let mut bench = bench();
    let large = || JoinGroup {
        protocols: vec![Protocol { name: "range".into(), metadata: vec![0; 1_000_000].into() }],
        requires_known_member_id: false,
        rebalance_timeout_ms: 1_000_000,
        ..join("g")
    };
    let tokens = bench.send_together((0..70).map(|_| Request::Join(large())));
    let errors = tokens.into_iter().filter_map(|token| match bench.take(token) {
        Some(Reply::Join(Err(refused))) => Some(refused.error),
        _ => None,
    });
    // 67 of them fit into 64 MiB.
    assert_eq!(errors.collect::<Vec<_>>(), [GroupError::GroupMaxSizeReached; 3]);
    // A small member can't exceed the limit by growing, either: it is removed, and the group continues without it.
    let mut bench = Bench::new(GroupConfig::default());
    let small = || JoinGroup { protocols: vec![protocol("range", &["t"])], ..large() };
    let requests = (0..67).map(|_| large()).chain([small(), small()]);
    let joined = bench.join_together(requests);
    let small_id = &joined[0].members.iter().find(|member| member.metadata.len() < 1_000).unwrap().member_id;
    assert_eq!(bench.call(rejoin(large(), small_id)), refused(GroupError::GroupMaxSizeReached, ""));
    assert_eq!(bench.state("g"), Some(GroupState::PreparingRebalance));
}

#[test]
fn each_leaving_member_has_its_own_result() {
    let mut bench = bench();
    let members = bench.stable_group("g", 2);
    let pending = bench.new_member_id(join("g"));
    let asked = [
        (members[1].as_str(), None),
        ("nobody", None),
        ("", Some("nobody")),
        ("", None),
        (pending.as_str(), None),
        (members[1].as_str(), None),
    ];
    let unknown = Err(GroupError::UnknownMemberId);
    let results = [Ok(()), unknown, unknown, unknown, Ok(()), unknown];
    let expected: Vec<_> = asked
        .iter()
        .zip(results)
        .map(|((id, instance), result)| MemberLeft {
            member_id: MemberId::new(id),
            group_instance_id: instance.map(GroupInstanceId::new),
            result,
        })
        .collect();
    assert_eq!(bench.call(leave("g", &asked)), Reply::Leave(Ok(expected)));
    assert_eq!(bench.state("g"), Some(GroupState::PreparingRebalance));
    let Reply::Leave(Ok(left)) = bench.call(leave("none", &[("m", None)])) else { panic!() };
    assert_eq!(left[0].result, Err(GroupError::UnknownMemberId));
}

#[test]
fn the_last_members_leave_is_answered_when_it_is_durable() {
    let mut bench = bench();
    let members = bench.stable_group("g", 1);
    bench.auto_append = false;
    let token = bench.send(leave("g", &[(members[0].as_str(), None)]));
    bench.assert_parked(token);
    bench.appended(Ok(()));
    assert!(matches!(bench.take(token), Some(Reply::Leave(Ok(_)))));
    assert_eq!(bench.state("g"), Some(GroupState::Empty));
    assert_eq!(logged_members(&bench), Some(Vec::new()));
}
