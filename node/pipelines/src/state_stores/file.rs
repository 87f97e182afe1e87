//! The redb file of a local store. docs/FORMAT.md describes it.

use std::ops::Bound;
use std::path::Path;

use millstream_base::caught_panic;
use millstream_runtime::state::{EachValue, Saved, StoreChange, StoreSize};
use redb::{
    Builder, Cursor, Database, Durability, Error, OwnedRange, ReadOnlyTable, ReadableDatabase, ReadableTable,
    ReadableTableMetadata, TableDefinition, TableError, WriteTransaction,
};
use serde::{Deserialize, Serialize};

use super::TOMBSTONES_KEPT_MS;
use super::files::FileLease;

const FORMAT_VERSION: u32 = 1;

/// A store without writes for this time is built again. Compaction may have removed tombstones that it has not read
/// yet, and it would keep the deleted keys.
const AGE_MAX_MS: i64 = TOMBSTONES_KEPT_MS / 2;

/// The entries of the store. Each value has a checksum.
const ENTRIES: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("entries");
/// One row with the [`Header`].
const HEADER: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("header");
const HEADER_KEY: &str = "header";

const CHECKSUM_BYTES: usize = 4;

/// The partition of a changelog that a file is a copy of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CopyOf {
    pub(super) topic_id: String,
    pub(super) partition: i32,
}

/// The contents of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    format: u32,
    #[serde(flatten)]
    copy_of: CopyOf,
    /// None before the first write.
    next_offset: Option<i64>,
    saved_ms: i64,
    keys: u64,
    bytes: u64,
}

impl Header {
    /// Returns the reason why the file can't be used for this partition now.
    pub(super) fn check(&self, wanted: &CopyOf, now_ms: i64) -> Result<(), String> {
        self.check_partition(wanted)?;
        match self.saved() {
            Some(saved) if now_ms.saturating_sub(saved.saved_ms) > AGE_MAX_MS => {
                Err("it was not written for a long time".to_owned())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_partition(&self, wanted: &CopyOf) -> Result<(), String> {
        if self.format != FORMAT_VERSION {
            return Err(format!("it has format {}, not {FORMAT_VERSION}", self.format));
        }
        if self.copy_of.topic_id != wanted.topic_id {
            return Err("the changelog was created again".to_owned());
        }
        match self.copy_of.partition == wanted.partition {
            true => Ok(()),
            false => Err(format!("it is a copy of partition {}", self.copy_of.partition)),
        }
    }

    pub(super) fn saved(&self) -> Option<Saved> {
        self.next_offset.map(|next_offset| Saved { next_offset, saved_ms: self.saved_ms })
    }

    pub(super) fn size(&self) -> StoreSize {
        StoreSize { keys: self.keys, bytes: self.bytes }
    }
}

type Entries = ReadOnlyTable<&'static [u8], &'static [u8]>;

pub(super) struct StoreFile {
    /// None only while it is dropped.
    database: Option<Database>,
    lease: FileLease,
}

impl StoreFile {
    pub(super) fn open(path: &Path, lease: FileLease) -> Result<Self, Error> {
        let cache_bytes = usize::try_from(lease.cache_bytes()).expect("a cache has some megabytes");
        let database = Builder::new().set_cache_size(cache_bytes).create(path)?;
        Ok(Self { database: Some(database), lease })
    }

    pub(super) fn cache_bytes(&self) -> u64 {
        self.lease.cache_bytes()
    }

    fn database(&self) -> &Database {
        self.database.as_ref().expect("it is open until it is dropped")
    }

    /// Returns None if the file is new.
    pub(super) fn header(&self) -> Result<Option<Header>, Error> {
        match self.database().begin_read()?.open_table(HEADER) {
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            table => Ok(Some(read_header(&table?)?)),
        }
    }

    /// Makes a new file the empty store of this partition. The first write syncs it.
    pub(super) fn begin(&self, copy_of: CopyOf) -> Result<(), Error> {
        let mut transaction = self.database().begin_write()?;
        transaction.set_durability(Durability::None)?;
        transaction.open_table(ENTRIES)?;
        let header =
            Header { format: FORMAT_VERSION, copy_of, next_offset: None, saved_ms: 0, keys: 0, bytes: 0 };
        write_header(&transaction, &header)?;
        Ok(transaction.commit()?)
    }

    /// Passes the value of each key that has one to `each`.
    pub(super) fn get_each(&self, keys: &[&[u8]], each: &mut EachValue<'_>) -> Result<(), Error> {
        let entries = self.entries()?;
        for (at, key) in keys.iter().enumerate() {
            let mut gap = entries.lower_bound(Bound::Included(*key))?;
            match gap.peek_next()? {
                Some((found, sealed)) if found.value() == *key => {
                    if each(at, verified(key, sealed.value())?).is_break() {
                        break;
                    }
                }
                _ => check_gap(&mut gap, key)?,
            }
        }
        Ok(())
    }

    /// Returns the entries from `start` on. They are not verified.
    pub(super) fn entries_from(
        &self,
        start: &[u8],
    ) -> Result<OwnedRange<&'static [u8], &'static [u8]>, Error> {
        let entries = self.entries()?;
        check_gap(&mut entries.lower_bound(Bound::Included(start))?, start)?;
        Ok(entries.range_owned(start..)?)
    }

    fn entries(&self) -> Result<Entries, Error> {
        Ok(self.database().begin_read()?.open_table(ENTRIES)?)
    }

    pub(super) fn write(
        &self,
        changes: &mut dyn Iterator<Item = StoreChange<'_>>,
        saved: Saved,
    ) -> Result<(), Error> {
        let mut transaction = self.database().begin_write()?;
        // Without it, the first open after a crash reads the whole file. It costs a second sync of each commit.
        transaction.set_quick_repair(true);
        let mut header = read_header(&transaction.open_table(HEADER)?)?;
        let mut entries = transaction.open_table(ENTRIES)?;
        let mut sealed = Vec::new();
        for (key, value) in changes {
            let before = match value {
                Some(value) => {
                    seal(&mut sealed, key, value);
                    header.bytes += (key.len() + value.len()) as u64;
                    entries.insert(key, sealed.as_slice())?
                }
                None => entries.remove(key)?,
            };
            if let Some(before) = before {
                let bytes = key.len() + before.value().len().saturating_sub(CHECKSUM_BYTES);
                header.bytes = header.bytes.saturating_sub(bytes as u64);
            }
        }
        header.keys = entries.len()?;
        drop(entries);
        (header.next_offset, header.saved_ms) = (Some(saved.next_offset), saved.saved_ms);
        write_header(&transaction, &header)?;
        Ok(transaction.commit()?)
    }
}

impl Drop for StoreFile {
    /// Closes the database, which may panic if its file is damaged.
    fn drop(&mut self) {
        let database = self.database.take();
        let _ = caught_panic::catch(|| drop(database));
    }
}

/// Returns an error if damage may have misled a search for this key. A search ends between two entries. If it went the
/// wrong way, the entry that has misled it is one of them, or they are not on both sides of the key.
fn check_gap(gap: &mut Cursor<'_, &'static [u8], &'static [u8]>, key: &[u8]) -> Result<(), Error> {
    let (before, after) = (gap.peek_prev()?, gap.peek_next()?);
    for (found, sealed) in before.iter().chain(&after) {
        verified(found.value(), sealed.value())?;
    }
    let is_before = before.is_none_or(|(found, _)| found.value() < key);
    match is_before && after.is_none_or(|(found, _)| found.value() >= key) {
        true => Ok(()),
        false => Err(Error::Corrupted("its keys are not in order".to_owned())),
    }
}

fn read_header(table: &impl ReadableTable<&'static str, &'static [u8]>) -> Result<Header, Error> {
    let damaged = || Error::Corrupted("it has no valid header".to_owned());
    let sealed = table.get(HEADER_KEY)?.ok_or_else(damaged)?;
    let bytes = verified(HEADER_KEY.as_bytes(), sealed.value())?;
    serde_json::from_slice(bytes).map_err(|_| damaged())
}

fn write_header(transaction: &WriteTransaction, header: &Header) -> Result<(), Error> {
    let bytes = serde_json::to_vec(header).expect("a header is a JSON object");
    let mut sealed = Vec::new();
    seal(&mut sealed, HEADER_KEY.as_bytes(), &bytes);
    transaction.open_table(HEADER)?.insert(HEADER_KEY, sealed.as_slice())?;
    Ok(())
}

/// Replaces the content of `sealed` with the value and the checksum of key and value. redb has checksums of its pages,
/// but does not verify them when it reads.
fn seal(sealed: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    sealed.clear();
    sealed.extend_from_slice(value);
    sealed.extend_from_slice(&checksum(key, value).to_le_bytes());
}

/// Returns the value of a sealed one, if its checksum is right.
pub(super) fn verified<'a>(key: &[u8], sealed: &'a [u8]) -> Result<&'a [u8], Error> {
    let (value, stored) = sealed.split_last_chunk::<CHECKSUM_BYTES>().unwrap_or((&[], &[0; CHECKSUM_BYTES]));
    match checksum(key, value) == u32::from_le_bytes(*stored) {
        true => Ok(value),
        false => Err(Error::Corrupted("the checksum of a value is wrong".to_owned())),
    }
}

fn checksum(key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), value)
}
