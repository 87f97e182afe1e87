//! Decides which records without a value are left out.
//!
//! A captured DELETE is a record with `"op": "d"`, and then a tombstone that only serves compaction. If plain rows
//! are captured, it is only a tombstone, which has the header `cdc.format`.

use std::collections::BTreeSet;

use change_fields::deletes::{self, DELETED, is_deleted_row};
use millstream_sdk::json_members;
use millstream_sdk::prelude::*;
use millstream_sdk::run::Partition;

use crate::config::{Config, Tombstones};

#[derive(Default)]
pub(crate) struct TombstoneFilter {
    /// The partitions that have had a record with `"op": "d"`.
    with_deletes: BTreeSet<Partition>,
    has_warned: bool,
}

impl TombstoneFilter {
    /// Must see all records of a partition, in order.
    pub(crate) fn skips(
        &mut self,
        chosen: Option<Tombstones>,
        partition: &Partition,
        message: &Message,
    ) -> bool {
        if let Some(chosen) = chosen {
            return chosen == Tombstones::Skip && message.is_tombstone();
        }
        if is_deleted_row(message) {
            return false;
        }
        if self.with_deletes.contains(partition) {
            return message.is_tombstone();
        }
        if !message.is_tombstone() {
            self.with_deletes.extend(is_delete(message).then(|| partition.clone()));
            return false;
        }
        let is_captured = message.headers().any(|(name, _)| name == "cdc.op");
        if is_captured && !std::mem::replace(&mut self.has_warned, true) {
            log::warn(format!(
                "skipping tombstones of {} that follow no record with \"op\": \"d\", so the objects may lack deletes",
                partition.topic
            ));
        }
        is_captured
    }
}

/// Returns the row that stands for the DELETE of a plain row, if the objects can mark it as one.
pub(crate) fn deleted_row(config: &Config, message: &Message) -> Option<String> {
    let row = deletes::deleted_row(message).filter(|_| config.tombstones.is_none())?;
    let has_column =
        config.columns.as_ref().map_or(config.other_fields.is_none(), |columns| columns.has(DELETED));
    has_column.then_some(row)
}

fn is_delete(message: &Message) -> bool {
    let members =
        message.text().ok().filter(|text| text.contains("\"d\"")).and_then(|text| json_members(text).ok());
    members.into_iter().flatten().any(|(name, value)| name == "op" && value == "\"d\"")
}
