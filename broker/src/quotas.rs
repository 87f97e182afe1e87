//! Quotas of clients: how much a user, a client id, or a user with a client id may use of this broker (KIP-13, KIP-124,
//! KIP-546, KIP-599).
//!
//! ```text
//! user, client id -> Limits -> a limit, and the clients that share it -> Meters -> how long the client must wait
//! ```
//! Quotas are documents of the metadata. Each broker measures on its own, as in Kafka. Time is an argument.
//!
//! Without quotas, a request looks at one flag.

mod client_quotas;
mod entity;
mod limits;
mod meters;
mod rate;
mod token_bucket;
mod windows;

pub(crate) use self::client_quotas::ClientQuotas;
pub(crate) use self::entity::{
    EntityName, InvalidQuota, QUOTA, QuotaDocument, QuotaEntity, QuotaKey, check_limit,
};
pub(crate) use self::limits::Client;
