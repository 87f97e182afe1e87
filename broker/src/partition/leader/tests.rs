//! The leader's acknowledgements, high watermark and ISR proposals after each event.

use super::*;
use crate::metadata::Replicas;

const LAG_MAX: Duration = Duration::from_secs(10);

fn image(epoch: i32, replicas: &[i32], isr: &[i32]) -> PartitionImage {
    let ids = |ids: &[i32]| Replicas::from(ids.iter().copied().map(BrokerId).collect::<Vec<_>>());
    PartitionImage {
        leader: Some(BrokerId(1)),
        leader_epoch: LeaderEpoch(0),
        partition_epoch: epoch,
        replicas: ids(replicas),
        isr: ids(isr),
    }
}

fn leader(image: &PartitionImage, min_insync: usize, end: i64) -> Leader {
    Leader::new(BrokerId(1), image, min_insync, Offset(end), Offset(end), Offset(0), at(0))
}

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn state(wait: &mut ProduceDone) -> &'static str {
    match wait.try_recv() {
        Ok(Ok(())) => "acknowledged",
        Ok(Err(Unacknowledged::Storage(_))) => "failed",
        Ok(Err(_)) => "refused",
        Err(oneshot::error::TryRecvError::Empty) => "waiting",
        Err(oneshot::error::TryRecvError::Closed) => "lost",
    }
}

/// Broker 2 reports that it knows this partition epoch.
fn report_partition_epoch(leader: &mut Leader, partition_epoch: Option<i32>) {
    leader.reported(BrokerId(2), &OnDisk { log_start: Offset(0), log_end: Offset(0), partition_epoch });
}

fn notifier() -> SlotNotifier {
    SlotNotifier { ready: Arc::default(), slot: 0 }
}

#[test]
fn a_single_replica_acknowledges_a_produce_when_its_last_record_is_flushed() {
    let mut leader = leader(&image(0, &[1], &[1]), 1, 10);
    assert_eq!(leader.high_watermark(), Offset(10), "there is no other replica");
    assert_eq!(leader.assign(3), Offset(10));
    assert_eq!(leader.assign(2), Offset(13));
    let mut second = leader.when_acknowledged(Offset(15), Acks::All);
    let mut first = leader.when_acknowledged(Offset(13), Acks::Leader);
    let mut duplicate = leader.when_acknowledged(Offset(9), Acks::All);
    assert_eq!((state(&mut first), state(&mut second)), ("waiting", "waiting"));
    assert_eq!(state(&mut duplicate), "acknowledged");
    assert!(leader.flushed(Offset(13), at(0)));
    assert_eq!((state(&mut first), state(&mut second)), ("acknowledged", "waiting"));
    assert!(leader.flushed(Offset(15), at(0)));
    assert!(!leader.flushed(Offset(15), at(0)));
    assert_eq!(state(&mut second), "acknowledged");
}

#[test]
fn a_leader_with_a_failed_log_acknowledges_nothing() {
    let mut leader = leader(&image(0, &[1], &[1]), 1, 0);
    leader.assign(1);
    let mut before = leader.when_acknowledged(Offset(1), Acks::All);
    let error = Arc::new(StorageError::Closed { path: "log-0".into() });
    leader.fail(&error);
    let mut after = leader.when_acknowledged(Offset(1), Acks::Leader);
    assert_eq!((state(&mut before), state(&mut after)), ("failed", "failed"));
    assert_eq!(leader.high_watermark(), Offset(0));
}

#[test]
fn a_leader_that_can_not_write_removes_no_follower_from_the_isr() {
    let mut leader = leader(&image(0, &[1, 2], &[1, 2]), 1, 10);
    leader.fail(&Arc::new(StorageError::Closed { path: "log-0".into() }));
    assert_eq!(leader.propose_isr(at(100), LAG_MAX), None);
}

#[test]
fn the_high_watermark_is_the_lowest_flushed_offset_of_the_isr() {
    let mut leader = leader(&image(0, &[1, 2, 3], &[1, 2, 3]), 2, 10);
    assert!(!leader.knows_end(), "the others may have less than this one");
    leader.replicated(BrokerId(2), Offset(10), at(0));
    assert!(leader.replicated(BrokerId(3), Offset(10), at(0)));
    assert!(leader.knows_end());
    leader.assign(5);
    let (mut all, mut one) =
        (leader.when_acknowledged(Offset(15), Acks::All), leader.when_acknowledged(Offset(15), Acks::Leader));
    assert!(!leader.flushed(Offset(15), at(1)));
    assert_eq!((state(&mut all), state(&mut one)), ("waiting", "acknowledged"));
    assert!(!leader.replicated(BrokerId(2), Offset(15), at(1)));
    assert!(leader.replicated(BrokerId(3), Offset(12), at(1)));
    assert_eq!(leader.high_watermark(), Offset(12));
    // A follower's position never decreases. A position beyond the leader's log end is ignored: it belongs to another
    // log.
    leader.replicated(BrokerId(3), Offset(11), at(1));
    assert!(!leader.replicated(BrokerId(3), Offset(99), at(1)));
    assert_eq!((leader.high_watermark(), state(&mut all)), (Offset(12), "waiting"));
    assert!(leader.update(&image(1, &[1, 2, 3], &[1, 2]), 2), "the controller has removed broker 3");
    assert_eq!(state(&mut all), "acknowledged");
}

#[test]
fn a_follower_may_sync_records_before_the_leader_does() {
    let mut leader = leader(&image(0, &[1, 2], &[1, 2]), 2, 0);
    leader.assign(3);
    let mut all = leader.when_acknowledged(Offset(3), Acks::All);
    assert!(!leader.replicated(BrokerId(2), Offset(3), at(0)));
    assert_eq!(state(&mut all), "waiting");
    assert!(leader.flushed(Offset(3), at(0)), "the follower does not repeat its report");
    assert_eq!(state(&mut all), "acknowledged");
}

#[test]
fn nothing_is_committed_with_too_few_replicas_in_sync() {
    let mut leader = leader(&image(0, &[1, 2, 3], &[1, 2]), 2, 0);
    leader.assign(1);
    let mut all = leader.when_acknowledged(Offset(1), Acks::All);
    assert!(!leader.flushed(Offset(1), at(0)));
    assert_eq!(state(&mut all), "waiting");
    leader.update(&image(1, &[1, 2, 3], &[1]), 2);
    // The shortage may last: a coordinator that waited for it would block all its groups.
    assert_eq!(state(&mut all), "refused");
    let mut again = leader.when_acknowledged(Offset(1), Acks::All);
    assert_eq!((state(&mut again), leader.high_watermark()), ("refused", Offset(0)));
    leader.follow(BrokerId(2), notifier());
    leader.replicated(BrokerId(2), Offset(1), at(0));
    report_partition_epoch(&mut leader, Some(1));
    let proposal = leader.propose_isr(at(0), LAG_MAX).unwrap();
    assert_eq!(proposal.isr, [BrokerId(1), BrokerId(2)]);
    assert!(leader.update(&image(2, &[1, 2, 3], &[1, 2]), 2));
    assert_eq!(state(&mut leader.when_acknowledged(Offset(1), Acks::All)), "acknowledged");
    // `min.insync.replicas` is capped at the number of replicas.
    assert!(self::leader(&image(0, &[1], &[1]), 2, 0).has_enough_replicas());
}

/// Regression: when the only replica in sync restarted, consumers received nothing and groups were not loaded until a
/// second replica was in sync.
#[test]
fn records_of_earlier_epochs_are_readable_with_too_few_replicas_in_sync() {
    let mut alone = leader(&image(0, &[1, 2, 3], &[1]), 2, 10);
    assert!(alone.knows_end());
    alone.assign(1);
    assert!(!alone.flushed(Offset(11), at(0)));
    assert_eq!(alone.high_watermark(), Offset(10));
    // Broker 2 is in sync and may be elected next, so it must have the records first.
    let mut two = leader(&image(0, &[1, 2, 3], &[1, 2]), 3, 10);
    assert!(!two.knows_end());
    two.replicated(BrokerId(2), Offset(7), at(0));
    assert_eq!(two.high_watermark(), Offset(7));
}

#[test]
fn a_follower_leaves_the_isr_when_it_lags_and_enters_it_when_it_has_caught_up() {
    let mut leader = leader(&image(0, &[1, 2], &[1, 2]), 1, 0);
    leader.follow(BrokerId(2), notifier());
    leader.replicated(BrokerId(2), Offset(0), at(0));
    assert_eq!(leader.propose_isr(at(100), LAG_MAX), None, "without new records, silence is no lag");
    leader.assign(10);
    leader.flushed(Offset(5), at(100));
    leader.replicated(BrokerId(2), Offset(4), at(105));
    // Broker 2 is behind, but keeps the leader's pace.
    leader.flushed(Offset(10), at(108));
    leader.replicated(BrokerId(2), Offset(5), at(109));
    assert_eq!(leader.propose_isr(at(112), LAG_MAX), None);
    let shrunk = leader.propose_isr(at(116), LAG_MAX).unwrap();
    assert_eq!(shrunk.isr, [BrokerId(1)]);
    assert_eq!(leader.high_watermark(), Offset(5), "broker 2 counts until the controller has removed it");
    leader.update(&image(1, &[1, 2], &[1]), 1);
    assert_eq!(leader.high_watermark(), Offset(10));
    assert_eq!(leader.propose_isr(at(120), LAG_MAX), None);
    leader.replicated(BrokerId(2), Offset(10), at(121));
    assert_eq!(
        leader.propose_isr(at(121), LAG_MAX),
        None,
        "broker 2 may have stopped being a replica in between, and not know it yet"
    );
    report_partition_epoch(&mut leader, Some(1));
    assert_eq!(leader.propose_isr(at(121), LAG_MAX).unwrap().isr, [BrokerId(1), BrokerId(2)]);
    // The open proposal may take effect at any time, so broker 2 counts as in sync.
    leader.assign(1);
    assert!(!leader.flushed(Offset(11), at(121)));
}

/// Regression: after a quiet time, a follower reported the first of two commits. Its lag counted from its report before, so
/// it left the ISR for a moment.
#[test]
fn a_quiet_time_is_no_lag_when_records_come_again() {
    let mut leader = leader(&image(0, &[1, 2], &[1, 2]), 1, 0);
    leader.replicated(BrokerId(2), Offset(0), at(0));
    leader.assign(2);
    leader.flushed(Offset(2), at(100));
    leader.replicated(BrokerId(2), Offset(1), at(100));
    assert_eq!(leader.propose_isr(at(110), LAG_MAX), None);
    assert_eq!(leader.propose_isr(at(111), LAG_MAX).unwrap().isr, [BrokerId(1)]);
}

/// Regression: nothing was written, so no follower seemed to lag. The new leader waited forever for one that never
/// connected, and groups were not loaded.
#[test]
fn a_follower_that_never_connects_to_a_new_leader_leaves_the_isr() {
    let mut leader = leader(&image(0, &[1, 2, 3], &[1, 2, 3]), 1, 10);
    leader.follow(BrokerId(2), notifier());
    leader.replicated(BrokerId(2), Offset(10), at(1));
    assert_eq!(leader.propose_isr(at(10), LAG_MAX), None);
    assert!(!leader.knows_end());
    assert_eq!(leader.propose_isr(at(11), LAG_MAX).unwrap().isr, [BrokerId(1), BrokerId(2)]);
    assert!(leader.update(&image(1, &[1, 2, 3], &[1, 2]), 1));
    assert!(leader.knows_end());
}

/// Regression: a partition was moved away from a broker and back, and the leader learned of both moves at once. It
/// applied the position in the broker's first log to its second, empty log and proposed it for the ISR. When the
/// broker was elected, all records were lost.
#[test]
fn a_position_from_before_a_follower_emptied_its_log_does_not_count() {
    let mut leader = leader(&image(0, &[1, 2], &[1, 2]), 1, 10);
    leader.follow(BrokerId(2), notifier());
    leader.replicated(BrokerId(2), Offset(10), at(0));
    report_partition_epoch(&mut leader, Some(0));
    leader.update(&image(2, &[1, 2], &[1]), 1);
    assert_eq!(leader.propose_isr(at(1), LAG_MAX), None);
    leader.follow(BrokerId(2), notifier());
    leader.replicated(BrokerId(2), Offset(0), at(1));
    report_partition_epoch(&mut leader, Some(2));
    assert_eq!(leader.propose_isr(at(1), LAG_MAX), None);
    leader.replicated(BrokerId(2), Offset(10), at(2));
    assert!(leader.propose_isr(at(2), LAG_MAX).is_some());
}

#[test]
fn a_new_leader_returns_the_end_of_epochs_without_records_in_its_log() {
    let mut epochs = LeaderEpochs::default();
    let mut leader = leader(&image(0, &[1], &[1]), 1, 10);
    leader.epoch = LeaderEpoch(5);
    let end = |leader: &Leader, epochs: &LeaderEpochs, epoch| {
        leader.epoch_end(epochs, LeaderEpoch(epoch)).map(|(epoch, end)| (epoch.0, end.0))
    };
    assert_eq!(end(&leader, &epochs, 3), Some((3, 10)));
    epochs.assign(LeaderEpoch(2), Offset(0));
    assert_eq!(end(&leader, &epochs, 2), Some((2, 10)));
    assert_eq!(end(&leader, &epochs, 4), Some((2, 10)), "the records of epoch 4 are not in this log");
    assert_eq!(end(&leader, &epochs, 5), Some((5, 10)));
    assert_eq!(end(&leader, &epochs, 6), None);
    leader.assign(2);
    leader.flushed(Offset(12), at(0));
    assert_eq!(end(&leader, &epochs, 4), Some((2, 10)));
    epochs.assign(LeaderEpoch(5), Offset(10));
    assert_eq!((end(&leader, &epochs, 4), end(&leader, &epochs, 5)), (Some((2, 10)), Some((5, 12))));
}

/// Regressions, both of which stopped reassignments: the leader accepted and then forgot a follower whose new replica
/// it did not know yet; and a follower that was removed and added again between two metadata updates kept a
/// connection that the leader did not serve.
#[test]
fn only_replicas_that_the_leader_knows_are_followers() {
    let mut leader = leader(&image(4, &[1], &[1]), 1, 0);
    let of = notifier();
    assert!(!leader.has_follower(BrokerId(2)));
    leader.update(&image(5, &[1, 2], &[1]), 1);
    assert!(!leader.is_notified_through(BrokerId(2), &of.ready, of.slot));
    leader.follow(BrokerId(2), of.clone());
    assert!(leader.is_notified_through(BrokerId(2), &of.ready, of.slot));
    while of.ready.pop().is_some() {}
    leader.update(&image(6, &[1], &[1]), 1);
    assert_eq!(of.ready.pop(), Some(of.slot), "the connection is notified of the end");
    leader.update(&image(7, &[1, 2], &[1]), 1);
    assert!(!leader.is_notified_through(BrokerId(2), &of.ready, of.slot));
}

/// Regression: a follower's synced position still counted while the follower subscribed again. The follower was told
/// to truncate records that the leader was still writing; these records were then acknowledged with one copy.
#[test]
fn the_position_of_a_follower_that_subscribes_again_counts_only_when_accepted() {
    let mut leader = leader(&image(0, &[1, 2], &[1, 2]), 1, 0);
    leader.follow(BrokerId(2), notifier());
    leader.assign(1);
    leader.announce(Offset(1));
    assert!(!leader.replicated(BrokerId(2), Offset(1), at(0)), "the leader's disk is slower");
    leader.reset_follower(BrokerId(2));
    assert!(!leader.flushed(Offset(1), at(0)));
    leader.follow(BrokerId(2), notifier());
    assert!(leader.replicated(BrokerId(2), Offset(1), at(0)));
}

#[test]
fn followers_are_notified_of_a_batch_once_before_it_is_synced() {
    let mut leader = leader(&image(0, &[1, 2], &[1, 2]), 1, 0);
    let ready = Arc::new(ReadySlots::default());
    leader.follow(BrokerId(2), SlotNotifier { ready: Arc::clone(&ready), slot: 7 });
    assert_eq!(ready.pop(), Some(7));
    leader.assign(2);
    leader.announce(Offset(1));
    assert_eq!(ready.pop(), Some(7));
    leader.flushed(Offset(1), at(0));
    assert_eq!(ready.pop(), None);
    // A record that was not announced before its sync is announced after it.
    leader.flushed(Offset(2), at(0));
    assert_eq!(ready.pop(), Some(7));
}

#[test]
fn consumers_may_read_from_followers_in_the_isr_that_have_their_offset() {
    let mut leader = leader(&image(0, &[1, 2, 3], &[1, 2]), 1, 10);
    let found = |leader: &Leader, offset| leader.in_sync_followers(Offset(offset), at(5));
    for id in [2, 3] {
        leader.follow(BrokerId(id), notifier());
        leader.replicated(BrokerId(id), Offset(8), at(1));
    }
    assert!(found(&leader, 8).is_empty(), "their log start offsets are unknown");
    for id in [2, 3] {
        let on_disk = OnDisk { log_start: Offset(3), log_end: Offset(8), partition_epoch: None };
        leader.reported(BrokerId(id), &on_disk);
    }
    let second = InSyncFollower { id: BrokerId(2), log_end: Offset(8), lag: at(5) };
    assert_eq!([3, 8].map(|offset| found(&leader, offset)), [vec![second], vec![second]]);
    assert!([2, 9].iter().all(|offset| found(&leader, *offset).is_empty()));
    leader.reset_follower(BrokerId(2));
    assert!(found(&leader, 8).is_empty(), "its connection has ended");
}

#[test]
fn a_replica_that_a_move_adds_is_required_only_once_it_has_been_in_sync() {
    let mut leader = leader(&image(0, &[1], &[1]), 2, 0);
    leader.assign(1);
    let mut waiting = leader.when_acknowledged(Offset(1), Acks::All);
    leader.update(&image(1, &[1, 2, 3], &[1]), 2);
    assert!(leader.has_enough_replicas());
    leader.flushed(Offset(1), at(0));
    assert_eq!(state(&mut waiting), "acknowledged");
    leader.update(&image(2, &[1, 2, 3], &[1, 2]), 2);
    assert!(leader.has_enough_replicas());
    leader.update(&image(3, &[1, 2, 3], &[1]), 2);
    assert!(!leader.has_enough_replicas());
}
