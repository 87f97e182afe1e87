//! The binary form: tags, varints, and values with a length.

use crate::error::{Result, ValueError};
use crate::limits::LEVELS_MAX;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Wire {
    Varint = 0,
    Fixed64 = 1,
    Delimited = 2,
    Group = 3,
    GroupEnd = 4,
    Fixed32 = 5,
}

/// A value as it is written. A number is in `number`, and any other value in `bytes`.
#[derive(Clone, Copy, Default)]
pub(super) struct Raw<'a> {
    pub(super) number: u64,
    pub(super) bytes: &'a [u8],
}

pub(super) fn read_tag(bytes: &mut &[u8]) -> Result<(u32, Wire)> {
    const WIRES: [Wire; 6] =
        [Wire::Varint, Wire::Fixed64, Wire::Delimited, Wire::Group, Wire::GroupEnd, Wire::Fixed32];
    let tag = read_varint(bytes)?;
    match (u32::try_from(tag), WIRES.get(tag as usize & 7)) {
        (Ok(tag @ 8..), Some(wire)) => Ok((tag >> 3, *wire)),
        _ => Err(ValueError::new(format!("the record is not Protobuf: {tag} is not the tag of a field"))),
    }
}

/// Takes the value that follows the tag of field `number`.
pub(super) fn read_value<'a>(number: u32, wire: Wire, bytes: &mut &'a [u8]) -> Result<Raw<'a>> {
    let of_number = |number| Raw { number, bytes: &[] };
    let little_endian =
        |bytes: &[u8]| bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte));
    match wire {
        Wire::Varint => read_varint(bytes).map(of_number),
        Wire::Fixed64 => take(8, bytes).map(little_endian).map(of_number),
        Wire::Fixed32 => take(4, bytes).map(little_endian).map(of_number),
        Wire::Delimited => Ok(Raw { number: 0, bytes: take(read_varint(bytes)?, bytes)? }),
        Wire::Group => Ok(Raw { number: 0, bytes: read_group(number, bytes)? }),
        Wire::GroupEnd => {
            Err(ValueError::new(format!("the record is not Protobuf: group {number} has no start")))
        }
    }
}

fn read_group<'a>(number: u32, bytes: &mut &'a [u8]) -> Result<&'a [u8]> {
    let (all, mut open) = (*bytes, vec![number]);
    while open.len() <= LEVELS_MAX {
        let length = all.len() - bytes.len();
        match read_tag(bytes)? {
            (number, Wire::Group) => open.push(number),
            (number, Wire::GroupEnd) if open.last() == Some(&number) => {
                open.pop();
                if open.is_empty() {
                    return Ok(&all[..length]);
                }
            }
            (number, wire) => _ = read_value(number, wire, bytes)?,
        }
    }
    Err(too_deep())
}

pub(super) fn too_deep() -> ValueError {
    ValueError::new(format!("the record is nested more than {LEVELS_MAX} levels deep"))
}

fn take<'a>(length: u64, bytes: &mut &'a [u8]) -> Result<&'a [u8]> {
    let left = bytes.len();
    let taken = usize::try_from(length).ok().and_then(|length| bytes.split_off(..length));
    taken.ok_or_else(|| {
        ValueError::new(format!("the value has {length} bytes, but the record ends after {left}"))
    })
}

fn read_varint(bytes: &mut &[u8]) -> Result<u64> {
    let mut number = 0;
    for (index, &byte) in bytes.iter().enumerate() {
        if index == 9 && byte > 1 {
            return Err(ValueError::new("a number has more than 64 bits"));
        }
        number |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            *bytes = &bytes[index + 1..];
            return Ok(number);
        }
    }
    Err(ValueError::new("the record ends in the middle of a field"))
}

pub(super) fn write_tag(number: u32, wire: Wire, out: &mut Vec<u8>) {
    write_varint(u64::from(number) << 3 | wire as u64, out);
}

pub(super) fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(super) fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Puts the length before the bytes that were written since `start`.
pub(super) fn insert_length(start: usize, out: &mut Vec<u8>) {
    let end = out.len();
    write_varint((end - start) as u64, out);
    let added = out.len() - end;
    out[start..].rotate_right(added);
}
