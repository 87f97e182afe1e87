//! The JSON Schema of a plugin's `config:`, with which editors complete and check pipeline files.
//!
//! Derive `ConfigSchema` beside `Deserialize`. The plugin then carries the schema in the custom section
//! `millstream:config-schema`, where `millstream plugin inspect` and `millstream pipeline schema` find it. The compiler
//! writes the text, so the plugin gets no code for it.
//!
//! ```
//! use millstream_sdk::prelude::*;
//! use millstream_sdk::schema::OneOrMany;
//!
//! #[derive(serde::Deserialize, ConfigSchema)]
//! #[serde(deny_unknown_fields)]
//! struct Config {
//!     /// The lowest status that is an error.
//!     min_status: u16,
//!     /// A path, or a list of paths.
//!     #[schema(OneOrMany<String>)]
//!     #[serde(default)]
//!     paths: serde_json::Value,
//! }
//!
//! let schema = Config::SCHEMA.to_json();
//! assert_eq!(schema["required"], serde_json::json!(["min_status"]));
//! assert_eq!(schema["properties"]["min_status"]["description"], "The lowest status that is an error.");
//! ```
//!
//! - Comments of fields become descriptions.
//! - The schema follows serde's attributes. It accepts any value where it can't tell what serde accepts: for a type
//!   without a schema, a function in `deserialize_with`, and enums with `tag`.
//! - `#[schema(TYPE)]` on a field or on a type takes the schema of that type instead. A type that contains itself needs
//!   `#[schema(Any)]` on that field.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::marker::PhantomData;
use std::num::{NonZeroU8, NonZeroU16, NonZeroU32, NonZeroU64, NonZeroUsize};

use crate::NoConfig;

/// A type that knows which JSON it is read from.
pub trait ConfigSchema {
    /// The schema.
    const SCHEMA: Schema;
}

/// The members of a JSON Schema as JSON text, without the braces around them. There is at least one member.
#[derive(Clone, Copy, Debug)]
pub enum Schema {
    /// A text like `"type":"string"`.
    Text(&'static str),
    /// The texts of these, one after the other.
    Parts(&'static [Schema]),
}

use Schema::{Parts, Text};

impl Schema {
    /// Returns the schema as a JSON object, for tests.
    ///
    /// # Panics
    /// If a schema that was written by hand is not JSON.
    pub fn to_json(&self) -> serde_json::Value {
        let mut bytes = vec![0; self.length()];
        self.write(&mut bytes, 0);
        serde_json::from_slice(&[b"{", &bytes[..], b"}"].concat()).expect("the members of a JSON object")
    }

    #[doc(hidden)]
    pub const fn length(&self) -> usize {
        match self {
            Text(text) => text.len(),
            Parts(parts) => {
                let (mut length, mut index) = (0, 0);
                while index < parts.len() {
                    length += parts[index].length();
                    index += 1;
                }
                length
            }
        }
    }

    /// Returns the text. `N` is its length.
    #[doc(hidden)]
    pub const fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.write(&mut bytes, 0);
        bytes
    }

    /// Writes the text at a position, and returns the position behind it.
    const fn write(&self, bytes: &mut [u8], mut at: usize) -> usize {
        match self {
            Text(text) => {
                bytes.split_at_mut(at).1.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
                at + text.len()
            }
            Parts(parts) => {
                let mut index = 0;
                while index < parts.len() {
                    at = parts[index].write(bytes, at);
                    index += 1;
                }
                at
            }
        }
    }
}

/// For `#[schema(…)]`: any JSON value.
pub type Any = serde_json::Value;
/// For `#[schema(…)]`: a value of one type or of another.
#[derive(Debug)]
pub struct Either<A, B>(PhantomData<(A, B)>);
/// For `#[schema(…)]`: a value, or a list of values.
pub type OneOrMany<T> = Either<T, Vec<T>>;
/// For `#[schema(…)]`: a number, or a text with a unit, like `30s` and `50MiB`.
pub type WithUnit = Either<u64, String>;

macro_rules! schemas {
    ($($text:literal: $($type:ty),+;)+) => {
        $($(impl ConfigSchema for $type {
            const SCHEMA: Schema = Text($text);
        })+)+
    };
}

schemas! {
    r#""type":"boolean""#: bool;
    r#""type":"string""#: String, str;
    r#""type":"string","minLength":1,"maxLength":1"#: char;
    r#""type":"number""#: f32, f64, serde_json::Number;
    r#""type":"integer""#: i8, i16, i32, i64, isize;
    r#""type":"integer","minimum":0"#: u8, u16, u32, u64, usize;
    r#""type":"integer","minimum":1"#: NonZeroU8, NonZeroU16, NonZeroU32, NonZeroU64, NonZeroUsize;
    r#""type":"object""#: serde_json::Map<String, Any>;
    r#""type":["object","null"],"maxProperties":0"#: NoConfig, ();
    r#""type":["object","array","string","number","boolean","null"]"#: Any;
}

impl<T: ConfigSchema> ConfigSchema for Option<T> {
    const SCHEMA: Schema = Parts(&[Text(r#""anyOf":[{"#), T::SCHEMA, Text(r#"},{"type":"null"}]"#)]);
}

impl<A: ConfigSchema, B: ConfigSchema> ConfigSchema for Either<A, B> {
    const SCHEMA: Schema = Parts(&[Text(r#""anyOf":[{"#), A::SCHEMA, Text("},{"), B::SCHEMA, Text("}]")]);
}

impl<T: ConfigSchema + ?Sized> ConfigSchema for Box<T> {
    const SCHEMA: Schema = T::SCHEMA;
}

impl<T: ConfigSchema> ConfigSchema for Vec<T> {
    const SCHEMA: Schema = Parts(&[Text(r#""type":"array","items":{"#), T::SCHEMA, Text("}")]);
}

impl<T: ConfigSchema> ConfigSchema for BTreeSet<T> {
    const SCHEMA: Schema = Vec::<T>::SCHEMA;
}

impl<T: ConfigSchema, S> ConfigSchema for HashSet<T, S> {
    const SCHEMA: Schema = Vec::<T>::SCHEMA;
}

impl<K, V: ConfigSchema> ConfigSchema for BTreeMap<K, V> {
    const SCHEMA: Schema =
        Parts(&[Text(r#""type":"object","additionalProperties":{"#), V::SCHEMA, Text("}")]);
}

impl<K, V: ConfigSchema, S> ConfigSchema for HashMap<K, V, S> {
    const SCHEMA: Schema = BTreeMap::<K, V>::SCHEMA;
}

/// Gives macros the schema of any type. If the type has none, the constants of [`WithoutSchema`] apply.
#[doc(hidden)]
#[derive(Debug)]
pub struct Of<T: ?Sized>(PhantomData<T>);

#[doc(hidden)]
impl<T: ConfigSchema + ?Sized> Of<T> {
    pub const MEMBERS: Schema = T::SCHEMA;
    pub const SECTION: Schema = Parts(&[Text("{"), T::SCHEMA, Text("}")]);
}

#[doc(hidden)]
pub trait WithoutSchema {
    const MEMBERS: Schema = Any::SCHEMA;
    const SECTION: Schema = Text("");
}

impl<T: ?Sized> WithoutSchema for Of<T> {}

/// Puts the schema of a plugin's configuration into the plugin. Without a schema, the section is empty.
#[doc(hidden)]
#[macro_export]
macro_rules! __publish_schema {
    ($config:ty) => {
        #[cfg(target_family = "wasm")]
        const _: () = {
            #[allow(unused_imports, reason = "only a type without a schema needs it")]
            use $crate::schema::WithoutSchema as _;
            const SECTION: $crate::schema::Schema = $crate::schema::Of::<$config>::SECTION;
            #[unsafe(link_section = "millstream:config-schema")]
            #[allow(dead_code, reason = "tools read the section")]
            static BYTES: [u8; SECTION.length()] = SECTION.bytes();
        };
    };
}

#[cfg(test)]
mod tests;
