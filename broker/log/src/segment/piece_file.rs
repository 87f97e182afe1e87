//! Reads pieces at their places in the file, without redb.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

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
    pub(super) fn add_intact(&self, piece: &BlockPiece, range: Range<usize>) {
        if let (Some(place), Some(_)) = (&piece.place, &self.system_file) {
            self.places.add_intact(place, range);
        }
    }

    /// Returns the parts of the file with the `length` bytes from `position` on. `None` if they must be read.
    pub(super) fn parts(&self, position: u64, length: usize) -> Option<Vec<FilePart>> {
        let file = self.system_file.as_ref()?;
        let parts = self.places.intact(position, length)?;
        let part =
            |(offset, length)| FilePart::new(Arc::clone(file), offset, length, Arc::clone(&self.places));
        Some(parts.into_iter().map(part).collect())
    }
}
