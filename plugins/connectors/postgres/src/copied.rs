//! The list of the tables that get captured changes. It is stored in the tables of offsets.

use std::collections::BTreeMap;

use millstream_sdk::prelude::*;
use postgres_client::{Connection, Row, literal};

use crate::progress::COPY_ROW;

/// The advisory lock on the list.
const LOCK: i64 = 7_883_951_835_605_972_083;

/// The copies, by their names with the schema.
pub(crate) type Copied = BTreeMap<String, Origin>;

/// The way by which the changes of a copy arrive.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) topic: String,
    /// The number of its feed, which is known only while a pipeline is applied.
    pub(crate) sequence: Option<u32>,
    /// True if the changes pass several partitions.
    pub(crate) is_spread: bool,
    /// False if it is only planned. Until its first change, a running sink can't tell its rows from local ones.
    pub(crate) is_registered: bool,
}

impl Origin {
    /// Returns true if the changes of both copies arrive in the order of their source.
    pub(crate) fn is_in_order_with(&self, other: &Self) -> bool {
        !self.is_spread
            && !other.is_spread
            && self.topic == other.topic
            && self.sequence.zip(other.sequence).is_none_or(|(own, other)| own == other)
    }
}

/// Stores that tables are copies, each with its topic and the highest partition so far. This precedes their first rows,
/// and waits for the transactions that [`hold`] the list.
pub(crate) fn register(
    connection: &mut Connection,
    offsets: &str,
    origins: &[(String, String, u32)],
) -> Result<()> {
    if origins.is_empty() {
        return Ok(());
    }
    let known = read(connection, offsets)?;
    let is_new = |(table, topic, partition): &&(String, String, u32)| {
        known.get(table).is_none_or(|known| known.topic != *topic || (*partition > 0 && !known.is_spread))
    };
    let insert = |(table, topic, partition): &(String, String, u32)| {
        format!(
            "INSERT INTO {offsets} AS stored (progress_key, topic, partition, next_offset, refused) \
             VALUES ('copy', {}, {COPY_ROW}, {partition}, {}) ON CONFLICT (progress_key, topic, partition) DO UPDATE \
             SET refused = excluded.refused, \
               next_offset = GREATEST({partition}, CASE stored.refused WHEN excluded.refused THEN stored.next_offset END);",
            literal(table),
            literal(topic)
        )
    };
    let inserts: String = origins.iter().filter(is_new).map(insert).collect();
    if !inserts.is_empty() {
        connection.execute(&format!("SELECT pg_catalog.pg_advisory_xact_lock({LOCK}); {inserts}"))?;
    }
    Ok(())
}

/// Returns the list, and keeps it unchanged until the transaction ends.
pub(crate) fn hold(connection: &mut Connection, offsets: &str) -> Result<Copied> {
    connection.execute(&format!("SELECT pg_catalog.pg_advisory_xact_lock_shared({LOCK})"))?;
    read(connection, offsets)
}

/// Returns the list in the table `offsets`, and in the user's tables with that name in schemas that have a foreign key to
/// or from another. A check may come before any of them exists.
pub(crate) fn read(connection: &mut Connection, offsets: &str) -> Result<Copied> {
    let tables = connection.query(&format!(
        "SELECT c.oid::regclass FROM pg_catalog.pg_class c, pg_catalog.to_regclass({0}) own, pg_catalog.parse_ident({0}) parts \
         WHERE relname = parts[cardinality(parts)]::name AND (c.oid = own OR relkind = 'r' \
           AND pg_catalog.pg_get_userbyid(relowner) = current_user AND pg_catalog.has_schema_privilege(relnamespace, 'USAGE') \
           AND relnamespace IN (SELECT unnest(ARRAY[connamespace, parent.relnamespace]) FROM pg_catalog.pg_constraint \
             JOIN pg_catalog.pg_class parent ON parent.oid = confrelid WHERE parent.relnamespace <> connamespace)) \
         ORDER BY c.oid = own",
        literal(offsets)
    ))?;
    let origin = |row: &Row| Origin {
        topic: row.text(1).to_owned(),
        sequence: None,
        is_spread: row.flag(2),
        is_registered: true,
    };
    let mut copied = Copied::new();
    for table in tables {
        let rows = connection.query(&format!(
            "SELECT topic, refused, next_offset > 0 FROM {} WHERE progress_key = 'copy' AND partition = {COPY_ROW}",
            table.text(0)
        ))?;
        copied.extend(rows.iter().map(|row| (row.text(0).to_owned(), origin(row))));
    }
    Ok(copied)
}
