//! Produces the rows of PostgreSQL tables, and then each change, from a replication slot with `pgoutput`.
//!
//! **Invariant:** at each saved position, the records so far add up to the content of the tables at one place in the WAL,
//! restricted to the rows that the snapshot has reached. The snapshot reads a table in the order of its key. To continue
//! it, or to read a table that was added later, the source:
//!
//! 1. opens a transaction that sees the database at a new place in the WAL, through a temporary slot;
//! 2. produces the changes up to that place, but only those of rows that it has reached;
//! 3. reads the other rows in that transaction.
//!
//! So each row appears once, and each later change of it once. The slot is never confirmed beyond the saved position.
//! If it is beyond it, somebody else has moved it, and the source stops.
//!
//! Some statements change rows without events. `watch` finds them in the catalog, and the rows are then read again in
//! the same way, except that the changes of all rows are produced meanwhile.
//! Where the catalog leaves open whether rows are gone, such a transaction compares the table's keys with a checksum.

mod capture;
mod catalog;
mod changes;
mod check;
mod columns;
mod config;
mod guard;
mod hash;
mod hazard;
mod history;
mod json;
mod layout;
mod leftovers;
mod lookup;
mod names;
mod outbox;
mod pgoutput;
mod position;
mod publication;
mod replication;
mod shape;
mod slot;
mod snapshot;
mod stream;
mod table;
mod verdict;
mod watch;

use millstream_sdk::description::{Description, Kind};
use millstream_sdk::prelude::*;

use capture::Capture;
use check::check;
use config::Config;

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    let topics: std::collections::BTreeSet<_> =
        names::captured(&config).into_iter().map(|table| table.topic).collect();
    // Two tables in one topic can have equal keys.
    let kind = if topics.len() == config.tables.len() { Kind::Table } else { Kind::Updates };
    Ok(Description { writes: Some(kind), marks_changes: true, catches_up: true, ..Description::default() })
}

#[source(
    check = check,
    stop_warning = leftovers::stop_warning,
    leftovers = leftovers::list,
    clean_up = leftovers::remove,
    captured = names::captured,
    columns = columns::columns
)]
fn postgres_changes(source: &mut Source, config: &Config) -> Result<()> {
    let mut capture = Capture::start(source, config)?;
    let result = run(&mut capture);
    // Another check may be the first to find a table without an identity. The connection may be unusable by now.
    if matches!(result, Err(Error::Stop(_)))
        && capture.publication.has_hazard(&mut capture.sql).unwrap_or(false)
    {
        capture.publication.protect(&mut capture.sql)?;
    }
    result
}

fn run(capture: &mut Capture<'_>) -> Result<()> {
    loop {
        while capture.outbox.position.needs_snapshot() {
            snapshot::read(capture)?;
        }
        stream::follow(capture, None)?;
    }
}
