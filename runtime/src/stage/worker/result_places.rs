//! Stops a stage before it gives a key a second row in a result table whose partitioner is not known.

use std::sync::Arc;

use millstream_description::CHANGE_HEADER;
use millstream_port::StateError;

use super::processor::{BatchProcessor, Halt};
use crate::batch::InputBatch;
use crate::stage::order_checks::outlasting;
use crate::stage::output::assemble::{Placing, parsed};
use crate::stage::status::StageFailure;
use crate::state::is_truncate;

impl BatchProcessor {
    pub(super) async fn check_results(&mut self, input: &InputBatch, placing: Placing) -> Result<(), Halt> {
        if self.shared.spec.keys.checked_results.is_empty() {
            return Ok(());
        }
        let (shared, finish) = (Arc::clone(&self.shared), self.finish.clone());
        let Some(split_keys) = &shared.split_keys else { return Ok(()) };
        for &(at, partitions) in &shared.spec.keys.checked_results {
            // Added partitions move keys anyway, and the table's readers follow that.
            let has_grown = self.topology.outputs.get(at).is_none_or(|of| of.partitions != partitions);
            let rows = self.rows_for(at, input, placing);
            let Some(table) = shared.spec.to.get(at).filter(|_| !has_grown && !rows.is_empty()) else {
                continue;
            };
            let check = || split_keys.check_results((table, partitions), &rows);
            let mut checked = finish.run_until_cancelled(check()).await;
            if matches!(checked, Some(Err(StateError::Fatal(_)))) {
                // The unit may have the tombstone of the old row.
                self.send_unit(None).await;
                checked = finish.run_until_cancelled(outlasting(check)).await;
            }
            match checked.ok_or(Halt::Asked)? {
                Ok(()) => {}
                Err(StateError::Fatal(reason)) => {
                    return Err(Box::new(StageFailure::without_batch("input", &reason)).into());
                }
                Err(error) => return Err(Halt::NoRoom(error.to_string())),
            }
        }
        Ok(())
    }

    /// Returns the key and the partition of each row and tombstone that a batch gives to an output, up to a TRUNCATE.
    fn rows_for(&self, output: usize, input: &InputBatch, placing: Placing) -> Vec<(Vec<u8>, i32)> {
        let mut rows = Vec::new();
        let outputs = self.chains.of(input.partition).output(input);
        for record in outputs.records().filter(|record| usize::from(record.topic) == output) {
            let (key, value, headers) = parsed(record.body).fields();
            if let Some(key) = key {
                rows.push((key.to_vec(), self.unit.assembler.place(input, placing, &record).1));
            } else if is_truncate(headers.last_of(CHANGE_HEADER.as_bytes()).and_then(|of| of.value), value) {
                break;
            }
        }
        rows
    }
}
