//! DescribeLogDirs: lists the replicas in the log dirs of the broker that gets the request, and the space on their
//! disks.

use std::collections::{BTreeMap, HashMap, HashSet};

use millstream_wire::ErrorCode;
use millstream_wire::describe_log_dirs_request::DescribeLogDirsRequest;
use millstream_wire::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};

use crate::api::{Needs, Refused, RequestContext};
use crate::ids::TopicName;
use crate::log::dir::LogDir;
use crate::metadata::MetadataImage;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Describe, ResourceType::Cluster)];

/// The requested partitions by topic, or `None` for all.
type Named = Option<HashMap<String, HashSet<i32>>>;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeLogDirsRequest<'_>,
) -> Result<DescribeLogDirsResponse<'static>, Refused> {
    context.check_cluster(Operation::Describe)?;
    let named: Named = request.topics.map(|topics| {
        let mut named: HashMap<_, HashSet<_>> = HashMap::new();
        for topic in topics {
            named.entry(topic.topic.into_owned()).or_default().extend(topic.partitions);
        }
        named
    });
    let image = context.broker.metadata.image();
    let results: Vec<_> =
        context.broker.topics.log_dirs.iter().map(|dir| describe(dir, &image, &named)).collect();
    for failed in results.iter().filter(|result| result.error_code.is_error()) {
        context.count_error(failed.error_code);
    }
    Ok(DescribeLogDirsResponse { results, ..Default::default() })
}

fn describe(dir: &LogDir, image: &MetadataImage, named: &Named) -> DescribeLogDirsResult<'static> {
    let log_dir = dir.absolute_path().display().to_string().into();
    let space = match dir.failure() {
        None => dir.space().ok(),
        Some(_) => None,
    };
    let Some(space) = space else {
        let error_code = ErrorCode::KAFKA_STORAGE_ERROR;
        return DescribeLogDirsResult { error_code, log_dir, ..Default::default() };
    };
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    DescribeLogDirsResult {
        log_dir,
        topics: topics(dir, image, named),
        total_bytes: bytes(space.bytes),
        usable_bytes: bytes(space.free_bytes),
        ..Default::default()
    }
}

fn topics(dir: &LogDir, image: &MetadataImage, named: &Named) -> Vec<DescribeLogDirsTopic<'static>> {
    let mut topics: BTreeMap<TopicName, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for log in dir.logs() {
        let id = log.topic_id_partition();
        // A log exists for a moment after its topic was deleted.
        let Some(topic) = image.topic_by_id(id.topic_id) else { continue };
        let partition_index = id.partition.0;
        let is_named = |named: &HashMap<String, HashSet<i32>>| {
            named.get(topic.name.as_str()).is_some_and(|partitions| partitions.contains(&partition_index))
        };
        if named.as_ref().is_none_or(is_named) {
            topics.entry(topic.name.clone()).or_default().push(DescribeLogDirsPartition {
                partition_index,
                partition_size: i64::try_from(log.size_in_bytes()).unwrap_or(i64::MAX),
                // No replica knows a high watermark beyond the end of its own log.
                offset_lag: 0,
                is_future_key: false,
            });
        }
    }
    let of_topic = |(name, mut partitions): (TopicName, Vec<DescribeLogDirsPartition>)| {
        partitions.sort_unstable_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic { name: String::from(name).into(), partitions }
    };
    topics.into_iter().map(of_topic).collect()
}
