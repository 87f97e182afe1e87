//! The journal of a partition: the valid size of each unfinished file, and the records that are written but perhaps not
//! committed. It lies in the partition's hidden directory:
//!
//! | file | content |
//! | --- | --- |
//! | `head.ID` | nothing. There is exactly one, and its name says which state is valid |
//! | `state.ID` | a [`State`]: a line of JSON, then 16 bytes for each uncommitted record |
//! | `open.ID` | an unfinished file. It may have more bytes than the state says |
//! | `taken.ID` | an unfinished file of a former writer, while the next one copies it |
//!
//! No id is used twice. A writer changes the state by renaming the head, which fails if another writer has renamed it
//! first. So only one writer succeeds, without a lock that a frozen process could hold.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};

use millstream_sdk::prelude::*;
use millstream_sdk::run::directory::{Directory, DirectoryError, Reader};
use serde::{Deserialize, Serialize};

use crate::loss;

pub(crate) const READ_BYTES: u32 = 1024 * 1024;
/// The id of the head before the first state.
const NO_STATE: &str = "0";

/// The reason why a writer can't continue.
pub(crate) enum Failure {
    /// Another writer has taken over the files. It publishes them.
    Fenced,
    Failed(Error),
}

impl From<DirectoryError> for Failure {
    fn from(error: DirectoryError) -> Self {
        match error {
            DirectoryError::NotFound(_) => Self::Fenced,
            error => Self::Failed(error.into()),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct State {
    /// The number of files that were begun. So no name is used again after people have moved its file away.
    pub(crate) numbered: u64,
    /// One that no longer exists was published.
    pub(crate) files: Vec<Unfinished>,
    /// The group has committed all records before this offset.
    pub(crate) committed: i64,
    /// The progress key of the last write. Empty in journals of release 0.3, which ignores it.
    #[serde(default)]
    pub(crate) key: String,
    /// The hashes of the written records from there on, by offset.
    #[serde(skip)]
    pub(crate) uncommitted: BTreeMap<i64, u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Unfinished {
    pub(crate) id: String,
    /// The final path is the prefix, the number and the extension.
    pub(crate) prefix: String,
    pub(crate) number: u64,
    pub(crate) extension: String,
    pub(crate) bytes: u64,
}

pub(crate) struct Journal {
    pub(crate) directory: Directory,
    home: String,
    head: String,
    /// True if a save has failed in a way that may have changed the state.
    pub(crate) is_uncertain: bool,
}

/// Returns a random id.
pub(crate) fn new_id() -> String {
    format!("{:016x}", RandomState::new().hash_one(0))
}

impl Journal {
    /// Opens the journal in the directory `home`, or creates it. Also returns the state, and the paths of all files
    /// there. After the next save, no other writer can make one of these files a part of the state.
    pub(crate) fn open(directory: &Directory, home: String) -> Result<(Self, State, Vec<String>), Failure> {
        let entries = match directory.entries(&home) {
            Err(DirectoryError::NotFound(_)) => {
                create(directory, &home)?;
                directory.entries(&home)?
            }
            entries => entries?,
        };
        let Some(head) = entries.iter().find_map(|(name, _)| name.strip_prefix("head.")) else {
            loss::check_journal(directory, &home).map_err(Failure::Failed)?;
            return Err(Failure::Fenced);
        };
        let paths = entries.iter().map(|(name, _)| format!("{home}/{name}")).collect();
        let journal = Self { directory: directory.clone(), home, head: head.to_owned(), is_uncertain: false };
        let state = if head == NO_STATE { State::default() } else { journal.load()? };
        Ok((journal, state, paths))
    }

    pub(crate) fn path(&self, kind: &str, id: &str) -> String {
        format!("{}/{kind}.{id}", self.home)
    }

    fn load(&self) -> Result<State, Failure> {
        let path = self.path("state", &self.head);
        let bytes = read_all(&self.directory.open(&path)?)?;
        let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
        let mut state: State = serde_json::from_slice(parts.next().unwrap_or_default()).map_err(|error| {
            Failure::Failed(Error::stop(format!(
                "{path} is damaged ({error}): move {} away; its files `open.*` have the unpublished records",
                self.home
            )))
        })?;
        let (numbers, _) = parts.next().unwrap_or_default().as_chunks::<8>();
        let record = |[offset, hash]: &[[u8; 8]; 2]| (i64::from_le_bytes(*offset), u64::from_le_bytes(*hash));
        state.uncommitted = numbers.as_chunks::<2>().0.iter().map(record).collect();
        Ok(state)
    }

    /// Syncs the files that have `changed`, and then makes `state` the valid one.
    pub(crate) fn save(&mut self, state: &State, mut changed: Vec<String>) -> Result<(), Failure> {
        let mut bytes = serde_json::to_vec(state).expect("a state has only texts and numbers");
        bytes.push(b'\n');
        for (offset, hash) in &state.uncommitted {
            bytes.extend(offset.to_le_bytes());
            bytes.extend(hash.to_le_bytes());
        }
        let id = new_id();
        let path = self.path("state", &id);
        changed.push(path.clone());
        let written = (self.directory.create(&path))
            .and_then(|()| self.directory.append(&path, &bytes))
            .and_then(|()| self.directory.sync(&changed));
        if let Err(error) = written {
            self.discard(&path);
            return Err(error.into());
        }
        self.is_uncertain = true;
        let head = self.path("head", &id);
        self.directory.rename(&self.path("head", &self.head), &head)?;
        self.directory.sync(&[head])?;
        self.is_uncertain = false;
        let before = std::mem::replace(&mut self.head, id);
        self.discard(&self.path("state", &before));
        Ok(())
    }

    /// Removes a file that is no part of the state. If that fails, the next writer removes it.
    pub(crate) fn discard(&self, path: &str) {
        let _ = self.directory.remove(path);
    }
}

/// Creates a partition's directory with its head in one step, unless another writer is first.
fn create(directory: &Directory, home: &str) -> Result<(), DirectoryError> {
    let parent = home.rsplit_once('/').map_or(home, |(parent, _)| parent);
    let new = format!("{parent}/.{}", new_id());
    let head = format!("{new}/head.{NO_STATE}");
    let created = directory.create(&head).and_then(|()| directory.rename(&new, home));
    if created.is_err() {
        let _ = directory.remove(&head);
        let _ = directory.remove(&new);
    }
    match created {
        Ok(()) => directory.sync(&[home]),
        Err(DirectoryError::Exists(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

fn read_all(reader: &Reader) -> Result<Vec<u8>, DirectoryError> {
    let mut bytes = Vec::new();
    loop {
        let read = reader.read(bytes.len() as u64, READ_BYTES)?;
        if read.is_empty() {
            return Ok(bytes);
        }
        bytes.extend(read);
    }
}
