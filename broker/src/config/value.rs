//! Reads the text of a value as its Rust type.

use std::collections::HashSet;
use std::path::PathBuf;

use super::definition::{ConfigType, InvalidValue};

/// A type that a configuration value can have.
pub trait ConfigValue: Sized {
    const TYPE: ConfigType;
    fn parse(text: &str) -> Result<Self, InvalidValue>;
    /// Returns the value of a key whose default is null. Only an `Option` has one.
    fn null() -> Option<Self> {
        None
    }
}

impl ConfigValue for bool {
    const TYPE: ConfigType = ConfigType::Boolean;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        match text.trim() {
            t if t.eq_ignore_ascii_case("true") => Ok(true),
            t if t.eq_ignore_ascii_case("false") => Ok(false),
            _ => Err(InvalidValue::NotABoolean),
        }
    }
}

/// Returns the reason why a text is not a number of this type.
fn refuse_number(text: &str, of_type: ConfigType) -> InvalidValue {
    match (of_type, text.parse::<u64>()) {
        (ConfigType::Short, Ok(_)) => InvalidValue::TooLarge(i16::MAX.into()),
        (ConfigType::Int, Ok(_)) => InvalidValue::TooLarge(i32::MAX.into()),
        (of_type, _) => InvalidValue::NotANumber(of_type),
    }
}

macro_rules! number {
    ($rust:ty, $kafka:ident) => {
        impl ConfigValue for $rust {
            const TYPE: ConfigType = ConfigType::$kafka;
            fn parse(text: &str) -> Result<Self, InvalidValue> {
                text.trim().parse().map_err(|_| refuse_number(text.trim(), ConfigType::$kafka))
            }
        }
    };
}
number!(i16, Short);
number!(i32, Int);
number!(i64, Long);
number!(f64, Double);

impl ConfigValue for String {
    const TYPE: ConfigType = ConfigType::String;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        Ok(text.trim().to_owned())
    }
}

impl ConfigValue for PathBuf {
    const TYPE: ConfigType = ConfigType::String;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        Ok(text.trim().into())
    }
}

/// A comma-separated list. Empty and repeated entries are refused, as in Kafka.
impl<T: ConfigValue> ConfigValue for Vec<T> {
    const TYPE: ConfigType = ConfigType::List;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        if text.trim().is_empty() {
            return Ok(Vec::new());
        }
        let entries: Vec<&str> = text.split(',').map(str::trim).collect();
        let mut seen = HashSet::with_capacity(entries.len());
        for entry in &entries {
            if entry.is_empty() {
                return Err(InvalidValue::EmptyEntry);
            }
            if !seen.insert(*entry) {
                return Err(InvalidValue::Duplicate((*entry).to_owned()));
            }
        }
        entries.into_iter().map(T::parse).collect()
    }
}

impl<T: ConfigValue> ConfigValue for Option<T> {
    const TYPE: ConfigType = T::TYPE;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        T::parse(text).map(Some)
    }
    fn null() -> Option<Self> {
        Some(None)
    }
}

/// The ways in which old records are removed: both, either, or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanupPolicy {
    pub delete: bool,
    pub compact: bool,
}

impl CleanupPolicy {
    pub(super) const NAMES: &'static [&'static str] = &["compact", "delete"];
}

impl ConfigValue for CleanupPolicy {
    const TYPE: ConfigType = ConfigType::List;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        let mut policy = Self { delete: false, compact: false };
        for name in Vec::<String>::parse(text)? {
            match name.as_str() {
                "delete" => policy.delete = true,
                "compact" => policy.compact = true,
                _ => return Err(InvalidValue::NotOneOf(Self::NAMES)),
            }
        }
        Ok(policy)
    }
}

macro_rules! named {
    ($(#[$meta:meta])* $rust:ident { $($variant:ident = $name:literal),* $(,)? }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $rust { $($variant),* }

        impl $rust {
            pub(super) const NAMES: &'static [&'static str] = &[$($name),*];
        }

        impl ConfigValue for $rust {
            const TYPE: ConfigType = ConfigType::String;
            fn parse(text: &str) -> Result<Self, InvalidValue> {
                match text.trim() {
                    $($name => Ok(Self::$variant),)*
                    _ => Err(InvalidValue::NotOneOf(Self::NAMES)),
                }
            }
        }
    };
}

named! {
    /// The codec of batches in the log. `producer` keeps the client's codec.
    CompressionType {
        Uncompressed = "uncompressed",
        Zstd = "zstd",
        Lz4 = "lz4",
        Snappy = "snappy",
        Gzip = "gzip",
        Producer = "producer",
    }
}

named! {
    /// The clock that sets a record's timestamp.
    TimestampType { CreateTime = "CreateTime", LogAppendTime = "LogAppendTime" }
}

named! {
    /// The requirement for signatures of plugins.
    SignaturePolicy { None = "none", Required = "required" }
}

const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// The replica that a consumer reads from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaSelector {
    Leader,
    /// A replica in the consumer's rack, if one is in sync (KIP-392).
    RackAware,
}

impl ConfigValue for ReplicaSelector {
    const TYPE: ConfigType = ConfigType::String;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        match text.trim() {
            "" => Ok(Self::Leader),
            RACK_AWARE_SELECTOR => Ok(Self::RackAware),
            _ => Err(InvalidValue::NotOneOf(&[RACK_AWARE_SELECTOR])),
        }
    }
}

/// The directions in which a group with members may change between the classic and the consumer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPolicy {
    Bidirectional,
    Upgrade,
    Downgrade,
    Disabled,
}

impl MigrationPolicy {
    /// Returns true if a classic group may become a consumer group.
    pub fn allows_upgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    /// Returns true if a consumer group may become a classic group.
    pub fn allows_downgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

impl ConfigValue for MigrationPolicy {
    const TYPE: ConfigType = ConfigType::String;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        // Kafka ignores the case of this key's value.
        match text.trim().to_ascii_lowercase().as_str() {
            "bidirectional" => Ok(Self::Bidirectional),
            "upgrade" => Ok(Self::Upgrade),
            "downgrade" => Ok(Self::Downgrade),
            "disabled" => Ok(Self::Disabled),
            _ => Err(InvalidValue::NotOneOf(&["bidirectional", "upgrade", "downgrade", "disabled"])),
        }
    }
}
