//! Converts JSON to Avro's binary encoding: records, and the defaults of a schema.

use std::collections::BTreeMap;

use super::logical::{self, Binary, Whole};
use super::names;
use super::resolve::Typed;
use super::types::{Enum, Field, Record, Shape, Type, Types, Union, kind};
use crate::decimal::Decimal;
use crate::error::{Result, SchemaError, ValueError, shortened};
use crate::json::{self, Document, Json, Members};
use crate::limits::{LEVELS_MAX, SCHEMA_BYTES_MAX, output_bytes_max};
use crate::varint;

/// The default of each field by the places of its record and of itself, and true unless a reference defines it.
pub(super) type Defaults<'a> = BTreeMap<(usize, usize), (Json<'a>, bool)>;

/// The work of a branch that does not fit, which makes an error message.
const MISS_WORK: usize = 32;

struct Encoder<'e> {
    types: &'e Types,
    out: &'e mut Vec<u8>,
    /// Set for the defaults of a schema. These have no logical types, and their bytes are characters up to U+00FF.
    defaults: Option<&'e Defaults<'e>>,
    /// The work that is left, in values and bytes. Nested defaults and unions could otherwise take exponential time.
    fuel: usize,
}

pub(crate) fn encode(Typed { ty, types }: Typed<'_>, json: &[u8], out: &mut Vec<u8>) -> Result {
    let document = Document::read(json)?;
    Encoder { types, out, defaults: None, fuel: output_bytes_max(json.len()) }.value(ty, document.root(), 0)
}

/// Gives each field the bytes of its default. Returns the error of the first default that does not fit.
pub(super) fn prepare_defaults(
    types: &mut Types,
    defaults: &Defaults<'_>,
) -> Result<Option<SchemaError>, SchemaError> {
    let (mut fuel, mut misfit) = (4 * SCHEMA_BYTES_MAX + 256 * defaults.len(), None);
    for (&(place, index), &(json, is_own)) in defaults {
        let named = &types.named[place];
        let Shape::Record(record) = &named.shape else { continue };
        let (field, mut bytes) = (&record.fields[index], Vec::new());
        let mut encoder = Encoder { types, out: &mut bytes, defaults: Some(defaults), fuel };
        let encoded = encoder.value(&field.ty, json, 0);
        fuel = encoder.fuel;
        let error = |reason: &str| {
            SchemaError::new(format!(
                "field {} of {}: {reason}",
                shortened(&field.name),
                shortened(&named.name)
            ))
        };
        match encoded {
            Err(_) if fuel == 0 => return Err(error("the defaults are too large: nest fewer of them")),
            Err(reason) if is_own && misfit.is_none() => {
                misfit = Some(error(&format!("the default does not fit the type: {reason}")));
            }
            Err(_) => {}
            Ok(()) => {
                if let Shape::Record(record) = &mut types.named[place].shape {
                    record.fields[index].default = Some(bytes);
                }
            }
        }
    }
    Ok(misfit)
}

impl Encoder<'_> {
    /// `depth` counts the records, arrays and maps around the value. Only defaults can be deeper than their JSON.
    fn value(&mut self, ty: &Type, json: Json<'_>, depth: usize) -> Result {
        self.spend(match json {
            Json::Number(text) | Json::String(text) => 1 + text.len() / 4,
            _ => 1,
        })?;
        if depth > LEVELS_MAX {
            return Err(ValueError::new(format!("the value is nested more than {LEVELS_MAX} levels deep")));
        }
        let is_default = self.defaults.is_some();
        let logical = |whole: &Whole| if is_default { Whole::Plain } else { *whole };
        match (ty, json) {
            (Type::Null, Json::Null) => {}
            (Type::Null, _) => return Err(json::expected("null", json)),
            (Type::Boolean, Json::Bool(flag)) => self.out.push(flag.into()),
            (Type::Boolean, _) => return Err(json::expected("true or false", json)),
            (Type::Int(whole), _) => {
                varint::write(logical(whole).read::<i32>(json, "an int")?.into(), self.out)
            }
            (Type::Long(whole), _) => varint::write(logical(whole).read(json, "a long")?, self.out),
            (Type::Float, _) => self.out.extend_from_slice(&json::read_f32(json)?.to_le_bytes()),
            (Type::Double, _) => self.out.extend_from_slice(&json::read_f64(json)?.to_le_bytes()),
            (Type::Bytes(binary), _) => write_bytes(&self.binary(*binary, json, None)?, self.out),
            (Type::String { is_uuid }, Json::String(text)) => {
                if *is_uuid && !is_default {
                    logical::read_uuid(json)?;
                }
                write_bytes(text.as_bytes(), self.out);
            }
            (Type::String { .. }, _) => return Err(json::expected("a string", json)),
            (Type::Array(ty), Json::Array(items)) => self
                .block(items.enumerate(), |this, (index, item)| {
                    this.value(ty, item, depth + 1).map_err(|error| error.in_item(index))
                })?,
            (Type::Array(_), _) => return Err(json::expected("an array", json)),
            (Type::Map(ty), Json::Object(members)) => self.block(members, |this, (key, value)| {
                this.spend(key.len() / 4)?;
                write_bytes(key.as_bytes(), this.out);
                this.value(ty, value, depth + 1).map_err(|error| error.in_field(key))
            })?,
            (Type::Map(_), _) => return Err(json::expected("an object", json)),
            (Type::Union(union), _) => self.union(union, json, depth)?,
            (Type::Named(place), _) => self.named(*place, json, depth)?,
        }
        Ok(())
    }

    fn named(&mut self, place: usize, json: Json<'_>, depth: usize) -> Result {
        match (&self.types.named[place].shape, json) {
            (Shape::Record(record), Json::Object(members)) => {
                self.record(record, place, members, depth + 1)?
            }
            (Shape::Record(record), _) if record.is_decimal => {
                let (unscaled, scale) = self.decimal(json, None)?;
                varint::write(scale.into(), self.out);
                write_bytes(&unscaled, self.out);
            }
            (Shape::Record(_), _) => return Err(json::expected("an object", json)),
            (Shape::Enum(enumeration), _) => varint::write(symbol(enumeration, json)? as i64, self.out),
            (&Shape::Fixed(size, binary), _) => {
                let bytes = self.binary(binary, json, Some(size))?;
                if bytes.len() != size {
                    return Err(ValueError::new(format!("expected {size} bytes, found {}", bytes.len())));
                }
                self.out.extend_from_slice(&bytes);
            }
        }
        Ok(())
    }

    fn block<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        write: impl Fn(&mut Self, T) -> Result,
    ) -> Result {
        if items.len() > 0 {
            varint::write(items.len() as i64, self.out);
        }
        for item in items {
            write(self, item)?;
        }
        self.out.push(0);
        Ok(())
    }

    fn record(&mut self, record: &Record, place: usize, mut members: Members<'_>, depth: usize) -> Result {
        // Members in the order of the schema need no look-up.
        let mut done = 0;
        for field in &record.fields {
            let mut rest = members;
            let Some((_, value)) = rest.next().filter(|(name, _)| *name == field.name) else { break };
            self.value(&field.ty, value, depth).map_err(|error| error.in_field(&field.name))?;
            (members, done) = (rest, done + 1);
        }
        let mut values = vec![None; record.fields.len() - done];
        self.spend(values.len())?;
        for (name, value) in members {
            let Some(&index) = record.places.get(name) else {
                let reason = "the schema has no such field: remove it, or add it to the schema";
                return Err(ValueError::new(reason).in_field(name));
            };
            if index < done || values[index - done].replace(value).is_some() {
                return Err(ValueError::new("the object has it twice").in_field(&record.fields[index].name));
            }
        }
        for (index, value) in (done..).zip(values) {
            let field = &record.fields[index];
            let default = || self.defaults?.get(&(place, index)).map(|(json, _)| *json);
            let written = match value.or_else(default) {
                Some(value) => self.value(&field.ty, value, depth),
                None => self.missing(field, depth),
            };
            written.map_err(|error| error.in_field(&field.name))?;
        }
        Ok(())
    }

    fn missing(&mut self, field: &Field, depth: usize) -> Result {
        if let Some(bytes) = &field.default {
            self.spend(bytes.len())?;
            self.out.extend_from_slice(bytes);
            return Ok(());
        }
        match &field.ty {
            Type::Null => Ok(()),
            Type::Union(union) if union.places.contains_key("null") => self.union(union, Json::Null, depth),
            _ => Err(ValueError::new("it is missing, and has no default")),
        }
    }

    /// Tries the union's own form first, then the other form, and then other spellings such as a number in a string.
    fn union(&mut self, union: &Union, json: Json<'_>, depth: usize) -> Result {
        let kind = kind_of(json);
        let is_default = self.defaults.is_some();
        let wrapped = match json {
            Json::Object(mut members) if members.len() == 1 && !is_default => {
                members.next().and_then(|(name, value)| Some((*union.places.get(name)?, value, Try::Wrapped)))
            }
            _ => None,
        };
        let bare = |attempt: Try| {
            let has_kind =
                move |&&place: &&usize| (union.branches[place].kinds & kind != 0) == (attempt == Try::Bare);
            union.order.iter().filter(has_kind).map(move |&place| (place, json, attempt))
        };
        let (first, second) = if union.is_wrapped { (wrapped, None) } else { (None, wrapped) };
        let mut attempts = first.into_iter().chain(bare(Try::Bare)).chain(second).chain(bare(Try::Other));
        // The specification gives a default to the first branch that it fits.
        let mut in_order = (0..union.branches.len()).map(|place| (place, json, Try::Bare));
        let has_one_type = union.branches.len() == 1 + usize::from(union.places.contains_key("null"));

        let (start, mut best) = (self.out.len(), None::<(usize, ValueError)>);
        while let Some((place, value, attempt)) = if is_default { in_order.next() } else { attempts.next() } {
            let branch = &union.branches[place];
            if branch.kinds == kind::NULL && kind_of(value) != kind::NULL {
                continue;
            }
            varint::write(place as i64, self.out);
            let Err(error) = self.value(&branch.ty, value, depth) else { return Ok(()) };
            self.out.truncate(start);
            self.spend(MISS_WORK + 4 * error.depth())?;
            // The branch that gets furthest is probably the one that is meant.
            let score = 2 * error.depth() + if attempt == Try::Wrapped { 3 } else { 0 };
            if (attempt != Try::Other || has_one_type) && best.as_ref().is_none_or(|(best, _)| score > *best)
            {
                best = Some((score, error));
            }
        }
        Err(best.map(|(_, error)| error).unwrap_or_else(|| {
            let names = names::listed(union.branches.iter().map(|branch| self.types.name_of(&branch.ty)));
            json::expected(&format!("one of the types {names}"), json)
        }))
    }

    /// Returns the bytes of a value. A decimal is as long as `size`, if that is given.
    fn binary(&mut self, binary: Binary, json: Json<'_>, size: Option<usize>) -> Result<Vec<u8>> {
        let text = || json.as_str().ok_or_else(|| json::expected("bytes in a string", json));
        match binary {
            _ if self.defaults.is_some() => {
                let bytes = text()?.chars().map(u8::try_from).collect::<Result<Vec<u8>, _>>();
                bytes.map_err(|_| ValueError::new(r"expected bytes as characters from \u0000 to \u00ff"))
            }
            Binary::Plain => json::read_base64(text()?),
            Binary::Uuid => logical::read_uuid(json).map(Vec::from),
            Binary::Duration => logical::read_duration(json).map(Vec::from),
            Binary::Decimal { precision, scale } => {
                let (mut bytes, _) = self.decimal(json, Some((precision, scale)))?;
                let padding = size.unwrap_or(0).saturating_sub(bytes.len());
                self.spend(padding)?;
                let sign = if bytes[0] < 0x80 { 0 } else { 0xff };
                bytes.splice(..0, std::iter::repeat_n(sign, padding));
                Ok(bytes)
            }
            Binary::BigDecimal => {
                let ((unscaled, scale), mut bytes) = (self.decimal(json, None)?, Vec::new());
                write_bytes(&unscaled, &mut bytes);
                varint::write(scale.into(), &mut bytes);
                Ok(bytes)
            }
        }
    }

    /// Returns the unscaled bytes and the scale. Without a precision and a scale, the number keeps its own.
    fn decimal(&mut self, json: Json<'_>, of_type: Option<(u32, i32)>) -> Result<(Vec<u8>, i32)> {
        let decimal = Decimal::read(json)?;
        let (precision, scale) =
            of_type.map_or((None, decimal.scale()), |(digits, scale)| (Some(digits), scale));
        let unscaled = decimal.unscaled(scale, precision)?;
        self.spend(unscaled.len() + unscaled.len().pow(2) / 512)?;
        Ok((unscaled, scale))
    }

    #[inline]
    fn spend(&mut self, work: usize) -> Result {
        self.fuel = self.fuel.saturating_sub(work);
        match self.fuel {
            0 => Err(ValueError::new(
                r#"the value is too large or too ambiguous to encode: write fewer items, or unions as {"TYPE": value}"#,
            )),
            _ => Ok(()),
        }
    }
}

/// The ways to read a value as a branch of a union.
#[derive(Clone, Copy, PartialEq)]
enum Try {
    Wrapped,
    /// The branch is written as this kind of JSON.
    Bare,
    Other,
}

fn kind_of(json: Json<'_>) -> u8 {
    match json {
        Json::Null => kind::NULL,
        Json::Bool(_) => kind::BOOL,
        Json::Number(text) if text.bytes().any(|byte| matches!(byte, b'.' | b'e' | b'E')) => kind::FRACTION,
        Json::Number(_) => kind::INTEGER,
        Json::String(_) => kind::STRING,
        Json::Array(_) => kind::ARRAY,
        Json::Object(_) => kind::OBJECT,
    }
}

fn symbol(enumeration: &Enum, json: Json<'_>) -> Result<usize> {
    json.as_str().and_then(|symbol| enumeration.places.get(symbol).copied()).ok_or_else(|| {
        let wanted = format!("one of {}", names::listed(enumeration.symbols.iter().map(String::as_str)));
        match json {
            Json::String(symbol) => {
                ValueError::new(format!("expected {wanted}, found {:?}", shortened(symbol)))
            }
            _ => json::expected(&wanted, json),
        }
    })
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    varint::write(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}
