//! Adds the results of a batch to the unit: outputs, and dead letters of rejected records.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use millstream_port::FetchedPartition;
use millstream_record::{RecordBatch, RecordBody};

use super::placing::Copying;
use super::processor::{BatchProcessor, Halt};
use super::table_outputs::push_tombstones;
use super::unit::BatchCounts;
use crate::batch::{InputBatch, InputError};
use crate::rejected_rows::is_marked;
use crate::stage::observe::tap::{TapFate, TappedBatch};
use crate::stage::output::assemble::Placing;
use crate::stage::rejection::Rejection;
use crate::stage::rejection::encoding::Original;
use crate::stage::spec::{KeyUse, OnError};
use crate::stage::status::StageFailure;
use crate::stage::{Deletes, has_bit};

impl BatchProcessor {
    /// Adds the outputs and dead letters of a batch to the unit, all of them or none. Returns the number of rejected
    /// records.
    pub(super) async fn append(&mut self, input: &InputBatch) -> Result<usize, Halt> {
        let KeyUse { is_always_hashed, partitioner, broadcasts, table_outputs, .. } = self.shared.spec.keys;
        let placing = Placing {
            stays_with: (!is_always_hashed).then(|| self.input_partitions(input)),
            kept: self.kept_partitioner(input)?,
            partitioner,
            broadcasts,
        };
        self.check_results(input, placing).await?;
        self.shared.feed_batch(input);
        self.chains.of_mut(input.partition).forget_answers(input);
        self.outage_wait = Duration::ZERO;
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
        if self.shared.taps.is_open() {
            self.show_in_taps(input, &rejections, placing);
        }
        let output = self.chains.of(input.partition).output(input);
        let has_rows = self.keeps_outputs_of_rejected();
        let is_rejected = |origin| {
            let found = rejections.binary_search_by_key(&origin, |rejection| rejection.origin);
            found.is_ok_and(|at| rejections[at].output.is_none())
        };
        let (keys, has_several_topics) = (&self.shared.spec.keys, self.shared.spec.to.len() > 1);
        let mut moves = false;
        let assembler = &mut self.unit.assembler;
        for record in output.records() {
            let is_refused = !refused.is_empty() && assembler.takes_output(&record, now_ms).is_err();
            let is_left_out = !has_rows && is_rejected(record.origin);
            let is_mark =
                || (is_left_out || has_several_topics) && is_marked(RecordBody::trusted(record.body));
            if table_outputs != 0 && (is_refused || is_mark()) {
                moves |= push_tombstones(assembler, keys, (input, placing), &record, now_ms);
            } else if !is_refused && !is_left_out {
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

    fn show_in_taps(&self, input: &InputBatch, rejections: &[Rejection], placing: Placing) {
        let output = self.chains.of(input.partition).output(input);
        let batch = TappedBatch {
            input,
            output: Some(&output),
            rejections,
            rejected: self.shared.spec.on_error.fate(),
            without_output: TapFate::Dropped,
        };
        let name = |index: usize| self.chains.of(input.partition).plugin_name(index).to_owned();
        self.shared.taps.show(&batch, name, |record| {
            let (topic, partition) = self.unit.assembler.place(input, placing, record);
            (Arc::clone(topic), partition)
        });
    }

    /// A task learns of added partitions after the cut. Until then, it would keep a moved row in the wrong partition.
    pub(super) fn input_partitions(&self, input: &InputBatch) -> i32 {
        match self.copying {
            Copying::Stays => self.topology.partitions_behind(input),
            Copying::StaysWith(count) => count,
            // No topic has this number.
            Copying::Hashed(..) => 0,
        }
    }

    /// True if the outputs of a rejected record are those of its tombstone, or the results for other rows of a table.
    fn keeps_outputs_of_rejected(&self) -> bool {
        let keys = &self.shared.spec.keys;
        let computes_table = keys.table_outputs != 0 && !has_bit(keys.marks_rejected_rows, 0);
        let deletes_rows = keys.deleting_plugins > 0 || keys.deletes.contains(&Deletes::Checked);
        self.needs_outputs() || deletes_rows || computes_table
    }

    fn needs_outputs(&self) -> bool {
        self.shared.spec.keys.piece.is_some_and(|piece| piece.needs_outputs)
    }

    /// Returns the outputs that their topics do not take. Fails if a query or a table can't do without them.
    fn refused_outputs(&self, input: &InputBatch, now_ms: i64) -> Result<Vec<Rejection>, Box<StageFailure>> {
        let refused = self.unit.assembler.check(&self.chains.of(input.partition).output(input), now_ms);
        if !refused.is_empty() {
            self.check_keyless_changes(input, now_ms)?;
        }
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
