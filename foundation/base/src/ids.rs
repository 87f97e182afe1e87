//! A newtype for every id and offset, with Kafka's names.

use std::fmt;
use std::sync::Arc;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use derive_more::Display;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Longest topic name that Kafka accepts (`Topic.MAX_NAME_LENGTH`).
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// A valid topic name: 1 to 249 characters of `[a-zA-Z0-9._-]`, neither `.` nor `..`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub struct TopicName(Arc<str>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopicNameError {
    #[error("topic name is empty")]
    Empty,
    #[error("topic name can't be \".\" or \"..\"")]
    Dots,
    #[error("topic name has {0} bytes, more than {TOPIC_NAME_BYTES_MAX}")]
    TooLong(usize),
    #[error("topic name has the character {0:?}; allowed are ASCII letters, digits, \".\", \"_\" and \"-\"")]
    Character(char),
}

impl TopicName {
    pub fn new(name: &str) -> Result<Self, TopicNameError> {
        match name {
            "" => return Err(TopicNameError::Empty),
            "." | ".." => return Err(TopicNameError::Dots),
            _ => {}
        }
        if name.len() > TOPIC_NAME_BYTES_MAX {
            return Err(TopicNameError::TooLong(name.len()));
        }
        match name.chars().find(|c| !(c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))) {
            Some(c) => Err(TopicNameError::Character(c)),
            None => Ok(Self(name.into())),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for TopicName {
    type Error = TopicNameError;
    fn try_from(name: String) -> Result<Self, TopicNameError> {
        Self::new(&name)
    }
}

impl From<TopicName> for String {
    fn from(name: TopicName) -> String {
        name.0.as_ref().to_owned()
    }
}

impl std::borrow::Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

/// A client's identity in Kafka's form: its type, a colon, its name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Display)]
pub struct Principal(Arc<str>);

impl Principal {
    /// Returns the principal with this text. The caller must have verified the client's identity.
    pub fn new(text: &str) -> Self {
        assert!(text.contains(':'), "a principal has a type and a name");
        Self(text.into())
    }

    /// Returns the principal of a client on a listener that authenticates nobody.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Returns the principal of a user. The caller must have verified that the client is this user.
    pub fn user(name: &str) -> Self {
        Self(format!("User:{name}").into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name without the type: `alice` for `User:alice`.
    pub fn name(&self) -> &str {
        self.0.split_once(':').map_or("", |(_, name)| name)
    }
}

/// Defines an id that is any text: clients choose it, or a coordinator does.
#[macro_export]
macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
        pub struct $name(std::sync::Arc<str>);

        impl $name {
            pub fn new(text: &str) -> Self {
                Self(text.into())
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }

            pub fn is_empty(&self) -> bool {
                self.0.is_empty()
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }
    };
}

/// A topic's identity. A topic that is deleted and created again gets another one (KIP-516).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
pub struct TopicId(pub Uuid);

/// A partition's number within its topic, from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
pub struct PartitionIndex(pub i32);

/// A partition, identified by its topic's id. Storage and replication use it as their key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[display("{topic_id}-{partition}")]
pub struct TopicIdPartition {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
}

/// A partition, identified by its topic's name, as in the requests of clients.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[display("{topic}-{partition}")]
pub struct TopicPartition {
    pub topic: TopicName,
    pub partition: PartitionIndex,
}

/// A record's position in its partition. Bounds are exclusive unless their doc says otherwise.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display, Default,
)]
pub struct Offset(pub i64);

impl Offset {
    pub const ZERO: Self = Self(0);

    /// Returns the offset that is `count` records further on.
    pub fn plus(self, count: i64) -> Self {
        Self(self.0 + count)
    }
}

/// Counts the leaders of a partition. Each batch has the epoch of its leader. It fences old leaders (KIP-101).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaderEpoch(pub i32);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
pub struct BrokerId(pub i32);

/// The cluster's identity, which never changes. Displayed as in Kafka: 22 characters of URL-safe base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Display)]
#[display("{}", BASE64_URL_SAFE_NO_PAD.encode(_0))]
pub struct ClusterId(pub Uuid);

/// An idempotent producer's identity. The cluster assigns it, and never reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProducerId(pub i64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProducerEpoch(pub i16);

/// A producer with its epoch. A higher epoch fences all earlier instances of the producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[display("{} in epoch {}", id.0, epoch.0)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

text_id! {
    /// A transactional id, chosen by its producer (`transactional.id`). Transactions of one id follow each other.
    TransactionalId
}

/// A coordinator's decision on a transaction. Brokers send it to each other, so its fields must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionEnd {
    /// With the epoch that the marker gets.
    pub producer: Producer,
    pub is_commit: bool,
    pub coordinator_epoch: i32,
    /// True if the marker's epoch is higher than that of the transaction's batches (transactions v2).
    pub raises_epoch: bool,
    /// The number of the attempt to end the transaction, ascending in each coordinator epoch. `None` if an
    /// administrator ends the transaction.
    pub attempt: Option<u64>,
}

impl TransactionEnd {
    /// Returns the producer's epoch in the transaction.
    pub fn transaction_epoch(&self) -> ProducerEpoch {
        ProducerEpoch(self.producer.epoch.0.saturating_sub(i16::from(self.raises_epoch)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_ids_look_like_kafkas() {
        // From `Uuid.toString()` of kafka-clients.
        let id = ClusterId(Uuid::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef));
        assert_eq!(id.to_string(), "ASNFZ4mrze8BI0VniavN7w");
        assert_eq!(ClusterId(Uuid::from_u128(u128::MAX)).to_string(), "_____________________w");
    }
}
