//! Makes the [`Plan`] that reads a writer's payloads in the shape of a reader, by the specification's rules of resolution.
//! To decode a record as it was written, a schema is its own reader.
//!
//! Beyond the specification, the writer's aliases count too, so an old reader finds a field that was renamed later.
//! Each pair of named types is planned once, from a queue. So neither recursion nor a long chain of records is a problem.

use std::collections::BTreeMap;

use super::logical::{Binary, Whole};
use super::names;
use super::steps::{Member, Members, Plan, Step, Wrapper};
use super::types::{Enum, Field, Named, Record, Shape, Type, Types, Union, kind};
use crate::error::{SchemaError, shortened};
use crate::json::{self, Text};
use crate::mismatch::Mismatch;

/// The most work for two different schemas, roughly in bytes of the plan. That for one schema is linear in its size.
const WORK_MAX: usize = 24 << 20;
const STEP_WORK: usize = 64;

/// A type, and the named types of its schema.
#[derive(Clone, Copy)]
pub(crate) struct Typed<'s> {
    pub(super) ty: &'s Type,
    pub(super) types: &'s Types,
}

/// A record, and the named types of its schema.
type TypedRecord<'s> = (&'s Record, &'s Types);

struct Planner<'s> {
    plan: Plan,
    mismatch: Mismatch,
    /// The places in the plan, by the addresses of the reader's and the writer's named type.
    places: BTreeMap<(*const Named, *const Named), usize>,
    pending: Vec<(usize, TypedRecord<'s>, TypedRecord<'s>)>,
    work_left: usize,
}

pub(super) fn as_written(schema: Typed<'_>) -> Plan {
    plan(schema, schema, Mismatch::Refuse, usize::MAX).expect("the work has no limit")
}

pub(crate) fn resolve(reader: Typed<'_>, writer: Typed<'_>, mismatch: Mismatch) -> Result<Plan, SchemaError> {
    plan(reader, writer, mismatch, WORK_MAX)
        .ok_or_else(|| SchemaError::new("the two schemas are too complex to resolve"))
}

fn plan<'s>(reader: Typed<'s>, writer: Typed<'s>, mismatch: Mismatch, work_left: usize) -> Option<Plan> {
    let plan = Plan { root: Step::Null, records: Vec::new(), enums: Vec::new(), renamed: None };
    let mut planner = Planner { plan, mismatch, places: BTreeMap::new(), pending: Vec::new(), work_left };
    planner.plan.root = planner.step(reader, writer)?;
    while let Some((place, reader, writer)) = planner.pending.pop() {
        planner.plan.records[place] = planner.members(reader, writer)?;
    }
    Some(planner.plan)
}

/// Each function returns `None` when the work is used up.
impl<'s> Planner<'s> {
    fn spend(&mut self, work: usize) -> Option<()> {
        self.work_left = self.work_left.checked_sub(work)?;
        Some(())
    }

    fn step(&mut self, reader: Typed<'s>, writer: Typed<'s>) -> Option<Step> {
        self.spend(STEP_WORK)?;
        if let Type::Union(union) = writer.ty {
            let branches = union.branches.iter().map(|branch| self.step(reader, writer.with(&branch.ty)));
            return branches.collect::<Option<_>>().map(Step::Union);
        }
        let step = match reader.ty {
            Type::Union(union) => self.branch(union, reader.types, writer)?,
            _ => self.single(reader, writer)?,
        };
        match (step, self.mismatch) {
            (Some(step), _) => Some(step),
            (None, Mismatch::AsWritten) => self.step(writer, writer),
            (None, Mismatch::Refuse) => {
                let [reader, writer] = [reader, writer].map(|typed| shortened(typed.types.name_of(typed.ty)));
                self.refusal(format!("the reader's {reader} can't read the writer's {writer}"))
            }
        }
    }

    fn refusal(&mut self, reason: String) -> Option<Step> {
        self.spend(reason.len())?;
        Some(Step::Refuse(reason))
    }

    /// Takes the branch with the writer's own type, or else the first one that matches.
    fn branch(&mut self, union: &'s Union, types: &'s Types, writer: Typed<'s>) -> Option<Option<Step>> {
        let name = writer.types.name_of(writer.ty);
        self.spend(name.len())?;
        let same = union.places.get(name).map(|&place| &union.branches[place]);
        for branch in same.into_iter().chain(&union.branches) {
            let Some(step) = self.single(Typed { ty: &branch.ty, types }, writer)? else { continue };
            if branch.kinds == kind::NULL || !(union.is_wrapped || branch.wraps_rare) {
                return Some(Some(step));
            }
            let prefix = self.prefix(b'{', types.name_of(&branch.ty))?;
            let only_strings = (!union.is_wrapped).then_some(branch.kinds != kind::STRING);
            return Some(Some(Step::Wrapped(Box::new(Wrapper { prefix, step, only_strings }))));
        }
        Some(None)
    }

    /// Plans two types that are no unions. The inner `None` means that they don't match.
    fn single(&mut self, reader: Typed<'s>, writer: Typed<'s>) -> Option<Option<Step>> {
        self.spend(1)?;
        let mut inner = |read, written| self.step(reader.with(read), writer.with(written)).map(Box::new);
        Some(match (reader.ty, writer.ty) {
            (Type::Array(read), Type::Array(written)) => Some(Step::Array(inner(read, written)?)),
            (Type::Map(read), Type::Map(written)) => Some(Step::Map(inner(read, written)?)),
            (&Type::Named(read), &Type::Named(written)) => self.named(
                (&reader.types.named[read], reader.types),
                (&writer.types.named[written], writer.types),
            )?,
            (read, written) => scalar(read, written),
        })
    }

    fn named(
        &mut self,
        (reader, readers): (&'s Named, &'s Types),
        (writer, writers): (&'s Named, &'s Types),
    ) -> Option<Option<Step>> {
        if !std::ptr::eq(reader, writer) {
            let names = 1 + reader.aliases.len() + writer.aliases.len();
            self.spend(names.saturating_mul(1 + (reader.name.len() + writer.name.len()) / 16))?;
            if names::split(&reader.name).1 != names::split(&writer.name).1
                && !reader.aliases.contains(&writer.name)
                && !writer.aliases.contains(&reader.name)
            {
                return Some(None);
            }
        }
        let pair = (std::ptr::from_ref(reader), std::ptr::from_ref(writer));
        let known = self.places.get(&pair).copied();
        Some(match (&reader.shape, &writer.shape, known) {
            (Shape::Record(read), Shape::Record(written), _) if read.is_decimal || written.is_decimal => {
                (read.is_decimal == written.is_decimal).then_some(Step::ScaledDecimal)
            }
            (Shape::Record(_), _, Some(place)) => Some(Step::Record(place)),
            (Shape::Record(read), Shape::Record(written), None) => {
                let place = self.plan.records.len();
                self.places.insert(pair, place);
                self.plan.records.push(Members::default());
                self.pending.push((place, (read, readers), (written, writers)));
                Some(Step::Record(place))
            }
            (Shape::Enum(_), _, Some(place)) => Some(Step::Enum(place)),
            (Shape::Enum(read), Shape::Enum(written), None) => {
                let place = self.plan.enums.len();
                self.places.insert(pair, place);
                let symbols =
                    written.symbols.iter().map(|symbol| self.symbol(read, symbol)).collect::<Option<_>>()?;
                self.plan.enums.push(symbols);
                Some(Step::Enum(place))
            }
            (&Shape::Fixed(size, read), &Shape::Fixed(written_size, written), _) if size == written_size => {
                binary(read, written).map(|binary| Step::Fixed(size, binary))
            }
            _ => None,
        })
    }

    fn symbol(&mut self, reader: &Enum, written: &str) -> Option<Step> {
        let symbol = match reader.places.get(written).copied().or(reader.default) {
            Some(place) => &reader.symbols[place],
            None if self.mismatch == Mismatch::AsWritten => written,
            None => {
                return self
                    .refusal(format!("the reader's enum lacks {}, and has no default", shortened(written)));
            }
        };
        self.spend(2 * STEP_WORK + symbol.len())?;
        let mut text = Vec::new();
        json::write_string(symbol, &mut text);
        Some(Step::Constant(Box::new(Text::new(&text))))
    }

    /// Returns the writer's fields in their order, and between them those that only the reader has.
    fn members(
        &mut self,
        (reader, readers): TypedRecord<'s>,
        (writer, writers): TypedRecord<'s>,
    ) -> Option<Members> {
        let aliases = reader.fields.iter().chain(&writer.fields).flat_map(|field| &field.aliases);
        self.spend(aliases.map(|alias| 1 + alias.len()).sum())?;
        let (targets, has_source) = pair_fields(reader, writer);
        let mut added = (0..reader.fields.len()).filter(|&index| !has_source[index]).peekable();
        // The place of each member among the reader's fields.
        let (mut members, mut indexes) = (Vec::new(), Vec::new());
        for (field, target) in writer.fields.iter().zip(targets) {
            while let Some(index) = added.next_if(|&index| Some(index) < target) {
                members.push(self.added(&reader.fields[index], index, readers)?);
                indexes.push(Some(index));
            }
            let written = Typed { ty: &field.ty, types: writers };
            members.push(match target.map(|index| (index, &reader.fields[index])) {
                Some((index, read)) => {
                    if read.name != field.name {
                        self.plan.renamed.get_or_insert_with(|| (field.name.clone(), read.name.clone()));
                    }
                    let step = self.step(Typed { ty: &read.ty, types: readers }, written)?;
                    self.member(read, index, step)?
                }
                None => {
                    self.spend(2 * STEP_WORK + field.name.len())?;
                    let step = Step::Skip(Box::new(self.step(written, written)?));
                    Member { name: field.name.clone(), prefix: Text::new(b""), step }
                }
            });
            indexes.push(target);
        }
        for index in added {
            members.push(self.added(&reader.fields[index], index, readers)?);
            indexes.push(Some(index));
        }
        let order = (!indexes.iter().flatten().is_sorted()).then(|| {
            let mut order = vec![0; reader.fields.len()];
            for (place, index) in
                indexes.iter().enumerate().filter_map(|(place, index)| Some((place, (*index)?)))
            {
                order[index] = place;
            }
            order
        });
        Some(Members { members, order, is_empty: reader.fields.is_empty() })
    }

    /// Plans a field that the writer lacks.
    fn added(&mut self, field: &'s Field, index: usize, types: &'s Types) -> Option<Member> {
        let step = match (&field.default, self.mismatch) {
            (Some(bytes), _) => {
                self.spend(bytes.len())?;
                let typed = Typed { ty: &field.ty, types };
                Step::Default(bytes.clone(), Box::new(self.step(typed, typed)?))
            }
            (None, Mismatch::AsWritten) => Step::Null,
            (None, Mismatch::Refuse) => {
                self.refusal("the writer lacks it, and the reader has no default for it".to_owned())?
            }
        };
        self.member(field, index, step)
    }

    fn member(&mut self, field: &Field, index: usize, step: Step) -> Option<Member> {
        let prefix = self.prefix(if index == 0 { b'{' } else { b',' }, &field.name)?;
        Some(Member { name: field.name.clone(), prefix, step })
    }

    fn prefix(&mut self, first: u8, name: &str) -> Option<Text> {
        self.spend(STEP_WORK + 2 * name.len())?;
        let mut text = vec![first];
        json::write_string(name, &mut text);
        text.push(b':');
        Some(Text::new(&text))
    }
}

impl<'s> Typed<'s> {
    fn with(self, ty: &'s Type) -> Self {
        Self { ty, ..self }
    }
}

/// Returns the reader's field for each of the writer's, and for each of the reader's if it is among them.
/// Equal names come first, then the reader's aliases, and then the writer's.
fn pair_fields(reader: &Record, writer: &Record) -> (Vec<Option<usize>>, Vec<bool>) {
    let same_names =
        reader.fields.iter().enumerate().map(|(read, field)| (Some(read), writer.place(&field.name)));
    let by_reader =
        reader.fields.iter().enumerate().flat_map(|(read, field)| {
            field.aliases.iter().map(move |alias| (Some(read), writer.place(alias)))
        });
    let by_writer = writer.fields.iter().enumerate().flat_map(|(written, field)| {
        field.aliases.iter().map(move |alias| (reader.place(alias), Some(written)))
    });
    let (mut targets, mut has_source) = (vec![None; writer.fields.len()], vec![false; reader.fields.len()]);
    for pair in same_names.chain(by_reader).chain(by_writer) {
        if let (Some(read), Some(written)) = pair
            && !has_source[read]
            && targets[written].is_none()
        {
            (targets[written], has_source[read]) = (Some(read), true);
        }
    }
    (targets, has_source)
}

fn scalar(reader: &Type, writer: &Type) -> Option<Step> {
    // A number keeps the writer's unit: milliseconds don't become microseconds because the reader has these.
    let whole = |read, written| if read == Whole::Plain || written == Whole::Plain { read } else { written };
    Some(match (reader, writer) {
        (Type::Null, Type::Null) => Step::Null,
        (Type::Boolean, Type::Boolean) => Step::Boolean,
        (&(Type::Int(read) | Type::Long(read)), &Type::Int(written)) => Step::Int(whole(read, written)),
        (&Type::Long(read), &Type::Long(written)) => Step::Long(whole(read, written)),
        (Type::Float | Type::Double, Type::Int(_) | Type::Long(_)) => Step::WholeAsFraction,
        (Type::Float, Type::Float) => Step::Float,
        (Type::Double, Type::Float) => Step::FloatAsDouble,
        (Type::Double, Type::Double) => Step::Double,
        (&Type::Bytes(read), &Type::Bytes(written)) => Step::Bytes(binary(read, written)?),
        (Type::Bytes(Binary::Plain), Type::String { .. }) => Step::Bytes(Binary::Plain),
        (&Type::String { is_uuid }, Type::String { .. } | Type::Bytes(Binary::Plain)) => {
            Step::String { is_uuid }
        }
        _ => return None,
    })
}

fn binary(reader: Binary, writer: Binary) -> Option<Binary> {
    match (reader, writer) {
        (Binary::Plain, _) | (_, Binary::Plain) => Some(reader),
        // The number is right only with the writer's scale.
        (Binary::Decimal { .. } | Binary::BigDecimal, Binary::Decimal { .. } | Binary::BigDecimal) => {
            Some(writer)
        }
        _ => (reader == writer).then_some(reader),
    }
}
