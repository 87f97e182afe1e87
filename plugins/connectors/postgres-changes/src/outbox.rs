//! The records that were sent and the position after them, which are saved together.

use millstream_sdk::prelude::*;
use postgres_client::{Connection, Epoch};

use crate::hash::hash;
use crate::position::{Lsn, Position};

/// A commit is due at this size, between two transactions or rows.
const COMMIT_BYTES: usize = 3 << 20;
/// A commit is due even inside a transaction. At its limit, the host would write the records without a position.
const COMMIT_BYTES_MAX: usize = 6 << 20;
/// The largest position that the host stores.
const POSITION_BYTES_MAX: usize = 64 << 10;

/// A record, with an upper bound of its size in a batch.
pub(crate) struct Measured {
    pub(crate) record: Outgoing,
    pub(crate) bytes: usize,
    /// The OID of its table.
    pub(crate) table: u32,
    pub(crate) is_truncate: bool,
}

impl Measured {
    pub(crate) fn header(self, name: &str, value: &str) -> Self {
        let bytes = self.bytes + name.len() + value.len() + 2;
        Self { record: self.record.header(name, value), bytes, ..self }
    }
}

pub(crate) struct Outbox<'a> {
    pub(crate) source: &'a mut Source,
    pub(crate) position: Position,
    /// The place in the last position that was saved. Only this may be confirmed to the server.
    pub(crate) saved: Lsn,
    unsaved_bytes: usize,
}

impl<'a> Outbox<'a> {
    pub(crate) fn new(source: &'a mut Source, position: Position) -> Self {
        Self { source, saved: position.lsn, position, unsaved_bytes: 0 }
    }

    /// Begins a series of epochs for each table that has none.
    pub(crate) fn begin_epochs(&mut self, sql: &mut Connection) -> Result<()> {
        let seed = sql.row("SELECT gen_random_uuid()")?;
        for (oid, progress) in &mut self.position.tables {
            let series = hash(seed.text(0).bytes().chain(oid.to_le_bytes()));
            progress.epoch.get_or_insert_with(|| Epoch { series, ..Epoch::default() }.to_string());
        }
        Ok(())
    }

    pub(crate) fn send(&mut self, mut measured: Measured) -> Result<()> {
        let Position { tables, lsn, .. } = &mut self.position;
        let epoch = tables.get_mut(&measured.table).and_then(|progress| progress.epoch.as_mut());
        let ended = epoch.as_deref().filter(|_| measured.is_truncate).and_then(|text| Epoch::parse(text));
        let next =
            ended.map(|last| Epoch { number: last.number.saturating_add(1), lsn: lsn.0, ..last }.to_string());
        if let Some(text) = next.as_ref().or(epoch.as_deref()) {
            measured = measured.header(Epoch::HEADER, text);
        }
        self.source.send(measured.record)?;
        if let Some((epoch, next)) = epoch.zip(next) {
            *epoch = next;
        }
        self.unsaved_bytes += measured.bytes;
        Ok(())
    }

    pub(crate) fn has_records(&self) -> bool {
        self.unsaved_bytes > 0
    }

    pub(crate) fn is_due(&self) -> bool {
        self.unsaved_bytes >= COMMIT_BYTES
    }

    pub(crate) fn is_full(&self) -> bool {
        self.unsaved_bytes >= COMMIT_BYTES_MAX
    }

    pub(crate) fn save(&mut self) -> Result<()> {
        let position = self.position.to_bytes(POSITION_BYTES_MAX)?;
        if position.len() > POSITION_BYTES_MAX {
            return Err(Error::stop(
                "the tables have too many columns and partitions for one source to watch: use several sources, or set \
                 `read_again: false` and `on_stale_rows: skip`",
            ));
        }
        self.source.save_position(position)?;
        self.saved = self.position.lsn;
        self.unsaved_bytes = 0;
        Ok(())
    }
}
