//! A session with the server: queries, COPY, and streams of rows or of WAL.

use std::time::Duration;

use crate::login::log_in;
use crate::wire::Wire;
use crate::{Failure, Kind, Result, Row, Settings};

/// The settings that decide how values look as text. They are not in the startup message, which poolers restrict.
const SESSION: &str = "SET DateStyle = 'ISO, YMD'; SET TimeZone = 'UTC'; SET IntervalStyle = 'iso_8601'; \
    SET extra_float_digits = 3; SET bytea_output = 'hex'; SET lc_monetary = 'C'; \
    SET standard_conforming_strings = on; SET client_min_messages = 'error'";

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
        Self::start(settings, &[])
    }

    /// Opens a session that also takes the commands of logical replication. It takes no queries with parameters.
    pub fn open_for_replication(settings: &Settings) -> Result<Self> {
        Self::start(settings, &[("replication", "database")])
    }

    fn start(settings: &Settings, parameters: &[(&str, &str)]) -> Result<Self> {
        let start = || {
            let mut connection = Self { wire: log_in(settings, parameters)?, count: 0 };
            connection.limit_messages(MESSAGE_BYTES_MAX);
            connection.rows()?;
            connection.execute(SESSION)?;
            Ok(connection)
        };
        start().map_err(|failure: Failure| {
            let kind = if failure.kind == Kind::BadRow { Kind::Stop } else { failure.kind };
            Failure { kind, ..failure }
                .during(&format!("can't connect to PostgreSQL at {}", settings.address()))
        })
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

    /// Runs one or more statements, and returns the number of rows that the last one has changed.
    pub fn execute(&mut self, sql: &str) -> Result<u64> {
        self.query(sql).map(|_| self.count)
    }

    /// Runs one statement with texts or NULLs for `$1`, `$2` and so on, and returns its rows.
    pub fn query_with(&mut self, sql: &str, parameters: &[Option<&[u8]>]) -> Result<Vec<Row>> {
        let count = u16::try_from(parameters.len())
            .map_err(|_| Failure::new(Kind::Stop, "a statement can have at most 65535 parameters"))?
            .to_be_bytes();
        let length = |value: &Option<&[u8]>| value.map_or(u32::MAX, |value| value.len() as u32).to_be_bytes();
        let lengths: Vec<_> = parameters.iter().map(length).collect();
        // The portal and the statement have no names, and all values are text.
        let mut bind: Vec<&[u8]> = vec![&[0; 4], &count];
        for (length, value) in lengths.iter().zip(parameters) {
            bind.extend([&length[..], value.unwrap_or_default()]);
        }
        bind.push(&[0; 2]);
        self.wire.put(b'P', &[b"\0", statement(sql)?, &[0; 3]])?;
        self.wire.put(b'B', &bind)?;
        self.wire.put(b'E', &[&[0; 5]])?;
        self.wire.put(b'S', &[])?;
        self.wire.flush()?;
        self.rows()
    }

    /// Runs one statement with parameters, and returns the number of rows that it has changed.
    pub fn execute_with(&mut self, sql: &str, parameters: &[Option<&[u8]>]) -> Result<u64> {
        self.query_with(sql, parameters).map(|_| self.count)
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
                b'Z' => return Err(Failure::new(Kind::Stop, "the statement is not a COPY FROM STDIN")),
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

    /// Runs `COPY … TO STDOUT`, and passes each row to `take`. Returns the number of rows.
    pub fn copy_out(&mut self, sql: &str, take: impl FnMut(&[u8]) -> Result) -> Result<u64> {
        self.send(sql)?;
        self.each(take).map(|()| self.count)
    }

    /// Sends statements. [`Self::read`] or [`Self::rows`] reads the answer.
    pub fn send(&mut self, sql: &str) -> Result {
        self.wire.put(b'Q', &[statement(sql)?, b"\0"])?;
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
                Some(b'Z') => return Ok(Data::End),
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
        self.each(|body| {
            let row = Row::parse(body)?;
            bytes += body.len() + size_of::<Row>() * (1 + row.0.len());
            if bytes > RESULT_BYTES_MAX {
                return Err(Failure::new(Kind::Stop, "the result of a query has more than 16 MiB"));
            }
            rows.push(row);
            Ok(())
        })?;
        Ok(rows)
    }

    /// Returns the failure for a server that has been silent for too long.
    pub fn silence(&self) -> Failure {
        self.wire.silence()
    }

    fn each(&mut self, mut take: impl FnMut(&[u8]) -> Result) -> Result {
        loop {
            match self.read(self.wire.timeout)? {
                Data::Bytes(body) => take(body)?,
                Data::Started => return Err(Failure::malformed()),
                Data::Pending => return Err(self.silence()),
                Data::End => return Ok(()),
            }
        }
    }

    /// Returns the error that has just arrived, and reads on until the server is ready again.
    fn recover(&mut self) -> Failure {
        let failure = Failure::of_server(self.wire.body());
        // After a fatal error, the server closes the connection. The next call reports that.
        while self.wire.receive().is_ok_and(|tag| tag != b'Z') {}
        failure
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
