//! The track record of each plugin version in a running stage. An automatic rollback needs a proven version: any other
//! may drop or corrupt records that it was not made for.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use crate::stage::spec::StagePlugin;
use crate::state::{DeclaredFormats, UsedFormats, check_formats};

/// The records that a version must let through in this stage, with the same configuration, before it is proven.
pub(crate) const PROVEN_RECORDS_MIN: u64 = 1000;

/// The number of records that one version has let through, and the state that it can read.
#[derive(Debug, Default)]
pub(crate) struct TrackRecord {
    records: AtomicU64,
    /// Set when the first instance has started.
    pub(in crate::stage) formats: OnceLock<DeclaredFormats>,
}

impl TrackRecord {
    pub(crate) fn add(&self, records: u64) {
        self.records.fetch_add(records, Ordering::Relaxed);
    }

    pub(in crate::stage) fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }
}

/// Track records of the versions that run, and of those that a rollback may return to.
#[derive(Default)]
pub(in crate::stage) struct TrackRecords(BTreeMap<Key, Arc<TrackRecord>>);

/// A version, and its configuration in the stage.
type Key = (String, String);

fn key(plugin: &StagePlugin) -> Key {
    (plugin.label(), plugin.config.clone())
}

impl TrackRecords {
    pub(in crate::stage) fn of(&mut self, plugin: &StagePlugin) -> Arc<TrackRecord> {
        Arc::clone(self.0.entry(key(plugin)).or_default())
    }

    /// Returns the number of records that a version has let through.
    pub(in crate::stage) fn records(&self, plugin: &StagePlugin) -> u64 {
        self.0.get(&key(plugin)).map_or(0, |record| record.records())
    }

    /// False if a version is known not to read values of these formats.
    pub(in crate::stage) fn can_read(&self, plugin: &StagePlugin, used: &UsedFormats) -> bool {
        let declared = self.0.get(&key(plugin)).and_then(|record| record.formats.get());
        !plugin.plugin.has_state() || declared.is_none_or(|declared| check_formats(used, declared).is_ok())
    }

    /// Forgets all versions except these and their previous ones.
    pub(in crate::stage) fn retain<'a>(&mut self, plugins: impl Iterator<Item = &'a StagePlugin>) {
        let with_previous = |plugin: &'a StagePlugin| {
            let previous = plugin.previous.as_ref().map(|previous| &previous.plugin);
            [Some(plugin), previous].into_iter().flatten()
        };
        let kept: Vec<Key> = plugins.flat_map(with_previous).map(key).collect();
        self.0.retain(|known, _| kept.contains(known));
    }
}
