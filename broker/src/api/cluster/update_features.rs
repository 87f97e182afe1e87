//! UpdateFeatures: changes the levels of features, by which clients choose their protocol (KIP-584).

use millstream_wire::ErrorCode;
use millstream_wire::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};
use millstream_wire::update_features_response::{UpdatableFeatureResult, UpdateFeaturesResponse};

use crate::admin::LevelChange;
use crate::api::error_code::of_feature;
use crate::api::{Needs, Refused, RequestContext};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Alter, ResourceType::Cluster)];

/// From this version on, a request has types of changes.
const TYPES_VERSION: i16 = 1;
/// From this version on, there are no results for single features.
const ONE_RESULT_VERSION: i16 = 2;

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: UpdateFeaturesRequest<'_>,
) -> Result<UpdateFeaturesResponse<'static>, Refused> {
    context.check_cluster(Operation::Alter)?;
    let mut changes = Vec::with_capacity(request.feature_updates.len());
    for update in &request.feature_updates {
        let change = match (context.version, update.upgrade_type) {
            (..TYPES_VERSION, _) if update.allow_downgrade => LevelChange::Downgrade,
            (..TYPES_VERSION, _) | (_, UPGRADE) => LevelChange::Upgrade,
            (_, SAFE_DOWNGRADE | UNSAFE_DOWNGRADE) => LevelChange::Downgrade,
            (_, other) => {
                let message =
                    format!("unknown type {other} of a change: 1 is an upgrade, 2 and 3 are downgrades");
                return Err((ErrorCode::INVALID_UPDATE_VERSION, message));
            }
        };
        changes.push((&*update.feature, update.max_version_level, change));
    }
    let changed = context.broker.change_features(&changes, request.validate_only).await;
    changed.map_err(|error| (of_feature(&error), error.to_string()))?;
    let result = |update: FeatureUpdateKey<'_>| UpdatableFeatureResult {
        feature: update.feature.into_owned().into(),
        error_code: ErrorCode::NONE,
        error_message: None,
    };
    let results = match context.version < ONE_RESULT_VERSION {
        true => request.feature_updates.into_iter().map(result).collect(),
        false => Vec::new(),
    };
    Ok(UpdateFeaturesResponse { error_message: None, results, ..Default::default() })
}
