//! Turns the records that a query writes into its rows. A row is the text of a JSON object.

use std::collections::BTreeMap;

use millstream_api::sql::SqlColumn;
use millstream_runtime::trial::TrialRecord;
use millstream_sql::{Column, Columns, Query, SORT_HEADER, Type};
use serde_json::value::RawValue;

/// The memory of a kept row beside its bytes.
const ROW_OVERHEAD: usize = 160;

/// True if no row is certain before the end of the input: it may be replaced, or get another place.
pub fn can_change(query: &Query) -> bool {
    !query.pieces.is_empty() && (query.is_table || query.finish.is_sorted)
}

pub(super) struct Rows {
    pub(super) is_table: bool,
    can_change: bool,
    offset: usize,
    /// The sum of OFFSET and LIMIT.
    end: usize,
    arrived: usize,
    /// The sort bytes and the text of each row. A table's rows are kept by their keys, events by their sort bytes and
    /// their arrival.
    kept: BTreeMap<(Vec<u8>, usize), (Vec<u8>, String)>,
    pub(super) bytes: usize,
    pub(super) has_changed: bool,
}

impl Rows {
    pub(super) fn new(query: &Query) -> Self {
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let offset = count(query.finish.offset);
        Self {
            is_table: query.is_table,
            can_change: can_change(query),
            offset,
            end: offset.saturating_add(query.finish.limit.map_or(usize::MAX, count)),
            arrived: 0,
            kept: BTreeMap::new(),
            bytes: 0,
            has_changed: true,
        }
    }

    /// True if no further record can change the result.
    pub(super) fn is_complete(&self) -> bool {
        self.end == self.offset || (!self.can_change && self.arrived >= self.end)
    }

    /// Returns the record's row if it is certain to be the next one of the result.
    pub(super) fn add(&mut self, record: TrialRecord) -> Option<String> {
        let row = record.value.map(|value| String::from_utf8_lossy(&value).into_owned());
        let number = self.arrived;
        self.arrived += usize::from(row.is_some());
        if !self.can_change {
            return row.filter(|_| (self.offset..self.end).contains(&number));
        }
        let sort = record.headers.into_iter().find(|(name, _)| name == SORT_HEADER);
        let sort = sort.and_then(|(_, bytes)| bytes).unwrap_or_default();
        let key = if self.is_table { (record.key.unwrap_or_default(), 0) } else { (sort.clone(), number) };
        let size = |key: &[u8], sort: &[u8], row: &str| ROW_OVERHEAD + key.len() + sort.len() + row.len();
        let mut removed = self.kept.remove_entry(&key);
        if let Some(row) = row {
            self.bytes += size(&key.0, &sort, &row);
            self.kept.insert(key, (sort, row));
        }
        if !self.is_table && self.kept.len() > self.end {
            removed = self.kept.pop_last();
        }
        self.bytes -= removed.map_or(0, |((key, _), (sort, row))| size(&key, &sort, &row));
        self.has_changed = true;
        None
    }

    /// Returns the present rows of a result that can change.
    pub(super) fn present(&self) -> Vec<&str> {
        let mut rows: Vec<_> = self.kept.values().collect();
        rows.sort_by(|one, other| one.0.cmp(&other.0));
        rows.into_iter().take(self.end).skip(self.offset).map(|(_, row)| row.as_str()).collect()
    }
}

pub fn describe(columns: &Columns) -> Vec<SqlColumn> {
    let describe = |Column { name, ty }: &Column| SqlColumn {
        name: name.clone(),
        type_name: ty.to_string(),
        is_number: ty.is_number(),
    };
    columns.columns.iter().map(describe).collect()
}

/// Returns the values of a row as texts, with all digits.
pub fn cells(row: &str, columns: &[Column]) -> Vec<Option<String>> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(row).unwrap_or_default();
    let cell = |column: &Column| match fields.get(&column.name)?.get() {
        "null" => None,
        json if json.starts_with('"') && column.ty != Type::Jsonb => serde_json::from_str(json).ok(),
        json => Some(json.to_owned()),
    };
    columns.iter().map(cell).collect()
}
