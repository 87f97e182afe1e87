//! Storage: partitions' logs in log dirs of redb segments.
//!
//! ```text
//! Log::append ─> Queue ─> Writer (one thread per log dir)
//!                            │  Commit: the commands that were queued during the last sync
//!                            │  one redb transaction, one sync: blocks + entries
//!                            │  under load, a second thread syncs and publishes while the writer continues
//!                            ├─> TailCache (the same bytes)  ─> Log::read_cached
//!                            ├─> LogInner: state, spans      ─> offsets, epochs, producers
//!                            └─> LogListener::flushed
//! full segment: Writer ─> create_segment (checkpoint), and a thread that seals the old one (index)
//! Log::read ─> Log::read_cached, or else Log::read_blocking ─> Span ─> tail cache, block cache, or Segment
//! Log::fetch ─> the same, or the part of the segment's file that has the batches
//! ```
//!
//! **Invariant**: only this crate names redb's types (the metadata log store aside).
//! **Invariant**: readers see a batch only after its commit was synced. Only followers may read it earlier
//! (`in_flight.rs`).
//! **Invariant**: a log dir that has failed is fenced until it is opened again.
//!
//! `docs/internals/format.md` describes the format. To read the code, follow the order of the modules below.
//!
//! **Invariant**: a salvage never changes or deletes an original file.

pub mod batch;
pub mod leader_epochs;
pub mod producer_states;
mod recent_markers;
pub mod state;

mod schema;

pub mod config;
pub mod disk;
pub mod error;
pub mod metrics;

pub mod aborted;
mod async_read;
pub mod decompression;
pub mod dir;
pub mod partition;
pub mod read;
mod read_committed;
mod span;
mod whole_batches;

pub mod compaction;
pub mod reclaim;
pub mod retention;
mod retention_notes;
pub mod scrub;

mod commit;
mod file_sync;
mod identity;
mod in_flight;
mod piece_buffers;
mod pieces;
mod places;
mod roll;
mod segment_builder;
mod space_guard;
mod write_load;
mod writer;

pub mod backend;
mod block_cache;
mod open_segments;
mod segment;
mod slices;
pub mod stored_bytes;
mod tail_cache;

pub mod inspect;
pub mod pages;
mod recovery;
pub mod salvage;

pub mod testing;

/// The target of this crate's log lines. A filter that names the broker includes them.
const TARGET: &str = "millstream_broker::log";

/// Prefix of a directory for files that can't be used. It is inside the log dir, which may be the root of a disk.
pub const DAMAGED_DIR_PREFIX: &str = ".damaged-";

/// The file with the owner and the id of a log dir.
pub const IDENTITY_FILE: &str = "meta.properties";

/// A log's number within its log dir. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogNumber(pub u32);

pub use async_read::{RecordAtTime, record_in};
pub use identity::LogDirOwner;
pub use schema::{FORMAT_VERSION, MalformedRow, SegmentKind};
pub use whole_batches::whole_batches;
pub use writer::{PendingCommit, Writer};

#[cfg(test)]
mod tests;
