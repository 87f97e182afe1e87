//! Copies a plugin between brokers in pieces, because one with data files may exceed their largest message. A piece that is not
//! full is the last. A plugin without data files is always one piece, as brokers of earlier releases expect.

use std::collections::VecDeque;

use millstream_runtime::limits::{COMPONENT_BYTES_MAX, PLUGIN_BYTES_MAX};
use parking_lot::Mutex;

pub(crate) const PIECE_BYTES: usize = COMPONENT_BYTES_MAX + 1024 * 1024;
/// The most plugins that arrive at a time. A broker fetches a further one later.
const ARRIVING_MAX: usize = 2;

/// Returns the name and the start of each piece that a plugin can have.
pub(crate) fn pieces(sha256: &str) -> impl Iterator<Item = (String, usize)> {
    let name = move |start| if start == 0 { sha256.to_owned() } else { format!("{sha256}+{start}") };
    (0..PLUGIN_BYTES_MAX).step_by(PIECE_BYTES).map(move |start| (name(start), start))
}

/// Returns the plugin and the start of a piece.
pub(crate) fn parse(name: &str) -> (&str, usize) {
    name.split_once('+').and_then(|(sha256, start)| Some((sha256, start.parse().ok()?))).unwrap_or((name, 0))
}

pub(crate) fn piece(packed: &[u8], start: usize) -> Option<&[u8]> {
    packed.get(start..).map(|rest| &rest[..rest.len().min(PIECE_BYTES)])
}

/// The beginnings of the plugins that other brokers are sending.
#[derive(Default)]
pub(crate) struct Arriving(Mutex<VecDeque<(String, Vec<u8>)>>);

impl Arriving {
    /// Returns the whole plugin after its last piece.
    pub(crate) fn add(&self, sha256: &str, start: usize, piece: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let mut arriving = self.0.lock();
        let at = arriving.iter().position(|(name, bytes)| name == sha256 && bytes.len() == start);
        let (_, mut bytes) = at.and_then(|at| arriving.remove(at)).unwrap_or_default();
        if bytes.len() != start || start > PLUGIN_BYTES_MAX {
            return Err("an earlier piece of the plugin is missing".to_owned());
        }
        bytes.extend_from_slice(piece);
        if piece.len() < PIECE_BYTES {
            return Ok(Some(bytes));
        }
        arriving.push_front((sha256.to_owned(), bytes));
        arriving.truncate(ARRIVING_MAX);
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pieces_give_the_plugin_again() {
        for bytes in [1, PIECE_BYTES, PIECE_BYTES + 1] {
            let mut packed = vec![0; bytes];
            packed[bytes - 1] = 7;
            let arriving = Arriving::default();
            let whole = pieces("ab").find_map(|(name, _)| {
                let (sha256, start) = parse(&name);
                arriving.add(sha256, start, piece(&packed, start).unwrap()).unwrap()
            });
            assert!(whole == Some(packed));
            assert!(arriving.add("ab", PIECE_BYTES, &[]).is_err());
        }
    }
}
