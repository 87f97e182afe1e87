//! Finds the changes for which a schema can't read the records of another. Fields are matched by number.

use std::collections::{HashMap, HashSet};

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::print::type_name;

/// Returns a message for each reason why `reader` can't read what `writer` wrote.
pub(super) fn check(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<String> {
    if reader.package_name() != writer.package_name() {
        let (read, written) = (reader.package_name(), writer.package_name());
        return vec![format!("the package is {read:?} for the reader, but {written:?} for the writer")];
    }
    let mut problems = Vec::new();
    let mut pending: Vec<_> = writer.messages().collect();
    let mut seen = HashSet::new();
    while let Some(written) = pending.pop() {
        if written.is_map_entry() || !seen.insert(written.full_name().to_owned()) {
            continue;
        }
        let Some(read) = reader.parent_pool().get_message_by_name(written.full_name()) else {
            problems.push(format!("message {} is missing in the reader's schema", written.full_name()));
            continue;
        };
        if written.parent_file() == *writer {
            pending.extend(written.child_messages());
        }
        for field in written.fields() {
            match read.get_field(field.number()) {
                Some(other) => problems.extend(check_field(&other, &field, &mut pending)),
                None if field.is_required() => {
                    problems.push(format!("required {} is missing in the reader's schema", named(&field)));
                }
                None => {}
            }
        }
        for field in read.fields().filter(FieldDescriptor::is_required) {
            if !written.get_field(field.number()).is_some_and(|other| other.is_required()) {
                problems
                    .push(format!("{} is required for the reader, but not for the writer", named(&field)));
            }
        }
        check_oneofs(&read, &written, &mut problems);
    }
    problems.sort_unstable();
    problems
}

/// Adds the writer's message type to `pending`, because it may lie in a reference that has changed.
fn check_field(
    reader: &FieldDescriptor,
    writer: &FieldDescriptor,
    pending: &mut Vec<MessageDescriptor>,
) -> Option<String> {
    let (read, written) = (kinds(reader), kinds(writer));
    let is_same_encoding = read.iter().map(encoding).eq(written.iter().map(encoding));
    // A repeated number is written packed, which a reader of a single number skips.
    let is_delimited = matches!(writer.kind(), Kind::String | Kind::Bytes | Kind::Message(_));
    let loses_list = writer.is_list() && !reader.is_list() && !is_delimited;
    if !is_same_encoding || reader.is_group() != writer.is_group() || loses_list {
        let (read, written) = (declared_type(reader), declared_type(writer));
        return Some(format!("{} is {read} for the reader, but {written} for the writer", named(reader)));
    }
    pending.extend(written.iter().filter_map(Kind::as_message).cloned());
    None
}

/// Returns the type of a field, or the types of a map's key and value.
fn kinds(field: &FieldDescriptor) -> Vec<Kind> {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            vec![entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind()]
        }
        kind => vec![kind],
    }
}

/// Returns a name that is equal for types that can replace each other.
fn encoding(kind: &Kind) -> String {
    type_name(match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => &Kind::Int64,
        Kind::Sint32 => &Kind::Sint64,
        Kind::String => &Kind::Bytes,
        Kind::Sfixed32 => &Kind::Fixed32,
        Kind::Sfixed64 => &Kind::Fixed64,
        other => other,
    })
}

fn declared_type(field: &FieldDescriptor) -> String {
    let names: Vec<_> =
        kinds(field).iter().map(|kind| type_name(kind).trim_start_matches('.').to_owned()).collect();
    let names = names.join(", ");
    match () {
        () if field.is_map() => format!("map<{names}>"),
        () if field.is_group() => format!("group {names}"),
        () if field.is_list() => format!("repeated {names}"),
        () => names,
    }
}

fn named(field: &FieldDescriptor) -> String {
    format!("field {} (number {})", field.full_name(), field.number())
}

/// Returns the oneof of a field. The descriptor also has one for each `optional` field of proto3.
fn oneof_of(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
}

fn check_oneofs(reader: &MessageDescriptor, writer: &MessageDescriptor, problems: &mut Vec<String>) {
    let by_name: HashMap<_, _> = writer.oneofs().map(|oneof| (oneof.name().to_owned(), oneof)).collect();
    for oneof in reader.oneofs().filter(|oneof| !oneof.is_synthetic()) {
        let existing: Vec<_> = oneof.fields().filter_map(|field| writer.get_field(field.number())).collect();
        // A oneof that was renamed is found by its fields.
        let same_name = by_name.get(oneof.name()).filter(|other| !other.is_synthetic()).cloned();
        let before = same_name.or_else(|| existing.iter().find_map(oneof_of));
        let moved = existing.iter().filter(|field| before.is_none() || oneof_of(field) != before);
        let moved: Vec<_> = moved.map(FieldDescriptor::name).collect();
        if moved.len() > usize::from(before.is_none()) {
            problems.push(format!(
                "the reader's oneof {} has {}, which the writer can set together with its other fields",
                oneof.full_name(),
                moved.join(", ")
            ));
        }
        let numbers: HashSet<_> = oneof.fields().map(|field| field.number()).collect();
        let mut fields = before.iter().flat_map(OneofDescriptor::fields);
        if let Some(field) = fields.find(|field| !numbers.contains(&field.number())) {
            problems.push(format!("{} is missing in the reader's oneof {}", named(&field), oneof.name()));
        }
    }
}
