//! The API versions that the client supports, and the choice of one that a broker supports, too.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use millstream_wire::ApiKey;
use millstream_wire::api_versions_response::ApiVersionsResponse;

/// The oldest Apache Kafka that has all versions below: it brought Fetch 13.
pub const OLDEST_KAFKA: &str = "3.1";

/// The feature whose level 2 turns on [`TransactionProtocol::Implicit`].
const TRANSACTION_FEATURE: &str = "transaction.version";

/// Returns the versions for which the client's requests and answers are written. Fetch 13 names topics by id, and
/// Metadata 10 returns the ids. Requests about offsets have both, and their version decides which is sent: the id from
/// OffsetCommit 10, OffsetFetch 10 and TxnOffsetCommit 6 on. Produce names topics by name, and so stays below 13.
pub(crate) const fn spoken_versions(key: ApiKey) -> Option<RangeInclusive<i16>> {
    Some(match key {
        ApiKey::ApiVersions => 0..=3,
        ApiKey::Metadata => 10..=12,
        ApiKey::FindCoordinator => 1..=3,
        ApiKey::JoinGroup => 4..=9,
        ApiKey::SyncGroup => 3..=5,
        ApiKey::Heartbeat => 3..=4,
        ApiKey::LeaveGroup => 3..=5,
        ApiKey::OffsetFetch => 8..=10,
        ApiKey::OffsetCommit => 7..=10,
        ApiKey::ListOffsets => 2..=7,
        ApiKey::Fetch => 13..=13,
        ApiKey::InitProducerId => 0..=5,
        ApiKey::TxnOffsetCommit => 3..=6,
        ApiKey::EndTxn => 3..=5,
        // Later versions are for brokers.
        ApiKey::AddPartitionsToTxn => 3..=3,
        ApiKey::AddOffsetsToTxn => 3..=3,
        ApiKey::CreateTopics => 5..=7,
        ApiKey::Produce => 3..=12,
        ApiKey::CreatePartitions => 0..=3,
        // Later versions name topics by id.
        ApiKey::DeleteTopics => 1..=5,
        ApiKey::DeleteRecords | ApiKey::DeleteGroups => 0..=2,
        ApiKey::IncrementalAlterConfigs => 0..=1,
        ApiKey::DescribeConfigs => 1..=4,
        // From version 6 on, a group that does not exist is an error.
        ApiKey::DescribeGroups => 0..=5,
        ApiKey::ConsumerGroupDescribe => 0..=1,
        ApiKey::ListGroups => 0..=5,
        ApiKey::ListTransactions => 0..=0,
        _ => return None,
    })
}

/// The way in which partitions and offsets become part of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransactionProtocol {
    /// The producer adds them with requests of their own, and keeps its epoch from one transaction to the next. For
    /// Apache Kafka 3, and for later versions until `transaction.version` is raised to 2.
    Explicit,
    /// The brokers add them, and each transaction has an epoch of its own (KIP-890).
    Implicit,
}

impl TransactionProtocol {
    /// Returns the highest version of a request in this protocol. Brokers tell the protocol by the version.
    pub(crate) const fn version_max(self, key: ApiKey) -> i16 {
        match (self, key) {
            (Self::Explicit, ApiKey::Produce) => 11,
            (Self::Explicit, ApiKey::EndTxn | ApiKey::TxnOffsetCommit) => 4,
            _ => i16::MAX,
        }
    }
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
pub(crate) struct OfferedVersions {
    apis: HashMap<i16, RangeInclusive<i16>>,
    transaction_level: i16,
}

impl OfferedVersions {
    pub(crate) fn new(response: &ApiVersionsResponse<'_>) -> Self {
        let keys = response.api_keys.iter();
        let feature = response.finalized_features.iter().find(|feature| feature.name == TRANSACTION_FEATURE);
        Self {
            apis: keys.map(|offer| (offer.api_key, offer.min_version..=offer.max_version)).collect(),
            transaction_level: feature.map_or(0, |feature| feature.max_version_level),
        }
    }

    /// Returns the protocol of transactions that all brokers of the cluster know.
    pub(crate) fn transaction_protocol(&self) -> TransactionProtocol {
        if self.transaction_level >= 2 {
            TransactionProtocol::Implicit
        } else {
            TransactionProtocol::Explicit
        }
    }

    /// Returns the highest version that both sides support.
    pub(crate) fn choose(&self, key: ApiKey) -> Result<i16, VersionError> {
        let (offered, spoken) = (self.apis.get(&i16::from(key)).cloned(), spoken_versions(key));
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
