//! The routes that create, change and delete topics. They send Kafka's requests, so they have the same refusals.

use axum::Json;
use axum::http::StatusCode;
use millstream_api::pipelines::Growth;
use millstream_api::topics::{
    AddPartitionsRequest, ChangeSettingsRequest, CreateTopicRequest, CreatedTopic, DryRunParameters,
};
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_client::Target;
use millstream_wire::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use millstream_wire::create_topics_request::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use millstream_wire::delete_topics_request::DeleteTopicsRequest;
use millstream_wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::settings::RESOURCE_TOPIC;
use crate::admin::extract::{JsonBody, Path, Query};
use crate::admin::gate::Caller;
use crate::admin::hidden_names::HiddenNames;
use crate::admin::kafka::{check, incomplete};
use crate::admin::{AdminParts, Answer, Refused, unprocessable};

const CREATE_TOPICS_VERSION: i16 = 7;
const CREATE_PARTITIONS_VERSION: i16 = 3;
const ALTER_CONFIGS_VERSION: i16 = 1;
/// Later versions name topics by id.
const DELETE_TOPICS_VERSION: i16 = 5;
/// How long the controller may take for a change.
const TIMEOUT_MS: i32 = 20_000;
/// Stands for the cluster's default number of partitions or replicas.
const DEFAULT: i16 = -1;
/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const RESET: i8 = 1;

pub(in crate::admin) async fn create(
    caller: Caller,
    JsonBody(request): JsonBody<CreateTopicRequest>,
) -> Result<(StatusCode, Json<CreatedTopic>), Refused> {
    let CreateTopicRequest { name, partitions, replication_factor, settings } = request;
    caller.require_named(&[(Operation::Create, Resource::Topic(&name))])?;
    let mut configs = Vec::new();
    for (key, value) in settings {
        configs
            .push(CreatableTopicConfig { value: Some(without_unit(&key, value)?.into()), name: key.into() });
    }
    let topic = CreatableTopic {
        name: name.clone().into(),
        num_partitions: partitions.unwrap_or(DEFAULT.into()),
        replication_factor: replication_factor.unwrap_or(DEFAULT),
        assignments: Vec::new(),
        configs,
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, validate_only: false };
    let cluster = caller.kafka();
    let answer = cluster.call_in_version(Target::Any, CREATE_TOPICS_VERSION, &request, |response, _| {
        let result = response.topics.first().ok_or_else(incomplete)?;
        check(result.error_code, result.error_message.as_deref())
    });
    answer.await??;
    Ok((StatusCode::CREATED, Json(CreatedTopic { name })))
}

pub(in crate::admin) async fn change_settings(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<ChangeSettingsRequest>,
) -> Result<StatusCode, Refused> {
    let mut configs = Vec::new();
    for (key, value) in request.settings {
        let value = value.map(|value| without_unit(&key, value)).transpose()?;
        let config_operation = if value.is_some() { SET } else { RESET };
        configs.push(AlterableConfig { name: key.into(), config_operation, value: value.map(Into::into) });
    }
    let resource =
        AlterConfigsResource { resource_type: RESOURCE_TOPIC, resource_name: name.into(), configs };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let cluster = caller.kafka();
    let answer = cluster.call_in_version(Target::Any, ALTER_CONFIGS_VERSION, &request, |response, _| {
        let result = response.responses.first().ok_or_else(incomplete)?;
        check(result.error_code, result.error_message.as_deref())
    });
    answer.await??;
    Ok(StatusCode::NO_CONTENT)
}

pub(in crate::admin) async fn add_partitions(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
    Query(parameters): Query<DryRunParameters>,
    JsonBody(request): JsonBody<AddPartitionsRequest>,
) -> Answer<Growth> {
    let is_dry = parameters.dry_run == Some(true);
    let count = request.partitions;
    let mut warnings = node.pipelines.growth_warnings(&name);
    let mut refusal = node.pipelines.growth_refusal(&name).await;
    // Only a caller who may change the topic learns the refusal.
    let validate_only = is_dry || refusal.is_some();
    if let Some(hidden) = HiddenNames::of(&node, &caller, &name) {
        warnings.iter_mut().chain(&mut refusal).for_each(|text| *text = hidden.hide(text));
    }
    let topics = vec![CreatePartitionsTopic { name: name.into(), count, assignments: None }];
    let request = CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only };
    let cluster = caller.kafka();
    let answer = cluster.call_in_version(Target::Any, CREATE_PARTITIONS_VERSION, &request, |response, _| {
        let result = response.results.first().ok_or_else(incomplete)?;
        check(result.error_code, result.error_message.as_deref())
    });
    answer.await??;
    match refusal {
        Some(why) if !is_dry => Err(Refused(StatusCode::CONFLICT, why)),
        refusal => Ok(Json(Growth { warnings, refusal })),
    }
}

pub(in crate::admin) async fn delete(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, Refused> {
    let request =
        DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: TIMEOUT_MS, ..Default::default() };
    let cluster = caller.kafka();
    let answer = cluster.call_in_version(Target::Any, DELETE_TOPICS_VERSION, &request, |response, _| {
        let result = response.responses.first().ok_or_else(incomplete)?;
        check(result.error_code, result.error_message.as_deref())
    });
    answer.await??;
    Ok(StatusCode::NO_CONTENT)
}

/// Converts a value like that of `retention.ms=7d` to the number that Kafka takes.
fn without_unit(key: &str, value: String) -> Result<String, Refused> {
    match millstream_units::in_unit_of_key(key, &value) {
        Ok(number) => Ok(number.map_or(value, |number| number.to_string())),
        Err(error) => Err(unprocessable(format!("invalid value for {key}: {error}"))),
    }
}
