//! How a record names its schema: by a prefix before the payload, or in a header.
//!
//! ```text
//! prefix:  0 | id, 4 bytes big-endian | message path | payload
//! header:  1 | GUID, 16 bytes         | message path                 the payload has no prefix
//! ```
//!
//! Only Protobuf has the message path: a count and the indexes, as zigzag varints. The path `[0]` is the byte 0.
//! Readers accept both kinds of id in both places.

use std::borrow::Cow;
use std::fmt;

use crate::error::{Result, ValueError};
use crate::format::Format;
use crate::limits::LEVELS_MAX;
use crate::varint;

/// The header that names the schema of a record's key. If there are several, the last one counts.
pub const KEY_SCHEMA_HEADER: &str = "__key_schema_id";
/// The header that names the schema of a record's value. If there are several, the last one counts.
pub const VALUE_SCHEMA_HEADER: &str = "__value_schema_id";

const NUMBER_MAGIC: u8 = 0;
const GUID_MAGIC: u8 = 1;

/// The name of a schema in a registry.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum SchemaId {
    Number(u32),
    Guid([u8; 16]),
}

/// A key or a value that names its schema.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    pub id: SchemaId,
    /// The bytes after the id, in the prefix or in the header.
    rest: &'a [u8],
    /// The whole key or value, if the id is in a header.
    bare: Option<&'a [u8]>,
}

impl<'a> Frame<'a> {
    /// Reads the id of a key or a value. `header` is the value of the record's last schema header for this part.
    /// Returns `None` if there is neither a header nor a prefix, as for plain JSON.
    pub fn read(header: Option<&'a [u8]>, bytes: &'a [u8]) -> Result<Option<Self>> {
        let Some(header) = header else {
            return Ok(read_id(bytes).map(|(id, rest)| Self { id, rest, bare: None }));
        };
        let (id, rest) = read_id(header).ok_or_else(|| {
            ValueError::new("the schema header has no id: expected byte 1 and a GUID, or byte 0 and 4 bytes")
        })?;
        Ok(Some(Self { id, rest, bare: Some(bytes) }))
    }

    /// Returns true if a header has the id. Other bytes can look like a prefix, but not like a header.
    #[must_use]
    pub fn is_in_header(&self) -> bool {
        self.bare.is_some()
    }

    /// Returns the path of the Protobuf message, which is empty for other formats, and the payload.
    pub fn split(&self, format: Format) -> Result<(Cow<'static, [u32]>, &'a [u8])> {
        let mut rest = self.rest;
        let message = match format {
            Format::Protobuf if self.bare.is_some() && rest.is_empty() => Cow::Borrowed(&[0][..]),
            Format::Protobuf => read_path(&mut rest).ok_or_else(|| {
                ValueError::new("the path of the Protobuf message after the schema id is not valid")
            })?,
            Format::Avro | Format::Json => Cow::Borrowed(&[][..]),
        };
        Ok((message, self.bare.unwrap_or(rest)))
    }
}

/// Appends the bytes that come before a payload.
pub fn write_prefix(format: Format, id: u32, message: &[u32], out: &mut Vec<u8>) {
    out.push(NUMBER_MAGIC);
    out.extend_from_slice(&id.to_be_bytes());
    write_path(format, message, out);
}

/// Appends the value of a schema header.
pub fn write_header(format: Format, guid: &[u8; 16], message: &[u32], out: &mut Vec<u8>) {
    out.push(GUID_MAGIC);
    out.extend_from_slice(guid);
    write_path(format, message, out);
}

/// Shows a number, or a GUID as a UUID.
impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => write!(formatter, "{id}"),
            Self::Guid(guid) => guid.iter().enumerate().try_for_each(|(index, byte)| {
                let dash = if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" };
                write!(formatter, "{dash}{byte:02x}")
            }),
        }
    }
}

fn read_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (&NUMBER_MAGIC, rest) => {
            rest.split_first_chunk().map(|(id, rest)| (SchemaId::Number(u32::from_be_bytes(*id)), rest))
        }
        (&GUID_MAGIC, rest) => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(*guid), rest)),
        _ => None,
    }
}

fn read_path(bytes: &mut &[u8]) -> Option<Cow<'static, [u32]>> {
    let mut next = || u32::try_from(varint::read(bytes)?).ok();
    match next()? {
        0 => Some(Cow::Borrowed(&[0][..])),
        count if count as usize > LEVELS_MAX => None,
        count => (0..count).map(|_| next()).collect::<Option<Vec<_>>>().map(Cow::Owned),
    }
}

fn write_path(format: Format, message: &[u32], out: &mut Vec<u8>) {
    match (format, message) {
        (Format::Avro | Format::Json, _) => {}
        (Format::Protobuf, [] | [0]) => out.push(0),
        (Format::Protobuf, _) => {
            varint::write(message.len() as i64, out);
            message.iter().for_each(|&index| varint::write(index.into(), out));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(header: Option<&[u8]>, bytes: &[u8], format: Format) -> (String, Vec<u32>, Vec<u8>) {
        let frame = Frame::read(header, bytes).unwrap().unwrap();
        let (message, payload) = frame.split(format).unwrap();
        (frame.id.to_string(), message.into_owned(), payload.to_vec())
    }

    #[test]
    fn a_prefix_has_the_id_and_for_protobuf_the_message() {
        for (format, message, prefix) in [
            (Format::Avro, &[][..], &[0, 0, 0, 1, 2][..]),
            (Format::Protobuf, &[0], &[0, 0, 0, 1, 2, 0]),
            (Format::Protobuf, &[1, 0, 64], &[0, 0, 0, 1, 2, 6, 2, 0, 0x80, 1]),
        ] {
            let mut bytes = Vec::new();
            write_prefix(format, 258, message, &mut bytes);
            assert_eq!(bytes, prefix);
            bytes.push(9);
            assert_eq!(parts(None, &bytes, format), ("258".to_owned(), message.to_vec(), vec![9]));
        }
    }

    #[test]
    fn with_a_header_the_whole_value_is_the_payload() {
        let mut header = Vec::new();
        write_header(Format::Protobuf, &std::array::from_fn(|index| index as u8), &[2], &mut header);
        let guid = "00010203-0405-0607-0809-0a0b0c0d0e0f".to_owned();
        assert_eq!(parts(Some(&header), &[0; 6], Format::Protobuf), (guid, vec![2], vec![0; 6]));
    }

    #[test]
    fn other_bytes_have_no_frame_and_broken_frames_are_errors() {
        for bytes in [&b""[..], b"{\"a\": 1}", &[0, 0, 0, 1], &[1; 16]] {
            assert!(Frame::read(None, bytes).unwrap().is_none());
        }
        assert!(Frame::read(Some(&[1, 2]), b"").is_err());
        for path in [&[][..], &[1], &[4, 2], &[2, 1], &[0xfe, 0xff, 0xff, 0xff, 0x07]] {
            let bytes = [&[0, 0, 0, 0, 1], path].concat();
            assert!(Frame::read(None, &bytes).unwrap().unwrap().split(Format::Protobuf).is_err());
        }
    }
}
