//! The inferred columns in the bucket, which all writers of a folder share.
//!
//! The first columns are the object `_millstream/columns/FOLDER`, and wider ones follow as `FOLDER~v1`, `FOLDER~v2` and so on.
//! Only one writer can create each, so every version holds all earlier ones.

use millstream_sdk::prelude::*;

use crate::columns::Columns;
use crate::infer::SeenRows;
use crate::store::Store;

/// The latest version that this writer knows.
pub(crate) struct StoredColumns {
    key: String,
    version: u32,
    pub(crate) columns: Columns,
}

impl StoredColumns {
    /// Returns `None` if no columns were inferred yet.
    pub(crate) fn load(store: &Store<'_>, sink: &mut Sink, key: String) -> Result<Option<Self>> {
        let Some(columns) = read(store, sink, &key)? else { return Ok(None) };
        let mut stored = Self { key, version: 0, columns };
        stored.catch_up(store, sink)?;
        Ok(Some(stored))
    }

    /// Makes the columns hold these rows, and all that other writers have stored.
    pub(crate) fn widen(&mut self, store: &Store<'_>, sink: &mut Sink, rows: &SeenRows) -> Result<()> {
        self.catch_up(store, sink)?;
        loop {
            let widened = rows.widen(&self.columns);
            if widened == self.columns {
                return Ok(());
            }
            create(store, sink, &self.next_key(), &widened)?;
            if !self.catch_up(store, sink)? {
                return Err(Error::retry("the store does not return the columns that were just written"));
            }
        }
    }

    /// Returns true if there was a newer version.
    fn catch_up(&mut self, store: &Store<'_>, sink: &mut Sink) -> Result<bool> {
        let known = self.version;
        while let Some(columns) = read(store, sink, &self.next_key())? {
            self.columns = columns;
            self.version += 1;
        }
        Ok(self.version > known)
    }

    fn next_key(&self) -> String {
        format!("{}~v{}", self.key, self.version + 1)
    }
}

/// Stores columns, unless another writer was first.
pub(crate) fn create(store: &Store<'_>, sink: &mut Sink, key: &str, columns: &Columns) -> Result<()> {
    let text = serde_json::to_string(columns).map_err(Error::stop)?;
    if store.create(Some(sink), (key, "application/json"), text.as_bytes(), false)? {
        log::info(format!("inferred the columns of {key}: {text}"));
    }
    Ok(())
}

fn read(store: &Store<'_>, sink: &mut Sink, key: &str) -> Result<Option<Columns>> {
    let damaged = |error| Error::stop(format!("the object {key} is damaged ({error}): declare `columns`"));
    store.get(Some(sink), key)?.map(|body| serde_json::from_slice(&body).map_err(damaged)).transpose()
}
