//! The records that were sent and the position after them, which are saved together.

use millstream_sdk::prelude::*;

use crate::position::{Lsn, Position};

/// A commit is due at this size, between two transactions or rows.
const COMMIT_BYTES: usize = 3 << 20;
/// A commit is due even inside a transaction. At 8 MiB, the host would write the records without a position.
const COMMIT_BYTES_MAX: usize = 6 << 20;
/// The largest position that the host stores.
const POSITION_BYTES_MAX: usize = 64 << 10;

/// A record, with an upper bound of its size in a batch.
pub(crate) struct Measured {
    pub(crate) record: Outgoing,
    pub(crate) bytes: usize,
}

pub(crate) struct Outbox<'a> {
    source: &'a mut Source,
    pub(crate) position: Position,
    /// The place in the last position that was saved. Only this may be confirmed to the server.
    pub(crate) saved: Lsn,
    unsaved_bytes: usize,
}

impl<'a> Outbox<'a> {
    pub(crate) fn new(source: &'a mut Source, position: Position) -> Self {
        Self { source, saved: position.lsn, position, unsaved_bytes: 0 }
    }

    pub(crate) fn send(&mut self, Measured { record, bytes }: Measured) -> Result<()> {
        self.source.send(record)?;
        self.unsaved_bytes += bytes;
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
        let position = serde_json::to_vec(&self.position)?;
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
