//! Feeds a shadow with the last committed records of each input partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use millstream_port::{Changelog, StateError};
use millstream_record::RecordBatch;
use uuid::Uuid;

use super::feed::{Feed, Step, Work};
use super::{Gap, Shadow};
use crate::batch::InputBatch;
use crate::stage::REPARTITION_PREFIX;
use crate::stage::output::repartition::{with_source, without_row_marks};
use crate::state::{Snapshot, TimerClock};

impl Shadow {
    pub(super) async fn read_recent(&self, feed: &Feed, records: usize) -> Result<(), Gap> {
        let spec = &self.stage.spec;
        let count = |topic: &Arc<str>| self.backend.placement.partitions(topic).unwrap_or(0);
        let partitions: i32 = spec.from.iter().map(count).sum();
        // The last offset may be the marker of a transaction.
        let offsets = records.div_ceil(partitions.max(1) as usize).max(2) as i64;
        // Readers with the same name would share their position.
        let reader = Changelog { stage: Uuid::new_v4().to_string(), ..spec.changelog() };
        let mut snapshots = BTreeMap::new();
        if spec.tables.is_empty() {
            snapshots.extend((0..partitions).map(|partition| (partition, Arc::default())));
        } else {
            for state in self.stage.states.iter().flat_map(|states| states.all()) {
                snapshots.insert(state.partition(), Arc::new(Snapshot::of_tables(&state)));
            }
        }
        for (partition, snapshot) in snapshots {
            let wall_ms = self.stage.clock.wall_ms();
            let timers =
                Step { partition, snapshot, wall_ms, event_time: None, work: Work::Timers(TimerClock::Wall) };
            for topic in spec.from.iter().filter(|topic| partition < count(topic) && feed.is_open()) {
                let of = Changelog { topic: Arc::clone(topic), partition, ..reader.clone() };
                self.read_last(&of, offsets, feed, &timers).await?;
            }
        }
        feed.close();
        Ok(())
    }

    /// Feeds the batches of so many last offsets, each followed by `timers`.
    async fn read_last(
        &self,
        of: &Changelog,
        offsets: i64,
        feed: &Feed,
        timers: &Step,
    ) -> Result<(), StateError> {
        let spec = &self.stage.spec;
        let bounds = self.backend.changelogs.bounds(of).await?;
        let mut from = bounds.start_offset.max(bounds.stable_offset - offsets);
        while from < bounds.stable_offset && feed.is_open() {
            let part = self.backend.changelogs.read(of, from).await?;
            for batch in RecordBatch::batches(&part.batches) {
                let batch = batch.map_err(|error| StateError::Fatal(error.to_string()))?;
                if batch.base_offset() >= bounds.stable_offset || !feed.is_open() {
                    break;
                }
                let opened =
                    InputBatch::open(spec.position, &of.topic, of.partition, &batch, &part.batches, from);
                let Some(input) = opened.map_err(|error| StateError::Fatal(error.to_string()))? else {
                    continue;
                };
                let input = match spec.keys.has_state_by_key && !of.topic.starts_with(REPARTITION_PREFIX) {
                    true => without_row_marks(input),
                    false => with_source(input),
                };
                feed.push(Step { work: Work::Batch(input), ..timers.clone() });
                feed.push(timers.clone());
            }
            from = part.next_offset;
        }
        Ok(())
    }
}
