//! The types of a parsed schema.

use std::collections::BTreeMap;

use super::logical::{Binary, Whole};

/// A named type is a place in [`Types`], so a recursive schema is no cycle here.
#[derive(PartialEq)]
pub(super) enum Type {
    Null,
    Boolean,
    Int(Whole),
    Long(Whole),
    Float,
    Double,
    Bytes(Binary),
    String { is_uuid: bool },
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Box<Union>),
    Named(usize),
}

/// The named types of a schema and of its references.
#[derive(Default)]
pub(super) struct Types {
    pub(super) named: Vec<Named>,
    /// The place of each full name.
    pub(super) places: BTreeMap<String, usize>,
}

pub(super) struct Named {
    /// The name with its namespace, as are the aliases.
    pub(super) name: String,
    pub(super) aliases: Vec<String>,
    pub(super) shape: Shape,
}

#[derive(PartialEq)]
pub(super) enum Shape {
    Record(Record),
    Enum(Enum),
    Fixed(usize, Binary),
}

#[derive(Default, PartialEq)]
pub(super) struct Record {
    pub(super) fields: Vec<Field>,
    /// The place of each field by its name, and by its aliases and its name in camelCase unless a field has that name.
    pub(super) places: BTreeMap<String, usize>,
    /// True for Debezium's record of a scale and an unscaled value, which is one number in JSON.
    pub(super) is_decimal: bool,
}

pub(super) struct Field {
    pub(super) name: String,
    pub(super) aliases: Vec<String>,
    pub(super) ty: Type,
    /// True if its strings are Debezium's timestamps with a zone.
    pub(super) is_zoned: bool,
    pub(super) has_default: bool,
    /// The default's bytes, if it fits the type.
    pub(super) default: Option<Vec<u8>>,
}

/// Two definitions of a field agree if they have the same bytes and the same JSON.
impl PartialEq for Field {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.aliases, &self.ty, self.has_default, &self.default)
            == (&other.name, &other.aliases, &other.ty, other.has_default, &other.default)
    }
}

#[derive(PartialEq)]
pub(super) struct Enum {
    pub(super) symbols: Vec<String>,
    pub(super) places: BTreeMap<String, usize>,
    /// The place of the symbol that stands for those of a writer which this enum lacks.
    pub(super) default: Option<usize>,
}

#[derive(PartialEq)]
pub(super) struct Union {
    pub(super) branches: Vec<Branch>,
    /// The place of each branch by its name, and by its name without the namespace.
    pub(super) places: BTreeMap<String, usize>,
    /// The places in the order in which a bare value is tried.
    pub(super) order: Vec<usize>,
    /// True if two branches look alike in JSON. Each value but null is then written as `{"branch": value}`.
    pub(super) is_wrapped: bool,
}

#[derive(PartialEq)]
pub(super) struct Branch {
    pub(super) ty: Type,
    /// The kinds of JSON values that the type is written as: a set of [`kind`].
    pub(super) kinds: u8,
    /// True if the type has rare values of another kind, such as `"NaN"`, which look like another branch.
    pub(super) wraps_rare: bool,
}

/// Kinds of JSON values, as bits.
pub(super) mod kind {
    pub(crate) const NULL: u8 = 1;
    pub(crate) const BOOL: u8 = 1 << 1;
    pub(crate) const INTEGER: u8 = 1 << 2;
    /// A number with a point or an exponent.
    pub(crate) const FRACTION: u8 = 1 << 3;
    pub(crate) const NUMBER: u8 = INTEGER | FRACTION;
    pub(crate) const STRING: u8 = 1 << 4;
    pub(crate) const ARRAY: u8 = 1 << 5;
    pub(crate) const OBJECT: u8 = 1 << 6;
}

impl Types {
    /// Returns the name of a type in a union: the full name of a named type, or else the name of its kind.
    pub(super) fn name_of(&self, ty: &Type) -> &str {
        match ty {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Int(_) => "int",
            Type::Long(_) => "long",
            Type::Float => "float",
            Type::Double => "double",
            Type::Bytes(_) => "bytes",
            Type::String { .. } => "string",
            Type::Array(_) => "array",
            Type::Map(_) => "map",
            Type::Union(_) => "union",
            Type::Named(place) => &self.named[*place].name,
        }
    }

    pub(super) fn shape_of(&self, ty: &Type) -> Option<&Shape> {
        match ty {
            Type::Named(place) => Some(&self.named[*place].shape),
            _ => None,
        }
    }
}

impl Record {
    /// Returns the field with exactly this name.
    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        self.place(name).map(|place| &self.fields[place])
    }

    /// Returns the place of the field with exactly this name.
    pub(super) fn place(&self, name: &str) -> Option<usize> {
        self.places.get(name).copied().filter(|&place| self.fields[place].name == name)
    }
}
