//! The settings with which the state of a partition was made. They are forgotten with its last entry.

use millstream_sdk::prelude::*;
use millstream_sdk::state::Format;
use record_identity::{hex, ignores_quotes, sha256};
use serde::Serialize;

/// The name of a store, and its only key.
const TABLE: &str = "table";

pub struct MadeWith {
    hash: String,
    /// The hash of the settings, and the number of entries.
    store: State<(String, u64)>,
}

impl MadeWith {
    pub fn open(settings: &impl Serialize) -> Result<Self> {
        let edition: &[u8] = if ignores_quotes() { b"edition 2" } else { b"" };
        let hash = hex(&sha256([&serde_json::to_vec(settings)?[..], edition])[..8]);
        // A release without tables refuses this format, and so does not take the rows as events.
        Ok(Self { hash, store: State::open_format(TABLE, Format::new(1))? })
    }

    pub fn is_used(&self) -> Result<bool> {
        Ok(self.store.get(TABLE)?.is_some())
    }

    /// Stops the stage if the settings have changed. `others` names them.
    pub fn check(&self, others: &str) -> Result<()> {
        if self.store.get(TABLE)?.is_some_and(|(hash, _)| hash != self.hash) {
            Err(changed(&format!("{others}, or in another `edition`")))
        } else {
            Ok(())
        }
    }

    /// Notes the change of an entry.
    pub fn count(&mut self, existed: bool, exists: bool) -> Result<()> {
        if existed == exists {
            return Ok(());
        }
        let entries = self.store.get(TABLE)?.map_or(0, |(_, entries)| entries);
        match if exists { entries + 1 } else { entries.saturating_sub(1) } {
            0 => self.store.delete(TABLE),
            entries => self.store.put(TABLE, (self.hash.clone(), entries)),
        }
    }
}

/// Returns the error for state that was made with this setting.
pub fn changed(setting: &str) -> Error {
    Error::stop(format!(
        "the state was made with {setting}, so the results would miss records: go back to that setting, or compute the \
         results again with `millstream pipeline rebuild PIPELINE`"
    ))
}
