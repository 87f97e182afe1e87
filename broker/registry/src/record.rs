//! The records of `_schemas`, in the format of Confluent's registry: keys and values are JSON.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The subject in the key of the record with the highest id. Other registries skip keys of the type NOOP, and write
/// tombstones only for those of real subjects.
const LAST_ID_SUBJECT: &str = "__millstream_last_id";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub key: Vec<u8>,
    /// None for a tombstone.
    pub value: Option<Vec<u8>>,
}

impl Record {
    /// Returns the subject, if the record is a version of one.
    pub(crate) fn subject(&self) -> Option<String> {
        match serde_json::from_slice(&self.key) {
            Ok(Key::Schema { subject, .. }) => Some(subject),
            _ => None,
        }
    }
}

/// A key. No subject stands for the whole registry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "keytype", rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Key {
    Schema {
        subject: String,
        version: i32,
    },
    Config {
        subject: Option<String>,
    },
    Mode {
        subject: Option<String>,
    },
    /// Soft deletes the versions up to the one in the value.
    DeleteSubject {
        subject: String,
    },
    /// Removes the soft deleted versions.
    ClearSubject {
        subject: Option<String>,
    },
    Noop {
        subject: Option<String>,
    },
    #[serde(other)]
    Other,
}

impl Key {
    pub(crate) fn last_id() -> Self {
        Self::Noop { subject: Some(LAST_ID_SUBJECT.to_owned()) }
    }

    /// Compaction compares bytes, so the fields are in Confluent's order.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct WithMagic<'a> {
            #[serde(flatten)]
            key: &'a Key,
            magic: u8,
        }
        to_json(&WithMagic { key: self, magic: matches!(self, Self::Schema { .. }).into() })
    }

    pub(crate) fn with(&self, value: &impl Serialize) -> Record {
        Record { key: self.bytes(), value: Some(to_json(value)) }
    }
}

/// Returns a number in the value of a record.
pub(crate) fn number(value: &[u8], field: &str) -> Result<i32, serde_json::Error> {
    i32::deserialize(&serde_json::from_slice::<Value>(value)?[field])
}

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the keys of all maps are strings")
}
