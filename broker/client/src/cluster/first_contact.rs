//! Checks that stages can work with a cluster, before the first of them starts.

use futures_util::future::{BoxFuture, select_ok};
use millstream_wire::ApiKey;

use super::{Cluster, Purpose};
use crate::connection::CallError;
use crate::transport::Target;
use crate::versions::VersionError;

/// The requests without which no stage runs, and whose versions are newest.
const NEEDED: [ApiKey; 7] = [
    ApiKey::Fetch,
    ApiKey::Metadata,
    ApiKey::Produce,
    ApiKey::JoinGroup,
    ApiKey::OffsetFetch,
    ApiKey::OffsetCommit,
    ApiKey::ListOffsets,
];

/// The step at which the first contact with a cluster has failed.
#[derive(Debug, thiserror::Error)]
pub enum ContactError {
    /// No broker has answered the first request, which needs no login.
    #[error(transparent)]
    NoVersions(CallError),
    #[error(transparent)]
    TooOld(VersionError),
    #[error(transparent)]
    NoMetadata(CallError),
    /// None of these brokers answers at the address that it advertises.
    #[error("reach brokers {0:?} at the addresses that they advertise")]
    Advertised(Vec<i32>),
}

impl Cluster {
    /// Asks a broker for its versions and for the other brokers, and connects to one of those.
    pub fn first_contact(&self) -> BoxFuture<'_, Result<(), ContactError>> {
        Box::pin(async move {
            let connection = self.connection((Target::Any, Purpose::Other));
            let versions = connection.versions().await.map_err(ContactError::NoVersions)?;
            for key in NEEDED {
                versions.choose(key).map_err(ContactError::TooOld)?;
            }
            let brokers = self.brokers().await.map_err(ContactError::NoMetadata)?;
            // A broker that is starting lists none yet.
            if brokers.is_empty() {
                return Ok(());
            }
            let reach = |&id: &i32| {
                let connection = self.connection((Target::Broker(id), Purpose::Other));
                Box::pin(async move { connection.check_offered(ApiKey::Fetch).await })
            };
            let attempts: Vec<_> = brokers.iter().map(reach).collect();
            let is_reached = select_ok(attempts).await.is_ok();
            if is_reached { Ok(()) } else { Err(ContactError::Advertised(brokers)) }
        })
    }
}
