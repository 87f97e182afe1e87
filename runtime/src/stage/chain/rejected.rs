//! Deletes the rows that plugins reject, because their earlier versions are outdated.

use std::collections::BTreeMap;
use std::sync::Arc;

use millstream_description::Keys;
use millstream_record::RecordBody;

use super::deletes::with_tombstones;
use super::{Chain, Link, next_input};
use crate::batch::{InputBatch, Span};
use crate::clock::SharedClock;
use crate::outputs::{OutputRecord, Transformed};
use crate::plugin::PluginError;
use crate::rejected_rows::{is_insert, is_rejected_row, may_have_rejected_rows, put_rejected_row};
use crate::stage::rejection::Rejection;

impl Chain {
    /// True if totals may have an earlier version of this record's row.
    pub(crate) fn replaces_row(&self, input: &InputBatch, index: u32) -> bool {
        let record = input.fields(&input.records[index as usize]);
        if self.deleting_plugins == 0 {
            let keeps_keys = self.links.iter().all(|link| !link.deleter.has_changed_keys);
            let is_marked = self.links.first().is_some_and(|first| first.marks(record));
            return is_marked && keeps_keys && self.timers_ms.is_none();
        }
        self.timers_ms.is_none() && !(self.feeds_copy && is_insert(record))
    }

    /// Lets the tombstones of rejected rows pass by a plugin that has crashed at one. Returns false if they did already.
    pub(crate) fn spare_rejected_rows(&mut self, plugin: usize) -> bool {
        std::mem::take(&mut self.links[plugin].gets_rejected_rows)
    }

    /// Maps a tombstone in the place of a single row at which a plugin has failed.
    pub(crate) async fn transform_failed(
        &mut self,
        row: &InputBatch,
        rejections: &[Rejection],
    ) -> Result<(), (usize, PluginError)> {
        if self.deleting_plugins == 0 {
            self.transform_once(row, Some(tombstones(row, &[0]))).await?;
            self.rejected = rejections.to_vec();
            return Ok(());
        }
        self.rejected = rejections.to_vec();
        self.timers_ms = None;
        self.delete_rejected(row, self.links.len()).await
    }

    /// The earlier version of a row that one of so many first plugins has rejected is outdated. So the batch is mapped again,
    /// with a tombstone in the row's place.
    pub(super) async fn delete_rejected(
        &mut self,
        input: &InputBatch,
        plugins: usize,
    ) -> Result<(), (usize, PluginError)> {
        let mut deleted = BTreeMap::new();
        loop {
            let mut blamed = None;
            for rejection in self.rejected.iter().filter(|of| of.plugin.is_some_and(|at| at < plugins)) {
                let (key, value, _) = input.fields(&input.records[rejection.origin as usize]).fields();
                if key.and(value).is_some()
                    && self.replaces_row(input, rejection.origin)
                    && !deleted.contains_key(&rejection.origin)
                {
                    deleted.insert(rejection.origin, rejection.clone());
                    blamed = rejection.plugin.zip(Some(&rejection.reason));
                }
            }
            let Some((plugin, reason)) = blamed else { break };
            if self.feeds_copy {
                let why = format!(
                    "it has rejected an update ({reason}), so totals would keep the old row: add `read: table` to the stage to \
                     delete the row, also in the sink; or give the sink a stage of its own"
                );
                return Err((plugin, PluginError::Stop(why)));
            }
            let replaced = with_tombstones(input, |index| deleted.contains_key(&index));
            self.transform_once(input, Some(replaced.map_err(|why| (plugin, PluginError::Stop(why)))?))
                .await?;
        }
        // The tombstone is rejected, too, if its key is the fault.
        self.rejected.retain(|of| !deleted.contains_key(&of.origin));
        self.rejected.splice(..0, deleted.into_values());
        Ok(())
    }
}

impl Link {
    /// True if the rejection of this record is marked with a tombstone.
    fn marks(&self, record: RecordBody<'_>) -> bool {
        // Compaction may have removed the delete before an insert.
        let is_new = || is_insert(record) && !self.deleter.is_compacted;
        // A plugin without a description may turn out to change keys. Then the tombstone would delete another row.
        self.marks_rejected_rows && record.key().is_some() && !is_new() && !self.deleter.has_changed_keys
    }

    /// True if only the plugin knows the key that a row has behind it.
    fn decides_keys(&self) -> bool {
        self.description.keys == Keys::Converted || self.gets_rejected_rows || self.deleter.has_changed_keys
    }

    /// Maps records, but passes the tombstones of rejected rows on by itself: a plugin that maps rows may not expect any.
    pub(super) async fn call_without_rejected_rows(
        &mut self,
        input: &InputBatch,
        has_one_origin: bool,
        topics: &[Arc<str>],
        clock: &SharedClock,
    ) -> Result<(), PluginError> {
        let maps_rows = self.marks_rejected_rows || self.deleter.follows_table();
        if !maps_rows || self.decides_keys() || !may_have_rejected_rows(input) {
            return self.call(input, has_one_origin, topics, clock).await;
        }
        let (marks, outputs): (Vec<_>, Vec<_>) = (0..input.count())
            .map(|index| OutputRecord { index, ..OutputRecord::default() })
            .partition(|of| is_rejected_row(input.fields(&input.records[of.index as usize])));
        let others = Transformed { outputs, ..Transformed::default() };
        self.call(&next_input(input, &others), has_one_origin, topics, clock).await?;
        let indexes = self.out.outputs.iter_mut().map(|output| &mut output.index);
        for index in indexes.chain(self.out.rejected.iter_mut().map(|rejected| &mut rejected.index)) {
            *index = others.outputs[*index as usize].index;
        }
        self.out.outputs.extend(marks);
        self.out.outputs.sort_by_key(|output| output.index);
        Ok(())
    }

    /// Gives each row that the last call has rejected a [tombstone](crate::rejected_rows) as its output.
    pub(super) async fn mark_rejected(
        &mut self,
        input: &InputBatch,
        topics: &[Arc<str>],
        clock: &SharedClock,
    ) -> Result<(), PluginError> {
        let mut rows = Vec::from_iter(self.out.rejected.iter().map(|rejected| rejected.index));
        rows.retain(|index| self.marks(input.fields(&input.records[*index as usize])));
        if rows.is_empty() {
            return Ok(());
        }
        rows.sort_unstable();
        rows.dedup();
        self.out.outputs.retain(|output| rows.binary_search(&output.index).is_err());
        let mut marks = tombstones(input, &rows);
        if self.decides_keys() {
            let of_rows = std::mem::take(&mut self.out);
            let called = self.call(&marks, false, topics, clock).await;
            let converted = std::mem::replace(&mut self.out, of_rows);
            called?;
            rows = converted.outputs.iter().map(|output| rows[output.index as usize]).collect();
            marks = next_input(&marks, &converted);
        }
        for (index, record) in rows.into_iter().zip(&marks.records) {
            let start = self.out.payload.len();
            self.out.payload.extend_from_slice(marks.body(record));
            self.out.outputs.push(output_of(index, Span::new(start, self.out.payload.len())));
        }
        self.out.outputs.sort_by_key(|output| output.index);
        Ok(())
    }
}

/// Returns the tombstones for the rows with these indexes.
fn tombstones(input: &InputBatch, rows: &[u32]) -> InputBatch {
    let mut out = Transformed::default();
    for &index in rows {
        let body = put_rejected_row(input.fields(&input.records[index as usize]), &mut out.payload);
        out.outputs.push(output_of(index, body));
    }
    next_input(input, &out)
}

fn output_of(index: u32, body: Span) -> OutputRecord {
    OutputRecord { index, topic: None, partition: None, timestamp: None, body: Some(body) }
}
