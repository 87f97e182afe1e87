//! Splits the bytes of a commit into pieces that fill redb's pages.
//!
//! A large value gets a leaf of its own in redb. The leaf takes a power of two of 4 KiB pages, and redb never uses
//! the rest of them. So pieces slightly larger than a power of two would waste half of the file and halve the
//! throughput.

/// Size of redb's pages.
const PAGE_BYTES: usize = 4096;
/// Bytes of a leaf with one pair in addition to the value, for a key of 8 bytes.
pub(crate) const LEAF_OVERHEAD_BYTES: usize = 16;
/// Size of the largest piece. Larger ones aren't faster to write, and each read would load more.
pub(crate) const PIECE_BYTES_MAX: usize = 64 * PAGE_BYTES - LEAF_OVERHEAD_BYTES;

/// Returns the lengths of the pieces for `bytes`, each at most [`PIECE_BYTES_MAX`]. The rest is one piece if that
/// wastes at most a sixteenth of its pages. Otherwise, it is split at the next smaller power of two.
pub(crate) fn piece_lengths(bytes: usize) -> impl Iterator<Item = usize> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        if rest == 0 {
            return None;
        }
        let piece = piece_length(rest);
        rest -= piece;
        Some(piece)
    })
}

fn piece_length(rest: usize) -> usize {
    if rest >= PIECE_BYTES_MAX {
        return PIECE_BYTES_MAX;
    }
    let pages = (rest + LEAF_OVERHEAD_BYTES).div_ceil(PAGE_BYTES);
    let above = pages.next_power_of_two();
    if (above - pages) * 16 <= above {
        return rest;
    }
    above / 2 * PAGE_BYTES - LEAF_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_pages(piece: usize) -> usize {
        (piece + LEAF_OVERHEAD_BYTES).div_ceil(PAGE_BYTES).next_power_of_two()
    }

    #[test]
    fn pieces_cover_everything_and_waste_little() {
        for bytes in (1..3 * PIECE_BYTES_MAX).step_by(37) {
            let pieces: Vec<usize> = piece_lengths(bytes).collect();
            assert_eq!(pieces.iter().sum::<usize>(), bytes);
            assert!(pieces.iter().all(|piece| (1..=PIECE_BYTES_MAX).contains(piece)));
            let pages: usize = pieces.iter().map(|piece| file_pages(*piece)).sum();
            let needed = bytes.div_ceil(PAGE_BYTES);
            assert!(pages <= needed + needed / 12 + 2, "{bytes} bytes take {pages} pages: {pieces:?}");
        }
    }

    #[test]
    fn sizes_at_the_page_boundary_are_one_piece() {
        for piece in [1, 4080, 8176, 65_520, PIECE_BYTES_MAX] {
            assert_eq!(piece_lengths(piece).collect::<Vec<_>>(), [piece]);
        }
        assert_eq!(piece_lengths(PIECE_BYTES_MAX + 1).collect::<Vec<_>>(), [PIECE_BYTES_MAX, 1]);
    }
}
