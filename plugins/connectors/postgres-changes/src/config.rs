//! The configuration of the source.

use millstream_sdk::ConfigSchema;
use millstream_sdk::run::connector;
use millstream_sdk::schema::Either;
use postgres_client::Settings;
use serde::Deserialize;

use crate::hash::hash;

/// The position has an entry for each table, and at most 64 KiB.
const TABLES_MAX: usize = 400;
const NAME_BYTES_MAX: usize = 63;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields, remote = "Self")]
pub(crate) struct Config {
    /// {host, port, database, user, password: {secret: NAME}, tls, timeout_ms}: the database.
    #[serde(deserialize_with = "postgres_client::read_settings")]
    #[schema(Settings)]
    pub(crate) connection: Settings,
    /// Up to 400 tables as SQL names them, like public.orders, or {name, topic, exclude, only}.
    #[schema(Vec<Either<String, TableConfig>>)]
    #[serde(deserialize_with = "tables")]
    pub(crate) tables: Vec<TableConfig>,
    /// The topic of a table, like "shop.{schema}.{table}". `to` must list the results. Default: the first topic of
    /// `to`.
    pub(crate) topic: Option<String>,
    /// `debezium` writes {before, after, source, op}. With `rows`, the value is the new row, and a delete is a
    /// tombstone. Default: `debezium`.
    #[serde(default)]
    pub(crate) format: Format,
    /// Produces the existing rows first. Default: `true`.
    #[serde(default = "yes")]
    pub(crate) snapshot: bool,
    /// The handling of a TRUNCATE. `skip` logs a warning. Default: `record`, but `stop` with `format: rows`.
    on_truncate: Option<OnTruncate>,
    /// The handling of large (TOAST) values that an UPDATE leaves unchanged. Default: `read`.
    #[serde(default)]
    pub(crate) unchanged_values: Unchanged,
    /// Produces rows again after ALTER TABLE has changed or attached them, also with `snapshot: false`.
    /// Default: `true`.
    #[serde(default = "yes")]
    pub(crate) read_again: bool,
    /// The handling of rows that vanish without a DELETE, as with a dropped partition. `stop` stops the source until
    /// you apply another value. `reload` produces a TRUNCATE and all rows. `skip` leaves them in the topic, logs a
    /// warning, and counts `alterations_skipped`. Default: `stop`.
    #[serde(default)]
    pub(crate) on_stale_rows: OnStaleRows,
    /// The replication slot, which the source creates if it is missing. Two sources can't share one.
    /// Default: `millstream_PIPELINE_SOURCE_HASH`.
    slot: Option<String>,
    /// A publication that you keep yourself, and that the source never changes. Default: the source keeps one with the
    /// slot's name.
    pub(crate) publication: Option<String>,
    /// The largest row or change, as text. The plugin needs up to 16 times as much memory. Default: `4MiB`.
    #[serde(default = "default_max_row_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    pub(crate) max_row_bytes: usize,
}

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TableConfig {
    /// The table as SQL names it, like public.orders or public."Orders".
    pub(crate) name: String,
    /// The topic of this table.
    pub(crate) topic: Option<String>,
    /// Columns to leave out.
    #[serde(default)]
    pub(crate) exclude: Vec<String>,
    /// Leaves out the rows of tables that inherit from it, like ONLY in SQL. Default: `false`.
    #[serde(default)]
    pub(crate) only: bool,
}

#[derive(Clone, Copy, Deserialize, Default, PartialEq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    #[default]
    Debezium,
    Rows,
}

#[derive(Clone, Copy, Deserialize, PartialEq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OnTruncate {
    Record,
    Skip,
    Stop,
}

#[derive(Clone, Copy, Deserialize, Default, PartialEq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OnStaleRows {
    #[default]
    Stop,
    Skip,
    Reload,
}

#[derive(Clone, Copy, Deserialize, Default, PartialEq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Unchanged {
    Placeholder,
    #[default]
    Read,
    Stop,
}

impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let config = Self::deserialize(deserializer)?;
        config.validate().map_err(serde::de::Error::custom)?;
        Ok(config)
    }
}

impl Config {
    pub(crate) fn slot(&self) -> String {
        self.slot.clone().unwrap_or_else(source_name)
    }

    pub(crate) fn on_truncate(&self) -> OnTruncate {
        self.on_truncate.unwrap_or(if self.format == Format::Rows {
            OnTruncate::Stop
        } else {
            OnTruncate::Record
        })
    }

    /// Returns false if nothing would follow from rows that change without events.
    pub(crate) fn watches_tables(&self) -> bool {
        self.read_again || self.on_stale_rows != OnStaleRows::Skip
    }

    fn validate(&self) -> Result<(), String> {
        if self.tables.is_empty() || self.tables.len() > TABLES_MAX {
            return Err(format!("`tables` must name 1 to {TABLES_MAX} tables: use several sources for more"));
        }
        let is_slot = |name: &String| {
            (1..=NAME_BYTES_MAX).contains(&name.len())
                && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        };
        if !self.slot.iter().all(is_slot) {
            return Err(format!(
                "`slot` must have 1 to {NAME_BYTES_MAX} lower-case letters, digits and underscores"
            ));
        }
        if self.format == Format::Rows && self.on_truncate == Some(OnTruncate::Record) {
            return Err(
                "plain rows have no record for a TRUNCATE: set `on_truncate` to skip or stop".to_owned()
            );
        }
        if self.on_stale_rows == OnStaleRows::Reload && (self.format == Format::Rows || !self.snapshot) {
            return Err("`on_stale_rows: reload` needs `format: debezium` and `snapshot: true`".to_owned());
        }
        let mut topics = self.tables.iter().flat_map(|table| &table.topic).chain(&self.topic);
        match topics.find(|topic| topic.replace("{schema}", "").replace("{table}", "").contains(['{', '}'])) {
            Some(topic) => {
                Err(format!("the topic {topic:?} may have only {{schema}} and {{table}} in braces"))
            }
            None => Ok(()),
        }
    }
}

/// Returns the name of this source in PostgreSQL: that of its replication connections, and by default that of its slot.
pub(crate) fn source_name() -> String {
    let connector::Identity { cluster, pipeline, name, .. } = connector::identity();
    default_slot(&cluster, &pipeline, &name)
}

/// The hash keeps sources apart whose names look alike here, and those of different clusters.
fn default_slot(cluster: &str, pipeline: &str, name: &str) -> String {
    let hash = hash(format!("{cluster}/{pipeline}/{name}").bytes());
    let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '_' };
    let front: String =
        format!("millstream_{pipeline}_{name}").chars().map(plain).take(NAME_BYTES_MAX - 9).collect();
    format!("{front}_{hash:08x}")
}

fn tables<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<TableConfig>, D::Error> {
    let table = |written| match written {
        serde_json::Value::String(name) => {
            Ok(TableConfig { name, topic: None, exclude: Vec::new(), only: false })
        }
        other => serde_json::from_value(other)
            .map_err(|error| serde::de::Error::custom(format!("`tables`: {error}"))),
    };
    Vec::deserialize(deserializer)?.into_iter().map(table).collect()
}

fn yes() -> bool {
    true
}

fn default_max_row_bytes() -> usize {
    4 << 20
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mistakes_are_named_without_the_password() {
        let connection = json!({"host": "db", "database": "shop", "user": "ada"});
        let with_password = json!({"host": "db", "database": "shop", "user": "ada", "password": "hunter2"});
        for (key, value, reason) in [
            ("tables", json!([]), "1 to 400 tables"),
            ("tables", json!([{"name": "a", "topik": "b"}]), "unknown field `topik`"),
            ("slot", json!("My-Slot"), "lower-case letters"),
            ("topic", json!("shop.{name}"), "only {schema} and {table}"),
            ("connection", with_password, "must be {secret: NAME}"),
        ] {
            let mut config = json!({"connection": connection, "tables": ["a", {"name": "b"}]});
            assert!(serde_json::from_value::<Config>(config.clone()).is_ok());
            config[key] = value;
            let error = serde_json::from_value::<Config>(config).err().unwrap().to_string();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn each_source_has_its_own_valid_slot() {
        let slot = default_slot("one", "Shop-1", "db");
        assert!(slot.starts_with("millstream_shop_1_db_"), "{slot}");
        assert_ne!(slot, default_slot("two", "Shop-1", "db"));
        assert_ne!(slot, default_slot("one", "shop_1", "db"));
        assert_eq!(default_slot("one", &"é".repeat(99), "db").len(), NAME_BYTES_MAX);
    }
}
