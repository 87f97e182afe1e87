//! Infers the columns of Parquet files from records. Every value that was seen fits the result.
//!
//! A column only widens, and only in ways that readers can merge with its earlier types.

mod scalars;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use millstream_sdk::json_members;
use serde_json::value::RawValue;

use self::scalars::Scalars;
use crate::columns::{Columns, LEAVES_MAX, OTHER, Scalar, Type};
use crate::config::OtherFields;
use crate::shred::{CELLS_MAX, Table};

/// An inner object with more fields, or with a longer name, has names that are data. It gets the type json.
const FIELDS_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 256;
/// The most fields of inner objects that are ever noted. An object with a further one gets the type json.
const INNER_FIELDS_MAX: usize = 10 * LEAVES_MAX;
/// Deeper values get the type json.
const DEPTH_MAX: usize = 10;

/// The values that rows have had.
#[derive(Default)]
pub(crate) struct SeenRows {
    fields: Fields,
    inner_fields: usize,
}

/// The values that a field has had.
#[derive(Default)]
enum Seen {
    #[default]
    Null,
    Scalars(Scalars),
    Lists {
        element: Box<Seen>,
        items_max: usize,
    },
    Objects(Fields),
    Mixed,
}

#[derive(Default)]
struct Fields {
    /// Each field with its number in the order of appearance.
    by_name: BTreeMap<String, (usize, Seen)>,
    /// True if further fields get no columns.
    is_closed: bool,
    /// True if a field had no room.
    has_overflow: bool,
}

impl SeenRows {
    /// Returns rows whose objects never get more fields than they have in these columns.
    pub(crate) fn closed(columns: &Columns) -> Self {
        Self { fields: Fields::closed(columns), inner_fields: 0 }
    }

    /// Notes a row, which is valid JSON. Returns false if it is not an object.
    pub(crate) fn add(&mut self, json: &str) -> bool {
        self.fields.add(json, 0, &mut self.inner_fields)
    }

    /// Returns the first columns, or `None` if no row has had a field. The field `except` gets no column.
    pub(crate) fn into_columns(mut self, except: Option<&str>) -> Option<Columns> {
        except.and_then(|name| self.fields.by_name.remove(name));
        (!self.fields.by_name.is_empty()).then(|| self.widen(&Columns::new(Vec::new())))
    }

    /// Returns columns that hold the earlier ones and these rows, apart from fields beyond the limit of columns.
    pub(crate) fn widen(&self, earlier: &Columns) -> Columns {
        let mut list = self.fields.widen(earlier);
        list.truncate(LEAVES_MAX);
        // Each field needs one column and one value. The others go to the objects and lists that come first.
        let mut spare_leaves = LEAVES_MAX - list.len();
        let mut spare_cells = CELLS_MAX - list.len();
        for (name, column) in &mut list {
            let leaves = column.leaves().len() - 1;
            let cells = self.fields.get(name).cells_max(column) - 1;
            if leaves <= spare_leaves && cells <= spare_cells {
                spare_leaves -= leaves;
                spare_cells -= cells;
            } else {
                *column = Type::Scalar(Scalar::Json);
            }
        }
        Columns::new(list)
    }

    /// Returns the table for these rows. `widened` is a result of [`widen`](Self::widen).
    pub(crate) fn table(&self, widened: &Columns, chosen: Option<OtherFields>) -> Table {
        let lacks_columns =
            self.fields.has_overflow || self.fields.by_name.keys().any(|name| !widened.has(name));
        let other_fields =
            chosen.unwrap_or(if lacks_columns { OtherFields::Keep } else { OtherFields::Reject });
        let mut list = self.fields.watched(widened);
        list.retain(|(name, _)| other_fields != OtherFields::Keep || name != OTHER);
        Table::new(Columns::new(list), other_fields)
    }
}

impl Fields {
    fn closed(columns: &Columns) -> Self {
        let numbered = columns.list().iter().enumerate();
        let by_name = numbered.map(|(number, (name, column))| (name.clone(), (number, Seen::closed(column))));
        Self { by_name: by_name.collect(), is_closed: true, has_overflow: false }
    }

    fn get(&self, name: &str) -> &Seen {
        self.by_name.get(name).map_or(&Seen::Null, |(_, seen)| seen)
    }

    /// Returns false if the value is not an object.
    fn add(&mut self, json: &str, depth: usize, inner_fields: &mut usize) -> bool {
        let Ok(members) = json_members(json) else { return false };
        for (name, value) in members {
            let count = self.by_name.len();
            let has_room = match depth {
                0 => count < LEAVES_MAX,
                _ => count < FIELDS_MAX && *inner_fields < INNER_FIELDS_MAX,
            };
            match self.by_name.get_mut(&*name) {
                Some((_, seen)) => seen.add(value, depth + 1, inner_fields),
                None if self.is_closed => {}
                None if !has_room || name.len() > NAME_BYTES_MAX => self.has_overflow = true,
                None => {
                    *inner_fields += usize::from(depth > 0);
                    let (_, seen) = self.by_name.entry(name.into_owned()).or_insert((count, Seen::Null));
                    seen.add(value, depth + 1, inner_fields);
                }
            }
        }
        true
    }

    fn widen(&self, earlier: &Columns) -> Vec<(String, Type)> {
        let mut new: Vec<_> = self.by_name.iter().filter(|(name, _)| !earlier.has(name)).collect();
        new.sort_by_key(|(_, (number, _))| *number);
        let new =
            new.into_iter().map(|(name, (_, seen))| (name.clone(), seen.widen(&Type::Scalar(Scalar::Null))));
        let known = earlier.list().iter().map(|(name, column)| (name.clone(), self.get(name).widen(column)));
        known.chain(new).collect()
    }

    /// Leaves out the columns that another writer has added for fields whose values were not noted here.
    fn watched(&self, columns: &Columns) -> Vec<(String, Type)> {
        let has_noted_all = !self.is_closed && !self.has_overflow;
        let watched =
            columns.list().iter().filter(|(name, _)| has_noted_all || self.by_name.contains_key(name));
        watched.map(|(name, column)| (name.clone(), self.get(name).watched(column))).collect()
    }
}

impl Seen {
    fn closed(column: &Type) -> Self {
        match column {
            Type::Object(columns) => Self::Objects(Fields::closed(columns)),
            Type::List(element) => Self::Lists { element: Box::new(Self::closed(element)), items_max: 1 },
            Type::Scalar(_) | Type::Map(_) => Self::Null,
        }
    }

    fn add(&mut self, json: &str, depth: usize, inner_fields: &mut usize) {
        let first = json.as_bytes().first().copied().unwrap_or(b'n');
        if matches!(self, Self::Null) {
            *self = match first {
                b'n' => Self::Null,
                b'[' | b'{' if depth >= DEPTH_MAX => Self::Mixed,
                b'[' => Self::Lists { element: Box::default(), items_max: 1 },
                b'{' => Self::Objects(Fields::default()),
                _ => Self::Scalars(Scalars::default()),
            };
        }
        match (&mut *self, first) {
            (_, b'n') => {}
            (Self::Lists { element, items_max }, b'[') => {
                match serde_json::from_str::<Vec<&RawValue>>(json) {
                    Ok(items) => {
                        *items_max = items.len().max(*items_max);
                        items.iter().for_each(|item| element.add(item.get(), depth + 1, inner_fields));
                    }
                    Err(_) => *self = Self::Mixed,
                }
            }
            (Self::Objects(fields), b'{') => {
                if !fields.add(json, depth, inner_fields) || fields.has_overflow {
                    *self = Self::Mixed;
                }
            }
            (Self::Scalars(scalars), _) if !matches!(first, b'[' | b'{') => scalars.add(json),
            _ => *self = Self::Mixed,
        }
    }

    fn widen(&self, earlier: &Type) -> Type {
        let object = |list: Vec<(String, Type)>| match list.len() {
            0 => Type::Scalar(Scalar::EmptyObject),
            1..=FIELDS_MAX => Type::Object(Columns::new(list)),
            _ => Type::Scalar(Scalar::Json),
        };
        match (self, earlier) {
            (Self::Null, _) => earlier.clone(),
            (Self::Scalars(scalars), Type::Scalar(earlier)) => Type::Scalar(scalars.widen(*earlier)),
            (Self::Lists { element, .. }, Type::List(earlier)) => {
                Type::List(Box::new(element.widen(earlier)))
            }
            (Self::Lists { element, .. }, Type::Scalar(Scalar::Null)) => {
                Type::List(Box::new(element.widen(earlier)))
            }
            (Self::Objects(fields), Type::Object(earlier)) => object(fields.widen(earlier)),
            (Self::Objects(fields), Type::Scalar(Scalar::Null | Scalar::EmptyObject)) => {
                object(fields.widen(&Columns::new(Vec::new())))
            }
            // A reader would take the earlier strings for JSON, and fail.
            (_, Type::Scalar(Scalar::String | Scalar::AnyText)) => Type::Scalar(Scalar::AnyText),
            _ => Type::Scalar(Scalar::Json),
        }
    }

    /// Returns the most values and nulls that one of these values makes in a column; at least 1.
    fn cells_max(&self, column: &Type) -> usize {
        match (self, column) {
            (Self::Lists { element, items_max }, Type::List(column)) => {
                element.cells_max(column).saturating_mul(*items_max)
            }
            (Self::Objects(fields), Type::Object(columns)) => {
                let cells = columns.list().iter().map(|(name, column)| fields.get(name).cells_max(column));
                cells.fold(0, usize::saturating_add)
            }
            _ => column.leaves().len(),
        }
    }

    fn watched(&self, column: &Type) -> Type {
        match (self, column) {
            (Self::Lists { element, .. }, Type::List(column)) => {
                Type::List(Box::new(element.watched(column)))
            }
            (Self::Objects(fields), Type::Object(columns)) => {
                Type::Object(Columns::new(fields.watched(columns)))
            }
            _ => column.clone(),
        }
    }
}
