//! The note about time that a stage puts into the metadata of a committed offset, after the versions of its plugins:
//! `count@v1:5f2c1a9e {"basis":"kept","clock":1431857103000}`.

use serde::{Deserialize, Serialize};

use super::beside::Beside;
use super::lows::Lows;

/// The times that a partition's clock is made of.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Basis {
    /// The timestamps of the input. No record has passed yet, so the plugins may still set others.
    #[default]
    Input,
    /// The timestamps of the input, which the records that have passed have kept.
    Kept,
    /// The timestamps that the stage has set.
    Set,
}

/// See the module's documentation. It holds for the records before the offset. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TimeNote {
    pub(crate) basis: Basis,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) clock: Option<i64>,
    /// How far the clock was ahead of the node's, if the records carry the present time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) live: Option<i64>,
    /// The latest timestamp that a plugin with timers has got, however far ahead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latest: Option<i64>,
    /// A time before which the partition has no timer of event time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timer: Option<i64>,
    /// How much earlier than its record or timer an output of a plugin with timers has been at most.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delay: Option<i64>,
    /// The number of the last flush that is complete in this partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flushed: Option<u64>,
    /// True if an output has gone to a partition with another number.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) moves: bool,
    /// True if the partition has had a batch outside of transactions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) plain: bool,
    /// Set if a stage writes the partition, and it has had a batch of a producer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) beside: Option<Beside>,
    /// True if a record has not passed the stage's plugins, so that later stages miss its time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) drops: bool,
    /// True if the stage has missed the time of such a record, too, because its plugins set the times.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) misses_times: bool,
    /// True if a filter of the stage has had a captured change, so that it takes a tombstone for a part of one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) captured: bool,
    /// Only of records whose producers' clocks may be unknown.
    #[serde(skip_serializing_if = "Lows::is_empty")]
    pub(crate) lows: Lows,
    /// True if each time that a plugin has reported was its record's timestamp, so that the clocks upstream hold for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) agrees: Option<bool>,
}

impl TimeNote {
    /// Returns the note in an offset's metadata. None if there is none: an older release or a reset has committed the offset.
    pub fn of_metadata(metadata: &str) -> Option<Self> {
        serde_json::from_str(&metadata[metadata.find('{')?..]).ok()
    }

    /// True if the stage gives records other timestamps than they come with.
    pub fn has_set_timestamps(&self) -> bool {
        self.basis == Basis::Set
    }

    /// Returns the metadata of an offset.
    pub(crate) fn after(&self, versions: &str) -> String {
        let note = serde_json::to_string(self).expect("numbers are JSON");
        format!("{versions} {note}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_follows_the_versions() {
        let note = TimeNote { basis: Basis::Kept, clock: Some(7), ..TimeNote::default() };
        assert_eq!(note.after("count@v1:5f"), r#"count@v1:5f {"basis":"kept","clock":7}"#);
        assert_eq!(TimeNote::of_metadata(&note.after("")), Some(note));
        for other in ["", "count@v1:5f", "{", r#"{"clock":"x"}"#] {
            assert_eq!(TimeNote::of_metadata(other), None, "{other}");
        }
    }
}
