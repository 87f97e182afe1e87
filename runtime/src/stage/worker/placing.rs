//! Keeps each key of a copy in one partition when its table [gets more partitions](crate::growth).
//!
//! Between topics with as many partitions, a record keeps its partition, so the table's producers have placed the keys of such
//! a copy. Behind the first cut, the stage places them with the same partitioner.

use std::sync::Arc;
use std::time::Duration;

use millstream_port::StateError;

use super::processor::{BatchProcessor, Halt};
use crate::batch::InputBatch;
use crate::growth::Cut;
use crate::partitioner::Partitioner;
use crate::stage::REPARTITION_PREFIX;
use crate::stage::status::{StageFailure, StageState};

/// The wait before the outputs are read again.
const RETRY_WAIT: Duration = Duration::from_secs(1);

/// The way in which outputs that keep their keys get their partitions.
#[derive(Clone, Copy)]
pub(super) enum Copying {
    /// The input has never got more partitions, or its records are no rows.
    Stays,
    /// The batch is from the time when the input had this number.
    StaysWith(i32),
    /// The outputs with this number have this partitioner, if a known one explains their keys.
    Hashed(i32, Option<Partitioner>),
}

impl BatchProcessor {
    /// `first` is the offset of the batch. The port hands out a later phase only when the outputs have all of the first one.
    pub(super) async fn copying_of(&mut self, input: &InputBatch, first: i64) -> Result<Copying, Halt> {
        let keys = &self.shared.spec.keys;
        let may_copy = !keys.is_always_hashed && (keys.ordered_rows.is_some() || keys.can_order_for_others);
        let time = self.shared.event_time.as_ref().filter(|_| may_copy);
        let grown =
            time.and_then(|time| Some((time.flows.usual_cuts(&input.topic)?, Arc::clone(&time.flows))));
        let Some((cuts, flows)) = grown.filter(|_| self.shared.ordered_rows().is_some()) else {
            return Ok(Copying::Stays);
        };
        let Some(count) = cuts.0.first().map(Cut::partitions_before) else { return Ok(Copying::Stays) };
        // The offsets of a build's topic have nothing to do with the cuts.
        if cuts.phase_of(input.partition, first) == 0 && flows.cuts(&input.topic).is_some() {
            return Ok(Copying::StaysWith(count));
        }
        let shared = Arc::clone(&self.shared);
        let outputs = || self.topology.outputs.iter().take(shared.spec.to.len());
        let copies_with = |count: i32| {
            let is_copy = |name: &str| count > 1 && !name.starts_with(REPARTITION_PREFIX);
            let copies = outputs().filter(|of| of.partitions == count && is_copy(&of.name));
            Vec::from_iter(copies.map(|of| Arc::clone(&of.name)))
        };
        // A copy that was made after the growth has kept the later partitions, until a reader needed the order.
        let is_later_copy =
            |later: &i32| copies_with(*later).iter().any(|copy| flows.usual_cuts(copy).is_none());
        let later = cuts.0.iter().map(|cut| cut.partitions).find(is_later_copy);
        let count = later.filter(|_| copies_with(count).is_empty()).unwrap_or(count);
        let copies = copies_with(count);
        if copies.is_empty() {
            return Ok(Copying::Hashed(count, Some(Partitioner::default())));
        }
        let search = || async {
            let mut known = shared.copy_partitioners.lock().await;
            if let Some(found) = known.get(&count) {
                return Ok::<_, String>(*found);
            }
            let reason = format!("it reads {} to find the partitions of its keys", copies.join(" and "));
            shared.set_state(StageState::Waiting { reason });
            let found = flows.partitioner_of(&shared.spec.group, &input.topic, &copies).await?;
            shared.set_state(StageState::Running);
            known.insert(count, found);
            Ok(found)
        };
        loop {
            let finish = self.finish.clone();
            match finish.run_until_cancelled(search()).await.ok_or(Halt::Asked)? {
                Ok(found) => return Ok(Copying::Hashed(count, found)),
                Err(error) => {
                    self.wait(
                        format!("it must read its outputs to place their keys, but can't: {error}"),
                        RETRY_WAIT,
                    )
                    .await?
                }
            }
        }
    }

    /// Fails if an output or a state would get the versions of a row in any order. `first` is the offset of the batch.
    pub(super) async fn check_order(&mut self, input: &InputBatch, first: i64) -> Result<(), Halt> {
        let (spec, count) = (&self.shared.spec, self.input_partitions(input));
        let mut outputs = self.topology.outputs.iter().take(spec.to.len());
        // Such a copy is as good as its input, and its own readers check it.
        let is_mirror = !spec.keys.is_always_hashed
            && spec.keys.copied_rows.is_none()
            && spec.keys.only_inserts == 0
            && !spec.keys.checks_for_follower
            && outputs.all(|of| of.partitions == count && !of.name.starts_with(REPARTITION_PREFIX));
        if is_mirror {
            return Ok(());
        }
        let (shared, finish) = (Arc::clone(&self.shared), self.finish.clone());
        let mut checked = finish.run_until_cancelled(shared.check_order(input)).await;
        if matches!(checked, Some(Err(StateError::Fatal(_)))) {
            // The unit may have the other version.
            self.send_unit(None).await;
            checked = finish.run_until_cancelled(shared.await_order(input)).await;
        }
        match checked.ok_or(Halt::Asked)? {
            Ok(()) => Ok(()),
            Err(StateError::Fatal(reason)) => Err(self.input_failure(&reason, first).into()),
            Err(error) => Err(Halt::NoRoom(error.to_string())),
        }
    }

    /// Returns the partitioner for the outputs with a number of partitions. Fails if an output of the batch would move its key.
    pub(super) fn kept_partitioner(
        &self,
        input: &InputBatch,
    ) -> Result<Option<(i32, Partitioner)>, Box<StageFailure>> {
        let Copying::Hashed(count, found) = self.copying else { return Ok(None) };
        if let Some(partitioner) = found {
            return Ok(Some((count, partitioner)));
        }
        let output = self.chains.of(input.partition).output(input);
        let copy = output.records().find_map(|of| self.unit.assembler.copy_of(input, &of, count));
        let Some(copy) = copy else { return Ok(None) };
        let reason = format!(
            "{} has got more partitions, and the keys of {copy} would move, because no known partitioner has placed them; add \
             partitions to {copy}, too, or write to a new topic with another number of them",
            input.topic
        );
        Err(Box::new(StageFailure::without_batch("input", &reason)))
    }
}
