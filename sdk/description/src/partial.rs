//! Partials: records that the host has added up before a shuffle.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Has the JSON of a [`Partial`]. Only the host sets it for a plugin with [`Combines`].
pub const PARTIAL_HEADER: &str = "millstream.partial";

/// Lets the host replace records that have equal keys, headers and other `fields` by the latest one, with a [`Partial`].
///
/// The plugin gets single records, too. If it rejects a partial, the call is repeated with single records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Combines {
    /// The fields that are added up. Nothing is combined if one of them is nested, or is a part of the group.
    pub numbers: Vec<String>,
    /// The timestamps of a partial's records give the same quotient when divided by this.
    pub slice_ms: Option<u64>,
}

/// The totals of several records, including the one that carries them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partial {
    /// The number of records.
    pub count: u64,
    /// Their least timestamp.
    pub earliest: i64,
    /// The fields that a record has had, at least as null.
    pub numbers: BTreeMap<String, PartialNumbers>,
}

/// The numbers of one field. They are decimal texts, so that no parser rounds them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialNumbers {
    /// The number of records in which it is a number.
    pub count: u64,
    /// The exact sum.
    pub sum: String,
    /// The least number.
    pub min: Option<String>,
    /// The greatest number.
    pub max: Option<String>,
}
