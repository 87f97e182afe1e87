//! A disk that reads the files of another one, and keeps all writes in memory.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use crate::disk::{Access, DirLock, Disk, DiskFile, Space};

const PAGE_BYTES: usize = 4096;

/// The base disk's files, with the changes that were made here.
#[derive(Debug)]
pub(super) struct OverlayDisk {
    pub(super) base: Arc<dyn Disk>,
    /// Files that were changed here. `None` for a removed file.
    files: Mutex<BTreeMap<PathBuf, Option<Arc<Mutex<OverlayFile>>>>>,
}

/// A file and its changed pages.
#[derive(Debug, Default)]
struct OverlayFile {
    /// Absent for a file that was created here.
    base: Option<Box<dyn DiskFile>>,
    /// Length of the base file's part that is still valid. If a file is truncated and grows again, the new part reads
    /// as zeros.
    base_len: u64,
    len: u64,
    pages: HashMap<u64, Box<[u8]>>,
}

impl OverlayDisk {
    pub(super) fn new(base: Arc<dyn Disk>) -> Self {
        Self { base, files: Mutex::default() }
    }

    /// Returns the file at `path`, with its changes.
    fn file(&self, path: &Path) -> io::Result<Arc<Mutex<OverlayFile>>> {
        match self.files.lock().get(path) {
            Some(Some(file)) => return Ok(file.clone()),
            Some(None) => return Err(io::ErrorKind::NotFound.into()),
            None => {}
        }
        let base = self.base.open(path, Access::Read)?;
        let len = base.len()?;
        let file = OverlayFile { base: Some(base), base_len: len, len, pages: HashMap::new() };
        Ok(Arc::new(Mutex::new(file)))
    }
}

impl Disk for OverlayDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        // Listing fails if the directory doesn't exist. Creating it would be a change.
        self.base.list(dir).map(drop)
    }

    fn lock(&self, dir: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        self.base.lock(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let files = self.files.lock();
        let mut names = self.base.list(dir)?;
        names.retain(|name| !files.contains_key(&dir.join(name)));
        let here = files.iter().filter(|(path, file)| file.is_some() && path.parent() == Some(dir));
        names.extend(here.filter_map(|(path, _)| Some(path.file_name()?.to_str()?.to_owned())));
        Ok(names)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn DiskFile>> {
        let file = match access {
            Access::Create => Arc::default(),
            Access::Write | Access::Read => self.file(path)?,
        };
        if access != Access::Read {
            self.files.lock().insert(path.to_owned(), Some(file.clone()));
        }
        Ok(Box::new(OverlayHandle { file }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let file = self.file(from)?;
        let mut files = self.files.lock();
        files.insert(from.to_owned(), None);
        files.insert(to.to_owned(), Some(file));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.file(path)?;
        self.files.lock().insert(path.to_owned(), None);
        Ok(())
    }

    fn sync_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn drop_page_cache(&self, path: &Path) -> io::Result<()> {
        if self.files.lock().contains_key(path) { Ok(()) } else { self.base.drop_page_cache(path) }
    }

    fn space(&self, _dir: &Path) -> io::Result<Space> {
        // Writes stay in memory.
        Ok(Space { bytes: u64::MAX, free_bytes: u64::MAX })
    }

    fn file_bytes(&self, path: &Path) -> io::Result<u64> {
        Ok(self.file(path)?.lock().len)
    }
}

#[derive(Debug)]
struct OverlayHandle {
    file: Arc<Mutex<OverlayFile>>,
}

impl OverlayFile {
    /// Reads a range of the base file. Beyond its valid part there are zeros.
    fn read_base(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let there = self.base_len.saturating_sub(offset).min(out.len() as u64) as usize;
        let (there, beyond) = out.split_at_mut(there);
        beyond.fill(0);
        match &self.base {
            Some(base) if !there.is_empty() => base.read(offset, there),
            _ => Ok(()),
        }
    }
}

/// Splits a range into parts that lie in one page each: page, offset within it, length.
fn parts(offset: u64, length: usize) -> impl Iterator<Item = (u64, usize, usize)> {
    let end = offset + length as u64;
    let mut at = offset;
    std::iter::from_fn(move || {
        (at < end).then(|| {
            let within = (at % PAGE_BYTES as u64) as usize;
            let part = (PAGE_BYTES - within).min((end - at) as usize);
            let page = at / PAGE_BYTES as u64;
            at += part as u64;
            (page, within, part)
        })
    })
}

impl DiskFile for OverlayHandle {}

impl StorageBackend for OverlayHandle {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.lock().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let file = self.file.lock();
        if offset + out.len() as u64 > file.len {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        file.read_base(offset, out)?;
        if file.pages.is_empty() {
            return Ok(());
        }
        let mut at = 0;
        for (page, within, part) in parts(offset, out.len()) {
            if let Some(written) = file.pages.get(&page) {
                out[at..at + part].copy_from_slice(&written[within..within + part]);
            }
            at += part;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut file = self.file.lock();
        if len < file.len {
            file.base_len = file.base_len.min(len);
            let end = len.div_ceil(PAGE_BYTES as u64);
            file.pages.retain(|page, _| *page < end);
            let within = (len % PAGE_BYTES as u64) as usize;
            if within > 0
                && let Some(last) = file.pages.get_mut(&(end - 1))
            {
                last[within..].fill(0);
            }
        }
        file.len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut file = self.file.lock();
        file.len = file.len.max(offset + data.len() as u64);
        let mut at = 0;
        for (page, within, part) in parts(offset, data.len()) {
            if !file.pages.contains_key(&page) {
                let mut bytes = vec![0; PAGE_BYTES].into_boxed_slice();
                file.read_base(page * PAGE_BYTES as u64, &mut bytes)?;
                file.pages.insert(page, bytes);
            }
            let bytes = file.pages.get_mut(&page).expect("it was put there if it was missing");
            bytes[within..within + part].copy_from_slice(&data[at..at + part]);
            at += part;
        }
        Ok(())
    }
}
