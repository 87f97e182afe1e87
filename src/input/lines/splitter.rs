//! Finds the records in the bytes that have arrived: lines, rows of CSV, or JSON values.

use std::io;

use millstream_csv::{Framing, HEAD_BYTES, JsonError, JsonValues, OneLineArray};

use super::csv::{Row, Rows};

/// Longest line. A record can't be larger than a request, for which every broker has a lower limit.
const LINE_BYTES_MAX: usize = 256 * 1024 * 1024;

pub(super) enum Splitter {
    /// Too few bytes have arrived to tell whether the input is JSON.
    Undecided(OneLineArray),
    Lines {
        skips_blank: bool,
    },
    /// JSON lines that end with carriage returns.
    Returns,
    Table(Rows),
    Json {
        is_lone_array: bool,
        values: JsonValues,
        /// The beginning of a value.
        value: Vec<u8>,
        /// Damage after the values that were returned.
        error: Option<JsonError>,
    },
}

impl Splitter {
    pub(super) fn new(framing: Framing) -> Self {
        match framing {
            Framing::Lines | Framing::JsonLines => Self::Lines { skips_blank: framing == Framing::JsonLines },
            Framing::JsonValues | Framing::LoneArray => Self::Json {
                is_lone_array: framing == Framing::LoneArray,
                values: JsonValues::default(),
                value: Vec::new(),
                error: None,
            },
        }
    }

    /// Takes the whole records from the front of `bytes`. Returns them as lines, or with their rows. The first `seen` bytes
    /// were left by the call before.
    pub(super) fn split(
        &mut self,
        bytes: &mut Vec<u8>,
        seen: usize,
        is_last: bool,
    ) -> (Vec<u8>, Option<Vec<Row>>) {
        let (rows, end) = match self {
            Self::Undecided(one_line) => {
                let Some(framing) = Framing::of(bytes, *one_line, is_last) else { return (Vec::new(), None) };
                let is_all = is_last || bytes.len() >= HEAD_BYTES as usize;
                *self = match (framing, ends_at_return(bytes)) {
                    (Framing::JsonLines, None) if !is_all => return (Vec::new(), None),
                    (Framing::JsonLines, Some(true)) => Self::Returns,
                    _ => Self::new(framing),
                };
                return self.split(bytes, 0, is_last);
            }
            Self::Returns => {
                bytes[seen..].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
                return Self::new(Framing::JsonLines).split(bytes, seen, is_last);
            }
            Self::Lines { .. } if is_last => (None, bytes.len()),
            Self::Lines { .. } => {
                (None, bytes[seen..].iter().rposition(|&byte| byte == b'\n').map_or(0, |end| seen + end + 1))
            }
            Self::Table(table) => {
                let (rows, end) = table.split(bytes, is_last);
                (Some(rows), end)
            }
            Self::Json { values, value, error, .. } => {
                let mut lines = Vec::new();
                *error = json_lines(values, value, bytes, is_last, &mut lines).err();
                bytes.clear();
                return (lines, None);
            }
        };
        if end == 0 {
            return (Vec::new(), None);
        }
        let rest = bytes.split_off(end);
        (std::mem::replace(bytes, rest), rows)
    }

    /// Returns an error if no more records can be found. `rest` has the bytes that `split` has left.
    pub(super) fn check(&self, rest: &[u8]) -> io::Result<()> {
        let pending = match self {
            Self::Json { error: Some(error), .. } => return Err(io::Error::other(*error)),
            Self::Json { value, .. } => value.as_slice(),
            _ => rest,
        };
        if pending.len() > LINE_BYTES_MAX {
            return Err(io::Error::other(format!("a line is longer than {LINE_BYTES_MAX} bytes")));
        }
        Ok(())
    }
}

/// Returns true if only carriage returns are between the first two JSON lines, or `None` if more bytes are needed.
fn ends_at_return(bytes: &[u8]) -> Option<bool> {
    let text = bytes.trim_ascii_start();
    let (line, after) = text.split_at(text.iter().position(|byte| matches!(byte, b'\r' | b'\n'))?);
    let next = after.iter().find(|byte| !matches!(byte, b'\r' | b' ' | b'\t'))?;
    Some(matches!((line.trim_ascii_end(), next), ([.., b'}' | b']'], b'{' | b'[')))
}

/// Appends each value that ends in `bytes` to `lines`.
fn json_lines(
    values: &mut JsonValues,
    value: &mut Vec<u8>,
    mut bytes: &[u8],
    is_last: bool,
    lines: &mut Vec<u8>,
) -> Result<(), JsonError> {
    while let Some(end) = values.take(bytes, value, usize::MAX)? {
        bytes = &bytes[end..];
        if !value.is_empty() {
            lines.append(value);
            lines.push(b'\n');
        }
    }
    if is_last {
        values.check_end()?;
        lines.append(value);
    }
    Ok(())
}
