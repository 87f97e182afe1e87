//! The replication slot, and the settings of the server that it needs.

use millstream_sdk::{Error, Result};
use postgres_client::{Connection, literal};

use crate::config::source_name;
use crate::position::{Lsn, Position, RESET};

/// The first version that publishes the changes of partitions under the name of their table.
const VERSION_MIN: u32 = 13;
/// The first version whose standbys can keep a copy of a slot.
pub(crate) const VERSION_FAILOVER: u32 = 17;

pub(crate) struct Slot {
    /// `None` while the slot is being created.
    pub(crate) confirmed: Option<Lsn>,
    /// The process that uses the slot.
    pub(crate) user: Option<String>,
    /// The name that this process has given itself.
    application: String,
    /// True if the server has removed WAL that the slot needs.
    pub(crate) is_lost: bool,
    /// True if the server has failover slots, and this is not one.
    pub(crate) lacks_failover: bool,
    /// The WAL after the confirmed place.
    pub(crate) lag_bytes: u64,
    /// The WAL that the server keeps for the slot.
    pub(crate) kept_bytes: u64,
}

impl Slot {
    pub(crate) fn find(sql: &mut Connection, name: &str) -> Result<Option<Self>> {
        let rows = sql.query(&format!(
            "SELECT plugin = 'pgoutput' AND database = current_database(), confirmed_flush_lsn, active_pid, \
               wal_status = 'lost', greatest(pg_current_wal_lsn() - confirmed_flush_lsn, 0), \
               greatest(pg_current_wal_lsn() - restart_lsn, 0), \
               (SELECT application_name FROM pg_stat_activity WHERE pid = active_pid), to_jsonb(s) ->> 'failover' = 'false' \
             FROM pg_replication_slots s WHERE slot_name = {}",
            literal(name)
        ))?;
        let Some(row) = rows.first() else { return Ok(None) };
        if !row.flag(0) {
            return Err(Error::stop(format!(
                "the replication slot {name} belongs to another database, or does not use pgoutput: set another `slot`"
            )));
        }
        Ok(Some(Self {
            confirmed: row.get(1).map(Lsn::parse).transpose()?,
            user: row.get(2).map(str::to_owned),
            application: row.text(6).to_owned(),
            is_lost: row.flag(3),
            lacks_failover: row.flag(7),
            lag_bytes: row.number(4)?,
            kept_bytes: row.number(5)?,
        }))
    }

    /// Returns an error if another source reads the slot. This one would take its changes away at its next restart.
    pub(crate) fn check_owner(&self, name: &str) -> Result<()> {
        let other = &self.application;
        if other.starts_with("millstream_") && *other != source_name() {
            return Err(Error::stop(format!(
                "another source reads the replication slot {name} ({other} in pg_stat_activity), and two sources can't \
                 share a slot: set another `slot`, or none"
            )));
        }
        Ok(())
    }

    /// Returns the slot if it still has all changes after the position.
    pub(crate) fn of(sql: &mut Connection, position: &Position) -> Result<Self> {
        let Position { slot: name, lsn, .. } = position;
        let problem = match Self::find(sql, name)? {
            None => "was dropped, or did not survive a failover".to_owned(),
            Some(Self { is_lost: true, .. }) => "was invalidated: see max_slot_wal_keep_size".to_owned(),
            Some(Self { confirmed: Some(confirmed), .. }) if confirmed > *lsn => {
                format!(
                    "is at {confirmed}, beyond the source's {lsn}: another client has used it, it was created again, or \
                     this cluster was restored from a backup"
                )
            }
            Some(slot) => return Ok(slot),
        };
        Err(Error::stop(format!("the replication slot {name} {problem}. Changes may be missing. {RESET}")))
    }
}

pub(crate) struct Server {
    /// The major version.
    pub(crate) version: u32,
    pub(crate) is_standby: bool,
    /// The settings that are missing for logical replication, each with its remedy.
    pub(crate) problems: Vec<String>,
}

impl Server {
    pub(crate) fn read(sql: &mut Connection) -> Result<Self> {
        let row = sql.row(
            "SELECT current_setting('server_version_num')::int / 10000, current_setting('wal_level'), pg_is_in_recovery()",
        )?;
        let mut problems = Vec::new();
        let version: u32 = row.number(0)?;
        if version < VERSION_MIN {
            problems
                .push(format!("the server is PostgreSQL {version}: capture needs {VERSION_MIN} or later"));
        }
        if row.text(1) != "logical" {
            let level = row.text(1);
            problems.push(format!(
                "wal_level is {level}. Run ALTER SYSTEM SET wal_level = logical, and restart PostgreSQL"
            ));
        }
        if row.flag(2) {
            problems.push("the server is a standby: connect to the primary".to_owned());
        }
        Ok(Self { version, is_standby: row.flag(2), problems })
    }
}
