//! Tests disks that fill up or fail, and how they are reported.

use super::*;
use crate::log::error::StorageError;

/// Regression: the space of a deleted topic was reclaimed at the next check of retention, minutes later. Until then,
/// producers were refused.
#[tokio::test]
async fn the_space_of_a_deleted_topic_is_reclaimed_at_once() {
    let node = Node::with_topic("large", &[]).await;
    let value = "x".repeat(900_000);
    for _ in 0..6 {
        assert_eq!(node.produce("large", batch(&[&value])).await.error_code, ErrorCode::NONE);
    }
    let topic = Arc::clone(node.running.metadata().image().topic("large").unwrap());
    node.running.broker.delete_topic(&topic).await.unwrap();
    let reclaimed = async {
        while node.metric("log_reclaimed_bytes_total") < 6 * 900_000 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    // This deadline is the assertion.
    tokio::time::timeout(Duration::from_secs(30), reclaimed)
        .await
        .expect("reclaimed before the next check of retention");
    node.stop().await;
}

#[tokio::test]
async fn every_broker_reports_a_log_dir_that_refuses_records() {
    let one = Node::start().await;
    let two = one.join("2").await;
    two.until(|image| image.alive_brokers().count() == 2).await;
    let dir = &one.running.broker.topics.log_dirs[0];
    assert_eq!(one.running.unwritable_log_dirs(), []);
    dir.fence(StorageError::inconsistent(dir.path(), "the test has broken it"));
    assert_eq!(one.running.unwritable_log_dirs().len(), 1);
    let path = dir.absolute_path().display().to_string();
    for node in [&one, &two] {
        let health = node.running.cluster_health().await;
        let named = |what: &str| what.contains(&path) && what.contains("the test has broken it");
        assert!(health.problems.iter().any(|problem| named(&problem.what)), "{:?}", health.problems);
    }
    two.stop().await;
    one.stop().await;
}
