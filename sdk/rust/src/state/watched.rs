//! Reads JSON, and notes the fields that a type ignores.
//!
//! `serde_ignored` does the same, but copies each key, which makes reading 40 % slower.

use std::cell::RefCell;
use std::fmt;

use serde::de::{
    Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::value::RawValue;

/// Reads a value, and adds the names of the fields that it ignores to `ignored`.
pub(super) fn read<'a, T: DeserializeOwned>(
    json: &'a [u8],
    ignored: &mut Vec<&'a [u8]>,
) -> serde_json::Result<T> {
    let addresses = RefCell::default();
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    let value = T::deserialize(Watched(&mut deserializer, &addresses))?;
    deserializer.end()?;
    for address in addresses.into_inner() {
        ignored.extend(name_before(json, address));
    }
    Ok(value)
}

/// Returns the name of the field whose value is at this address.
fn name_before(json: &[u8], address: usize) -> Option<&[u8]> {
    let before = json.get(..address.checked_sub(json.as_ptr().addr())?)?;
    before.trim_ascii_end().strip_suffix(b":")?.rsplit(|byte| *byte == b'"').nth(1)
}

/// Passes all calls on to a deserializer, a visitor or the like, and collects the addresses of ignored values.
struct Watched<'a, X>(X, &'a RefCell<Vec<usize>>);

/// Passes on methods that take a visitor. With `watched`, the value may have fields.
macro_rules! pass_visitor {
    (watched $($method:ident($($name:ident: $kind:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $kind,)* visitor: V) -> Result<V::Value, X::Error> {
            self.0.$method($($name,)* Watched(visitor, self.1))
        }
    )*};
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, X::Error> {
            self.0.$method(visitor)
        }
    )*};
}

/// Passes on the methods of a visitor. With `watched`, they take access to the parts of a value.
macro_rules! pass_visit {
    (watched $($method:ident($access:ident))*) => {$(
        fn $method<A: $access<'de>>(self, access: A) -> Result<X::Value, A::Error> {
            self.0.$method(Watched(access, self.1))
        }
    )*};
    ($($method:ident($($value:ident: $kind:ty)?))*) => {$(
        fn $method<E: Error>(self, $($value: $kind)?) -> Result<X::Value, E> {
            self.0.$method($($value)?)
        }
    )*};
}

type Names = &'static [&'static str];

impl<'de, X: Deserializer<'de>> Deserializer<'de> for Watched<'_, X> {
    type Error = X::Error;

    pass_visitor! {
        deserialize_bool deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_f32
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f64
        deserialize_unit deserialize_identifier
    }
    pass_visitor! {
        watched deserialize_any() deserialize_option() deserialize_seq() deserialize_map()
        deserialize_tuple(length: usize) deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_struct(name: &'static str, fields: Names) deserialize_enum(name: &'static str, variants: Names)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, X::Error> {
        let value = <&RawValue>::deserialize(self.0)?;
        self.1.borrow_mut().push(value.get().as_ptr().addr());
        visitor.visit_unit()
    }
}

impl<'de, X: Visitor<'de>> Visitor<'de> for Watched<'_, X> {
    type Value = X::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(formatter)
    }

    pass_visit! {
        visit_none() visit_unit() visit_bool(value: bool) visit_f64(value: f64)
        visit_i64(value: i64) visit_i128(value: i128) visit_u64(value: u64) visit_u128(value: u128)
        visit_str(value: &str) visit_borrowed_str(value: &'de str) visit_string(value: String)
    }
    pass_visit! {
        watched visit_some(Deserializer) visit_newtype_struct(Deserializer)
        visit_seq(SeqAccess) visit_map(MapAccess) visit_enum(EnumAccess)
    }
}

impl<'de, X: DeserializeSeed<'de>> DeserializeSeed<'de> for Watched<'_, X> {
    type Value = X::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<X::Value, D::Error> {
        self.0.deserialize(Watched(deserializer, self.1))
    }
}

impl<'de, X: SeqAccess<'de>> SeqAccess<'de> for Watched<'_, X> {
    type Error = X::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, X::Error> {
        self.0.next_element_seed(Watched(seed, self.1))
    }
}

impl<'de, X: MapAccess<'de>> MapAccess<'de> for Watched<'_, X> {
    type Error = X::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, X::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, X::Error> {
        self.0.next_value_seed(Watched(seed, self.1))
    }
}

impl<'a, 'de, X: EnumAccess<'de>> EnumAccess<'de> for Watched<'a, X> {
    type Error = X::Error;
    type Variant = Watched<'a, X::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), X::Error> {
        self.0.variant_seed(seed).map(|(name, variant)| (name, Watched(variant, self.1)))
    }
}

impl<'de, X: VariantAccess<'de>> VariantAccess<'de> for Watched<'_, X> {
    type Error = X::Error;

    fn unit_variant(self) -> Result<(), X::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, X::Error> {
        self.0.newtype_variant_seed(Watched(seed, self.1))
    }

    pass_visitor! { watched tuple_variant(length: usize) struct_variant(fields: Names) }
}
