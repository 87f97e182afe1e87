//! Adds the results of a batch to the unit: outputs, and dead letters of rejected records.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use millstream_port::FetchedPartition;
use millstream_record::{RecordBatch, RecordBody};

use super::processor::{BatchProcessor, Halt};
use super::unit::BatchCounts;
use crate::batch::{InputBatch, InputError};
use crate::stage::Deletes;
use crate::stage::observe::tap::{TapFate, TappedBatch};
use crate::stage::output::assemble::Placing;
use crate::stage::rejection::Rejection;
use crate::stage::rejection::encoding::Original;
use crate::stage::spec::{KeyUse, OnError};
use crate::stage::status::StageFailure;

impl BatchProcessor {
    /// Adds the outputs and dead letters of a batch to the unit, all of them or none. Returns the number of rejected
    /// records.
    pub(super) async fn append(&mut self, input: &InputBatch) -> Result<usize, Halt> {
        self.shared.feed_batch(input);
        self.chains.of_mut(input.partition).forget_answers(input);
        self.outage_wait = Duration::ZERO;
        let KeyUse { is_always_hashed, partitioner, broadcasts, deleting_plugins, deletes, .. } =
            self.shared.spec.keys;
        let placing = Placing {
            stays_with: (!is_always_hashed).then(|| self.input_partitions(input)),
            partitioner,
            broadcasts,
        };
        self.chains.of_mut(input.partition).number_outputs(input, |may_move| {
            self.unit.assembler.spreads(placing.stays_with.filter(|_| !may_move))
        });
        let now_ms = self.shared.clock.wall_ms();
        let chain = self.chains.of(input.partition);
        let refused = self.refused_outputs(input, now_ms)?;
        let rejections = chain.narrow.for_each_record([chain.output(input).rejected, &refused].concat());
        let rejections = Rejection::first_of_each(rejections);
        let letters = if !rejections.is_empty() && chain.narrow.letters_need_originals() {
            self.whole_letters(input, &rejections, now_ms).await?
        } else {
            self.apply_on_error(input, &rejections, now_ms)?
        };
        let output = self.chains.of(input.partition).output(input);
        if self.shared.taps.is_open() {
            let batch = TappedBatch {
                input,
                output: Some(&output),
                rejections: &rejections,
                rejected: self.shared.spec.on_error.fate(),
                without_output: TapFate::Dropped,
            };
            let name = |index: usize| self.chains.of(input.partition).plugin_name(index).to_owned();
            self.shared.taps.show(&batch, name, |record| {
                let (topic, partition) = self.unit.assembler.place(input, placing, record);
                (Arc::clone(topic), partition)
            });
        }
        let has_rows = self.needs_outputs() || deleting_plugins > 0 || deletes.contains(&Deletes::Checked);
        let is_rejected = |origin| {
            let found = rejections.binary_search_by_key(&origin, |rejection| rejection.origin);
            found.is_ok_and(|at| rejections[at].output.is_none())
        };
        let marks_rejected_rows = self.shared.spec.keys.marks_rejected_rows != 0;
        let is_mark = |body| marks_rejected_rows && RecordBody::trusted(body).fields().1.is_none();
        let mut moves = false;
        let assembler = &mut self.unit.assembler;
        for record in output.records() {
            // The outputs of a rejected row are those of its tombstone.
            if (has_rows || !is_rejected(record.origin) || is_mark(record.body))
                && (refused.is_empty() || assembler.takes_output(&record, now_ms).is_ok())
            {
                moves |= assembler.push(input, placing, &record) != input.partition;
            }
        }
        // A partial counts as its records.
        let narrow = &self.chains.of(input.partition).narrow;
        assembler.records += narrow.further_outputs(|origin| !is_rejected(origin)) as u64;
        let rejected = rejections.len() + narrow.further_inputs(is_rejected);
        self.put_letters(letters);
        if moves && self.shared.spec.keys.is_planned {
            self.clocks.notes(input.partition).for_each(|note| note.moves = true);
        }
        self.observe_times(input);
        self.take_changes(input, &rejections);
        if let Some(last) = rejections.last() {
            self.shared.set_last_rejection(&last.reason);
        }
        Ok(rejected)
    }

    /// A task learns of added partitions after the cut. Until then, it would keep a moved row in the wrong partition.
    fn input_partitions(&self, input: &InputBatch) -> i32 {
        let cuts = self.shared.cut_source().and_then(|flows| flows.cuts(&input.topic));
        let after_cuts = cuts.and_then(|cuts| Some(cuts.0.last()?.partitions));
        self.topology.partitions_behind(input).max(after_cuts.unwrap_or(0))
    }

    fn needs_outputs(&self) -> bool {
        self.shared.spec.keys.piece.is_some_and(|piece| piece.needs_outputs)
    }

    /// Returns the outputs that their topics do not take. Fails if a query can't do without them.
    fn refused_outputs(&self, input: &InputBatch, now_ms: i64) -> Result<Vec<Rejection>, Box<StageFailure>> {
        let refused = self.unit.assembler.check(&self.chains.of(input.partition).output(input), now_ms);
        let Some(first) = refused.first().filter(|_| self.needs_outputs()) else { return Ok(refused) };
        // A remedy follows the semicolon, and `on_error` is none here.
        let reason = first.reason.split(';').next().unwrap_or_default();
        let reason = format!(
            "can't write a row that the query's result needs: {reason}; change the topic or the query"
        );
        Err(Box::new(StageFailure::without_batch("refused", &reason)))
    }

    /// Rejects a batch that can't be opened, as if a plugin had rejected its records. Otherwise it would block its
    /// partition.
    pub(super) fn reject_batch(
        &mut self,
        fetched: &FetchedPartition,
        batch: &RecordBatch<'_>,
        position: i64,
        error: &InputError,
    ) -> Result<(), Box<StageFailure>> {
        let failed = self.input_failure(error, position);
        match self.shared.spec.on_error {
            OnError::Stop => return Err(failed),
            OnError::Skip => {}
            OnError::DeadLetter(_) => {
                let offset = position.max(batch.base_offset());
                let original = Original::batch(&fetched.topic, fetched.partition, offset, batch);
                let now_ms = self.shared.clock.wall_ms();
                let letter = self.letter(&original, &failed.reason, None, now_ms)?;
                self.put_letters(vec![letter]);
            }
        }
        let FetchedPartition { topic, partition, .. } = fetched;
        self.shared.set_last_rejection(&format!("{topic}-{partition} at {position}: {error}"));
        let records = usize::try_from(batch.records_count()).unwrap_or(0);
        let bytes = batch.size_in_bytes();
        self.unit.end_batch(BatchCounts { records, rejected: records, bytes, bytes_uncompressed: bytes });
        Ok(())
    }

    /// Counts a failure at an offset of the partition that is being read.
    pub(super) fn input_failure(&self, error: &dyn Display, offset: i64) -> Box<StageFailure> {
        self.shared.metrics.count_error("input");
        Box::new(StageFailure::without_batch("input", error).at(&self.reading, offset))
    }
}
