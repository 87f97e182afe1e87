//! Follows the replication slot: decides when to save the position, confirms it, and watches the server.
//!
//! The times in the server's messages are the only clock.

use std::time::Duration;

use millstream_sdk::prelude::*;
use postgres_client::{Data, Failure, identifier, literal};

use crate::capture::Capture;
use crate::changes::Changes;
use crate::pgoutput::{self, Event};
use crate::position::Lsn;
use crate::replication::{Replication, TICK, explain};
use crate::slot::Slot;
use crate::watch::Watch;

/// The wait for a further transaction before records are committed.
const LINGER: Duration = Duration::from_millis(5);
/// The age at which records are committed although further transactions arrive.
const COMMIT_MS: u64 = 100;
/// The time between two confirmations and updates of the status.
const REPORT_MS: u64 = 1000;
/// The time between two checks of the tables. The position of idle tables is saved as often.
const CHECK_MS: u64 = 5000;
/// The most times that the source waits 20 ms for its former connection to release the slot.
const RELEASE_WAITS_MAX: u32 = 100;

#[derive(Default)]
struct Stream {
    changes: Changes,
    is_in_transaction: bool,
    now_ms: i64,
    /// The last time at which no record waited for a commit.
    saved_ms: i64,
    reported_ms: i64,
    checked_ms: i64,
    watch: Watch,
    /// True if the tables are to be compared with their shapes after the current transaction.
    must_watch: bool,
    /// True if the server has described a table since the last report, as it does after ALTER TABLE.
    has_description: bool,
}

/// The next step after a message.
#[derive(PartialEq)]
enum Next {
    Read,
    Confirm,
    End,
}

/// Produces changes. With an `end`, returns when those of all transactions before it are saved. Without one, returns
/// when a table must be read again.
pub(crate) fn follow(capture: &mut Capture<'_>, end: Option<Lsn>) -> Result<()> {
    let from = capture.outbox.position.lsn;
    let mut replication = start(capture, from)?;
    let slot = &capture.outbox.position.slot;
    let status = match end {
        Some(_) => format!("catching up with slot {slot} before a snapshot"),
        None => format!("streaming from slot {slot}"),
    };
    // The slot is locked now, so nobody can move it after this check.
    capture.report(&status, None)?;
    let written = capture.sql.row("SELECT pg_current_wal_flush_lsn()")?;
    let written = Lsn::parse(written.text(0))?;
    let mut stream = Stream::default();
    loop {
        let lingers = capture.outbox.has_records() && !stream.is_in_transaction;
        let data = replication.connection.read(if lingers { LINGER } else { TICK });
        let (next, is_silent) =
            match data.map_err(|failure| explain(failure, "can't read the next change"))? {
                Data::Bytes(bytes) => {
                    replication.silence = Duration::ZERO;
                    (stream.take(capture, bytes, end)?, false)
                }
                Data::Pending if lingers => (capture.outbox.save().map(|()| Next::Confirm)?, false),
                Data::Pending => (replication.note_silence(&mut capture.sql).map(|()| Next::Confirm)?, true),
                Data::Started | Data::End => return Err(ended()),
            };
        if next == Next::End {
            return capture.outbox.save();
        }
        let must_report = stream.now_ms.abs_diff(stream.reported_ms) >= REPORT_MS;
        if must_report {
            stream.check(capture)?;
        }
        if stream.must_watch && !stream.is_in_transaction && end.is_none() {
            stream.must_watch = false;
            if stream.watch.compare(capture, stream.now_ms)? {
                return Ok(());
            }
        }
        if must_report || next == Next::Confirm {
            if end.is_none() && !capture.outbox.has_records() && capture.outbox.position.lsn >= written {
                capture.outbox.source.caught_up()?;
            }
            replication.connection.send_data(&pgoutput::confirmation(
                capture.outbox.saved,
                stream.now_ms,
                is_silent,
            ))?;
        }
        if must_report {
            stream.reported_ms = stream.now_ms;

            capture.report(&status, None)?;
        }
    }
}

pub(crate) fn ended() -> Error {
    Error::retry("PostgreSQL has ended the stream of changes")
}

/// Starts to read the slot at `from`, or at its confirmed place if that is later.
pub(crate) fn start(capture: &mut Capture<'_>, from: Lsn) -> Result<Replication> {
    let mut replication = capture.replication()?;
    let position = &capture.outbox.position;
    let in_use = format!(
        "SELECT pg_sleep(0.02) FROM pg_replication_slots WHERE active AND slot_name = {}",
        literal(&position.slot)
    );
    for _ in 0..RELEASE_WAITS_MAX {
        if capture.sql.query(&in_use)?.is_empty() {
            break;
        }
    }
    if Slot::of(&mut capture.sql, position)?.lacks_failover {
        let command = format!("ALTER_REPLICATION_SLOT \"{}\" (FAILOVER true)", position.slot);
        replication.run(&mut capture.sql, "turn on failover for the replication slot", &command)?;
    }
    // The commands of replication know no backslashes in texts.
    let publication = identifier(&capture.publication.name).replace('\'', "''");
    let command = format!(
        "START_REPLICATION SLOT \"{}\" LOGICAL {from} (proto_version '1', publication_names '{publication}')",
        position.slot
    );
    replication.run(&mut capture.sql, "read the replication slot", &command)?;
    Ok(replication)
}

impl Stream {
    fn take(&mut self, capture: &mut Capture<'_>, bytes: &[u8], end: Option<Lsn>) -> Result<Next> {
        let (now_ms, event) = pgoutput::parse(bytes)?;
        self.now_ms = now_ms;
        if !capture.outbox.has_records() {
            self.saved_ms = now_ms;
        }
        let is_between = !self.is_in_transaction;
        match event {
            Event::Begin { commit: lsn, .. } | Event::Keepalive { lsn, .. }
                if is_between && end.is_some_and(|end| lsn >= end) =>
            {
                capture.outbox.position.advance(end.unwrap_or(lsn));
                return Ok(Next::End);
            }
            Event::Keepalive { lsn, wants_reply } => {
                if is_between {
                    capture.outbox.position.advance(lsn);
                }
                // A server that shuts down waits until all that it has sent is confirmed.
                if wants_reply && is_between && capture.outbox.position.lsn > capture.outbox.saved {
                    capture.outbox.save()?;
                }
                if wants_reply {
                    return Ok(Next::Confirm);
                }
            }
            Event::Begin { commit, time_ms, id } => {
                self.changes.begin(&mut capture.outbox, id, commit, time_ms)?;
                self.is_in_transaction = true;
            }
            Event::Relation(relation) => {
                self.has_description = true;
                self.changes.describe(capture, relation)?;
            }
            Event::Other => {}
            _ if is_between => return Err(Failure::malformed().into()),
            Event::Commit { end } => {
                capture.outbox.position.advance(end);
                self.is_in_transaction = false;
            }
            Event::Row { table, is_insert, old, new } => {
                self.changes.note_partition(&mut capture.outbox, table);
                self.changes.count(capture, now_ms, |changes, capture| {
                    changes.row(capture, table, is_insert, old, new)
                })?;
            }
            Event::Truncate(tables) => {
                self.changes.note_truncate(&mut capture.outbox, &tables);
                self.changes.count(capture, now_ms, |changes, capture| changes.truncate(capture, &tables))?;
            }
        }
        if !self.is_in_transaction && (capture.outbox.is_due() || now_ms.abs_diff(self.saved_ms) >= COMMIT_MS)
        {
            capture.outbox.save()?;
            return Ok(Next::Confirm);
        }
        Ok(Next::Read)
    }

    /// Checks the tables if that is due. Also saves the place that other tables have moved the WAL to, so that the server
    /// can remove that WAL.
    fn check(&mut self, capture: &mut Capture<'_>) -> Result<()> {
        let is_due = self.now_ms.abs_diff(self.checked_ms) >= CHECK_MS;
        self.must_watch |= is_due | self.watch.is_waiting() | std::mem::take(&mut self.has_description);
        if !is_due {
            return Ok(());
        }
        self.checked_ms = self.now_ms;
        if !self.is_in_transaction && capture.outbox.position.lsn > capture.outbox.saved {
            capture.outbox.save()?;
        }
        capture.check_tables()
    }
}
