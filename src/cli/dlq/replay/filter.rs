//! Selects the letters to replay.

use clap::Args;

use millstream_api::position::Position;
use millstream_pipelines::dead_letters::Letter;

/// Conditions that a letter must meet, all of them. Without any, a replay continues where the last one ended.
#[derive(Debug, Default, Args)]
pub(crate) struct Filter {
    /// Replay letters of this partition
    #[arg(long, short, value_name = "P")]
    pub(super) partition: Option<i32>,

    /// Replay the letter at this offset
    #[arg(long, short, value_name = "O", requires = "partition", conflicts_with = "from")]
    pub(super) offset: Option<i64>,

    /// Replay letters from this position on: beginning, an offset, or @TIME (like 2026-01-31T12:00, or seconds or
    /// milliseconds since 1970)
    #[arg(long, value_name = "POSITION")]
    pub(super) from: Option<Position>,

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
    pub(super) fn is_empty(&self) -> bool {
        let Self { partition, offset, from, plugin, stage, reason_contains } = self;
        partition.is_none()
            && offset.is_none()
            && from.is_none()
            && plugin.is_none()
            && stage.is_none()
            && reason_contains.is_none()
    }

    /// Returns true if the letter meets the conditions on plugin, stage and reason. Its partition and offset are not
    /// checked here. A record that is not a dead letter passes only if there are no such conditions.
    pub(super) fn matches(&self, letter: &Letter) -> bool {
        let Some(error) = &letter.error else {
            return self.plugin.is_none() && self.stage.is_none() && self.reason_contains.is_none();
        };
        let is_stage = |stage: &str| {
            error.stage == stage
                || error.stage.strip_suffix(stage).is_some_and(|pipeline| pipeline.ends_with('.'))
        };
        self.plugin.as_ref().is_none_or(|plugin| error.plugin.as_ref() == Some(plugin))
            && self.stage.as_deref().is_none_or(is_stage)
            && self.reason_contains.as_ref().is_none_or(|text| error.reason.contains(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_pipelines::dead_letters::examples::letter;

    #[test]
    fn each_condition_must_hold() {
        let some = |text: &str| Some(text.to_owned());
        let check = |plugin: Option<&str>, stage: Option<&str>, reason: Option<&str>, expected: bool| {
            let filter = Filter {
                plugin: plugin.and_then(some),
                stage: stage.and_then(some),
                reason_contains: reason.and_then(some),
                ..Filter::default()
            };
            assert_eq!(filter.matches(&letter("not JSON")), expected, "{filter:?}");
        };
        check(None, None, None, true);
        check(Some("a@b"), Some("p.s"), Some("JSON"), true);
        check(None, Some("s"), None, true);
        check(None, Some("p"), None, false);
        check(None, Some(".s"), None, false);
        check(Some("a"), None, None, false);
        check(Some("a@b"), None, Some("json"), false);
        let no_letter = Letter { error: None, ..letter("") };
        assert!(Filter::default().matches(&no_letter));
        assert!(!Filter { stage: some("s"), ..Filter::default() }.matches(&no_letter));
    }

    #[test]
    fn a_filter_with_a_condition_is_not_empty() {
        assert!(Filter::default().is_empty());
        assert!(!Filter { partition: Some(0), ..Filter::default() }.is_empty());
        assert!(!Filter { from: Some(Position::Beginning), ..Filter::default() }.is_empty());
    }
}
