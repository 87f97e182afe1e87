//! The last header of a record that is not whole. docs/internals/format.md has its bytes.

use millstream_record::Headers;
use millstream_record::varint::{put_varint, put_varlong, take_varint, take_varlong};

/// The header that names the originals of a record in a repartition topic. Only the host may set it.
pub const MARK_HEADER: &str = "__by";

/// The value of [`MARK_HEADER`].
pub struct Mark<'a> {
    pub(super) form: u32,
    /// The CRC-32C of the original values. Their topic may have been deleted and created again.
    pub checksum: u32,
    pub partition: i32,
    pub(super) offset: i64,
    /// The JSON of a partial. Empty for a single record.
    pub(super) partial: &'a [u8],
    /// For each original of a partial: the distance from the offset before, and from the partial's timestamp.
    pub(super) distances: &'a [u8],
}

impl<'a> Mark<'a> {
    pub(super) fn of(headers: &Headers<'a>) -> Option<Self> {
        let header = headers.clone().last().filter(|header| header.key == MARK_HEADER.as_bytes())?;
        Self::parse(header.value?)
    }

    /// Returns `None` if the bytes are malformed.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (form, rest) = bytes.split_first_chunk::<4>()?;
        let (checksum, mut rest) = rest.split_first_chunk::<4>()?;
        let partition = take_varint(&mut rest).ok()?;
        let offset = take_varlong(&mut rest).ok()?;
        let length = if rest.is_empty() { 0 } else { take_varint(&mut rest).ok()? };
        let (partial, distances) = rest.split_at_checked(usize::try_from(length).ok()?)?;
        Some(Self {
            form: u32::from_le_bytes(*form),
            checksum: u32::from_le_bytes(*checksum),
            partition,
            offset,
            partial,
            distances,
        })
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.form.to_le_bytes());
        out.extend_from_slice(&self.checksum.to_le_bytes());
        put_varint(out, self.partition);
        put_varlong(out, self.offset);
        if !self.partial.is_empty() {
            put_varint(out, i32::try_from(self.partial.len()).expect("a description is short"));
            out.extend_from_slice(self.partial);
            out.extend_from_slice(self.distances);
        }
    }

    /// Returns the offset of each original, and the milliseconds by which it is older than the marked record.
    pub fn originals(&self) -> impl Iterator<Item = (i64, i64)> {
        let mut rest = self.distances;
        let mut offset = self.offset;
        let single = rest.is_empty().then_some((offset, 0));
        single.into_iter().chain(std::iter::from_fn(move || {
            offset = offset.saturating_add(take_varlong(&mut rest).ok()?);
            Some((offset, take_varlong(&mut rest).ok()?))
        }))
    }
}
