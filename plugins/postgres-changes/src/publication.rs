//! The publication, which names the tables that the slot sends.

use millstream_sdk::{Error, Result};
use postgres_client::{Connection, identifier, literal};

use crate::config::Config;
use crate::table::Table;

pub(crate) struct Publication {
    pub(crate) name: String,
    /// True if the source creates and changes it.
    pub(crate) is_ours: bool,
}

impl Publication {
    pub(crate) fn of(config: &Config) -> Self {
        let name = config.publication.clone().unwrap_or_else(|| config.slot());
        Self { name, is_ours: config.publication.is_none() }
    }

    /// Returns an error if it exists and leaves out a kind of change.
    pub(crate) fn exists(&self, sql: &mut Connection) -> Result<bool> {
        let rows = sql.query(&format!(
            "SELECT pubinsert AND pubupdate AND pubdelete AND pubtruncate FROM pg_publication WHERE pubname = {}",
            literal(&self.name)
        ))?;
        if rows.iter().any(|row| !row.flag(0)) {
            return Err(Error::stop(format!(
                "the publication leaves out changes. Run: ALTER PUBLICATION {} SET (publish = 'insert, update, delete, \
                 truncate')",
                identifier(&self.name)
            )));
        }
        Ok(!rows.is_empty())
    }

    pub(crate) fn create(&self, sql: &mut Connection) -> Result<()> {
        if !self.is_ours {
            return Err(self.missing());
        }
        let name = identifier(&self.name);
        let created =
            sql.execute(&format!("CREATE PUBLICATION {name} WITH (publish_via_partition_root = true)"));
        created.map_err(|failure| failure.during("can't create the publication"))?;
        Ok(())
    }

    pub(crate) fn missing(&self) -> Error {
        Error::stop(format!(
            "the publication does not exist. Run: CREATE PUBLICATION {} FOR TABLE … WITH (publish_via_partition_root = true)",
            identifier(&self.name)
        ))
    }

    /// Returns for each table the OID of its entry, or `None` if its changes are not published under its name. A table
    /// that is published with its whole schema or database has the publication's OID.
    pub(crate) fn entries(&self, sql: &mut Connection, tables: &[Table]) -> Result<Vec<Option<u32>>> {
        let oids: Vec<_> = tables.iter().map(|table| table.oid.to_string()).collect();
        // Servers before version 15 have no columns for filters.
        let rows = sql.query(&format!(
            "SELECT t.relid, coalesce(r.oid, p.oid), coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs') \
             FROM pg_publication p CROSS JOIN pg_get_publication_tables({name}) t \
             LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = t.relid \
             WHERE p.pubname = {name} AND t.relid IN ({})",
            oids.join(", "),
            name = literal(&self.name),
        ))?;
        let entry = |(table, oid): (&Table, &String)| match rows.iter().find(|row| row.text(0) == oid) {
            Some(row) if row.get(2).is_some() => Err(table.refused(
                "the publication filters its rows or columns. Publish all of it, and use `exclude`",
            )),
            Some(row) => Ok(Some(row.number(1)?)),
            None => Ok(None),
        };
        tables.iter().zip(&oids).map(entry).collect()
    }

    pub(crate) fn add(&self, sql: &mut Connection, table: &Table) -> Result<()> {
        if !self.is_ours {
            return Err(self.lacks(table));
        }
        match sql.execute(&format!(
            "ALTER PUBLICATION {} ADD TABLE {}",
            identifier(&self.name),
            table.in_sql()
        )) {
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

    /// Removes a table that is no longer captured.
    pub(crate) fn remove(&self, sql: &mut Connection, table: u32) -> Result<()> {
        if !self.is_ours {
            return Ok(());
        }
        let members = sql.query(&format!(
            "SELECT prrelid::regclass FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid \
             WHERE pubname = {} AND prrelid = {table}",
            literal(&self.name)
        ))?;
        for member in members {
            sql.execute(&format!(
                "ALTER PUBLICATION {} DROP TABLE ONLY {}",
                identifier(&self.name),
                member.text(0)
            ))?;
        }
        Ok(())
    }
}
