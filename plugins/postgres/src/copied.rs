//! The list of the tables that get captured changes. All sinks with one table of offsets share it.

use std::collections::BTreeMap;

use millstream_sdk::prelude::*;
use postgres_client::{Connection, Row, literal};

use crate::progress::COPY_ROW;

const UNDEFINED_TABLE: &str = "42P01";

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

/// Stores that a table is a copy, with its topic and the highest partition so far. This precedes its first row, and
/// waits for the transactions that [`hold`] the list.
pub(crate) fn register(
    connection: &mut Connection,
    offsets: &str,
    table: &str,
    topic: &str,
    partition: u32,
) -> Result<()> {
    connection.execute(&format!(
        "SELECT pg_catalog.pg_advisory_xact_lock({}); \
         INSERT INTO {offsets} AS stored (progress_key, topic, partition, next_offset, refused) \
         VALUES ('copy', {}, {COPY_ROW}, {partition}, {}) ON CONFLICT (progress_key, topic, partition) DO UPDATE \
         SET refused = excluded.refused, \
           next_offset = GREATEST({partition}, CASE stored.refused WHEN excluded.refused THEN stored.next_offset END)",
        lock_key(offsets), literal(table), literal(topic)
    ))?;
    Ok(())
}

/// Returns the list, and keeps it unchanged until the transaction ends.
pub(crate) fn hold(connection: &mut Connection, offsets: &str) -> Result<Copied> {
    connection.execute(&format!("SELECT pg_catalog.pg_advisory_xact_lock_shared({})", lock_key(offsets)))?;
    read(connection, offsets)
}

/// Returns the list in the table `offsets`.
pub(crate) fn read(connection: &mut Connection, offsets: &str) -> Result<Copied> {
    let rows = connection.query(&format!(
        "SELECT topic, refused, next_offset > 0 FROM {offsets} WHERE progress_key = 'copy' AND partition = {COPY_ROW}"
    ));
    let origin = |row: &Row| Origin { topic: row.text(1).to_owned(), sequence: None, is_spread: row.flag(2) };
    match rows {
        // A check may come before the sink has created that table.
        Err(failure) if failure.code == UNDEFINED_TABLE => Ok(Copied::new()),
        rows => Ok(rows?.iter().map(|row| (row.text(0).to_owned(), origin(row))).collect()),
    }
}

fn lock_key(offsets: &str) -> String {
    format!("{}::regclass::oid::int, {COPY_ROW}", literal(offsets))
}
