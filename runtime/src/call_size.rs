//! The number of records that one call of a plugin gets.
//!
//! A plugin gets whole batches until a call exceeds a limit. From then on the size follows its speed. Shrinking earlier
//! would harm a plugin whose calls take long however few records they have.

use crate::outputs::OutputError;
use crate::plugin::PluginError;

/// The share of its time limit that a call should take.
const LOAD_TARGET: f64 = 0.4;
/// The records of a failed call are passed again in this many calls. Each attempt at an endless loop takes the whole
/// time limit, so halving would be slow.
pub(crate) const PARTS: usize = 32;
const GROWTH_MAX: f64 = 4.0;
/// Speed says nothing about memory or outputs, so a size that has failed is approached again only after 70 calls.
const CEILING_GROWTH: f64 = 1.01;

#[derive(Debug, Clone)]
pub(crate) struct CallSize {
    records_max: usize,
    ceiling: f64,
    /// The records of the last failed call that have not passed yet. The size stays until they have.
    suspects: usize,
}

impl Default for CallSize {
    fn default() -> Self {
        Self { records_max: usize::MAX, ceiling: f64::INFINITY, suspects: 0 }
    }
}

impl CallSize {
    pub(crate) fn records_max(&self) -> usize {
        self.records_max
    }

    /// Notes a successful call. `load` is the share of its time limit that it took.
    pub(crate) fn passed(&mut self, records: usize, load: f64) {
        self.suspects = self.suspects.saturating_sub(records);
        if self.suspects == 0 && records >= self.records_max {
            self.ceiling *= CEILING_GROWTH;
            let fitting = (records as f64 * (LOAD_TARGET / load).min(GROWTH_MAX)).ceil();
            self.records_max = (fitting.min(self.ceiling) as usize).max(1);
        }
    }

    /// Notes a failed call. Returns true if its records must be passed again, in smaller calls.
    pub(crate) fn shrink(&mut self, records: usize, error: &PluginError) -> bool {
        if !is_exhausted(error) && !has_large_output(error) {
            return false;
        }
        if records <= 1 {
            // The record is the cause, so larger calls may work.
            self.ceiling = f64::INFINITY;
            return false;
        }
        *self =
            Self { records_max: records.div_ceil(PARTS), ceiling: records as f64 / 2.0, suspects: records };
        true
    }
}

/// True if a call has run out of time or memory.
pub(crate) fn is_exhausted(error: &PluginError) -> bool {
    matches!(error, PluginError::Timeout { .. } | PluginError::MemoryLimit { .. })
}

fn has_large_output(error: &PluginError) -> bool {
    matches!(
        error,
        PluginError::InvalidOutput(OutputError::TooLarge { .. })
            | PluginError::Trap { has_large_output: true, .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_the_speed_after_a_timeout() {
        let mut size = CallSize::default();
        size.passed(400, 0.96);
        assert_eq!(size.records_max(), usize::MAX);
        assert!(size.shrink(1000, &PluginError::Timeout { budget: std::time::Duration::from_secs(1) }));
        for (load_of_record, expected) in [(0.0024, 167), (0.003, 134), (0.0003, 1334)] {
            for _ in 0..100 {
                size.passed(size.records_max(), size.records_max() as f64 * load_of_record);
            }
            assert_eq!(size.records_max(), expected);
        }
    }
}
