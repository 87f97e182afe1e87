//! The columns of Parquet files, and their form in the configuration and in the bucket.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The column of `other_fields: keep`.
pub(crate) const OTHER: &str = "_other";
/// The most digits of a decimal that readers support.
pub(crate) const DIGITS_MAX: u8 = 38;
/// The most columns of a file, with those inside of objects and lists. Each takes memory for every row.
pub(crate) const LEAVES_MAX: usize = 2000;
/// The only field of the mapping that stands for a map.
const ANY_KEY: &str = "*";

const NAMES: [(&str, Scalar); 15] = [
    ("boolean", Scalar::Boolean),
    ("int32", Scalar::Int32),
    ("int64", Scalar::Int64),
    ("uint64", Scalar::Uint64),
    ("double", Scalar::Double),
    ("string", Scalar::String),
    ("bytes", Scalar::Bytes),
    ("json", Scalar::Json),
    ("date", Scalar::Date),
    ("time", Scalar::Time),
    ("timestamp", Scalar::Timestamp { is_utc: true, has_nanos: false }),
    ("timestamp-ns", Scalar::Timestamp { is_utc: true, has_nanos: true }),
    ("local-timestamp", Scalar::Timestamp { is_utc: false, has_nanos: false }),
    ("local-timestamp-ns", Scalar::Timestamp { is_utc: false, has_nanos: true }),
    ("float", Scalar::Float),
];

/// The types that only inferred columns need.
const INFERRED_NAMES: [(&str, Scalar); 3] =
    [("null", Scalar::Null), ("empty-object", Scalar::EmptyObject), ("any-text", Scalar::AnyText)];

/// The type of a column that has no columns inside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scalar {
    Boolean,
    Int32,
    Int64,
    Uint64,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    String,
    Bytes,
    Json,
    Date,
    Time,
    Timestamp {
        is_utc: bool,
        has_nanos: bool,
    },
    /// A field that has had no value. Readers merge this type with any other.
    Null,
    /// A field that has had only `{}`. It is written as JSON, because Parquet has no group without fields.
    EmptyObject,
    /// A string that also takes other values, as their JSON.
    AnyText,
}

/// The type of a column. Every value may be null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Scalar(Scalar),
    List(Box<Type>),
    /// An object whose names are data, with the type of its values.
    Map(Box<Type>),
    Object(Columns),
}

/// The columns of a row, or of an object in it. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Columns {
    list: Vec<(String, Type)>,
    places: BTreeMap<String, usize>,
}

impl Columns {
    /// The names must differ.
    pub(crate) fn new(list: Vec<(String, Type)>) -> Self {
        let places = list.iter().enumerate().map(|(at, (name, _))| (name.clone(), at)).collect();
        Self { list, places }
    }

    pub(crate) fn list(&self) -> &[(String, Type)] {
        &self.list
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.places.contains_key(name)
    }

    /// Returns the index of a column. It is fastest if that is `likely`.
    pub(crate) fn place(&self, name: &str, likely: usize) -> Option<usize> {
        match self.list.get(likely) {
            Some((found, _)) if found == name => Some(likely),
            _ => self.places.get(name).copied(),
        }
    }

    /// Returns the scalar columns at all depths, in the order in which a file has them.
    pub(crate) fn leaves(&self) -> Vec<Scalar> {
        self.list.iter().flat_map(|(_, column)| column.leaves()).collect()
    }
}

impl Type {
    pub(crate) fn leaves(&self) -> Vec<Scalar> {
        match self {
            Self::Scalar(scalar) => vec![*scalar],
            Self::List(element) => element.leaves(),
            Self::Map(value) => [vec![Scalar::String], value.leaves()].concat(),
            Self::Object(columns) => columns.leaves(),
        }
    }
}

impl Scalar {
    fn parse(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase().replace(' ', "").replace('_', "-");
        if let Some(numbers) = name.strip_prefix("decimal(").and_then(|rest| rest.strip_suffix(')')) {
            let (precision, scale) = numbers.split_once(',').unwrap_or((numbers, "0"));
            let (precision, scale) = (precision.parse().ok()?, scale.parse().ok()?);
            let is_valid = (1..=DIGITS_MAX).contains(&precision) && scale <= precision;
            return is_valid.then_some(Self::Decimal { precision, scale });
        }
        match name.as_str() {
            "bool" => Some(Self::Boolean),
            "long" | "bigint" => Some(Self::Int64),
            "text" => Some(Self::String),
            name => NAMES
                .into_iter()
                .chain(INFERRED_NAMES)
                .find(|(known, _)| *known == name)
                .map(|(_, scalar)| scalar),
        }
    }
}

impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal { precision, scale } => write!(f, "decimal({precision},{scale})"),
            _ => f.write_str(
                NAMES
                    .iter()
                    .chain(&INFERRED_NAMES)
                    .find(|(_, scalar)| scalar == self)
                    .map_or("", |(name, _)| name),
            ),
        }
    }
}

impl Serialize for Columns {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.list.iter().map(|(name, column)| (name, column)))
    }
}

impl Serialize for Type {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Scalar(scalar) => serializer.collect_str(scalar),
            Self::List(element) => serializer.collect_seq([element]),
            Self::Map(value) => serializer.collect_map([(ANY_KEY, value)]),
            Self::Object(columns) => columns.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Columns {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let columns = match Type::deserialize(deserializer)? {
            Type::Object(columns) => columns,
            // A row is never a map, and a field may have this name.
            Type::Map(value) => Self::new(vec![(ANY_KEY.to_owned(), *value)]),
            _ => return Err(Error::custom("`columns` must be a mapping, like {id: int64, name: string}")),
        };
        if columns.leaves().len() > LEAVES_MAX {
            return Err(Error::custom(format!(
                "there are more than {LEAVES_MAX} columns: use json for some objects"
            )));
        }
        Ok(columns)
    }
}

impl<'de> Deserialize<'de> for Type {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TypeVisitor)
    }
}

struct TypeVisitor;

impl<'de> Visitor<'de> for TypeVisitor {
    type Value = Type;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "the type of a column: a name like int64, [TYPE] for a list, {FIELD: TYPE} for an object, or \
             {\"*\": TYPE} for a map",
        )
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Type, E> {
        Scalar::parse(name).map(Type::Scalar).ok_or_else(|| {
            let names = NAMES.map(|(name, _)| name).join(", ");
            E::custom(format!(
                "{name:?} is not the type of a column: use {names}, or \"decimal(DIGITS,PLACES)\" in quotes, with up \
                 to {DIGITS_MAX} digits"
            ))
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Type, A::Error> {
        match (list.next_element()?, list.next_element::<Type>()?) {
            (Some(element), None) => Ok(Type::List(Box::new(element))),
            _ => Err(Error::custom("a list in `columns` has one type, like [string]")),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Type, A::Error> {
        let mut list: Vec<(String, Type)> = Vec::new();
        while let Some(column) = map.next_entry()? {
            list.push(column);
        }
        if let [(name, value)] = &list[..]
            && name == ANY_KEY
        {
            return Ok(Type::Map(Box::new(value.clone())));
        }
        let columns = Columns::new(list);
        if columns.list.is_empty() || columns.list.len() != columns.places.len() {
            return Err(Error::custom("an object in `columns` needs at least one field, and each only once"));
        }
        Ok(Type::Object(columns))
    }
}
