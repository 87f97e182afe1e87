//! Tests brokers that come back after they have lost data on their disks.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::*;
use crate::ids::Offset;

const UNCLEAN: (&str, &str) = ("unclean.leader.election.enable", "true");

fn log_dirs(dir: &TempDir) -> [PathBuf; 2] {
    ["log-0", "log-1"].map(|name| dir.path().join(name))
}

/// The newest segment of a log dir.
fn segment(log_dir: &Path) -> PathBuf {
    let names = fs::read_dir(log_dir).unwrap().map(|entry| entry.unwrap().path());
    names.filter(|path| path.extension().is_some_and(|extension| extension == "redb")).max().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_log_dirs_are_moved_aside_and_copied_again() {
    let first = Node::start().await;
    let second = first.join("2").await;
    first.create_on("orders", &[ONE, TWO], &[]).await;
    assert_eq!(first.produce("orders", batch(&["a", "b"])).await.error_code, ErrorCode::NONE);

    let dir = second.stop().await;
    let [overwritten, cut] = log_dirs(&dir).map(|log_dir| segment(&log_dir));
    fs::write(overwritten, vec![1; 1 << 16]).unwrap();
    let cut = File::options().write(true).open(cut).unwrap();
    cut.set_len(cut.metadata().unwrap().len() / 2).unwrap();

    let second = Node::start_on(&dir, &[("node.id", "2")]).await.unwrap();
    for log_dir in log_dirs(&dir) {
        let mut names = fs::read_dir(log_dir).unwrap().map(|entry| entry.unwrap().file_name());
        let aside = names.find(|name| name.to_string_lossy().starts_with(".damaged-"));
        assert!(aside.is_some(), "the damaged files are kept");
    }
    second.until(|image| partition(image, "orders").isr.len() == 2).await;
    let orders = second.running.broker.topics.by_name("orders").unwrap();
    assert_eq!(orders.replica(0).unwrap().log.log_end_offset(), Offset(2));
    second.stop().await;
    first.stop().await;
}

/// The last replica in sync is lost, and the other one lags.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_replica_in_sync_is_given_up_on_request_only() {
    let first = Node::start().await;
    // Both other brokers may be stopped.
    first.running.choose_controllers(&[ONE].into()).await.unwrap();
    let (second, third) = (first.join("2").await, first.join("3").await);
    first.create_on("kept", &[TWO, THREE], &[]).await;
    first.create_on("given-up", &[TWO, THREE], &[UNCLEAN]).await;
    let topics = ["kept", "given-up"];
    let produce = async |value: &str| {
        for topic in topics {
            second.until_leading(topic).await;
            assert_eq!(second.produce(topic, batch(&[value])).await.error_code, ErrorCode::NONE);
        }
    };
    produce("a").await;
    let third = third.stop().await;
    second.until(|image| topics.iter().all(|topic| partition(image, topic).isr[..] == [TWO])).await;
    produce("b").await;
    let dir = second.stop().await;

    let third = Node::start_on(&third, &[("node.id", "3")]).await.unwrap();
    third.until(|image| partition(image, "given-up").leader == Some(THREE)).await;
    third.until_leading("given-up").await;
    assert_eq!(third.records("given-up").await, [(0, "a".to_owned())]);
    // By then the controller has checked all topics: this command follows its decisions.
    third.create_topic("next", 1, &[]).await;
    assert_eq!(partition(&third.running.metadata().image(), "kept").leader, Some(TWO));

    log_dirs(&dir).iter().for_each(|log_dir| fs::remove_dir_all(log_dir).unwrap());
    for _ in 0..2 {
        let refused = Node::start_on(&dir, &[("node.id", "2")]).await.err().expect("nobody else has it");
        let reason = "the logs of kept-0 are lost, and no other replica is in sync";
        assert!(refused.to_string().starts_with(reason), "{refused}");
    }
    // This is the remedy that the error names.
    let elected = third.running.elect_leaders(Some(vec![("kept".to_owned(), 0)]), true).await;
    assert!(elected.iter().all(|(_, elected)| elected.is_ok()), "{elected:?}");
    let second = Node::start_on(&dir, &[("node.id", "2")]).await.unwrap();
    second.until(|image| topics.iter().all(|topic| partition(image, topic).isr.len() == 2)).await;
    assert_eq!(third.records("kept").await, [(0, "a".to_owned())]);
    for node in [second, third, first] {
        node.stop().await;
    }
}

/// Symptom: acknowledged records were lost although a replica had them. Cause: an unclean election took the first live
/// replica, and the others cut their logs to match it. Fix: it takes the longest log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unclean_election_takes_the_replica_with_the_most_records() {
    let four = BrokerId(4);
    let first = Node::start().await;
    first.running.choose_controllers(&[ONE].into()).await.unwrap();
    let (second, third, fourth) = (first.join("2").await, first.join("3").await, first.join("4").await);
    first.create_on("orders", &[TWO, THREE, four], &[("min.insync.replicas", "2")]).await;
    second.until_leading("orders").await;
    assert_eq!(second.produce("orders", batch(&["a"])).await.error_code, ErrorCode::NONE);
    let third = third.stop().await;
    second.until(|image| partition(image, "orders").isr[..] == [TWO, four]).await;
    assert_eq!(second.produce("orders", batch(&["b"])).await.error_code, ErrorCode::NONE);
    let fourth = fourth.stop().await;
    second.until(|image| partition(image, "orders").isr[..] == [TWO]).await;
    second.stop().await;

    let third = Node::start_on(&third, &[("node.id", "3")]).await.unwrap();
    let fourth = Node::start_on(&fourth, &[("node.id", "4")]).await.unwrap();
    first.until(|image| image.is_alive(THREE) && image.is_alive(four) && !image.is_alive(TWO)).await;
    let elected = first.running.elect_leaders(Some(vec![("orders".to_owned(), 0)]), true).await;
    assert!(elected.iter().all(|(_, elected)| elected.is_ok()), "{elected:?}");
    fourth.until(|image| partition(image, "orders").isr.len() == 2).await;
    fourth.until_leading("orders").await;
    assert_eq!(fourth.records("orders").await, [(0, "a".to_owned()), (1, "b".to_owned())]);
    for node in [third, fourth, first] {
        node.stop().await;
    }
}

/// Exchanges the disk at `log_dir` with the one at `other`, if there is one.
fn swap(log_dir: &Path, other: &Path) {
    let between = log_dir.with_extension("between");
    fs::rename(log_dir, &between).unwrap();
    if other.exists() {
        fs::rename(other, log_dir).unwrap();
    }
    fs::rename(between, other).unwrap();
}

/// Regression: a lost log dir was not noticed while another one had logs. The broker led with empty logs, and the other
/// replicas, which lagged, truncated theirs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_log_dir_is_noticed_although_there_are_others() {
    let first = Node::start().await;
    first.running.choose_controllers(&[ONE].into()).await.unwrap();
    let (second, third) = (first.join("2").await, first.join("3").await);
    let topics = ["a", "b"];
    for topic in topics {
        first.create_on(topic, &[TWO, THREE], &[]).await;
    }
    third.stop().await;
    second.until(|image| topics.iter().all(|topic| partition(image, topic).isr[..] == [TWO])).await;
    for topic in topics {
        second.until_leading(topic).await;
        assert_eq!(second.produce(topic, batch(&["x"])).await.error_code, ErrorCode::NONE);
    }
    let dir = second.stop().await;
    let (log_dir, away) = (log_dirs(&dir)[0].clone(), dir.path().join("away"));
    swap(&log_dir, &away);
    let refused = Node::start_on(&dir, &[("node.id", "2")]).await.err().expect("nobody else has it");
    assert!(refused.to_string().contains("-0 are lost, and no other replica is in sync"), "{refused}");
    fs::remove_dir_all(&log_dir).unwrap();
    fs::rename(&away, &log_dir).unwrap();
    let second = Node::start_on(&dir, &[("node.id", "2")]).await.unwrap();
    for topic in topics {
        second.until_leading(topic).await;
        assert_eq!(second.records(topic).await, [(0, "x".to_owned())]);
    }
    second.stop().await;
    first.stop().await;
}

/// Regression: the power failed before a broker had stored its first log. It took its empty log dirs for lost ones, and
/// did not start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_dir_that_never_had_a_log_is_not_lost() {
    let first = Node::start().await;
    first.running.choose_controllers(&[ONE].into()).await.unwrap();
    let (second, third) = (first.join("2").await, first.join("3").await);
    let dir = second.stop().await;
    for log_dir in log_dirs(&dir) {
        let copy = log_dir.with_extension("copy");
        fs::create_dir(&copy).unwrap();
        for file in fs::read_dir(&log_dir).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), copy.join(file.file_name())).unwrap();
        }
    }
    let second = Node::start_on(&dir, &[("node.id", "2")]).await.unwrap();
    first.create_on("a", &[TWO, THREE], &[]).await;
    third.stop().await;
    second.until(|image| partition(image, "a").isr[..] == [TWO]).await;
    second.stop().await;
    log_dirs(&dir).iter().for_each(|log_dir| swap(log_dir, &log_dir.with_extension("copy")));

    // A salvage that finds nothing leaves such a log dir, too, beside the damaged files.
    let aside = log_dirs(&dir)[0].join(".damaged-1");
    fs::create_dir(&aside).unwrap();
    let refused =
        Node::start_on(&dir, &[("node.id", "2")]).await.err().expect("another replica may have more");
    assert!(refused.to_string().starts_with("the logs of a-0 are lost"), "{refused}");
    fs::remove_dir(aside).unwrap();
    let second = Node::start_on(&dir, &[("node.id", "2")]).await.unwrap();
    second.until_leading("a").await;
    assert_eq!(second.produce("a", batch(&["x"])).await.error_code, ErrorCode::NONE);
    assert_eq!(second.records("a").await, [(0, "x".to_owned())]);
    second.stop().await;
    first.stop().await;
}

/// Regression: a disk that was not mounted for a while came back with its old records, and its replicas counted as in
/// sync.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_replicas_do_not_come_back_with_their_disk() {
    let first = Node::start().await;
    let second = first.join("2").await;
    first.create_on("a", &[TWO, ONE], &[]).await;
    second.until_leading("a").await;
    assert_eq!(second.produce("a", batch(&["x"])).await.error_code, ErrorCode::NONE);
    let dir = second.stop().await;
    let (log_dir, away) = (log_dirs(&dir)[0].clone(), dir.path().join("away"));
    swap(&log_dir, &away);
    let second = Node::start_on(&dir, &[("node.id", "2")]).await.unwrap();
    second.until(|image| partition(image, "a").isr.len() == 2).await;
    // The first broker has led the partition since the second one was stopped.
    assert_eq!(first.produce("a", batch(&["y"])).await.error_code, ErrorCode::NONE);
    let dir = second.stop().await;
    swap(&log_dir, &away);
    let second = Node::start_on(&dir, &[("node.id", "2")]).await.unwrap();
    second.until(|image| partition(image, "a").isr.len() == 2).await;
    let log = Arc::clone(&second.running.broker.topics.by_name("a").unwrap().replica(0).unwrap().log);
    assert_eq!(log.log_end_offset(), Offset(2));
    second.stop().await;
    first.stop().await;
}

/// Regression: a single node whose disk was not mounted started its topics again at offset 0.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_replicas_are_given_up_on_request_only() {
    let node = Node::start().await;
    for topic in ["a", "b"] {
        node.create_topic(topic, 1, &[]).await;
        assert_eq!(node.produce(topic, batch(&["x"])).await.error_code, ErrorCode::NONE);
    }
    let dir = node.stop().await;
    let (log_dir, away) = (log_dirs(&dir)[0].clone(), dir.path().join("away"));
    swap(&log_dir, &away);
    for _ in 0..2 {
        let refused = Node::start_on(&dir, &[]).await.err().expect("there is no other replica").to_string();
        assert!(refused.starts_with(&format!("log dir {} is missing", log_dir.display())), "{refused}");
    }
    let list = dir.path().join("log-dirs.properties");
    let text = fs::read_to_string(&list).unwrap();
    fs::write(&list, text.replace(&log_dir.display().to_string(), "lost")).unwrap();
    let node = Node::start_on(&dir, &[]).await.unwrap();
    let mut found = [node.records("a").await, node.records("b").await];
    found.sort();
    assert_eq!(found, [vec![], vec![(0, "x".to_owned())]]);
    node.stop().await;
}

/// Regression: a single node whose log dir had lost its only segment started the topics there again at offset 0,
/// without a word.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_dir_without_its_segment_is_not_taken_for_a_new_one() {
    let node = Node::start().await;
    for topic in ["a", "b"] {
        node.create_topic(topic, 1, &[]).await;
        assert_eq!(node.produce(topic, batch(&["x"])).await.error_code, ErrorCode::NONE);
    }
    let dir = node.stop().await;
    let log_dir = log_dirs(&dir)[0].clone();
    fs::remove_file(segment(&log_dir)).unwrap();
    let check = async |expected: &str| {
        let refused = Node::start_on(&dir, &[]).await.err().expect("there is no other replica").to_string();
        assert!(refused.starts_with(&format!("log dir {} is {expected}", log_dir.display())), "{refused}");
    };
    check("damaged").await;
    check("damaged").await;
    // This is the remedy that the error names. The next error says how to give the records up.
    fs::rename(&log_dir, dir.path().join("away")).unwrap();
    check("missing").await;
}
