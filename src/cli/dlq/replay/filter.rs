//! Selects the letters to replay.

use clap::Args;

use millstream_api::dead_letters::LetterFilter;
use millstream_api::position::Position;

/// Conditions that a letter must meet, all of them. Without any, a replay continues where the last one ended.
#[derive(Debug, Clone, Args)]
pub(crate) struct Filter {
    /// Replay letters of this partition
    #[arg(long, short, value_name = "P")]
    pub(super) partition: Option<i32>,

    /// Replay the letter at this offset
    #[arg(long, short, value_name = "O", requires = "partition", conflicts_with = "from")]
    offset: Option<i64>,

    /// Replay letters from this position on: beginning, an offset, or @TIME (like 2026-01-31T12:00, or seconds or
    /// milliseconds since 1970)
    #[arg(long, value_name = "POSITION")]
    from: Option<Position>,

    /// Replay letters that any version of this plugin rejected
    #[arg(long, value_name = "NAME")]
    plugin: Option<String>,

    /// Replay letters of this stage, given as STAGE or PIPELINE.STAGE
    #[arg(long, value_name = "STAGE")]
    stage: Option<String>,

    /// Replay letters whose reason contains this text
    #[arg(long, value_name = "TEXT")]
    reason_contains: Option<String>,
}

impl Filter {
    /// Returns none if no condition is set.
    pub(super) fn conditions(&self) -> Option<LetterFilter> {
        let Self { partition, offset, from, plugin, stage, reason_contains } = self.clone();
        let filter = LetterFilter { partition, offset, from, plugin, stage, reason_contains };
        (filter != LetterFilter::default()).then_some(filter)
    }
}
