//! Recognises a file by all bytes that were read from it.

/// The number of bytes at an end of the read part that a quick comparison uses.
pub const EDGE_BYTES: usize = 1024;
/// The hash of no bytes.
pub const HASH_START: u64 = 0xcbf2_9ce4_8422_2325;
/// The average rate at which a followed file is read again to compare it.
const COMPARED_BYTES_PER_MS: u64 = 2048;

/// Continues a hash (FNV-1a) with these bytes.
pub fn hashed(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

/// An offset in a file, with what is known of the bytes before it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Trail {
    pub offset: u64,
    /// The CRC-32 of all bytes before the offset.
    pub checksum: u32,
    /// The last [`EDGE_BYTES`] of them.
    pub before: Vec<u8>,
}

impl Trail {
    pub fn advance(&mut self, bytes: &[u8]) {
        let mut checksum = crc32fast::Hasher::new_with_initial(self.checksum);
        checksum.update(bytes);
        self.checksum = checksum.finalize();
        self.skip(bytes);
    }

    /// Advances, and leaves the checksum as it is.
    pub fn skip(&mut self, bytes: &[u8]) {
        self.offset += bytes.len() as u64;
        self.before.extend_from_slice(&bytes[bytes.len().saturating_sub(EDGE_BYTES)..]);
        self.before.drain(..self.before.len().saturating_sub(EDGE_BYTES));
    }

    /// Advances to an offset, or to the end of the file if that comes first. `read` gets an offset and a number of
    /// bytes.
    pub fn advance_to<E>(
        &mut self,
        offset: u64,
        mut read: impl FnMut(u64, u32) -> Result<Vec<u8>, E>,
    ) -> Result<(), E> {
        while self.offset < offset {
            let left = u32::try_from(offset - self.offset).unwrap_or(u32::MAX);
            let bytes = read(self.offset, left.min(millstream_csv::HEAD_BYTES))?;
            if bytes.is_empty() {
                break;
            }
            self.advance(&bytes);
        }
        Ok(())
    }

    /// Becomes a copy of `other`, without an allocation.
    pub fn move_to(&mut self, other: &Self) {
        self.offset = other.offset;
        self.checksum = other.checksum;
        self.before.clone_from(&other.before);
    }
}

/// Spaces out the comparisons of a whole file, so that a large log is not read again for each line that it gets.
#[derive(Clone, Copy, Default)]
pub struct Pace {
    wait_ms: u64,
}

impl Pace {
    pub fn pass(&mut self, ms: u64) {
        self.wait_ms = self.wait_ms.saturating_sub(ms);
    }

    /// Returns true if so many bytes may be compared now. The next comparison then has to wait.
    pub fn take(&mut self, bytes: u64) -> bool {
        let is_due = self.wait_ms == 0;
        if is_due {
            self.wait_ms = 1 + bytes / COMPARED_BYTES_PER_MS;
        }
        is_due
    }
}
