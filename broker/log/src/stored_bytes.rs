//! Bytes of batches, as a log returns them: in memory, or as a part of a segment's file.
//!
//! The kernel sends a part of a file without a copy: what it gives to the socket are the pages of the page cache. Until
//! the peer has read them, which the broker can't observe, a write to the file would change what the peer gets.
//!
//! **Invariant**: the bytes of a [`FilePart`] are never rewritten. It belongs to a piece that has a page of its own in
//! the table of blocks. redb neither changes nor frees such a page: nothing is removed from that table, and an insert
//! next to a large value takes a new page. So this also holds for the segment that is being written. A removed or
//! rewritten segment keeps its bytes for as long as a part refers to its file. `tests/file_parts.rs` checks this.

use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;

use super::places::Places;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredBytes {
    Memory(Bytes),
    File(FilePart),
}

#[expect(clippy::len_without_is_empty, reason = "a log returns no empty parts")]
impl StoredBytes {
    pub fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(part) => part.length,
        }
    }

    pub fn is_in_file(&self) -> bool {
        matches!(self, Self::File(_))
    }

    /// # Panics
    /// If the bytes are in a file. Only reads that ask for parts of files get some.
    pub fn into_memory(self) -> Bytes {
        match self {
            Self::Memory(bytes) => bytes,
            Self::File(part) => panic!("the read did not ask for parts of files, but got {part:?}"),
        }
    }
}

/// A part of a segment's file.
#[derive(Debug, Clone)]
pub struct FilePart {
    file: Arc<File>,
    offset: u64,
    length: usize,
    /// The places of the file's pieces. They are forgotten if the file can't be read.
    places: Arc<Places>,
    /// Memory that counts as used until the part is sent.
    lease: Option<Arc<dyn Debug + Send + Sync>>,
}

impl PartialEq for FilePart {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.file, &other.file) && (self.offset, self.length) == (other.offset, other.length)
    }
}

impl Eq for FilePart {}

#[expect(clippy::len_without_is_empty, reason = "a log returns no empty parts")]
impl FilePart {
    pub(super) fn new(file: Arc<File>, offset: u64, length: usize, places: Arc<Places>) -> Self {
        Self { file, offset, length, places, lease: None }
    }

    /// Returns a part of any file. For tests.
    pub fn of_file(file: Arc<File>, offset: u64, length: usize) -> Self {
        Self::new(file, offset, length, Arc::default())
    }

    pub fn len(&self) -> usize {
        self.length
    }

    /// Extends this part by the next one. Returns false if that one isn't adjacent.
    pub(super) fn join(&mut self, next: &Self) -> bool {
        let is_adjacent =
            Arc::ptr_eq(&self.file, &next.file) && self.offset + self.length as u64 == next.offset;
        if is_adjacent {
            self.length += next.length;
        }
        is_adjacent
    }

    /// Keeps `lease` until this part and its clones are dropped.
    pub fn hold(&mut self, lease: impl Debug + Send + Sync + 'static) {
        self.lease = Some(Arc::new(lease));
    }

    /// Sends some of the bytes, and returns how many. The rest is what remains of this part. Blocks while the disk is
    /// read, and not if the socket doesn't.
    pub fn send_some(&mut self, socket: BorrowedFd<'_>) -> io::Result<usize> {
        match millstream_os::socket::send_file(socket, &self.file, self.offset, self.length) {
            Ok(sent) if sent > 0 => {
                self.offset += sent as u64;
                self.length -= sent;
                Ok(sent)
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                Err(error)
            }
            Ok(_) => Err(self.failed(io::ErrorKind::UnexpectedEof.into())),
            Err(error) => Err(self.failed(error)),
        }
    }

    /// If the file can't be read, the next reader must not get a part of it again, but the error.
    fn failed(&self, error: io::Error) -> io::Error {
        if self.file.read_exact_at(&mut [0], self.offset).is_err() {
            self.places.clear();
        }
        error
    }

    /// Reads the bytes. Blocks.
    pub fn read(&self) -> io::Result<Bytes> {
        let mut bytes = vec![0; self.length];
        match self.file.read_exact_at(&mut bytes, self.offset) {
            Ok(()) => Ok(bytes.into()),
            Err(error) => Err(self.failed(error)),
        }
    }
}
