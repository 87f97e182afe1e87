//! ListConfigResources: lists the topics, the brokers, and the groups that have a configuration (KIP-1142).

use millstream_wire::ErrorCode;
use millstream_wire::list_config_resources_request::ListConfigResourcesRequest;
use millstream_wire::list_config_resources_response::{ConfigResource, ListConfigResourcesResponse};

use super::describe_configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::api::{Needs, RequestContext};
use crate::security::acl::{Operation, ResourceType};

/// As in Kafka, a client with this permission sees all topics.
pub(in crate::api) const NEEDS: Needs = &[(Operation::DescribeConfigs, ResourceType::Cluster)];

/// The types that Kafka knows. Only topics, brokers and groups are listed.
const KNOWN: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

/// The first version that lists more than metrics of clients.
const WITH_TYPES: i16 = 1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: ListConfigResourcesRequest,
) -> Result<ListConfigResourcesResponse<'static>, ErrorCode> {
    context.check_cluster(Operation::DescribeConfigs).map_err(|(code, _)| code)?;
    let types = request.resource_types;
    if types.iter().any(|wanted| !KNOWN.contains(wanted)) {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    let lists = |listed: i8| context.version >= WITH_TYPES && (types.is_empty() || types.contains(&listed));
    let image = context.broker.metadata.image();
    let mut config_resources = Vec::new();
    if lists(BROKER) {
        config_resources.extend(image.alive_brokers().map(|known| resource(BROKER, known.id.0.to_string())));
    }
    if lists(TOPIC) {
        config_resources.extend(image.all_listed().map(|topic| resource(TOPIC, topic.name().to_string())));
    }
    if lists(GROUP) {
        config_resources.extend(image.configured_groups().map(|group| resource(GROUP, group)));
    }
    Ok(ListConfigResourcesResponse { config_resources, ..Default::default() })
}

fn resource(resource_type: i8, name: String) -> ConfigResource<'static> {
    ConfigResource { resource_name: name.into(), resource_type }
}
