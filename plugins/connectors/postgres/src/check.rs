//! The check of `millstream validate --connect` and of `apply`. It changes nothing in the database.

use millstream_sdk::prelude::*;
use millstream_sdk::run::connector::Check;
use postgres_client::{Connection, literal};

use crate::config::{Config, Format, Mode};
use crate::progress::Offsets;
use crate::table::Table;
use crate::ties::{GRANT, Right, Ties, judge};
use crate::transaction::ORDER;
use crate::{catalog, copied};

pub(crate) fn check(check: &mut Check, config: &Config) -> Result<()> {
    let connection = &mut Connection::open(&config.connection)?;
    check.ok(format!(
        "connected to PostgreSQL at {} as {}",
        config.connection.address(),
        config.connection.user
    ));
    if is_true(connection, "pg_catalog.current_setting('transaction_read_only')::boolean")? {
        check.error("the database is read-only: connect to the primary");
    }
    if config.replica == Some(true) && Right::find(connection)? == Right::Denied {
        check.error(format!("`replica` needs a right: {GRANT}"));
    }
    let offsets = config.offsets_table();
    match Offsets::exists(connection, &offsets)? {
        true => check_privileges(check, connection, &offsets, &["SELECT", "INSERT", "UPDATE"])?,
        false => check_creation(check, connection, &offsets)?,
    }
    let name = config.table_name();
    if name.contains('{') {
        check.warning("the keys and privileges of the tables are not checked, because their names depend on the records");
        let same_schema = format!(
            "indrelid = pg_catalog.to_regclass({} || (SELECT pg_catalog.quote_ident(relname) \
             FROM pg_catalog.pg_class WHERE oid = indrelid AND relnamespace <> 'pg_catalog'::regnamespace))",
            literal(config.qualified("x").trim_end_matches("\"x\""))
        );
        return check_order(check, connection, config, &same_schema);
    }
    match Table::load(connection, config, name)? {
        Some(table) => check_table(check, connection, config, &table),
        None if config.create_table => check_creation(check, connection, &config.qualified(name)),
        None => Err(Error::stop(catalog::missing(config, name))),
    }
}

fn check_table(check: &mut Check, connection: &mut Connection, config: &Config, table: &Table) -> Result<()> {
    let name = &table.quoted;
    let may_update = config.mode != Some(Mode::Insert);
    let must_update = config.upserts_plain_rows();
    match table.missing_key() {
        Some(reason) if must_update => check.error(reason),
        Some(reason) if may_update && config.format != Some(Format::Plain) => check.warning(reason),
        Some(_) => check.ok(format!("the table {name} exists")),
        None => check.ok(format!("the table {name} has the key ({})", table.names(&table.key))),
    }
    let updates = must_update || (may_update && config.format == Some(Format::Debezium));
    let privileges: &[&str] = if updates { &["SELECT", "INSERT", "UPDATE", "DELETE"] } else { &["INSERT"] };
    check_privileges(check, connection, name, privileges)?;
    if !table.key.is_empty() && (must_update || (may_update && config.format != Some(Format::Plain))) {
        check_order(check, connection, config, &format!("indrelid = {}::regclass", literal(name)))?;
    }
    let owner = format!("(SELECT relowner FROM pg_catalog.pg_class WHERE oid = {}::regclass)", literal(name));
    if config.add_columns == Some(true)
        && !is_true(connection, &format!("pg_catalog.pg_has_role({owner}, 'USAGE')"))?
    {
        check.error(format!(
            "`add_columns` needs the user to own the table: ALTER TABLE {name} OWNER TO the user"
        ));
    }
    Ok(())
}

/// Warns about a trigger, and a constraint that ties rows with different keys together. `tables` is a condition on `pg_index`.
fn check_order(check: &mut Check, connection: &mut Connection, config: &Config, tables: &str) -> Result<()> {
    let found = connection.query(&format!(
        "SELECT indrelid::regclass, indrelid, count(*) > 1, \
           EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE contype = 'f' AND indrelid IN (conrelid, confrelid)), \
           EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = indrelid AND NOT tgisinternal AND tgenabled = 'O' \
             AND pg_catalog.current_setting('session_replication_role') <> 'replica') \
         FROM pg_catalog.pg_index WHERE indisunique AND {tables} GROUP BY indrelid"
    ))?;
    if let Some(row) = found.iter().find(|row| row.flag(2)) {
        check.warning(format!("the table {} has a second unique index. {ORDER}", row.text(0)));
    }
    if let Some(row) = found.iter().find(|row| row.flag(4) && config.replica.is_none()) {
        check.warning(format!(
            "the table {} has a trigger, which also fires for captured changes. If it has fired at the source, set \
             `replica: true`; otherwise `replica: false`",
            row.text(0)
        ));
    }
    let tied: Vec<_> = found.iter().filter(|row| row.flag(3)).collect();
    if tied.is_empty() {
        return Ok(());
    }
    let right = Right::find(connection)?;
    let copied = copied::read(connection, &config.offsets_table())?;
    for row in tied {
        let ties = Ties::load(connection, row.number(1)?)?;
        if let Some(enforced) = judge(connection, &copied, config, right, &ties)? {
            check.warning(format!(
                "the table {} has a foreign key, which needs captured changes in order: from several partitions, they \
                 are slow, and may be rejected. Capture all tables to one topic with one partition, with parents first in \
                 `tables`, or {}",
                row.text(0),
                enforced.remedy
            ));
            break;
        }
    }
    Ok(())
}

fn check_privileges(
    check: &mut Check,
    connection: &mut Connection,
    table: &str,
    privileges: &[&str],
) -> Result<()> {
    for privilege in privileges {
        let function =
            if *privilege == "DELETE" { "has_table_privilege" } else { "has_any_column_privilege" };
        if !is_true(connection, &format!("pg_catalog.{function}({}, '{privilege}')", literal(table)))? {
            check.error(format!("the user lacks a privilege: GRANT {privilege} ON {table} TO the user"));
        }
    }
    Ok(())
}

fn check_creation(check: &mut Check, connection: &mut Connection, table: &str) -> Result<()> {
    let allowed = format!(
        "EXISTS (SELECT FROM pg_catalog.pg_namespace, pg_catalog.parse_ident({}) parts \
         WHERE nspname = CASE cardinality(parts) WHEN 2 THEN parts[1] ELSE current_schema END \
         AND pg_catalog.has_schema_privilege(oid, 'CREATE'))",
        literal(table)
    );
    match is_true(connection, &allowed)? {
        true => check.ok(format!("the sink will create the table {table}")),
        false => check.error(format!(
            "the user can't create the table {table}: create its schema, and GRANT CREATE on it"
        )),
    }
    Ok(())
}

fn is_true(connection: &mut Connection, condition: &str) -> Result<bool> {
    Ok(connection.query(&format!("SELECT {condition}"))?.first().is_some_and(|row| row.flag(0)))
}
