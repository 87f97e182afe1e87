//! The findings of `millstream validate --connect`. Nothing here changes the database.

use millstream_sdk::run::connector::Check;
use millstream_sdk::{Error, Result};
use postgres_client::{Connection, identifier};

use crate::config::{Config, Format, Unchanged};
use crate::publication::Publication;
use crate::replication::Replication;
use crate::slot::{Server, Slot, VERSION_FAILOVER};
use crate::table::{Table, check_heirs};

const INSUFFICIENT_PRIVILEGE: &str = "42501";

pub(crate) fn check(check: &mut Check, config: &Config) -> Result<()> {
    let mut sql = Connection::open(&config.connection)?;
    check.ok(format!(
        "connected to the database {} at {}",
        config.connection.database,
        config.connection.address()
    ));
    let Server { version, problems, .. } = Server::read(&mut sql)?;
    problems.iter().for_each(|problem| check.error(problem));
    match Connection::open_for_replication(&config.connection) {
        Ok(connection) => {
            if let Err(error) = Replication::with_connection(connection, config) {
                check.error(error.reason());
            }
        }
        Err(failure) if failure.code == INSUFFICIENT_PRIVILEGE => {
            let user = identifier(&config.connection.user);
            check.error(format!("{}. Run: ALTER ROLE {user} REPLICATION", failure.message));
        }
        Err(failure) => check.error(failure.message),
    }
    let publication = Publication::of(config, version);
    let exists = publication.find(&mut sql)?.is_some();
    if !exists && !publication.is_ours {
        check.error(publication.missing().reason());
    }
    let shares_topic = !config.topic.as_ref().is_some_and(|topic| topic.contains("{table}"));
    if shares_topic && config.tables.iter().filter(|table| table.topic.is_none()).count() > 1 {
        check.warning(
            "several tables share a topic, where their keys may be equal: don't compact it, or set `topic`",
        );
    }
    for wanted in &config.tables {
        let table = Table::describe(&mut sql, config, wanted);
        match table.and_then(|table| check_table(check, &mut sql, config, &publication, exists, &table)) {
            Err(Error::Stop(reason)) => check.error(reason),
            other => other?,
        }
    }
    match check_heirs(&mut sql, config) {
        Err(Error::Stop(reason)) => check.error(reason),
        other => other?,
    }
    if problems.is_empty() {
        check_failover(check, &mut sql, version)?;
        check_resources(check, &mut sql, config, !exists && publication.is_ours)
    } else {
        Ok(())
    }
}

fn check_table(
    check: &mut Check,
    sql: &mut Connection,
    config: &Config,
    publication: &Publication,
    exists: bool,
    table: &Table,
) -> Result<()> {
    let label = table.label();
    let is_published =
        exists && matches!(publication.entries(sql, std::slice::from_ref(table))?[..], [Some(_)]);
    publication.check(sql, table, is_published)?;
    if exists && !is_published && !publication.is_ours {
        return Err(publication.lacks(table));
    }
    if !is_published && !table.is_owned && config.publication.is_none() {
        check.error(format!(
            "table {label}: only its owner can publish it. Let the owner create a `publication`"
        ));
    }
    if !table.is_readable {
        let user = identifier(&config.connection.user);
        let reason = format!(
            "table {label}: the user can't read all of it. Grant SELECT to {user}, and BYPASSRLS if it has row security"
        );
        if config.snapshot || config.unchanged_values == Unchanged::Read {
            check.error(reason)
        } else {
            check.warning(reason)
        }
    }
    if !table.generated.is_empty() {
        let columns = table.generated.join(", ");
        check
            .warning(format!("table {label}: generated columns are not captured, so records lack {columns}"));
    }
    let key: Vec<_> = table.key.iter().map(|column| column.name.as_str()).collect();
    if key.is_empty() {
        let rows =
            if config.format == Format::Rows { ", and an UPDATE or a DELETE stops the source" } else { "" };
        check.warning(format!(
            "table {label} has no key: its records have none, an interrupted snapshot can't continue{rows}"
        ));
    } else {
        check.ok(format!("table {label} has the key ({})", key.join(", ")));
    }
    Ok(())
}

fn check_failover(check: &mut Check, sql: &mut Connection, version: u32) -> Result<()> {
    let standbys = sql.query(
        "SELECT current_setting('synchronized_standby_slots', true) <> '' \
         FROM pg_stat_replication JOIN pg_stat_activity USING (pid) WHERE datid IS NULL LIMIT 1",
    )?;
    match standbys.first() {
        Some(_) if version < VERSION_FAILOVER => check.warning(format!(
            "before PostgreSQL {VERSION_FAILOVER}, standbys keep no copy of the slot: a failover stops the source"
        )),
        Some(row) if !row.flag(0) => check.warning(
            "synchronized_standby_slots is not set: a failover stops the source if it is ahead of the standby",
        ),
        _ => {}
    }
    Ok(())
}

fn check_resources(
    check: &mut Check,
    sql: &mut Connection,
    config: &Config,
    must_publish: bool,
) -> Result<()> {
    let name = config.slot();
    let slot = Slot::find(sql, &name)?;
    slot.iter().try_for_each(|slot| slot.check_owner(&name))?;
    match &slot {
        Some(slot) if slot.is_lost => {
            check.error(format!("the replication slot {name} was invalidated: reset the source"))
        }
        Some(slot) => check.ok(format!("the replication slot {name} keeps {} bytes of WAL", slot.kept_bytes)),
        None => {}
    }
    let row = sql.row(
        "SELECT current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots), \
           has_database_privilege(current_database(), 'CREATE'), current_setting('max_slot_wal_keep_size') = '-1', \
           current_setting('is_superuser')::boolean",
    )?;
    let (free, needed) = (row.number::<i64>(0)?, i64::from(slot.is_none()) + i64::from(config.snapshot));
    if free < needed {
        check.error(format!(
            "{free} replication slots are free, and the source needs {needed}: raise max_replication_slots"
        ));
    }
    if must_publish && !row.flag(1) {
        let (database, user) = (identifier(&config.connection.database), identifier(&config.connection.user));
        check.error(format!(
            "the user can't create a publication. Run: GRANT CREATE ON DATABASE {database} TO {user}"
        ));
    }
    if config.publication.is_none() && !row.flag(3) {
        check.warning(
            "the user is not a superuser. Unless it may create event triggers, a captured table that loses its primary \
             key refuses UPDATE and DELETE until the source has removed it from the publication",
        );
    }
    if row.flag(2) {
        check.warning("max_slot_wal_keep_size is not set: while the source does not run, WAL can fill the server's disk");
    }
    Ok(())
}
