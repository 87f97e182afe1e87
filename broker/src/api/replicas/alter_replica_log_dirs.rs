//! AlterReplicaLogDirs: chooses the log dir of a replica on the broker that gets the request.
//!
//! The replica may not exist yet: kafka-reassign-partitions.sh sends the log dirs when it cancels a move.

use std::path::Path;

use millstream_wire::ErrorCode;
use millstream_wire::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use millstream_wire::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};

use crate::api::error_code::of_placing;
use crate::api::{Needs, RequestContext};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: AlterReplicaLogDirsRequest<'_>,
) -> AlterReplicaLogDirsResponse<'static> {
    let denied = context.check_cluster(Operation::Alter).err().map(|(error_code, _)| error_code);
    let mut results = Vec::new();
    for dir in request.dirs {
        let path = Path::new(&*dir.path);
        for topic in dir.topics {
            let placed = |index: i32| {
                let place = || context.broker.topics.place_replica(&topic.name, index, path);
                let error_code = denied.unwrap_or_else(|| place().err().map_or(ErrorCode::NONE, of_placing));
                context.count_error(error_code);
                AlterReplicaLogDirPartitionResult { partition_index: index, error_code }
            };
            let partitions = topic.partitions.into_iter().map(placed).collect();
            let topic_name = topic.name.into_owned().into();
            results.push(AlterReplicaLogDirTopicResult { topic_name, partitions });
        }
    }
    AlterReplicaLogDirsResponse { results, ..Default::default() }
}
