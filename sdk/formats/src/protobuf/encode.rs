//! Converts JSON to a binary message, with its fields in the order of their numbers.

use std::collections::{HashMap, HashSet};

use super::layout::{
    Field, Form, Layout, Message, Shape, TIMESTAMP_SECONDS, TYPE_MEMBER, Type, UNKNOWN_MEMBER,
};
use super::wire::{self, Wire, insert_length, write_bytes, write_tag, write_varint};
use crate::decimal::Decimal;
use crate::error::{Result, ValueError, shortened};
use crate::json::{Json, Members, expected, read_base64, read_f32, read_f64, read_integer};
use crate::limits::LEVELS_MAX;
use crate::time;

pub(super) fn encode(layout: &Layout, message: usize, json: Json, out: &mut Vec<u8>) -> Result {
    Encoder { layout, out }.write_message(message, json, 1)
}

struct Encoder<'a> {
    layout: &'a Layout,
    out: &'a mut Vec<u8>,
}

impl Encoder<'_> {
    fn write_message(&mut self, message: usize, json: Json, depth: usize) -> Result {
        if depth > LEVELS_MAX {
            return Err(wire::too_deep());
        }
        let message = &self.layout.messages[message];
        match (message.form, json) {
            (Form::Collection, _) => self.write_field(&message.fields[0], json, depth),
            (Form::Value, _) => {
                let position = match json {
                    Json::Null => 0,
                    Json::Number(_) => 1,
                    Json::String(_) => 2,
                    Json::Bool(_) => 3,
                    Json::Object(_) => 4,
                    Json::Array(_) => 5,
                };
                self.write_field(&message.fields[position], json, depth)
            }
            (Form::Any, Json::Object(members)) if members.get(TYPE_MEMBER).is_some() => {
                self.write_any(members, depth)
            }
            (_, Json::Object(members)) => self.write_object(message, members, depth),
            (Form::Wrapper, _) => self.write_field(&message.fields[0], json, depth),
            (Form::Decimal, _) => write_decimal(json, self.out),
            (Form::FieldMask, Json::String(paths)) => {
                for path in paths.split(',').filter(|path| !path.is_empty()) {
                    write_tag(1, Wire::Delimited, self.out);
                    write_bytes(snake_case(path).as_bytes(), self.out);
                }
                Ok(())
            }
            (form, _) => {
                write_numbers(1, &read_time(form, json)?, self.out);
                Ok(())
            }
        }
    }

    fn write_object<'j>(
        &mut self,
        message: &Message,
        members: impl Iterator<Item = (&'j str, Json<'j>)>,
        depth: usize,
    ) -> Result {
        let (mut values, mut unknown) = (Vec::with_capacity(members.size_hint().0), Vec::new());
        for (name, json) in members {
            match message.by_name.get(name) {
                Some(&position) => values.push((position, json)),
                None if name == UNKNOWN_MEMBER => {
                    unknown.extend(read_unknown(message, json).map_err(|error| error.in_field(name))?);
                }
                None => {
                    return Err(
                        ValueError::new(format!("message {} has no such field", message.name)).in_field(name)
                    );
                }
            }
        }
        values.sort_by_key(|(position, _)| *position);
        if let Some(pair) = values.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(ValueError::new("the field is given twice").in_field(&message.fields[pair[0].0].name));
        }
        values.retain(|(position, json)| {
            let Field { kind, shape, .. } = message.fields[*position];
            let is_single = !matches!(shape, Shape::List | Shape::Packed);
            !matches!(json, Json::Null) || (is_single && self.layout.has_null(kind))
        });
        let is_absent =
            |position: &&usize| values.binary_search_by_key(*position, |(given, _)| *given).is_err();
        if let Some(position) = message.required.iter().find(is_absent) {
            return Err(ValueError::new("the field is required, but missing")
                .in_field(&message.fields[*position].name));
        }
        let mut oneofs = HashMap::new();
        for (position, json) in values {
            let field = &message.fields[position];
            if let Shape::Oneof(oneof) = field.shape
                && let Some(other) = oneofs.insert(oneof, &field.name)
            {
                let reason = format!("{other} is in the same oneof: set only one of them");
                return Err(ValueError::new(reason).in_field(&field.name));
            }
            self.write_field(field, json, depth).map_err(|error| error.in_field(&field.name))?;
        }
        self.out.extend(unknown);
        Ok(())
    }

    fn write_field(&mut self, field: &Field, json: Json, depth: usize) -> Result {
        let start = self.out.len();
        match (field.shape, field.kind, json) {
            (Shape::List | Shape::Packed | Shape::Map, ..) if depth >= LEVELS_MAX => {
                return Err(wire::too_deep());
            }
            (Shape::Map, Type::Message(entry), Json::Object(members)) => {
                self.write_map(field.number, entry, members, depth + 1)?;
            }
            (Shape::Map, ..) => return Err(expected("an object", json)),
            (Shape::Packed, kind, Json::Array(items)) if items.len() > 0 => {
                write_tag(field.number, Wire::Delimited, self.out);
                let start = self.out.len();
                for (index, item) in items.enumerate() {
                    self.write_value(kind, item, depth + 1).map_err(|error| error.in_item(index))?;
                }
                insert_length(start, self.out);
            }
            (Shape::List | Shape::Packed, _, Json::Array(items)) => {
                for (index, item) in items.enumerate() {
                    self.write_tagged(field, item, depth + 1).map_err(|error| error.in_item(index))?;
                }
            }
            (Shape::List | Shape::Packed, ..) => return Err(expected("an array", json)),
            (shape, ..) => {
                let value = self.write_tagged(field, json, depth)?;
                if shape == Shape::Implicit && self.out[value..].iter().all(|byte| *byte == 0) {
                    self.out.truncate(start);
                }
            }
        }
        Ok(())
    }

    fn write_map(&mut self, number: u32, entry: usize, members: Members, depth: usize) -> Result {
        let (fields, mut keys) = (&self.layout.messages[entry].fields, HashSet::new());
        for (key, json) in members {
            write_tag(number, Wire::Delimited, self.out);
            let start = self.out.len();
            self.write_tagged(&fields[0], Json::String(key), depth).map_err(|error| error.in_field(key))?;
            if !keys.insert(self.out[start..].to_vec()) {
                return Err(ValueError::new("the key is given twice").in_field(key));
            }
            self.write_tagged(&fields[1], json, depth).map_err(|error| error.in_field(key))?;
            insert_length(start, self.out);
        }
        Ok(())
    }

    /// Returns the position of the value, after its tag.
    fn write_tagged(&mut self, field: &Field, json: Json, depth: usize) -> Result<usize> {
        write_tag(field.number, field.kind.wire(), self.out);
        let start = self.out.len();
        self.write_value(field.kind, json, depth)?;
        if let Type::Group(_) = field.kind {
            write_tag(field.number, Wire::GroupEnd, self.out);
        }
        Ok(start)
    }

    fn write_value(&mut self, kind: Type, json: Json, depth: usize) -> Result {
        match (kind, json) {
            (Type::Message(message), _) => {
                let start = self.out.len();
                self.write_message(message, json, depth + 1)?;
                insert_length(start, self.out);
            }
            (Type::Group(message), _) => self.write_message(message, json, depth + 1)?,
            (Type::String, Json::String(text)) => write_bytes(text.as_bytes(), self.out),
            (Type::String, _) => return Err(expected("a string", json)),
            (Type::Bytes, Json::String(text)) => write_bytes(&read_base64(text)?, self.out),
            (Type::Bytes, _) => return Err(expected("a string in base64", json)),
            _ => match (kind.wire(), self.bits(kind, json)?) {
                (Wire::Fixed32, bits) => self.out.extend((bits as u32).to_le_bytes()),
                (Wire::Fixed64, bits) => self.out.extend(bits.to_le_bytes()),
                (_, bits) => write_varint(bits, self.out),
            },
        }
        Ok(())
    }

    /// Returns a number, a boolean or an enum as the number that is written.
    fn bits(&self, kind: Type, json: Json) -> Result<u64> {
        let zigzag = |number: i64| ((number << 1) ^ (number >> 63)) as u64;
        Ok(match (kind, json) {
            (Type::Double, _) => read_f64(json)?.to_bits(),
            (Type::Float, _) => read_f32(json)?.to_bits().into(),
            (Type::Bool, Json::Bool(true) | Json::String("true")) => 1,
            (Type::Bool, Json::Bool(false) | Json::String("false")) => 0,
            (Type::Bool, _) => return Err(expected("true or false", json)),
            (Type::Enum(_), Json::Null) if self.layout.has_null(kind) => 0,
            (Type::Enum(declared), Json::String(name)) => {
                let declared = &self.layout.enums[declared];
                let number = declared.numbers.get(name).copied().or_else(|| name.parse().ok());
                let unknown = || format!("enum {} has no constant {:?}", declared.name, shortened(name));
                number.ok_or_else(|| ValueError::new(unknown()))? as u64
            }
            (Type::Enum(_), _) => read_integer::<i32>(json, "the name or the number of a constant")? as u64,
            (Type::Int32 | Type::Sfixed32, _) => read_integer::<i32>(json, "an int32")? as u64,
            (Type::Uint32 | Type::Fixed32, _) => read_integer::<u32>(json, "a uint32")?.into(),
            (Type::Uint64 | Type::Fixed64, _) => read_integer::<u64>(json, "a uint64")?,
            (Type::Sint32, _) => zigzag(read_integer::<i32>(json, "an int32")?.into()),
            (Type::Sint64, _) => zigzag(read_integer(json, "an int64")?),
            _ => read_integer::<i64>(json, "an int64")? as u64,
        })
    }

    fn write_any(&mut self, members: Members, depth: usize) -> Result {
        let found = match members.get(TYPE_MEMBER) {
            Some(Json::String(url)) => self.layout.of_url(url).map(|message| (url, message)),
            _ => None,
        };
        let Some((url, message)) = found else {
            let reason =
                "the schema has no such message: import its file, or give type_url and value in base64";
            return Err(ValueError::new(reason).in_field(TYPE_MEMBER));
        };
        write_tag(1, Wire::Delimited, self.out);
        write_bytes(url.as_bytes(), self.out);
        let before_tag = self.out.len();
        write_tag(2, Wire::Delimited, self.out);
        let (start, packed) = (self.out.len(), &self.layout.messages[message]);
        match members.get("value") {
            _ if depth >= LEVELS_MAX => return Err(wire::too_deep()),
            _ if packed.form == Form::Object => {
                self.write_object(packed, members.filter(|(name, _)| *name != TYPE_MEMBER), depth + 1)?;
            }
            Some(json) if members.len() == 2 => {
                self.write_message(message, json, depth + 1).map_err(|error| error.in_field("value"))?;
            }
            _ => return Err(ValueError::new(format!("expected only @type and value for {}", packed.name))),
        }
        if self.out.len() == start {
            self.out.truncate(before_tag);
        } else {
            insert_length(start, self.out);
        }
        Ok(())
    }
}

/// Returns the fields that the schema did not declare when the record was decoded.
fn read_unknown(message: &Message, json: Json) -> Result<Vec<u8>> {
    let Json::String(text) = json else { return Err(expected("a string in base64", json)) };
    let bytes = read_base64(text)?;
    let mut rest = bytes.as_slice();
    while !rest.is_empty() {
        let (number, wire) = wire::read_tag(&mut rest)?;
        if message.position(number).is_some() {
            return Err(ValueError::new(format!(
                "message {} has field {number}: give it by name",
                message.name
            )));
        }
        wire::read_value(number, wire, &mut rest)?;
    }
    Ok(bytes)
}

/// Writes the varint fields that begin with the number `first`.
fn write_numbers(first: u32, values: &[i64], out: &mut Vec<u8>) {
    for (number, value) in (first..).zip(values).filter(|(_, value)| **value != 0) {
        write_tag(number, Wire::Varint, out);
        write_varint(*value as u64, out);
    }
}

/// The precision is that of the value, as Confluent's serializers write it.
fn write_decimal(json: Json, out: &mut Vec<u8>) -> Result {
    let decimal = Decimal::read(json)?;
    write_tag(1, Wire::Delimited, out);
    write_bytes(&decimal.unscaled(decimal.scale(), None)?, out);
    let (Json::Number(text) | Json::String(text)) = json else { return Ok(()) };
    let digits = text.bytes().take_while(|byte| !b"eE".contains(byte)).filter(u8::is_ascii_digit);
    let precision = digits.skip_while(|digit| *digit == b'0').count().max(1);
    write_numbers(2, &[precision as i64, decimal.scale().into()], out);
    Ok(())
}

/// Returns the fields of a message that JSON has as a time.
fn read_time(form: Form, json: Json) -> Result<[i64; 4]> {
    const TIMESTAMP: &str = "a time such as \"2024-01-31T12:00:00Z\", or milliseconds since 1970";
    let text = json.as_str().unwrap_or_default();
    let (fields, expectation) = match form {
        Form::Timestamp => {
            let fields = match time::read_date_time(text) {
                Some(time) => [time.seconds, time.nanos.into(), 0, 0],
                None => {
                    let millis: i64 = read_integer(json, TIMESTAMP)?;
                    [millis.div_euclid(1000), millis.rem_euclid(1000) * 1_000_000, 0, 0]
                }
            };
            (TIMESTAMP_SECONDS.contains(&fields[0]).then_some(fields), "a time in the years 1 to 9999")
        }
        Form::Duration => (read_duration(text), "a duration such as \"1.5s\""),
        Form::Date => {
            let parts: Vec<_> = text.split('-').filter_map(|part| part.parse().ok()).collect();
            let fields = match (time::read_date(text), parts.as_slice()) {
                (Some(_), &[year @ 1..=9999, month, day]) if !text.starts_with('-') => {
                    Some([year, month, day, 0])
                }
                _ => None,
            };
            (fields, "a date such as \"2024-01-31\"")
        }
        Form::TimeOfDay => {
            let fields =
                |(seconds, nanos)| [seconds / 3600, seconds / 60 % 60, seconds % 60, nanos].map(i64::from);
            (time::read_time(text).map(fields), "a time of day such as \"12:30:00\"")
        }
        _ => (None, "an object"),
    };
    fields.ok_or_else(|| expected(expectation, json))
}

fn read_duration(text: &str) -> Option<[i64; 4]> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let text = text.strip_suffix('s').filter(|text| !text.contains(['-', '+']))?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanos: i64 = format!("{fraction:0<9}").parse().ok().filter(|_| fraction.len() <= 9)?;
    Some([sign * seconds.parse::<i64>().ok()?, sign * nanos, 0, 0])
}

fn snake_case(name: &str) -> String {
    let letters = |letter: char| letter.is_ascii_uppercase().then_some('_').into_iter().chain([letter]);
    name.chars().flat_map(letters).collect::<String>().to_ascii_lowercase()
}
