//! The text of a file: its bytes, unpacked if they are gzip, and converted to UTF-8 if they are UTF-16.

use std::io::{self, BufReader, Cursor, Read};
use std::rc::Rc;

use flate2::bufread::MultiGzDecoder;
use line_records::{EDGE_BYTES, Trail};
use millstream_sdk::Error;
use millstream_sdk::run::directory::{DirectoryError, Reader};

use crate::mark::{Head, Mark};

pub(crate) const CHUNK_BYTES: usize = millstream_csv::HEAD_BYTES as usize;
const GZIP: &[u8] = b"\x1f\x8b";
/// The beginnings of zip, zstd, xz and lz4. That of bzip2 has a digit in its middle.
const OTHER_PACKED: [&[u8]; 4] = [b"PK\x03\x04", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ\0", b"\x04\x22\x4d\x18"];

/// The reason why a file is not read further.
pub(crate) enum Failure {
    /// The file was renamed, removed or emptied after it was listed.
    Moved,
    Damaged(String),
    /// The source can't continue.
    Host(Error),
}

impl From<DirectoryError> for Failure {
    fn from(error: DirectoryError) -> Self {
        match error {
            DirectoryError::NotFound(_) => Self::Moved,
            error => Self::Damaged(Error::from(error).reason().to_owned()),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            _ if error.get_ref().is_some_and(|inner| inner.is::<Emptied>()) => Self::Moved,
            io::ErrorKind::UnexpectedEof => Self::Damaged("the gzip file is truncated".to_owned()),
            io::ErrorKind::InvalidInput => Self::Damaged(format!("the gzip file is damaged ({error})")),
            _ => Self::Damaged(error.to_string()),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// The text is the file's bytes.
    Plain,
    Utf16,
    Gzip,
}

/// Reads a text from its beginning to its end.
pub(crate) struct Content {
    pub(crate) encoding: Encoding,
    stream: Box<dyn Read>,
    /// An error that came after the last bytes.
    error: Option<io::Error>,
}

impl Content {
    /// Opens the text of the first `size` bytes of a file.
    pub(crate) fn open(reader: &Rc<Reader>, size: u64) -> Result<Self, Failure> {
        let mut content = Self::plain(reader, Trail::default(), size);
        let mut start = content.peek()?;
        if start.starts_with(GZIP) {
            content.stream = Box::new(MultiGzDecoder::new(BufReader::new(content.stream)));
            content.encoding = Encoding::Gzip;
            start = content.peek()?;
        }
        let is_bzip2 = start.starts_with(b"BZh") && start.get(4..) == Some(b"1AY&SY");
        if is_bzip2 || start.starts_with(GZIP) || OTHER_PACKED.iter().any(|magic| start.starts_with(magic)) {
            let reason = "the file is a workbook, or compressed in another way than with gzip: unpack it";
            return Err(Failure::Damaged(reason.to_owned()));
        }
        let unit: fn([u8; 2]) -> u16 = match start[..] {
            [0xff, 0xfe, ..] => u16::from_le_bytes,
            [0xfe, 0xff, ..] => u16::from_be_bytes,
            _ => return Ok(content),
        };
        content.stream =
            Box::new(Utf16 { bytes: content.stream, unit, rest: Vec::new(), text: Cursor::default() });
        if content.encoding == Encoding::Plain {
            content.encoding = Encoding::Utf16;
        }
        Ok(content)
    }

    /// Opens the bytes of a file from an offset up to `size`.
    pub(crate) fn plain(reader: &Rc<Reader>, from: Trail, size: u64) -> Self {
        let capacity =
            usize::try_from(size.saturating_sub(from.offset)).unwrap_or(usize::MAX).clamp(1, CHUNK_BYTES);
        let stream =
            BufReader::with_capacity(capacity, Bytes { reader: Rc::clone(reader), read: from, size });
        Self { encoding: Encoding::Plain, stream: Box::new(stream), error: None }
    }

    /// Returns the first bytes, which are still read afterwards.
    fn peek(&mut self) -> Result<Vec<u8>, Failure> {
        let start = self.read(10)?;
        let rest = std::mem::replace(&mut self.stream, Box::new(io::empty()));
        let error = Failing(self.error.take());
        self.stream = Box::new(Cursor::new(start.clone()).chain(error).chain(rest));
        Ok(start)
    }

    /// Returns the next `count` bytes. They are fewer only at the end, or before an error.
    pub(crate) fn read(&mut self, count: usize) -> Result<Vec<u8>, Failure> {
        let mut bytes = Vec::new();
        if self.error.is_none() {
            self.error = self.stream.by_ref().take(count as u64).read_to_end(&mut bytes).err();
        }
        self.error.take_if(|_| bytes.is_empty()).map_or(Ok(bytes), |error| Err(error.into()))
    }

    /// Moves `trail`, which is at the next byte, to an offset, or to the end if that comes first.
    pub(crate) fn skip(&mut self, trail: &mut Trail, offset: u64) -> Result<(), Failure> {
        trail.advance_to(offset, |_, count| {
            let bytes = self.read(count as usize)?;
            count_progress(bytes.len()).map(|()| bytes)
        })
    }
}

/// Counts bytes that were read. The call also shows the host that a plugin which unpacks a large file is not stuck.
pub(crate) fn count_progress(bytes: usize) -> Result<(), Failure> {
    millstream_sdk::metrics::counter("bytes_read", bytes as u64).map_err(Failure::Host)
}

/// The bytes of a file as they are on disk.
pub(crate) struct Raw<'r> {
    reader: &'r Reader,
    pub(crate) head: Head,
    pub(crate) is_gzip: bool,
}

impl<'r> Raw<'r> {
    pub(crate) fn new(reader: &'r Reader) -> Result<Self, Failure> {
        let start = reader.read(0, EDGE_BYTES as u32)?;
        Ok(Self { reader, head: Head::new(&start), is_gzip: start.starts_with(GZIP) })
    }

    /// Returns an offset with the last bytes before it, which are fewer if the file is shorter. It has no checksum.
    pub(crate) fn edge(&self, offset: u64) -> Result<Trail, Failure> {
        let count = offset.min(EDGE_BYTES as u64);
        Ok(Trail { offset, checksum: 0, before: self.reader.read(offset - count, count as u32)? })
    }

    pub(crate) fn edge_mark(&self, offset: u64) -> Result<Mark, Failure> {
        Ok(self.head.edge_mark(&self.edge(offset)?))
    }

    /// Reads all bytes from `trail` up to an offset.
    pub(crate) fn scan(&self, mut trail: Trail, offset: u64) -> Result<Trail, Failure> {
        trail.advance_to(offset, |offset, count| self.reader.read(offset, count))?;
        if trail.offset == offset { Ok(trail) } else { Err(Failure::Moved) }
    }
}

/// Reads a file, and notices if it is emptied meanwhile: each read repeats the last bytes of the one before.
struct Bytes {
    reader: Rc<Reader>,
    read: Trail,
    size: u64,
}

#[derive(Debug, thiserror::Error)]
#[error("the file was emptied")]
struct Emptied;

impl Read for Bytes {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Trail { offset, before, .. } = &self.read;
        let count = self.size.saturating_sub(*offset).min(buffer.len().min(CHUNK_BYTES) as u64);
        if count == 0 {
            return Ok(0);
        }
        let read = self.reader.read(offset - before.len() as u64, count as u32 + before.len() as u32);
        let read = read.map_err(|error| io::Error::other(Error::from(error).reason()))?;
        let new = read.strip_prefix(&before[..]).filter(|new| !new.is_empty());
        let new = new.ok_or_else(|| io::Error::other(Emptied))?;
        buffer[..new.len()].copy_from_slice(new);
        self.read.skip(new);
        Ok(new.len())
    }
}

/// A stream that has no bytes, and perhaps an error.
struct Failing(Option<io::Error>);

impl Read for Failing {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.0.take().map_or(Ok(0), Err)
    }
}

/// Converts UTF-16 to UTF-8. Half a character at the end is left out, because its other half may still be written.
struct Utf16 {
    bytes: Box<dyn Read>,
    unit: fn([u8; 2]) -> u16,
    /// The bytes of a character that is not complete.
    rest: Vec<u8>,
    text: Cursor<Vec<u8>>,
}

impl Read for Utf16 {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.text.position() == self.text.get_ref().len() as u64 {
            let mut read = [0; 4096];
            let count = self.bytes.read(&mut read)?;
            if count == 0 {
                return Ok(0);
            }
            self.rest.extend_from_slice(&read[..count]);
            let mut units: Vec<u16> = self.rest.as_chunks::<2>().0.iter().copied().map(self.unit).collect();
            units.pop_if(|unit| (0xd800..0xdc00).contains(unit));
            self.rest.drain(..2 * units.len());
            self.text = Cursor::new(String::from_utf16_lossy(&units).into_bytes());
        }
        self.text.read(buffer)
    }
}
