//! Converts a binary message to JSON.
//!
//! Fields can come in any order and several times. So a message is first split into items, which are then sorted.

use std::collections::HashMap;
use std::ops::Range;

use super::layout::{
    Field, Form, Layout, Message, Shape, TIMESTAMP_SECONDS, TYPE_MEMBER, Type, UNKNOWN_MEMBER,
};
use super::wire::{self, Raw, Wire};
use crate::error::{Result, ValueError};
use crate::json::{write_base64, write_f32, write_f64, write_integer, write_string};
use crate::limits::{LEVELS_MAX, output_bytes_max};
use crate::{decimal, time};

/// The position of a field that the schema does not declare. Its bytes include its tag.
const UNKNOWN: usize = usize::MAX;

pub(super) fn decode(layout: &Layout, message: usize, payload: &[u8], out: &mut Vec<u8>) -> Result {
    run(layout, message, payload, out, true).map(drop)
}

/// Checks a payload. Returns false if it has a field that the schema does not declare.
pub(super) fn declares_all(layout: &Layout, message: usize, payload: &[u8]) -> Result<bool> {
    run(layout, message, payload, &mut Vec::new(), true)
}

/// Leaves out the fields that the schema does not declare.
pub(super) fn decode_known(layout: &Layout, message: usize, payload: &[u8], out: &mut Vec<u8>) -> Result {
    run(layout, message, payload, out, false).map(drop)
}

/// Returns true if the schema declares all fields of the payload.
fn run(
    layout: &Layout,
    message: usize,
    payload: &[u8],
    out: &mut Vec<u8>,
    keeps_unknown: bool,
) -> Result<bool> {
    let end_max = out.len() + output_bytes_max(payload.len());
    let mut items = Vec::with_capacity(32);
    items.push(Item { field: 0, is_packed: false, raw: Raw { number: 0, bytes: payload } });
    let mut decoder = Decoder { layout, items, out, end_max, keeps_unknown, has_unknown: false };
    decoder.write_message(message, 0..1, 1)?;
    Ok(!decoder.has_unknown)
}

#[derive(Clone, Copy)]
struct Item<'a> {
    /// The position of the field in its message.
    field: usize,
    is_packed: bool,
    raw: Raw<'a>,
}

/// Positions in `Decoder::items`.
type Items = Range<usize>;

struct Decoder<'a, 'o> {
    layout: &'a Layout,
    /// The items of all open messages, the innermost last.
    items: Vec<Item<'a>>,
    out: &'o mut Vec<u8>,
    /// The limit of `out`. A field without a member lowers it by one, so it also bounds the work.
    end_max: usize,
    keeps_unknown: bool,
    has_unknown: bool,
}

impl<'a> Decoder<'a, '_> {
    /// Writes the message that results from merging all `parts`.
    fn write_message(&mut self, message: usize, parts: Items, depth: usize) -> Result {
        if depth > LEVELS_MAX {
            return Err(wire::too_deep());
        }
        let message = &self.layout.messages[message];
        let items = self.split(message, parts)?;
        if message.form == Form::Object || !self.write_well_known(message, items.clone(), depth)? {
            self.write_object(message, items.clone(), depth)?;
        }
        self.items.truncate(items.start);
        self.check_size()
    }

    fn check_size(&self) -> Result {
        if self.out.len() > self.end_max {
            return Err(ValueError::new("the record is too large as JSON: split it into several records"));
        }
        Ok(())
    }

    /// Appends the items of a message, sorted by field.
    fn split(&mut self, message: &Message, parts: Items) -> Result<Items> {
        let (start, mut in_oneofs) = (self.items.len(), 0);
        for part in parts {
            let mut bytes = self.items[part].raw.bytes;
            while !bytes.is_empty() {
                let before = bytes;
                let (number, wire) = wire::read_tag(&mut bytes)?;
                let raw = wire::read_value(number, wire, &mut bytes);
                let Some(position) = message.position(number) else {
                    let raw = raw.map(|_| Raw { number: 0, bytes: &before[..before.len() - bytes.len()] })?;
                    self.has_unknown = true;
                    self.items.extend(self.keeps_unknown.then_some(Item {
                        field: UNKNOWN,
                        is_packed: false,
                        raw,
                    }));
                    continue;
                };
                let field = &message.fields[position];
                let is_packed = wire != field.kind.wire();
                let is_list = matches!(field.shape, Shape::List | Shape::Packed);
                if is_packed && !(is_list && wire == Wire::Delimited && field.kind.is_packable()) {
                    let expected = field.kind.wire();
                    let reason = format!("expected the wire type {expected:?}, found {wire:?}");
                    return Err(ValueError::new(reason).in_field(&field.name));
                }
                in_oneofs += usize::from(matches!(field.shape, Shape::Oneof(_)));
                let raw = raw.map_err(|error| error.in_field(&field.name))?;
                self.items.push(Item { field: position, is_packed, raw });
            }
        }
        if in_oneofs > 1 {
            self.drop_replaced(message, start);
        }
        self.items[start..].sort_by_key(|item| item.field);
        Ok(start..self.items.len())
    }

    /// Drops the values that a later field of the same oneof replaces.
    fn drop_replaced(&mut self, message: &Message, start: usize) {
        let mut last_fields = HashMap::new();
        let mut items = self.items.split_off(start);
        items.reverse();
        items.retain(|item| {
            let Some(Field { shape: Shape::Oneof(oneof), .. }) = message.fields.get(item.field) else {
                return true;
            };
            let last = last_fields.entry(*oneof).or_insert(Some(item.field));
            *last = last.filter(|field| *field == item.field);
            last.is_some()
        });
        self.items.extend(items.into_iter().rev());
    }

    /// Returns those of a message's items that belong to one field.
    fn of_field(&self, items: &Items, field: usize) -> Items {
        let slice = &self.items[items.clone()];
        items.start + slice.partition_point(|item| item.field < field)
            ..items.start + slice.partition_point(|item| item.field <= field)
    }

    /// Returns the value that counts, which is zero without an item.
    fn last(&self, items: Items) -> Raw<'a> {
        self.items[items].last().map(|item| item.raw).unwrap_or_default()
    }

    fn write_object(&mut self, message: &Message, mut rest: Items, depth: usize) -> Result {
        self.out.push(b'{');
        for (position, field) in message.fields.iter().enumerate() {
            let count = self.items[rest.clone()].iter().take_while(|item| item.field == position).count();
            let items = rest.start..rest.start + count;
            rest.start = items.end;
            let is_extension = field.name.starts_with('[');
            if count == 0 && (is_extension || field.shape == Shape::Omitted || self.is_null_branch(field)) {
                self.end_max = self.end_max.saturating_sub(1);
                continue;
            }
            self.write_name(&field.name);
            self.write_field(field, items, depth).map_err(|error| error.in_field(&field.name))?;
            self.out.push(b',');
        }
        if !rest.is_empty() {
            self.write_name(UNKNOWN_MEMBER);
            let bytes: Vec<_> = self.items[rest].iter().map(|item| item.raw.bytes).collect();
            write_base64(&bytes.concat(), self.out);
        }
        self.close(b'}');
        Ok(())
    }

    /// Returns true for a field of a oneof that `null` would set.
    fn is_null_branch(&self, field: &Field) -> bool {
        matches!(field.shape, Shape::Oneof(_)) && self.layout.has_null(field.kind)
    }

    /// Names of fields need no escapes.
    fn write_name(&mut self, name: &str) {
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
    }

    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }

    fn write_field(&mut self, field: &Field, items: Items, depth: usize) -> Result {
        match (field.shape, field.kind) {
            (Shape::List | Shape::Packed | Shape::Map, _) if depth >= LEVELS_MAX => Err(wire::too_deep()),
            (Shape::Map, Type::Message(entry)) => self.write_map(entry, items, depth + 1),
            (Shape::List | Shape::Packed, _) => self.write_list(field, items, depth + 1),
            (Shape::Required, _) if items.is_empty() => {
                Err(ValueError::new("the field is required, but missing"))
            }
            (Shape::Optional | Shape::Oneof(_), _) if items.is_empty() => {
                self.out.extend_from_slice(b"null");
                Ok(())
            }
            _ => self.write_single(field.kind, items, depth),
        }
    }

    fn write_single(&mut self, kind: Type, items: Items, depth: usize) -> Result {
        match kind {
            Type::Message(message) | Type::Group(message) => self.write_message(message, items, depth + 1),
            _ => self.write_scalar(kind, self.last(items)),
        }
    }

    fn write_list(&mut self, field: &Field, items: Items, depth: usize) -> Result {
        self.out.push(b'[');
        let mut index = 0;
        for position in items {
            let Item { is_packed, raw: Raw { mut bytes, .. }, .. } = self.items[position];
            if !is_packed {
                self.write_single(field.kind, position..position + 1, depth)
                    .map_err(|error| error.in_item(index))?;
                self.out.push(b',');
                index += 1;
            }
            while is_packed && !bytes.is_empty() {
                wire::read_value(field.number, field.kind.wire(), &mut bytes)
                    .and_then(|raw| self.write_scalar(field.kind, raw))
                    .map_err(|error| error.in_item(index))?;
                self.out.push(b',');
                index += 1;
            }
        }
        self.close(b']');
        Ok(())
    }

    /// Writes the entries sorted by key. Of two with one key, the last counts.
    fn write_map(&mut self, entry: usize, items: Items, depth: usize) -> Result {
        let entry = &self.layout.messages[entry];
        let (key_kind, value_kind) = (entry.fields[0].kind, entry.fields[1].kind);
        let (start, mut entries) = (self.items.len(), Vec::with_capacity(items.len()));
        for position in items.rev() {
            let parts = self.split(entry, position..position + 1)?;
            let key = self.last(self.of_field(&parts, 0));
            entries.push(((integer(key_kind, key.number)?, key.bytes), self.of_field(&parts, 1)));
        }
        entries.sort_by_key(|(key, _)| *key);
        entries.dedup_by_key(|(key, _)| *key);
        self.out.push(b'{');
        for ((number, bytes), value) in entries {
            let key = match key_kind {
                Type::String => text(bytes)?,
                Type::Bool => &(number != 0).to_string(),
                _ => &number.to_string(),
            };
            write_string(key, self.out);
            self.out.push(b':');
            self.write_single(value_kind, value, depth).map_err(|error| error.in_field(key))?;
            self.out.push(b',');
        }
        self.close(b'}');
        self.items.truncate(start);
        Ok(())
    }

    fn write_scalar(&mut self, kind: Type, raw: Raw) -> Result {
        match kind {
            Type::Double => write_f64(f64::from_bits(raw.number), self.out),
            Type::Float => write_f32(f32::from_bits(raw.number as u32), self.out),
            Type::Bool => self.out.extend_from_slice(if raw.number == 0 { b"false" } else { b"true" }),
            Type::String => write_string(text(raw.bytes)?, self.out),
            Type::Bytes => write_base64(raw.bytes, self.out),
            Type::Uint64 | Type::Fixed64 => write_integer(raw.number, self.out),
            Type::Enum(declared) => {
                let (declared, number) = (&self.layout.enums[declared], integer(kind, raw.number)? as i32);
                match declared.names.get(&number) {
                    Some(_) if declared.is_null => self.out.extend_from_slice(b"null"),
                    Some(name) => write_string(name, self.out),
                    None => write_integer(number, self.out),
                }
                return self.check_size();
            }
            _ => write_integer(integer(kind, raw.number)? as i64, self.out),
        }
        Ok(())
    }

    /// Writes the short form of a well-known type. Returns false if that form can't hold the value.
    fn write_well_known(&mut self, message: &Message, items: Items, depth: usize) -> Result<bool> {
        let first = self.items[items.clone()].first().map(|item| item.field);
        let has_unknown = !self.of_field(&items, UNKNOWN).is_empty();
        match (message.form, first) {
            (Form::Collection | Form::Value, _) if has_unknown => {
                return Err(ValueError::new(format!("the value has a field that {} lacks", message.name)));
            }
            _ if has_unknown => return Ok(false),
            (Form::Wrapper | Form::Collection, _) => self.write_field(&message.fields[0], items, depth)?,
            (Form::Value, None | Some(0)) => self.out.extend_from_slice(b"null"),
            (Form::Value, Some(position)) => {
                let (kind, number) =
                    (message.fields[position].kind, f64::from_bits(self.last(items.clone()).number));
                match kind {
                    Type::Double if !number.is_finite() => {
                        return Err(ValueError::new("a google.protobuf.Value can't be NaN or infinite"));
                    }
                    // The number came from JSON, where a whole one has no point.
                    Type::Double
                        if number.abs() < 9e15 && (number as i64 as f64).to_bits() == number.to_bits() =>
                    {
                        write_integer(number as i64, self.out);
                    }
                    _ => self.write_single(kind, items, depth)?,
                }
            }
            (Form::Any, _) => return self.write_any(&items, depth),
            _ => {
                let mut numbers = [0; 4];
                for (position, (number, field)) in numbers.iter_mut().zip(&message.fields).enumerate() {
                    *number = integer(field.kind, self.last(self.of_field(&items, position)).number)? as i64;
                }
                if message.form != Form::Decimal {
                    return Ok(write_time(message.form, numbers, self.out));
                }
                let unscaled = self.last(self.of_field(&items, 0)).bytes;
                decimal::write(
                    if unscaled.is_empty() { &[0] } else { unscaled },
                    numbers[2] as i32,
                    self.out,
                )?;
            }
        }
        Ok(true)
    }

    fn write_any(&mut self, items: &Items, depth: usize) -> Result<bool> {
        let url = text(self.last(self.of_field(items, 0)).bytes)?;
        let Some(message) = self.layout.of_url(url) else { return Ok(false) };
        self.out.push(b'{');
        self.write_name(TYPE_MEMBER);
        write_string(url, self.out);
        let mut value = self.of_field(items, 1);
        value.start = value.start.max(value.end.saturating_sub(1));
        if self.layout.messages[message].form == Form::Object {
            // The fields follow the type in the same object.
            let start = self.out.len();
            self.write_message(message, value, depth + 1)?;
            self.out[start] = b',';
            self.out.pop();
        } else {
            self.out.extend_from_slice(b",\"value\":");
            self.write_message(message, value, depth + 1)?;
        }
        self.close(b'}');
        Ok(true)
    }
}

/// Writes a time from the fields of its message. Returns false, and writes nothing, if they are out of range.
fn write_time(form: Form, fields: [i64; 4], out: &mut Vec<u8>) -> bool {
    let digits = |nanos: i64| {
        [(0, 1_000_000_000), (3, 1_000_000), (6, 1000)]
            .into_iter()
            .find(|(_, unit)| nanos % unit == 0)
            .map_or(9, |(digits, _)| digits)
    };
    match (form, fields) {
        (Form::Timestamp, [seconds, nanos @ 0..1_000_000_000, ..])
            if TIMESTAMP_SECONDS.contains(&seconds) =>
        {
            time::write_date_time(seconds, nanos as u32, digits(nanos), true, out);
        }
        (Form::Duration, [seconds, nanos @ -999_999_999..1_000_000_000, ..])
            if seconds.signum() * nanos.signum() >= 0 && seconds > i64::MIN =>
        {
            let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
            let fraction = format!(".{:09}", nanos.abs());
            let fraction = fraction.trim_end_matches("000").trim_end_matches('.');
            write_string(&format!("{sign}{}{fraction}s", seconds.abs()), out);
        }
        (Form::Date, [year @ 1..=9999, month @ 1..=12, day @ 1..=31, _]) => {
            let Some(days) = time::read_date(&format!("{year:04}-{month:02}-{day:02}")) else { return false };
            time::write_date(days, out);
        }
        (Form::TimeOfDay, [hour @ 0..24, minute @ 0..60, second @ 0..60, nanos @ 0..1_000_000_000]) => {
            time::write_time((3600 * hour + 60 * minute + second) as u32, nanos as u32, digits(nanos), out);
        }
        _ => return false,
    }
    true
}

/// Returns the value of a whole number of any type.
fn integer(kind: Type, raw: u64) -> Result<i128> {
    let fits = match kind {
        // Some libraries write a negative int32 with 32 bits, and the others with 64.
        Type::Int32 | Type::Enum(_) => u32::try_from(raw).is_ok() || i32::try_from(raw as i64).is_ok(),
        Type::Uint32 | Type::Sint32 => u32::try_from(raw).is_ok(),
        _ => true,
    };
    Ok(match kind {
        _ if !fits => return Err(ValueError::new("the number has more than the 32 bits of its type")),
        Type::Int32 | Type::Enum(_) | Type::Sfixed32 => (raw as i32).into(),
        Type::Int64 | Type::Sfixed64 => (raw as i64).into(),
        Type::Sint32 | Type::Sint64 => ((raw >> 1) as i64 ^ -((raw & 1) as i64)).into(),
        Type::Bool => (raw != 0).into(),
        _ => raw.into(),
    })
}

fn text(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|_| ValueError::new("the string is not UTF-8"))
}
