//! The headers that are added to a dead letter. They form a block after the record's own headers, which begins with
//! [`REASON`]. A dead letter that is rejected again has two blocks, and the last one describes the last rejection.

use crate::state::TimerClock;

/// The prefix of all of these headers.
pub const PREFIX: &str = "millstream.error.";
pub const REASON: &str = "millstream.error.reason";
/// Name and version of the plugin that rejected the record. Missing if no plugin did.
pub const PLUGIN: &str = "millstream.error.plugin";
/// The SHA-256 of that plugin's component, in full.
pub const PLUGIN_SHA256: &str = "millstream.error.plugin.sha256";
/// Pipeline and stage, with a dot between them.
pub const STAGE: &str = "millstream.error.stage";
pub const TOPIC: &str = "millstream.error.topic";
/// The values of [`TOPIC`] if a timer has made the record, as for the result of a window.
pub const TIMER_TOPICS: [&str; 2] = [TimerClock::Event.topic(), TimerClock::Wall.topic()];
pub const PARTITION: &str = "millstream.error.partition";
/// The record's offset; -1 if the record was rejected before it was stored.
pub const OFFSET: &str = "millstream.error.offset";
/// The record's timestamp in milliseconds. The dead letter itself has another one if its topic does not take this one.
pub const TIMESTAMP: &str = "millstream.error.timestamp";
/// The number of records, if the dead letter's value is a whole record batch that could not be opened.
pub const BATCH_RECORDS: &str = "millstream.error.batch.records";
/// The length of the original value in bytes, if the dead letter has only its beginning. The key and the record's own
/// headers may be missing then.
pub const TRUNCATED: &str = "millstream.error.truncated";
/// `PARTITION OFFSET` of the record in the repartition topic of a stage with `by` and several inputs.
pub const REPARTITIONED: &str = "millstream.error.by";
/// Set if a plugin with groups has taken the record into its state, and only its output was rejected.
pub const IN_STATE: &str = "millstream.error.in.state";
