//! The route that describes the settings of a topic.

use axum::Json;
use millstream_api::topics::TopicSetting;
use millstream_broker::config::{ConfigSource, ConfigType, Effect, Valid, topic_config};
use millstream_client::Target;
use millstream_wire::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use millstream_wire::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsSynonym};

use crate::admin::extract::Path;
use crate::admin::gate::Caller;
use crate::admin::kafka::{check, incomplete};
use crate::admin::{AdminParts, Answer, Refused};

/// Kafka's `ConfigResource.Type` of topics.
pub(super) const RESOURCE_TOPIC: i8 = 2;
const DESCRIBE_CONFIGS_VERSION: i16 = 4;
const SET_BY_TOPIC: i8 = ConfigSource::DynamicTopic as i8;

pub(in crate::admin) async fn describe(
    node: AdminParts,
    caller: Caller,
    Path(name): Path<String>,
) -> Answer<Vec<TopicSetting>> {
    let resource = DescribeConfigsResource {
        resource_type: RESOURCE_TOPIC,
        resource_name: name.into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: true,
    };
    let is_own = node.broker.own().is_some();
    let cluster = caller.kafka();
    let answer = cluster.call_in_version(Target::Any, DESCRIBE_CONFIGS_VERSION, &request, |response, _| {
        let result = response.results.first().ok_or_else(incomplete)?;
        check(result.error_code, result.error_message.as_deref())?;
        Ok::<_, Refused>(result.configs.iter().map(|config| setting_of(config, is_own)).collect::<Vec<_>>())
    });
    let mut settings = answer.await??;
    settings.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Json(settings))
}

/// `is_own` is false on a worker, whose cluster may be Apache Kafka.
fn setting_of(config: &DescribeConfigsResourceResult<'_>, is_own: bool) -> TopicSetting {
    let definition = topic_config(&config.name).filter(|_| is_own);
    let choices: &[&str] = match definition.map(|of| (of.valid, of.config_type)) {
        Some((Valid::OneOf(choices), _)) => choices,
        Some((_, ConfigType::Boolean)) => &["false", "true"],
        _ => &[],
    };
    let value = config.value.as_deref().map(str::to_owned);
    let is_set = config.config_source == SET_BY_TOPIC;
    let inherited = config.synonyms.iter().find(|synonym| synonym.source != SET_BY_TOPIC);
    TopicSetting {
        name: config.name.to_string(),
        default: if is_set { inherited.and_then(in_unit_of_topic) } else { value.clone() },
        value,
        is_set,
        is_read_only: config.read_only,
        has_effect: definition.is_none_or(|of| of.effect == Effect::Served),
        choices: choices.iter().map(ToString::to_string).collect(),
        meaning: config.documentation.as_deref().unwrap_or_default().to_owned(),
    }
}

/// Converts the value of a broker's key like `log.retention.hours` to the milliseconds of the topic's key.
fn in_unit_of_topic(synonym: &DescribeConfigsSynonym<'_>) -> Option<String> {
    let value = synonym.value.as_deref()?;
    let factor: i64 = match synonym.name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => 1,
    };
    Some(match value.trim().parse::<i64>() {
        Ok(number) if number >= 0 => number.saturating_mul(factor).to_string(),
        _ => value.to_owned(),
    })
}
