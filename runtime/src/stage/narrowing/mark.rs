//! The last header of a record that is not whole. Its numbers are little-endian, or Kafka's varints.
//!
//! ```text
//! form: u32, checksum: u32, partition: varint, offset: varlong
//! ```

use millstream_record::Headers;
use millstream_record::varint::{put_varint, put_varlong, take_varint, take_varlong};

/// The header that names the originals of a record in a repartition topic. Only the host may set it.
pub const MARK_HEADER: &str = "__by";

pub(super) struct Mark {
    pub(super) form: u32,
    /// The CRC-32C of the original values. Their topic may have been deleted and created again.
    pub(super) checksum: u32,
    pub(super) partition: i32,
    pub(super) offset: i64,
}

impl Mark {
    pub(super) fn of(headers: &Headers<'_>) -> Option<Self> {
        let header = headers.clone().last().filter(|header| header.key == MARK_HEADER.as_bytes())?;
        let (form, rest) = header.value?.split_first_chunk::<4>()?;
        let (checksum, mut rest) = rest.split_first_chunk::<4>()?;
        let partition = take_varint(&mut rest).ok()?;
        let offset = take_varlong(&mut rest).ok()?;
        Some(Self {
            form: u32::from_le_bytes(*form),
            checksum: u32::from_le_bytes(*checksum),
            partition,
            offset,
        })
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.form.to_le_bytes());
        out.extend_from_slice(&self.checksum.to_le_bytes());
        put_varint(out, self.partition);
        put_varlong(out, self.offset);
    }

    /// Returns the offset of each original, and the milliseconds by which it is older than the marked record.
    pub(super) fn originals(&self) -> impl Iterator<Item = (i64, i64)> {
        std::iter::once((self.offset, 0))
    }
}
