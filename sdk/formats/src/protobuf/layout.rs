//! The messages of a schema and its imports, as tables for the codec.

use std::collections::HashMap;
use std::ops::Range;

use prost_reflect::{EnumDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::builtin;
use super::wire::Wire;

/// The member that holds the fields which the schema does not declare, in base64.
pub(super) const UNKNOWN_MEMBER: &str = "@unknown";
/// The member that holds the type URL of an `Any`.
pub(super) const TYPE_MEMBER: &str = "@type";
/// The seconds of a valid `Timestamp`: the years 1 to 9999.
pub(super) const TIMESTAMP_SECONDS: Range<i64> = -62_135_596_800..253_402_300_800;

pub(super) struct Layout {
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<Enum>,
    by_name: HashMap<String, usize>,
    /// The messages at the top of the schema's own file.
    pub(super) top: Vec<usize>,
}

pub(super) struct Message {
    pub(super) name: String,
    pub(super) form: Form,
    /// Sorted by number.
    pub(super) fields: Vec<Field>,
    /// The position in `fields`, by name and by JSON name.
    pub(super) by_name: HashMap<String, usize>,
    /// The positions of the required fields.
    pub(super) required: Vec<usize>,
    pub(super) nested: Vec<usize>,
}

/// The JSON form of a message.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Form {
    Object,
    MapEntry,
    /// The value of the only field.
    Wrapper,
    /// `Struct` and `ListValue`: the value of the only field, and never an object with that field.
    Collection,
    /// `Value`: any JSON.
    Value,
    Any,
    Timestamp,
    Duration,
    Date,
    TimeOfDay,
    Decimal,
    FieldMask,
}

pub(super) struct Field {
    pub(super) number: u32,
    /// An extension is named `[package.name]`.
    pub(super) name: String,
    pub(super) kind: Type,
    pub(super) shape: Shape,
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Shape {
    /// Zero is not written.
    Implicit,
    /// An absent value is `null`.
    Optional,
    /// An absent value has no member: an extension, or a type that has `null` as a value.
    Omitted,
    /// An absent value is `null`, unless the type has that value. The number tells the oneofs of a message apart.
    Oneof(i32),
    Required,
    List,
    Packed,
    Map,
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Type {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
    Enum(usize),
    Message(usize),
    Group(usize),
}

pub(super) struct Enum {
    pub(super) name: String,
    /// The first name of each number.
    pub(super) names: HashMap<i32, String>,
    pub(super) numbers: HashMap<String, i32>,
    pub(super) is_null: bool,
}

impl Layout {
    pub(super) fn new(file: &FileDescriptor) -> Self {
        let pool = file.parent_pool();
        let messages = pool.all_messages().map(|message| message.full_name().to_owned());
        let enums = pool.all_enums().map(|declared| declared.full_name().to_owned());
        let names = Names { messages: messages.zip(0..).collect(), enums: enums.zip(0..).collect() };
        Self {
            messages: pool.all_messages().map(|message| names.message(&message)).collect(),
            enums: pool.all_enums().map(|declared| Enum::new(&declared)).collect(),
            top: file.messages().map(|message| names.messages[message.full_name()]).collect(),
            by_name: names.messages,
        }
    }

    /// Returns the message that the type URL of an `Any` names.
    pub(super) fn of_url(&self, url: &str) -> Option<usize> {
        self.named(url.rsplit('/').next()?)
    }

    /// Returns the message with a full name.
    pub(super) fn named(&self, name: &str) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    /// Returns true if `null` is a value of the type, and so does not mean that a field is absent.
    pub(super) fn has_null(&self, kind: Type) -> bool {
        match kind {
            Type::Enum(declared) => self.enums[declared].is_null,
            Type::Message(message) => self.messages[message].form == Form::Value,
            _ => false,
        }
    }
}

impl Message {
    pub(super) fn position(&self, number: u32) -> Option<usize> {
        self.fields.binary_search_by_key(&number, |field| field.number).ok()
    }
}

impl Type {
    pub(super) fn wire(self) -> Wire {
        match self {
            Self::Double | Self::Fixed64 | Self::Sfixed64 => Wire::Fixed64,
            Self::Float | Self::Fixed32 | Self::Sfixed32 => Wire::Fixed32,
            Self::String | Self::Bytes | Self::Message(_) => Wire::Delimited,
            Self::Group(_) => Wire::Group,
            _ => Wire::Varint,
        }
    }

    pub(super) fn is_packable(self) -> bool {
        !matches!(self.wire(), Wire::Delimited | Wire::Group)
    }
}

impl Enum {
    fn new(declared: &EnumDescriptor) -> Self {
        let constants = declared.enum_descriptor_proto().value.iter();
        Self {
            name: declared.full_name().to_owned(),
            names: constants.clone().rev().map(|value| (value.number(), value.name().to_owned())).collect(),
            numbers: constants.map(|value| (value.name().to_owned(), value.number())).collect(),
            is_null: declared.full_name() == "google.protobuf.NullValue",
        }
    }
}

/// The positions of all types in a [`Layout`].
struct Names {
    messages: HashMap<String, usize>,
    enums: HashMap<String, usize>,
}

impl Names {
    fn message(&self, message: &MessageDescriptor) -> Message {
        let mut fields = Vec::new();
        for field in message.fields() {
            let proto = field.field_descriptor_proto();
            let shape = match proto.oneof_index.filter(|_| !proto.proto3_optional()) {
                _ if field.is_map() => Shape::Map,
                _ if field.is_list() => list(field.is_packed()),
                _ if field.is_required() => Shape::Required,
                Some(oneof) => Shape::Oneof(oneof),
                None if !field.supports_presence() => Shape::Implicit,
                None if matches!(
                    proto.type_name(),
                    ".google.protobuf.Value" | ".google.protobuf.NullValue"
                ) =>
                {
                    Shape::Omitted
                }
                None => Shape::Optional,
            };
            let (number, kind) = (field.number(), self.kind(&field.kind(), field.is_group()));
            fields.push((
                Field { number, name: field.name().to_owned(), kind, shape },
                field.json_name().to_owned(),
            ));
        }
        for field in message.extensions() {
            let shape = if field.is_list() { list(field.is_packed()) } else { Shape::Omitted };
            let (name, kind) = (field.json_name().to_owned(), self.kind(&field.kind(), field.is_group()));
            fields.push((Field { number: field.number(), name: name.clone(), kind, shape }, name));
        }
        fields.sort_by_key(|(field, _)| field.number);
        fields.dedup_by_key(|(field, _)| field.number);
        let (fields, json_names): (Vec<_>, Vec<_>) = fields.into_iter().unzip();
        let names = fields.iter().map(|field| field.name.clone()).zip(0..);
        Message {
            name: message.full_name().to_owned(),
            form: form(message),
            by_name: json_names.into_iter().zip(0..).chain(names).collect(),
            required: (0..fields.len())
                .filter(|position| fields[*position].shape == Shape::Required)
                .collect(),
            fields,
            nested: message.child_messages().map(|nested| self.messages[nested.full_name()]).collect(),
        }
    }

    fn kind(&self, kind: &Kind, is_group: bool) -> Type {
        match kind {
            Kind::Double => Type::Double,
            Kind::Float => Type::Float,
            Kind::Int32 => Type::Int32,
            Kind::Int64 => Type::Int64,
            Kind::Uint32 => Type::Uint32,
            Kind::Uint64 => Type::Uint64,
            Kind::Sint32 => Type::Sint32,
            Kind::Sint64 => Type::Sint64,
            Kind::Fixed32 => Type::Fixed32,
            Kind::Fixed64 => Type::Fixed64,
            Kind::Sfixed32 => Type::Sfixed32,
            Kind::Sfixed64 => Type::Sfixed64,
            Kind::Bool => Type::Bool,
            Kind::String => Type::String,
            Kind::Bytes => Type::Bytes,
            Kind::Enum(declared) => Type::Enum(self.enums[declared.full_name()]),
            Kind::Message(message) if is_group => Type::Group(self.messages[message.full_name()]),
            Kind::Message(message) => Type::Message(self.messages[message.full_name()]),
        }
    }
}

fn list(is_packed: bool) -> Shape {
    if is_packed { Shape::Packed } else { Shape::List }
}

fn form(message: &MessageDescriptor) -> Form {
    let form = match (message.package_name(), message.name()) {
        _ if message.is_map_entry() => return Form::MapEntry,
        ("google.protobuf", "Struct" | "ListValue") => Form::Collection,
        ("google.protobuf", "Value") => Form::Value,
        ("google.protobuf", "Any") => Form::Any,
        ("google.protobuf", "Timestamp") => Form::Timestamp,
        ("google.protobuf", "Duration") => Form::Duration,
        ("google.protobuf", "FieldMask") => Form::FieldMask,
        ("google.protobuf", _) if message.parent_file().name() == "google/protobuf/wrappers.proto" => {
            Form::Wrapper
        }
        ("google.type", "Date") => Form::Date,
        ("google.type", "TimeOfDay") => Form::TimeOfDay,
        ("confluent.type", "Decimal") => Form::Decimal,
        _ => return Form::Object,
    };
    // A schema can declare a message of the same name with other fields.
    if builtin::file(message.parent_file().name()).is_some() { form } else { Form::Object }
}
