//! The routes that reset and delete consumer groups.

use std::collections::BTreeSet;

use axum::Json;
use axum::http::StatusCode;
use millstream_api::groups::{Group, GroupParameters, GroupReset, GroupStage, ResetGroupParameters};
use millstream_api::pipelines::{ResetOffset, ResetRequest};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_client::Target;
use millstream_pipelines::{commit_reset, group_client, reset_targets};
use millstream_runtime::stage::TopicPartition;
use millstream_wire::delete_groups_request::DeleteGroupsRequest;

use super::{find, unknown_group};
use crate::admin::extract::{JsonBody, Query};
use crate::admin::gate::Caller;
use crate::admin::kafka::{check, incomplete};
use crate::admin::parts::AdminParts;
use crate::admin::stage_names::StageNames;
use crate::admin::survey::Survey;
use crate::admin::topics::unknown_topic;
use crate::admin::{Answer, Refused, refused, unavailable, unprocessable};

const DELETE_GROUPS_VERSION: i16 = 2;

pub(in crate::admin) async fn reset(
    node: AdminParts,
    caller: Caller,
    Query(ResetGroupParameters { name, dry_run }): Query<ResetGroupParameters>,
    JsonBody(request): JsonBody<ResetRequest>,
) -> Answer<GroupReset> {
    let survey = Survey::new(&caller).await?;
    let group = find_unused(&node, &caller, &survey, &name).await?;
    let committed = group.map(|group| group.partitions).unwrap_or_default();
    let mut topics: BTreeSet<String> = request.topics.iter().cloned().collect();
    if topics.is_empty() {
        topics.extend(committed.iter().map(|of| of.topic.clone()));
    }
    if topics.is_empty() {
        let why = format!("group {name} has no committed offsets: name the topics to reset");
        return Err(unprocessable(why));
    }
    let topics = Vec::from_iter(topics);
    let needed: Vec<_> = topics.iter().map(|topic| (Operation::Read, Resource::Topic(topic))).collect();
    caller.require_named(&needed)?;
    let partitions = select(&survey, &topics, &request.partitions).await?;
    let targets = reset_targets(&survey.cluster, &partitions, request.to).await?;
    let mut offsets = Vec::new();
    for (TopicPartition { topic, partition }, to) in partitions.into_iter().zip(targets) {
        let found =
            committed.binary_search_by_key(&(&*topic, partition), |of| (of.topic.as_str(), of.partition));
        let from = found.ok().and_then(|index| committed[index].committed_offset);
        offsets.push(ResetOffset { topic: topic.to_string(), partition, from, to });
    }
    let executed = dry_run != Some(true);
    if executed {
        commit_reset(&group_client(&survey.cluster, &name), &offsets).await?;
    }
    Ok(Json(GroupReset { executed, partitions: offsets }))
}

/// Returns the chosen partitions of each topic, or all of them if none is chosen.
async fn select(survey: &Survey, names: &[String], chosen: &[i32]) -> Result<Vec<TopicPartition>, Refused> {
    let topics = survey.partitions(names).await?;
    let chosen: BTreeSet<i32> = chosen.iter().copied().collect();
    let mut selected = Vec::new();
    for name in names {
        let partitions = topics.get(name).ok_or_else(|| unknown_topic(name))?;
        let count = partitions.len();
        if let Some(unknown) =
            chosen.iter().find(|of| !usize::try_from(**of).is_ok_and(|index| index < count))
        {
            let why = format!("topic {name} has no partition {unknown}: it has {count}, counted from 0");
            return Err(unprocessable(why));
        }
        for of in partitions.iter().filter(|of| chosen.is_empty() || chosen.contains(&of.partition)) {
            if of.leader.is_none() {
                let why = format!("{name}-{} has no leader: see `millstream cluster status`", of.partition);
                return Err(unavailable(why));
            }
            selected.push(TopicPartition { topic: name.as_str().into(), partition: of.partition });
        }
    }
    Ok(selected)
}

pub(in crate::admin) async fn delete(
    node: AdminParts,
    caller: Caller,
    Query(GroupParameters { name }): Query<GroupParameters>,
) -> Result<StatusCode, Refused> {
    let survey = Survey::new(&caller).await?;
    let group = find_unused(&node, &caller, &survey, &name).await?.ok_or_else(|| unknown_group(&name))?;
    let request = DeleteGroupsRequest { groups_names: vec![name.into()] };
    let to = Target::Broker(group.coordinator);
    let answer = survey.cluster.call_in_version(to, DELETE_GROUPS_VERSION, &request, |response, _| {
        check(response.results.first().ok_or_else(incomplete)?.error_code, None)
    });
    answer.await??;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the group if it exists. Fails if it has members, or belongs to a stage, whose state depends on its offsets.
async fn find_unused(
    node: &AdminParts,
    caller: &Caller,
    survey: &Survey,
    name: &str,
) -> Result<Option<Group>, Refused> {
    let stages = StageNames::new(node, caller);
    if stages.has_group(name) {
        let why = match stages.of_group(name) {
            Some(GroupStage { pipeline, stage }) => format!(
                "group {name} belongs to stage {pipeline}/{stage}: pause the stage and run `millstream pipeline reset \
                 {pipeline}/{stage}`, which also resets its state"
            ),
            None => format!("group {name} belongs to a pipeline: ask its owner to reset the pipeline"),
        };
        return Err(refused(StatusCode::CONFLICT, why));
    }
    let group = find(&node.broker, survey, name).await?;
    match group.as_ref().map_or(0, |group| group.members.len()) {
        0 => Ok(group),
        members => {
            let why = format!("group {name} has {members} active member(s): stop its consumers first");
            Err(refused(StatusCode::CONFLICT, why))
        }
    }
}
