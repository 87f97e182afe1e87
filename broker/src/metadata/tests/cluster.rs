//! Tests with several brokers on loopback: they join, replicate, and continue without one of them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millstream_base::testing::tasks::{in_time, until};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::super::cluster::Commands;
use super::super::snapshot;
use super::super::*;
use super::{Answers, put};
use crate::clock::SystemClock;
use crate::ids::{BrokerId, TopicName};
use crate::peer::{Connect, Connection, Hello, Member, TcpAcceptor, TcpConnector, listen};

struct Broker {
    metadata: Metadata,
    address: String,
    frozen: CancellationToken,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Broker {
    async fn try_start(id: i32, dir: &Path, join: &[&Self]) -> Result<Self, String> {
        let join = join.iter().map(|broker| broker.address.clone()).collect();
        Self::start_on(bind().await, id, dir, join).await
    }

    async fn start_on(listener: TcpListener, id: i32, dir: &Path, join: Vec<String>) -> Result<Self, String> {
        let address = listener.local_addr().unwrap().to_string();
        let config = MetadataConfig {
            dir: dir.to_owned(),
            node_id: BrokerId(id),
            address: address.clone(),
            cluster_id: None,
            join,
            join_beside: Vec::new(),
            limits: ControllerLimits::default(),
        };
        let opened = Metadata::open(config, SystemClock::shared(), Arc::new(TcpConnector)).await;
        let metadata = opened.map_err(|error| error.to_string())?;
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let frozen = CancellationToken::new();
        let answers = Answers { metadata: metadata.clone(), frozen: frozen.clone() };
        tasks.spawn(listen(listener, Arc::new(TcpAcceptor), Arc::new(answers), stop.clone()));
        let broker = Self { metadata, address, frozen, stop, tasks };
        let endpoint = Endpoint { host: "127.0.0.1".to_owned(), port: 9092, rack: None };
        let joined = async {
            broker.metadata.become_member().await?;
            broker.metadata.register_broker(endpoint).await
        };
        match joined.await {
            Ok(_) => Ok(broker),
            Err(error) => {
                broker.stop().await;
                Err(error.to_string())
            }
        }
    }

    async fn start(id: i32, dir: &TempDir, join: &[&Self]) -> Self {
        Self::try_start(id, dir.path(), join).await.unwrap()
    }

    async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.metadata.shutdown().await;
    }

    /// Stops the broker's work, but leaves its connections open.
    async fn freeze(&self) {
        self.frozen.cancel();
        self.metadata.shutdown().await;
    }

    /// Returns the voters, or an empty set during a membership change. Until the change is complete, the old voters
    /// need a majority too, so the loss of one broker may stop the cluster.
    fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.metadata.raft().metrics().borrow().clone();
        match &metrics.membership_config.membership().get_joint_config()[..] {
            [voters] => voters.clone(),
            _ => BTreeSet::new(),
        }
    }

    fn bytes(&self) -> Vec<u8> {
        snapshot::encode(&self.metadata.image()).unwrap()
    }

    async fn put(&self, name: &str) {
        // During an election a command finds no controller. If a controller stops, the outcome of its commands is
        // unknown.
        let put = async {
            while let Err(error) = self.metadata.put_document("pipeline", name, b"text".to_vec(), None).await
            {
                assert!(
                    matches!(error, ProposeError::NotController { .. } | ProposeError::Unknown(_)),
                    "{error:?}"
                );
            }
        };
        in_time(put).await;
    }

    fn has(&self, name: &str) -> bool {
        self.metadata.image().document("pipeline", name).is_some()
    }
}

async fn bind() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_brokers_replicate_the_metadata_and_continue_without_one() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let first = Broker::start(1, &dirs[0], &[]).await;
    // The log is purged up to here, so only a snapshot contains these documents.
    for n in 0..50 {
        first.metadata.put_document("pipeline", &format!("p{n}"), vec![n; 100], None).await.unwrap();
    }
    let (raft, last) = (first.metadata.raft(), first.metadata.last_log_index());
    raft.trigger().snapshot().await.unwrap();
    until(|| raft.metrics().borrow().snapshot.is_some_and(|id| id.index >= last)).await;
    raft.trigger().purge_log(last).await.unwrap();
    first.metadata.wait_for_purge(last).await;
    let second = Broker::start(2, &dirs[1], &[&first]).await;
    assert_eq!(second.metadata.image().cluster_id(), first.metadata.image().cluster_id());
    assert_eq!(first.voters(), [1].into(), "with two voters, the loss of either would stop the cluster");
    // The third broker joins through one that is not the controller.
    let third = Broker::start(3, &dirs[2], &[&second]).await;
    until(|| [&first, &second, &third].iter().all(|broker| broker.voters() == [1, 2, 3].into())).await;
    until(|| second.bytes() == first.bytes() && third.bytes() == first.bytes()).await;
    assert!(second.metadata.raft().metrics().borrow().snapshot.is_some(), "the image came from a snapshot");
    // Every broker accepts commands, and its image includes a command when the response arrives.
    third.put("by-the-third").await;
    assert!(third.has("by-the-third"));
    until(|| first.has("by-the-third") && second.has("by-the-third")).await;
    let exists = second.metadata.put_document("pipeline", "by-the-third", Vec::new(), Some(0)).await;
    assert!(matches!(exists, Err(ProposeError::Rejected(Rejection::DocumentVersion { .. }))), "{exists:?}");

    first.stop().await;
    // This command waits for the election.
    second.put("without-the-first").await;
    until(|| third.has("without-the-first")).await;
    // The first broker restarts at another address, and receives the entries that it has missed.
    let first = Broker::start(1, &dirs[0], &[]).await;
    until(|| first.has("without-the-first")).await;
    let known = |broker: &Broker| broker.metadata.image().member(BrokerId(1)).unwrap().address.clone();
    until(|| known(&second) == first.address && known(&third) == first.address).await;
    first.metadata.create_topic(TopicName::new("a").unwrap(), 1, 1, Default::default()).await.unwrap();
    second.stop().await;
    first.put("without-the-second").await;
    until(|| third.has("without-the-second")).await;
    // One of three brokers is no majority. Commands fail, but don't wait for ever.
    third.stop().await;
    let alone = first.metadata.propose(put("alone", b"", None)).await;
    assert!(matches!(alone, Err(ProposeError::NotController { .. } | ProposeError::Unknown(_))), "{alone:?}");
    first.stop().await;
}

/// Brokers waited half a minute for the response of a controller that hung, although another one had been elected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_do_not_wait_for_a_controller_that_was_replaced() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let first = Broker::start(1, &dirs[0], &[]).await;
    let second = Broker::start(2, &dirs[1], &[&first]).await;
    let third = Broker::start(3, &dirs[2], &[&first]).await;
    until(|| second.voters() == [1, 2, 3].into() && third.voters() == [1, 2, 3].into()).await;
    first.freeze().await;
    assert_eq!(second.metadata.controller(), Some(BrokerId(1)));
    let (put, id) = (second.put("without-the-first"), third.metadata.next_producer_id());
    // This deadline is the assertion.
    let done = tokio::time::timeout(Duration::from_secs(15), async { tokio::join!(put, id) }).await;
    done.expect("both finish soon after an election").1.unwrap();
    for broker in [first, second, third] {
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_current_image_has_all_changes_and_needs_a_majority() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let first = Broker::start(1, &dirs[0], &[]).await;
    assert!(first.metadata.current_image().await.is_ok(), "a single broker is its own majority");
    let second = Broker::start(2, &dirs[1], &[&first]).await;
    let third = Broker::start(3, &dirs[2], &[&first]).await;
    until(|| [&first, &second, &third].iter().all(|broker| broker.voters() == [1, 2, 3].into())).await;
    let mut confirmed = 0;
    for name in (0..20).map(|n| format!("p{n}")) {
        first.put(&name).await;
        // There is none during an election.
        let Ok(image) = third.metadata.current_image().await else { continue };
        assert!(image.document("pipeline", &name).is_some());
        confirmed += 1;
    }
    assert!(confirmed > 0);
    second.stop().await;
    third.stop().await;
    assert_eq!(first.metadata.current_image().await.err(), Some(crate::metadata::Unconfirmed::NoAnswer));
    first.stop().await;
}

/// When all brokers restarted at other addresses, they could not connect to each other, and without a majority they
/// could not commit the new addresses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_that_have_all_moved_find_each_other() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let first = Broker::start(1, &dirs[0], &[]).await;
    let second = Broker::start(2, &dirs[1], &[&first]).await;
    let third = Broker::start(3, &dirs[2], &[&first]).await;
    until(|| [&first, &second, &third].iter().all(|broker| broker.voters() == [1, 2, 3].into())).await;
    for broker in [first, second, third] {
        broker.stop().await;
    }
    let listener = bind().await;
    let join = vec![listener.local_addr().unwrap().to_string()];
    let (first, second, third) = tokio::join!(
        Broker::start_on(listener, 1, dirs[0].path(), Vec::new()),
        Broker::start_on(bind().await, 2, dirs[1].path(), join.clone()),
        Broker::start_on(bind().await, 3, dirs[2].path(), join),
    );
    for broker in [first, second, third] {
        broker.unwrap().stop().await;
    }
}

/// A change of the voters that was interrupted stayed incomplete. Both the old and the new voters needed a majority,
/// so the loss of one could stop the controller.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_voters_that_was_interrupted_is_finished() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = Broker::start(1, &dirs[0], &[]).await;
    let second = Broker::start(2, &dirs[1], &[&first]).await;
    second.stop().await;
    // The change can't be committed without the second broker, and its proposer has stopped waiting when that broker
    // restarts.
    let raft = first.metadata.raft();
    let configs = || raft.metrics().borrow().membership_config.membership().get_joint_config().clone();
    tokio::select! {
        changed = raft.change_membership(BTreeSet::from([1, 2]), true) => panic!("without a majority: {changed:?}"),
        () = until(|| configs().len() == 2) => {}
    }
    let second = Broker::start(2, &dirs[1], &[]).await;
    until(|| configs() == [BTreeSet::from([1, 2])]).await;
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_refuses_replaced_disks_and_brokers_of_other_clusters() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let first = Broker::start(1, &dirs[0], &[]).await;
    let second = Broker::start(2, &dirs[1], &[&first]).await;
    let refused =
        async |id: i32, dir: &TempDir| Broker::try_start(id, dir.path(), &[&first]).await.err().unwrap();
    let own = refused(1, &dirs[2]).await;
    assert!(own.contains("node id 1 belongs to this broker"), "{own}");
    second.stop().await;
    // The same node id with an empty disk.
    let wiped = refused(2, &dirs[2]).await;
    assert!(wiped.contains("node id 2 belongs to another data directory"), "{wiped}");
    let second = Broker::start(2, &dirs[1], &[&first]).await;
    let stranger = Broker::start(3, &dirs[3], &[]).await;
    stranger.stop().await;
    let stranger = refused(3, &dirs[3]).await;
    assert!(stranger.contains("belongs to cluster"), "{stranger}");
    // The broker ran on its own, and its operator believed that it had joined.
    Broker::start(1, &dirs[2], &[]).await.stop().await;
    let taken = refused(1, &dirs[2]).await;
    assert!(taken.contains("node id 1 belongs to this broker"), "{taken}");
    // Nothing listens at this address.
    let nowhere = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
    let config = MetadataConfig {
        dir: dirs[2].path().join("new"),
        node_id: BrokerId(4),
        address: "127.0.0.1:1".to_owned(),
        cluster_id: None,
        join: vec![nowhere.clone()],
        join_beside: Vec::new(),
        limits: ControllerLimits::default(),
    };
    let alone = Metadata::open(config, SystemClock::shared(), Arc::new(TcpConnector)).await.err().unwrap();
    assert!(alone.to_string().contains(&format!("can't reach {nowhere}")), "{alone}");
    second.stop().await;
    first.stop().await;
}

/// The broker registered again when it learned that it was fenced. It was alive for all others, but received no
/// entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_was_removed_while_it_ran_joins_again() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = Broker::start(1, &dirs[0], &[]).await;
    let second = Broker::start(2, &dirs[1], &[&first]).await;
    let broker_id = BrokerId(2);
    let broker_epoch = second.metadata.broker_epoch().unwrap();
    let removal = vec![
        Command::FenceBrokers { brokers: vec![(broker_id, broker_epoch)] },
        Command::RemoveMember { broker_id },
    ];
    let removed = first.metadata.propose_all(removal).await.unwrap();
    assert!(removed.iter().all(Result::is_ok), "{removed:?}");
    until(|| first.metadata.image().is_alive(broker_id)).await;
    assert!(first.metadata.image().member(broker_id).is_some());
    first.put("for-both").await;
    until(|| second.has("for-both")).await;
    second.stop().await;
    first.stop().await;
}

/// Raft mistook the empty disk for the removed one. The controller counted on log entries that it lacked, and it
/// could vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_disk_does_not_take_part_as_the_removed_broker() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let first = Broker::start(1, &dirs[0], &[]).await;
    let second = Broker::start(2, &dirs[1], &[&first]).await;
    let third = Broker::start(3, &dirs[2], &[&first]).await;
    until(|| first.voters() == [1, 2, 3].into()).await;
    let (address, broker_id) = (third.address.clone(), BrokerId(3));
    let broker_epoch = third.metadata.broker_epoch().unwrap();
    third.stop().await;
    let listener = TcpListener::bind(&address).await.unwrap();
    let removal = vec![
        Command::FenceBrokers { brokers: vec![(broker_id, broker_epoch)] },
        Command::RemoveMember { broker_id },
    ];
    first.metadata.propose_all(removal).await.unwrap();
    let again = Broker::start_on(listener, 3, dirs[3].path(), vec![first.address.clone()]).await.unwrap();
    until(|| first.voters() == [1, 2, 3].into()).await;
    again.put("by-the-third").await;
    until(|| second.has("by-the-third")).await;
    let failed = first.metadata.failed();
    assert!(tokio::time::timeout(Duration::ZERO, failed).await.is_err(), "the controller has stopped");
    for broker in [first, second, again] {
        broker.stop().await;
    }
}

/// The first broker was started without addresses to join. When its disk was replaced, it created another cluster at
/// an address that clients of the old one use. The other brokers could not restart as long as it answered there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_at_the_address_of_a_member_is_given_up() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let first = Broker::start(1, &dirs[0], &[]).await;
    let second = Broker::start(2, &dirs[1], &[&first]).await;
    let third = Broker::start(3, &dirs[2], &[&first]).await;
    until(|| third.voters() == [1, 2, 3].into() && second.voters() == [1, 2, 3].into()).await;
    let (address, join) = (first.address.clone(), vec![first.address.clone()]);
    first.stop().await;
    let wiped = || async {
        let listener = TcpListener::bind(&address).await.unwrap();
        Broker::start_on(listener, 1, dirs[3].path(), Vec::new()).await
    };
    let begun = wiped().await.unwrap();
    third.stop().await;
    let third = Broker::start_on(bind().await, 3, dirs[2].path(), join).await.unwrap();
    let why = in_time(begun.metadata.failed()).await;
    assert!(why.contains("expects broker 1 here"), "{why}");
    begun.stop().await;
    let again = wiped().await.err().unwrap();
    assert!(again.contains("expects broker 1 here"), "{again}");
    second.stop().await;
    third.stop().await;
}

/// Covers requests to a broker's listener that don't come from a member.
#[tokio::test]
async fn requests_of_strangers_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start(1, &dir, &[]).await;
    let address: SocketAddr = broker.address.parse().unwrap();
    let closes = async |bytes: &[u8]| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        let mut answer = Vec::new();
        // The broker may close the connection before it has read all bytes.
        let _ = stream.read_to_end(&mut answer).await;
        answer
    };
    // A length that is too large for a hello, an HTTP request, and a Kafka request.
    assert!(closes(&[0x7f, 0xff, 0xff, 0xff]).await.is_empty());
    assert!(closes(b"GET / HTTP/1.1\r\n\r\n").await.is_empty());
    let api_versions = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff];
    let reply = closes(&api_versions).await;
    assert!(String::from_utf8_lossy(&reply).contains("the first request is 18, not a hello"), "{reply:?}");

    let connector: Arc<dyn Connect> = Arc::new(TcpConnector);
    let from = Member { id: BrokerId(9), incarnation: Uuid::from_u128(9) };
    let unknown = Hello { cluster_id: None, from, to: None };
    let mut connection = Connection::open(&connector, &broker.address, &unknown).await.unwrap();
    let refused = connection.call(&Commands(vec![put("p", b"", None)])).await.unwrap_err().to_string();
    assert!(refused.contains("can only ask"), "{refused}");
    let negative = Member { id: BrokerId(-1), ..from };
    let refused =
        Connection::open(&connector, &broker.address, &Hello { from: negative, ..unknown.clone() }).await;
    assert!(refused.err().unwrap().to_string().contains("-1 is not a node id"));
    let wrong = Hello { to: Some(BrokerId(2)), ..unknown };
    let refused = Connection::open(&connector, &broker.address, &wrong).await.err().unwrap().to_string();
    assert!(refused.contains("this is broker 1, not 2"), "{refused}");
    assert!(broker.metadata.image().document("pipeline", "p").is_none());
    broker.stop().await;
}
