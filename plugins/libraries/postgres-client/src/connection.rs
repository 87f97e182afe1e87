//! A session with the server: queries, COPY, and streams of rows or of WAL.
//!
//! **Invariant:** no setting outlasts its transaction, because a pooler may give the server's session to another
//! application next. Only a replication session, which no pooler shares, keeps its settings.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::login::log_in;
use crate::wire::Wire;
use crate::{Failure, Kind, Reader, Result, Row, Settings};

/// The settings that decide how values look as text. They are not in the startup message, which poolers restrict.
const TEXT_SETTINGS: [(&str, &str); 8] = [
    ("DateStyle", "'ISO, YMD'"),
    ("TimeZone", "'UTC'"),
    ("IntervalStyle", "iso_8601"),
    ("extra_float_digits", "3"),
    ("bytea_output", "hex"),
    ("lc_monetary", "'C'"),
    ("standard_conforming_strings", "on"),
    ("client_min_messages", "error"),
];

/// The largest message of the server, unless the plugin sets another limit.
const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The most bytes of rows that a query returns at once.
const RESULT_BYTES_MAX: usize = 16 << 20;
/// The size of the messages of COPY FROM.
const COPY_BYTES: usize = 256 << 10;

/// A session. After an error of the server, it can be used again. After a failure without a SQLSTATE, it can't.
pub struct Connection {
    wire: Wire,
    /// The number of rows in the last CommandComplete.
    count: u64,
    is_for_replication: bool,
    is_in_transaction: bool,
    /// The SET LOCAL statements with which each transaction begins, by the name of their setting.
    local_settings: BTreeMap<&'static str, String>,
    /// The process id that the login has named. A pooler makes one up.
    process: u32,
}

/// The next part of an answer that is read piece by piece.
#[derive(Debug, PartialEq, Eq)]
pub enum Data<'a> {
    /// The body of a DataRow or of a CopyData.
    Bytes(&'a [u8]),
    /// The server has begun to copy in both directions.
    Started,
    /// Nothing has arrived in time.
    Pending,
    /// The answer is complete.
    End,
}

impl Connection {
    /// Connects and logs in.
    pub fn open(settings: &Settings) -> Result<Self> {
        Self::start(settings, false)
    }

    /// Opens a session that also takes the commands of logical replication.
    pub fn open_for_replication(settings: &Settings) -> Result<Self> {
        Self::start(settings, true)
    }

    fn start(settings: &Settings, is_for_replication: bool) -> Result<Self> {
        let parameters: &[_] = if is_for_replication { &[("replication", "database")] } else { &[] };
        let start = || {
            let mut connection = Self {
                wire: log_in(settings, parameters)?,
                count: 0,
                is_for_replication,
                is_in_transaction: false,
                local_settings: BTreeMap::new(),
                process: 0,
            };
            connection.limit_messages(MESSAGE_BYTES_MAX);
            connection.rows()?;
            if is_for_replication {
                // This fails if a pooler has dropped the parameter, and has handed out a shared session.
                let step = "the server refuses replication commands: connect without a pooler";
                connection.execute("IDENTIFY_SYSTEM").map_err(|failure| failure.during(step))?;
            }
            connection.set(&TEXT_SETTINGS)?;
            Ok(connection)
        };
        start().map_err(|failure: Failure| {
            let kind = if failure.kind == Kind::BadRow { Kind::Stop } else { failure.kind };
            Failure { kind, ..failure }
                .during(&format!("can't connect to PostgreSQL at {}", settings.address()))
        })
    }

    /// Changes settings for all later statements. The values are SQL.
    pub fn set(&mut self, settings: &[(&'static str, &str)]) -> Result {
        let scope = if self.is_for_replication { "SESSION" } else { "LOCAL" };
        let statements =
            settings.iter().map(|(name, value)| (*name, format!("SET {scope} {name} = {value}; ")));
        if !self.is_for_replication {
            self.local_settings.extend(statements.clone());
        }
        if self.is_for_replication || self.is_in_transaction {
            self.execute(&statements.map(|(_, sql)| sql).collect::<String>())?;
        }
        Ok(())
    }

    /// Keeps the server from closing the session while it is idle, unless the session belongs to a pooler.
    pub fn keep_open(&mut self) -> Result {
        let sql = format!(
            "SELECT pg_catalog.set_config(name, '0', false) FROM pg_catalog.pg_settings \
             WHERE name = 'idle_session_timeout' AND pg_catalog.pg_backend_pid() = {}",
            self.process
        );
        self.execute(&sql).map(drop)
    }

    /// Sets the size of the largest message that is read. A larger one is a failure with the code [`Self::TOO_LARGE`].
    pub fn limit_messages(&mut self, bytes_max: usize) {
        self.wire.message_bytes_max = Some(bytes_max);
    }

    /// The code of the failure for a message beyond the limit. The session can't be used after it.
    pub const TOO_LARGE: &str = crate::wire::TOO_LARGE;

    /// Runs one or more statements, and returns the rows of all.
    pub fn query(&mut self, sql: &str) -> Result<Vec<Row>> {
        self.send(sql)?;
        self.rows()
    }

    /// Returns the row of a query that has exactly one.
    pub fn row(&mut self, sql: &str) -> Result<Row> {
        self.query(sql)?.pop().ok_or_else(Failure::malformed)
    }

    /// Runs one or more statements, and returns the number of rows that the last one has changed.
    pub fn execute(&mut self, sql: &str) -> Result<u64> {
        self.query(sql).map(|_| self.count)
    }

    /// Runs statements of which one is `COPY … FROM STDIN`. Returns the number of rows of the last statement.
    pub fn copy_in(&mut self, sql: &str, data: &[u8]) -> Result<u64> {
        self.send_copy(sql, data)?;
        self.rows().map(|_| self.count)
    }

    /// Does the same as [`Self::copy_in`], but does not wait for the server to store the rows. Unless it fails,
    /// [`Self::rows`] reads the answer.
    pub fn send_copy(&mut self, sql: &str, data: &[u8]) -> Result {
        self.send(sql)?;
        loop {
            match self.wire.receive()? {
                b'G' => break,
                b'E' => return Err(self.recover()),
                b'Z' => return Err(Failure::stop("the statement is not a COPY FROM STDIN")),
                _ => {}
            }
        }
        // After an error, the server discards the rest.
        for piece in data.chunks(COPY_BYTES) {
            self.wire.put(b'd', &[piece])?;
        }
        self.wire.put(b'c', &[])?;
        self.wire.flush()
    }

    /// Sends statements. [`Self::read`] or [`Self::rows`] reads the answer. Only the last one may end a transaction.
    pub fn send(&mut self, sql: &str) -> Result {
        // The statements of one message are one transaction, which a BEGIN among them continues.
        let settings = self.local_settings.values().filter(|_| !self.is_in_transaction);
        let parts: Vec<&[u8]> = settings.map(String::as_bytes).chain([statement(sql)?, b"\0"]).collect();
        self.wire.put(b'Q', &parts)?;
        self.wire.flush()
    }

    /// Sends a CopyData.
    pub fn send_data(&mut self, data: &[u8]) -> Result {
        self.wire.put(b'd', &[data])?;
        self.wire.flush()
    }

    /// Returns the next part of the answer, or [`Data::Pending`] if the server is silent for `wait`.
    #[inline]
    pub fn read(&mut self, wait: Duration) -> Result<Data<'_>> {
        loop {
            match self.wire.poll(wait)? {
                None => return Ok(Data::Pending),
                Some(b'D' | b'd') => return Ok(Data::Bytes(self.wire.body())),
                Some(b'W') => return Ok(Data::Started),
                Some(b'K') => self.process = Reader(self.wire.body()).u32()?,
                Some(b'Z') => {
                    self.note_ready();
                    return Ok(Data::End);
                }
                Some(b'E') => return Err(self.recover()),
                Some(b'C') => {
                    let tag = String::from_utf8_lossy(self.wire.body());
                    let last = tag.trim_end_matches('\0').rsplit(' ').next();
                    self.count = last.and_then(|count| count.parse().ok()).unwrap_or(0);
                }
                Some(_) => {}
            }
        }
    }

    /// Reads the rest of the answer.
    pub fn rows(&mut self) -> Result<Vec<Row>> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        loop {
            let body = match self.read(self.wire.timeout)? {
                Data::Bytes(body) => body,
                Data::Started => return Err(Failure::malformed()),
                Data::Pending => return Err(self.silence()),
                Data::End => return Ok(rows),
            };
            let row = Row::parse(body)?;
            bytes += body.len() + size_of::<Row>() * (1 + row.0.len());
            if bytes > RESULT_BYTES_MAX {
                return Err(Failure::stop("the result of a query has more than 16 MiB"));
            }
            rows.push(row);
        }
    }

    /// Returns the failure for a server that has been silent for too long.
    pub fn silence(&self) -> Failure {
        self.wire.silence()
    }

    /// Returns the error that has just arrived, and reads on until the server is ready again.
    fn recover(&mut self) -> Failure {
        let failure = Failure::of_server(self.wire.body());
        // After a fatal error, the server closes the connection. The next call reports that.
        while self.wire.receive().is_ok_and(|tag| tag != b'Z') {}
        self.note_ready();
        failure
    }

    /// Reads a ReadyForQuery.
    fn note_ready(&mut self) {
        self.is_in_transaction = self.wire.body() != b"I";
    }
}

impl Drop for Connection {
    /// Says goodbye, so that the server logs no broken connection.
    fn drop(&mut self) {
        self.wire.close();
    }
}

fn statement(sql: &str) -> Result<&[u8]> {
    if sql.contains('\0') {
        return Err(Failure::new(
            Kind::BadRow,
            "PostgreSQL can't store the character \\u0000 in a name or a text",
        ));
    }
    Ok(sql.as_bytes())
}
