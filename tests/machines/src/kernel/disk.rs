//! The file system of a machine. It promises no more than POSIX: a name is durable only after a sync of its directory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use libc::{EEXIST, EISDIR, ENOENT, ENOTDIR, ENOTEMPTY};
use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::Result;
use super::descriptors::Object;
use super::file::File;

pub(crate) type Inode = u64;
pub(crate) const ROOT: Inode = 1;
/// A directory, and a name in it.
pub(crate) type Entry = (Inode, Vec<u8>);

/// How a disk behaves.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct DiskFaults {
    /// Each sync takes a random time up to this.
    pub sync_time_max: Duration,
    pub sync_failure_chance: f64,
    pub capacity_bytes: u64,
}

impl Default for DiskFaults {
    fn default() -> Self {
        Self { sync_time_max: Duration::from_millis(5), sync_failure_chance: 0.0, capacity_bytes: 1 << 40 }
    }
}

#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) faults: DiskFaults,
    pub(crate) failed_writes: u64,
    /// Each other inode is a directory.
    files: BTreeMap<Inode, File>,
    inodes_made: Inode,
    names: BTreeMap<Entry, Inode>,
    synced_names: BTreeMap<Entry, Inode>,
    /// Each item is one call, like a rename. It reaches the disk as a whole.
    unsynced_names: Vec<Vec<(Entry, Option<Inode>)>>,
    opened: BTreeSet<(Inode, Object)>,
    /// The open file that has locked an inode.
    locks: BTreeMap<Inode, Object>,
}

fn apply(names: &mut BTreeMap<Entry, Inode>, call: &[(Entry, Option<Inode>)]) {
    for (entry, inode) in call {
        match inode {
            Some(inode) => names.insert(entry.clone(), *inode),
            None => names.remove(entry),
        };
    }
}

impl Disk {
    pub(crate) fn file(&mut self, inode: Inode) -> Result<&mut File> {
        self.files.get_mut(&inode).ok_or(EISDIR)
    }

    pub(crate) fn is_dir(&self, inode: Inode) -> bool {
        !self.files.contains_key(&inode)
    }

    /// Returns the entry that a path names, which need not exist. The name of `start` itself is empty.
    pub(crate) fn entry(&self, start: Inode, path: &[u8]) -> Result<Entry> {
        let start = if path.starts_with(b"/") { ROOT } else { start };
        let mut names = path.split(|byte| *byte == b'/').filter(|name| !matches!(name, [] | [b'.']));
        names.try_fold((start, Vec::new()), |above, name| {
            let dir = self.inode(&above)?;
            if self.is_dir(dir) { Ok((dir, name.to_vec())) } else { Err(ENOTDIR) }
        })
    }

    pub(crate) fn inode(&self, entry: &Entry) -> Result<Inode> {
        if entry.1.is_empty() { Ok(entry.0) } else { self.names.get(entry).copied().ok_or(ENOENT) }
    }

    pub(crate) fn list(&self, dir: Inode) -> impl Iterator<Item = (&[u8], Inode)> {
        self.names
            .range((dir, Vec::new())..(dir + 1, Vec::new()))
            .map(|((_, name), inode)| (&name[..], *inode))
    }

    fn change_names(&mut self, call: Vec<(Entry, Option<Inode>)>) {
        apply(&mut self.names, &call);
        self.unsynced_names.push(call);
    }

    /// Creates a file, or else a directory.
    pub(crate) fn create(&mut self, entry: Entry, file: Option<File>) -> Result<Inode> {
        let inode = ROOT + 1 + self.inodes_made;
        self.link(inode, entry)?;
        self.inodes_made += 1;
        self.files.extend(file.map(|file| (inode, file)));
        Ok(inode)
    }

    pub(crate) fn link(&mut self, inode: Inode, entry: Entry) -> Result<()> {
        if self.inode(&entry).is_ok() {
            return Err(EEXIST);
        }
        self.change_names(vec![(entry, Some(inode))]);
        Ok(())
    }

    fn check_removal(&self, inode: Inode, as_dir: bool) -> Result<()> {
        match (self.is_dir(inode), as_dir) {
            (true, false) => Err(EISDIR),
            (false, true) => Err(ENOTDIR),
            _ if self.list(inode).next().is_some() => Err(ENOTEMPTY),
            _ => Ok(()),
        }
    }

    pub(crate) fn remove(&mut self, entry: Entry, as_dir: bool) -> Result<()> {
        self.check_removal(self.inode(&entry)?, as_dir)?;
        self.change_names(vec![(entry, None)]);
        Ok(())
    }

    pub(crate) fn rename(&mut self, from: Entry, to: Entry) -> Result<()> {
        let inode = self.inode(&from)?;
        if let Ok(replaced) = self.inode(&to) {
            self.check_removal(replaced, self.is_dir(inode))?;
        }
        self.change_names(vec![(from, None), (to, Some(inode))]);
        Ok(())
    }

    /// A rename takes the earlier changes of its other directory with it.
    pub(crate) fn sync_dir(&mut self, dir: Inode) {
        let mut dirs = BTreeSet::from([dir]);
        let mut synced = Vec::new();
        for at in (0..self.unsynced_names.len()).rev() {
            if self.unsynced_names[at].iter().any(|((dir, _), _)| dirs.contains(dir)) {
                dirs.extend(self.unsynced_names[at].iter().map(|((dir, _), _)| *dir));
                synced.push(self.unsynced_names.remove(at));
            }
        }
        synced.iter().rev().for_each(|call| apply(&mut self.synced_names, call));
        // The memory of files that nothing can reach any more is freed.
        let mut needed = self.live_inodes();
        needed.extend(self.synced_names.values());
        needed.extend(self.unsynced_names.iter().flatten().filter_map(|(_, inode)| *inode));
        self.files.retain(|inode, _| needed.contains(inode));
    }

    fn live_inodes(&self) -> BTreeSet<Inode> {
        self.names.values().copied().chain(self.opened.iter().map(|(inode, _)| *inode)).collect()
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.live_inodes()
            .iter()
            .filter_map(|inode| self.files.get(inode))
            .map(|file| file.cached.stored_bytes())
            .sum()
    }

    pub(crate) fn check_room(&self, bytes: u64) -> Result<()> {
        let is_limited = bytes > 0 && self.faults.capacity_bytes != DiskFaults::default().capacity_bytes;
        if is_limited && self.used_bytes() + bytes > self.faults.capacity_bytes {
            Err(libc::ENOSPC)
        } else {
            Ok(())
        }
    }

    pub(super) fn open(&mut self, inode: Inode, object: Object) {
        self.opened.insert((inode, object));
    }

    pub(super) fn close(&mut self, inode: Inode, object: Object) {
        self.opened.remove(&(inode, object));
        self.unlock(object);
    }

    /// Each lock is exclusive.
    pub(crate) fn lock(&mut self, inode: Inode, object: Object) -> Result<()> {
        if *self.locks.entry(inode).or_insert(object) == object { Ok(()) } else { Err(libc::EWOULDBLOCK) }
    }

    pub(crate) fn unlock(&mut self, object: Object) {
        self.locks.retain(|_, owner| *owner != object);
    }

    /// Returns the kinds of the losses.
    pub(super) fn lose_power(&mut self, random: &mut SmallRng) -> Vec<&'static str> {
        // The changes of one directory may overtake those of another.
        let dirs = BTreeSet::from_iter(self.unsynced_names.iter().flatten().map(|((dir, _), _)| *dir));
        dirs.into_iter().filter(|_| random.random_bool(0.25)).for_each(|dir| self.sync_dir(dir));
        let calls = std::mem::take(&mut self.unsynced_names);
        let kept = random.random_range(0..=calls.len());
        calls[..kept].iter().for_each(|call| apply(&mut self.synced_names, call));
        self.names = self.synced_names.clone();
        let of_files = self.files.values_mut().filter_map(|file| file.lose_power(random));
        of_files.chain((kept < calls.len()).then_some("disk: lost name")).collect()
    }

    /// Returns each file below a directory, with its path.
    pub(crate) fn files_below(&self, dir: Inode, path: &str) -> Vec<(String, Inode)> {
        let of_entry = |(name, inode): (&[u8], Inode)| {
            let path = format!("{path}/{}", String::from_utf8_lossy(name));
            if self.is_dir(inode) { self.files_below(inode, &path) } else { vec![(path, inode)] }
        };
        self.list(dir).flat_map(of_entry).collect()
    }
}
