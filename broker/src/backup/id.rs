//! The ids of backups, and the *rounds* that they give to the names of their objects.
//!
//! **Invariant**: a backup needs no object of a later round than its own, whatever the clocks do. So a listing tells
//! which objects a backup can't need, also when a lifecycle rule has archived all that the backup has written.

use crate::metadata::{MetadataImage, REPAIR_LEVEL};

/// Returns an id like `20270102T083000Z-250b3c`, in which 250 are the milliseconds.
pub(super) fn new_id(time_ms: i64, random: u128) -> String {
    let second = millstream_api::timestamp::format(time_ms).replace(['-', ':'], "");
    format!("{second}-{:03}{:03x}", time_ms.rem_euclid(1000), random & 0xfff)
}

/// Returns a number that grows with the time in an id, which may have an extension. `None` for a stranger's name.
pub(super) fn round_of(id: &str) -> Option<u64> {
    let (second, rest) = id.split_once("Z-")?;
    let second: u64 = second.replace('T', "").parse().ok()?;
    // Release 0.4 has random hex digits in place of the milliseconds.
    let fraction = u64::from_str_radix(rest.get(..3)?, 16).ok()?;
    Some(second.checked_mul(0x1000)? + fraction)
}

/// Returns the round for a backup's new objects: 0 while release 0.4, which ignores the invariant, may reuse them.
pub(super) fn round_to_write(image: &MetadataImage, id: &str) -> u64 {
    round_of(id).filter(|_| image.level() >= REPAIR_LEVEL).unwrap_or(0)
}
