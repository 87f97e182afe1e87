//! The JSON of Confluent's API. Unknown fields are ignored.

use std::fmt;
use std::str::FromStr;

use md5::{Digest as _, Md5};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// Defines an enum whose values have names in capitals. They are read in any case.
macro_rules! named {
    ($(#[$doc:meta])* $name:ident, $kind:literal, { $($(#[$attribute:meta])* $value:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String")]
        pub enum $name {
            $($(#[$attribute])* #[serde(rename = $text)] $value,)*
        }

        impl $name {
            pub const ALL: &'static [Self] = &[$(Self::$value),*];

            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$value => $text,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let found = Self::ALL.iter().copied().find(|value| value.as_str().eq_ignore_ascii_case(text));
                found.ok_or_else(|| format!("{text:?} is not a {}; valid are {}", $kind, [$($text),*].join(", ")))
            }
        }

        impl TryFrom<String> for $name {
            type Error = String;

            fn try_from(text: String) -> Result<Self, String> {
                text.parse()
            }
        }
    };
}

named! {
    SchemaType, "schema type", {
        #[default]
        Avro = "AVRO",
        Protobuf = "PROTOBUF",
        Json = "JSON",
    }
}

named! {
    /// The check of a new version. Backward means that it reads the data of the latest version, forward that the latest
    /// version reads its data. A transitive level compares it with all live versions.
    Level, "compatibility level", {
        None = "NONE",
        #[default]
        Backward = "BACKWARD",
        BackwardTransitive = "BACKWARD_TRANSITIVE",
        Forward = "FORWARD",
        ForwardTransitive = "FORWARD_TRANSITIVE",
        Full = "FULL",
        FullTransitive = "FULL_TRANSITIVE",
    }
}

named! {
    Mode, "mode", {
        #[default]
        ReadWrite = "READWRITE",
        ReadOnly = "READONLY",
        /// As the global mode, it also holds for subjects with a mode of their own.
        ReadOnlyOverride = "READONLY_OVERRIDE",
        Import = "IMPORT",
    }
}

/// Another schema that a schema uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The name in the schema's text: that of an Avro type, the path of an import, or a `$ref`.
    pub name: String,
    pub subject: String,
    /// In a request, -1 stands for the latest version.
    pub version: i32,
}

/// All that an id stands for.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schema {
    #[serde(default, deserialize_with = "or_default")]
    pub schema_type: SchemaType,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// Stored for clients, like the rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
    #[serde(rename = "schema")]
    pub text: String,
}

impl Schema {
    pub fn new(schema_type: SchemaType, text: impl Into<String>) -> Self {
        Self { schema_type, text: text.into(), ..Self::default() }
    }

    pub(crate) fn guid(&self) -> Guid {
        let mut hash = Md5::new();
        hash.update(&self.text);
        for Reference { name, subject, version } in &self.references {
            hash.update(name);
            hash.update(subject);
            hash.update(version.to_be_bytes());
        }
        for more in self.metadata.iter().chain(&self.rule_set) {
            hash.update(more.to_string());
        }
        Guid(hash.finalize().into())
    }
}

/// The body of a request that registers, looks up or checks a schema.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSchema {
    /// Needs the mode IMPORT, like a GUID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// Without the mode IMPORT, it must be the subject's next version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    #[serde(flatten)]
    pub schema: Schema,
}

impl From<Schema> for NewSchema {
    fn from(schema: Schema) -> Self {
        Self { schema, ..Self::default() }
    }
}

/// The tags that a request wants the registry to write into its schema, or to remove from it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Tags {
    schema_tags_to_add: Option<Vec<Value>>,
    schema_tags_to_remove: Option<Vec<Value>>,
}

impl Tags {
    pub(crate) fn has_changes(&self) -> bool {
        self.schema_tags_to_add.iter().chain(&self.schema_tags_to_remove).any(|tags| !tags.is_empty())
    }
}

/// A version of a subject, in answers and in `_schemas`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionBody {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    #[serde(flatten)]
    pub schema: Schema,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
}

/// A place where an id is used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectVersion {
    pub subject: String,
    pub version: i32,
}

/// The answer to a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compatibility {
    pub is_compatible: bool,
    /// Only with `?verbose=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<Vec<String>>,
}

/// The body of a refusal. Java's client fails on any other field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    pub error_code: u32,
    pub message: String,
}

/// The hash of a schema, which is the same in every registry. Its text is that of a UUID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guid(pub [u8; 16]);

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

impl Guid {
    pub fn parse(text: &str) -> Option<Self> {
        let hex = text.replace('-', "");
        let is_valid = hex.len() == 32 && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
        u128::from_str_radix(&hex, 16).ok().filter(|_| is_valid).map(|number| Self(number.to_be_bytes()))
    }
}

/// Reads `null` like a missing field.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}
