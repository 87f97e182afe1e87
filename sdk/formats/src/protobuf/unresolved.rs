//! Removes the imports and options that other registries accept without resolving them. No record depends on them.

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

pub(super) const META_FILE: &str = "confluent/meta.proto";
/// The options that decide how a record is written, or whether the file is valid.
const NEEDED: [&str; 4] = ["allow_alias", "map_entry", "message_set_wire_format", "packed"];

/// Removes the imports that are not known, and returns the first of them.
pub(super) fn remove_imports(
    file: &mut FileDescriptorProto,
    is_known: impl Fn(&str) -> bool,
) -> Option<String> {
    let mut first = None;
    let mut places = Vec::new();
    for name in std::mem::take(&mut file.dependency) {
        if is_known(&name) {
            places.push(Some(file.dependency.len() as i32));
            file.dependency.push(name);
        } else {
            places.push(None);
            first.get_or_insert(name);
        }
    }
    for indexes in [&mut file.public_dependency, &mut file.weak_dependency] {
        *indexes = indexes.iter().filter_map(|index| *places.get(*index as usize)?).collect();
    }
    first
}

/// Removes all options but the needed ones and Confluent's, whose tags tell serializers which fields to encrypt. Returns
/// true if the file has one of Confluent's.
pub(super) fn remove_options(file: &mut FileDescriptorProto) -> bool {
    let mut lists = Vec::new();
    lists.extend(file.options.as_mut().map(|options| &mut options.uninterpreted_option));
    for field in &mut file.extension {
        lists.extend(field.options.as_mut().map(|options| &mut options.uninterpreted_option));
    }
    for service in &mut file.service {
        service.options = None;
        service.method.iter_mut().for_each(|method| method.options = None);
    }
    collect_options(&mut file.message_type, &mut file.enum_type, &mut lists);
    let mut has_meta = false;
    for list in lists {
        list.retain(|option| {
            let Some(name) = option.name.first() else { return false };
            let is_meta = name.name_part.starts_with(".confluent.");
            has_meta |= is_meta;
            is_meta || (!name.is_extension && NEEDED.contains(&name.name_part.as_str()))
        });
    }
    has_meta
}

fn collect_options<'a>(
    messages: &'a mut [DescriptorProto],
    enums: &'a mut [EnumDescriptorProto],
    lists: &mut Vec<&'a mut Vec<UninterpretedOption>>,
) {
    for declared in enums {
        lists.extend(declared.options.as_mut().map(|options| &mut options.uninterpreted_option));
        for value in &mut declared.value {
            lists.extend(value.options.as_mut().map(|options| &mut options.uninterpreted_option));
        }
    }
    for message in messages {
        lists.extend(message.options.as_mut().map(|options| &mut options.uninterpreted_option));
        for field in message.field.iter_mut().chain(&mut message.extension) {
            lists.extend(field.options.as_mut().map(|options| &mut options.uninterpreted_option));
        }
        for oneof in &mut message.oneof_decl {
            lists.extend(oneof.options.as_mut().map(|options| &mut options.uninterpreted_option));
        }
        for range in &mut message.extension_range {
            lists.extend(range.options.as_mut().map(|options| &mut options.uninterpreted_option));
        }
        collect_options(&mut message.nested_type, &mut message.enum_type, lists);
    }
}
