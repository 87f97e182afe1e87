//! The places of pieces in a segment's file, so that readers get pieces without redb.
//!
//! redb reads a page into fresh, zeroed memory. A piece of the segment that is being written must then be copied: a
//! reference to its page would keep all pages that later commits replace. But a large piece has a page of its own, and
//! redb's file interface sees where that is whenever redb reads or writes the page.
//!
//! A place is a hint, because redb doesn't tell when it uses a page for something else. So a reader checks that the
//! page still has the piece, and verifies the checksums of the batches. If something is wrong, redb has the right piece.
//! Batches that were verified a moment ago can be sent as parts of the file: see `stored_bytes.rs`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::pieces::LEAF_OVERHEAD_BYTES;

/// Smaller pieces are left to redb. They would need much more memory for their places. Tests write small ones.
const PLACED_BYTES_MIN: usize = if cfg!(test) { 4 * 1024 } else { 16 * 1024 };
/// First byte of a leaf in redb's format.
const LEAF: u8 = 1;

/// The part of the file that has a piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    /// Position of the piece's first byte among the segment's batches.
    pub(crate) position: u64,
    /// Offset in the file of the page with the piece.
    pub(crate) page_offset: u64,
    pub(crate) length: usize,
}

impl Place {
    /// Returns the place of the piece in a page, if it has one piece and nothing else.
    pub(crate) fn in_page(page_offset: u64, page: &[u8]) -> Option<Self> {
        let (start, rest) = page.split_first_chunk()?;
        Self::of_leaf(page_offset, *start).filter(|place| place.length <= rest.len())
    }

    /// Does the same as [`in_page`](Self::in_page) with the first bytes of a page.
    ///
    /// A leaf with one pair begins with its type, an unused byte, the number of pairs, the end of the value, and the
    /// key of 8 bytes. The value follows.
    pub(crate) fn of_leaf(page_offset: u64, start: [u8; LEAF_OVERHEAD_BYTES]) -> Option<Self> {
        let [LEAF, _, 1, 0, e0, e1, e2, e3, position @ ..] = start else { return None };
        let value_end = u32::from_le_bytes([e0, e1, e2, e3]) as usize;
        let length = value_end.checked_sub(LEAF_OVERHEAD_BYTES)?;
        let position = u64::from_le_bytes(position);
        (length >= PLACED_BYTES_MIN).then_some(Self { position, page_offset, length })
    }

    /// Returns the offset in the file of the piece's first byte.
    pub(crate) fn data_offset(&self) -> u64 {
        self.page_offset + LEAF_OVERHEAD_BYTES as u64
    }
}

/// A place, and what was read there.
#[derive(Debug)]
struct Known {
    place: Place,
    /// The ranges of the piece with batches that were intact. Ascending, with gaps between them.
    intact: Vec<Range<usize>>,
}

impl Known {
    fn add_intact(&mut self, range: Range<usize>) {
        let first = self.intact.partition_point(|other| other.end < range.start);
        let end = self.intact.partition_point(|other| other.start <= range.end);
        let touched = &self.intact[first..end];
        let start = touched.first().map_or(range.start, |other| other.start.min(range.start));
        let stop = touched.last().map_or(range.end, |other| other.end.max(range.end));
        self.intact.splice(first..end, std::iter::once(start..stop));
    }

    fn is_intact(&self, range: &Range<usize>) -> bool {
        self.intact.iter().any(|intact| intact.start <= range.start && range.end <= intact.end)
    }
}

/// The known places of a segment.
#[derive(Debug, Default)]
pub(crate) struct Places {
    by_position: Mutex<BTreeMap<u64, Known>>,
    /// False if no place has intact ranges, so that an idle segment costs nothing.
    has_intact: AtomicBool,
}

impl Places {
    /// Notes the place of the piece in a page that redb reads or writes, if it has one.
    pub(crate) fn observe(&self, page_offset: u64, page: &[u8]) {
        if let Some(place) = Place::in_page(page_offset, page) {
            self.insert(place);
        }
    }

    pub(crate) fn insert(&self, place: Place) {
        let mut by_position = self.by_position.lock();
        if by_position.get(&place.position).is_none_or(|known| known.place != place) {
            by_position.insert(place.position, Known { place, intact: Vec::new() });
        }
    }

    /// Notes that a range of the piece that was read at `place` has intact batches.
    pub(crate) fn add_intact(&self, place: &Place, range: Range<usize>) {
        if let Some(known) =
            self.by_position.lock().get_mut(&place.position).filter(|known| known.place == *place)
        {
            known.add_intact(range);
            self.has_intact.store(true, Ordering::Relaxed);
        }
    }

    /// Makes readers verify all batches again. The disk may have changed them since.
    pub(crate) fn forget_intact(&self) {
        if self.has_intact.swap(false, Ordering::Relaxed) {
            self.by_position.lock().values_mut().for_each(|known| known.intact.clear());
        }
    }

    /// Returns the parts of the file that have the `length` bytes from `position` on, each as an offset and a length.
    /// `None` unless all of them belong to batches that were intact when they were read there.
    pub(crate) fn intact(&self, position: u64, length: usize) -> Option<Vec<(u64, usize)>> {
        self.map_ranges(position, length, |known, range| {
            known.is_intact(&range).then(|| (known.place.data_offset() + range.start as u64, range.len()))
        })
    }

    /// Returns the places that have the `length` bytes from `position` on, each with the range of these bytes in its
    /// piece. `None` unless all of them are known.
    pub(crate) fn ranges(&self, position: u64, length: usize) -> Option<Vec<(Place, Range<usize>)>> {
        self.map_ranges(position, length, |known, range| Some((known.place, range)))
    }

    fn map_ranges<T>(
        &self,
        mut position: u64,
        length: usize,
        map: impl Fn(&Known, Range<usize>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let by_position = self.by_position.lock();
        let end = position + length as u64;
        let mut parts = Vec::with_capacity(1);
        while position < end {
            let (start, known) = by_position.range(..=position).next_back()?;
            let range = (position - start) as usize..known.place.length.min((end - start) as usize);
            if range.is_empty() {
                return None;
            }
            position = start + range.end as u64;
            parts.push(map(known, range)?);
        }
        Some(parts)
    }

    /// Returns the place of the piece that holds the byte at `position`.
    pub(crate) fn find(&self, position: u64) -> Option<Place> {
        let by_position = self.by_position.lock();
        let (start, known) = by_position.range(..=position).next_back()?;
        (position - start < known.place.length as u64).then_some(known.place)
    }

    pub(crate) fn forget(&self, position: u64) {
        self.by_position.lock().remove(&position);
    }

    pub(crate) fn clear(&self) {
        self.by_position.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(position: u64, length: u32) -> Vec<u8> {
        let value_end = length + LEAF_OVERHEAD_BYTES as u32;
        let start = [&[LEAF, 0, 1, 0], &value_end.to_le_bytes()[..], &position.to_le_bytes()].concat();
        [start, vec![7; length as usize]].concat()
    }

    #[test]
    fn only_bytes_of_known_pieces_are_found() {
        let places = Places::default();
        places.observe(4096, &page(100, 20_000));
        places.observe(65_536, &page(30_000, PLACED_BYTES_MIN as u32));
        let last = PLACED_BYTES_MIN as u64 - 1;
        let first = Place { position: 100, page_offset: 4096, length: 20_000 };
        assert_eq!(
            [99, 100, 20_099, 20_100, 30_000 + last, 30_001 + last].map(|position| places.find(position)),
            [
                None,
                Some(first),
                Some(first),
                None,
                Some(Place { position: 30_000, page_offset: 65_536, length: PLACED_BYTES_MIN }),
                None,
            ]
        );
        places.clear();
        assert_eq!(places.find(100), None);
    }

    #[test]
    fn bytes_are_intact_only_where_they_were_verified() {
        let places = Places::default();
        let [first, second] = [(0, 4096), (20_000, 65_536)].map(|(position, page_offset)| {
            let place = Place { position, page_offset, length: 20_000 };
            places.insert(place);
            place
        });
        let offset = |place: &Place, at: u64| place.data_offset() + at;
        assert_eq!(places.intact(0, 1), None);
        for range in [0..5_000, 10_000..15_000, 5_000..10_000, 18_000..20_000] {
            places.add_intact(&first, range);
        }
        assert_eq!(places.intact(0, 15_000), Some(vec![(offset(&first, 0), 15_000)]));
        assert_eq!(places.intact(14_000, 1_001), None);
        // A batch that is split over two pieces.
        assert_eq!(places.intact(18_000, 4_000), None);
        places.add_intact(&second, 0..2_000);
        let both = vec![(offset(&first, 18_000), 2_000), (offset(&second, 0), 2_000)];
        assert_eq!(places.intact(18_000, 4_000), Some(both));
        assert_eq!(places.intact(39_999, 2), None, "there is no further piece");
        places.observe(first.page_offset, &page(0, 20_000));
        assert!(places.intact(0, 10).is_some(), "it was read again");
        // The piece has moved, and what was verified was elsewhere.
        let moved = Place { page_offset: 1 << 20, ..first };
        places.insert(moved);
        places.add_intact(&first, 0..20_000);
        assert_eq!(places.intact(0, 10), None);
    }

    #[test]
    fn other_pages_are_ignored() {
        let places = Places::default();
        let whole = page(0, 20_000);
        let mut branch = whole.clone();
        branch[0] = 2;
        let mut two_pairs = whole.clone();
        two_pairs[2] = 2;
        for other in [
            &branch[..],
            &two_pairs,
            &whole[..20_000],
            &whole[..10],
            &[],
            &page(0, PLACED_BYTES_MIN as u32 - 1),
        ] {
            places.observe(0, other);
            assert_eq!(places.find(0), None);
        }
    }
}
