//! A position in a file, which also identifies the file.

use line_records::{HASH_START, Trail, hashed};
use millstream_sdk::prelude::*;
use millstream_sdk::run::File;

/// The beginning of the next line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) offset: u64,
    /// The line's number, from 0.
    pub(crate) line: u64,
    /// A hash of the last bytes before the offset. Older releases saved it only for a file that is followed or rotated.
    edge: Option<u64>,
    /// The checksum of all bytes before the offset. Older releases did not save it.
    checksum: Option<u64>,
}

impl Position {
    pub(crate) fn new(trail: &Trail, line: u64) -> Self {
        let edge = Some(hashed(HASH_START, &trail.before));
        Self { offset: trail.offset, line, edge, checksum: Some(trail.checksum.into()) }
    }

    /// Returns true if an older release has saved this position.
    pub(crate) fn lacks_checksum(&self) -> bool {
        self.offset > 0 && self.checksum.is_none()
    }

    pub(crate) fn parse(position: &[u8]) -> Result<Self> {
        let mut parts = str::from_utf8(position).unwrap_or_default().split(' ');
        let mut number = |radix| parts.next().map(|part| u64::from_str_radix(part, radix)).transpose().ok();
        let numbers = (number(10).flatten(), number(10).flatten(), number(16), number(16));
        match (numbers, parts.next()) {
            ((Some(offset), Some(line), Some(edge), Some(checksum)), None) => {
                Ok(Self { offset, line, edge, checksum })
            }
            _ => Err(Error::stop(
                "the saved position was not written by this plugin: pause the source, and delete the \
                 position with `millstream pipeline reset`",
            )),
        }
    }

    pub(crate) fn to_text(self) -> String {
        let hashes = self.edge.into_iter().chain(self.checksum);
        hashes.fold(format!("{} {}", self.offset, self.line), |text, hash| format!("{text} {hash:x}"))
    }

    /// Returns the trail at this position, if the file has the same bytes before it.
    pub(crate) fn find_in(&self, file: &File) -> Result<Option<Trail>> {
        let trail = trail_at(file, self.offset)?;
        let found = Self::new(&trail, self.line);
        let expected =
            Self { edge: self.edge.or(found.edge), checksum: self.checksum.or(found.checksum), ..*self };
        Ok((found == expected).then_some(trail))
    }
}

fn trail_at(file: &File, offset: u64) -> Result<Trail> {
    let mut trail = Trail::default();
    trail.advance_to(offset, |offset, count| file.read(offset, count))?;
    Ok(trail)
}

/// Returns true if the file has the last bytes of a trail, or with `is_whole` all of them.
pub(crate) fn has_trail(file: &File, trail: &Trail, is_whole: bool) -> Result<bool> {
    let Trail { offset, before, .. } = trail;
    let has_edge =
        before.is_empty() || file.read(offset - before.len() as u64, before.len() as u32)? == *before;
    Ok(has_edge && (!is_whole || trail_at(file, *offset)? == *trail))
}
