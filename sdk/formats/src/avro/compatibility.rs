//! Checks that a reader's schema resolves all values of a writer's schema, by the rules of the specification.
//!
//! Each pair of named types is compared once, from a queue. So neither recursion nor a long chain of records is a problem.

use std::collections::{BTreeSet, VecDeque};

use super::logical::Binary;
use super::names;
use super::resolve::Typed;
use super::types::{Enum, Named, Record, Shape, Type, Types, Union};
use crate::error::shortened;
use crate::limits::INCOMPATIBILITIES_MAX;

/// The most types, fields, symbols and aliases that one check visits.
const STEPS_MAX: usize = 5_000_000;
/// The most pairs of named types. Schemas have more pairs than types only if many names differ in the namespace alone.
const PAIRS_MAX: usize = 100_000;
/// A longer path of a field is cut in front.
const PATH_BYTES_MAX: usize = 200;

struct Check<'s> {
    readers: &'s Types,
    writers: &'s Types,
    seen: BTreeSet<(usize, usize)>,
    queue: VecDeque<(&'s Named, &'s Named, String)>,
    reasons: Vec<String>,
    steps: usize,
}

pub(crate) fn check(reader: Typed<'_>, writer: Typed<'_>) -> Vec<String> {
    let (seen, queue, reasons) = Default::default();
    let mut check = Check { readers: reader.types, writers: writer.types, seen, queue, reasons, steps: 0 };
    check.compare(reader.ty, writer.ty, "");
    while let Some((reader, writer, path)) = check.queue.pop_front().filter(|_| !check.is_exhausted()) {
        check.compare_named(reader, writer, &path);
    }
    if check.is_exhausted() {
        check
            .reasons
            .insert(0, "the schemas are too complex to compare: use fewer branches in unions".to_owned());
    }
    check.reasons
}

impl Check<'_> {
    fn is_exhausted(&self) -> bool {
        self.steps > STEPS_MAX || self.seen.len() > PAIRS_MAX
    }

    fn report(&mut self, path: &str, reason: &str) {
        if self.reasons.len() < INCOMPATIBILITIES_MAX {
            self.reasons.push(if path.is_empty() {
                reason.to_owned()
            } else {
                format!("field {path}: {reason}")
            });
        }
    }

    fn compare(&mut self, reader: &Type, writer: &Type, path: &str) {
        self.steps += 1;
        if self.is_exhausted() {
            return;
        }
        if let Type::Union(union) = writer {
            return union.branches.iter().for_each(|branch| self.compare(reader, &branch.ty, path));
        }
        let matching = match reader {
            Type::Union(union) => self.branch_for(union, writer),
            _ => self.matches(reader, writer).then_some(reader),
        };
        match (matching, writer) {
            (Some(Type::Array(reader)), Type::Array(writer)) => {
                self.compare(reader, writer, &format!("{path}[]"))
            }
            (Some(Type::Map(reader)), Type::Map(writer)) => self.compare(reader, writer, &joined(path, "*")),
            (Some(Type::Bytes(reader)), Type::Bytes(writer)) => self.compare_decimals(*reader, *writer, path),
            (Some(&Type::Named(reader)), &Type::Named(writer)) if self.seen.insert((reader, writer)) => {
                self.queue.push_back((
                    &self.readers.named[reader],
                    &self.writers.named[writer],
                    path.to_owned(),
                ));
            }
            (Some(_), _) => {}
            (None, _) => {
                let is_renamed = (self.readers.shape_of(reader).zip(self.writers.shape_of(writer)))
                    .is_some_and(|(reader, writer)| kind_of(reader) == kind_of(writer));
                let hint = if is_renamed { ", and has no alias for it" } else { "" };
                let (reader, writer) = (described(reader, self.readers), described(writer, self.writers));
                self.report(path, &format!("the reader's {reader} can't read the writer's {writer}{hint}"));
            }
        }
    }

    /// Returns the branch with the writer's own type, or else the first one that matches.
    fn branch_for<'u>(&mut self, union: &'u Union, writer: &Type) -> Option<&'u Type> {
        let same = union.places.get(self.writers.name_of(writer)).map(|&place| &union.branches[place]);
        same.into_iter().chain(&union.branches).map(|branch| &branch.ty).find(|ty| self.matches(ty, writer))
    }

    /// Compares the kinds and the names of two types, but not their parts.
    fn matches(&mut self, reader: &Type, writer: &Type) -> bool {
        self.steps += 1;
        match (reader, writer) {
            (&Type::Named(reader), &Type::Named(writer)) => {
                let (reader, writer) = (&self.readers.named[reader], &self.writers.named[writer]);
                self.steps += reader.aliases.len() + (reader.name.len() + writer.name.len()) / 64;
                kind_of(&reader.shape) == kind_of(&writer.shape)
                    && (names::split(&reader.name).1 == names::split(&writer.name).1
                        || reader.aliases.contains(&writer.name))
            }
            (Type::Long(_), Type::Int(_))
            | (Type::Float | Type::Double, Type::Int(_) | Type::Long(_) | Type::Float)
            | (Type::String { .. }, Type::Bytes(_))
            | (Type::Bytes(_), Type::String { .. }) => true,
            _ => std::mem::discriminant(reader) == std::mem::discriminant(writer),
        }
    }

    fn compare_named(&mut self, reader: &Named, writer: &Named, path: &str) {
        let name = shortened(&reader.name);
        match (&reader.shape, &writer.shape) {
            (Shape::Record(reader), Shape::Record(writer)) => self.compare_records(reader, writer, path),
            (Shape::Enum(reader), Shape::Enum(writer)) => self.compare_enums(reader, writer, &name, path),
            (Shape::Fixed(read, _), Shape::Fixed(written, _)) if read != written => {
                self.report(
                    path,
                    &format!("the reader's fixed {name} has {read} bytes, and the writer's {written}"),
                );
            }
            (Shape::Fixed(_, reader), Shape::Fixed(_, writer)) => {
                self.compare_decimals(*reader, *writer, path)
            }
            _ => unreachable!("only types of one kind match"),
        }
    }

    fn compare_records(&mut self, reader: &Record, writer: &Record, path: &str) {
        for field in &reader.fields {
            self.steps += 1 + field.aliases.len();
            let path = joined(path, &field.name);
            match std::iter::once(&field.name).chain(&field.aliases).find_map(|name| writer.field(name)) {
                Some(written) => self.compare(&field.ty, &written.ty, &path),
                None if field.has_default => {}
                None => self.report(&path, "the writer lacks it, and the reader has no default for it"),
            }
        }
    }

    fn compare_enums(&mut self, reader: &Enum, writer: &Enum, name: &str, path: &str) {
        self.steps += writer.symbols.len();
        let symbols = writer.symbols.iter().map(String::as_str);
        let missing: Vec<_> = symbols.filter(|&symbol| !reader.places.contains_key(symbol)).collect();
        if !missing.is_empty() && reader.default.is_none() {
            let missing = names::listed(missing.into_iter());
            self.report(
                path,
                &format!("the reader's enum {name} lacks the writer's {missing}, and has no default"),
            );
        }
    }

    /// The specification also wants equal precisions. A larger one reads every value, and other registries allow it.
    fn compare_decimals(&mut self, reader: Binary, writer: Binary, path: &str) {
        if let (Binary::Decimal { precision, scale }, Binary::Decimal { precision: digits, scale: places }) =
            (reader, writer)
            && (scale != places || precision < digits)
        {
            let (reader, writer) =
                (format!("decimal({precision}, {scale})"), format!("decimal({digits}, {places})"));
            self.report(path, &format!("the reader's {reader} can't read the writer's {writer}"));
        }
    }
}

fn kind_of(shape: &Shape) -> &'static str {
    match shape {
        Shape::Record(_) => "record",
        Shape::Enum(_) => "enum",
        Shape::Fixed(..) => "fixed",
    }
}

fn described(ty: &Type, types: &Types) -> String {
    match (ty, types.shape_of(ty)) {
        (Type::Union(union), _) => {
            format!(
                "union of {}",
                names::listed(union.branches.iter().map(|branch| types.name_of(&branch.ty)))
            )
        }
        (_, Some(shape)) => format!("{} {}", kind_of(shape), shortened(types.name_of(ty))),
        _ => types.name_of(ty).to_owned(),
    }
}

fn joined(path: &str, name: &str) -> String {
    let name = shortened(name);
    match path.len() {
        0 => name.into_owned(),
        1..=PATH_BYTES_MAX => format!("{path}.{name}"),
        bytes => format!("…{}.{name}", &path[path.ceil_char_boundary(bytes - PATH_BYTES_MAX / 2)..]),
    }
}
