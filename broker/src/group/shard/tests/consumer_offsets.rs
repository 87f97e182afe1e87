//! The offsets of consumer groups, and the deletion and expiry of these groups.

use std::time::Duration;

use super::consumer_bench::{Client, bench, bench_with, failed_over, listed, pair};
use super::consumer_storage::compacted;
use crate::group::testing::{Bench, commit, end_transaction, fetch, fetched, producer, topic, verified};
use crate::group::{
    CommitOffsets, DeleteOffsets, FetchOffsets, GenerationId, GroupConfig, GroupError, GroupId, GroupState,
    GroupType, MemberEpoch, Reply, Request,
};
use crate::ids::{PartitionIndex, TopicPartition};

fn commit_of(client: &Client, epoch: i32, partition: PartitionIndex) -> CommitOffsets {
    let mut request =
        CommitOffsets { generation_id: GenerationId(epoch), member_id: client.id.clone(), ..commit("g", 7) };
    request.offsets[0].partition = partition;
    request
}

fn error(bench: &mut Bench, request: Request) -> Option<GroupError> {
    match bench.call(request) {
        Reply::CommitOffsets(result) => result.err(),
        Reply::FetchOffsets(result) => result.err(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_commit_may_have_any_epoch_since_the_member_got_the_partition() {
    let mut bench = bench(2);
    let (mut a, b) = pair(&mut bench);
    let (kept, regained) = (a.owned.first().unwrap().1, b.owned.first().unwrap().1);
    b.leave(&mut bench, MemberEpoch::LEAVE);
    assert_eq!(a.beat(&mut bench).member_epoch, MemberEpoch(3));
    let mut bench = failed_over(&bench, 2);
    let stale = Some(GroupError::StaleMemberEpoch);
    let cases = [
        (commit_of(&a, 1, kept), None),
        (commit_of(&a, 3, regained), None),
        (commit_of(&a, 2, regained), stale),
        (commit_of(&a, 4, kept), stale),
        (commit_of(&a, -1, kept), stale),
        (commit_of(&b, 2, regained), Some(GroupError::UnknownMemberId)),
    ];
    for (request, expected) in cases {
        let in_transaction = Request::CommitTransactionOffsets(request.clone(), verified(producer(1, 0)));
        assert_eq!(error(&mut bench, in_transaction), expected, "{request:?}");
        assert_eq!(error(&mut bench, Request::CommitOffsets(request)), expected);
    }
}

#[test]
fn only_transactions_may_commit_without_a_member_or_in_an_old_version() {
    let mut bench = bench(1);
    let a = Client::joined(&mut bench, "a");
    let old = CommitOffsets { knows_group_id_not_found: false, ..commit_of(&a, 1, PartitionIndex(0)) };
    for (request, expected) in
        [(old, GroupError::OldCommitVersion), (commit("g", 8), GroupError::UnknownMemberId)]
    {
        assert_eq!(error(&mut bench, Request::CommitOffsets(request.clone())), Some(expected));
        assert_eq!(
            error(&mut bench, Request::CommitTransactionOffsets(request, verified(producer(1, 0)))),
            None
        );
    }
    bench.call(end_transaction(producer(1, 0), true));
    assert_eq!(fetched(bench.call(fetch("g", true))), Some(8));
}

#[test]
fn a_member_fetches_offsets_in_its_epoch() {
    let mut bench = bench(1);
    let a = Client::joined(&mut bench, "a");
    for (epoch, expected) in [(1, None), (2, Some(GroupError::StaleMemberEpoch))] {
        let (group_id, member) = (GroupId::new("g"), Some((a.id.clone(), MemberEpoch(epoch))));
        let request = FetchOffsets { group_id, member, topics: None, require_stable: false };
        assert_eq!(error(&mut bench, Request::FetchOffsets(request)), expected);
    }
}

#[test]
fn a_group_and_its_offsets_are_deleted_only_without_readers() {
    let mut bench = bench(1);
    let a = Client::joined(&mut bench, "a");
    bench.call(Request::CommitOffsets(commit_of(&a, 1, PartitionIndex(0))));
    let partitions =
        ["t", "u"].map(|name| TopicPartition { topic: topic(name), partition: PartitionIndex(0) });
    let request = DeleteOffsets { group_id: GroupId::new("g"), partitions: partitions.into() };
    let expected = Reply::DeleteOffsets(Ok(vec![Err(GroupError::GroupSubscribedToTopic), Ok(())]));
    assert_eq!(bench.call(Request::DeleteOffsets(request)), expected);
    let delete = Request::DeleteGroup(GroupId::new("g"));
    assert_eq!(bench.call(delete.clone()), Reply::DeleteGroup(Err(GroupError::NonEmptyGroup)));
    a.leave(&mut bench, MemberEpoch::LEAVE);
    assert_eq!(listed(&mut bench), Some((GroupType::Consumer, GroupState::Empty)));
    assert_eq!(bench.call(delete), Reply::DeleteGroup(Ok(())));
    assert_eq!((listed(&mut bench), compacted(&bench.log)), (None, Vec::new()));
}

#[test]
fn the_retention_of_offsets_starts_when_the_last_member_leaves() {
    let (offsets_retention, offsets_retention_check_interval) =
        (Duration::from_secs(20), Duration::from_secs(1));
    let config =
        GroupConfig { offsets_retention, offsets_retention_check_interval, ..GroupConfig::default() };
    let mut bench = bench_with(config, 1);
    let a = Client::joined(&mut bench, "a");
    bench.call(Request::CommitOffsets(commit_of(&a, 1, PartitionIndex(0))));
    bench.advance_ms(40_000);
    a.leave(&mut bench, MemberEpoch::LEAVE);
    bench.advance_ms(19_000);
    assert_eq!(fetched(bench.call(fetch("g", false))), Some(7));
    bench.advance_ms(1_000);
    assert_eq!((listed(&mut bench), compacted(&bench.log)), (None, Vec::new()));
}
