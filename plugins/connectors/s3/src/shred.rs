//! Splits a JSON object into the values of the scalar columns, each with Parquet's definition and repetition level.

use std::borrow::Cow;
use std::collections::BTreeSet;

use millstream_sdk::json_members;
use millstream_sdk::prelude::*;
use serde_json::value::RawValue;

use crate::cell::{self, Cell};
use crate::columns::{Columns, OTHER, Scalar, Type};
use crate::config::OtherFields;

/// The most values and nulls of a row. A short list of empty objects can stand for very many nulls.
pub(crate) const CELLS_MAX: usize = 500_000;
/// An error shows this much of a name.
const NAME_CHARS_MAX: usize = 100;

/// The place of a value in its row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Levels {
    /// The number of optional and repeated fields on the column's path that exist.
    pub(crate) definition: i16,
    /// The depth of the list in which the value begins a new element; 0 if it begins a row.
    pub(crate) repetition: i16,
}

/// The columns of a file, and the handling of fields that have none.
pub(crate) struct Table {
    /// Without the column of `other_fields: keep`.
    named: Columns,
    other_fields: OtherFields,
}

/// The state of the split of one row.
struct Row<'o, F> {
    /// Gets the index of each scalar column, with its value or null.
    put: &'o mut F,
    other_fields: OtherFields,
    leaf: usize,
    cells: usize,
    has_other_fields: bool,
}

/// The reason why a row does not fit.
struct Misfit {
    /// The names and indexes that lead to the value, from the inside out.
    path: Vec<String>,
    reason: String,
}

impl Table {
    pub(crate) fn new(named: Columns, other_fields: OtherFields) -> Self {
        Self { named, other_fields }
    }

    /// Returns all columns of a file.
    pub(crate) fn columns(&self) -> Columns {
        let other =
            (self.other_fields == OtherFields::Keep).then(|| (OTHER.to_owned(), Type::Scalar(Scalar::Json)));
        Columns::new(self.named.list().iter().cloned().chain(other).collect())
    }

    /// Checks only that the fields of a row have columns, whatever their types. Returns true if fields are dropped.
    pub(crate) fn check_fields(&self, json: &str) -> Result<bool> {
        match self.other_fields {
            OtherFields::Keep => Ok(false),
            OtherFields::Drop => Ok(other_field(&self.named, json).is_some()),
            OtherFields::Reject => {
                other_field(&self.named, json).map_or(Ok(false), |misfit| Err(misfit.into_error()))
            }
        }
    }

    /// Calls `put` with the values of a row, which is valid JSON. Returns true if fields were dropped. After an error,
    /// `put` has got a part of the row.
    pub(crate) fn shred(
        &self,
        json: &str,
        put: &mut impl FnMut(usize, Levels, Option<Cell<'_>>),
    ) -> Result<bool> {
        if !json.starts_with('{') {
            return Err(Error::reject("the value is not a JSON object, so it has no columns"));
        }
        let mut row =
            Row { put, other_fields: self.other_fields, leaf: 0, cells: 0, has_other_fields: false };
        row.object(&self.named, Some(json), Levels::default(), 0).map_err(Misfit::into_error)?;
        if self.other_fields != OtherFields::Keep {
            return Ok(row.has_other_fields);
        }
        let other = if row.has_other_fields { object_without_columns(&self.named, json)? } else { None };
        let levels = Levels { definition: other.is_some().into(), repetition: 0 };
        (row.put)(row.leaf, levels, other.map(|json| Cell::Bytes(json.into_bytes().into())));
        Ok(false)
    }
}

impl<F: FnMut(usize, Levels, Option<Cell<'_>>)> Row<'_, F> {
    /// `at` has the levels of the value's parent. `lists` is the number of lists around it.
    fn value(&mut self, column: &Type, json: Option<&str>, at: Levels, lists: i16) -> Result<(), Misfit> {
        let json = json.filter(|json| *json != "null");
        let at = Levels { definition: at.definition + i16::from(json.is_some()), ..at };
        match (column, json) {
            (Type::Scalar(scalar), _) => {
                let convert =
                    |json| cell::convert(json, *scalar).ok_or_else(|| Misfit::of_scalar(json, *scalar));
                let cell = json.map(convert).transpose()?;
                self.cell(at, cell)
            }
            (Type::Object(columns), _) => self.object(columns, json, at, lists),
            (Type::Map(value), _) => self.map(value, json, at, lists + 1),
            (Type::List(element), None) => self.value(element, None, at, lists),
            (Type::List(element), Some(json)) => self.list(element, json, at, lists + 1),
        }
    }

    fn cell(&mut self, at: Levels, cell: Option<Cell<'_>>) -> Result<(), Misfit> {
        self.cells += 1;
        if self.cells > CELLS_MAX {
            return Err(Misfit::new(format!("makes more than {CELLS_MAX} values: give it the type json")));
        }
        (self.put)(self.leaf, at, cell);
        self.leaf += 1;
        Ok(())
    }

    /// Parquet stores a map as a list of keys with their values.
    fn map(&mut self, value: &Type, json: Option<&str>, at: Levels, lists: i16) -> Result<(), Misfit> {
        let (mut keys, first_leaf) = (BTreeSet::new(), self.leaf);
        for (key, item) in json.map(members).transpose()?.into_iter().flatten() {
            self.leaf = first_leaf;
            let repetition = if keys.is_empty() { at.repetition } else { lists };
            let at = Levels { definition: at.definition + 1, repetition };
            self.cell(at, Some(Cell::Bytes(key.as_bytes().into())))?;
            self.value(value, Some(item), at, lists).map_err(|misfit| misfit.inside(&key))?;
            // Readers refuse the whole file for such a map.
            if let Some(key) = keys.replace(key) {
                return Err(Misfit::new("is in its map twice".to_owned()).inside(&key));
            }
        }
        if !keys.is_empty() {
            return Ok(());
        }
        self.cell(at, None)?;
        self.value(value, None, at, lists)
    }

    fn list(&mut self, element: &Type, json: &str, at: Levels, lists: i16) -> Result<(), Misfit> {
        let items: Vec<&RawValue> =
            serde_json::from_str(json).map_err(|_| Misfit::new(format!("is {}, not a list", kind(json))))?;
        if items.is_empty() {
            return self.value(element, None, at, lists);
        }
        let first_leaf = self.leaf;
        for (index, item) in items.iter().enumerate() {
            self.leaf = first_leaf;
            let repetition = if index == 0 { at.repetition } else { lists };
            let at = Levels { definition: at.definition + 1, repetition };
            self.value(element, Some(item.get()), at, lists)
                .map_err(|misfit| misfit.inside(&index.to_string()))?;
        }
        Ok(())
    }

    fn object(
        &mut self,
        columns: &Columns,
        json: Option<&str>,
        at: Levels,
        lists: i16,
    ) -> Result<(), Misfit> {
        let mut values = vec![None; columns.list().len()];
        if let Some(json) = json {
            for (likely, (name, value)) in members(json)?.enumerate() {
                match columns.place(&name, likely) {
                    Some(place) => values[place] = Some(value),
                    None if self.other_fields == OtherFields::Reject => {
                        return Err(Misfit::without_column().inside(&name));
                    }
                    None => self.has_other_fields = true,
                }
            }
        }
        let mut fields = columns.list().iter().zip(values);
        fields.try_for_each(|((name, column), value)| {
            self.value(column, value, at, lists).map_err(|misfit| misfit.inside(name))
        })
    }
}

fn members(json: &str) -> Result<impl Iterator<Item = (Cow<'_, str>, &str)>, Misfit> {
    json_members(json).map_err(|error| match json.starts_with('{') {
        true => Misfit::new(format!("can't be read: {}", error.reason())),
        false => Misfit::new(format!("is {}, not an object", kind(json))),
    })
}

/// Finds the first field of an object that has no column.
fn other_field(columns: &Columns, json: &str) -> Option<Misfit> {
    json_members(json).ok()?.enumerate().find_map(|(likely, (name, value))| {
        let misfit = match columns.place(&name, likely) {
            Some(place) => other_field_in(&columns.list()[place].1, value)?,
            None => Misfit::without_column(),
        };
        Some(misfit.inside(&name))
    })
}

fn other_field_in(column: &Type, json: &str) -> Option<Misfit> {
    match column {
        Type::Object(columns) => other_field(columns, json),
        Type::List(element) => {
            let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            let mut items = items.into_iter().enumerate();
            items.find_map(|(index, item)| {
                Some(other_field_in(element, item.get())?.inside(&index.to_string()))
            })
        }
        Type::Scalar(_) | Type::Map(_) => None,
    }
}

/// Returns the parts of a value that have no column, at their places, or `None` if there are none.
fn without_columns(column: &Type, json: &str) -> Result<Option<String>> {
    match column {
        _ if json == "null" => Ok(None),
        Type::Scalar(_) => Ok(None),
        Type::Object(columns) => object_without_columns(columns, json),
        Type::Map(value) => members_without_columns(json, |_, _| Some(value)),
        Type::List(element) => {
            let items: Vec<&RawValue> = serde_json::from_str(json)?;
            let rests =
                items.iter().map(|item| without_columns(element, item.get())).collect::<Result<Vec<_>>>()?;
            let texts: Vec<&str> = rests.iter().map(|rest| rest.as_deref().unwrap_or("null")).collect();
            Ok(rests.iter().any(Option::is_some).then(|| format!("[{}]", texts.join(","))))
        }
    }
}

fn object_without_columns(columns: &Columns, json: &str) -> Result<Option<String>> {
    members_without_columns(json, |name, likely| Some(&columns.list()[columns.place(name, likely)?].1))
}

/// `column_of` gets the name and the index of each member.
fn members_without_columns<'c>(
    json: &str,
    column_of: impl Fn(&str, usize) -> Option<&'c Type>,
) -> Result<Option<String>> {
    let mut fields = Vec::new();
    for (likely, (name, value)) in json_members(json)?.enumerate() {
        let rest = match column_of(&name, likely) {
            Some(column) => without_columns(column, value)?,
            None => Some(value.to_owned()),
        };
        if let Some(rest) = rest {
            fields.push(format!("{}:{rest}", serde_json::to_string(&name)?));
        }
    }
    Ok((!fields.is_empty()).then(|| format!("{{{}}}", fields.join(","))))
}

impl Misfit {
    fn new(reason: String) -> Self {
        Self { path: Vec::new(), reason }
    }

    fn without_column() -> Self {
        Self::new("has no column: add it to `columns`, or set `other_fields` to keep or drop".to_owned())
    }

    fn of_scalar(json: &str, column: Scalar) -> Self {
        let hint = match column {
            Scalar::Float | Scalar::Double => ", which would round it: use a decimal for more digits",
            Scalar::Bytes => ", which takes base64",
            Scalar::Timestamp { .. } if kind(json) == "a number" => cell::unit_hint(json),
            Scalar::Timestamp { is_utc: true, .. } => ", which takes ISO 8601 with a zone, without rounding",
            Scalar::Timestamp { is_utc: false, .. } => {
                ", which takes ISO 8601 without a zone, without rounding"
            }
            Scalar::Int64 if json.contains('.') && kind(json) == "a number" => {
                ": for fractions, give it the type double or decimal in `columns`"
            }
            _ => "",
        };
        let is_float = matches!(column, Scalar::Float | Scalar::Double);
        let hint = if is_float && kind(json) != "a number" { "" } else { hint };
        Self::new(format!("is {} that does not fit the type {column}{hint}", kind(json)))
    }

    fn inside(mut self, name: &str) -> Self {
        self.path.push(name.chars().take(NAME_CHARS_MAX).collect());
        self
    }

    fn into_error(mut self) -> Error {
        self.path.reverse();
        match self.path.is_empty() {
            true => Error::reject(format!("the value {}", self.reason)),
            false => Error::reject(format!("the field {:?} {}", self.path.join("."), self.reason)),
        }
    }
}

fn kind(json: &str) -> &'static str {
    match json.as_bytes().first() {
        Some(b'{') => "an object",
        Some(b'[') => "a list",
        Some(b'"') => "a string",
        Some(b't' | b'f') => "a boolean",
        _ => "a number",
    }
}
