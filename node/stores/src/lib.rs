//! The local stores of stages with state: a redb file for each partition of a changelog, below `state/` in the data
//! directory.
//!
//! These files are caches. The changelog has all that they contain, so a file that is damaged, outdated or of another
//! topic is deleted, and the runtime reads the changelog from its beginning.
//!
//! All stores share one budget of memory (`runtime/src/state/budget.rs`).

mod block;
mod file;
mod files;
mod lease;
mod merge;
mod metrics;
mod store;
#[cfg(test)]
mod tests;
mod upkeep;

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use millstream_os::file::{CASE_TAG_START, case_tag};
use millstream_os::{allocator, memory};
use millstream_runtime::clock::SharedClock;
use millstream_runtime::state::{
    CHANGELOG_PREFIX, Changelog, LocalStore, LocalStores, StateBudget, StateError, TABLE_SEPARATOR,
};

use self::file::CopyOf;
use self::files::Files;
use self::store::Store;

/// Compaction keeps the tombstones of a changelog for this time: `delete.retention.ms`.
pub const TOMBSTONES_KEPT_MS: i64 = 7 * 24 * 60 * 60 * 1000;

/// Separates the parts of a file's name. Names of pipelines and stages don't contain it.
const SEPARATOR: char = '+';
const EXTENSION: &str = ".redb";

const FULL_DISK_REMEDY: &str = "free space on that disk, or enlarge it";

/// Returns the `delete.retention.ms` of a topic.
type TombstoneRetention = Box<dyn Fn(&str) -> Option<i64> + Send + Sync>;

pub struct StateStores {
    dir: PathBuf,
    clock: SharedClock,
    budget: Arc<StateBudget>,
    files: Arc<Files>,
    tombstone_retention: OnceLock<TombstoneRetention>,
}

impl StateStores {
    /// The stores share `memory_bytes_max` of memory, and no more than `open_max` of their files stay open.
    pub fn new(data_dir: &Path, memory_bytes_max: u64, open_max: usize, clock: SharedClock) -> Self {
        // Every node does this when it starts: the log's writers need the setting, too.
        allocator::limit_kept_memory();
        let budget = Arc::new(StateBudget::new(memory_bytes_max));
        let files = Arc::new(Files::new(Arc::clone(budget.caches()), open_max));
        Self { dir: data_dir.join("state"), clock, budget, files, tombstone_retention: OnceLock::new() }
    }

    /// Takes the `delete.retention.ms` of changelogs from this function. A policy or an administrator of another
    /// cluster may have chosen a shorter one than ours.
    pub fn follow_tombstone_retention(&self, of_topic: impl Fn(&str) -> Option<i64> + Send + Sync + 'static) {
        self.tombstone_retention.get_or_init(|| Box::new(of_topic));
    }

    /// Returns the time since which a store must have been written. An older one is built again: compaction may have
    /// removed tombstones that it has not read yet, and it would keep the deleted keys.
    fn oldest_usable_ms(&self, topic: &str) -> i64 {
        let retention = self.tombstone_retention.get().filter(|_| topic.starts_with(CHANGELOG_PREFIX));
        let kept_ms = retention.and_then(|of_topic| of_topic(topic)).unwrap_or(TOMBSTONES_KEPT_MS);
        self.clock.wall_ms().saturating_sub(kept_ms.min(TOMBSTONES_KEPT_MS) / 2)
    }

    /// Returns the size of the disk that has the stores, and its free bytes.
    pub fn disk_space(&self) -> Option<(u64, u64)> {
        // The directory is made with the first store.
        let disk = self.dir.ancestors().take(2).find_map(|dir| rustix::fs::statvfs(dir).ok())?;
        Some((disk.f_blocks.saturating_mul(disk.f_frsize), disk.f_bavail.saturating_mul(disk.f_frsize)))
    }

    /// Deletes the files of all stages but those for which `is_needed` returns true. It gets the names of the pipeline
    /// and of the stage. None of the deleted stores may be open.
    pub fn retain(&self, is_needed: impl Fn(&str, &str) -> bool) {
        self.budget.forget_stages(|pipeline, stage| !is_needed(pipeline, stage));
        if let Err(error) = self.try_retain(is_needed) {
            tracing::warn!(dir = %self.dir.display(), %error, "can't delete the state of stages that are gone");
        }
    }

    fn try_retain(&self, is_needed: impl Fn(&str, &str) -> bool) -> io::Result<()> {
        let files = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            files => files?,
        };
        for file in files {
            let file = file?;
            let name = file.file_name();
            let stage = name.to_str().and_then(stage_of);
            if stage.is_some_and(|(pipeline, stage)| !is_needed(pipeline, stage)) {
                fs::remove_file(file.path())?;
            }
        }
        Ok(())
    }

    fn path(&self, of: &Changelog) -> PathBuf {
        let Changelog { pipeline, stage, partition, .. } = of;
        let name = format!("{pipeline}{SEPARATOR}{stage}{SEPARATOR}{partition}");
        self.dir.join(format!("{name}{}{EXTENSION}", case_tag(&name)))
    }
}

impl LocalStores for StateStores {
    fn open(&self, of: &Changelog, topic_id: &str) -> Result<Box<dyn LocalStore>, StateError> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        created.map_err(|error| {
            StateError::Unavailable(format!("can't create {}: {error}", self.dir.display()))
        })?;
        let copy_of = CopyOf { topic_id: topic_id.to_owned(), partition: of.partition };
        Ok(Box::new(Store::open(self.path(of), copy_of, &self.files, self.oldest_usable_ms(&of.topic))?))
    }

    fn remove(&self, of: &Changelog) -> Result<(), StateError> {
        store::delete(&self.path(of))
    }

    fn budget(&self) -> &Arc<StateBudget> {
        &self.budget
    }
}

/// Returns the default of `state.memory.bytes.max`.
pub fn state_bytes_default() -> u64 {
    const BYTES_MAX: u64 = 1 << 30;
    memory::limit().map_or(BYTES_MAX, |bytes| (bytes / 4).min(BYTES_MAX))
}

/// Returns the names of the pipeline and of the stage that a file belongs to.
fn stage_of(file_name: &str) -> Option<(&str, &str)> {
    let mut parts = file_name.strip_suffix(EXTENSION)?.split(SEPARATOR);
    let (pipeline, stage, partition) = (parts.next()?, parts.next()?, parts.next()?);
    // The copies of its tables have the stage's name, too.
    let stage = stage.split(TABLE_SEPARATOR).next().unwrap_or(stage);
    let partition = partition.split(CASE_TAG_START).next().unwrap_or(partition);
    let is_ours = partition.parse::<i32>().is_ok() && parts.next().is_none();
    is_ours.then_some((pipeline, stage))
}
