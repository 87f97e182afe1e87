//! Groups that change between the classic protocol and the consumer protocol while they have members.

use std::sync::Arc;

use bytes::Bytes;
use millstream_wire::consumer_protocol_subscription::{ConsumerProtocolSubscription, TopicPartition};
use millstream_wire::encode_versioned;

use super::consumer_bench::{
    Client, T, View, answer, bench, bench_with, described, failed_over, listed, of_t, settings,
};
use super::consumer_storage::compacted;
use crate::config::MigrationPolicy;
use crate::coordinator::AppendError;
use crate::group::consumer_protocol::{read_assignment, write_assignment};
use crate::group::testing::{
    Bench, commit, fetch, fetched, heartbeat, join, leave, rejoin, static_join, sync,
};
use crate::group::{
    Assignment, CommitOffsets, ConsumerHeartbeat, Event, GroupConfig, GroupError, GroupId, GroupRecord,
    GroupState, GroupType, JoinGroup, Joined, MemberEpoch, Protocol, Reply, Request, Settings,
};

fn view() -> View {
    View { topics: vec![("t", T, 2)], assignment_interval: std::time::Duration::ZERO }
}

/// Returns the join of a cooperative member that has these partitions.
fn owning(owned: &Assignment) -> JoinGroup {
    let partitions = owned.iter().map(|(_, partition)| partition.0).collect();
    let subscription = ConsumerProtocolSubscription {
        topics: vec!["t".into()],
        owned_partitions: vec![TopicPartition { topic: "t".into(), partitions }],
        ..Default::default()
    };
    let protocol = Protocol { name: "range".into(), metadata: encode_versioned(&subscription, 1).unwrap() };
    JoinGroup { protocols: vec![protocol], ..join("g") }
}

/// Creates a stable classic group with one member.
fn classic_group(bench: &mut Bench, request: JoinGroup, assignment: Bytes) -> Joined {
    let joined = bench.join_together([request]).remove(0);
    let Request::Sync(mut request) = sync("g", &joined, &[]) else { panic!() };
    request.assignments = vec![(joined.member_id.clone(), assignment)];
    bench.call(Request::Sync(request));
    joined
}

fn owner_of_all(bench: &mut Bench) -> Joined {
    classic_group(bench, join("g"), write_assignment(&of_t(&[0, 1]), &view()))
}

fn beat(bench: &mut Bench, member: &Joined) -> Result<(), GroupError> {
    let request = heartbeat("g", member.generation_id.0, &member.member_id);
    let Reply::Heartbeat(result) = bench.call(request) else { panic!() };
    result
}

/// Lets a classic member of a consumer group join and sync; returns its partitions.
fn join_again(bench: &mut Bench, member: &mut Joined, owned: &Assignment) -> Assignment {
    let token = bench.send(rejoin(owning(owned), &member.member_id));
    *member = bench.joined(token);
    let token = bench.send(sync("g", member, &[]));
    read_assignment(&bench.synced(token).assignment, "range", &view()).unwrap()
}

/// Creates a stable group with a member of each protocol.
fn mixed_group(bench: &mut Bench) -> (Joined, Client) {
    let mut old = owner_of_all(bench);
    let mut new = Client::joined(bench, "new");
    join_again(bench, &mut old, &of_t(&[]));
    new.beat(bench);
    assert_eq!((new.owned.len(), described(bench).state), (1, GroupState::Stable));
    (old, new)
}

#[test]
fn a_live_group_converts_and_converts_back() {
    let mut bench = bench(2);
    let mut old = owner_of_all(&mut bench);
    let mut new = Client::joined(&mut bench, "new");
    let mut bench = failed_over(&bench, 2);
    assert_eq!(beat(&mut bench, &old), Err(GroupError::RebalanceInProgress));
    let own = CommitOffsets {
        generation_id: old.generation_id,
        member_id: old.member_id.clone(),
        ..commit("g", 5)
    };
    assert_eq!(bench.call(Request::CommitOffsets(own)), Reply::CommitOffsets(Ok(vec![Ok(())])));
    let kept = join_again(&mut bench, &mut old, &of_t(&[0, 1]));
    new.beat(&mut bench);
    assert_eq!((kept.len(), new.owned.len()), (1, 0));
    assert_eq!(join_again(&mut bench, &mut old, &kept), kept);
    new.beat(&mut bench);
    assert_eq!((&kept | &new.owned, beat(&mut bench, &old)), (of_t(&[0, 1]), Ok(())));

    new.leave(&mut bench, MemberEpoch::LEAVE);
    assert!(!compacted(&bench.log).iter().any(|record| matches!(record, GroupRecord::Consumer { .. })));
    for mut bench in [failed_over(&bench, 2), bench] {
        assert_eq!(listed(&mut bench), Some((GroupType::Classic, GroupState::PreparingRebalance)));
        assert_eq!(beat(&mut bench, &old), Err(GroupError::RebalanceInProgress));
        let token = bench.send(rejoin(owning(&kept), &old.member_id));
        assert_eq!(bench.joined(token).leader, old.member_id);
        assert_eq!(fetched(bench.call(fetch("g", false))), Some(5));
    }
}

#[test]
fn a_partition_that_a_cooperative_member_is_revoking_stays_held_through_the_conversion() {
    let mut bench = bench(2);
    let mut old = classic_group(&mut bench, owning(&of_t(&[0, 1])), write_assignment(&of_t(&[0]), &view()));
    let mut new = Client::joined(&mut bench, "new");
    assert_eq!(new.owned, of_t(&[]));
    join_again(&mut bench, &mut old, &of_t(&[0]));
    assert_eq!(new.beat(&mut bench).assignment, Some(of_t(&[1])));
}

#[test]
fn a_conversion_sends_parked_joins_back_and_accepts_their_retries() {
    let mut bench = bench(2);
    owner_of_all(&mut bench);
    let id = bench.new_member_id(join("g"));
    let parked = bench.send(rejoin(join("g"), &id));
    Client::joined(&mut bench, "new");
    assert_eq!(bench.join_error(parked), GroupError::RebalanceInProgress);
    let again = bench.send(rejoin(join("g"), &id));
    assert!(bench.joined(again).leader.is_empty());
    let foreign = bench.send(Request::Join(JoinGroup { protocol_type: "connect".into(), ..join("g") }));
    assert_eq!(bench.join_error(foreign), GroupError::InconsistentGroupProtocol);
    assert_eq!(described(&mut bench).members.len(), 3);
    bench.advance_ms(120_000);
    assert_eq!(listed(&mut bench).map(|(_, state)| state), Some(GroupState::Empty));
}

#[test]
fn a_classic_member_that_does_not_join_again_is_removed() {
    let mut bench = bench(2);
    let old = owner_of_all(&mut bench);
    let mut new = Client::joined(&mut bench, "new");
    for _ in 0..12 {
        assert_eq!(beat(&mut bench, &old), Err(GroupError::RebalanceInProgress));
        assert_eq!(new.beat(&mut bench).assignment, None);
        bench.advance_ms(5_000);
    }
    assert_eq!(new.beat(&mut bench).assignment, Some(of_t(&[0, 1])));
}

#[test]
fn a_static_member_keeps_its_partitions_when_it_changes_the_protocol() {
    let mut bench = bench(2);
    classic_group(&mut bench, static_join("g", "i"), write_assignment(&of_t(&[0, 1]), &view()));
    let mut new = Client::with_instance("new", "i");
    assert_eq!(new.beat(&mut bench).assignment, Some(of_t(&[0, 1])));
    new.leave(&mut bench, MemberEpoch::LEAVE_STATIC);
    let token = bench.send(Request::Join(static_join("g", "i")));
    let old = bench.joined(token);
    assert_eq!(listed(&mut bench).map(|(kind, _)| kind), Some(GroupType::Classic));
    assert_eq!(beat(&mut bench, &old), Err(GroupError::RebalanceInProgress));
}

#[test]
fn groups_that_need_the_classic_protocol_are_not_converted() {
    let check = |mut bench: Bench, request: JoinGroup, assignment: &'static [u8], expected: &str| {
        let old = classic_group(&mut bench, request, Bytes::from_static(assignment));
        let error = answer(&mut bench, Client::new("new").request()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(beat(&mut bench, &old), Ok(()));
    };
    check(bench(2), JoinGroup { protocol_type: "connect".into(), ..join("g") }, b"", "not consumers");
    check(bench(2), join("g"), &[0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 9], "data of its own");
    let config = GroupConfig { migration_policy: MigrationPolicy::Downgrade, ..GroupConfig::default() };
    check(bench_with(config, 2), join("g"), b"", "group.consumer.migration.policy");
    let mut staged = bench(2);
    let stage_groups = Arc::new([GroupId::new("g")].into());
    staged.event(Event::Settings(Settings { stage_groups, ..settings(&[]) }));
    check(staged, join("g"), b"", "stage of a pipeline");
}

#[test]
fn without_downgrades_a_group_changes_its_kind_only_when_it_is_empty() {
    let config = GroupConfig { migration_policy: MigrationPolicy::Upgrade, ..GroupConfig::default() };
    let mut bench = bench_with(config, 2);
    bench.call(Request::CommitOffsets(commit("g", 5)));
    let (mut old, new) = mixed_group(&mut bench);
    new.leave(&mut bench, MemberEpoch::LEAVE);
    assert_eq!(join_again(&mut bench, &mut old, &of_t(&[])), of_t(&[0, 1]));
    assert_eq!(listed(&mut bench), Some((GroupType::Consumer, GroupState::Stable)));
    bench.call(leave("g", &[(old.member_id.as_str(), None)]));
    owner_of_all(&mut bench);
    let mut bench = failed_over(&bench, 2);
    assert_eq!(listed(&mut bench), Some((GroupType::Classic, GroupState::Stable)));
    assert_eq!(fetched(bench.call(fetch("g", false))), Some(5));
}

#[test]
fn requests_wait_for_the_record_of_a_downgrade_which_is_repeated_if_it_fails() {
    let mut bench = bench(2);
    let (old, new) = mixed_group(&mut bench);
    bench.auto_append = false;
    bench.send(Request::ConsumerHeartbeat(ConsumerHeartbeat {
        member_epoch: MemberEpoch::LEAVE,
        ..new.bare()
    }));
    bench.appended(Err(AppendError::NotEnoughReplicas));
    bench.advance_ms(200);
    let token = bench.send(rejoin(join("g"), &old.member_id));
    bench.assert_parked(token);
    bench.appended(Ok(()));
    assert_eq!(bench.joined(token).leader, old.member_id);
    // The tombstones are not in the log yet. The next coordinator writes them.
    let mut loaded = failed_over(&bench, 2);
    assert_eq!(listed(&mut loaded).map(|(kind, _)| kind), Some(GroupType::Classic));
    assert_eq!(compacted(&loaded.log).len(), 1);
}
