//! Prints a compiled file as .proto text. That text is the normal form of the schema.
//!
//! It has no comments, its type names are absolute, and imports, options, fields and reserved numbers are sorted.
//! Messages keep their order, because a record names its message by position.

use std::collections::{HashSet, VecDeque};

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind, MapKey,
    MessageDescriptor, OneofDescriptor, ServiceDescriptor, Syntax, Value,
};

use crate::avro::camel_case;

const FIELD_NUMBER_MAX: i64 = (1 << 29) - 1;

pub(super) fn print(file: &FileDescriptor) -> String {
    print_with(file, false)
}

/// Returns the text to store for a descriptor. Its sender counts the entries of maps among the nested messages, and Java's
/// deserializer counts the messages of the text. If that could give another message, the text declares the entries.
pub(super) fn print_descriptor(file: &FileDescriptor) -> String {
    let is_shifted = |message: MessageDescriptor| {
        let after_map = message.child_messages().skip_while(|nested| !nested.is_map_entry());
        message.parent_file() == *file && after_map.filter(|nested| !nested.is_map_entry()).count() > 1
    };
    print_with(file, file.parent_pool().all_messages().any(is_shifted))
}

fn print_with(file: &FileDescriptor, declares_entries: bool) -> String {
    let mut printer =
        Printer { file, text: String::new(), depth: 0, groups: HashSet::new(), declares_entries };
    let pool = file.parent_pool();
    let fields = pool.all_messages().flat_map(|message| message.fields().collect::<Vec<_>>());
    let groups = fields.filter(FieldDescriptor::is_group).map(|field| field.kind());
    let groups =
        groups.chain(pool.all_extensions().filter(|field| field.is_group()).map(|field| field.kind()));
    printer.groups = groups.map(|kind| type_name(&kind)).collect();
    printer.print_file();
    printer.text
}

/// Returns the name of a type as .proto text has it.
pub(super) fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(declared) => format!(".{}", declared.full_name()),
        scalar => format!("{scalar:?}"),
    }
}

/// A field of a message, or an extension.
struct Field<'a> {
    proto: &'a FieldDescriptorProto,
    kind: Kind,
    is_group: bool,
    default: Value,
    options: DynamicMessage,
}

struct Printer<'a> {
    file: &'a FileDescriptor,
    text: String,
    depth: usize,
    /// The messages that are declared by a `group` field.
    groups: HashSet<String>,
    /// True if a map is printed as a repeated message with `option map_entry`.
    declares_entries: bool,
}

impl Printer<'_> {
    fn line(&mut self, line: &str) {
        self.text.push_str(&"  ".repeat(self.depth));
        self.text.push_str(line);
        self.text.push('\n');
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self)) {
        if self.depth == 0 {
            self.text.push('\n');
        }
        self.line(&format!("{head} {{"));
        self.depth += 1;
        body(self);
        self.depth -= 1;
        self.line("}");
    }

    fn print_file(&mut self) {
        let (file, proto) = (self.file, self.file.file_descriptor_proto());
        self.line(if file.syntax() == Syntax::Proto3 {
            "syntax = \"proto3\";"
        } else {
            "syntax = \"proto2\";"
        });
        if !file.package_name().is_empty() {
            self.line(&format!("package {};", file.package_name()));
        }
        let mut imports: Vec<_> = proto.dependency.iter().zip(0..).collect();
        imports.sort_unstable();
        for (name, index) in imports {
            let kind =
                match (proto.public_dependency.contains(&index), proto.weak_dependency.contains(&index)) {
                    (true, _) => "public ",
                    (_, true) => "weak ",
                    _ => "",
                };
            self.line(&format!("import {kind}{};", quoted(name.as_bytes())));
        }
        self.print_options(&file.options());
        let mut messages = self.declared(file.messages());
        self.print_extensions(file.extensions().collect(), &mut messages);
        messages.iter().flatten().for_each(|message| self.print_message(message));
        file.enums().for_each(|declared| self.print_enum(&declared));
        file.services().for_each(|service| self.print_service(&service));
    }

    fn declared(&self, messages: impl Iterator<Item = MessageDescriptor>) -> Declared {
        let is_declared = |message: &MessageDescriptor| {
            (self.declares_entries || !message.is_map_entry())
                && !self.groups.contains(&format!(".{}", message.full_name()))
        };
        messages.map(|message| is_declared(&message).then_some(message)).collect()
    }

    fn print_to_next_gap(&mut self, messages: &mut Declared) {
        while let Some(Some(message)) = messages.pop_front() {
            self.print_message(&message);
        }
    }

    fn print_message(&mut self, message: &MessageDescriptor) {
        self.block(&format!("message {}", message.name()), |printer| printer.print_body(message));
    }

    fn print_body(&mut self, message: &MessageDescriptor) {
        self.print_options(&message.options());
        let mut nested = self.declared(message.child_messages());
        let mut fields: Vec<_> = message.fields().collect();
        fields.sort_by_key(FieldDescriptor::number);
        let mut printed_oneofs = HashSet::new();
        for field in fields {
            match field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional()) {
                None => {
                    if (field.is_map() && !self.declares_entries) || field.is_group() {
                        self.print_to_next_gap(&mut nested);
                    }
                    self.print_own_field(&field);
                }
                Some(oneof) if printed_oneofs.insert(oneof.name().to_owned()) => {
                    oneof
                        .fields()
                        .filter(FieldDescriptor::is_group)
                        .for_each(|_| self.print_to_next_gap(&mut nested));
                    self.print_oneof(&oneof);
                }
                Some(_) => {}
            }
        }
        self.print_extensions(message.child_extensions().collect(), &mut nested);
        nested.iter().flatten().for_each(|message| self.print_message(message));
        message.child_enums().for_each(|declared| self.print_enum(&declared));
        let proto = message.descriptor_proto();
        let extensions = proto.extension_range.iter().map(|range| (range.start(), range.end() - 1));
        self.print_ranges("extensions", extensions, FIELD_NUMBER_MAX);
        let reserved = proto.reserved_range.iter().map(|range| (range.start(), range.end() - 1));
        self.print_ranges("reserved", reserved, FIELD_NUMBER_MAX);
        self.print_reserved_names(&proto.reserved_name);
    }

    fn print_oneof(&mut self, oneof: &OneofDescriptor) {
        let mut fields: Vec<_> = oneof.fields().collect();
        fields.sort_by_key(FieldDescriptor::number);
        self.block(&format!("oneof {}", oneof.name()), |printer| {
            printer.print_options(&oneof.options());
            fields.iter().for_each(|field| printer.print_own_field(field));
        });
    }

    fn print_own_field(&mut self, field: &FieldDescriptor) {
        self.print_field(&Field {
            proto: field.field_descriptor_proto(),
            kind: field.kind(),
            is_group: field.is_group(),
            default: field.default_value(),
            options: field.options(),
        });
    }

    fn print_extensions(&mut self, mut extensions: Vec<ExtensionDescriptor>, siblings: &mut Declared) {
        extensions.sort_by_key(|field| (field.containing_message().full_name().to_owned(), field.number()));
        for field in extensions {
            if field.is_group() {
                self.print_to_next_gap(siblings);
            }
            self.block(&format!("extend .{}", field.containing_message().full_name()), |printer| {
                printer.print_field(&Field {
                    proto: field.field_descriptor_proto(),
                    kind: field.kind(),
                    is_group: field.is_group(),
                    default: field.default_value(),
                    options: field.options(),
                });
            });
        }
    }

    fn print_field(&mut self, field: &Field) {
        let Field { proto, kind, .. } = field;
        let mut options = Vec::new();
        if proto.default_value.is_some() {
            options.push(format!("default = {}", value(&field.default, kind)));
        }
        if proto.json_name.is_some() && proto.json_name() != camel_case(proto.name()) {
            options.push(format!("json_name = {}", quoted(proto.json_name().as_bytes())));
        }
        options.extend(self.options(&field.options));
        let (name, end) = (proto.name(), format!("= {}{}", proto.number(), bracketed(&options)));
        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if proto.proto3_optional() => "optional ",
            Label::Optional if proto.oneof_index.is_some() || self.file.syntax() == Syntax::Proto3 => "",
            Label::Optional => "optional ",
        };
        match kind.as_message() {
            Some(group) if field.is_group => {
                self.block(&format!("{label}group {} {end}", group.name()), |printer| {
                    printer.print_body(group)
                });
            }
            Some(entry) if entry.is_map_entry() && !self.declares_entries => {
                let (key, value) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
                self.line(&format!("map<{}, {}> {name} {end};", type_name(&key), type_name(&value)));
            }
            _ => self.line(&format!("{label}{} {name} {end};", type_name(kind))),
        }
    }

    fn print_enum(&mut self, declared: &EnumDescriptor) {
        self.block(&format!("enum {}", declared.name()), |printer| {
            printer.print_options(&declared.options());
            let proto = declared.enum_descriptor_proto();
            for constant in proto.value.iter().filter_map(|value| declared.get_value_by_name(value.name())) {
                let options = bracketed(&printer.options(&constant.options()));
                printer.line(&format!("{} = {}{options};", constant.name(), constant.number()));
            }
            let reserved = proto.reserved_range.iter().map(|range| (range.start(), range.end()));
            printer.print_ranges("reserved", reserved, i32::MAX.into());
            printer.print_reserved_names(&proto.reserved_name);
        });
    }

    fn print_service(&mut self, service: &ServiceDescriptor) {
        self.block(&format!("service {}", service.name()), |printer| {
            printer.print_options(&service.options());
            for method in service.methods() {
                let side = |is_stream, message: MessageDescriptor| {
                    format!("({}.{})", if is_stream { "stream " } else { "" }, message.full_name())
                };
                let input = side(method.is_client_streaming(), method.input());
                let output = side(method.is_server_streaming(), method.output());
                let head = format!("rpc {}{input} returns {output}", method.name());
                if printer.options(&method.options()).is_empty() {
                    printer.line(&format!("{head};"));
                } else {
                    printer.block(&head, |printer| printer.print_options(&method.options()));
                }
            }
        });
    }

    /// Each range is its first and its last number.
    fn print_ranges(&mut self, keyword: &str, ranges: impl Iterator<Item = (i32, i32)>, max: i64) {
        let mut ranges: Vec<_> = ranges.map(|(first, last)| (i64::from(first), i64::from(last))).collect();
        ranges.sort_unstable();
        for run in ranges.chunk_by(|left, right| left.1 + 1 == right.0) {
            match (run[0].0, run[run.len() - 1].1) {
                (first, last) if first == last => self.line(&format!("{keyword} {first};")),
                (first, last) if last >= max => self.line(&format!("{keyword} {first} to max;")),
                (first, last) => self.line(&format!("{keyword} {first} to {last};")),
            }
        }
    }

    fn print_reserved_names(&mut self, names: &[String]) {
        let mut names: Vec<_> = names.iter().map(|name| quoted(name.as_bytes())).collect();
        names.sort_unstable();
        names.iter().for_each(|name| self.line(&format!("reserved {name};")));
    }

    fn print_options(&mut self, options: &DynamicMessage) {
        self.options(options).iter().for_each(|option| self.line(&format!("option {option};")));
    }

    /// Returns `NAME = VALUE` for each option.
    fn options(&self, options: &DynamicMessage) -> Vec<String> {
        let extension = |name: &str| {
            // `confluent.field_meta` in the package `io.confluent` would mean `io.confluent.field_meta`.
            let first = name.split('.').next();
            let is_shadowed = self.file.package_name().split('.').skip(1).any(|part| Some(part) == first);
            format!("({}{name})", if is_shadowed { "." } else { "" })
        };
        members(options, &extension).into_iter().map(|(name, value)| format!("{name} = {value}")).collect()
    }
}

/// Returns the name and the text of each value in a message. A repeated field comes once for each of its values.
fn members(message: &DynamicMessage, extension: &dyn Fn(&str) -> String) -> Vec<(String, String)> {
    let fields = message.fields().map(|(field, content)| match field.kind() {
        Kind::Message(group) if field.is_group() => (group.name().to_owned(), field.kind(), content),
        kind => (field.name().to_owned(), kind, content),
    });
    let extensions =
        message.extensions().map(|(field, content)| (extension(field.full_name()), field.kind(), content));
    let mut members = Vec::new();
    for (name, kind, content) in fields.chain(extensions) {
        let texts = match (content, kind.as_message()) {
            (Value::List(items), _) => items.iter().map(|item| value(item, &kind)).collect(),
            (Value::Map(entries), Some(entry)) => {
                let kind = entry.map_entry_value_field().kind();
                let text = |(key, item): (&MapKey, _)| {
                    format!("{{ key: {}, value: {} }}", value(&key.clone().into(), &kind), value(item, &kind))
                };
                let mut texts: Vec<_> = entries.iter().map(text).collect();
                texts.sort_unstable();
                texts
            }
            _ => vec![value(content, &kind)],
        };
        members.extend(texts.into_iter().map(|text| (name.clone(), text)));
    }
    members
}

/// Returns a single value in Protobuf's text format.
fn value(value: &Value, kind: &Kind) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => format!("{value:?}").to_lowercase(),
        Value::F64(value) => format!("{value:?}").to_lowercase(),
        Value::String(text) => quoted(text.as_bytes()),
        Value::Bytes(bytes) => quoted(bytes),
        Value::EnumNumber(number) => {
            let constant = kind.as_enum().and_then(|declared| declared.get_value(*number));
            constant.map_or_else(|| number.to_string(), |constant| constant.name().to_owned())
        }
        Value::Message(message) => {
            let members = members(message, &|name| format!("[{name}]"));
            let members: Vec<_> = members.iter().map(|(name, text)| format!(" {name}: {text}")).collect();
            format!("{{{} }}", members.join(","))
        }
        Value::List(_) | Value::Map(_) => "[]".to_owned(),
    }
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn quoted(bytes: &[u8]) -> String {
    let octal = |byte: &u8| format!("\\{byte:03o}");
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' => text.extend(['\\', character]),
                '\n' => text.push_str("\\n"),
                _ if character.is_ascii_control() => text.push_str(&octal(&(character as u8))),
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(octal));
    }
    text + "\""
}

/// Messages that are yet to be printed, in their order. `None` is a map entry or a group, which its field declares.
type Declared = VecDeque<Option<MessageDescriptor>>;
