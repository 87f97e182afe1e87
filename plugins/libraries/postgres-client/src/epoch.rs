//! The header by which a sink orders a table's rows and its TRUNCATEs, whichever partitions they are in.

use std::fmt;

/// The time between two TRUNCATEs of a captured table. The record of a TRUNCATE has the epoch that it begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Epoch {
    /// Stands for one table of one source, until the source is reset. Epochs of different series have no order.
    pub series: u32,
    /// The number of TRUNCATEs so far.
    pub number: u32,
    /// The place of the last one in the WAL.
    pub lsn: u64,
}

impl Epoch {
    /// The name of the header.
    pub const HEADER: &str = "postgres.epoch";

    /// Reads `SERIES:NUMBER:LSN`.
    pub fn parse(text: &str) -> Option<Self> {
        let (series, rest) = text.split_once(':')?;
        let (number, lsn) = rest.split_once(':')?;
        Some(Self {
            series: u32::from_str_radix(series, 16).ok()?,
            number: number.parse().ok()?,
            lsn: lsn.parse().ok()?,
        })
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}:{}:{}", self.series, self.number, self.lsn)
    }
}
