//! Committing offsets in transactions.

use super::super::super::testing::{end_transaction, ended, producer, transaction_commit, verified};
use super::super::super::{CommittedOffset, VerifiedProducer};
use super::*;
use crate::ids::TransactionEnd;

/// A step of a test. Transactions are named by their producer's id.
enum Act {
    Commit(i64),
    CommitIn(i64, i64),
    End(i64, bool),
    DeleteOffset,
    DeleteGroup,
}

use Act::{Commit, CommitIn, DeleteGroup, DeleteOffset, End};

impl Act {
    fn request(&self) -> Request {
        let group_id = GroupId::new("g");
        match *self {
            Commit(offset) => Request::CommitOffsets(commit("g", offset)),
            CommitIn(id, offset) => transaction_commit(producer(id, 0), "g", offset),
            End(id, is_commit) => end_transaction(producer(id, 0), is_commit),
            DeleteOffset => {
                let partitions = vec![TopicPartition { topic: topic("t"), partition: PartitionIndex(0) }];
                Request::DeleteOffsets(DeleteOffsets { group_id, partitions })
            }
            DeleteGroup => Request::DeleteGroup(group_id),
        }
    }
}

fn committed(bench: &mut Bench) -> Option<i64> {
    fetched(bench.call(fetch("g", false)))
}

/// Checks the group's offset after these steps. The result must be the same if another coordinator takes over after any
/// step, and if any of the last steps wait for the same append.
fn check(steps: &[Act], expected: Option<i64>) {
    for first in 0..=steps.len() {
        let mut before = bench();
        for step in &steps[..first] {
            before.call(step.request());
        }
        let mut after = before.reloaded(GroupConfig::default());
        for step in &steps[first..] {
            after.call(step.request());
        }
        assert_eq!(committed(&mut after), expected, "reloaded after {first} steps");

        before.auto_append = false;
        before.send(Request::CommitOffsets(commit("other", 1)));
        for step in &steps[first..] {
            before.send(step.request());
        }
        before.append_all();
        assert_eq!(committed(&mut before), expected, "the steps after the first {first} wait");
    }
}

#[test]
fn offsets_count_when_their_transaction_commits() {
    check(&[CommitIn(1, 5)], None);
    check(&[CommitIn(1, 5), End(1, true)], Some(5));
    check(&[CommitIn(1, 5), End(1, false)], None);
    check(&[CommitIn(1, 5), CommitIn(1, 6), End(1, true), End(1, true)], Some(6));
    check(&[Commit(4), CommitIn(1, 5), End(1, false)], Some(4));
    check(&[CommitIn(1, 5), End(2, true)], None);
}

#[test]
fn the_latest_commit_counts_whenever_its_transaction_ends() {
    check(&[Commit(6), CommitIn(1, 5), End(1, true)], Some(5));
    check(&[CommitIn(1, 5), Commit(6), End(1, true)], Some(6));
    check(&[CommitIn(1, 5), End(1, true), Commit(6)], Some(6));
    check(&[CommitIn(1, 5), Commit(6), CommitIn(1, 7), End(1, true)], Some(7));
    check(&[CommitIn(1, 5), CommitIn(2, 6), End(1, true)], Some(5));
    check(&[CommitIn(1, 5), CommitIn(2, 6), End(1, true), End(2, true)], Some(6));
    check(&[CommitIn(1, 5), CommitIn(2, 6), End(2, true), End(1, true)], Some(6));
    check(&[CommitIn(1, 5), CommitIn(2, 6), End(1, true), End(2, false)], Some(5));
    check(&[CommitIn(1, 5), CommitIn(2, 6), Commit(7), End(1, true), End(2, true)], Some(7));
    check(&[CommitIn(1, 5), End(1, true), CommitIn(2, 6), End(2, true)], Some(6));
}

#[test]
fn deleted_offsets_do_not_return_with_a_transaction() {
    check(&[CommitIn(1, 5), DeleteOffset, End(1, true)], None);
    check(&[Commit(4), CommitIn(1, 5), DeleteOffset, End(1, true)], None);
    check(&[CommitIn(1, 5), DeleteGroup, End(1, true)], None);
    let mut bench = bench();
    let topic_id = TopicId(uuid::Uuid::from_u128(1));
    let mut request = commit("g", 5);
    request.offsets[0].topic_id = Some(topic_id);
    bench.call(Request::CommitTransactionOffsets(request, verified(producer(1, 0))));
    bench.event(Event::TopicsDeleted(vec![(topic("t"), topic_id)]));
    bench.call(end_transaction(producer(1, 0), true));
    assert_eq!(committed(&mut bench), None);
    assert_eq!(bench.state("g"), None);
}

fn commit_as(bench: &mut Bench, group: &str, generation: i32, member_id: &str) -> Result<(), GroupError> {
    let request = CommitOffsets {
        generation_id: GenerationId(generation),
        member_id: MemberId::new(member_id),
        ..commit(group, 5)
    };
    match bench.call(Request::CommitTransactionOffsets(request, verified(producer(1, 0)))) {
        Reply::CommitOffsets(result) => result.map(|results| assert_eq!(results, [Ok(())])),
        other => panic!("{other:?}"),
    }
}

#[test]
fn members_are_checked_unless_the_producer_names_none() {
    let mut bench = bench();
    assert_eq!(commit_as(&mut bench, "none", 1, "m"), Err(GroupError::GroupIdNotFound));
    let member_id = bench.new_member_id(join("g"));
    let join = bench.send(rejoin(join("g"), &member_id));
    // Unlike other commits, those in transactions are accepted while the members wait for their assignment.
    assert_eq!(bench.state("g"), Some(GroupState::CompletingRebalance));
    assert_eq!(commit_as(&mut bench, "g", 1, member_id.as_str()), Ok(()));
    let joined = bench.joined(join);
    bench.sync_all("g", &[joined]);
    let mut check = |generation, member_id, expected| {
        let result = commit_as(&mut bench, "g", generation, member_id);
        assert_eq!(result, expected, "{member_id:?} in generation {generation}");
    };
    check(-1, "", Ok(()));
    check(1, member_id.as_str(), Ok(()));
    check(0, member_id.as_str(), Err(GroupError::IllegalGeneration));
    check(-1, member_id.as_str(), Err(GroupError::IllegalGeneration));
    check(1, "x", Err(GroupError::UnknownMemberId));
}

#[track_caller]
fn end(bench: &mut Bench, request: Request) {
    assert_eq!(bench.call(request), Reply::EndTransaction(Ok(())));
}

/// Commits a transaction as in version 2 of transactions: the marker has the epoch of the next one.
fn end_and_raise(epoch: i16) -> Request {
    let ended = ended(producer(1, epoch + 1), true);
    Request::EndTransaction(TransactionEnd { raises_epoch: true, ..ended })
}

#[test]
fn earlier_epochs_of_a_producer_are_fenced() {
    let mut bench = bench();
    let mut check = |epoch, offset, expected| {
        let request = transaction_commit(producer(1, epoch), "g", offset);
        assert_eq!(bench.call(request), Reply::CommitOffsets(expected), "epoch {epoch}");
        end(&mut bench, end_and_raise(epoch));
        committed(&mut bench)
    };
    assert_eq!(check(3, 5, Ok(vec![Ok(())])), Some(5));
    assert_eq!(check(4, 6, Ok(vec![Ok(())])), Some(6));
    assert_eq!(check(3, 7, Err(GroupError::ProducerFenced)), Some(6));
    // A delayed marker does not end a later transaction.
    bench.call(transaction_commit(producer(1, 5), "g", 8));
    end(&mut bench, end_transaction(producer(1, 4), true));
    assert_eq!(committed(&mut bench), Some(6));
}

/// Symptom: an offset was committed although its transaction was still open. Cause: the marker of the transaction
/// before came again. It has the epoch of the open transaction.
#[test]
fn a_repeated_marker_does_not_end_the_next_transaction() {
    let mut bench = bench();
    for (epoch, offset) in [(0, 5), (1, 6)] {
        bench.call(transaction_commit(producer(1, epoch), "g", offset));
        if epoch == 1 {
            end(&mut bench, end_and_raise(0));
            assert_eq!(committed(&mut bench), Some(5));
        }
        end(&mut bench, end_and_raise(epoch));
        assert_eq!(committed(&mut bench), Some(offset));
    }
}

/// The producer got a later epoch because its transaction was aborted, and this partition has not learned of that.
#[test]
fn offsets_of_an_earlier_transaction_are_never_committed() {
    for request in [end_and_raise(1), end_transaction(producer(1, 1), true)] {
        let mut bench = bench();
        bench.call(transaction_commit(producer(1, 0), "g", 5));
        end(&mut bench, request);
        assert_eq!((committed(&mut bench), bench.state("g")), (None, None));
    }
}

/// Without transactions v2, the next transaction has the same epoch. A delayed attempt to end the last one, or that of
/// a coordinator that was replaced, must not end it.
#[test]
fn an_old_attempt_ends_nothing() {
    let mut bench = bench();
    let request = |coordinator_epoch, attempt| {
        let ended = ended(producer(1, 0), true);
        Request::EndTransaction(TransactionEnd { coordinator_epoch, attempt, ..ended })
    };
    end(&mut bench, request(4, Some(7)));
    bench.call(transaction_commit(producer(1, 0), "g", 5));
    let old = [
        (request(4, Some(6)), GroupError::OldAttempt),
        (request(3, Some(8)), GroupError::CoordinatorFenced),
        (request(3, None), GroupError::CoordinatorFenced),
    ];
    for (request, error) in old {
        assert_eq!(bench.call(request), Reply::EndTransaction(Err(error)));
    }
    assert_eq!(committed(&mut bench), None);
    end(&mut bench, request(4, Some(8)));
    assert_eq!(committed(&mut bench), Some(5));
    // An administrator's request has no number.
    bench.call(transaction_commit(producer(1, 0), "g", 6));
    end(&mut bench, request(4, None));
    assert_eq!(committed(&mut bench), Some(6));
}

/// Symptom: without transactions v2, offsets stayed pending for ever. Cause: their transaction ended after its
/// coordinator had confirmed it, and before they came.
#[test]
fn offsets_that_come_after_the_end_of_their_transaction_are_refused() {
    let mut bench = bench();
    let commit_since = |since, epoch| {
        let verified = VerifiedProducer { producer: producer(1, epoch), since };
        Request::CommitTransactionOffsets(commit("g", 5), verified)
    };
    let before = bench.shard.ended_transactions();
    end(&mut bench, end_transaction(producer(2, 0), true));
    let committed = Reply::CommitOffsets(Ok(vec![Ok(())]));
    assert_eq!(bench.call(commit_since(before, 0)), committed, "another producer's transaction has ended");
    end(&mut bench, end_transaction(producer(1, 0), true));
    assert_eq!(bench.call(commit_since(before, 0)), Reply::CommitOffsets(Err(GroupError::Unverified)));
    // With transactions v2, the next transaction may begin before the marker of the last one comes.
    let before = bench.shard.ended_transactions();
    assert_eq!(bench.call(commit_since(before, 0)), committed);
    end(&mut bench, end_and_raise(0));
    assert_eq!(bench.call(commit_since(before, 1)), committed);
}

/// Returns the stable offsets of these partitions, or of all.
fn stable(bench: &mut Bench, partitions: Option<&[i32]>) -> Vec<(i32, Result<Option<i64>, GroupError>)> {
    let asked = |partitions: &[i32]| {
        let partitions = partitions.iter().copied().map(PartitionIndex).collect();
        vec![FetchOffsetsTopic { topic: topic("t"), topic_id: None, partitions }]
    };
    let (group_id, topics) = (GroupId::new("g"), partitions.map(asked));
    let request = FetchOffsets { group_id, member: None, topics, require_stable: true };
    let Reply::FetchOffsets(Ok(topics)) = bench.call(Request::FetchOffsets(request)) else { panic!() };
    let found = topics.into_iter().flat_map(|topic| topic.partitions);
    let offset = |offset: CommittedOffset| offset.offset.0;
    found.map(|(partition, found)| (partition.0, found.map(|found| found.map(offset)))).collect()
}

/// As in Kafka, the other partitions have their offsets. One open transaction held up all partitions of a consumer.
#[test]
fn offsets_that_an_open_transaction_may_change_are_unstable() {
    let mut bench = bench();
    let mut both = commit("g", 4);
    both.offsets.push(OffsetToCommit { partition: PartitionIndex(1), ..both.offsets[0].clone() });
    bench.call(Request::CommitOffsets(both));
    bench.call(transaction_commit(producer(1, 0), "g", 5));
    let unstable = (0, Err(GroupError::UnstableOffsets));
    let asked = stable(&mut bench, Some(&[0, 1, 2]));
    assert_eq!(asked, [unstable, (1, Ok(Some(4))), (2, Ok(None))]);
    assert_eq!(stable(&mut bench, None), [unstable, (1, Ok(Some(4)))]);
    assert_eq!(fetched(bench.call(fetch("g", false))), Some(4));
    // A fetch during the append waits for it.
    bench.auto_append = false;
    bench.send(end_transaction(producer(1, 0), true));
    let stable = bench.send(fetch("g", true));
    bench.assert_parked(stable);
    bench.append_all();
    assert_eq!(fetched(bench.take(stable).unwrap()), Some(5));
    // After a later commit, the result of the transaction does not matter.
    bench.auto_append = true;
    bench.call(transaction_commit(producer(1, 0), "g", 6));
    bench.call(Request::CommitOffsets(commit("g", 7)));
    assert_eq!(fetched(bench.call(fetch("g", true))), Some(7));
}

/// Returns how many partitions of the group have the committed offset.
fn count(bench: &mut Bench, group: &str, expected: i64) -> usize {
    let all =
        FetchOffsets { group_id: GroupId::new(group), member: None, topics: None, require_stable: false };
    let Reply::FetchOffsets(Ok(topics)) = bench.call(Request::FetchOffsets(all)) else { panic!() };
    let offsets = topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter_map(|(_, offset)| offset.as_ref().ok()?.as_ref());
    offsets.filter(|offset| offset.offset.0 == expected).count()
}

/// The offsets of the third transaction take several appends. All three have an offset of partition 0.
#[test]
fn transactions_may_end_together_and_in_several_appends() {
    let mut bench = bench();
    let group = "g".repeat(30_000);
    let mut request = commit(&group, 3);
    let offset = request.offsets[0].clone();
    let at = |partition| OffsetToCommit { partition: PartitionIndex(partition), ..offset.clone() };
    request.offsets = (0..40).map(at).collect();
    bench.call(transaction_commit(producer(1, 0), &group, 1));
    bench.call(transaction_commit(producer(2, 0), &group, 2));
    bench.call(Request::CommitTransactionOffsets(request, verified(producer(3, 0))));
    bench.auto_append = false;
    bench.send(Request::CommitOffsets(commit("other", 1)));
    let tokens = [1, 2, 3].map(|id| bench.send(end_transaction(producer(id, 0), true)));
    let mut appends = 0;
    while bench.in_flight.is_some() {
        // Another coordinator can take over at any time. It completes what this one has begun.
        let mut next = bench.reloaded(GroupConfig::default());
        for id in [1, 2, 3] {
            assert_eq!(next.call(end_transaction(producer(id, 0), true)), Reply::EndTransaction(Ok(())));
        }
        assert_eq!(count(&mut next, &group, 3), 40, "after {appends} appends");
        bench.appended(Ok(()));
        appends += 1;
    }
    assert!(appends > 3, "{appends} appends");
    for token in tokens {
        assert_eq!(bench.take(token), Some(Reply::EndTransaction(Ok(()))));
    }
    assert_eq!(count(&mut bench, &group, 3), 40);
}

#[test]
fn a_transaction_whose_end_can_not_be_written_ends_when_that_is_repeated() {
    let mut bench = bench();
    let end = || end_transaction(producer(1, 0), true);
    let unavailable = Some(Reply::EndTransaction(Err(GroupError::CoordinatorNotAvailable)));
    bench.call(transaction_commit(producer(1, 0), "g", 5));
    bench.auto_append = false;
    let failed = bench.send(end());
    bench.appended(Err(AppendError::NotEnoughReplicas));
    assert_eq!(bench.take(failed), unavailable);
    assert_eq!(committed(&mut bench), None);
    let slow = bench.send(end());
    bench.advance(APPEND_TIME_MAX);
    assert_eq!(bench.take(slow), unavailable);
    let repeated = bench.send(end());
    bench.append_all();
    assert_eq!(bench.take(repeated), Some(Reply::EndTransaction(Ok(()))));
    assert_eq!(committed(&mut bench), Some(5));
    let unloaded = bench.send(transaction_commit(producer(1, 0), "g", 6));
    let behind = bench.send(end());
    bench.event(Event::Unload);
    assert_eq!(bench.take(unloaded), Some(Reply::CommitOffsets(Err(GroupError::NotCoordinator))));
    assert_eq!(bench.take(behind), Some(Reply::EndTransaction(Err(GroupError::NotCoordinator))));
}

#[test]
fn a_transaction_ends_once_the_deletion_of_its_group_is_decided() {
    for result in [Ok(()), Err(AppendError::NotEnoughReplicas)] {
        let mut bench = bench();
        bench.call(transaction_commit(producer(1, 0), "g", 5));
        bench.auto_append = false;
        bench.send(Request::CommitOffsets(commit("other", 1)));
        bench.send(Request::DeleteGroup(GroupId::new("g")));
        let early = bench.send(end_transaction(producer(1, 0), true));
        bench.appended(Ok(()));
        let unavailable = Reply::EndTransaction(Err(GroupError::CoordinatorNotAvailable));
        assert_eq!(bench.take(early), Some(unavailable));
        bench.appended(result);
        bench.auto_append = true;
        assert_eq!(bench.call(end_transaction(producer(1, 0), true)), Reply::EndTransaction(Ok(())));
        assert_eq!(committed(&mut bench), result.err().map(|_| 5), "{result:?}");
    }
}

#[test]
fn a_group_is_kept_while_it_has_an_open_transaction() {
    let config = GroupConfig {
        offsets_retention: Duration::from_secs(3_600),
        offsets_retention_check_interval: Duration::from_secs(60),
        ..GroupConfig::default()
    };
    for is_commit in [true, false] {
        let mut bench = Bench::new(config.clone());
        bench.call(Request::CommitOffsets(commit("g", 4)));
        bench.call(transaction_commit(producer(1, 0), "g", 5));
        bench.call(transaction_commit(producer(1, 0), "new", 5));
        bench.advance(Duration::from_secs(2 * 3_600));
        assert_eq!(committed(&mut bench), Some(4));
        assert_eq!(bench.state("new"), Some(GroupState::Empty));
        bench.call(end_transaction(producer(1, 0), is_commit));
        assert_eq!(committed(&mut bench), Some(if is_commit { 5 } else { 4 }));
        assert_eq!(bench.state("new"), is_commit.then_some(GroupState::Empty));
        // The offsets are as old as their commits.
        bench.advance(Duration::from_secs(120));
        assert_eq!((bench.state("g"), bench.state("new")), (None, None));
    }
}
