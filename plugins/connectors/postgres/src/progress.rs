//! The table of offsets. It has a row for each partition and progress key, which changes in the same transaction as the
//! data. The lock on that row lets only one member write a partition at a time.
//!
//! The row also lists the records that the last transaction has refused. If the sink dies before the group's offset is
//! committed, the next one skips the records, and needs the list for their dead letters.
//!
//! A row with the partition -1 has the schema from which a table of `{table}` gets its rows. The other
//! negative partitions are listed below.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use millstream_sdk::run::{Partition, connector};
use postgres_client::{Connection, Failure, Result, literal};

use crate::catalog::{LOCK, not_a_row};

/// Names a table that gets captured changes: see `ties`.
pub(crate) const COPY_ROW: i32 = -2;
/// Has the last TRUNCATE of a table: see `epochs`.
pub(crate) const EPOCH_ROW: i32 = -3;
/// Has the key of a row that was written before the TRUNCATE that it follows.
pub(crate) const EARLY_KEY_ROW: i32 = -4;
/// Says that there are such rows without a key.
pub(crate) const EARLY_INSERT_ROW: i32 = -5;
/// Has a row whose key is in its table with another spelling: see `spellings`.
pub(crate) const SHELVED_ROW: i32 = -6;

/// Stands in the place of a reason, for a record that was written before earlier ones: see `reorder`.
pub(crate) const WRITTEN_AHEAD: &str = "written";

/// The size of all stored reasons of a transaction. Each is cut to its share.
const REASONS_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The progress of a partition.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) key: String,
    /// All records before this offset are written or refused.
    pub(crate) next: i64,
    /// The reasons for the refused records, or [`WRITTEN_AHEAD`], by offset.
    pub(crate) refused: BTreeMap<i64, String>,
}

pub(crate) struct Offsets {
    /// The name for SQL.
    pub(crate) table: String,
    pub(crate) group: String,
    /// The tables and the schemas of their sources that are known to be stored.
    sources: BTreeSet<(String, String)>,
}

impl Progress {
    pub(crate) fn has_rows_ahead(&self) -> bool {
        self.refused.range(self.next..).next().is_some()
    }
}

impl Offsets {
    pub(crate) fn exists(connection: &mut Connection, table: &str) -> Result<bool> {
        let found =
            connection.query(&format!("SELECT pg_catalog.to_regclass({}) IS NOT NULL", literal(table)))?;
        Ok(found.first().is_some_and(|row| row.flag(0)))
    }

    /// Creates the table unless it exists.
    pub(crate) fn open(connection: &mut Connection, table: String) -> Result<Self> {
        if !Self::exists(connection, &table)? {
            let step =
                format!("can't create the table of offsets {table}; `offsets_table` can name another one");
            let create = format!(
                "{LOCK}; CREATE TABLE IF NOT EXISTS {table} (progress_key text, topic text, partition integer, \
                 consumer_group text, next_offset bigint NOT NULL, refused text NOT NULL, \
                 PRIMARY KEY (progress_key, topic, partition))"
            );
            connection.execute(&create).map_err(|failure| not_a_row(failure).during(&step))?;
        }
        Ok(Self { table, group: connector::identity().group.unwrap_or_default(), sources: BTreeSet::new() })
    }

    /// Stores the schema from which a table gets its rows. Tables of two schemas would overwrite each other's rows.
    pub(crate) fn claim(&mut self, connection: &mut Connection, source: &(String, String)) -> Result {
        if self.sources.contains(source) {
            return Ok(());
        }
        let (table, schema) = source;
        let [group, name, value] = [&self.group, table, schema].map(|text| literal(text));
        let sql = format!(
            "INSERT INTO {} AS stored (progress_key, topic, partition, consumer_group, next_offset, refused) \
             VALUES ({group}, {name}, -1, {group}, 0, {value}) \
             ON CONFLICT (progress_key, topic, partition) DO UPDATE SET next_offset = 0 RETURNING refused",
            self.table
        );
        let rows = connection.query(&sql).map_err(not_a_row)?;
        if let Some(first) = rows.first().map(|row| row.text(0)).filter(|first| first != schema) {
            let reason = format!(
                "the table {table} would get the rows of the schemas {first:?} and {schema:?}: use {{schema}} in \
                 `table`. To allow the second one, DELETE FROM {} WHERE partition = -1",
                self.table
            );
            return Err(Failure::stop(reason));
        }
        self.sources.insert(source.clone());
        Ok(())
    }

    /// Locks and reads the rows of these partitions, after the statements that begin the transaction.
    pub(crate) fn lock(
        &self,
        connection: &mut Connection,
        begin: &str,
        all: &mut BTreeMap<Partition, Progress>,
    ) -> Result {
        let sql = format!(
            "{begin}; {} next_offset = stored.next_offset RETURNING topic, partition, next_offset, refused",
            self.upsert(all)
        );
        let step = format!("can't lock the offsets in {}", self.table);
        let rows = connection.query(&sql).map_err(|failure| not_a_row(failure).during(&step))?;
        for row in rows.iter().filter(|row| row.0.len() == 4) {
            let partition = Partition { topic: row.text(0).to_owned(), partition: row.number(1)? };
            let progress = all.get_mut(&partition).ok_or_else(Failure::malformed)?;
            progress.refused = serde_json::from_str(row.text(3)).unwrap_or_default();
            progress.next = row.number(2)?;
        }
        Ok(())
    }

    /// Stops the sink if this cluster was restored from a backup, and the old cluster has written the offset `first` of
    /// the partition. Its records there may have been other ones. Any of its keys counts: the backup may lack the last one.
    pub(crate) fn check_restore(
        &self,
        connection: &mut Connection,
        of: &Partition,
        key: &str,
        first: i64,
    ) -> Result {
        let Partition { topic, partition } = of;
        let table = &self.table;
        let Some((shared, cluster)) = key.split_once('F') else { return Ok(()) };
        let [name, shared, cluster, group] = [topic.as_str(), shared, cluster, &self.group].map(literal);
        let of_sink = format!("(consumer_group = {group} OR left(progress_key, 8) = {shared})");
        let of_others = format!("right(progress_key, 7) <> {cluster}");
        // If this cluster has written the partition, the key is new because of a reset.
        let sql = format!(
            "SELECT max(next_offset) - 1 FROM {table} WHERE topic = {name} AND partition = {partition} \
             AND {of_sink} AND next_offset > 0 HAVING bool_and({of_others}) AND max(next_offset) > {first}"
        );
        let rows = connection.query(&sql).map_err(not_a_row)?;
        let Some(last) = rows.first().map(|row| row.text(0)) else { return Ok(()) };
        Err(Failure::stop(format!(
            "before the restore, the old cluster wrote the offsets {first} to {last} of {topic}-{partition} to PostgreSQL. \
             To write this cluster's records from there on: pause the sink, delete the rows that would be duplicated, \
             run `DELETE FROM {table} WHERE {of_sink} AND partition >= 0 AND {of_others}`, and resume it"
        )))
    }

    /// Stores the progress, and commits the transaction.
    pub(crate) fn commit(&self, connection: &mut Connection, all: &BTreeMap<Partition, Progress>) -> Result {
        let sql = format!(
            "{} next_offset = excluded.next_offset, refused = excluded.refused; COMMIT",
            self.upsert(all)
        );
        connection.execute(&sql).map(drop).map_err(|failure| not_a_row(failure).during("can't commit"))
    }

    /// Returns a statement up to its assignments. Its rows are sorted, so members can't wait for each other.
    fn upsert(&self, all: &BTreeMap<Partition, Progress>) -> String {
        let share =
            REASONS_BYTES_MAX / all.values().map(|progress| progress.refused.len()).sum::<usize>().max(1);
        let row = |(Partition { topic, partition }, progress): (&Partition, &Progress)| {
            let refused = ascii_json(&progress.refused, share);
            let [key, topic, group, refused] =
                [&progress.key, topic, &self.group, &refused].map(|text| literal(text));
            format!("({key}, {topic}, {partition}, {group}, {}, {refused})", progress.next)
        };
        format!(
            "INSERT INTO {} AS stored (progress_key, topic, partition, consumer_group, next_offset, refused) VALUES {} \
             ON CONFLICT (progress_key, topic, partition) DO UPDATE SET",
            self.table,
            all.iter().map(row).collect::<Vec<_>>().join(", ")
        )
    }
}

/// Writes reasons of at most `bytes_max` bytes as a JSON object, which a database with any encoding can store.
fn ascii_json(reasons: &BTreeMap<i64, String>, bytes_max: usize) -> String {
    let mut json = String::from("{");
    for (offset, reason) in reasons {
        _ = write!(json, "{}\"{offset}\":\"", if json.len() > 1 { "," } else { "" });
        for unit in reason[..reason.floor_char_boundary(bytes_max)].encode_utf16() {
            match u8::try_from(unit) {
                Ok(byte @ (b'"' | b'\\')) => json.extend(['\\', byte.into()]),
                Ok(byte @ b' '..=b'~') => json.push(byte.into()),
                Ok(..b' ') => json.push(' '),
                _ => _ = write!(json, "\\u{unit:04x}"),
            }
        }
        json.push('"');
    }
    json + "}"
}
