//! The API versions that the client supports, and the choice of one that a broker supports, too.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use millstream_wire::ApiKey;
use millstream_wire::api_versions_response::ApiVersionsResponse;

/// Returns the versions for which the client's requests and answers are written. Requests about offsets name topics by
/// id (Fetch 13, OffsetCommit 10, OffsetFetch 10, TxnOffsetCommit 6), and Metadata 10 returns the ids. Produce names
/// topics by name, and so stays below 13. From Produce 12 and EndTxn 5 on, the brokers add partitions to transactions
/// by themselves, and each transaction has an epoch of its own (KIP-890).
pub(crate) const fn spoken_versions(key: ApiKey) -> Option<RangeInclusive<i16>> {
    Some(match key {
        ApiKey::ApiVersions => 0..=3,
        ApiKey::Metadata => 10..=12,
        ApiKey::FindCoordinator => 1..=3,
        ApiKey::JoinGroup => 4..=9,
        ApiKey::SyncGroup => 3..=5,
        ApiKey::Heartbeat => 3..=4,
        ApiKey::LeaveGroup => 3..=5,
        ApiKey::OffsetFetch => 10..=10,
        ApiKey::OffsetCommit => 10..=10,
        ApiKey::ListOffsets => 2..=7,
        ApiKey::Fetch => 13..=13,
        ApiKey::InitProducerId => 0..=5,
        ApiKey::TxnOffsetCommit => 6..=6,
        ApiKey::EndTxn => 5..=5,
        ApiKey::Produce => 3..=12,
        ApiKey::DescribeConfigs => 1..=4,
        // From version 6 on, a group that does not exist is an error.
        ApiKey::DescribeGroups => 0..=5,
        ApiKey::ListTransactions => 0..=0,
        _ => return None,
    })
}

/// The broker and this client have no common version of an API.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("agree on a version of {key}: the broker offers {offered:?}, this client supports {spoken:?}")]
pub struct VersionError {
    key: ApiKey,
    offered: Option<RangeInclusive<i16>>,
    spoken: Option<RangeInclusive<i16>>,
}

/// The versions that a broker supports.
#[derive(Debug, Clone, Default)]
pub(crate) struct OfferedVersions(HashMap<i16, RangeInclusive<i16>>);

impl OfferedVersions {
    pub(crate) fn new(response: &ApiVersionsResponse<'_>) -> Self {
        let keys = response.api_keys.iter();
        Self(keys.map(|offer| (offer.api_key, offer.min_version..=offer.max_version)).collect())
    }

    /// Returns the highest version that both sides support.
    pub(crate) fn choose(&self, key: ApiKey) -> Result<i16, VersionError> {
        let (offered, spoken) = (self.0.get(&i16::from(key)).cloned(), spoken_versions(key));
        if let (Some(offered), Some(spoken)) = (&offered, &spoken) {
            let highest = *offered.end().min(spoken.end());
            if highest >= *offered.start().max(spoken.start()) {
                return Ok(highest);
            }
        }
        Err(VersionError { key, offered, spoken })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_wire::api_versions_response::ApiVersion;

    fn choose(min_version: i16, max_version: i16) -> Option<i16> {
        let offer = ApiVersion { api_key: ApiKey::Produce.into(), min_version, max_version };
        let response = ApiVersionsResponse { api_keys: vec![offer], ..Default::default() };
        OfferedVersions::new(&response).choose(ApiKey::Produce).ok()
    }

    #[test]
    fn the_highest_common_version_is_chosen() {
        assert_eq!(choose(0, 10), Some(10), "theirs is lower");
        assert_eq!(choose(4, 99), Some(12), "ours is lower");
        assert_eq!(choose(12, 12), Some(12), "one in common");
        assert_eq!(choose(13, 18), None, "too new");
        assert_eq!(choose(0, 2), None, "too old");
        assert_eq!(choose(9, 5), None, "nonsense");
    }

    #[test]
    fn an_api_that_is_not_offered_is_named() {
        let error = OfferedVersions::default().choose(ApiKey::Produce).unwrap_err();
        assert!(error.to_string().contains("Produce"), "{error}");
    }

    #[test]
    fn supported_versions_can_be_encoded() {
        for &key in ApiKey::ALL {
            let Some(spoken) = spoken_versions(key) else { continue };
            assert!(spoken.end() <= key.versions().end(), "{key}");
            assert!(spoken.start() >= key.versions().start(), "{key}");
        }
    }
}
