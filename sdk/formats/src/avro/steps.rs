//! The steps that convert a payload to JSON. Their order is the writer's, and their names and forms are the reader's.

use super::logical::{Binary, Whole};
use crate::json::Text;

/// The steps of a schema, or of a pair of schemas.
pub(crate) struct Plan {
    pub(super) root: Step,
    pub(super) records: Vec<Members>,
    /// For each enum, the steps of its symbols.
    pub(super) enums: Vec<Vec<Step>>,
    /// The first field that has two names: the writer's and the reader's.
    pub(crate) renamed: Option<(String, String)>,
}

/// A plain tag makes the `match` of the decoder one jump.
#[repr(u8)]
pub(super) enum Step {
    Null,
    Boolean,
    Int(Whole),
    Long(Whole),
    Float,
    Double,
    /// An int or a long that is read as a float or a double.
    WholeAsFraction,
    FloatAsDouble,
    Bytes(Binary),
    Fixed(usize, Binary),
    String {
        is_uuid: bool,
    },
    /// Debezium's record of a scale and an unscaled value.
    ScaledDecimal,
    Array(Box<Step>),
    Map(Box<Step>),
    /// No branch is a union itself.
    Union(Vec<Step>),
    Wrapped(Box<Wrapper>),
    /// A place in [`Plan::records`].
    Record(usize),
    /// A place in [`Plan::enums`].
    Enum(usize),
    /// Reads nothing, and writes this JSON.
    Constant(Box<Text>),
    /// Reads these bytes in place of the payload.
    Default(Vec<u8>, Box<Step>),
    /// Reads a value, and writes nothing.
    Skip(Box<Step>),
    /// Fails with this reason. Records that have no such value are still read.
    Refuse(String),
}

/// A branch of a union that is written as `{"branch": value}`.
pub(super) struct Wrapper {
    /// `{"branch":`
    pub(super) prefix: Text,
    pub(super) step: Step,
    /// Set if only rare values are wrapped: true if these are the strings.
    pub(super) only_strings: Option<bool>,
}

#[derive(Default)]
pub(super) struct Members {
    pub(super) members: Vec<Member>,
    /// The places of the members in the order of the reader, if that is another order.
    pub(super) order: Option<Vec<usize>>,
    /// True if the reader has no field, so no prefix opens the object.
    pub(super) is_empty: bool,
}

pub(super) struct Member {
    pub(super) name: String,
    /// `{"name":` or `,"name":`, and nothing for a field that is skipped.
    pub(super) prefix: Text,
    pub(super) step: Step,
}
