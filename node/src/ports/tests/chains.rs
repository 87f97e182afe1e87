//! Ports that commit in the transaction of the port before them. Port `n` copies topic `tn` to the next one.

use millstream_client::{Cluster, each_batch};
use millstream_record::RecordBatch;
use millstream_runtime::stage::TopicPartition;

use super::*;

struct Fixture {
    broker: Arc<RunningBroker>,
    connector: Arc<NodeConnector>,
    producer: ClientPort,
    _dir: TempDir,
}

impl Fixture {
    /// Returns three ports, through which one record has passed.
    async fn start(patience: Duration) -> (Self, [ClientPort; 3]) {
        let dir = tempfile::tempdir().unwrap();
        let (broker, _) = start(1, &dir, None).await;
        for topic in ["t0", "t1", "t2", "t3"] {
            create_topic(&broker, topic).await;
        }
        let chains = Arc::new(Chains::with_patience(patience));
        let connector = Arc::new(NodeConnector {
            chains,
            ..NodeConnector::new(Arc::clone(&broker), BrokerId(1), TaskTracker::new())
        });
        let producer =
            ClientPort::open(connector.clone(), PortConfig::new("test", "", Vec::new()), &connector.tasks);
        let fixture = Self { broker, connector, producer, _dir: dir };
        write_to("t0", &fixture.producer, 1).await;
        let first_copy = async |number| {
            let port = fixture.open(number).await;
            copy(&port).await.unwrap();
            port
        };
        let ports = [first_copy(0).await, first_copy(1).await, first_copy(2).await];
        (fixture, ports)
    }

    async fn stop<const N: usize>(self, ports: [ClientPort; N]) {
        drop(ports);
        self.connector.tasks.close();
        self.connector.tasks.wait().await;
        self.broker.stop().await;
    }

    async fn open(&self, number: u8) -> ClientPort {
        let name = format!("t{number}");
        let config = PortConfig::new("test", &name, vec![name.as_str().into()]);
        let port =
            ClientPort::open_transactional(self.connector.clone(), config, &name, &self.connector.tasks);
        port.await.unwrap().in_chains(&self.connector.chains, "p", number > 0)
    }

    /// Returns the number of records in each committed batch, and its transaction.
    async fn batches(&self, topic: &str) -> (Vec<i32>, Vec<(i64, i16)>) {
        let cluster = Arc::new(Cluster::new(self.connector.clone(), "test", "User:test"));
        let mut found = Vec::new();
        let mut note = |batch: &RecordBatch<'_>| {
            found.push((batch.records_count(), (batch.producer_id(), batch.producer_epoch())));
            Ok(std::ops::ControlFlow::Continue(()))
        };
        each_batch(&cluster, &TopicPartition { topic: topic.into(), partition: 0 }, &mut note).await.unwrap();
        found.into_iter().unzip()
    }
}

/// Waits for records, and returns the commit that copies them.
async fn results(port: &ClientPort) -> Commit {
    let mut commit = Commit::default();
    for _ in 0..100 {
        for FetchedPartition { topic, batches, .. } in
            port.poll(Duration::from_millis(200)).await.unwrap().fetched
        {
            let next = format!("t{}", topic[1..].parse::<u8>().unwrap() + 1);
            for batch in RecordBatch::batches(&batches).map(Result::unwrap) {
                batch.verify_crc().unwrap();
                let next_offset = batch.next_offset();
                commit.offsets = vec![CommittedOffset {
                    topic: topic.clone(),
                    partition: 0,
                    next_offset,
                    metadata: "".into(),
                }];
                commit.outputs.extend(
                    (!batch.is_control()).then(|| output(&next, batch.records_count().unsigned_abs())),
                );
            }
        }
        if !commit.outputs.is_empty() {
            return commit;
        }
    }
    panic!("no records have come");
}

async fn copy(port: &ClientPort) -> Result<(), PortError> {
    port.commit(results(port).await).await
}

#[tokio::test]
async fn a_chain_commits_once_and_keeps_the_records_of_other_producers() {
    let (fixture, [first, second, third]) = Fixture::start(Duration::from_secs(60)).await;
    for records in 2..=4 {
        write_to("t0", &fixture.producer, records).await;
        tokio::try_join!(copy(&first), copy(&second), copy(&third)).unwrap();
    }
    let (_, of_first) = fixture.batches("t1").await;
    assert_eq!(fixture.batches("t2").await.1[1..], of_first[1..]);
    assert_eq!(fixture.batches("t3").await.1[1..], of_first[1..]);

    write_to("t2", &fixture.producer, 5).await;
    write_to("t0", &fixture.producer, 6).await;
    let both = async { copy(&third).await.and(copy(&third).await) };
    tokio::try_join!(copy(&first), copy(&second), both).unwrap();

    // The next member continues at the offset that the first port has committed for it.
    third.close().await;
    write_to("t2", &fixture.producer, 7).await;
    copy(&fixture.open(2).await).await.unwrap();
    assert_eq!(fixture.batches("t3").await.0, [1, 2, 3, 4, 5, 6, 7]);
    fixture.stop([first, second]).await;
}

#[tokio::test]
async fn a_slow_follower_commits_by_itself() {
    let (fixture, [first, second, _]) = Fixture::start(Duration::from_millis(200)).await;
    write_to("t0", &fixture.producer, 2).await;
    let (committed, late) = tokio::join!(copy(&first), results(&second));
    committed.and(second.commit(late).await).unwrap();
    write_to("t1", &fixture.producer, 3).await;
    copy(&second).await.unwrap();
    assert_eq!(fixture.batches("t2").await.0, [1, 2, 3]);
    fixture.stop([first, second]).await;
}

#[tokio::test]
async fn results_of_aborted_records_are_never_committed() {
    let (fixture, [first, second, _]) = Fixture::start(Duration::from_secs(60)).await;
    write_to("t0", &fixture.producer, 2).await;
    let of_aborted = tokio::select! {
        _ = copy(&first) => panic!("the transaction waits for its follower"),
        commit = results(&second) => commit,
    };
    first.close().await;
    assert!(matches!(second.commit(of_aborted).await, Err(PortError::Unavailable(_))));
    second.close().await;
    for number in [0, 1] {
        copy(&fixture.open(number).await).await.unwrap();
    }
    assert_eq!(fixture.batches("t2").await.0, [1, 2]);
    fixture.stop([]).await;
}

#[tokio::test]
async fn a_refused_follower_does_not_stop_the_stage_before_it() {
    let (fixture, [first, second, _]) = Fixture::start(Duration::from_secs(60)).await;
    write_to("t0", &fixture.producer, 2).await;
    let refused = async {
        let mut commit = results(&second).await;
        commit.offsets[0].metadata = "too long".repeat(1_000).into();
        second.commit(commit).await
    };
    let outcomes = tokio::join!(copy(&first), refused);
    assert!(matches!(outcomes, (Ok(()), Err(PortError::Unavailable(_)))), "{outcomes:?}");
    assert_eq!(fixture.batches("t1").await.0, [1, 2]);
    assert_eq!(fixture.batches("t2").await.0, [1]);
    fixture.stop([first, second]).await;
}
