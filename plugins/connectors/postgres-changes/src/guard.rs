//! The event trigger that removes a table from our publication in the statement that takes its replica identity away.
//! It needs no running source, and drops itself with the publication. Two more triggers do the same for SET UNLOGGED.
//!
//! If the same transaction restores the identity before it writes, no change is lost, and the guard adds the table
//! again. Its notes are JSON in the comment of its schema, because a table would be dumped and published with those of
//! the user. For each table's OID they have `first`, the entry in the publication that the source knows, and either
//! `current`, the entry that continues it, or `removed_by`, a transaction.

use millstream_sdk::prelude::*;
use postgres_client::{Connection, Kind};

use crate::hash::hash;
use crate::hazard;

/// Creates the guard of a publication, whose name must be that of a slot. Capture also works without a guard.
pub(crate) fn install(sql: &mut Connection, publication: &str) -> Result<()> {
    let name = name(publication);
    if exists(sql, publication)? {
        return Ok(());
    }
    let statements = concat!(include_str!("guard.sql"), include_str!("unlogged.sql"))
        .replace("{guard}", &name)
        .replace("{publication}", publication)
        .replace("{notes}", &notes(publication))
        .replace("{hazards}", &hazard::query("SELECT relid FROM watched"));
    // Hosted databases grant the right in ways that the catalog does not show.
    match sql.execute(&statements) {
        Ok(_) => {}
        Err(failure) if failure.kind == Kind::Retry || failure.code.is_empty() => return Err(failure.into()),
        Err(failure) => log::warn(format!(
            "can't create the event trigger: {}. While the source does not run, PostgreSQL refuses UPDATE and DELETE on a \
             captured table that loses its primary key: run ALTER PUBLICATION \"{publication}\" DROP TABLE first",
            failure.message
        )),
    }
    Ok(())
}

pub(crate) fn exists(sql: &mut Connection, publication: &str) -> Result<bool> {
    Ok(!sql.query(&format!("SELECT FROM pg_namespace WHERE nspname = '{}'", name(publication)))?.is_empty())
}

/// Drops a guard that has not dropped itself with its publication, because its trigger was disabled or removed.
pub(crate) fn remove(sql: &mut Connection, publication: &str) -> Result<()> {
    let name = name(publication);
    let dropped = sql.execute(&format!(
        "DROP FUNCTION IF EXISTS {name}.guard(), {name}.caller(), {name}.unlogged() CASCADE; DROP SCHEMA IF EXISTS {name}"
    ));
    dropped.map_err(|failure| failure.during("can't drop the event triggers"))?;
    Ok(())
}

/// Returns the SQL for the entry that the row `r` of `pg_publication_rel` continues without a gap, or NULL.
pub(crate) fn first_entry(publication: &str) -> String {
    let notes = notes(publication);
    format!(
        "(SELECT (value ->> 'first')::oid FROM jsonb_each({notes}) WHERE value ->> 'current' = r.oid::text)"
    )
}

/// Returns the entries that the guard has removed and not continued.
pub(crate) fn removed_entries(sql: &mut Connection, publication: &str) -> Result<Vec<u32>> {
    let notes = notes(publication);
    let rows =
        sql.query(&format!("SELECT value ->> 'first' FROM jsonb_each({notes}) WHERE value ? 'removed_by'"))?;
    rows.iter().map(|row| Ok(row.number(0)?)).collect()
}

fn notes(publication: &str) -> String {
    format!(
        "coalesce(obj_description(to_regnamespace('{}'), 'pg_namespace'), '{{}}')::jsonb",
        name(publication)
    )
}

pub(crate) fn name(publication: &str) -> String {
    format!("millstream_guard_{:08x}", hash(publication.bytes()))
}
