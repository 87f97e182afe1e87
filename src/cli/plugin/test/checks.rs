//! Checks of the numbers of a case. On a node, the checks of the pipeline's file and the broker do this, so the runtime
//! relies on them.

use std::fmt::Display;
use std::ops::RangeInclusive;

use millstream_runtime::limits::PluginLimits;

/// Number of partitions that a topic of a case may have, as in a pipeline.
const PARTITIONS_MAX: i32 = 100_000;
/// The offset of the first record leaves room for those of the others.
const OFFSET_MAX: i64 = i64::MAX - i32::MAX as i64;

/// Checks the limits of a case, and where its records come from.
pub(super) fn check_input(limits: &PluginLimits, partition: i32, offset: i64) -> Result<(), String> {
    limits.validate().map_err(|error| error.to_string())?;
    check_range("partition", partition, 0..=PARTITIONS_MAX - 1)?;
    check_range("offset", offset, 0..=OFFSET_MAX)
}

/// Checks the number of partitions of each output topic.
pub(super) fn check_partitions(partitions: usize) -> Result<(), String> {
    check_range("partitions", partitions, 1..=PARTITIONS_MAX as usize)
}

fn check_range<N: PartialOrd + Display>(
    name: &str,
    value: N,
    range: RangeInclusive<N>,
) -> Result<(), String> {
    match range.contains(&value) {
        true => Ok(()),
        false => {
            let (min, max) = range.into_inner();
            Err(format!("{name} is {value}, but must be between {min} and {max}"))
        }
    }
}
