//! Refuses files on which protox or prost-reflect would panic, overflow the stack, or work for minutes.

use std::collections::HashSet;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

/// Deepest nesting of brackets, and most parts of a name. An option can nest in both ways, and prost reads 100 levels.
const NESTING_MAX: usize = 32;
/// Longest full name. A descriptor repeats the name of a message for each of its fields.
const NAME_BYTES_MAX: usize = 512;
/// Most reserved and extension ranges of a message or enum. Each field is compared with each range.
const RANGES_MAX: usize = 1000;
/// Most extension ranges that share options. Each range gets a copy.
const RANGES_WITH_OPTIONS_MAX: usize = 16;
/// Most messages, fields, oneofs and constants of a schema with its imports. Each takes some kilobytes to compile.
const DECLARATIONS_MAX: usize = 50_000;

/// Checks the nesting of text, before it is parsed.
pub(super) fn check_text(text: &str) -> Result<(), String> {
    let bytes = text.as_bytes();
    let (mut at, mut depth, mut dots, mut commas) = (0, 0_usize, 0, 0);
    while let Some(&byte) = bytes.get(at) {
        at += 1;
        match (byte, bytes.get(at)) {
            (b'"' | b'\'', _) => {
                while bytes.get(at).is_some_and(|next| *next != byte && *next != b'\n') {
                    at += if bytes[at] == b'\\' { 2 } else { 1 };
                }
                at += 1;
            }
            (b'#', _) | (b'/', Some(b'/')) => at = text[at..].find('\n').map_or(text.len(), |end| at + end),
            (b'/', Some(b'*')) => at = text[at + 1..].find("*/").map_or(text.len(), |end| at + end + 3),
            (b'[', _) if commas >= RANGES_WITH_OPTIONS_MAX => {
                return Err(format!(
                    "more than {RANGES_WITH_OPTIONS_MAX} extension ranges share options: split the statement"
                ));
            }
            (b'{' | b'[' | b'<', _) => (depth, commas) = (depth + 1, 0),
            (b'}' | b']' | b'>', _) => (depth, dots, commas) = (depth.saturating_sub(1), 0, 0),
            (b';' | b':' | b'=', _) => (dots, commas) = (0, 0),
            (b',', _) => (dots, commas) = (0, commas + 1),
            (b'.', _) => dots += 1,
            _ => {}
        }
        if depth > NESTING_MAX || dots > NESTING_MAX {
            let line = bytes[..at].iter().filter(|byte| **byte == b'\n').count() + 1;
            return Err(format!(
                "line {line} is nested more than {NESTING_MAX} levels deep: declare messages side by side"
            ));
        }
    }
    Ok(())
}

/// Checks the descriptors of a schema and its imports, before their names are resolved.
#[derive(Default)]
pub(super) struct Guard {
    /// The kind and number of each custom option.
    options: HashSet<(String, i32)>,
    declarations: usize,
}

impl Guard {
    pub(super) fn check(&mut self, file: &FileDescriptorProto) -> Result<(), String> {
        let scope = file
            .package()
            .split('.')
            .filter(|_| !file.package().is_empty())
            .try_fold(String::new(), |scope, part| full_name(&scope, part))?;
        check_options(file.options.iter().flat_map(|options| &options.uninterpreted_option))?;
        for service in &file.service {
            let name = full_name(&scope, service.name())?;
            check_options(service.options.iter().flat_map(|options| &options.uninterpreted_option))?;
            for method in &service.method {
                full_name(&name, method.name())?;
                check_options(method.options.iter().flat_map(|options| &options.uninterpreted_option))?;
            }
        }
        file.extension.iter().try_for_each(|field| self.check_field(&scope, field))?;
        file.enum_type.iter().try_for_each(|declared| check_enum(&scope, declared))?;
        file.message_type.iter().try_for_each(|message| self.check_message(&scope, message, 1))?;
        let methods: usize = file.service.iter().map(|service| 1 + service.method.len()).sum();
        self.declarations +=
            methods + file.extension.len() + declarations(&file.enum_type, &file.message_type);
        if self.declarations > DECLARATIONS_MAX {
            return Err(format!(
                "the schema and its imports declare more than {DECLARATIONS_MAX} messages, fields and constants: \
                 import only the files that it needs"
            ));
        }
        Ok(())
    }

    fn check_message(&mut self, scope: &str, message: &DescriptorProto, depth: usize) -> Result<(), String> {
        let name = full_name(scope, message.name())?;
        if depth > NESTING_MAX {
            return Err(format!("message {name} is nested more than {NESTING_MAX} levels deep"));
        }
        if name.starts_with("google.protobuf.") && name.ends_with("Options") {
            return Err(format!("message {name} is built in: import google/protobuf/descriptor.proto"));
        }
        if is_map_entry(message) && !has_key_and_value(message) {
            return Err(format!("map entry {name} must have only the fields key = 1 and value = 2"));
        }
        let reserved = message.reserved_range.iter().map(|range| (range.start(), range.end()));
        let ranges = reserved.chain(message.extension_range.iter().map(|range| (range.start(), range.end())));
        check_ranges(&name, ranges.map(|(start, end)| (start.into(), i64::from(end) - 1)).collect())?;
        check_options(message.options.iter().flat_map(|options| &options.uninterpreted_option))?;
        let of_ranges = message.extension_range.iter().flat_map(|range| &range.options);
        check_options(of_ranges.flat_map(|options| &options.uninterpreted_option))?;
        for oneof in &message.oneof_decl {
            full_name(&name, oneof.name())?;
            check_options(oneof.options.iter().flat_map(|options| &options.uninterpreted_option))?;
        }
        let reserved: HashSet<_> = message.reserved_name.iter().map(String::as_str).collect();
        if let Some(field) = message.field.iter().find(|field| reserved.contains(field.name())) {
            return Err(format!("field {name}.{} has a reserved name", field.name()));
        }
        message
            .field
            .iter()
            .chain(&message.extension)
            .try_for_each(|field| self.check_field(&name, field))?;
        message.enum_type.iter().try_for_each(|declared| check_enum(&name, declared))?;
        message.nested_type.iter().try_for_each(|nested| self.check_message(&name, nested, depth + 1))
    }

    fn check_field(&mut self, scope: &str, field: &FieldDescriptorProto) -> Result<(), String> {
        let name = full_name(scope, field.name())?;
        let extended = field.extendee().rsplit('.').next().unwrap_or_default();
        if extended.ends_with("Options") && !self.options.insert((extended.to_owned(), field.number())) {
            return Err(format!("option {name} has the number {}, as another option has", field.number()));
        }
        if field.label() == Label::Repeated && field.default_value.is_some() {
            return Err(format!("repeated field {name} has a default"));
        }
        check_options(field.options.iter().flat_map(|options| &options.uninterpreted_option))
    }
}

fn declarations(enums: &[EnumDescriptorProto], messages: &[DescriptorProto]) -> usize {
    let of_message = |message: &DescriptorProto| {
        let own = 1 + message.field.len() + message.extension.len() + message.oneof_decl.len();
        own + declarations(&message.enum_type, &message.nested_type)
    };
    enums.iter().map(|declared| 1 + declared.value.len()).chain(messages.iter().map(of_message)).sum()
}

fn check_enum(scope: &str, declared: &EnumDescriptorProto) -> Result<(), String> {
    let name = full_name(scope, declared.name())?;
    if declared.value.is_empty() {
        return Err(format!("enum {name} has no constant"));
    }
    let ranges = declared.reserved_range.iter().map(|range| (range.start().into(), range.end().into()));
    check_ranges(&name, ranges.collect())?;
    for value in &declared.value {
        full_name(scope, value.name())?;
        check_options(value.options.iter().flat_map(|options| &options.uninterpreted_option))?;
    }
    check_options(declared.options.iter().flat_map(|options| &options.uninterpreted_option))
}

/// Each range is its first and its last number.
fn check_ranges(owner: &str, mut ranges: Vec<(i64, i64)>) -> Result<(), String> {
    if ranges.len() > RANGES_MAX {
        return Err(format!("{owner} has more than {RANGES_MAX} ranges of numbers: join them with `to`"));
    }
    ranges.sort_unstable();
    if ranges.iter().any(|(first, last)| first > last) || ranges.windows(2).any(|pair| pair[0].1 >= pair[1].0)
    {
        return Err(format!("{owner} has ranges of numbers that overlap or are empty"));
    }
    Ok(())
}

/// The value of an option is text that is parsed later. A binary descriptor can have such text too.
fn check_options<'a>(mut options: impl Iterator<Item = &'a UninterpretedOption>) -> Result<(), String> {
    options.try_for_each(|option| match option.name.len() {
        1..=NESTING_MAX => check_text(option.aggregate_value()),
        parts => Err(format!("the name of an option has {parts} parts")),
    })
}

/// Java's serializers write a map as a repeated message with `option map_entry = true`.
fn is_map_entry(message: &DescriptorProto) -> bool {
    let is_set = |option: &UninterpretedOption| {
        option.name.iter().any(|part| part.name_part == "map_entry") && option.identifier_value() == "true"
    };
    let options = message.options.as_ref();
    options.is_some_and(|options| options.map_entry() || options.uninterpreted_option.iter().any(is_set))
}

fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let [key, value] = entry.field.as_slice() else { return false };
    let is_key = key.type_name.is_none() && !matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes);
    is_key
        && (key.name(), key.number(), key.label()) == ("key", 1, Label::Optional)
        && (value.name(), value.number(), value.label()) == ("value", 2, Label::Optional)
        && value.r#type() != Type::Group
        && entry.nested_type.is_empty()
        && entry.enum_type.is_empty()
}

fn full_name(scope: &str, name: &str) -> Result<String, String> {
    if scope.len() + name.len() >= NAME_BYTES_MAX {
        return Err(format!("the full name of {name:.40} is longer than {NAME_BYTES_MAX} bytes"));
    }
    let is_name = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    match scope {
        _ if !is_name => Err(format!("{name:?} is not a valid name")),
        "" => Ok(name.to_owned()),
        _ => Ok(format!("{scope}.{name}")),
    }
}
