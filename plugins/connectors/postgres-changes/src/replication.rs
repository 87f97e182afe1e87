//! A replication connection. Its server process may be silent for a long time without hanging.

use std::time::Duration;

use millstream_sdk::Result;
use millstream_sdk::run::connector;
use postgres_client::{Connection, Data, Failure, Row, literal};

use crate::config::{Config, source_name};
use crate::history::History;
use crate::position::Lsn;

/// The longest wait for data before the source looks at the server.
pub(crate) const TICK: Duration = Duration::from_secs(1);

/// A snapshot's transaction lasts long. With `row_security` off, a policy causes an error and hides no row.
const SESSION: &str = "SET statement_timeout = 0; SET lock_timeout = 0; SET idle_in_transaction_session_timeout = 0; \
    SET row_security = off; SELECT set_config(name, '0', false) FROM pg_settings \
    WHERE name IN ('transaction_timeout', 'idle_session_timeout')";

pub(crate) struct Replication {
    pub(crate) connection: Connection,
    /// The server's system identifier and the database's OID.
    pub(crate) database: String,
    /// The end of the server's WAL when the connection was opened.
    pub(crate) wal_end: Lsn,
    pub(crate) history: History,
    pub(crate) process: u32,
    /// The time since the server has last sent something.
    pub(crate) silence: Duration,
    timeout: Duration,
}

impl Replication {
    pub(crate) fn open(config: &Config) -> Result<Self> {
        Self::with_connection(Connection::open_for_replication(&config.connection)?, config)
    }

    pub(crate) fn with_connection(mut connection: Connection, config: &Config) -> Result<Self> {
        connection.execute(&format!("{SESSION}; SET application_name = {}", literal(&source_name())))?;
        let system = connection.row("IDENTIFY_SYSTEM")?;
        let session = connection
            .row("SELECT oid, pg_backend_pid() FROM pg_database WHERE datname = current_database()")?;
        connection.limit_messages(config.max_row_bytes.max(64 << 10));
        Ok(Self {
            history: History::read(&mut connection, system.number(1)?)?,
            connection,
            database: format!("{}/{}", system.text(0), session.text(0)),
            wal_end: Lsn::parse(system.text(2))?,
            process: session.number(1)?,
            silence: Duration::ZERO,
            timeout: config.connection.timeout(),
        })
    }

    /// Runs a command that may wait for other transactions. Meanwhile, the status names their processes.
    pub(crate) fn run(&mut self, sql: &mut Connection, step: &str, command: &str) -> Result<Vec<Row>> {
        self.connection.send(command)?;
        self.silence = Duration::ZERO;
        let mut rows = Vec::new();
        loop {
            match self.connection.read(TICK).map_err(|failure| failure.during(&format!("can't {step}")))? {
                Data::Bytes(row) => rows.push(Row::parse(row)?),
                Data::Started | Data::End => return Ok(rows),
                Data::Pending => {
                    let found =
                        sql.query(&format!("SELECT unnest(pg_blocking_pids({})) LIMIT 1", self.process))?;
                    let blocker = found
                        .first()
                        .map(|row| format!(" until process {} ends its transaction", row.text(0)));
                    connector::set_status(&format!("waiting to {step}{}", blocker.unwrap_or_default()), &[]);
                    self.note_silence(sql)?;
                }
            }
        }
    }

    /// Counts a tick without data. After the timeout, returns an error unless the server process works or waits for a
    /// lock: it may be sorting a table, or decoding a large transaction of other tables.
    pub(crate) fn note_silence(&mut self, sql: &mut Connection) -> Result<()> {
        self.silence += TICK;
        if self.silence < self.timeout {
            return Ok(());
        }
        let busy = sql.query(&format!(
            "SELECT 1 FROM pg_stat_activity WHERE pid = {} AND coalesce(wait_event_type, '') NOT IN ('Client', 'Activity')",
            self.process
        ))?;
        if busy.is_empty() {
            return Err(self.connection.silence().into());
        }
        self.silence = Duration::ZERO;
        Ok(())
    }
}

/// Adds the remedy to the failure for a row beyond `max_row_bytes`.
pub(crate) fn explain(failure: Failure, step: &str) -> Failure {
    let mut failure = failure.during(step);
    if failure.code == Connection::TOO_LARGE {
        failure.message +=
            ". Raise `max_row_bytes`, the plugin's `memory_bytes_max`, and the topic's max.message.bytes";
    }
    failure
}
