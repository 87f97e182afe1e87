//! Keeps the first rows of each group, by an order.
//!
//! ```yaml
//! config: {by: [shop], order: [{desc: amount}, id], limit: 3}
//! ```
//!
//! A result has its group and its rank as its key, like `["kyoto",1]`, so only the task of that group writes it. A record
//! marks its group as outdated, and a timer writes the ranks that have changed.

mod order;

use millstream_sdk::description::{
    Description, GroupField, Groups, Growth, KEY_FIELDS_HEADER, Kind, Origin, RANK_HEADER, ROW_HEADER, Reads,
    Takes,
};
use millstream_sdk::prelude::*;
use millstream_sdk::state::{Bytes, Value as _};
use millstream_sdk::{Expected, JsonFields, JsonObject};
use order::Criterion;
use record_identity::{By, Types, canonical, first_bits, key_part, sha256};
use serde::{Deserialize, Serialize};
use table_rows::shuffle::{Change, Envelopes};
use table_rows::{
    MadeWith, STEP_BYTES, STEP_ROWS, Truncates, WORK, begin_work, changed, check_same_table, check_whole,
    continue_at_once, key_of_values, origin_of, prefix_of,
};

/// All ranks of a group fit the outputs of one call.
const LIMIT_MAX: usize = 500;
const ROWS: &str = "rows";

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The fields of a group. Default: all rows are one group.
    by: Option<By>,
    /// A list of FIELD, {asc: FIELD} or {desc: FIELD}. Later fields decide ties, and after them the key of a row or the
    /// time of an event.
    order: Vec<Criterion>,
    /// The number of rows of each group, from 1 to 500.
    limit: usize,
    /// The field that gets the rank, from 1. Default: `rank`.
    #[serde(rename = "as")]
    rank: Option<String>,
}

struct Top {
    by: Vec<String>,
    order: Vec<Criterion>,
    limit: usize,
    rank: String,
    /// The value of [`KEY_FIELDS_HEADER`].
    key_names: Vec<u8>,
    json: JsonFields,
    envelopes: Envelopes,
    /// Those of `by`, and then those of `order`.
    fields: Vec<(usize, Expected)>,
    made_with: MadeWith,
    types: Option<Types>,
    /// The values, by the prefix of their group and their place.
    sorted: State<Bytes>,
    /// The rows of a table, by their keys.
    rows: State<Row>,
    groups: State<Group>,
    /// The time of each group's last change, until its ranks are written.
    outdated: State<i64>,
    truncates: Truncates,
    timers: Timers,
}

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    origin: Origin,
    group: String,
    place: Vec<u8>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Group {
    /// The JSON of its fields.
    values: Vec<String>,
    is_of_table: bool,
    /// A hash of the value that was written for each rank.
    written: Vec<u64>,
    /// The place of the last rank, if all are taken.
    last: Option<Vec<u8>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pass: Option<Pass>,
}

/// A pass over the ranks of a group that has too many bytes for one call.
#[derive(Clone, Serialize, Deserialize)]
struct Pass {
    ranks: usize,
    /// The key in `sorted` at which it continues.
    next: Vec<u8>,
    /// True if rows have changed meanwhile. It still goes to the end, so that a busy first row does not hold up the last one.
    must_repeat: bool,
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    Ok(Description {
        groups: Some(Groups::Fields(
            config.by.into_iter().flat_map(By::paths).map(GroupField::Whole).collect(),
        )),
        takes: Takes::Rows,
        writes: Some(Kind::Table),
        keeps_time: true,
        grows_with: Some(Growth::Groups),
        is_slow: true,
        reads: Reads::Json,
        state: Some("top".to_owned()),
        ..Description::default()
    })
}

#[transform]
impl Transform for Top {
    type Config = Config;

    fn new(Config { by, order, limit, rank }: Config) -> Result<Self> {
        if !(1..=LIMIT_MAX).contains(&limit) {
            return Err(Error::stop(format!("`limit` is {limit}: use 1 to {LIMIT_MAX}")));
        }
        if order.is_empty() {
            return Err(Error::stop("`order` names no field: write it like [{desc: amount}, id]"));
        }
        let (by, rank) = (by.map(By::paths).unwrap_or_default(), rank.unwrap_or_else(|| "rank".to_owned()));
        let mut json = JsonFields::default();
        let paths = by.iter().map(String::as_str).chain(order.iter().map(Criterion::path));
        let fields = paths.map(|path| Ok((json.add(path).map_err(Error::stop)?, Expected::field(path))));
        Ok(Self {
            fields: fields.collect::<Result<_>>()?,
            made_with: MadeWith::open(&(&by, &order, limit, &rank))?,
            types: Types::open(by.iter().map(String::as_str))?,
            key_names: Vec::from_iter(by.iter().chain([&rank]).cloned()).encode().map_err(Error::stop)?,
            by,
            order,
            limit,
            rank,
            json,
            envelopes: Envelopes::new()?,
            sorted: State::open("sorted")?,
            rows: State::open(ROWS)?,
            groups: State::open("groups")?,
            outdated: State::open("outdated")?,
            truncates: Truncates::open(ROWS)?,
            timers: Timers::open()?,
        })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        self.made_with.check("another `by`, `order`, `limit` or `as`")?;
        if record.timer().is_some() {
            return self.work(&record, out);
        }
        let origin = origin_of(&record);
        match (record.header(ROW_HEADER), record.key()) {
            (None, _) if Change::of(&record, &self.envelopes).replaces_rows() => Err(Error::stop(
                "the record updates or deletes a captured row, but the stage reads events: add `read: table`, and apply the file",
            )),
            (None, _) => self.add(&record, None, origin),
            (Some(_), None) => self.truncates.add(origin, &mut self.timers),
            (Some(_), Some(_)) if table_rows::shuffle::is_replaced(&record) => Ok(()),
            (Some(_), Some(key)) => {
                self.rows.get(key)?.iter().try_for_each(|old| check_same_table(&old.origin, &origin))?;
                self.delete(key, origin.at)?;
                if record.value().is_none() || self.truncates.have_deleted(&origin)? {
                    return Ok(());
                }
                self.add(&record, Some(key), origin)
            }
        }
    }
}

impl Top {
    /// Adds the row of a table, or without `key` an event.
    fn add(&mut self, record: &Record<'_>, key: Option<&[u8]>, origin: Origin) -> Result<()> {
        let value = record.json_object()?.to_string();
        check_whole(&value)?;
        let found = self.json.find(record.value())?;
        self.fields.iter().for_each(|(field, expected)| expected.note(found[*field].is_some()));
        let mut fields = self.fields.iter().map(|(field, _)| found[*field].unwrap_or("null"));
        let values = fields.by_ref().take(self.by.len()).map(|json| match json.starts_with(['{', '[']) {
            true => Err(Error::reject("a field of `by` is an array or an object, which can't be a group")),
            false => Ok(canonical(json)?.into_owned()),
        });
        let mut values = values.collect::<Result<Vec<_>>>()?;
        let name = format!("[{}]", Vec::from_iter(values.iter().map(|json| key_part(json))).join(","));
        let places = self.order.iter().zip(fields).map(|(criterion, json)| criterion.place(json));
        let mut place = places.collect::<Result<Vec<_>>>()?.concat();
        place.extend(key.unwrap_or([origin.at, origin.offset].map(i64::to_be_bytes).as_flattened()));
        match self.groups.get(&name)? {
            Some(group) if group.is_of_table != key.is_some() => return Err(changed("another `read`")),
            Some(_) => {}
            None => {
                self.made_with.count(false, true)?;
                if let Some(types) = &mut self.types {
                    for (field, value) in values.iter_mut().enumerate() {
                        types.convert(field, value, 0)?;
                    }
                }
                self.groups.put(&name, Group { values, is_of_table: key.is_some(), ..Group::default() })?;
            }
        }
        // No event moves up later.
        if self.touch(&name, &place, origin.at)? || key.is_some() {
            self.sorted.put(sorted_key(name.as_bytes(), &place), Bytes(value.into_bytes()))?;
        }
        key.map_or(Ok(()), |key| self.rows.put(key, Row { origin, group: name, place }))
    }

    fn delete(&mut self, key: &[u8], at: i64) -> Result<()> {
        let Some(Row { group, place, .. }) = self.rows.get(key)? else { return Ok(()) };
        self.touch(&group, &place, at)?;
        self.sorted.delete(sorted_key(group.as_bytes(), &place))?;
        self.rows.delete(key)
    }

    /// Marks a group as outdated and returns true, unless the place is behind its last rank.
    fn touch(&mut self, group: &str, place: &[u8], at: i64) -> Result<bool> {
        let mut known = self.groups.get(group)?.unwrap_or_default();
        if known.last.as_ref().is_some_and(|last| **last < *place) {
            return Ok(false);
        }
        if let Some(pass) = known.pass.as_mut().filter(|pass| !pass.must_repeat) {
            pass.must_repeat = true;
            self.groups.put(group, known)?;
        }
        self.outdated.put(group, at)?;
        continue_at_once(&mut self.timers, WORK).map(|()| true)
    }

    fn work(&mut self, timer: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        begin_work(&mut self.timers)?;
        for (key, at) in self.truncates.next_rows(&self.rows, &mut self.timers, |row| row.origin)? {
            self.delete(&key, at)?;
        }
        let (mut rows, mut bytes) = (0, 0);
        for (name, at) in self.outdated.scan("")?.take(STEP_ROWS).collect::<Result<Vec<_>>>()? {
            continue_at_once(&mut self.timers, WORK)?;
            if rows >= STEP_ROWS || bytes >= STEP_BYTES {
                break;
            }
            rows += self.limit + self.write_ranks(&name, (timer, at), &mut bytes, out)?;
        }
        Ok(())
    }

    /// Writes the ranks of a group that have changed, and deletes events behind them. Returns the number of these.
    /// `bytes` counts those that the call has read.
    fn write_ranks(
        &mut self,
        name: &[u8],
        (timer, at): (&Record<'_>, i64),
        bytes: &mut usize,
        out: &mut Output<'_>,
    ) -> Result<usize> {
        let (mut group, prefix) = (self.groups.get(name)?.unwrap_or_default(), prefix_of(name));
        let before = group.written.clone();
        let Pass { ranks, next, must_repeat } =
            group.pass.take().unwrap_or_else(|| Pass { ranks: 0, next: prefix.clone(), must_repeat: false });
        group.written.truncate(ranks);
        // A prefix ends with an ASCII character.
        let mut end = prefix.clone();
        end[prefix.len() - 1] += 1;
        let mut entries = self.sorted.range(next, end)?.fuse();
        for rank in ranks + 1..=self.limit {
            let (mut place, value) = entries.next().transpose()?.unzip();
            if let Some(next) = place.take_if(|_| *bytes >= STEP_BYTES) {
                // The group stays outdated, and the next call continues here.
                group.written.extend(before.iter().skip(rank - 1));
                let pass = Some(Pass { ranks: rank - 1, next, must_repeat });
                return self.groups.put(name, Group { last: None, pass, ..group }).map(|()| 0);
            }
            *bytes += value.as_ref().map_or(0, |value| value.len());
            let hash = value.as_ref().map(|value| first_bits(&sha256([&value[..]])));
            group.last = place.map(|place| place[prefix.len()..].to_vec());
            group.written.extend(hash);
            if hash.as_ref() == before.get(rank - 1) {
                continue;
            }
            let number = rank.to_string();
            let key =
                key_of_values(&Vec::from_iter(group.values.iter().chain([&number]).map(String::as_str)))?;
            let output = out.record(timer).key(key).timestamp(at);
            let output = if self.by.is_empty() {
                output
            } else {
                output.header(KEY_FIELDS_HEADER, &self.key_names[..])
            };
            let Some(value) = value else {
                output.null_value().emit()?;
                continue;
            };
            let mut row = JsonObject::parse(str::from_utf8(&value)?)?;
            row.set(&self.rank, &rank)?;
            output.header(RANK_HEADER, number).value(row.to_string()).emit()?;
        }
        let behind = entries.take(if group.is_of_table { 0 } else { STEP_ROWS }).map(|entry| Ok(entry?.0));
        let behind = behind.collect::<Result<Vec<_>>>()?;
        behind.iter().try_for_each(|key| self.sorted.delete(key))?;
        if behind.len() < STEP_ROWS && !must_repeat {
            self.outdated.delete(name)?;
        }
        self.made_with.count(true, !group.written.is_empty())?;
        if group.written.is_empty() {
            self.groups.delete(name)?
        } else {
            self.groups.put(name, group)?
        }
        Ok(behind.len())
    }
}

fn sorted_key(group: &[u8], place: &[u8]) -> Vec<u8> {
    [&prefix_of(group), place].concat()
}

#[cfg(test)]
mod tests;
