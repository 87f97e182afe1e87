//! Decides what a difference between a table's shape and the catalog means for the records so far.
//!
//! TRUNCATE and VACUUM FULL look alike in the catalog: both make a new file. VACUUM FULL keeps the transaction of each
//! row, so an old row proves that nothing was lost. The order of two transactions' ids says nothing about the order
//! of their statements.

use millstream_sdk::Result;
use postgres_client::{Connection, literal};

use crate::catalog::{Entry, Leaf};
use crate::position::Progress;
use crate::shape::{Effect, Partition, Shape, is_before};
use crate::table::Table;

/// The most rows of a partition that are searched for one that proves that it was not truncated.
const WITNESS_ROWS_MAX: u32 = 100_000;

/// The difference between a table and its records.
#[derive(Default)]
pub(crate) struct Verdict {
    /// The reason why the topic has rows that the table lacks.
    pub(crate) stale: Option<String>,
    /// The reason why it may have such rows. The checksum of the keys decides.
    pub(crate) doubt: Option<String>,
    /// The reason why all rows may have other values.
    pub(crate) altered: Option<String>,
    /// The partitions that have got rows without events.
    pub(crate) attached: Vec<u32>,
    /// The partitions whose rows may have other values.
    pub(crate) rewritten: Vec<u32>,
}

pub(crate) struct Judge<'a> {
    pub(crate) sql: &'a mut Connection,
    pub(crate) table: &'a Table,
    pub(crate) progress: &'a Progress,
    pub(crate) shape: &'a Shape,
}

impl Judge<'_> {
    pub(crate) fn verdict(mut self, entry: &Entry) -> Result<Verdict> {
        let mut verdict = Verdict::default();
        let effect = match self.shape.effect(entry) {
            Effect::Keys => Effect::Keys,
            _ if self.may_have_been_unlogged(entry)? => Effect::KeyValues("it was rewritten".to_owned()),
            effect => effect,
        };
        match effect {
            Effect::Keys => verdict.stale = Some("its key was altered".to_owned()),
            Effect::KeyValues(reason) => {
                verdict.doubt = Some(reason.clone());
                verdict.altered = Some(reason);
            }
            Effect::Values(reason) => verdict.altered = Some(reason),
            Effect::Added(columns) => verdict.altered = self.find_default(&columns)?,
        }
        for (oid, known) in &self.shape.partitions {
            let leaf = entry.leaves.get(oid).filter(|leaf| known.link == 0 || known.link == leaf.link);
            let is_rewritten =
                !self.progress.is_truncated && leaf.is_some_and(|leaf| leaf.file != known.file);
            match (leaf, known.witness) {
                (None, Some(_)) => verdict.stale = Some("a partition was dropped or detached".to_owned()),
                (Some(leaf), Some(witness)) if !self.has_kept_rows(*oid, known, leaf, witness)? => {
                    verdict.doubt = Some(format!("the partition {} was truncated or rewritten", leaf.name));
                    verdict.rewritten.extend(is_rewritten.then_some(*oid));
                }
                // It may have been filled while it was unlogged.
                (Some(leaf), None)
                    if is_rewritten && self.has_row(*oid, &format!("writer = {}", leaf.altered_by))? =>
                {
                    verdict.attached.push(*oid);
                }
                _ => {}
            }
        }
        for (oid, leaf) in &entry.leaves {
            let is_new = self.shape.partitions.get(oid).is_none_or(|known| known.link != leaf.link);
            if is_new && !self.was_never_attached(*oid)? && self.has_row(*oid, "true")? {
                verdict.attached.push(*oid);
            }
        }
        Ok(verdict)
    }

    /// Names a new column in which old rows have a value.
    fn find_default(&mut self, columns: &[String]) -> Result<Option<String>> {
        if columns.is_empty() {
            return Ok(None);
        }
        let names: Vec<_> = columns.iter().map(|name| literal(name)).collect();
        let filled = self.sql.query(&format!(
            "SELECT attname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid \
             WHERE {} AND atthasmissing AND attname IN ({}) LIMIT 1",
            self.table.with_partitions(),
            names.join(", ")
        ))?;
        Ok(filled.first().map(|row| format!("the column {:?} was added with a default", row.text(0))))
    }

    /// PostgreSQL allows SET UNLOGGED unless a publication lists the table itself. SET LOGGED writes each row again.
    fn may_have_been_unlogged(&mut self, entry: &Entry) -> Result<bool> {
        let Self { table, progress, shape, .. } = *self;
        if entry.file == shape.file || progress.route.is_none() || progress.is_truncated || !table.is_readable
        {
            return Ok(false);
        }
        if progress.keys.is_some() && !table.key.is_empty() {
            return Ok(!self.has_row(table.oid, &self.is_old())?);
        }
        let has_same_columns = shape.effect(entry) == Effect::Added(Vec::new());
        Ok(has_same_columns && self.has_row(table.oid, &format!("writer = {}", entry.altered_by))?)
    }

    /// Returns true if a partition was not truncated after the first of its rows that the topic has.
    fn has_kept_rows(&mut self, oid: u32, known: &Partition, leaf: &Leaf, witness: u32) -> Result<bool> {
        let is_untouched = if known.link == 0 {
            // The transaction that creates a table truncates it without a new file. A later id may be that of a
            // subtransaction, which only the checksum can tell.
            let is_filled_later = is_before(leaf.linked_by, witness)
                || (leaf.linked_by != witness && self.progress.keys.is_none());
            is_filled_later && (leaf.file == known.file || leaf.altered_by == leaf.linked_by)
        } else {
            leaf.file == known.file
        };
        let mut condition = self.is_old();
        if !self.progress.redescribed.contains(&oid) {
            condition += &format!(" OR writer = {witness}");
        }
        Ok(is_untouched || self.has_row(oid, &condition)?)
    }

    /// Returns the condition for a row that is older than the shape.
    fn is_old(&self) -> String {
        // Ids wrap around, and only the quarter after the horizon is later than it.
        let is_early = |horizon| format!("((writer - {horizon} - 1) & 4294967295) >= 1073741824");
        self.shape.horizon.map_or("false".to_owned(), is_early)
    }

    /// Returns true if a partition has a row whose transaction, `writer`, meets a condition.
    fn has_row(&mut self, partition: u32, condition: &str) -> Result<bool> {
        let rows = Table::rows_of(self.sql, &[partition])?;
        let found = self.sql.query(&format!(
            "SELECT FROM (SELECT xmin::text::bigint AS writer FROM {} WHERE {rows} LIMIT {WITNESS_ROWS_MAX}) rows \
             WHERE {condition} LIMIT 1",
            self.table.in_sql()
        ));
        let step = format!("can't read the table {}", self.table.label());
        Ok(!found.map_err(|failure| failure.during(&step))?.is_empty())
    }

    /// Returns true if a partition and its parents were created as partitions, so that all rows have had events. ATTACH
    /// updates the catalog's row of each ordinary column, and never that of a system column.
    fn was_never_attached(&mut self, partition: u32) -> Result<bool> {
        let attached = self.sql.query(&format!(
            "SELECT FROM pg_partition_ancestors({partition}) c (oid) WHERE {} AND c.oid <> {} AND NOT EXISTS ( \
               SELECT FROM pg_attribute a JOIN pg_attribute s USING (attrelid) WHERE attrelid = c.oid AND a.attnum > 0 \
                 AND NOT a.attisdropped AND s.attnum = -1 AND a.xmin = s.xmin AND a.cmin = s.cmin)",
            self.table.with_partitions(),
            self.table.oid
        ))?;
        Ok(attached.is_empty())
    }
}
