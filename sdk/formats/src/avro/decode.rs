//! Converts Avro's binary encoding to JSON in one pass.
//!
//! Each value writes at least one byte, also one that reads none. So the limit on the output bounds the work, too.

use super::logical::{self, Binary};
use super::steps::{Member, Members, Plan, Step, Wrapper};
use crate::error::{Result, ValueError};
use crate::json::{self, Json};
use crate::limits::{LEVELS_MAX, output_bytes_max};
use crate::{decimal, varint};

struct Decoder<'d> {
    plan: &'d Plan,
    /// The bytes that are not read yet.
    input: &'d [u8],
    out: &'d mut Vec<u8>,
    /// The length that `out` must not pass. A value that is skipped lowers it.
    end: usize,
    /// Also checks the precision of decimals and the form of UUIDs.
    is_strict: bool,
}

pub(crate) fn decode(plan: &Plan, payload: &[u8], out: &mut Vec<u8>) -> Result {
    let end = out.len().saturating_add(output_bytes_max(payload.len()));
    Decoder { plan, input: payload, out, end, is_strict: false }.payload()
}

/// Accepts only a payload that can be decoded, and encoded again.
pub(crate) fn validate(plan: &Plan, payload: &[u8]) -> Result {
    let (out, end) = (&mut Vec::with_capacity(2 * payload.len() + 256), output_bytes_max(payload.len()));
    Decoder { plan, input: payload, out, end, is_strict: true }.payload()
}

impl<'d> Decoder<'d> {
    fn payload(mut self) -> Result {
        self.value(&self.plan.root, 0)?;
        match self.input.len() {
            0 => Ok(()),
            left => Err(ValueError::new(format!(
                "{left} bytes are left after the last field: was the record written with another schema?"
            ))),
        }
    }

    /// `depth` counts the objects and arrays around the value.
    fn value(&mut self, step: &'d Step, depth: usize) -> Result {
        self.inlined_value(step, depth)
    }

    /// Converts the usual types without a call, which checks the stack and the time limit in a plugin.
    #[inline(always)]
    fn inlined_value(&mut self, mut step: &'d Step, depth: usize) -> Result {
        if let Step::Union(branches) = step {
            step = self.one_of(branches, "branch of the union")?;
        }
        match step {
            Step::Null => self.out.extend_from_slice(b"null"),
            Step::Boolean => match self.array()? {
                [0] => self.out.extend_from_slice(b"false"),
                [1] => self.out.extend_from_slice(b"true"),
                [byte] => return Err(ValueError::new(format!("expected a boolean, found the byte {byte}"))),
            },
            Step::Int(whole) => whole.write(self.int()?.into(), self.out),
            Step::Long(whole) => whole.write(self.long()?, self.out),
            Step::Float => json::write_f32(f32::from_le_bytes(self.array()?), self.out),
            Step::Double => json::write_f64(f64::from_le_bytes(self.array()?), self.out),
            Step::String { is_uuid } if !(*is_uuid && self.is_strict) => {
                json::write_utf8(self.bytes()?, self.out)?
            }
            Step::Bytes(binary) => {
                let bytes = self.bytes()?;
                self.binary(*binary, bytes)?;
            }
            Step::Array(items) => self.items(items, depth)?,
            Step::Record(place) => self.record(&self.plan.records[*place], deeper(depth)?)?,
            Step::Enum(place) => match self.one_of(&self.plan.enums[*place], "symbol of the enum")? {
                Step::Constant(symbol) => symbol.write(self.out),
                other => self.rare_value(other, depth)?,
            },
            _ => self.rare_value(step, depth)?,
        }
        Ok(())
    }

    #[inline(never)]
    fn rare_value(&mut self, step: &'d Step, depth: usize) -> Result {
        match step {
            // All digits stay, also those that a float would round.
            Step::WholeAsFraction => {
                json::write_integer(self.long()?, self.out);
                self.out.extend_from_slice(b".0");
            }
            Step::FloatAsDouble => json::write_f64(f32::from_le_bytes(self.array()?).into(), self.out),
            Step::String { .. } => {
                let text = self.string()?;
                logical::read_uuid(Json::String(text))?;
                json::write_string(text, self.out);
            }
            Step::Fixed(size, binary) => {
                let bytes = self.take(*size)?;
                self.binary(*binary, bytes)?;
            }
            Step::ScaledDecimal => {
                let scale = self.int()?;
                decimal::write(self.bytes()?, scale, self.out)?;
            }
            Step::Map(values) => self.blocks(*b"{}", depth, |this, _, depth| {
                let key = this.bytes()?;
                json::write_utf8(key, this.out)?;
                this.out.push(b':');
                this.value(values, depth).map_err(|error| error.in_field(&String::from_utf8_lossy(key)))
            })?,
            Step::Wrapped(wrapper) => self.wrapped(wrapper, depth)?,
            Step::Default(bytes, step) => {
                let after = std::mem::replace(&mut self.input, bytes);
                self.value(step, depth)?;
                self.input = after;
            }
            Step::Skip(step) => {
                let start = self.out.len();
                self.value(step, depth)?;
                self.end = self.end.saturating_sub(self.out.len() - start);
                self.out.truncate(start);
            }
            Step::Refuse(reason) => return Err(ValueError::new(reason)),
            _ => unreachable!("`inlined_value` converts the other steps"),
        }
        Ok(())
    }

    #[inline(never)]
    fn items(&mut self, step: &'d Step, depth: usize) -> Result {
        self.blocks(*b"[]", depth, |this, index, depth| {
            this.inlined_value(step, depth).map_err(|error| error.in_item(index))
        })
    }

    #[inline(never)]
    fn record(&mut self, record: &'d Members, depth: usize) -> Result {
        if record.is_empty {
            self.out.push(b'{');
        }
        match &record.order {
            None => {
                for member in &record.members {
                    self.member(member, depth)?;
                }
            }
            Some(order) => self.reordered(&record.members, order, depth)?,
        }
        self.out.push(b'}');
        Ok(())
    }

    #[inline(always)]
    fn member(&mut self, member: &'d Member, depth: usize) -> Result {
        member.prefix.write(self.out);
        self.inlined_value(&member.step, depth).map_err(|error| error.in_field(&member.name))?;
        self.check_room(0)
    }

    #[inline(never)]
    fn reordered(&mut self, members: &'d [Member], order: &[usize], depth: usize) -> Result {
        let (start, mut ends) = (self.out.len(), Vec::with_capacity(members.len() + 1));
        ends.push(0);
        for member in members {
            self.member(member, depth)?;
            ends.push(self.out.len() - start);
        }
        let written = self.out[start..].to_vec();
        self.out.truncate(start);
        order.iter().for_each(|&place| json::append(&written[ends[place]..ends[place + 1]], self.out));
        Ok(())
    }

    fn wrapped(&mut self, wrapper: &'d Wrapper, depth: usize) -> Result {
        if let Some(only_strings) = wrapper.only_strings {
            let (input, start) = (self.input, self.out.len());
            self.value(&wrapper.step, depth)?;
            if (self.out[start] == b'"') != only_strings {
                return Ok(());
            }
            self.input = input;
            self.out.truncate(start);
        }
        wrapper.prefix.write(self.out);
        self.value(&wrapper.step, deeper(depth)?)?;
        self.out.push(b'}');
        Ok(())
    }

    /// Reads the blocks of an array or a map. `item` gets the index and the depth.
    fn blocks(
        &mut self,
        brackets: [u8; 2],
        depth: usize,
        item: impl Fn(&mut Self, usize, usize) -> Result,
    ) -> Result {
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

    fn binary(&mut self, binary: Binary, bytes: &'d [u8]) -> Result {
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

    #[inline(always)]
    fn check_room(&self, more: u64) -> Result {
        match self.out.len() as u64 + more <= self.end as u64 {
            true => Ok(()),
            false => Err(ValueError::new("the record is too large as JSON: write fewer items in one record")),
        }
    }

    #[inline(always)]
    fn long(&mut self) -> Result<i64> {
        varint::read(&mut self.input)
            .ok_or_else(|| ValueError::new("the record ends too early, or has a number of more than 64 bits"))
    }

    #[inline(always)]
    fn int(&mut self) -> Result<i32> {
        let number = self.long()?;
        i32::try_from(number).map_err(|_| ValueError::new(format!("{number} is out of the range of an int")))
    }

    #[inline(always)]
    fn one_of<'t, T>(&mut self, all: &'t [T], name: &str) -> Result<&'t T> {
        let index = self.long()?;
        let found = usize::try_from(index).ok().and_then(|index| all.get(index));
        found.ok_or_else(|| ValueError::new(format!("no {name} has the index {index}")))
    }

    #[inline(always)]
    fn length(&mut self) -> Result<usize> {
        let (length, left) = (self.long()?, self.input.len());
        let fitting = usize::try_from(length).ok().filter(|&length| length <= left);
        fitting.ok_or_else(|| {
            ValueError::new(format!("the record declares {length} bytes, but {left} are left"))
        })
    }

    #[inline(always)]
    fn take(&mut self, count: usize) -> Result<&'d [u8]> {
        self.input.split_off(..count).ok_or_else(|| ValueError::new("the record ends too early"))
    }

    #[inline(always)]
    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.take(N)?.try_into().expect("the length is N"))
    }

    #[inline(always)]
    fn bytes(&mut self) -> Result<&'d [u8]> {
        let length = self.length()?;
        self.take(length)
    }

    #[inline(always)]
    fn string(&mut self) -> Result<&'d str> {
        std::str::from_utf8(self.bytes()?).map_err(|_| ValueError::new("the string is not UTF-8"))
    }
}

#[inline(always)]
fn deeper(depth: usize) -> Result<usize> {
    match depth < LEVELS_MAX {
        true => Ok(depth + 1),
        false => Err(ValueError::new(format!("the record is nested more than {LEVELS_MAX} levels deep"))),
    }
}
