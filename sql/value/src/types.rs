//! The types of columns and expressions.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A type of PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Type {
    /// A string literal or NULL, until its use decides.
    Unknown,
    Bool,
    Int2,
    Int4,
    Int8,
    /// With precision and scale.
    Numeric(Option<(u16, i16)>),
    Float4,
    Float8,
    Text,
    /// A length of 0 means any length.
    Varchar(u32),
    /// A length of 0 means any length.
    Char(u32),
    Date,
    Time,
    Timestamp,
    Timestamptz,
    Interval,
    Jsonb,
    Uuid,
    Bytea,
}

impl Type {
    /// Returns the type without its length, precision and scale.
    #[must_use]
    pub fn base(self) -> Self {
        match self {
            Self::Numeric(_) => Self::Numeric(None),
            Self::Varchar(_) => Self::Varchar(0),
            Self::Char(_) => Self::Char(0),
            other => other,
        }
    }

    pub fn is_integer(self) -> bool {
        matches!(self, Self::Int2 | Self::Int4 | Self::Int8)
    }

    pub fn is_number(self) -> bool {
        self.is_integer() || matches!(self, Self::Numeric(_) | Self::Float4 | Self::Float8)
    }

    pub fn is_string(self) -> bool {
        matches!(self, Self::Text | Self::Varchar(_) | Self::Char(_))
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Unknown => "unknown",
            Self::Bool => "boolean",
            Self::Int2 => "smallint",
            Self::Int4 => "integer",
            Self::Int8 => "bigint",
            Self::Numeric(None) => "numeric",
            Self::Numeric(Some((precision, scale))) => return write!(f, "numeric({precision},{scale})"),
            Self::Float4 => "real",
            Self::Float8 => "double precision",
            Self::Text => "text",
            Self::Varchar(0) => "varchar",
            Self::Varchar(length) => return write!(f, "varchar({length})"),
            Self::Char(0) => "bpchar",
            Self::Char(length) => return write!(f, "char({length})"),
            Self::Date => "date",
            Self::Time => "time",
            Self::Timestamp => "timestamp",
            Self::Timestamptz => "timestamptz",
            Self::Interval => "interval",
            Self::Jsonb => "jsonb",
            Self::Uuid => "uuid",
            Self::Bytea => "bytea",
        })
    }
}
