//! Converts Avro's binary encoding to JSON in one pass.
//!
//! Each value writes at least one byte, also one that reads none. So the limit on the output bounds the work, too.

use super::logical::{self, Binary};
use super::types::{Record, Shape, Type, Types, Union, kind};
use crate::error::ValueError;
use crate::json::{self, Json};
use crate::limits::{LEVELS_MAX, output_bytes_max};
use crate::{decimal, varint};

type Decoded<T = ()> = Result<T, ValueError>;

struct Decoder<'d> {
    types: &'d Types,
    /// The bytes that are not read yet.
    input: &'d [u8],
    out: &'d mut Vec<u8>,
    /// The length that `out` must not pass.
    end: usize,
    /// Also checks the precision of decimals and the form of UUIDs.
    is_strict: bool,
}

pub(super) fn decode(root: &Type, types: &Types, payload: &[u8], out: &mut Vec<u8>) -> Decoded {
    let end = out.len().saturating_add(output_bytes_max(payload.len()));
    Decoder { types, input: payload, out, end, is_strict: false }.payload(root)
}

/// Accepts only a payload that can be decoded, and encoded again.
pub(super) fn validate(root: &Type, types: &Types, payload: &[u8]) -> Decoded {
    let (out, end) = (&mut Vec::with_capacity(2 * payload.len() + 256), output_bytes_max(payload.len()));
    Decoder { types, input: payload, out, end, is_strict: true }.payload(root)
}

impl<'d> Decoder<'d> {
    fn payload(mut self, root: &Type) -> Decoded {
        self.value(root, 0)?;
        match self.input.len() {
            0 => Ok(()),
            left => Err(ValueError::new(format!(
                "{left} bytes are left after the last field: was the record written with another schema?"
            ))),
        }
    }

    /// `depth` counts the objects and arrays around the value.
    fn value(&mut self, ty: &Type, depth: usize) -> Decoded {
        match ty {
            Type::Null => self.out.extend_from_slice(b"null"),
            Type::Boolean => match self.array()? {
                [0] => self.out.extend_from_slice(b"false"),
                [1] => self.out.extend_from_slice(b"true"),
                [byte] => return Err(ValueError::new(format!("expected a boolean, found the byte {byte}"))),
            },
            Type::Int(whole) => whole.write(self.int()?.into(), self.out),
            Type::Long(whole) => whole.write(self.long()?, self.out),
            Type::Float => json::write_f32(f32::from_le_bytes(self.array()?), self.out),
            Type::Double => json::write_f64(f64::from_le_bytes(self.array()?), self.out),
            Type::Bytes(binary) => {
                let bytes = self.bytes()?;
                self.binary(*binary, bytes)?;
            }
            Type::String { is_uuid } => {
                let text = self.string()?;
                if *is_uuid && self.is_strict {
                    logical::read_uuid(Json::String(text))?;
                }
                json::write_string(text, self.out);
            }
            Type::Array(items) => self.blocks(*b"[]", depth, |this, index, depth| {
                this.value(items, depth).map_err(|error| error.in_item(index))
            })?,
            Type::Map(values) => self.blocks(*b"{}", depth, |this, _, depth| {
                let key = this.string()?;
                json::write_string(key, this.out);
                this.out.push(b':');
                this.value(values, depth).map_err(|error| error.in_field(key))
            })?,
            Type::Union(union) => self.union(union, depth)?,
            Type::Named(place) => self.named(&self.types.named[*place].shape, depth)?,
        }
        Ok(())
    }

    fn named(&mut self, shape: &Shape, depth: usize) -> Decoded {
        match shape {
            Shape::Record(record) if record.is_decimal => {
                let scale = self.int()?;
                decimal::write(self.bytes()?, scale, self.out)
            }
            Shape::Record(record) => self.record(record, deeper(depth)?),
            Shape::Enum(enumeration) => {
                json::write_string(self.one_of(&enumeration.symbols, "symbol of the enum")?, self.out);
                Ok(())
            }
            Shape::Fixed(size, binary) => {
                let bytes = self.take(*size)?;
                self.binary(*binary, bytes)
            }
        }
    }

    fn record(&mut self, record: &Record, depth: usize) -> Decoded {
        if record.fields.is_empty() {
            self.out.push(b'{');
        }
        for field in &record.fields {
            self.out.extend_from_slice(&field.prefix);
            self.value(&field.ty, depth).map_err(|error| error.in_field(&field.name))?;
            self.check_room(0)?;
        }
        self.out.push(b'}');
        Ok(())
    }

    fn union(&mut self, union: &Union, depth: usize) -> Decoded {
        let branch = self.one_of(&union.branches, "branch of the union")?;
        if branch.kinds == kind::NULL || !(union.is_wrapped || branch.wraps_rare) {
            return self.value(&branch.ty, depth);
        }
        if !union.is_wrapped {
            let (input, start) = (self.input, self.out.len());
            self.value(&branch.ty, depth)?;
            if (self.out[start] == b'"') == (branch.kinds == kind::STRING) {
                return Ok(());
            }
            self.input = input;
            self.out.truncate(start);
        }
        self.out.push(b'{');
        json::write_string(self.types.name_of(&branch.ty), self.out);
        self.out.push(b':');
        self.value(&branch.ty, deeper(depth)?)?;
        self.out.push(b'}');
        Ok(())
    }

    /// Reads the blocks of an array or a map. `item` gets the index and the depth.
    fn blocks(
        &mut self,
        brackets: [u8; 2],
        depth: usize,
        item: impl Fn(&mut Self, usize, usize) -> Decoded,
    ) -> Decoded {
        let (depth, mut index) = (deeper(depth)?, 0);
        self.out.push(brackets[0]);
        loop {
            let count = self.long()?;
            match count {
                0 => break,
                // A negative count is followed by the block's size.
                ..0 => _ = self.length()?,
                1.. => {}
            }
            if count.unsigned_abs() > self.input.len() as u64 {
                self.check_room(count.unsigned_abs()).map_err(|_| {
                    ValueError::new(format!(
                        "the record declares {} items, but is too short",
                        count.unsigned_abs()
                    ))
                })?;
            }
            for _ in 0..count.unsigned_abs() {
                if index > 0 {
                    self.out.push(b',');
                }
                item(self, index, depth)?;
                self.check_room(0)?;
                index += 1;
            }
        }
        self.out.push(brackets[1]);
        Ok(())
    }

    fn binary(&mut self, binary: Binary, bytes: &'d [u8]) -> Decoded {
        match binary {
            Binary::Plain => json::write_base64(bytes, self.out),
            Binary::Uuid => logical::write_uuid(bytes, self.out),
            Binary::Duration => logical::write_duration(bytes, self.out),
            Binary::Decimal { precision, scale } => {
                decimal::write_within(bytes, scale, self.is_strict.then_some(precision), self.out)?;
            }
            Binary::BigDecimal => {
                let after = std::mem::replace(&mut self.input, bytes);
                let (unscaled, scale) = (self.bytes()?, self.int()?);
                if !std::mem::replace(&mut self.input, after).is_empty() {
                    return Err(ValueError::new("bytes are left after the scale of the big-decimal"));
                }
                decimal::write(unscaled, scale, self.out)?;
            }
        }
        Ok(())
    }

    #[inline]
    fn check_room(&self, more: u64) -> Decoded {
        match self.out.len() as u64 + more <= self.end as u64 {
            true => Ok(()),
            false => Err(ValueError::new("the record is too large as JSON: write fewer items in one record")),
        }
    }

    #[inline]
    fn long(&mut self) -> Decoded<i64> {
        varint::read(&mut self.input)
            .ok_or_else(|| ValueError::new("the record ends too early, or has a number of more than 64 bits"))
    }

    #[inline]
    fn int(&mut self) -> Decoded<i32> {
        let number = self.long()?;
        i32::try_from(number).map_err(|_| ValueError::new(format!("{number} is out of the range of an int")))
    }

    #[inline]
    fn one_of<'t, T>(&mut self, all: &'t [T], name: &str) -> Decoded<&'t T> {
        let index = self.long()?;
        let found = usize::try_from(index).ok().and_then(|index| all.get(index));
        found.ok_or_else(|| ValueError::new(format!("no {name} has the index {index}")))
    }

    #[inline]
    fn length(&mut self) -> Decoded<usize> {
        let (length, left) = (self.long()?, self.input.len());
        let fitting = usize::try_from(length).ok().filter(|&length| length <= left);
        fitting.ok_or_else(|| {
            ValueError::new(format!("the record declares {length} bytes, but {left} are left"))
        })
    }

    #[inline]
    fn take(&mut self, count: usize) -> Decoded<&'d [u8]> {
        self.input.split_off(..count).ok_or_else(|| ValueError::new("the record ends too early"))
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Decoded<[u8; N]> {
        Ok(self.take(N)?.try_into().expect("the length is N"))
    }

    #[inline]
    fn bytes(&mut self) -> Decoded<&'d [u8]> {
        let length = self.length()?;
        self.take(length)
    }

    #[inline]
    fn string(&mut self) -> Decoded<&'d str> {
        std::str::from_utf8(self.bytes()?).map_err(|_| ValueError::new("the string is not UTF-8"))
    }
}

#[inline]
fn deeper(depth: usize) -> Decoded<usize> {
    match depth < LEVELS_MAX {
        true => Ok(depth + 1),
        false => Err(ValueError::new(format!("the record is nested more than {LEVELS_MAX} levels deep"))),
    }
}
