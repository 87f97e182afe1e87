//! Keeps the calls of a chain within their limits.
//!
//! The caller divides the chain's input, so that it can commit and stop between the parts. One record or timer can't be
//! divided, but a plugin can make many of it. The chain divides those for the next plugin.

use std::sync::Arc;

use super::{Chain, Link};
use crate::batch::{InputBatch, Position};
use crate::call_size::{CallSize, PARTS, is_exhausted};
use crate::outputs::{OutputError, Transformed};
use crate::plugin::{LogLevel, PluginError};
use crate::stage::narrowing::reader::call_size;

impl Chain {
    /// Returns the most records that `transform` should get.
    pub(crate) fn records_max(&self) -> usize {
        self.record_calls.records_max().min(self.records_for_calls.unwrap_or(usize::MAX))
    }

    pub(crate) fn timers_max(&self) -> usize {
        self.timer_calls.records_max().min(self.records_for_calls.unwrap_or(usize::MAX))
    }

    /// Notes that `transform` has failed. Returns true if the caller must restart the plugin and pass fewer records.
    pub(crate) fn shrink(&mut self, input: &InputBatch, index: usize, error: &PluginError) -> bool {
        // An ingest or a view holds the outputs of all parts at once.
        let may_divide = input.position == Position::Stream || is_exhausted(error);
        let records = if call_size(input, 0, 1) == input.len() { 1 } else { input.len() };
        let is_shrunk = may_divide && self.size().shrink(records, error);
        if is_shrunk {
            let line = format!(
                "a call with {} records exceeded a limit ({}): retrying with fewer",
                input.len(),
                error.kind()
            );
            self.links[index].config.log.line(LogLevel::Info, &line);
        }
        is_shrunk
    }

    pub(super) fn note_speed(&mut self, input: &InputBatch) {
        let load = self.links.iter_mut().map(|link| std::mem::take(&mut link.load)).fold(0.0, f64::max);
        self.size().passed(input.len(), load);
    }

    /// Returns true if a plugin has failed at several records that were made of one, and will get fewer at a time.
    pub(super) fn shrink_fan_out(&mut self, input: &InputBatch, index: usize, error: &PluginError) -> bool {
        if input.len() > 1 || !is_exhausted(error) {
            return false;
        }
        let link = &mut self.links[index];
        let records = self.derived.as_ref().map_or(1, InputBatch::len).min(link.fan_out_max);
        link.fan_out_max = if records > 1 { records.div_ceil(PARTS) } else { usize::MAX };
        records > 1
    }

    fn size(&mut self) -> &mut CallSize {
        if self.timers_ms.is_some() { &mut self.timer_calls } else { &mut self.record_calls }
    }
}

impl Link {
    /// Maps records into `out`. `has_one_origin` is true if they were all made of one record.
    pub(super) async fn transform(
        &mut self,
        input: &InputBatch,
        has_one_origin: bool,
        topics: &[Arc<str>],
    ) -> Result<(), PluginError> {
        if !has_one_origin || input.len() <= self.fan_out_max {
            self.load = self.instance.transform_measured(input, topics, &mut self.out).await?;
            return Ok(());
        }
        self.out.clear();
        self.load = 0.0;
        let bytes_max = self.config.limits.output_bytes_max as usize;
        let outputs_max = self.config.limits.outputs_max(input.len());
        for start in (0..input.count()).step_by(self.fan_out_max) {
            let part = input.part(start as usize, self.fan_out_max);
            if let Some(calls) = self.instance.calls() {
                calls.continues_record = start > 0;
            }
            let mut out = Transformed::default();
            self.load += self.instance.transform_measured(&part, topics, &mut out).await?;
            self.out.append(start, out);
            if self.out.payload.len() > bytes_max {
                return Err(OutputError::TooLarge { size: self.out.payload.len(), max: bytes_max }.into());
            }
            if self.out.outputs.len() > outputs_max {
                return Err(OutputError::TooMany { max: outputs_max }.into());
            }
        }
        Ok(self.out.check_expanded(input, bytes_max)?)
    }
}
