//! The surroundings of a command: its output, its failure, its log, signals and the clock.

pub(crate) mod clock;
pub(crate) mod failure;
pub(crate) mod interrupt;
pub(crate) mod log_lines;
pub(crate) mod output;
pub(crate) mod progress;
