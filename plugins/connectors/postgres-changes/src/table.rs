//! A table as the catalog describes it, and the conditions under which it can be captured.

use millstream_sdk::{Error, Result};
use postgres_client::{Connection, Row, identifier, literal};

use crate::config::{Config, TableConfig};
use crate::hazard::{Hazard, hazards};
use crate::names;

/// The condition for the index `i` by which PostgreSQL identifies the rows of the table `c`.
pub(crate) const IDENTITY_INDEX: &str = "i.indrelid = c.oid AND i.indisvalid AND i.indimmediate \
    AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END";

#[derive(Clone, Default)]
pub(crate) struct Table {
    pub(crate) oid: u32,
    pub(crate) schema: String,
    pub(crate) name: String,
    pub(crate) topic: Option<String>,
    pub(crate) exclude: Vec<String>,
    pub(crate) is_partitioned: bool,
    /// True if the user may add the table to a publication.
    pub(crate) is_owned: bool,
    /// True if the user may read all rows and all columns that are not excluded.
    pub(crate) is_readable: bool,
    /// The columns that are not generated, in the order of `pgoutput`.
    pub(crate) columns: Vec<Attribute>,
    /// Records lack these columns, which only some servers and publications send.
    pub(crate) generated: Vec<String>,
    /// The key, in the order of its index.
    pub(crate) key: Vec<KeyColumn>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Attribute {
    pub(crate) name: String,
    pub(crate) type_oid: u32,
    pub(crate) is_key: bool,
}

#[derive(Clone)]
pub(crate) struct KeyColumn {
    pub(crate) name: String,
    /// The type and the collation, in SQL.
    pub(crate) cast: String,
    /// The schema of the operators that order the column, in SQL.
    pub(crate) operators: String,
}

impl Table {
    /// Describes a table. Returns an error if it can't be captured, or if that would break the user's statements.
    pub(crate) fn describe(sql: &mut Connection, config: &Config, wanted: &TableConfig) -> Result<Self> {
        let refused = |reason: &str| Error::stop(format!("table {}: {reason}", wanted.name));
        let found = sql.query(&format!(
            "SELECT c.oid, n.nspname, c.relname, c.relkind, c.relpersistence, pg_has_role(c.relowner, 'USAGE'), \
             row_security_active(c.oid) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
             WHERE c.oid = to_regclass({})",
            literal(&wanted.name)
        ));
        let found = found.map_err(|failure| failure.during(&format!("table {}", wanted.name)))?;
        let row = found.first().ok_or_else(|| {
            refused("it does not exist. Write its name as in SQL, with double quotes around capital letters")
        })?;
        if !matches!(row.text(3), "r" | "p") || row.text(4) != "p" {
            return Err(refused(
                "only ordinary and partitioned tables have changes in the WAL; views and unlogged tables don't",
            ));
        }
        let (schema, name) = (row.text(1), row.text(2));
        let mut table = Self {
            oid: row.number(0)?,
            schema: schema.to_owned(),
            name: name.to_owned(),
            topic: names::topic(config, wanted, schema, name),
            exclude: wanted.exclude.clone(),
            is_partitioned: row.text(3) == "p",
            is_owned: row.flag(5),
            is_readable: !row.flag(6),
            ..Self::default()
        };
        table.read_columns(sql)?;
        table.check_identity(sql)?;
        Ok(table)
    }

    /// Returns `SCHEMA.TABLE`.
    pub(crate) fn label(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    /// Returns the table for FROM and for a publication. Tables that inherit from it are not included.
    pub(crate) fn in_sql(&self) -> String {
        let only = if self.is_partitioned { "" } else { "ONLY " };
        format!("{only}{}.{}", identifier(&self.schema), identifier(&self.name))
    }

    /// Returns the condition for the table and its partitions as `c` of `pg_class`. Unlike `pg_partition_tree`, it does
    /// not wait for the locks of ALTER TABLE.
    pub(crate) fn with_partitions(&self) -> String {
        format!(
            "c.oid IN (WITH RECURSIVE tree (oid) AS (SELECT {}::oid UNION SELECT inhrelid FROM pg_inherits, tree \
               WHERE inhparent = tree.oid AND {}) TABLE tree)",
            self.oid, self.is_partitioned
        )
    }

    /// Returns the condition for the rows of partitions. With their bounds in it, the server skips the other ones.
    pub(crate) fn rows_of(sql: &mut Connection, partitions: &[u32]) -> Result<String> {
        let rows = sql.query(&format!(
            "SELECT oid, pg_get_partition_constraintdef(oid) FROM unnest(ARRAY{partitions:?}::oid[]) oid"
        ))?;
        let condition =
            |row: &Row| format!("tableoid = {} AND {}", row.text(0), row.get(1).unwrap_or("true"));
        Ok(format!("({})", rows.iter().map(condition).collect::<Vec<_>>().join(" OR ")))
    }

    pub(crate) fn refused(&self, reason: &str) -> Error {
        Error::stop(format!("table {}: {reason}", self.label()))
    }

    /// Returns an error unless each partition identifies its rows as the table does. PostgreSQL refuses UPDATE and DELETE
    /// on a published table that can't identify them.
    pub(crate) fn check_identity(&self, sql: &mut Connection) -> Result<()> {
        if self.is_partitioned && self.key.is_empty() {
            return Err(self.refused("it is partitioned and has no key, so UPDATEs of new partitions would fail. Add a primary key"));
        }
        if let Some(Hazard { cause, remedy, .. }) = hazards(sql, &self.oid.to_string())?.pop() {
            return Err(self.refused(&format!(
                "{cause}, so publishing it would make your UPDATEs and DELETEs fail. {remedy}"
            )));
        }
        let rows = sql.query(&format!(
            "SELECT c.oid::regclass, c.relreplident, (SELECT array_agg(a.attname ORDER BY a.attname) \
               FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey) \
               WHERE {IDENTITY_INDEX}), c.relkind = 'f' OR c.relpersistence <> 'p' \
             FROM pg_class c WHERE {} AND (c.oid = {oid} OR c.relkind <> 'p') ORDER BY c.oid <> {oid}",
            self.with_partitions(),
            oid = self.oid,
        ))?;
        let Some(root) = rows.first() else { return Err(self.refused("it was dropped")) };
        if let Some(unlogged) = rows.iter().find(|row| row.flag(3)) {
            return Err(self.refused(&format!(
                "{} is unlogged or foreign, so its changes are not in the WAL. Detach it, and make it an ordinary table",
                unlogged.text(0)
            )));
        }
        let fits = |row: &&Row| match (root.text(1), row.text(1)) {
            (_, "f") => true,
            ("f", _) | (_, "n") => false,
            _ => row.get(2).is_some() && row.get(2) == root.get(2),
        };
        let Some(misfit) = rows.iter().find(|row| !fits(row)) else { return Ok(()) };
        let remedy = format!("ALTER TABLE {} REPLICA IDENTITY FULL", misfit.text(0));
        Err(self.refused(&if misfit == root {
            format!("it has no replica identity. Run: {remedy}")
        } else {
            format!("a partition has another replica identity than the table. Run: {remedy}")
        }))
    }

    fn read_columns(&mut self, sql: &mut Connection) -> Result<()> {
        let rows = sql.query(&format!(
            "SELECT a.attname, a.atttypid, a.attgenerated <> '', has_column_privilege(a.attrelid, a.attnum, 'SELECT'), \
               k.place, format_type(a.atttypid, a.atttypmod) \
                 || coalesce(' COLLATE ' || nullif(a.attcollation, 0)::regcollation, ''), k.operators \
             FROM pg_attribute a LEFT JOIN ( \
               SELECT k.attnum, k.place, o.opcnamespace::regnamespace AS operators FROM pg_class c, pg_index i, \
                 unnest(i.indkey::int2[], i.indclass::oid[]) WITH ORDINALITY k (attnum, class, place), pg_opclass o \
               WHERE c.oid = {oid} AND {IDENTITY_INDEX} AND o.oid = k.class) k USING (attnum) \
             WHERE a.attrelid = {oid} AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum",
            oid = self.oid
        ))?;
        if let Some(unknown) = self.exclude.iter().find(|name| !rows.iter().any(|row| row.text(0) == *name)) {
            return Err(self.refused(&format!("it has no column {unknown:?}: correct `exclude`")));
        }
        let mut key = Vec::new();
        for row in &rows {
            let (name, is_key) = (row.text(0).to_owned(), row.get(4).is_some());
            let is_excluded = self.exclude.contains(&name);
            if is_key && (is_excluded || row.flag(2)) {
                return Err(
                    self.refused(&format!("the column {name:?} of its key can't be excluded or generated"))
                );
            }
            if is_key {
                let (cast, operators) = (row.text(5).to_owned(), row.text(6).to_owned());
                key.push((row.number::<u32>(4)?, KeyColumn { name: name.clone(), cast, operators }));
            }
            if row.flag(2) {
                self.generated.push(name);
            } else {
                self.is_readable &= is_excluded || row.flag(3);
                self.columns.push(Attribute { name, type_oid: row.number(1)?, is_key });
            }
        }
        key.sort_by_key(|(place, _)| *place);
        self.key = key.into_iter().map(|(_, column)| column).collect();
        Ok(())
    }
}

/// Returns an error if a table shows rows that belong to one that inherits from it and is not captured.
pub(crate) fn check_heirs(sql: &mut Connection, config: &Config) -> Result<()> {
    let values: Vec<_> = config
        .tables
        .iter()
        .map(|table| format!("(to_regclass({}), {})", literal(&table.name), table.only))
        .collect();
    let found = sql.query(&format!(
        "WITH named (oid, is_only) AS (VALUES {}) SELECT named.oid, inhrelid::regclass \
         FROM named JOIN pg_class c ON c.oid = named.oid JOIN pg_inherits ON inhparent = c.oid \
         WHERE c.relkind = 'r' AND NOT is_only AND NOT EXISTS (SELECT FROM named WHERE oid = inhrelid) LIMIT 1",
        values.join(", ")
    ))?;
    let Some(row) = found.first() else { return Ok(()) };
    let (parent, heir) = (row.text(0), row.text(1));
    Err(Error::stop(format!(
        "table {parent}: the table {heir} inherits from it, and its rows would be missing. Add {heir} to `tables`, or set \
         `only: true` for {parent}"
    )))
}
