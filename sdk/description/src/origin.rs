//! The order of a table's rows and its TRUNCATEs, which travel in different partitions.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// The place of a record among the changes of its table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Its partition in the table's topic.
    pub partition: i32,
    /// Its offset there.
    pub offset: i64,
    /// Its timestamp.
    pub at: i64,
    /// A hash of the name of a captured table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<NonZeroU32>,
    /// The series of a capture, and the number of its TRUNCATEs so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<(NonZeroU32, u32)>,
}

impl Origin {
    /// Returns the origin of a record. `header` returns the value of one of its headers.
    pub fn new<'r>(partition: i32, offset: i64, at: i64, header: impl Fn(&str) -> Option<&'r [u8]>) -> Self {
        let epoch = header("postgres.epoch").and_then(|text| {
            let mut parts = str::from_utf8(text).ok()?.split(':');
            Some((
                NonZeroU32::new(u32::from_str_radix(parts.next()?, 16).ok()?)?,
                parts.next()?.parse().ok()?,
            ))
        });
        let mixed = |hash: u32, byte: &u8| hash.wrapping_mul(0x0100_0193) ^ u32::from(*byte);
        let table = header("cdc.table")
            .or_else(|| header(crate::TABLE_HEADER))
            .and_then(|name| NonZeroU32::new(name.iter().fold(1, mixed)));
        Self { partition, offset, at, table, epoch }
    }

    /// Returns true if a TRUNCATE deletes this row.
    ///
    /// # Errors
    /// Returns the reason and the remedy if their order is unknown.
    pub fn is_deleted_by(&self, truncate: &Self) -> Result<bool, &'static str> {
        match self.epoch.zip(truncate.epoch) {
            // Another series is that of another table or database, or from before a reset of the source.
            Some(((series, number), (other, later))) => Ok(series == other && number < later),
            _ if self.table.zip(truncate.table).is_some_and(|(table, other)| table != other) => Ok(false),
            None if self.partition == truncate.partition => Ok(self.offset < truncate.offset),
            _ if self.at != truncate.at => Ok(self.at < truncate.at),
            _ => Err(
                "a row has the timestamp of a TRUNCATE in another partition, so their order is unknown: capture the table \
                 into a new topic with one partition",
            ),
        }
    }
}
