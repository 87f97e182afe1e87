//! A position in a file, which also identifies the file.

use millstream_sdk::prelude::*;
use millstream_sdk::run::File;

/// Number of bytes before a position that identify the file. In a log, they contain timestamps.
const MARK_BYTES: u32 = 1024;

/// The beginning of the next line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) offset: u64,
    /// The line's number, from 0.
    pub(crate) line: u64,
    /// A hash of the bytes before the offset. `None` in positions that the first version of this plugin saved.
    pub(crate) mark: Option<u64>,
}

impl Position {
    pub(crate) fn parse(position: &[u8]) -> Result<Self> {
        let mut parts = str::from_utf8(position).unwrap_or_default().split(' ');
        let mut number = |radix| parts.next().map(|part| u64::from_str_radix(part, radix)).transpose().ok();
        let numbers = (number(10).flatten(), number(10).flatten(), number(16));
        match (numbers, parts.next()) {
            ((Some(offset), Some(line), Some(mark)), None) => Ok(Self { offset, line, mark }),
            _ => Err(Error::stop(
                "the saved position was not written by this plugin: pause the source, and delete the \
                 position with `millstream pipeline reset`",
            )),
        }
    }

    pub(crate) fn to_text(self) -> String {
        let Self { offset, line, mark } = self;
        mark.map_or_else(|| format!("{offset} {line}"), |mark| format!("{offset} {line} {mark:x}"))
    }

    /// Returns true if the file has the same bytes before this position.
    pub(crate) fn is_in(&self, file: &File) -> Result<bool> {
        Ok(file.size()? >= self.offset
            && match self.mark {
                Some(mark) => mark_at(file, self.offset)? == mark,
                None => true,
            })
    }
}

/// Returns a hash (FNV-1a) of the bytes before an offset.
pub(crate) fn mark_at(file: &File, offset: u64) -> Result<u64> {
    let start = offset.saturating_sub(MARK_BYTES.into());
    let length = u32::try_from(offset - start).unwrap_or(MARK_BYTES);
    let bytes = if length == 0 { Vec::new() } else { file.read(start, length)? };
    Ok(bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    }))
}
