//! Tests the descriptions of log dirs.

use std::path::Path;

use millstream_wire::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};
use millstream_wire::describe_log_dirs_response::DescribeLogDirsResult;

use super::*;

async fn describe(
    node: &Node,
    topics: Option<&[(&'static str, &[i32])]>,
) -> Vec<DescribeLogDirsResult<'static>> {
    let topic = |(topic, partitions): &(&'static str, &[i32])| DescribableLogDirTopic {
        topic: (*topic).into(),
        partitions: partitions.to_vec(),
    };
    let request = DescribeLogDirsRequest { topics: topics.map(|topics| topics.iter().map(topic).collect()) };
    let answer = node.call(&request, 5).await;
    assert_eq!(answer.error_code, ErrorCode::NONE);
    answer.results
}

/// Returns topic, partition and size of each replica, from all log dirs.
fn replicas(dirs: &[DescribeLogDirsResult<'_>]) -> Vec<(String, i32, i64)> {
    let mut replicas = Vec::new();
    for topic in dirs.iter().flat_map(|dir| &dir.topics) {
        assert!(!topic.partitions.is_empty(), "{topic:?}");
        let partitions = topic.partitions.iter();
        replicas
            .extend(partitions.map(|one| (topic.name.to_string(), one.partition_index, one.partition_size)));
    }
    replicas.sort();
    replicas
}

#[tokio::test]
async fn log_dirs_are_described_with_their_replicas_and_disks() {
    let node = Node::start().await;
    node.create_topic("orders", 2, &[]).await;
    node.create_topic("bills", 1, &[]).await;
    let sent = batch(&["a", "b"]);
    let bytes = sent.len() as i64;
    assert_eq!(node.produce("orders", sent).await.error_code, ErrorCode::NONE);

    let dirs = describe(&node, None).await;
    assert_eq!(dirs.len(), node.running.broker.topics.log_dirs.len());
    for dir in &dirs {
        assert_eq!(dir.error_code, ErrorCode::NONE);
        assert!(Path::new(&*dir.log_dir).is_absolute(), "{dir:?}");
        assert!(0 < dir.usable_bytes && dir.usable_bytes <= dir.total_bytes, "{dir:?}");
    }
    let replica = |topic: &str, partition, bytes| (topic.to_owned(), partition, bytes);
    assert_eq!(
        replicas(&dirs),
        [replica("bills", 0, 0), replica("orders", 0, bytes), replica("orders", 1, 0)]
    );

    // Replicas that this broker does not have are left out, and so are topics without any replica here.
    let named = describe(&node, Some(&[("orders", &[0, 9]), ("bills", &[9]), ("nowhere", &[0])])).await;
    assert_eq!((named.len(), replicas(&named)), (dirs.len(), vec![replica("orders", 0, bytes)]));
    assert_eq!(replicas(&describe(&node, Some(&[])).await), []);
    node.stop().await;
}
