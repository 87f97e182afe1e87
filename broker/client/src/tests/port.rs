//! Tests of a port with a fake broker that fails on request. Time is paused, and advances only when nothing else can
//! happen.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_port::{
    AnyPort, Commit, CommittedOffset, Delivery, FetchedPartition, OutputBatch, Polled, PortError,
    PortFactory, PortRequest, StagePort, TopicInfo, TopicRules, contract,
};
use millstream_record::{BatchBuilder, RecordBatch};
use millstream_wire::{ApiKey, ErrorCode};
use tokio_util::task::TaskTracker;

use super::fake_broker::{FakeBroker, Fault};
use crate::config::{HEARTBEAT_INTERVAL, METADATA_MAX_AGE, PortConfig};
use crate::stage_port::ClientPort;

const LONG: Duration = Duration::from_secs(120);

pub(super) fn open(broker: &FakeBroker) -> ClientPort {
    let mut config = PortConfig::new("test", "group", vec!["in".into()]);
    (config.reads_as, config.writes_as) = ("User:reader".to_owned(), "User:writer".to_owned());
    ClientPort::open(Arc::new(broker.clone()), config, &TaskTracker::new())
}

pub(super) fn batch(records: usize) -> Bytes {
    let mut builder = BatchBuilder::new(1 << 20);
    for _ in 0..records {
        builder.append(0, None, Some(b"value"), []).unwrap();
    }
    builder.finish().unwrap().into()
}

pub(super) fn output(partition: i32, records: u32) -> OutputBatch {
    OutputBatch { topic: "out".into(), partition, records, bytes: batch(records as usize) }
}

pub(super) fn offset(partition: i32, next_offset: i64) -> CommittedOffset {
    CommittedOffset { topic: "in".into(), partition, next_offset, metadata: "plugin@1".into() }
}

pub(super) fn write(outputs: Vec<OutputBatch>) -> Commit {
    Commit { outputs, ..Commit::default() }
}

/// Returns the result of the next poll, which must not be empty.
async fn next_poll(port: &ClientPort) -> Polled {
    let polled = port.poll(LONG).await.unwrap();
    assert!(
        polled.assigned.len() + polled.revoked.len() + polled.fetched.len() > 0,
        "nothing within {LONG:?}"
    );
    polled
}

pub(super) async fn fetched(port: &ClientPort) -> Vec<FetchedPartition> {
    let polled = next_poll(port).await;
    assert!(polled.assigned.is_empty() && polled.revoked.is_empty(), "{polled:?}");
    polled.fetched
}

pub(super) async fn assigned(port: &ClientPort) -> Vec<i32> {
    next_poll(port).await.assigned.iter().map(|partition| partition.partition).collect()
}

pub(super) fn positions(fetched: &[FetchedPartition]) -> Vec<(i32, i64)> {
    let mut positions: Vec<_> = fetched.iter().map(|found| (found.partition, found.position)).collect();
    positions.sort_unstable();
    positions
}

fn produced(broker: &FakeBroker, partition: usize) -> i64 {
    broker.batches("out", partition).last().map_or(0, |bytes| RecordBatch::new(bytes).unwrap().next_offset())
}

struct Ports(Arc<FakeBroker>);

impl PortFactory for Ports {
    fn open(&self, request: PortRequest) -> BoxFuture<'_, Result<AnyPort, PortError>> {
        Box::pin(async move {
            let (config, tasks) = (PortConfig::new("test", &request.group, request.from), TaskTracker::new());
            match request.delivery {
                Delivery::ExactlyOnce => Ok(Box::new(
                    ClientPort::open_transactional(self.0.clone(), config, &request.stage, &tasks).await?,
                ) as AnyPort),
                Delivery::AtLeastOnce => {
                    Ok(Box::new(ClientPort::open(self.0.clone(), config, &tasks)) as AnyPort)
                }
            }
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_port_fulfils_the_contract_of_stages() {
    for delivery in Delivery::ALL {
        let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
        contract::check(&Ports(Arc::new(broker)), "in", "out", delivery).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_port_joins_reads_commits_and_leaves() {
    let broker = FakeBroker::with_topics(&[("in", 2), ("out", 1)]);
    broker.append("in", 0, &batch(3));
    broker.append("in", 1, &batch(2));
    let port = open(&broker);
    assert_eq!(assigned(&port).await, [0, 1]);
    assert_eq!(positions(&fetched(&port).await), [(0, 0), (1, 0)]);
    let commit =
        Commit { outputs: vec![output(0, 3)], offsets: vec![offset(0, 3), offset(1, 1)], position: None };
    port.commit(commit).await.unwrap();
    assert_eq!((broker.committed("in", 0), broker.committed("in", 1)), (Some(3), Some(1)));
    port.close().await;
    assert_eq!(broker.requests(ApiKey::LeaveGroup), ["member-1"]);
    for key in [ApiKey::JoinGroup, ApiKey::Fetch, ApiKey::OffsetCommit] {
        assert_eq!(broker.principals(key), ["User:reader"], "{key}");
    }
    assert_eq!(broker.principals(ApiKey::Produce), ["User:writer"]);

    let port = open(&broker);
    assert_eq!(assigned(&port).await, [0, 1]);
    let again = fetched(&port).await;
    assert_eq!(positions(&again), [(1, 1)], "the whole batch, and where to begin in it");
    assert_eq!(RecordBatch::new(&again[0].batches).unwrap().base_offset(), 0);
    broker.append("in", 0, &batch(1));
    assert_eq!(positions(&fetched(&port).await), [(0, 3)], "what arrives later comes at once");
    port.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_without_room_for_records_learns_of_a_rebalance() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    broker.append("in", 0, &batch(3));
    let port = open(&broker);
    assigned(&port).await;
    assert!(tokio::time::timeout(2 * HEARTBEAT_INTERVAL, port.poll_revoked()).await.is_err());
    assert_eq!(positions(&fetched(&port).await), [(0, 0)], "it has taken no records");
    broker.fail(ApiKey::Heartbeat, Fault::Code(ErrorCode::REBALANCE_IN_PROGRESS));
    assert_eq!(port.poll_revoked().await.len(), 1);
    assert_eq!(assigned(&port).await, [0]);
    assert_eq!(positions(&fetched(&port).await), [(0, 0)], "records without a commit come again");
    port.close().await;
}

#[tokio::test(start_paused = true)]
async fn revoked_partitions_are_released_by_the_next_poll() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    broker.append("in", 0, &batch(3));
    let port = open(&broker);
    assigned(&port).await;
    fetched(&port).await;
    broker.fail(ApiKey::Heartbeat, Fault::Code(ErrorCode::REBALANCE_IN_PROGRESS));
    assert_eq!(next_poll(&port).await.revoked.len(), 1);
    tokio::time::sleep(2 * HEARTBEAT_INTERVAL).await;
    assert_eq!(broker.requests(ApiKey::JoinGroup).len(), 2, "the member waits for its stage");
    port.commit(Commit { outputs: vec![output(0, 3)], offsets: vec![offset(0, 3)], position: None })
        .await
        .unwrap();
    assert_eq!(assigned(&port).await, [0]);
    assert_eq!(broker.requests(ApiKey::JoinGroup), [r#""""#, r#""member-1""#, r#""member-1""#]);
    broker.append("in", 0, &batch(1));
    assert_eq!(positions(&fetched(&port).await), [(0, 3)]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_stage_is_fenced_after_the_rebalance_timeout() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    broker.append("in", 0, &batch(3));
    let port = open(&broker);
    assigned(&port).await;
    fetched(&port).await;
    broker.fail(ApiKey::Heartbeat, Fault::Code(ErrorCode::REBALANCE_IN_PROGRESS));
    tokio::time::sleep(LONG).await;
    assert_eq!(broker.requests(ApiKey::JoinGroup).len(), 3, "the member has joined again");
    let late = Commit { outputs: vec![output(0, 3)], offsets: vec![offset(0, 3)], position: None };
    let refused = port.commit(late).await;
    assert!(matches!(refused, Err(PortError::Fenced(_))), "{refused:?}");
    assert_eq!(produced(&broker, 0), 0, "whoever owns the partition now writes it");
    assert_eq!(next_poll(&port).await.revoked.len(), 1);
    assert_eq!(assigned(&port).await, [0]);
    assert_eq!(positions(&fetched(&port).await), [(0, 0)], "nothing was committed");
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_member_joins_as_a_new_one() {
    // Symptom: after a failover of the group's coordinator, the second code stopped a stage for good.
    for code in [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::FENCED_INSTANCE_ID] {
        let broker = FakeBroker::with_topics(&[("in", 1)]);
        let port = open(&broker);
        assigned(&port).await;
        broker.fail(ApiKey::Heartbeat, Fault::Code(code));
        assert_eq!(next_poll(&port).await.revoked.len(), 1);
        assert_eq!(assigned(&port).await, [0]);
        let ids = broker.requests(ApiKey::JoinGroup);
        assert_eq!(ids, [r#""""#, r#""member-1""#, r#""""#, r#""member-2""#]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_fenced_commit_fails_and_the_member_joins_again() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    let port = open(&broker);
    assigned(&port).await;
    broker.fail(ApiKey::OffsetCommit, Fault::Code(ErrorCode::ILLEGAL_GENERATION));
    broker.fail(ApiKey::Heartbeat, Fault::Code(ErrorCode::ILLEGAL_GENERATION));
    let refused = port.commit(Commit { offsets: vec![offset(0, 1)], ..Commit::default() }).await;
    assert!(matches!(refused, Err(PortError::Fenced(_))), "{refused:?}");
    let at = tokio::time::Instant::now();
    assert_eq!(next_poll(&port).await.revoked.len(), 1);
    assert!(at.elapsed().is_zero(), "a heartbeat checks the membership at once");
    assert_eq!(assigned(&port).await, [0]);
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_is_not_owned_is_not_committed() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    let port = open(&broker);
    let foreign = || Commit { outputs: vec![output(0, 1)], offsets: vec![offset(7, 1)], position: None };
    assert!(matches!(port.commit(foreign()).await, Err(PortError::Fenced(_))), "not a member yet");
    assigned(&port).await;
    assert!(matches!(port.commit(foreign()).await, Err(PortError::Fenced(_))));
    assert_eq!(produced(&broker, 0), 0);
}

#[tokio::test(start_paused = true)]
async fn offsets_are_committed_again_while_the_coordinator_moves() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    let port = open(&broker);
    assigned(&port).await;
    broker.fail(ApiKey::OffsetCommit, Fault::Code(ErrorCode::NOT_COORDINATOR));
    broker.fail(ApiKey::OffsetCommit, Fault::AnswerLost);
    port.commit(Commit { offsets: vec![offset(0, 1)], ..Commit::default() }).await.unwrap();
    assert_eq!(broker.requests(ApiKey::OffsetCommit), ["in-0 1 by 1"; 3]);
    broker.fail(ApiKey::OffsetCommit, Fault::Code(ErrorCode::OFFSET_METADATA_TOO_LARGE));
    let refused = port.commit(Commit { offsets: vec![offset(0, 2)], ..Commit::default() }).await;
    assert!(matches!(refused, Err(PortError::Fatal(_))), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lost_answer_does_not_duplicate_batches() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 2)]);
    let port = open(&broker);
    port.commit(write(vec![output(0, 1), output(1, 1)])).await.unwrap();
    broker.fail(ApiKey::Produce, Fault::AnswerLost);
    port.commit(write(vec![output(0, 2), output(1, 1), output(0, 3)])).await.unwrap();
    assert_eq!((produced(&broker, 0), produced(&broker, 1)), (6, 2));
    port.commit(write(vec![output(0, 1)])).await.unwrap();
    let sent = &broker.requests(ApiKey::Produce)[2..];
    let first_round = ["out-0 1/1", "out-1 1/1", "out-0 1/3"];
    assert_eq!(sent[..3], first_round, "two requests: a partition's batches are in one each");
    assert_eq!(sent[3..], ["out-0 1/1", "out-1 1/1", "out-0 1/6"], "sent again, then the sequence goes on");
}

#[tokio::test(start_paused = true)]
async fn the_first_batch_of_a_producer_is_sent_alone() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 2)]);
    let port = open(&broker);
    broker.fail(ApiKey::Produce, Fault::Code(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    port.commit(write(vec![output(0, 1), output(0, 2), output(1, 1), output(0, 4)])).await.unwrap();
    let sent = broker.requests(ApiKey::Produce);
    // A leader without any batch of the producer would accept the second one as its first.
    assert_eq!(sent, ["out-0 1/0", "out-1 1/0", "out-0 1/0", "out-0 1/1", "out-0 1/3"]);
}

#[tokio::test(start_paused = true)]
async fn batches_after_a_missing_one_keep_their_order() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    let port = open(&broker);
    port.commit(write(vec![output(0, 8)])).await.unwrap();
    broker.fail(ApiKey::Produce, Fault::Code(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    port.commit(write(vec![output(0, 1), output(0, 2), output(0, 4)])).await.unwrap();
    let sizes = broker.batches("out", 0);
    let sizes = sizes.iter().map(|bytes| RecordBatch::new(bytes).unwrap().records_count());
    assert_eq!(sizes.collect::<Vec<_>>(), [8, 1, 2, 4]);
    assert!(broker.requests(ApiKey::Produce).iter().all(|sent| sent.starts_with("out-0 1/")), "one producer");
}

#[tokio::test(start_paused = true)]
async fn a_broken_sequence_needs_a_new_producer() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    let port = open(&broker);
    port.commit(write(vec![output(0, 2)])).await.unwrap();
    broker.fail(ApiKey::Produce, Fault::Code(ErrorCode::UNKNOWN_PRODUCER_ID));
    port.commit(write(vec![output(0, 3)])).await.unwrap();
    assert_eq!(broker.requests(ApiKey::Produce), ["out-0 1/0", "out-0 1/2", "out-0 2/0"]);
    assert_eq!(produced(&broker, 0), 5);
}

/// Symptom: a batch was written twice. Cause: its answer was lost while the leader of another partition had forgotten
/// the producer. Both batches were sent again by a new producer, so the first leader did not recognise its batch. Fix:
/// only the batch of the other partition gets a new producer.
#[tokio::test(start_paused = true)]
async fn a_batch_is_not_duplicated_when_another_one_needs_a_new_producer() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 2)]);
    broker.lead("out", 1, 1);
    let port = open(&broker);
    port.commit(write(vec![output(0, 1), output(1, 1)])).await.unwrap();
    broker.fail(ApiKey::Produce, Fault::AnswerLost);
    broker.fail(ApiKey::Produce, Fault::Code(ErrorCode::UNKNOWN_PRODUCER_ID));
    port.commit(write(vec![output(0, 2), output(1, 2)])).await.unwrap();
    assert_eq!((produced(&broker, 0), produced(&broker, 1)), (3, 3));
    let sent = broker.requests(ApiKey::Produce);
    assert_eq!(sent[2..], ["out-0 1/1", "out-1 1/1", "out-0 1/1", "out-1 2/0"]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_is_dropped_leaves_the_producer_usable() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    let port = open(&broker);
    broker.fail(ApiKey::Produce, Fault::Slow(Duration::from_secs(5)));
    let dropped = tokio::time::timeout(Duration::from_secs(1), port.commit(write(vec![output(0, 2)]))).await;
    assert!(dropped.is_err(), "the answer took longer");
    port.commit(write(vec![output(0, 1)])).await.unwrap();
    assert_eq!(broker.requests(ApiKey::Produce).last().unwrap(), "out-0 2/0", "its sequence is not known");
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_a_leader_refuses_for_good_fails_at_once() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    let port = open(&broker);
    broker.fail(ApiKey::Produce, Fault::Code(ErrorCode::MESSAGE_TOO_LARGE));
    let refused = port.commit(write(vec![output(0, 1)])).await;
    let Err(PortError::Fatal(reason)) = refused else { panic!("{refused:?}") };
    assert!(reason.contains("out-0") && reason.contains("MESSAGE_TOO_LARGE"), "{reason}");
    let garbage = OutputBatch { topic: "out".into(), partition: 0, records: 1, bytes: "no batch".into() };
    assert!(matches!(port.commit(write(vec![garbage])).await, Err(PortError::Fatal(_))));
}

#[tokio::test(start_paused = true)]
async fn a_position_out_of_range_is_reset_to_the_beginning() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    broker.append("in", 0, &batch(3));
    let port = open(&broker);
    assigned(&port).await;
    fetched(&port).await;
    broker.truncate("in", 0, 100);
    broker.append("in", 0, &batch(1));
    assert_eq!(positions(&fetched(&port).await), [(0, 100)]);
}

/// Symptom: a sink wrote a whole partition again after its broker was frozen. Cause: that broker still took itself for
/// the leader, and refused the offset after its old end. Fix: such a position is tried again for a while.
#[tokio::test(start_paused = true)]
async fn a_position_after_the_end_of_a_former_leader_is_kept() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    broker.append("in", 0, &batch(3));
    let port = open(&broker);
    assigned(&port).await;
    fetched(&port).await;
    broker.fail(ApiKey::Fetch, Fault::Code(ErrorCode::OFFSET_OUT_OF_RANGE));
    for offset in [3, 4] {
        broker.append("in", 0, &batch(1));
        assert_eq!(positions(&fetched(&port).await), [(0, offset)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_without_a_leader_does_not_delay_others() {
    let broker = FakeBroker::with_topics(&[("in", 2)]);
    broker.append("in", 0, &batch(1));
    broker.append("in", 1, &batch(1));
    broker.fail(ApiKey::Fetch, Fault::Code(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    let port = open(&broker);
    assigned(&port).await;
    assert_eq!(positions(&fetched(&port).await), [(1, 0)]);
    assert_eq!(positions(&fetched(&port).await), [(0, 0)], "it is asked again");
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_grows_causes_a_rebalance() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    let port = open(&broker);
    assert_eq!(assigned(&port).await, [0]);
    broker.grow("in", 3);
    let at = tokio::time::Instant::now();
    assert_eq!(next_poll(&port).await.revoked.len(), 1);
    assert!(at.elapsed() <= METADATA_MAX_AGE + Duration::from_secs(1));
    assert_eq!(assigned(&port).await, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn joining_is_retried_while_the_coordinator_loads() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    broker.fail(ApiKey::ApiVersions, Fault::AnswerLost);
    broker.fail(ApiKey::FindCoordinator, Fault::Code(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    broker.fail(ApiKey::JoinGroup, Fault::Code(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    broker.fail(ApiKey::SyncGroup, Fault::Code(ErrorCode::REBALANCE_IN_PROGRESS));
    broker.fail(ApiKey::OffsetFetch, Fault::Code(ErrorCode::UNSTABLE_OFFSET_COMMIT));
    broker.append("in", 0, &batch(1));
    let port = open(&broker);
    assert_eq!(assigned(&port).await, [0]);
    assert_eq!(positions(&fetched(&port).await), [(0, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_permanent_error_ends_the_port() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    broker.fail(ApiKey::JoinGroup, Fault::Code(ErrorCode::GROUP_AUTHORIZATION_FAILED));
    let port = open(&broker);
    let failed = port.poll(LONG).await;
    let Err(PortError::Fatal(reason)) = failed else { panic!("{failed:?}") };
    assert!(reason.contains("GROUP_AUTHORIZATION_FAILED"), "{reason}");
    port.close().await;
}

#[tokio::test(start_paused = true)]
async fn topics_are_described() {
    let broker = FakeBroker::with_topics(&[("in", 3)]);
    let port = open(&broker);
    let names = ["no-such-topic".into(), "in".into()];
    let kafkas = TopicInfo { partitions: 3, rules: TopicRules::default() };
    assert_eq!(port.describe_topics(&names).await, Ok(vec![None, Some(kafkas.clone())]));
    broker.configure("max.message.bytes", "2000");
    broker.configure("cleanup.policy", "compact,delete");
    broker.configure("message.timestamp.before.max.ms", "7");
    broker.configure("message.timestamp.after.max.ms", "8");
    let rules = TopicRules { batch_bytes_max: 2000, needs_keys: true, timestamp_ms_max: Some((7, 8)) };
    let own = TopicInfo { rules, ..kafkas.clone() };
    assert_eq!(port.describe_topics(&names).await, Ok(vec![None, Some(own)]));
    broker.configure("message.timestamp.type", "LogAppendTime");
    let stamped = port.describe_topics(&names[1..]).await.unwrap()[0].clone().unwrap();
    assert_eq!(stamped.rules.timestamp_ms_max, None);
    broker.fail(ApiKey::DescribeConfigs, Fault::Code(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    assert_eq!(port.describe_topics(&names[1..]).await, Ok(vec![Some(kafkas)]), "the defaults are assumed");
}

/// Symptom: after a topic was deleted and created again, a stage skipped its first records. Cause: positions and
/// commits named the topic by its name. Fix: they use its id, and the member joins again if the topic gets another
/// id.
#[tokio::test(start_paused = true)]
async fn a_topic_that_is_created_again_is_read_from_its_beginning() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    broker.append("in", 0, &batch(3));
    let port = open(&broker);
    assigned(&port).await;
    fetched(&port).await;
    broker.delete("in");
    broker.grow("in", 1);
    broker.append("in", 0, &batch(5));
    let commit = Commit { outputs: vec![output(0, 3)], offsets: vec![offset(0, 3)], position: None };
    port.commit(commit).await.unwrap();
    assert_eq!(broker.committed("in", 0), None, "the offset belongs to the deleted topic");
    let at = tokio::time::Instant::now();
    assert_eq!(next_poll(&port).await.revoked.len(), 1);
    assert_eq!(assigned(&port).await, [0]);
    assert_eq!(positions(&fetched(&port).await), [(0, 0)]);
    assert!(at.elapsed() < Duration::from_secs(1), "{:?}", at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_missing_topic_is_read_once_it_exists_again() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    broker.append("in", 0, &batch(3));
    let port = open(&broker);
    assigned(&port).await;
    fetched(&port).await;
    port.commit(Commit { offsets: vec![offset(0, 3)], ..Commit::default() }).await.unwrap();
    broker.delete("in");
    assert_eq!(next_poll(&port).await.revoked.len(), 1);
    for _ in 0..3 {
        assert!(port.poll(LONG).await.unwrap().assigned.is_empty());
    }
    broker.grow("in", 1);
    broker.append("in", 0, &batch(5));
    let assigned = loop {
        let polled = port.poll(LONG).await.unwrap();
        if !polled.assigned.is_empty() {
            break polled.assigned;
        }
    };
    assert_eq!(assigned.len(), 1);
    assert_eq!(positions(&fetched(&port).await), [(0, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_retried_until_the_coordinator_knows_the_topic() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    let port = open(&broker);
    assigned(&port).await;
    for _ in 0..2 {
        broker.fail(ApiKey::OffsetCommit, Fault::Code(ErrorCode::UNKNOWN_TOPIC_ID));
    }
    port.commit(Commit { offsets: vec![offset(0, 1)], ..Commit::default() }).await.unwrap();
    assert_eq!(broker.requests(ApiKey::OffsetCommit).len(), 3);
    assert_eq!(broker.committed("in", 0), Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_new_member_learns_of_a_rebalance_before_the_usual_heartbeat() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    let port = open(&broker);
    assigned(&port).await;
    broker.fail(ApiKey::Heartbeat, Fault::Code(ErrorCode::REBALANCE_IN_PROGRESS));
    assert!(tokio::time::timeout(HEARTBEAT_INTERVAL / 10, port.poll_revoked()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_large_batch_does_not_wait_for_the_backlog_of_a_topic_with_an_idle_partition() {
    let broker = FakeBroker::with_topics(&[("a", 2), ("b", 1)]);
    (0..20).for_each(|_| broker.append("a", 1, &batch(1)));
    broker.append("b", 0, &batch(1));
    let mut config = PortConfig::new("test", "group", vec!["a".into(), "b".into()]);
    config.fetch_bytes_max = Some(4);
    let port = ClientPort::open(Arc::new(broker), config, &TaskTracker::new());
    assigned(&port).await;
    let mut topics = String::new();
    while topics.len() < 3 {
        topics.extend(fetched(&port).await.iter().map(|found| &*found.topic));
    }
    assert!(topics.starts_with("aba"), "{topics}");
}
