//! ApiVersions: lists the APIs that are served, their versions, and the features of the cluster.

use std::sync::atomic::Ordering;

use millstream_wire::api_versions_request::ApiVersionsRequest;
use millstream_wire::api_versions_response::{
    ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use millstream_wire::{ApiKey, ErrorCode};

use crate::admin::{FEATURES, features_epoch};
use crate::api::{Needs, RequestContext};
use crate::broker::Broker;

pub(in crate::api) const NEEDS: Needs = &[];

/// From this version on, the request names the client's software (KIP-511), and the response has features (KIP-584).
const SOFTWARE_VERSION: i16 = 3;
/// From this version on, clients can read a feature whose lowest level is 0 (KAFKA-17492).
const LEVEL_ZERO_VERSION: i16 = 4;

const NO_NODE: i32 = -1;

/// True if a client may send this as its `software.name` or `software.version` (KIP-511).
fn is_valid_software(text: &str) -> bool {
    let edge = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(edge)
        && text.ends_with(edge)
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
}

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: ApiVersionsRequest<'_>,
) -> ApiVersionsResponse<'static> {
    if let Err(error_code) = check(context, &request) {
        return ApiVersionsResponse { error_code, ..Default::default() };
    }
    context.peer.names_software.store(context.version >= SOFTWARE_VERSION, Ordering::Relaxed);
    // Some clients choose the protocol of their group by these keys alone.
    let is_served = |api: &&ApiKey| match api {
        ApiKey::ConsumerGroupHeartbeat | ApiKey::ConsumerGroupDescribe => {
            context.broker.check_consumer_protocol().is_ok()
        }
        _ => true,
    };
    let response = ApiVersionsResponse {
        api_keys: ApiKey::ALL.iter().filter(is_served).map(|&api| served(api)).collect(),
        ..Default::default()
    };
    match context.version {
        ..SOFTWARE_VERSION => response,
        version => with_features(&context.broker, version, response),
    }
}

fn check(context: &RequestContext, request: &ApiVersionsRequest<'_>) -> Result<(), ErrorCode> {
    let has_valid_software = is_valid_software(&request.client_software_name)
        && is_valid_software(&request.client_software_version);
    if context.version >= SOFTWARE_VERSION && !has_valid_software {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    // Since version 5, a client may name the broker that it expects. After this error it forgets the addresses that it
    // knows, and begins with its bootstrap servers again (KIP-1242).
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, NO_NODE) => Ok(()),
        (None, _) | (Some(_), NO_NODE) => Err(ErrorCode::INVALID_REQUEST),
        (Some(cluster_id), node_id) => {
            let own_id = context.broker.metadata.image().cluster_id().to_string();
            let is_expected = cluster_id == own_id && node_id == context.broker.metadata.node_id().0;
            if is_expected { Ok(()) } else { Err(ErrorCode::REBOOTSTRAP_REQUIRED) }
        }
    }
}

fn with_features(
    broker: &Broker,
    version: i16,
    response: ApiVersionsResponse<'static>,
) -> ApiVersionsResponse<'static> {
    let image = broker.metadata.image();
    let supported = FEATURES.iter().map(|feature| SupportedFeatureKey {
        name: feature.name.into(),
        min_version: 0,
        max_version: feature.level_max,
    });
    // As in Kafka, a feature of level 0 is left out.
    let finalized = FEATURES.iter().map(|feature| (feature.name, feature.level(&image)));
    let finalized = finalized.filter(|(_, level)| *level > 0).map(|(name, level)| FinalizedFeatureKey {
        name: name.into(),
        max_version_level: level,
        min_version_level: level,
    });
    ApiVersionsResponse {
        supported_features: supported.filter(|_| version >= LEVEL_ZERO_VERSION).collect(),
        finalized_features_epoch: features_epoch(&image),
        finalized_features: finalized.collect(),
        ..response
    }
}

/// Returns the response to an ApiVersions request in an unknown version: the versions that are served (KIP-511).
pub(in crate::api) fn unsupported() -> ApiVersionsResponse<'static> {
    ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION,
        api_keys: vec![served(ApiKey::ApiVersions)],
        ..Default::default()
    }
}

fn served(api: ApiKey) -> ApiVersion {
    let versions = api.advertised_versions();
    ApiVersion { api_key: api as i16, min_version: *versions.start(), max_version: *versions.end() }
}
