//! The sink's rows in the table of offsets, which stay when it is deleted, and their removal.

use millstream_sdk::Result;
use millstream_sdk::run::connector;
use postgres_client::{Connection, literal};

use crate::catalog::LOCK;
use crate::config::Config;
use crate::progress::{COPY_ROW, Offsets};

pub(crate) fn list(config: &Config) -> Vec<String> {
    let table = config.offsets_table();
    vec![format!(
        "its progress stays in the table {table} of the database {} at {}. The sink needs it only to continue exactly. To \
         remove it: {}; or, if no other sink uses the table: DROP TABLE {table};",
        config.connection.database,
        config.connection.address(),
        delete(&table)
    )]
}

pub(crate) fn remove(config: &Config) -> Result<Vec<String>> {
    let mut connection = Connection::open(&config.connection)?;
    let table = config.offsets_table();
    // Sinks that are deleted together take turns, so the last one finds the table unused.
    connection.execute(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {LOCK}"))?;
    if !Offsets::exists(&mut connection, &table)? {
        return Ok(Vec::new());
    }
    connection.execute(&delete(&table))?;
    let done = match drop_if_unused(&mut connection, &table)? {
        true => format!("dropped the table {table}"),
        false => {
            format!("deleted its progress from the table {table}, which stays because others use or own it")
        }
    };
    connection.execute("COMMIT")?;
    Ok(vec![done])
}

/// Returns the statement that deletes the rows of the sink's group, and those of its scopes: see `epochs::scope`.
fn delete(table: &str) -> String {
    let group = connector::identity().group.unwrap_or_default();
    format!(
        "DELETE FROM {table} WHERE consumer_group = {} OR starts_with(coalesce(consumer_group, progress_key), {})",
        literal(&group),
        literal(&format!("{group} \""))
    )
}

fn drop_if_unused(connection: &mut Connection, table: &str) -> Result<bool> {
    // A table with another owner or with grants was prepared for users who may be unable to create it again.
    let is_unused = format!(
        "SELECT pg_catalog.pg_get_userbyid(relowner) = current_user AND relacl IS NULL \
           AND NOT EXISTS (SELECT FROM {table} WHERE partition <> {COPY_ROW}) \
         FROM pg_catalog.pg_class WHERE oid = pg_catalog.to_regclass({})",
        literal(table)
    );
    if !connection.row(&is_unused)?.flag(0) {
        return Ok(false);
    }
    // Another sink may be in its first transaction.
    connection.execute(&format!("LOCK TABLE {table}"))?;
    if !connection.row(&is_unused)?.flag(0) {
        return Ok(false);
    }
    connection.execute(&format!("DROP TABLE {table}"))?;
    Ok(true)
}
