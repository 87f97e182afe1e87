//! Where a plugin spends its time, for `millstream plugin profile`.
//!
//! The host samples the Wasm stack at each tick of the epoch. In an interpreter, that shows only the interpreter. So a plugin
//! may report its own stacks instead, in lines of its log: `millstream-profile MICROSECONDS OUTERMOST;…;INNERMOST`.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use wasmtime::{AsContext, FrameInfo, WasmBacktrace};

const REPORT_PREFIX: &str = "millstream-profile ";
/// The memory of different stacks, beyond which others are counted together.
const STACKS_BYTES_MAX: usize = 64 << 20;
const FRAME_BYTES_MAX: usize = 500;

/// The microseconds of each stack. Its frames begin with the outermost, and have `;` between them.
pub type Stacks = BTreeMap<String, u64>;

/// Collects the stacks of all instances whose [`Environment`](crate::environment::Environment) has it.
#[derive(Debug, Default)]
pub struct Profile(Mutex<Collected>);

#[derive(Debug, Default)]
struct Collected {
    stacks: Stacks,
    bytes: usize,
    /// True if the plugin reports its stacks.
    is_reported: bool,
}

impl Profile {
    /// Returns the stacks since the last call.
    pub fn take(&self) -> Stacks {
        let mut collected = self.0.lock();
        collected.bytes = 0;
        std::mem::take(&mut collected.stacks)
    }

    /// Counts `time` for the present stack.
    pub(crate) fn sample(&self, store: impl AsContext, time: Duration) {
        let mut collected = self.0.lock();
        if collected.is_reported {
            return;
        }
        let name = |frame: &FrameInfo| match frame.func_name() {
            Some(name) => name[..name.floor_char_boundary(FRAME_BYTES_MAX)].replace(';', ","),
            None => format!("function {}", frame.func_index()),
        };
        let frames: Vec<String> =
            WasmBacktrace::force_capture(store).frames().iter().rev().map(name).collect();
        collected.add(&frames.join(";"), time.as_micros().try_into().unwrap_or(u64::MAX));
    }

    /// Returns true if a line of the log is a report.
    pub(crate) fn accept(&self, line: &str) -> bool {
        let parts = line.strip_prefix(REPORT_PREFIX).and_then(|rest| rest.trim_end().split_once(' '));
        let Some((Ok(micros), stack)) = parts.map(|(micros, stack)| (micros.parse(), stack)) else {
            return false;
        };
        let mut collected = self.0.lock();
        if !collected.is_reported {
            *collected = Collected { is_reported: true, ..Collected::default() };
        }
        collected.add(stack, micros);
        true
    }
}

impl Collected {
    fn add(&mut self, mut stack: &str, micros: u64) {
        if !self.stacks.contains_key(stack) {
            self.bytes = self.bytes.saturating_add(stack.len() + size_of::<(String, u64)>());
            if self.bytes > STACKS_BYTES_MAX {
                stack = "(other stacks)";
            }
        }
        let sum = self.stacks.entry(stack.to_owned()).or_default();
        *sum = sum.saturating_add(micros);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_added_up_and_other_lines_stay_in_the_log() {
        let profile = Profile::default();
        for line in ["millstream-profile 7 a;b c", "millstream-profile 5 a;b c\n", "millstream-profile 1 a"] {
            assert!(profile.accept(line), "{line}");
        }
        for line in ["hello", "millstream-profile", "millstream-profile -1 a", "millstream-profile a"] {
            assert!(!profile.accept(line), "{line}");
        }
        assert_eq!(profile.take(), Stacks::from([("a".to_owned(), 1), ("a;b c".to_owned(), 12)]));
        assert!(profile.take().is_empty());
    }
}
