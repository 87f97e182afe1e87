//! IncrementalAlterConfigs: sets and resets keys of a topic, of a group, of a broker, or of all brokers, and changes the
//! items of lists (KIP-339).

use std::collections::HashSet;

use millstream_wire::ErrorCode;
use millstream_wire::incremental_alter_configs_request::{AlterableConfig, IncrementalAlterConfigsRequest};
use millstream_wire::incremental_alter_configs_response::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};

use super::config_target::{ALTER_NEEDS, ConfigTarget, RequestedResource, alter_each};
use crate::admin::{ConfigChanges, ConfigEdit};
use crate::api::{Needs, Refused, RequestContext};
use crate::broker::Broker;
use crate::config::ConfigType;
use crate::metadata::MetadataImage;

pub(in crate::api) const NEEDS: Needs = ALTER_NEEDS;

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: IncrementalAlterConfigsRequest<'_>,
) -> IncrementalAlterConfigsResponse<'static> {
    let resources = request.resources.into_iter().map(|resource| RequestedResource {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        configs: resource.configs,
    });
    let altered = alter_each(context, resources.collect(), to_edit, request.validate_only).await;
    let responses = altered.into_iter().map(|altered| AlterConfigsResourceResponse {
        error_code: altered.error_code,
        error_message: altered.error_message,
        resource_type: altered.resource_type,
        resource_name: altered.resource_name,
    });
    IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}

fn to_edit(
    broker: &Broker,
    image: &MetadataImage,
    target: &ConfigTarget<'_>,
    configs: &[AlterableConfig<'_>],
) -> Result<ConfigEdit, Refused> {
    let mut changes = ConfigChanges::new();
    for config in configs {
        let value = new_value(broker, image, target, config)?;
        if changes.insert(config.name.to_string(), value).is_some() {
            let message = format!("the request names {} twice", config.name);
            return Err((ErrorCode::INVALID_REQUEST, message));
        }
    }
    let changes_list = configs.iter().any(|config| matches!(config.config_operation, APPEND | SUBTRACT));
    Ok(ConfigEdit { changes, based_on: changes_list.then(|| target.own(image)) })
}

/// Returns the key's new value. `None` resets it to the default.
fn new_value(
    broker: &Broker,
    image: &MetadataImage,
    target: &ConfigTarget<'_>,
    config: &AlterableConfig<'_>,
) -> Result<Option<String>, Refused> {
    let value = || {
        let missing = || (ErrorCode::INVALID_REQUEST, format!("{} is given no value", config.name));
        config.value.as_deref().ok_or_else(missing)
    };
    match config.config_operation {
        SET => value().map(|value| Some(value.to_owned())),
        DELETE => Ok(None),
        operation @ (APPEND | SUBTRACT) => {
            if target.definition(&config.name).is_some_and(|def| def.config_type != ConfigType::List) {
                let message =
                    format!("{} is not a list, so nothing can be appended or subtracted", config.name);
                return Err((ErrorCode::INVALID_CONFIG, message));
            }
            let now = target.value(broker, image, &config.name).unwrap_or_default();
            let mut items: Vec<&str> =
                now.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
            let changed: Vec<&str> = value()?.split(',').map(str::trim).collect();
            let known: HashSet<&str> = changed.iter().copied().collect();
            items.retain(|item| !known.contains(item));
            if operation == APPEND {
                items.extend(changed);
            }
            Ok(Some(items.join(",")))
        }
        other => Err((ErrorCode::INVALID_REQUEST, format!("configuration operation {other} is unknown"))),
    }
}
