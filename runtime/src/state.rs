//! State of transforms: values and timers by key, for each partition of a stage's input.
//!
//! ```text
//! plugin ── get, write ──> StateCall ── a batch succeeds ──> PartitionState ── a unit is committed ──> changelog (topic)
//!                          (changes of one call)              (changes of units)  └── now and then ──> local store (disk)
//! ```
//!
//! The changelog is the truth: its records are written in the transaction of the outputs and offsets that they belong to.
//! The local store contains the changelog up to an offset that it knows, so that a restart reads only the rest. Standbys on
//! other nodes follow the changelog into local stores of their own.

mod blocking;
mod budget;
mod call;
mod changelog;
mod changes;
mod copies;
mod copy;
mod entry;
mod equal_keys;
mod freshness;
mod inserts;
mod key;
mod key_filter;
mod key_places;
mod local_store;
mod lookup;
mod memory;
mod own_states;
mod partition;
mod pool;
mod prefix_limit;
mod row_cache;
mod row_order;
mod sampling;
mod scan;
mod shelf;
mod side_read;
mod size;
mod snapshot;
mod split_keys;
mod stage_states;
mod standby;
mod table;
mod table_part;
mod table_rows;
mod timer;
mod topic_keys;
mod trim;

pub(crate) use budget::COMMIT_BYTES_MAX;
pub use budget::StateBudget;
pub use call::{OTHER_FORMAT, UsedFormats};
pub use changelog::is_lasting_entry;
pub use changes::Changes;
pub use inserts::inserts_begin;
pub use key::{COMPLETE_FROM, EVENT_TIME};
pub use key_places::CheckedKeys;
pub use local_store::{
    EachEntry, EachValue, LocalStore, LocalStores, Saved, SortedChanges, StateBackend, StoreChange, StoreSize,
};
pub use memory::MemoryStores;
pub use millstream_port::{
    CHANGELOG_PREFIX, Changelog, ChangelogBounds, ChangelogPart, Changelogs, Placement, StateError,
    TABLE_SEPARATOR, TopicEnds, changelog_topic,
};
pub use pool::{MemoryLease, MemoryPool};
pub use split_keys::CheckedRows;
pub use stage_states::{StateEntry, StatePartition};
pub use standby::StateStandby;
pub use table::{StageTable, TableCopy};
pub(crate) use table_rows::{MOVED_HEADER, is_envelope, is_truncate};
pub use timer::{is_event_timer, is_expiry, wall_timer_at};

pub(crate) use call::{CallError, DeclaredFormats, StateCall, StateChanges, StoreFormats, check_formats};
pub(crate) use entry::Entry;
pub(crate) use inserts::{InsertCheck, Protects};
pub(crate) use key_places::{Admission, KeyPlaces, shown as shown_key};
pub(crate) use millstream_planner::stage::check_store;
pub(crate) use own_states::OwnStates;
pub(crate) use partition::{PartitionState, SentChanges};
pub(crate) use row_order::RowOrder;
pub(crate) use sampling::{KeyCheck, KeysFrom};
pub(crate) use shelf::{Shelf, StateShelf};
pub(crate) use snapshot::Snapshot;
pub(crate) use split_keys::{Growth, SplitKeys};
pub(crate) use stage_states::StageStates;
pub(crate) use timer::{TIMER_CALLS_MAX, TIMERS_MAX, Timer, TimerClock, timer_batch, timers_of};

#[cfg(test)]
mod tests;
