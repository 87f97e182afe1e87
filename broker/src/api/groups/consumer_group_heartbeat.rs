//! ConsumerGroupHeartbeat: joins, stays in or leaves a consumer group, and returns the member's partitions (KIP-848).

use std::sync::{Arc, Weak};
use std::time::Duration;

use millstream_wire::ErrorCode;
use millstream_wire::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use millstream_wire::consumer_group_heartbeat_response::{self as response, ConsumerGroupHeartbeatResponse};
use parking_lot::Mutex;

use crate::api::error_code::of_group;
use crate::api::{Needs, Refused, RequestContext};
use crate::group::{
    ConsumerHeartbeat, GroupId, GroupInstanceId, MemberEpoch, MemberId, PatternMatch, TopicNames,
    UpdatePattern, by_topic,
};
use crate::ids::{PartitionIndex, TopicId};
use crate::metadata::MetadataImage;
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Read, ResourceType::Group), (Operation::Describe, ResourceType::Topic)];

/// From this version on, the client chooses its member id (KIP-1082).
const OWN_MEMBER_ID_VERSION: i16 = 1;

const UNCHANGED_TIMEOUT: i32 = -1;

/// How long a request with a pattern waits for the topics. After that, the client is told to retry. librdkafka waits
/// only for one heartbeat interval.
const NEW_PATTERN_TIME_MAX: Duration = Duration::from_millis(500);

/// How long other requests wait while their member's pattern is matched with new topics.
const KNOWN_PATTERN_TIME_MAX: Duration = Duration::from_millis(100);

/// The topics of a pattern that the client of a connection may describe, as they were last checked.
#[derive(Debug, Clone, Default)]
pub(crate) struct VisibleTopics(Arc<Mutex<Option<Checked>>>);

#[derive(Debug)]
struct Checked {
    image: Weak<MetadataImage>,
    matched: TopicNames,
    visible: TopicNames,
}

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest<'_>,
) -> Result<ConsumerGroupHeartbeatResponse<'static>, Refused> {
    check(context, &request)?;
    let is_leaving = request.member_epoch < 0;
    let pattern = match request.subscribed_topic_regex.as_deref().filter(|_| !is_leaving) {
        None => None,
        Some(pattern) => {
            Some(match_pattern(context, pattern.into(), NEW_PATTERN_TIME_MAX).await?.ok_or_else(|| {
                (
                    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
                    "the topic pattern is still being matched".to_owned(),
                )
            })?)
        }
    };
    let has_known_pattern = pattern.is_none() && !is_leaving;
    let heartbeat = read(context, request, pattern);
    let group_id = heartbeat.group_id.clone();
    let reply = context.broker.groups.consumer_heartbeat(heartbeat).await;
    let reply = reply.map_err(|error| (of_group(error), error.to_string()))?;
    if let Some(known) = reply.pattern.as_ref().filter(|_| has_known_pattern) {
        let matched = match_pattern(context, Arc::clone(&known.pattern), KNOWN_PATTERN_TIME_MAX).await?;
        if let Some(matched) = matched.filter(|matched| matched != known) {
            let update = UpdatePattern { group_id, member_id: reply.member_id.clone(), matched };
            let _repeated_by_the_next_heartbeat = context.broker.groups.update_pattern(update).await;
        }
    }
    let topic = |(id, partitions): (TopicId, _)| response::TopicPartitions { topic_id: id.0, partitions };
    Ok(ConsumerGroupHeartbeatResponse {
        member_id: Some(reply.member_id.to_string().into()),
        member_epoch: reply.member_epoch.0,
        heartbeat_interval_ms: i32::try_from(reply.heartbeat_interval.as_millis()).unwrap_or(i32::MAX),
        assignment: reply.assignment.map(|assignment| response::Assignment {
            topic_partitions: by_topic(&assignment).into_iter().map(topic).collect(),
        }),
        ..Default::default()
    })
}

/// Makes the checks that need no group. The coordinator validates the other fields.
fn check(context: &RequestContext, request: &ConsumerGroupHeartbeatRequest<'_>) -> Result<(), Refused> {
    context.broker.check_consumer_protocol().map_err(|reason| (ErrorCode::UNSUPPORTED_VERSION, reason))?;
    context.check_group(Operation::Read, &request.group_id).map_err(|code| context.denied(code))?;
    for name in request.subscribed_topic_names.iter().flatten() {
        context.check_topic(Operation::Describe, name).map_err(|code| context.denied(code))?;
    }
    if context.version >= OWN_MEMBER_ID_VERSION && request.member_id.trim().is_empty() {
        return Err((ErrorCode::INVALID_REQUEST, "the member id is empty".to_owned()));
    }
    Ok(())
}

fn read(
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest<'_>,
    pattern: Option<PatternMatch>,
) -> ConsumerHeartbeat {
    let owned = request.topic_partitions.map(|topics| {
        let partitions = topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|index| (TopicId(topic.topic_id), PartitionIndex(*index)))
        });
        partitions.collect()
    });
    ConsumerHeartbeat {
        group_id: GroupId::new(&request.group_id),
        member_id: MemberId::new(&request.member_id),
        member_epoch: MemberEpoch(request.member_epoch),
        instance_id: request.instance_id.as_deref().map(GroupInstanceId::new),
        rack_id: request.rack_id.map(Into::into),
        client_id: context.client_id.clone(),
        client_host: format!("/{}", context.peer.address.ip()).into(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != UNCHANGED_TIMEOUT),
        topics: request
            .subscribed_topic_names
            .map(|names| Arc::new(names.into_iter().map(Into::into).collect())),
        pattern,
        assignor: request.server_assignor.map(Into::into),
        owned,
    }
}

/// Finds the topics that match and that the client may describe. `None` if that takes longer than `time_max`.
async fn match_pattern(
    context: &RequestContext,
    pattern: Arc<str>,
    time_max: Duration,
) -> Result<Option<PatternMatch>, Refused> {
    if pattern.is_empty() {
        return Ok(Some(PatternMatch { pattern, topics: TopicNames::default() }));
    }
    let matching = context.broker.patterns.matches(&pattern, || context.broker.metadata.image());
    let Ok(matched) = tokio::time::timeout(time_max, matching).await else { return Ok(None) };
    let matched = matched.map_err(|error| (ErrorCode::INVALID_REGULAR_EXPRESSION, error.to_string()))?;
    Ok(Some(PatternMatch { pattern, topics: visible(context, matched) }))
}

/// Leaves out the topics that the client may not describe.
fn visible(context: &RequestContext, matched: TopicNames) -> TopicNames {
    if !context.broker.access.is_enabled {
        return matched;
    }
    let image = Arc::downgrade(&context.broker.metadata.image());
    let mut last = context.peer.visible_topics.0.lock();
    if let Some(last) = last.as_ref().filter(|last| last.image.ptr_eq(&image) && last.matched == matched) {
        return Arc::clone(&last.visible);
    }
    let may_describe = |name: &&String| context.may(Operation::Describe, Resource::Topic(name));
    let names: Vec<_> = matched.iter().filter(may_describe).collect();
    let visible = match names.len() == matched.len() {
        true => Arc::clone(&matched),
        false => Arc::new(names.into_iter().cloned().collect()),
    };
    *last = Some(Checked { image, matched, visible: Arc::clone(&visible) });
    visible
}
