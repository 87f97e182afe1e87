//! Reads pieces at their places in the file, without redb.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use redb::StorageBackend;

use super::reader::BlockPiece;
use crate::piece_buffers::PieceBuffers;
use crate::pieces::LEAF_OVERHEAD_BYTES;
use crate::places::{Place, Places};
use crate::stored_bytes::FilePart;

/// An open segment file, and the known places of its pieces.
#[derive(Debug)]
pub(crate) struct PieceFile {
    pub(super) file: Arc<dyn StorageBackend>,
    /// The same file, if the kernel can send parts of it.
    pub(super) system_file: Option<Arc<File>>,
    pub(super) places: Arc<Places>,
}

impl PieceFile {
    /// Returns the piece that holds the byte at `position`. `None` if redb must find it.
    pub(super) fn piece_at(&self, position: u64, buffers: &PieceBuffers) -> Option<BlockPiece> {
        let place = self.places.find(position)?;
        let read = |page: &mut [u8]| self.file.read(place.page_offset, page);
        // If the file can't be read, redb's own read reports that.
        let page = buffers.filled(LEAF_OVERHEAD_BYTES + place.length, read).ok()?;
        if Place::in_page(place.page_offset, &page) != Some(place) {
            self.places.forget(place.position);
            return None;
        }
        let data = page.slice(LEAF_OVERHEAD_BYTES..);
        Some(BlockPiece { position: place.position, data, place: Some(place) })
    }

    /// Notes that a range of a piece has intact batches.
    pub(crate) fn add_intact(&self, piece: &BlockPiece, range: Range<usize>) {
        if let (Some(place), Some(_)) = (&piece.place, &self.system_file) {
            self.places.add_intact(place, range);
        }
    }

    /// Reads the `length` bytes from `position` on, and notes that they are intact if `is_intact` says so. The buffers
    /// are free again at once, so the next call finds them in the CPU's cache.
    pub(crate) fn verify(
        &self,
        position: u64,
        length: usize,
        buffers: &PieceBuffers,
        is_intact: impl FnOnce(&[&[u8]]) -> bool,
    ) -> Option<()> {
        self.system_file.as_ref()?;
        let ranges = self.places.ranges(position, length)?;
        let read = |(place, range): &(Place, Range<usize>)| {
            let mut start = [0; LEAF_OVERHEAD_BYTES];
            self.file.read(place.page_offset, &mut start).ok()?;
            Place::of_leaf(place.page_offset, start).filter(|found| found == place)?;
            let offset = place.data_offset() + range.start as u64;
            buffers.filled(range.len(), |bytes| self.file.read(offset, bytes)).ok()
        };
        let parts: Vec<Bytes> = ranges.iter().map(read).collect::<Option<_>>()?;
        let parts: Vec<&[u8]> = parts.iter().map(Bytes::as_ref).collect();
        is_intact(&parts).then(|| {
            for (place, range) in ranges {
                self.places.add_intact(&place, range);
            }
        })
    }

    /// Returns the parts of the file with the `length` bytes from `position` on. `None` if they must be read.
    pub(crate) fn parts(&self, position: u64, length: usize) -> Option<Vec<FilePart>> {
        let file = self.system_file.as_ref()?;
        let parts = self.places.intact(position, length)?;
        let part =
            |(offset, length)| FilePart::new(Arc::clone(file), offset, length, Arc::clone(&self.places));
        Some(parts.into_iter().map(part).collect())
    }
}
