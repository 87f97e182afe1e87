//! Requests that write, read and delete records.

pub(super) mod delete_records;
pub(super) mod fetch;
mod fetch_marker;
mod leader_hints;
pub(super) mod list_offsets;
pub(super) mod offset_for_leader_epoch;
pub(super) mod produce;
