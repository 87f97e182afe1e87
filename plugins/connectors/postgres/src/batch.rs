//! Turns the records of a poll into steps, each of which changes one row. This needs no connection, so it runs while the
//! server works on the batch before.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use change_fields::debezium::is_unavailable;
use millstream_sdk::description::RANK_HEADER;
use millstream_sdk::prelude::*;
use millstream_sdk::{Decimal, json_text};
use postgres_client::Epoch;
use serde_json::value::RawValue;

use crate::catalog::Tables;
use crate::change::{Action, Change, Fields, Key, Origin, header, is_dropped};
use crate::config::{Config, Mode, OtherFields, Truncate};
use crate::connect_schema::{self, Meaning};
use crate::epochs::Journal;
use crate::rejection::Rejection;
use crate::spellings::Shelf;
use crate::table::Table;
use crate::ties::Pinned;
use crate::value::Converter;

/// In a table with up to this many columns, an insert has NULL for each missing field. So rows with different fields
/// share a COPY.
const FILLED_COLUMNS_MAX: usize = 100;
/// An error shows this much of a name.
const NAME_CHARS_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Insert,
    /// INSERT with ON CONFLICT.
    Upsert,
    /// An UPDATE, and an INSERT if there is no such row. The values are followed by the key of the row to update.
    Merge,
    /// The same without the INSERT, because a value is missing.
    Update,
    Delete,
    Truncate,
}

/// The statement of a step, without its values.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    pub(crate) table: Rc<Table>,
    pub(crate) verb: Verb,
    /// The indexes of the columns that have values, in the table's order.
    pub(crate) columns: Vec<usize>,
    pub(crate) is_captured: bool,
    pub(crate) epoch: Option<Epoch>,
    /// Set for a TRUNCATE with an epoch, and for rows that come before the TRUNCATE of their epoch.
    pub(crate) journal: Option<Journal>,
    /// Set if two spellings of a key meet in the table.
    pub(crate) shelf: Option<Rc<Shelf>>,
    /// Set if ON UPDATE of a foreign key could act out of order.
    pub(crate) pinned: Option<Pinned>,
    /// True if foreign keys and triggers are off.
    pub(crate) is_replica: bool,
    /// True if the statement must turn them off.
    pub(crate) sets_role: bool,
}

/// Values, each with the index of its column.
pub(crate) type Pairs<'l> = Vec<(usize, &'l str)>;

#[derive(Clone)]
pub(crate) struct Step {
    /// The index of its record.
    pub(crate) record: usize,
    /// Neighbours with equal shapes share this.
    pub(crate) shape: Rc<Shape>,
    /// The place of its values in the batch's lines, with the line break.
    pub(crate) line: Range<usize>,
    /// True if the record says that its row exists.
    pub(crate) is_update: bool,
}

#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) steps: Vec<Step>,
    /// The values of each step, as a line of COPY.
    pub(crate) lines: String,
    /// The reasons to reject records, by their index.
    pub(crate) refused: BTreeMap<usize, Rejection>,
    /// The tables as the steps and the reasons assume them, by their names.
    pub(crate) tables: BTreeMap<String, Rc<Table>>,
    /// Each table that `{table}` names, with the schema of the captured table.
    pub(crate) sources: BTreeSet<(String, String)>,
    /// True if a table is unknown, or a column is to be added.
    pub(crate) lacks_names: bool,
    /// The counters of the records that lose something on purpose.
    pub(crate) counted: Vec<(usize, &'static str)>,
    /// The records that share one step, which belongs to the first of them.
    pub(crate) joined: Vec<Range<usize>>,
}

pub(crate) struct Encoder<'a, 'm> {
    config: &'a Config,
    tables: &'a Tables,
    /// The topics that are known to have several partitions.
    spread_topics: &'a BTreeSet<String>,
    is_named_by_source: bool,
    batch: Batch,
    /// The last table, the last schema of Kafka Connect, and the meaning that it gives to each column.
    table: Option<&'a Rc<Table>>,
    schema: Option<&'m str>,
    meanings: Vec<Meaning>,
    /// The last header with an epoch, and its meaning.
    epoch_header: Option<&'m [u8]>,
    epoch: Option<Epoch>,
    /// The state of the record that is encoded: its index, the JSON of each column, and the columns of its step.
    record: usize,
    is_update: bool,
    converter: Converter<'a>,
    values: Vec<Option<&'m str>>,
    columns: Vec<usize>,
}

impl Shape {
    /// Returns the table for statements on existing rows. A captured change is never about the rows of its heirs.
    pub(crate) fn target(&self) -> String {
        let only = if self.is_captured && self.table.ties.has_separate_heirs { "ONLY " } else { "" };
        format!("{only}{}", self.table.quoted)
    }
}

impl Step {
    /// Returns the values, and the row's key before and after it.
    pub(crate) fn parts<'l>(&self, lines: &'l str) -> [Pairs<'l>; 3] {
        let Shape { table, columns, .. } = &*self.shape;
        let mut values = self.values(lines);
        let row: Pairs<'l> = columns.iter().copied().zip(&mut values).collect();
        let old_key: Pairs<'l> = table.key.iter().copied().zip(values).collect();
        let find = |place: &usize| row.iter().chain(&old_key).find(|(found, _)| found == place).copied();
        let key: Pairs<'l> = table.key.iter().filter_map(find).collect();
        [row, if old_key.is_empty() { key.clone() } else { old_key }, key]
    }

    pub(crate) fn has_shape_of(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.shape, &other.shape)
    }

    pub(crate) fn values<'l>(&self, lines: &'l str) -> impl Iterator<Item = &'l str> + use<'l> {
        lines[self.line.start..self.line.end - 1].split('\t')
    }
}

/// Changes the shape that some steps share.
pub(crate) fn reshape(run: &mut [Step], change: impl FnOnce(&mut Shape)) {
    let mut shape = Shape::clone(&run[0].shape);
    change(&mut shape);
    let shape = Rc::new(shape);
    run.iter_mut().for_each(|step| step.shape = Rc::clone(&shape));
}

impl Batch {
    /// Refuses all records of each refused step.
    pub(crate) fn refuse_joined(&mut self) {
        for records in &self.joined {
            if let Some(reason) = self.refused.get(&records.start).cloned() {
                self.refused.extend(records.clone().map(|record| (record, reason.clone())));
            }
        }
    }

    /// Forgets the other records.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(usize) -> bool) {
        self.steps.retain(|step| is_kept(step.record));
        self.refused.retain(|record, _| is_kept(*record));
        self.counted.retain(|(record, _)| is_kept(*record));
    }
}

impl<'a, 'm> Encoder<'a, 'm> {
    pub(crate) fn new(config: &'a Config, tables: &'a Tables, spread_topics: &'a BTreeSet<String>) -> Self {
        Self {
            config,
            tables,
            spread_topics,
            is_named_by_source: config.table_name().contains("{table}"),
            batch: Batch::default(),
            table: None,
            schema: None,
            meanings: Vec::new(),
            epoch_header: None,
            epoch: None,
            record: 0,
            is_update: false,
            converter: Converter { config, origin: Origin::Other, has_rounded: false },
            values: Vec::new(),
            columns: Vec::new(),
        }
    }

    /// Returns the steps of the records. An error is not the fault of a record.
    pub(crate) fn encode(mut self, messages: &'m [Message]) -> Result<Batch> {
        self.batch.steps.reserve(messages.len());
        self.batch.lines.reserve(messages.iter().map(|message| message.value().len()).sum());
        for (record, message) in messages.iter().enumerate() {
            let start = self.batch.lines.len();
            (self.record, self.converter.has_rounded) = (record, false);
            match self.add(message) {
                Ok(()) if self.converter.has_rounded => {
                    self.batch.counted.push((record, "records_with_rounded_values"))
                }
                Ok(()) => {}
                Err(Error::Reject(reason)) => {
                    self.batch.lines.truncate(start);
                    self.batch.refused.insert(record, Rejection::Other(reason));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(self.batch)
    }

    fn add(&mut self, message: &'m Message) -> Result<()> {
        let (config, tables) = (self.config, self.tables);
        let change = Change::read(message, config)?;
        (self.converter.origin, self.is_update) =
            (change.origin, matches!(change.action, Action::Update { .. }));
        self.read_epoch(message);
        let name = match change.table(message, config.table_name()) {
            // Debezium's tombstone names no table. It follows a delete, which does.
            Err(_) if message.is_tombstone() && change.origin == Origin::Debezium && !is_dropped(message) => {
                return Ok(());
            }
            name => name?,
        };
        let Some(Some(table)) = tables.get(&*name) else {
            self.batch.lacks_names = true;
            return match change.row() {
                Some(_) => {
                    Err(Error::reject("the table can't be created from this row: it lacks fields or its key"))
                }
                // Other partitions may still have rows from before it, so its epoch is stored.
                None if matches!(change.action, Action::Truncate) && self.epoch.is_some() => {
                    self.truncate(&Rc::new(Table::new(config.qualified(&name), Vec::new())), message)
                }
                None => Ok(()),
            };
        };
        if self.is_named_by_source
            && let Some(schema) = change.source_schema(message)
        {
            self.batch.sources.insert((table.quoted.clone(), schema.into_owned()));
        }
        if self.table.replace(table).is_none_or(|last| !Rc::ptr_eq(last, table)) {
            self.batch.tables.insert(name.into_owned(), Rc::clone(table));
            self.use_schema(table, None)?;
        }
        self.use_schema(table, change.schema)?;
        let is_insert_only = config.mode == Some(Mode::Insert);
        match &change.action {
            Action::Plain(row) if !config.upserts_plain_rows() && !change.is_captured() => {
                self.insert(table, row)
            }
            // A flattened update looks like a new row.
            Action::Plain(row)
                if config.mode.is_none() && (!table.key.is_empty() || change.has_source_key(message)) =>
            {
                check_rank(table, row, message).and_then(|()| self.upsert(table, &Vec::new(), row))
            }
            Action::Plain(row) | Action::Create(row)
                if is_insert_only || (table.key.is_empty() && config.mode.is_none()) =>
            {
                self.insert(table, row)
            }
            _ if is_insert_only => {
                Err(Error::reject("the record updates or deletes rows, but `mode` is insert: filter it out"))
            }
            Action::Plain(row) | Action::Create(row) => {
                check_rank(table, row, message).and_then(|()| self.upsert(table, &Vec::new(), row))
            }
            Action::Update { before, after } => {
                check_rank(table, after, message).and_then(|()| self.upsert(table, before, after))
            }
            Action::Delete(_) if message.is_tombstone() && table.key.is_empty() && config.mode.is_none() => {
                Err(Error::reject(
                    "the record is a tombstone, but the table has no primary key by which to delete",
                ))
            }
            Action::Delete(before) => self.delete(table, before, message),
            Action::Truncate => self.truncate(table, message),
        }
    }

    fn read_epoch(&mut self, message: &'m Message) {
        let found = header(message, Epoch::HEADER).filter(|_| self.config.truncates());
        if std::mem::replace(&mut self.epoch_header, found) != found {
            self.epoch = found.and_then(|bytes| Epoch::parse(str::from_utf8(bytes).ok()?));
        }
    }

    fn insert(&mut self, table: &Rc<Table>, row: &Fields<'m>) -> Result<()> {
        if let Some(column) = self.match_fields(table, row)? {
            let name = &table.columns[column].name;
            return Err(Error::reject(format!(
                "the field {name:?} is unchanged and has no value: use `mode: upsert`"
            )));
        }
        if table.columns.len() <= FILLED_COLUMNS_MAX && table.takes_copy {
            let missing = self.values.iter_mut().zip(&table.columns);
            missing
                .filter(|(_, column)| !column.has_default)
                .for_each(|(json, _)| *json = json.or(Some("null")));
        }
        let start = self.push_values(table)?;
        self.push_step(table, Verb::Insert, start);
        Ok(())
    }

    fn upsert(&mut self, table: &Rc<Table>, before: &Fields<'m>, row: &Fields<'m>) -> Result<()> {
        require_key(table)?;
        let has_unavailable = self.match_fields(table, row)?.is_some();
        if let Some(place) =
            table.key.iter().find(|place| self.values[**place].is_none_or(|json| json == "null"))
        {
            return Err(Error::reject(format!(
                "the row has no value for its key {:?}",
                table.columns[*place].name
            )));
        }
        let key: Vec<&str> = table.key.iter().filter_map(|place| self.values[*place]).collect();
        let old_key = key_of(table, before).filter(|old| *old != key);
        let has_generated_key = table.key.iter().any(|place| table.columns[*place].is_generated);
        let lacks_required =
            self.values.iter().zip(&table.columns).any(|(json, column)| json.is_none() && column.is_required);
        let verb = match has_unavailable {
            true => Verb::Update,
            // ON CONFLICT checks the new row before it looks for the old one.
            false if lacks_required || old_key.is_some() || has_generated_key || table.is_row_by_row => {
                Verb::Merge
            }
            false => Verb::Upsert,
        };
        let start = self.push_values(table)?;
        if verb != Verb::Upsert {
            self.push_key(table, &old_key.unwrap_or(key))?;
        }
        self.push_step(table, verb, start);
        Ok(())
    }

    fn delete(&mut self, table: &Rc<Table>, before: &Fields<'m>, message: &'m Message) -> Result<()> {
        require_key(table)?;
        let (start, record_key) = (self.batch.lines.len(), Key::read(message));
        let key = match (key_of(table, before), &record_key) {
            (None, Some(Key::Fields(fields, schema))) => {
                self.use_schema(table, *schema)?;
                key_of(table, fields)
            }
            (None, Some(Key::Value(json))) if table.key.len() == 1 => Some(vec![&**json]),
            (key, _) => key,
        };
        let missing = || {
            format!(
                "the record deletes a row, but its key does not have {}: set `key` to the columns of the record's \
                 key. For a captured table with REPLICA IDENTITY USING INDEX, those are the columns of that index",
                table.names(&table.key)
            )
        };
        self.push_key(table, &key.ok_or_else(missing)?)?;
        self.columns.clone_from(&table.key);
        self.push_step(table, Verb::Delete, start);
        Ok(())
    }

    fn truncate(&mut self, table: &Rc<Table>, message: &Message) -> Result<()> {
        match self.config.truncate {
            Some(Truncate::Skip) => self.batch.counted.push((self.record, "truncates_skipped")),
            None if self.epoch.is_none() && self.spread_topics.contains(&message.topic) => {
                return Err(Error::reject(
                    "the record is a TRUNCATE, which has no order with the rows in other partitions: use a topic with \
                     one partition, or set `truncate` to apply or skip",
                ));
            }
            Some(Truncate::Apply) | None => {
                self.columns.clear();
                self.push_step(table, Verb::Truncate, self.batch.lines.len());
            }
        }
        Ok(())
    }

    /// Finds the meaning of each column's values in a schema of Kafka Connect.
    fn use_schema(&mut self, table: &Table, schema: Option<&'m str>) -> Result<()> {
        if self.schema == schema {
            return Ok(());
        }
        let fields = schema.map(connect_schema::fields).transpose()?;
        self.schema = schema;
        self.meanings.clear();
        for field in fields.iter().flatten() {
            let Some(place) = table.place(&field.name, 0) else { continue };
            self.meanings.resize(table.columns.len(), Meaning::Unknown);
            self.meanings[place] = field.meaning();
        }
        Ok(())
    }

    /// Finds the value of each column. Returns a column whose value is unavailable, if there is one.
    fn match_fields(&mut self, table: &Table, row: &Fields<'m>) -> Result<Option<usize>> {
        self.values.clear();
        self.values.resize(table.columns.len(), None);
        let (mut likely, mut unavailable, mut has_dropped) = (0, None, false);
        for (name, json) in row {
            let refused = |reason: &str| {
                Error::reject(format!(
                    "the field {:?} {reason}",
                    name.chars().take(NAME_CHARS_MAX).collect::<String>()
                ))
            };
            let json = if self.config.empty_as_null && *json == "\"\"" { "null" } else { *json };
            let place = table.place(name, likely);
            // The copy computes a generated column as its source does. The value serves only to find the row.
            let is_captured = self.converter.origin != Origin::Other;
            match place.filter(|place| is_captured || !table.columns[*place].is_generated) {
                Some(place) if self.values[place].is_some() => return Err(refused("occurs twice")),
                Some(place) if is_unavailable(json) => unavailable = Some(place),
                Some(place) => (self.values[place], likely) = (Some(json), place + 1),
                None if self.config.other_fields == OtherFields::Drop => has_dropped = true,
                None if place.is_some() => {
                    return Err(refused("has a generated column: set `other_fields: drop`"));
                }
                // The column is added with its first value, which shows its type.
                None if self.config.adds_columns() && json == "null" && self.schema.is_none() => {}
                None if self.config.adds_columns() => {
                    self.batch.lacks_names = true;
                    return Err(refused(
                        "can't get a column: the row lacks its key, the name is reserved or too long, or the table is full",
                    ));
                }
                None => {
                    return Err(refused(
                        "has no column: add one, or set `add_columns: true` or `other_fields: drop`",
                    ));
                }
            }
        }
        if has_dropped {
            self.batch.counted.push((self.record, "records_with_dropped_fields"));
        }
        Ok(unavailable)
    }

    /// Appends the values of the row, each with a tab. Returns their start.
    fn push_values(&mut self, table: &Table) -> Result<usize> {
        let start = self.batch.lines.len();
        self.columns.clear();
        for place in 0..self.values.len() {
            let Some(json) = self.values[place].filter(|_| !table.columns[place].is_generated) else {
                continue;
            };
            self.push_value(table, place, json)?;
            self.columns.push(place);
        }
        Ok(start)
    }

    fn push_key(&mut self, table: &Table, key: &[&str]) -> Result<()> {
        table.key.iter().zip(key).try_for_each(|(place, json)| self.push_value(table, *place, json))
    }

    fn push_value(&mut self, table: &Table, place: usize, json: &str) -> Result<()> {
        let meaning = self.meanings.get(place).copied().unwrap_or_default();
        self.converter.push(&mut self.batch.lines, &table.columns[place], meaning, json)?;
        self.batch.lines.push('\t');
        Ok(())
    }

    fn push_step(&mut self, table: &Rc<Table>, verb: Verb, start: usize) {
        let Batch { lines, steps, .. } = &mut self.batch;
        if lines.len() > start {
            lines.pop();
        }
        lines.push('\n');
        let is_captured = self.converter.origin != Origin::Other;
        let is_same = |shape: &&Rc<Shape>| {
            shape.verb == verb
                && Rc::ptr_eq(&shape.table, table)
                && shape.columns == self.columns
                && shape.is_captured == is_captured
                && shape.epoch == self.epoch
        };
        let shape = steps.last().map(|step| &step.shape).filter(is_same).cloned();
        let shape = shape.unwrap_or_else(|| {
            Rc::new(Shape {
                table: Rc::clone(table),
                verb,
                columns: self.columns.clone(),
                is_captured,
                epoch: self.epoch,
                journal: None,
                shelf: None,
                pinned: None,
                is_replica: false,
                sets_role: false,
            })
        });
        steps.push(Step { record: self.record, shape, line: start..lines.len(), is_update: self.is_update });
    }
}

fn require_key(table: &Table) -> Result<()> {
    table.missing_key().map_or(Ok(()), |reason| Err(Error::stop(reason)))
}

/// Stops at a ranked row if the table's key lacks a value of the record's. Names don't count: a plugin may change them.
fn check_rank(table: &Table, row: &Fields<'_>, message: &Message) -> Result<()> {
    let Some(rank) = header(message, RANK_HEADER) else { return Ok(()) };
    let Some(columns) = key_of(table, row).filter(|key| !key.is_empty()) else { return Ok(()) };
    let key = str::from_utf8(message.key().unwrap_or_default())?;
    let values = serde_json::from_str::<Vec<&RawValue>>(key)
        .map_or_else(|_| vec![key], |values| values.into_iter().map(RawValue::get).collect());
    let plain = |json: &str| {
        let text = json_text(json).ok().flatten().unwrap_or(json.into());
        Decimal::parse(&text).map_or_else(|| text.to_string(), |number| number.to_string())
    };
    let has = |value: &&str| columns.iter().any(|column| plain(value) == plain(column));
    // The rank comes last. A table with one row for each group needs no column for it.
    let is_single = rank == b"1" && columns.len() + 1 == values.len();
    if (is_single || columns.len() >= values.len()) && values.iter().take(columns.len()).all(has) {
        return Ok(());
    }
    Err(Error::stop(format!(
        "the row replaces the one with its rank, but the table's key is {}: use the columns of the group and the rank as the key",
        table.names(&table.key)
    )))
}

/// Returns the JSON of each column of the key, if the fields have them all.
fn key_of<'j>(table: &Table, fields: &Fields<'j>) -> Option<Vec<&'j str>> {
    let value = |place: &usize| {
        let (_, json) = fields.iter().find(|(name, _)| table.place(name, *place) == Some(*place))?;
        Some(*json).filter(|json| *json != "null" && !is_unavailable(json))
    };
    table.key.iter().map(value).collect()
}
