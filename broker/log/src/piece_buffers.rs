//! Buffers for pieces, which are used again: fresh memory costs zeroing and page faults.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::pieces::{LEAF_OVERHEAD_BYTES, PIECE_BYTES_MAX};

/// A buffer has room for the page of the largest piece.
const BUFFER_BYTES: usize = PIECE_BYTES_MAX + LEAF_OVERHEAD_BYTES;

/// Most unused buffers of a log dir: 8 MiB.
const FREE_MAX: usize = 32;

type Free = Mutex<Vec<Box<[u8]>>>;

#[derive(Debug, Default)]
pub(crate) struct PieceBuffers {
    free: Arc<Free>,
}

impl PieceBuffers {
    /// Returns `length` bytes, which `fill` must overwrite: they may have those of another piece.
    pub(crate) fn filled<E>(
        &self,
        length: usize,
        fill: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<Bytes, E> {
        // Caches count the length of a piece. A small one in a whole buffer would take much more.
        if !(BUFFER_BYTES / 2..=BUFFER_BYTES).contains(&length) {
            let mut bytes = vec![0; length];
            fill(&mut bytes)?;
            return Ok(bytes.into());
        }
        let unused = self.free.lock().pop();
        let bytes = unused.unwrap_or_else(|| vec![0; BUFFER_BYTES].into());
        let mut buffer = Buffer { bytes, length, free: Arc::clone(&self.free) };
        fill(&mut buffer.bytes[..length])?;
        Ok(Bytes::from_owner(buffer))
    }
}

/// A buffer that returns to the unused ones.
struct Buffer {
    bytes: Box<[u8]>,
    length: usize,
    free: Arc<Free>,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut free = self.free.lock();
        if free.len() < FREE_MAX {
            free.push(std::mem::take(&mut self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(buffers: &PieceBuffers, length: usize, byte: u8) -> Bytes {
        let filled = buffers.filled(length, |bytes| {
            bytes.fill(byte);
            Ok::<_, ()>(())
        });
        filled.unwrap()
    }

    #[test]
    fn large_buffers_are_used_again_when_nobody_reads_them() {
        let buffers = PieceBuffers::default();
        let first = filled(&buffers, BUFFER_BYTES, 1);
        let address = first.as_ptr();
        let part = first.slice(10..20);
        drop(first);
        let second = filled(&buffers, BUFFER_BYTES - 5, 2);
        assert_eq!((&part[..], second.len()), (&[1; 10][..], BUFFER_BYTES - 5));
        drop(part);
        let third = filled(&buffers, BUFFER_BYTES / 2, 3);
        assert_eq!((third.as_ptr(), &third[..]), (address, &vec![3; BUFFER_BYTES / 2][..]));
        assert!(second.iter().all(|byte| *byte == 2));
        drop(third);
        filled(&buffers, 100, 4);
        assert_eq!(buffers.free.lock().len(), 1);
    }

    #[test]
    fn a_buffer_that_could_not_be_filled_is_used_again() {
        let buffers = PieceBuffers::default();
        assert_eq!(buffers.filled(BUFFER_BYTES, |_| Err("unreadable")), Err("unreadable"));
        assert_eq!(buffers.free.lock().len(), 1);
    }
}
