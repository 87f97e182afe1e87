//! AlterConfigs: replaces the whole configuration of a topic, of a group, of a broker, or of all brokers. Keys that the
//! request leaves out are reset to their defaults.

use millstream_base::gather::Gather as _;
use millstream_wire::ErrorCode;
use millstream_wire::alter_configs_request::{AlterConfigsRequest, AlterableConfig};
use millstream_wire::alter_configs_response::AlterConfigsResponse;

use super::config_target::{ALTER_NEEDS, ConfigTarget, RequestedResource, alter_each};
use crate::admin::{ConfigChanges, ConfigEdit};
use crate::api::repeated::repeated;
use crate::api::{Needs, Refused, RequestContext};
use crate::broker::Broker;
use crate::metadata::MetadataImage;

pub(in crate::api) const NEEDS: Needs = ALTER_NEEDS;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: AlterConfigsRequest<'_>,
) -> AlterConfigsResponse<'static> {
    let resources = request.resources.into_iter().map(|resource| RequestedResource {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        configs: resource.configs,
    });
    let responses = alter_each(context, resources.collect(), to_edit, request.validate_only).await;
    AlterConfigsResponse { responses, ..Default::default() }
}

fn to_edit(
    _: &Broker,
    image: &MetadataImage,
    target: &ConfigTarget<'_>,
    configs: &[AlterableConfig<'_>],
) -> Result<ConfigEdit, Refused> {
    let own = target.own(image);
    let mut changes: ConfigChanges = own.keys().map(|key| (key.clone(), None)).gather();
    let repeated = repeated(configs.iter().map(|config| &*config.name));
    for config in configs {
        let refused = |what: &str| (ErrorCode::INVALID_REQUEST, format!("{} {what}", config.name));
        let value = config.value.as_deref().ok_or_else(|| refused("is given no value"))?;
        if repeated.contains(&*config.name) {
            return Err(refused("is named twice"));
        }
        changes.insert(config.name.to_string(), Some(value.to_owned()));
    }
    Ok(ConfigEdit { changes, based_on: Some(own) })
}
