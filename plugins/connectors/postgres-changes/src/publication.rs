//! The publication, which names the tables that the slot sends.

use millstream_sdk::{Error, Result};
use postgres_client::{Connection, identifier, literal};
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::guard;
use crate::hash::hash;
use crate::hazard::{Hazard, hazards};
use crate::position::READ_AGAIN;
use crate::table::Table;

/// The first version that publishes whole schemas.
const VERSION_SCHEMAS: u32 = 15;
/// From this version on, UPDATE and DELETE fail if a replica identity has a generated column that is not published.
const VERSION_GENERATED: u32 = 18;
const PUBLISH_GENERATED: &str = "publish_generated_columns = stored";
/// Waits long enough for autovacuum to give way, but not for a statement of the user to become a deadlock's victim.
const LIMIT_LOCK_WAIT: &str = "SELECT set_config('lock_timeout', least(setting::bigint * 3 / 2, 15000)::text, true) \
    FROM pg_settings WHERE name = 'deadlock_timeout'";

pub(crate) struct Publication {
    pub(crate) name: String,
    /// True if the source creates and changes it.
    pub(crate) is_ours: bool,
    /// The server's major version.
    version: u32,
}

/// The state of a publication's options.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Revision {
    altered_by: u32,
    owner: u32,
    has_generated: bool,
}

/// The way in which a table is published. It changes if the table leaves the publication for a while.
#[derive(Clone, Copy)]
pub(crate) struct Membership {
    /// The OID of the table's entry, or that of the publication if it does not list the table itself.
    pub(crate) entry: u32,
    /// In the second case, a hash of the catalog's rows that lead from the publication to the table.
    pub(crate) route: Option<u32>,
}

impl Revision {
    /// Returns true if the publication was altered and looks as before: it may have left out changes meanwhile.
    pub(crate) fn is_reverted(self, earlier: Self) -> bool {
        self.altered_by != earlier.altered_by
            && self.owner == earlier.owner
            && self.has_generated == earlier.has_generated
    }
}

impl Publication {
    pub(crate) fn of(config: &Config, version: u32) -> Self {
        let name = config.publication.clone().unwrap_or_else(|| config.slot());
        Self { name, is_ours: config.publication.is_none(), version }
    }

    pub(crate) fn may_send_generated(&self) -> bool {
        self.version >= VERSION_GENERATED
    }

    /// Returns `None` if it does not exist, and an error if it leaves out a kind of change.
    pub(crate) fn find(&self, sql: &mut Connection) -> Result<Option<Revision>> {
        let rows = sql.query(&format!(
            "SELECT pubinsert AND pubupdate AND pubdelete AND pubtruncate, xmin, pubowner, \
               to_jsonb(p) ->> 'pubgencols' = 's' FROM pg_publication p WHERE pubname = {}",
            literal(&self.name)
        ))?;
        let Some(row) = rows.first() else { return Ok(None) };
        if !row.flag(0) {
            return Err(Error::stop(format!(
                "the publication leaves out changes. Run: ALTER PUBLICATION {} SET (publish = 'insert, update, delete, \
                 truncate')",
                identifier(&self.name)
            )));
        }
        Ok(Some(Revision { altered_by: row.number(1)?, owner: row.number(2)?, has_generated: row.flag(3) }))
    }

    pub(crate) fn has_hazard(&self, sql: &mut Connection) -> Result<bool> {
        Ok(!hazards(sql, &self.members())?.is_empty())
    }

    /// Changes our publication if it makes statements of the user fail. Returns an error if a table had to leave it.
    pub(crate) fn protect(&self, sql: &mut Connection) -> Result<()> {
        if !self.is_ours {
            return Ok(());
        }
        if self.lacks_generated(sql)? {
            let altered = self.alter(sql, &format!("SET ({PUBLISH_GENERATED})"));
            altered.map_err(|failure| failure.during("can't publish generated columns"))?;
        }
        let mut reasons = Vec::new();
        for Hazard { table, cause, remedy } in hazards(sql, &self.members())? {
            sql.execute("BEGIN ISOLATION LEVEL READ COMMITTED")?;
            self.remove(sql, &table)?;
            // A migration that had the table's lock may have added the key again.
            if hazards(sql, &format!("{}::regclass", literal(&table)))?.is_empty() {
                sql.execute("ROLLBACK")?;
                continue;
            }
            sql.execute("COMMIT")?;
            reasons.push(format!(
                "table {table}: {cause}. The source has removed it from the publication, so that your UPDATEs and \
                 DELETEs work. {remedy}"
            ));
        }
        if reasons.is_empty() {
            Ok(())
        } else {
            Err(Error::stop(format!("{}. {READ_AGAIN}", reasons.join(". "))))
        }
    }

    /// Returns an error if this publication would make statements on a table fail, though another one might not.
    pub(crate) fn check(&self, sql: &mut Connection, table: &Table, is_published: bool) -> Result<()> {
        if self.is_ours && table.is_partitioned && !is_published {
            let key = format!(
                "SELECT FROM pg_index WHERE indrelid = {} AND indisprimary AND indimmediate",
                table.oid
            );
            if sql.query(&key)?.is_empty() {
                return Err(table.refused(
                    "new partitions don't inherit its replica identity, so their UPDATEs would fail. Add a primary key",
                ));
            }
        }
        if !self.is_ours && !table.generated.is_empty() && self.lacks_generated(sql)? {
            let full =
                format!("SELECT FROM pg_class c WHERE {} AND relreplident = 'f'", table.with_partitions());
            if !sql.query(&full)?.is_empty() {
                return Err(table.refused(&format!(
                    "it has a generated column and REPLICA IDENTITY FULL, so your UPDATEs and DELETEs fail while the \
                     publication has it. Run: ALTER PUBLICATION {} SET ({PUBLISH_GENERATED})",
                    identifier(&self.name)
                )));
            }
        }
        Ok(())
    }

    pub(crate) fn create(&self, sql: &mut Connection) -> Result<()> {
        if !self.is_ours {
            return Err(self.missing());
        }
        let name = identifier(&self.name);
        let created = sql.execute(&format!("CREATE PUBLICATION {name} WITH ({})", self.options()));
        created.map_err(|failure| failure.during("can't create the publication"))?;
        Ok(())
    }

    pub(crate) fn missing(&self) -> Error {
        Error::stop(format!(
            "the publication does not exist. Run: CREATE PUBLICATION {} FOR TABLE … WITH ({})",
            identifier(&self.name),
            self.options()
        ))
    }

    /// Returns the membership of each table, or `None` if its changes are not published under its name.
    pub(crate) fn entries(&self, sql: &mut Connection, tables: &[Table]) -> Result<Vec<Option<Membership>>> {
        let schemas = if self.version < VERSION_SCHEMAS {
            ""
        } else {
            "UNION SELECT n.oid || '/' || d.xmin::text FROM pg_publication_namespace n, pg_depend d, line \
             WHERE pnpubid = p.oid AND classid = 'pg_class'::regclass AND objid = relid \
               AND refclassid = 'pg_namespace'::regclass AND refobjid = pnnspid"
        };
        let oids: Vec<_> = tables.iter().map(|table| table.oid.to_string()).collect();
        // Servers before version 15 have no columns for filters.
        let rows = sql.query(&format!(
            "SELECT t.relid, coalesce({first}, r.oid, p.oid), \
               coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs'), \
               CASE WHEN r.oid IS NULL THEN ARRAY( \
                 WITH line AS (SELECT t.relid UNION SELECT pg_partition_ancestors(t.relid)::oid) \
                 SELECT e.oid || '/' || i.xmin::text FROM pg_publication_rel e, pg_inherits i \
                 WHERE e.prpubid = p.oid AND e.prrelid IN (TABLE line) AND inhrelid IN (TABLE line) \
                 {schemas} ORDER BY 1) END \
             FROM pg_publication p CROSS JOIN pg_get_publication_tables({name}) t \
             LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = t.relid \
             WHERE p.pubname = {name} AND t.relid IN ({})",
            oids.join(", "),
            name = literal(&self.name),
            first = guard::first_entry(&self.name),
        ))?;
        let entry = |(table, oid): (&Table, &String)| match rows.iter().find(|row| row.text(0) == oid) {
            Some(row) if row.get(2).is_some() => Err(table.refused(
                "the publication filters its rows or columns. Publish all of it, and use `exclude`",
            )),
            Some(row) => Ok(Some(Membership {
                entry: row.number(1)?,
                route: row.get(3).map(|rows| hash(rows.bytes())),
            })),
            None => Ok(None),
        };
        tables.iter().zip(&oids).map(entry).collect()
    }

    /// Adds the tables that it lacks, unless one of them is refused.
    pub(crate) fn include(&self, sql: &mut Connection, tables: &[Table]) -> Result<()> {
        let mut missing = Vec::new();
        for (table, entry) in tables.iter().zip(self.entries(sql, tables)?) {
            self.check(sql, table, entry.is_some())?;
            missing.extend(entry.is_none().then_some(table));
        }
        missing.into_iter().try_for_each(|table| self.add(sql, table))
    }

    fn add(&self, sql: &mut Connection, table: &Table) -> Result<()> {
        if !self.is_ours {
            return Err(self.lacks(table));
        }
        match self.alter(sql, &format!("ADD TABLE {}", table.in_sql())) {
            // It is a member, but its changes have the name of its parent.
            Err(failure) if failure.code == "42710" => Err(self.lacks(table)),
            Err(failure) => Err(failure.during(&format!("can't publish the table {}", table.label())).into()),
            Ok(_) => Ok(()),
        }
    }

    pub(crate) fn lacks(&self, table: &Table) -> Error {
        let name = identifier(&self.name);
        table.refused(&match (self.is_ours, table.is_partitioned) {
            (true, _) => "it is a partition of another table in `tables`: remove one of the two".to_owned(),
            (false, false) => {
                format!("it is not published. Run: ALTER PUBLICATION {name} ADD TABLE {}", table.in_sql())
            }
            (false, true) => {
                format!("the publication {name} needs it, and `publish_via_partition_root = true`")
            }
        })
    }

    /// Removes the tables that are no longer captured, also those from before a reset.
    pub(crate) fn retain(&self, sql: &mut Connection, tables: &[Table]) -> Result<()> {
        if !self.is_ours {
            return Ok(());
        }
        let oids: Vec<_> = tables.iter().map(|table| table.oid).collect();
        let others = sql.query(&format!("{} AND prrelid <> ALL (ARRAY{oids:?}::oid[])", self.members()))?;
        others.iter().try_for_each(|other| self.remove(sql, other.text(0)))
    }

    fn remove(&self, sql: &mut Connection, table: &str) -> Result<()> {
        let removed = self.alter(sql, &format!("DROP TABLE ONLY {table}"));
        removed.map_err(|failure| {
            failure.during(&format!("can't remove the table {table} from the publication"))
        })?;
        Ok(())
    }

    fn alter(&self, sql: &mut Connection, action: &str) -> postgres_client::Result<u64> {
        sql.execute(&format!("{LIMIT_LOCK_WAIT}; ALTER PUBLICATION {} {action}", identifier(&self.name)))
    }

    /// Returns the query for the tables that it lists.
    fn members(&self) -> String {
        format!(
            "SELECT prrelid::regclass FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid \
             WHERE pubname = {}",
            literal(&self.name)
        )
    }

    fn lacks_generated(&self, sql: &mut Connection) -> Result<bool> {
        let query = format!(
            "SELECT FROM pg_publication WHERE pubname = {} AND pubgencols <> 's'",
            literal(&self.name)
        );
        Ok(self.may_send_generated() && !sql.query(&query)?.is_empty())
    }

    fn options(&self) -> String {
        let generated =
            if self.may_send_generated() { format!(", {PUBLISH_GENERATED}") } else { String::new() };
        format!("publish_via_partition_root = true{generated}")
    }
}
