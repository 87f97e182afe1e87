//! Produces the rows that the position has not reached, as they are at one place in the WAL.

use std::time::Duration;

use millstream_sdk::prelude::*;
use millstream_sdk::run::connector::Figure;
use postgres_client::{Connection, Data, Failure, identifier};

use crate::capture::{Capture, NOW_MS};
use crate::history::Landmark;
use crate::layout::{Change, Kind, Layout, Origin};
use crate::pgoutput::{self, Value};
use crate::position::{Bound, Lsn, Progress, READ_AGAIN, Read};
use crate::replication::{Replication, TICK, explain};
use crate::shape::first_shapes;
use crate::table::{Attribute, Table};
use crate::{lookup, stream, watch};

/// The largest key that a position holds. After a larger one, an interrupted snapshot can't continue.
const BOUND_BYTES_MAX: usize = 8 << 10;

/// A transaction that sees exactly the transactions that were committed before a place in the WAL.
struct Snapshot {
    replication: Replication,
    lsn: Lsn,
    time_ms: i64,
}

/// Reads the tables that need it. One that turns out to have stale rows may need a further snapshot.
pub(crate) fn read(capture: &mut Capture<'_>) -> Result<()> {
    let mut unread = Vec::new();
    for (at, table) in capture.tables.iter().enumerate() {
        let progress = capture.outbox.position.progress(table.oid)?;
        if progress.needs_snapshot() {
            check_progress(table, progress)?;
            lookup::find_operators(&mut capture.sql, table)?;
            unread.push(at);
        }
    }
    let mut snapshot = Snapshot::begin(capture)?;
    let tables = unread.iter().map(|at| snapshot.lock(capture, *at)).collect::<Result<Vec<_>>>()?;
    let position = &mut capture.outbox.position;
    if position.tables.keys().any(|oid| *position.read(*oid) != Read::Nothing) {
        stream::follow(capture, Some(snapshot.lsn))?;
    } else if position.tables.values().any(|progress| progress.was_reset) {
        produce_deletes(capture, snapshot.lsn)?;
    } else {
        position.advance(snapshot.lsn);
        position.landmark = Some(Landmark { lsn: snapshot.lsn, commit: None });
    }
    if capture.config.watches_tables() {
        let position = &mut capture.outbox.position;
        let new: Vec<_> =
            tables.iter().filter(|table| *position.read(table.oid) == Read::Nothing).cloned().collect();
        position.set_shapes(first_shapes(&mut snapshot.replication.connection, &new)?);
    }
    for (at, table) in unread.into_iter().zip(&tables) {
        if let Some(reason) = capture.outbox.position.progress(table.oid)?.doubt.take() {
            let keys = snapshot.checksum(capture, table)?;
            let is_stale = capture.outbox.position.progress(table.oid)?.keys != Some(keys);
            watch::settle(capture, at, is_stale.then_some(reason), snapshot.time_ms)?;
            if is_stale {
                continue;
            }
        }
        if capture.outbox.position.progress(table.oid)?.read != Read::All {
            snapshot.read(capture, table)?;
        }
    }
    Ok(())
}

/// Produces the deletes from before a reset. A reset must get past any change, so such a change stops the source only once.
fn produce_deletes(capture: &mut Capture<'_>, end: Lsn) -> Result<()> {
    let followed = stream::follow(capture, Some(end));
    let Err(Error::Stop(reason)) = followed else { return followed };
    capture.outbox.position.tables.values_mut().for_each(|progress| progress.was_reset = false);
    capture.outbox.save()?;
    Err(Error::stop(format!(
        "rows that were deleted before the reset may stay in the topic: empty it and its copies if they must be exact. Then \
         pause and resume the source, which begins the snapshot. The cause: {reason}"
    )))
}

/// Returns an error if the rows that were read can't be told from the others. A repeated reading then starts over.
fn check_progress(table: &Table, progress: &mut Progress) -> Result<()> {
    let key = table.key.iter().map(|column| (&column.name, &column.cast));
    let reason = match &progress.read {
        Read::Part => "its snapshot was interrupted, and can't continue without a key of less than 8 KiB",
        Read::UpTo(bounds) if !key.eq(bounds.iter().map(|bound| (&bound.column, &bound.cast))) => {
            "its key has changed during its snapshot"
        }
        _ => return Ok(()),
    };
    if progress.again.is_some() {
        progress.read = Read::Nothing;
        return Ok(());
    }
    Err(table.refused(&format!("{reason}. {READ_AGAIN}")))
}

impl Snapshot {
    fn begin(capture: &mut Capture<'_>) -> Result<Self> {
        let mut replication = capture.replication()?;
        let slot = format!("millstream_snapshot_{}", replication.process);
        let mut run = |command: &str| replication.run(&mut capture.sql, "begin a snapshot", command);
        run("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")?;
        let created =
            run(&format!("CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput USE_SNAPSHOT"))?;
        run(&format!("DROP_REPLICATION_SLOT {slot}"))?;
        let time = run(NOW_MS)?;
        let ([created], [time]) = (&created[..], &time[..]) else { return Err(Failure::malformed().into()) };
        Ok(Self { replication, lsn: Lsn::parse(created.text(1))?, time_ms: time.number(0)? })
    }

    /// Keeps a table from being altered, and describes it as the snapshot sees it. A table that was rewritten between the
    /// snapshot and the lock would look empty, so the snapshot then begins again.
    fn lock(&mut self, capture: &mut Capture<'_>, at: usize) -> Result<Table> {
        let known = &capture.tables[at];
        let (step, oid) = (format!("read the table {}", known.label()), known.oid);
        let files = format!(
            "SELECT FROM {} LIMIT 0; SELECT 1 FROM pg_class c \
             WHERE {} AND c.relkind = 'r' AND c.relfilenode IS DISTINCT FROM pg_relation_filenode(c.oid)",
            known.in_sql(),
            known.with_partitions()
        );
        let rewritten = self.replication.run(&mut capture.sql, &step, &files)?;
        let wanted = &capture.config.tables[at];
        let table = Table::describe(&mut self.replication.connection, capture.config, wanted)?;
        let current = Table::describe(&mut capture.sql, capture.config, wanted)?;
        if !rewritten.is_empty() || table.oid != oid || table.columns != current.columns {
            return Err(Error::retry(format!(
                "the table {} was altered while its snapshot began",
                table.label()
            )));
        }
        check_progress(&table, capture.outbox.position.progress(oid)?)?;
        Ok(table)
    }

    fn read(&mut self, capture: &mut Capture<'_>, table: &Table) -> Result<()> {
        let columns: Vec<_> =
            table.columns.iter().filter(|column| !table.exclude.contains(&column.name)).cloned().collect();
        let replication = &mut self.replication;
        lookup::find_operators(&mut replication.connection, table)?;
        let known = capture.outbox.position.progress(table.oid)?;
        let is_first = known.again.is_none();
        if is_first && known.read == Read::Nothing {
            known.keys = Some(0);
        }
        let mut origin = Origin::default();
        origin.now_ms = self.time_ms;
        origin.begin(if is_first { Kind::Snapshot } else { Kind::Again }, self.lsn, self.time_ms);
        let query = query(&mut replication.connection, table, &columns, known)?;
        let layout = Layout::new(&mut capture.sql, &mut capture.types, capture.config, table, columns)?;
        let status = format!("snapshot of {}", layout.label);
        let mut rows = 0;
        capture.report(&status, None)?;
        self.scan(capture, &query, &layout, |capture, row| {
            let record = layout.record(Change { op: b'r', before: None, after: Some(row) }, &origin);
            capture.outbox.send(record).map_err(|error| layout.refusal(error, Some(row)))?;
            if is_first {
                capture.outbox.position.count_keys(table.oid, layout.key_hash(row), 0);
            }
            rows += 1;
            if capture.outbox.is_full() {
                save(capture, table, progress(table, &layout, row))?;
                capture.report(&status, Some(Figure::count("rows", rows)))?;
            }
            Ok(())
        })?;
        save(capture, table, Read::All)
    }

    /// Returns the checksum of the keys that the table has.
    fn checksum(&mut self, capture: &mut Capture<'_>, table: &Table) -> Result<u32> {
        let columns: Vec<_> = table.columns.iter().filter(|column| column.is_key).cloned().collect();
        let names: Vec<_> = columns.iter().map(|column| identifier(&column.name)).collect();
        let query = format!("SELECT {} FROM {}", names.join(", "), table.in_sql());
        let layout = Layout::new(&mut capture.sql, &mut capture.types, capture.config, table, columns)?;
        capture.report(&format!("comparing the keys of {}", layout.label), None)?;
        let mut sum = 0_u32;
        self.scan(capture, &query, &layout, |_, row| {
            sum = sum.wrapping_add(layout.key_hash(row));
            Ok(())
        })?;
        Ok(sum)
    }

    /// Passes each row of a query to `take`.
    fn scan(
        &mut self,
        capture: &mut Capture<'_>,
        query: &str,
        layout: &Layout,
        mut take: impl FnMut(&mut Capture<'_>, &[Value<'_>]) -> Result<()>,
    ) -> Result<()> {
        let replication = &mut self.replication;
        let step = format!("can't read the table {}", layout.label);
        replication.connection.send(query)?;
        loop {
            let row = match replication.connection.read(TICK).map_err(|failure| explain(failure, &step))? {
                Data::Bytes(bytes) => pgoutput::row(bytes)?,
                Data::Pending => {
                    replication.note_silence(&mut capture.sql)?;
                    continue;
                }
                Data::Started | Data::End => return Ok(()),
            };
            replication.silence = Duration::ZERO;
            layout.check(&row)?;
            take(capture, &row)?;
        }
    }
}

fn query(sql: &mut Connection, table: &Table, columns: &[Attribute], progress: &Progress) -> Result<String> {
    let columns: Vec<_> = columns.iter().map(|column| identifier(&column.name)).collect();
    let key = table.key.iter().map(|column| identifier(&column.name)).collect::<Vec<_>>().join(", ");
    let mut query = format!("SELECT {} FROM {} WHERE true", columns.join(", "), table.in_sql());
    if let Some(partitions) = progress.again.as_ref().filter(|partitions| !partitions.is_empty()) {
        query += &format!(" AND {}", Table::rows_of(sql, partitions)?);
    }
    if let Read::UpTo(bounds) = &progress.read {
        query += &format!(" AND ({key}) > {}", lookup::last_key(bounds));
    }
    if !key.is_empty() {
        query += &format!(" ORDER BY {key}");
    }
    Ok(query)
}

/// Returns the progress after a row.
fn progress(table: &Table, layout: &Layout, row: &[Value<'_>]) -> Read {
    let mut bounds = Vec::new();
    for column in &table.key {
        let at = layout.columns.iter().position(|known| known.name == column.name);
        let Some(Value::Text(text)) = at.map(|at| row[at]) else { return Read::Part };
        let value = String::from_utf8_lossy(text).into_owned();
        bounds.push(Bound { column: column.name.clone(), cast: column.cast.clone(), value });
    }
    let bytes: usize = bounds.iter().map(|bound| bound.value.len()).sum();
    if bounds.is_empty() || bytes > BOUND_BYTES_MAX { Read::Part } else { Read::UpTo(bounds) }
}

fn save(capture: &mut Capture<'_>, table: &Table, read: Read) -> Result<()> {
    let progress = capture.outbox.position.progress(table.oid)?;
    progress.again.take_if(|_| read == Read::All);
    progress.was_reset &= read != Read::All;
    progress.read = read;
    capture.outbox.save()
}
