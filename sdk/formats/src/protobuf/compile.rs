//! Compiles a schema with its imports, from .proto text or from a FileDescriptorProto in base64.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, FileDescriptor};
use protox::file::File;

use super::guard::{self, Guard};
use super::unresolved::{self, META_FILE};
use super::{builtin, wire};
use crate::error::{Result, SchemaError};

/// The file name of the schema itself. Confluent's registry gives it the same.
const ROOT: &str = "default";
/// Longest chain of imports.
const IMPORT_DEPTH_MAX: usize = 64;
/// Most chains of `import public` that begin at one file. prost-reflect follows each of them.
const PUBLIC_CHAINS_MAX: usize = 1000;
/// Longest text whose errors of names and types get a line. Finding lines takes quadratic time.
const LOCATED_BYTES_MAX: usize = 16 << 10;

pub(super) struct Compiled {
    pub(super) file: FileDescriptor,
    /// The error for an import or an option that can't be resolved. `file` then lacks most options.
    pub(super) flaw: Option<SchemaError>,
}

/// `references` has the text of each reference by its name.
pub(super) fn compile(text: &str, references: &HashMap<&str, &str>) -> Result<Compiled, SchemaError> {
    let mut compiler = Compiler {
        references,
        pool: DescriptorPool::new(),
        guard: Guard::default(),
        importers: Vec::new(),
        public_chains: HashMap::new(),
    };
    let mut source = Source::read(ROOT, text).map_err(SchemaError::new)?;
    // Serializers that don't skip known types register descriptor.proto. Options work only with our copy of it.
    if source.file.package() == "google.protobuf"
        && source.file.message_type.iter().any(|message| message.name() == "FileDescriptorSet")
        && let Some(file) = builtin::file("google/protobuf/descriptor.proto")
    {
        source = Source { file, encoded: None, has_lines: false };
    } else {
        compiler.guard.check(&source.file).map_err(SchemaError::new)?;
    }
    let flaw = compiler.add(ROOT, source)?;
    let file = compiler.pool.get_file_by_name(ROOT).ok_or_else(|| SchemaError::new("the schema is empty"))?;
    Ok(Compiled { file, flaw })
}

/// Returns the bytes of a schema that is written in base64. Text with a declaration is never base64.
pub(super) fn binary(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_start_matches('\u{feff}').trim().replace(['\r', '\n'], "");
    STANDARD_PAD_INDIFFERENT.decode(text).ok().filter(|bytes| !bytes.is_empty())
}

/// A file whose names are not resolved yet.
struct Source {
    file: FileDescriptorProto,
    /// The file as it was sent, if that was binary: `file` lacks the custom options.
    encoded: Option<Vec<u8>>,
    has_lines: bool,
}

impl Source {
    fn read(name: &str, text: &str) -> Result<Self, String> {
        const EDITIONS: &str = "Protobuf editions are not supported: use syntax = \"proto3\" or \"proto2\"";
        const BAD_NAME: &str = "invalid import or group: an import names a reference, and is no URL or path \
            with `..`; the name of a group begins with a capital";
        if let Some(encoded) = binary(text) {
            let file = FileDescriptorProto::decode(encoded.as_slice()).map_err(|error| {
                format!("the schema is neither .proto text nor a FileDescriptorProto in base64: {error}")
            })?;
            return match file.syntax.as_deref() {
                None | Some("proto2" | "proto3") => {
                    let encoded = without_source_info(&encoded).map_err(|error| error.to_string())?;
                    Ok(Self { file, encoded: Some(encoded), has_lines: false })
                }
                Some("editions") => Err(EDITIONS.to_owned()),
                Some(other) => Err(format!("the syntax {other:.40} is neither proto2 nor proto3")),
            };
        }
        let text = text.trim_start_matches('\u{feff}');
        if text.trim().is_empty() {
            return Err("the schema is empty".to_owned());
        }
        guard::check_text(text)?;
        let file = File::from_source(name, text).map_err(|error| match located(name, &error) {
            message if message.ends_with("found 'edition'") => EDITIONS.to_owned(),
            // protox has the same message for the name of a group, and for the path of an import.
            message if message.ends_with("invalid group name") => {
                message.replace("invalid group name", BAD_NAME)
            }
            message => message,
        })?;
        let mut file: FileDescriptorProto = file.into();
        shorten_defaults(&mut file.extension, &mut file.message_type);
        builtin::make_names_absolute(&mut file);
        Ok(Self { file, encoded: None, has_lines: text.len() <= LOCATED_BYTES_MAX })
    }
}

/// protox writes the default 1e100 with all its zeros, and Python refuses such a descriptor.
fn shorten_defaults(fields: &mut [FieldDescriptorProto], messages: &mut [DescriptorProto]) {
    let floats = fields.iter_mut().filter(|field| field.type_name.is_none());
    for field in floats.filter(|field| matches!(field.r#type(), Type::Float | Type::Double)) {
        if let (17.., Ok(number)) = (field.default_value().len(), field.default_value().parse::<f64>()) {
            field.default_value = Some(format!("{number:e}"));
        }
    }
    for message in messages {
        shorten_defaults(&mut message.field, &mut message.nested_type);
        shorten_defaults(&mut message.extension, &mut []);
    }
}

/// Returns a descriptor without its comments and positions, which prost-reflect would trust.
fn without_source_info(mut descriptor: &[u8]) -> Result<Vec<u8>> {
    const SOURCE_CODE_INFO: u32 = 9;
    let mut kept = Vec::new();
    while !descriptor.is_empty() {
        let before = descriptor;
        let (number, wire) = wire::read_tag(&mut descriptor)?;
        wire::read_value(number, wire, &mut descriptor)?;
        if number != SOURCE_CODE_INFO {
            kept.extend_from_slice(&before[..before.len() - descriptor.len()]);
        }
    }
    Ok(kept)
}

struct Compiler<'a> {
    references: &'a HashMap<&'a str, &'a str>,
    pool: DescriptorPool,
    guard: Guard,
    /// The files whose imports are being added.
    importers: Vec<String>,
    /// The number of chains of `import public`, for each file in the pool.
    public_chains: HashMap<String, usize>,
}

impl Compiler<'_> {
    fn import(&mut self, name: &str) -> Result<(), SchemaError> {
        if self.public_chains.contains_key(name) {
            return Ok(());
        }
        if self.importers.iter().any(|importer| importer == name) {
            return Err(SchemaError::new(format!("import {name:?} leads back to itself")));
        }
        if self.importers.len() > IMPORT_DEPTH_MAX {
            return Err(SchemaError::new(format!(
                "import {name:?} is more than {IMPORT_DEPTH_MAX} imports away"
            )));
        }
        // A reference does not replace a built-in file: the JSON form relies on the fields of these.
        let source = match (builtin::file(name), self.references.get(name)) {
            (Some(file), _) => Source { file, encoded: None, has_lines: false },
            (None, Some(text)) => Source::read(name, text)
                .and_then(|source| self.guard.check(&source.file).map(|()| source))
                .map_err(|error| SchemaError::new(format!("import {name:?}: {error}")))?,
            (None, None) => return Err(missing_import(name)),
        };
        self.add(name, source).map(drop)
    }

    /// Adds a file with its imports, and returns its flaw.
    fn add(&mut self, name: &str, mut source: Source) -> Result<Option<SchemaError>, SchemaError> {
        let mut imports: Vec<_> = source.file.dependency.iter().collect();
        imports.sort_unstable();
        if let Some(pair) = imports.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(SchemaError::new(format!("import {:?} is listed twice", pair[0])));
        }
        if source.encoded.is_some() {
            self.add_imports(name, &source.file)?;
            return self.add_file(name, &mut source).map(|()| None);
        }
        let is_known = |import: &str| {
            self.references.contains_key(import)
                || self.public_chains.contains_key(import)
                || builtin::file(import).is_some()
        };
        let missing = unresolved::remove_imports(&mut source.file, is_known).as_deref().map(missing_import);
        self.add_imports(name, &source.file)?;
        let Err(error) = self.add_file(name, &mut source) else { return Ok(missing) };
        let flaw = missing.unwrap_or(error);
        let file = &mut source.file;
        if unresolved::remove_options(file) && !file.dependency.iter().any(|import| import == META_FILE) {
            self.import(META_FILE)?;
            file.dependency.push(META_FILE.to_owned());
        }
        match self.add_file(name, &mut source) {
            Ok(()) => Ok(Some(flaw)),
            Err(_) => Err(flaw),
        }
    }

    fn add_imports(&mut self, name: &str, file: &FileDescriptorProto) -> Result<(), SchemaError> {
        self.importers.push(name.to_owned());
        file.dependency.iter().try_for_each(|import| self.import(import))?;
        self.importers.pop();
        let public = file.public_dependency.iter().filter_map(|index| file.dependency.get(*index as usize));
        let chains = 1 + public.filter_map(|import| self.public_chains.get(import)).sum::<usize>();
        if chains > PUBLIC_CHAINS_MAX {
            return Err(SchemaError::new(format!(
                "more than {PUBLIC_CHAINS_MAX} chains of `import public` begin at {name:?}"
            )));
        }
        self.public_chains.insert(name.to_owned(), chains);
        Ok(())
    }

    fn add_file(
        &mut self,
        name: &str,
        Source { file, encoded, has_lines }: &mut Source,
    ) -> Result<(), SchemaError> {
        file.name = Some(name.to_owned());
        let lines = file.source_code_info.take().filter(|_| *has_lines);
        let added = match encoded {
            Some(encoded) => {
                // Protobuf keeps the last value of a field, so the appended name replaces the old one.
                encoded.extend(
                    FileDescriptorProto { name: file.name.clone(), ..Default::default() }.encode_to_vec(),
                );
                self.pool.decode_file_descriptor_proto(encoded.as_slice())
            }
            None => self.pool.add_file_descriptor_proto(file.clone()),
        };
        added.map_err(|error| {
            let with_lines = lines.and_then(|lines| {
                let file = FileDescriptorProto { source_code_info: Some(lines), ..file.clone() };
                self.pool.add_file_descriptor_proto(file).err()
            });
            SchemaError::new(located(name, &with_lines.unwrap_or(error)))
        })
    }
}

fn missing_import(name: &str) -> SchemaError {
    SchemaError::missing_reference(format!("import {name:?} is not built in: add a reference with this name"))
}

/// Errors of protox and prost-reflect have their position only in their debug form, `FILE:LINE:COLUMN: TEXT`.
fn located(name: &str, error: &impl std::fmt::Debug) -> String {
    let text = format!("{error:?}");
    let rest = text.strip_prefix(name).and_then(|rest| rest.strip_prefix(':')).unwrap_or(&text);
    let file = if name == ROOT { String::new() } else { format!("{name}: ") };
    match rest.splitn(3, ':').collect::<Vec<_>>().as_slice() {
        [line, column, message] if line.parse::<u32>().is_ok() => {
            format!("{file}line {line}, column {column}: {:.600}", message.trim_start())
        }
        _ => format!("{file}{:.600}", rest.trim_start()),
    }
}
