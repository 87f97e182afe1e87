//! The redb file of a local store. docs/internals/format.md describes it.

use std::path::Path;

use millstream_base::caught_panic;
use millstream_runtime::state::{EachValue, Saved, SortedChanges, StoreSize};
use redb::{
    Builder, Database, Durability, Error, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition,
    TableError, WriteTransaction,
};
use serde::{Deserialize, Serialize};

use super::block::{Entries, Found, seal, verified};
use super::lease::FileLease;
use super::merge::Merge;

const FORMAT_VERSION: u32 = 2;

/// Each [block](super::block), by the start of its range.
const BLOCKS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("blocks");
/// One row with the [`Header`].
const HEADER: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("header");
const HEADER_KEY: &str = "header";

/// The file needs room for both versions of the blocks that one transaction replaces. So a transaction replaces only this
/// fraction (1/16) of a store, or this many bytes of a small one.
const REPLACED_DIVISOR: u64 = 16;
const REPLACED_BYTES_MIN: u64 = 4 << 20;

/// The partition of a changelog that a file is a copy of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopyOf {
    pub(crate) topic_id: String,
    pub(crate) partition: i32,
}

/// The contents of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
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
    /// Returns the reason why the file can't be used for this partition. It must have been written since `oldest_ms`.
    pub(crate) fn check(&self, wanted: &CopyOf, oldest_ms: i64) -> Result<(), String> {
        self.check_partition(wanted)?;
        match self.saved() {
            Some(saved) if saved.saved_ms < oldest_ms => Err("it was not written for a long time".to_owned()),
            _ => Ok(()),
        }
    }

    pub(crate) fn check_partition(&self, wanted: &CopyOf) -> Result<(), String> {
        if self.format != FORMAT_VERSION {
            return Err(format!("it has format {}, not {FORMAT_VERSION}", self.format));
        }
        if self.copy_of.topic_id != wanted.topic_id {
            return Err("the changelog was created again, or another release wrote the file".to_owned());
        }
        match self.copy_of.partition == wanted.partition {
            true => Ok(()),
            false => Err(format!("it is a copy of partition {}", self.copy_of.partition)),
        }
    }

    pub(crate) fn saved(&self) -> Option<Saved> {
        self.next_offset.map(|next_offset| Saved { next_offset, saved_ms: self.saved_ms })
    }

    pub(crate) fn size(&self) -> StoreSize {
        StoreSize { keys: self.keys, bytes: self.bytes }
    }
}

type Blocks = ReadOnlyTable<&'static [u8], &'static [u8]>;

pub(crate) struct StoreFile {
    /// None only while it is dropped.
    database: Option<Database>,
    lease: FileLease,
}

impl StoreFile {
    pub(crate) fn open(path: &Path, lease: FileLease) -> Result<Self, Error> {
        let cache_bytes = usize::try_from(lease.cache_bytes()).expect("a cache has some megabytes");
        let database = Builder::new().set_cache_size(cache_bytes).create(path)?;
        Ok(Self { database: Some(database), lease })
    }

    pub(crate) fn cache_bytes(&self) -> u64 {
        self.lease.cache_bytes()
    }

    fn database(&self) -> &Database {
        self.database.as_ref().expect("it is open until it is dropped")
    }

    /// Returns None if the file is new.
    pub(crate) fn header(&self) -> Result<Option<Header>, Error> {
        match self.database().begin_read()?.open_table(HEADER) {
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            table => Ok(Some(read_header(&table?)?)),
        }
    }

    /// Makes a new file the empty store of this partition. The first write syncs it.
    pub(crate) fn begin(&self, copy_of: CopyOf) -> Result<(), Error> {
        let mut transaction = self.database().begin_write()?;
        transaction.set_durability(Durability::None)?;
        let empty = Entries::default().encode(0..0, &[], &[]);
        transaction.open_table(BLOCKS)?.insert(b"".as_slice(), empty.as_slice())?;
        let header =
            Header { format: FORMAT_VERSION, copy_of, next_offset: None, saved_ms: 0, keys: 0, bytes: 0 };
        write_header(&transaction, &header)?;
        Ok(transaction.commit()?)
    }

    /// Passes the value of each key that has one to `each`.
    pub(crate) fn get_each(&self, keys: &[&[u8]], each: &mut EachValue<'_>) -> Result<(), Error> {
        let (blocks, mut keys) = (self.blocks()?, keys.iter().enumerate().peekable());
        while let Some((_, first)) = keys.peek() {
            let found = Found::search(&blocks, first)?;
            let block = found.verify(first)?;
            while let Some((at, key)) = keys.next_if(|(_, key)| block.covers(key)) {
                if block.find(key).is_ok_and(|index| each(at, block.entry(index).1).is_break()) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns the blocks as they are now.
    pub(crate) fn blocks(&self) -> Result<Blocks, Error> {
        Ok(self.database().begin_read()?.open_table(BLOCKS)?)
    }

    /// Writes the changes in one or more transactions, and `saved` with the last one.
    pub(crate) fn write(&self, changes: &mut SortedChanges<'_, '_>, saved: Saved) -> Result<(), Error> {
        let (count, mut changes) = (changes.len(), changes.peekable());
        loop {
            let mut transaction = self.database().begin_write()?;
            // Without it, the first open after a crash reads the whole file. It costs a second sync of each commit.
            transaction.set_quick_repair(true);
            let mut header = read_header(&transaction.open_table(HEADER)?)?;
            let mut size = header.size();
            let replaced_bytes_max = REPLACED_BYTES_MIN.max(size.bytes / REPLACED_DIVISOR);
            Merge::new(&mut transaction.open_table(BLOCKS)?, &mut size, count)
                .run(&mut changes, replaced_bytes_max)?;
            (header.keys, header.bytes) = (size.keys, size.bytes);
            let is_last = changes.peek().is_none();
            if is_last {
                (header.next_offset, header.saved_ms) = (Some(saved.next_offset), saved.saved_ms);
            }
            write_header(&transaction, &header)?;
            transaction.commit()?;
            if is_last {
                return Ok(());
            }
        }
    }
}

impl Drop for StoreFile {
    /// Closes the database, which may panic if its file is damaged.
    fn drop(&mut self) {
        let database = self.database.take();
        let _ = caught_panic::catch(|| drop(database));
    }
}

fn read_header(table: &impl ReadableTable<&'static str, &'static [u8]>) -> Result<Header, Error> {
    let damaged = || Error::Corrupted("it has no valid header".to_owned());
    let sealed = table.get(HEADER_KEY)?.ok_or_else(damaged)?;
    let bytes = verified(HEADER_KEY.as_bytes(), sealed.value())?;
    serde_json::from_slice(bytes).map_err(|_| damaged())
}

fn write_header(transaction: &WriteTransaction, header: &Header) -> Result<(), Error> {
    let mut sealed = serde_json::to_vec(header).expect("a header is a JSON object");
    seal(HEADER_KEY.as_bytes(), &mut sealed);
    transaction.open_table(HEADER)?.insert(HEADER_KEY, sealed.as_slice())?;
    Ok(())
}
