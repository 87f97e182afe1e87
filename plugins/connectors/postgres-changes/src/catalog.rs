//! Reads the parts of the catalog that show whether rows have changed without events. No table is locked for that.

use std::collections::BTreeMap;

use millstream_sdk::Result;
use postgres_client::{Connection, Failure};

use crate::table::{IDENTITY_INDEX, Table};

/// Types with lower OIDs are built in, and never change.
pub(crate) const FIRST_USER_OID: u32 = 16384;

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    /// This transaction and all earlier ones had ended before the catalog was read.
    pub(crate) horizon: u32,
    /// By OID. A table that was dropped is missing.
    pub(crate) tables: BTreeMap<u32, Entry>,
}

/// A table in the catalog.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Entry {
    /// The number of its file. TRUNCATE, VACUUM FULL and a rewrite by ALTER TABLE each make a new one.
    pub(crate) file: u32,
    /// The last transaction that has altered it, or has given it a file.
    pub(crate) altered_by: u32,
    /// All columns that it has ever had, by their numbers.
    pub(crate) columns: Vec<Column>,
    /// The values of the columns' enums, by their OIDs.
    pub(crate) labels: BTreeMap<u32, String>,
    /// The same for enums at any depth, and the numbers of the fields of composite types.
    pub(crate) nested: BTreeMap<u32, String>,
    /// The partitions that hold rows, by their OIDs.
    pub(crate) leaves: BTreeMap<u32, Leaf>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) type_oid: u32,
    /// The last transaction that has altered it.
    pub(crate) altered_by: u32,
    /// False if it is dropped, generated or excluded.
    pub(crate) is_captured: bool,
    pub(crate) is_key: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Leaf {
    /// Its name in SQL.
    pub(crate) name: String,
    pub(crate) file: u32,
    /// Stands for the transactions that have attached it and its parents. It is never 0.
    pub(crate) link: u32,
    /// The transaction that has created it as a partition, or has attached it.
    pub(crate) linked_by: u32,
    /// The last transaction that has altered it, or has given it a file.
    pub(crate) altered_by: u32,
}

impl Catalog {
    pub(crate) fn read(sql: &mut Connection, tables: &[Table]) -> Result<Self> {
        let horizon: u64 = sql.row("SELECT pg_snapshot_xmin(pg_current_snapshot())")?.number(0)?;
        let mut catalog = Self { horizon: (horizon as u32).wrapping_sub(1), tables: BTreeMap::new() };
        let oids = tables.iter().map(|table| table.oid.to_string()).collect::<Vec<_>>().join(", ");
        catalog.read_columns(sql, tables, &oids)?;
        let labels = sql.query(&format!(
            "SELECT DISTINCT a.attrelid, e.oid, e.enumlabel FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid \
             JOIN pg_enum e ON e.enumtypid = ANY (ARRAY[t.oid, t.typelem, t.typbasetype]) \
             WHERE a.attrelid IN ({oids}) AND a.attnum > 0"
        ))?;
        for row in labels {
            if let Some(entry) = catalog.tables.get_mut(&row.number(0)?) {
                entry.labels.insert(row.number(1)?, row.text(2).to_owned());
            }
        }
        catalog.read_nested(sql, &oids)?;
        if tables.iter().any(|table| table.is_partitioned) {
            catalog.read_leaves(sql, &oids)?;
        }
        Ok(catalog)
    }

    fn read_columns(&mut self, sql: &mut Connection, tables: &[Table], oids: &str) -> Result<()> {
        let rows = sql.query(&format!(
            "SELECT c.oid, c.relfilenode, a.attname, a.atttypid, a.xmin, a.attisdropped OR a.attgenerated <> '', \
               a.attnum = ANY (i.indkey), c.xmin \
             FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 \
             LEFT JOIN pg_index i ON {IDENTITY_INDEX} WHERE c.oid IN ({oids}) ORDER BY c.oid, a.attnum"
        ))?;
        for rows in rows.chunk_by(|row, next| row.text(0) == next.text(0)) {
            let oid = rows[0].number(0)?;
            let table = tables.iter().find(|table| table.oid == oid).ok_or_else(Failure::malformed)?;
            let mut entry =
                Entry { file: rows[0].number(1)?, altered_by: rows[0].number(7)?, ..Entry::default() };
            for row in rows {
                let name = row.text(2).to_owned();
                entry.columns.push(Column {
                    type_oid: row.number(3)?,
                    altered_by: row.number(4)?,
                    is_captured: !row.flag(5) && !table.exclude.contains(&name),
                    is_key: row.flag(6),
                    name,
                });
            }
            self.tables.insert(oid, entry);
        }
        Ok(())
    }

    fn read_nested(&mut self, sql: &mut Connection, oids: &str) -> Result<()> {
        let rows = sql.query(&format!(
            "WITH RECURSIVE used (root, oid) AS ( \
               SELECT attrelid, atttypid FROM pg_attribute WHERE attrelid IN ({oids}) AND atttypid >= {FIRST_USER_OID} \
               UNION SELECT root, part FROM used JOIN pg_type t USING (oid), unnest(ARRAY[typelem, typbasetype] \
                 || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid) \
                 || ARRAY(SELECT rngsubtype FROM pg_range r \
                      WHERE t.oid IN (rngtypid, (to_jsonb(r) ->> 'rngmultitypid')::oid))) part \
               WHERE part >= {FIRST_USER_OID}) \
             SELECT root, e.oid, enumlabel::text FROM used JOIN pg_enum e ON enumtypid = used.oid UNION ALL \
             SELECT root, oid, ARRAY(SELECT attnum FROM pg_attribute \
                 WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped ORDER BY 1)::text \
             FROM used JOIN pg_type USING (oid) WHERE typtype = 'c'"
        ))?;
        for row in rows {
            if let Some(entry) = self.tables.get_mut(&row.number(0)?) {
                entry.nested.insert(row.number(1)?, row.text(2).to_owned());
            }
        }
        Ok(())
    }

    fn read_leaves(&mut self, sql: &mut Connection, oids: &str) -> Result<()> {
        let rows = sql.query(&format!(
            "WITH RECURSIVE tree (root, oid, link, linked_by) AS ( \
               SELECT oid, oid, 0::bigint, xmin FROM pg_class WHERE oid IN ({oids}) AND relkind = 'p' UNION ALL \
               SELECT root, inhrelid, link + i.xmin::text::bigint, i.xmin FROM pg_inherits i, tree \
               WHERE inhparent = tree.oid) \
             SELECT root, c.oid, c.oid::regclass, c.relfilenode, link % 4294967295 + 1, c.xmin, linked_by \
             FROM tree JOIN pg_class c USING (oid) WHERE c.relkind = 'r'"
        ))?;
        for row in rows {
            let leaf = Leaf {
                name: row.text(2).to_owned(),
                file: row.number(3)?,
                link: row.number(4)?,
                altered_by: row.number(5)?,
                linked_by: row.number(6)?,
            };
            if let Some(entry) = self.tables.get_mut(&row.number(0)?) {
                entry.leaves.insert(row.number(1)?, leaf);
            }
        }
        Ok(())
    }
}
