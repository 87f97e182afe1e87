//! The common part of the plugins that keep the rows of tables, and of those that shuffle them.
//!
//! It has the shuffle, the keys and the TRUNCATEs of tables, for `regroup`, `rekey`, `aggregate`, `join` and `top`.
//! Only one task writes each key of their results.

pub mod columns;
mod key;
mod made_with;
pub mod shuffle;
mod truncates;

use millstream_sdk::description::{Origin, ROW_HEADER, UNCHANGED};
use millstream_sdk::prelude::*;

pub use key::{
    has_only_null, key_of_values, names_in_key, plain_key, plainest_key, prefix_of, unpadded, with_key_parts,
};
pub use made_with::{MadeWith, changed};
pub use millstream_value::{key_field, twins};
pub use record_identity::ignores_quotes;
pub use truncates::Truncates;

/// The key of the timer for work that is too much for one call. A call gets it only once.
pub const WORK: &[u8] = b"\0work";
/// The rows, and the bytes of outputs, after which that timer leaves the rest to the next call.
pub const STEP_ROWS: usize = 250;
pub const STEP_BYTES: usize = 4 << 20;

/// Sets a timer that is due. One of event time comes before the stage's time moves on, and a flush waits for it, but it
/// needs a known time.
pub fn continue_at_once(timers: &mut Timers, key: &[u8]) -> Result<()> {
    if timers.event_time()?.is_none() {
        timers.set(Clock::Wall, key, 0)?;
    }
    timers.set(Clock::Event, key, 0)
}

/// Begins the work of the timer [`WORK`]. That of event time would otherwise stay until this time is known.
pub fn begin_work(timers: &mut Timers) -> Result<()> {
    timers.cancel(Clock::Event, WORK, 0)
}

/// Returns the origin of a record that the shuffle of a table has brought.
pub fn origin_of(record: &Record<'_>) -> Origin {
    let header = |name: &str| record.header(name)?.value;
    let place = header(ROW_HEADER).and_then(|text| {
        let (partition, offset) = str::from_utf8(text).ok()?.split_once(' ')?;
        partition.parse().ok().zip(offset.parse().ok())
    });
    let (partition, offset) = place.unwrap_or((record.partition().cast_signed(), record.offset()));
    Origin::new(partition, offset, record.timestamp(), header)
}

/// Stops the stage if this JSON lacks a value of its row.
pub fn check_whole(json: &str) -> Result<()> {
    if json.contains(UNCHANGED) || change_fields::debezium::is_unavailable(json) {
        return Err(Error::stop(
            "a field has a placeholder for a large value that is unchanged: capture the table with REPLICA IDENTITY FULL",
        ));
    }
    Ok(())
}

/// Stops the stage if a change of one captured table would replace that of another.
pub fn check_same_table(old: &Origin, new: &Origin) -> Result<()> {
    if old.table.zip(new.table).is_some_and(|(old, new)| old != new) {
        return Err(Error::stop(
            "the topic has the changes of two captured tables, which would replace each other: capture each table into a topic of its own",
        ));
    }
    Ok(())
}

/// Stops the stage if two changes of a key come from different partitions, unless added partitions have moved the key.
pub fn check_same_partition(old: &Origin, new: &Origin) -> Result<()> {
    let phase = shuffle::Phase::of_origin(new);
    if old.partition == new.partition || !phase.is_settled() || phase != shuffle::Phase::of_origin(old) {
        return Ok(());
    }
    Err(Error::stop(format!(
        "its key is in the partitions {} and {}, so the order of its changes is unknown: write the rows to a new topic with \
         one partitioner, and read that in a new stage",
        shuffle::partition_of(old),
        shuffle::partition_of(new)
    )))
}
