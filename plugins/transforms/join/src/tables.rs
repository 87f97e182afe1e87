//! Joins the present rows of two tables.
//!
//! A result has the key of its row in the main table, and that key decides its partition. So only one task ever writes it,
//! even if its foreign key changes. For that, each partition has all rows of a table that a foreign key refers to.

use millstream_sdk::description::{FOUND_HEADER, Origin, READING_HEADER, ROW_HEADER, WRITTEN_HEADER};
use millstream_sdk::prelude::*;
use millstream_sdk::{Decimal, Expected, JsonFields};
use serde::{Deserialize, Serialize};
use table_rows::columns::{AS_JSON, AS_TEXT, COLUMNS_HEADER, IN_DOUBT, MAY_BE_JSON};
use table_rows::key_field::{doubt_about, is_text_with_quotes};
use table_rows::{
    MadeWith, STEP_BYTES, STEP_ROWS, Truncates, WORK, begin_work, check_same_partition, check_same_table,
    check_whole, continue_at_once, has_only_null, ignores_quotes, key_of_values, origin_of, plain_key,
    plainest_key, prefix_of, unpadded, with_key_parts,
};

use crate::config::Plan;
use crate::foreign_keys::ForeignKeys;
use crate::json::Json;

/// The indexes of the tables, and the names of their stores.
const MAIN: usize = 0;
const OTHER: usize = 1;
const STORES: [&str; 2] = ["rows", "partners"];

const ONE_KEY: &str = "two of its table's keys, like x and \"x\", are one key beside those of a producer: join by a foreign \
     key, or remove the quotes from the field";
const REPLACES_TEXT_WITH_QUOTES: &str = "its key would replace the row of a text with quotes, like x that of \"x\", which the \
     join has stored as a producer's JSON: if a stage writes the table now, run `millstream pipeline rebuild` for this \
     pipeline; otherwise let a stage make the keys of that field, with `by`";

pub(crate) struct Tables {
    plan: Plan,
    fields: JsonFields,
    /// The fields of the foreign key.
    by: Vec<(usize, Expected)>,
    foreign_keys: ForeignKeys,
    made_with: MadeWith,
    rows: [State<Row>; 2],
    truncates: [Truncates; 2],
    /// By the shortest form of a number, the keys of the partners that write it with trailing zeros.
    padded: State<Vec<Vec<u8>>>,
    /// The prefix of a foreign key, a slash, and the key of a row that has it.
    references: State<()>,
    /// By the prefix of a partner that has changed: its time, and the first reference whose result is outdated.
    outdated: State<(i64, Vec<u8>)>,
    /// The keys that have a result.
    written: State<()>,
    /// The keys for whose result a call had no room, each with its time.
    postponed: State<i64>,
    timers: Timers,
}

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    origin: Origin,
    value: Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    foreign_key: Option<String>,
    /// True if the foreign key is a number.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_number: bool,
    /// The [`prefix_of`] a partner's key as it is written, unless that is its plain form.
    #[serde(skip_serializing_if = "Option::is_none")]
    spelling: Option<String>,
    /// How a foreign key finds this partner.
    #[serde(default, skip_serializing_if = "Found::is_by_value")]
    found: Found,
    /// True if the row shows that its key is JSON, so that it replaces one with the plain key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_json: bool,
    /// True if it is stored by its plain key, but has the written one as a text. A later writer would keep the two apart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_quotes: bool,
}

impl Row {
    /// Stops the stage unless a key, if it is not plain, is `written` like that of this row.
    fn check_bytes(&self, written: Option<&[u8]>) -> Result<()> {
        match self.spelling.as_ref().map(String::as_bytes) == written.map(prefix_of).as_deref() {
            true => Ok(()),
            false => Err(Error::stop(REPLACES_TEXT_WITH_QUOTES)),
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Found {
    /// Its key is a producer's, so `1.10` may be a number.
    #[default]
    ByValue,
    /// A stage has written its key, so `1.10` is a text.
    AsText,
    /// Its row does not show if its key is made of a text.
    InDoubt,
    /// The same in the first edition, for a key with quotes.
    MayBeJson,
}

impl Found {
    fn of(record: &Record<'_>) -> Self {
        match record.header(FOUND_HEADER).and_then(|header| header.value) {
            Some(AS_TEXT) => Self::AsText,
            Some(IN_DOUBT) => Self::InDoubt,
            Some(MAY_BE_JSON) => Self::MayBeJson,
            _ => Self::ByValue,
        }
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_by_value(&self) -> bool {
        *self == Self::ByValue
    }
}

/// The record or timer that changes results, and their time.
type Cause<'a> = (&'a Record<'a>, i64);

impl Tables {
    pub(crate) fn open(plan: Plan, by: &[String]) -> Result<Self> {
        let mut fields = JsonFields::default();
        let sides = plan.sides.each_ref().map(|side| (&side.topic, &side.name, side.writes_unmatched));
        let field = |path: &String| Ok((fields.add(path).map_err(Error::stop)?, Expected::field(path)));
        Ok(Self {
            made_with: MadeWith::open(&(sides, plan.main, by))?,
            by: by.iter().map(field).collect::<Result<_>>()?,
            foreign_keys: ForeignKeys::open(by)?,
            plan,
            fields,
            rows: [State::open(STORES[MAIN])?, State::open(STORES[OTHER])?],
            truncates: [Truncates::open(STORES[MAIN])?, Truncates::open(STORES[OTHER])?],
            padded: State::open("padded")?,
            references: State::open("references")?,
            outdated: State::open("outdated")?,
            written: State::open("written")?,
            postponed: State::open("postponed")?,
            timers: Timers::open()?,
        })
    }

    pub(crate) fn record(&mut self, record: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        self.made_with.check("other `topics`, `by` or `unmatched`")?;
        if record.timer().is_some() {
            return self.work(record, out);
        }
        if record.header(ROW_HEADER).is_none() {
            return Err(Error::stop(
                "a join of tables needs a pipeline that is applied at cluster level 4; for events, add `within`",
            ));
        }
        let table = if self.plan.side_of_record(record)? == self.plan.main { MAIN } else { OTHER };
        let origin = origin_of(record);
        let Some(key) = record.key() else { return self.truncates[table].add(origin, &mut self.timers) };
        let reading = record.header(READING_HEADER).and_then(|header| header.value);
        let (is_text, is_json) = (reading == Some(AS_TEXT), reading == Some(AS_JSON));
        if reading.is_some() {
            self.end_other_readings(table, record, is_text, out)?;
            if record.value().is_none() {
                return Ok(());
            }
        }
        let json = is_text.then(|| quoted(key));
        let key = json.as_ref().map_or(key, String::as_bytes);
        let Some(key) = self.stored_key(table, record, key)? else { return Ok(()) };
        let old = self.rows[table].get(&key)?;
        let written = record.key().filter(|written| *written != key);
        let may_be_text = record.header(WRITTEN_HEADER).is_some();
        let has_quotes = ignores_quotes()
            && reading.is_none()
            && !may_be_text
            && written.zip(record.value()).is_some_and(|(key, row)| is_text_with_quotes(key, row));
        // Without a foreign key, only a text that looks like JSON has a spelling. Another spelling is another row.
        let is_spelt = !self.by.is_empty() || is_json || may_be_text;
        let spelling = written.filter(|_| is_spelt || has_quotes);
        let spelling = spelling.map(|written| String::from_utf8(prefix_of(written))).transpose()?;
        // An update may add the text to a row whose spelling was not stored.
        let is_another = |old: &Row| old.spelling != spelling && (is_spelt || old.spelling.is_some());
        match &old {
            Some(old) if old.has_quotes => old.check_bytes(written)?,
            Some(old) if self.by.is_empty() && is_another(old) && !old.is_json && !is_json => {
                return Err(Error::stop(ONE_KEY));
            }
            _ => {}
        }
        old.iter().try_for_each(|old| check_same_table(&old.origin, &origin))?;
        old.iter().try_for_each(|old| check_same_partition(&old.origin, &origin))?;
        let row = match record.value() {
            Some(value) if !self.truncates[table].have_deleted(&origin)? => {
                let (foreign_key, is_number) = if table == MAIN && !self.by.is_empty() {
                    self.foreign_key(record, value)?
                } else {
                    (None, false)
                };
                let value = Json::new(value)?;
                check_whole(value.text())?;
                Some(Row {
                    origin,
                    value,
                    foreign_key,
                    is_number,
                    spelling,
                    found: Found::of(record),
                    is_json,
                    has_quotes,
                })
            }
            _ => None,
        };
        self.replace(table, &key, row, (record, record.timestamp()), out)
    }

    /// Returns the key under which a row is stored, unless nothing can find it.
    fn stored_key(&mut self, table: usize, record: &Record<'_>, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let key = match (self.by.is_empty(), table) {
            (false, MAIN) => key.to_vec(),
            (false, _) if key.starts_with(b"\0") || str::from_utf8(key).is_err() => {
                return Err(Error::stop(
                    "its key is not text, so no foreign key can equal it: decode the keys first",
                ));
            }
            (true, _) if has_schema_id(key) => {
                return Err(Error::stop(
                    "its key begins with the id of a schema, so equal keys can differ in their bytes: decode the keys first",
                ));
            }
            // No foreign key refers to it, and its plain form is that of a text.
            (false, _) if record.header(COLUMNS_HEADER).is_some() && has_only_null(key) => return Ok(None),
            (false, _) => self.foreign_keys.referenced(record, key)?,
            (true, _) => plain_key(key, true)?,
        };
        Ok(Some(key))
    }

    /// Deletes the row that has the bytes of a record's key in the [reading](READING_HEADER) that the record has not.
    fn end_other_readings(
        &mut self,
        table: usize,
        record: &Record<'_>,
        is_text: bool,
        out: &mut Output<'_>,
    ) -> Result<()> {
        let written = record.key().unwrap_or_default();
        let plain = plain_key(written, self.by.is_empty()).unwrap_or_else(|_| written.to_vec());
        for (key, is_own) in [(written, is_text), (&plain[..], !is_text)] {
            let spelling = (key != written).then(|| prefix_of(written));
            let has_bytes = |old: &Row| old.spelling.as_ref().map(String::as_bytes) == spelling.as_deref();
            let is_replaced = record.value().is_some() && (is_own || plain == written);
            if !is_replaced && let Some(old) = self.rows[table].get(key)?.filter(has_bytes) {
                check_same_partition(&old.origin, &origin_of(record))?;
                self.replace(table, key, None, (record, record.timestamp()), out)?;
            }
        }
        Ok(())
    }

    /// Returns `None` if a part of it is null or missing, and true if it is a number.
    fn foreign_key(&mut self, record: &Record<'_>, value: &[u8]) -> Result<(Option<String>, bool)> {
        let found = self.fields.find(Some(value))?;
        self.by.iter().for_each(|(field, expected)| expected.note(found[*field].is_some()));
        let values: Option<Vec<&str>> =
            self.by.iter().map(|(field, _)| found[*field].filter(|json| *json != "null")).collect();
        let key = |values: Vec<&str>| match values[..] {
            [object] if object.starts_with('{') => {
                Ok(String::from_utf8(plain_key(object.as_bytes(), false)?)?)
            }
            [_] => key_of_values(&values),
            _ => with_key_parts(&key_of_values(&values)?),
        };
        let is_number = matches!(values.as_deref(), Some([only]) if Decimal::parse(only).is_some());
        let only = values.as_ref().filter(|values| values.len() == 1).map(|values| values[0]);
        let key = values.map(key).transpose()?;
        if let Some((json, key)) = only.zip(key.as_ref()) {
            self.foreign_keys.note(record, json, key)?;
        }
        Ok((key, is_number))
    }

    /// Returns the row that a foreign key refers to.
    fn partner_of(&self, row: &Row) -> Result<Option<Row>> {
        let Some(key) = row.foreign_key.as_ref().map(String::as_bytes) else { return Ok(None) };
        let partners = &self.rows[OTHER];
        if let Some(partner) = self.partner_at(key, key)? {
            return Ok(Some(partner));
        }
        if !ignores_quotes()
            && let Some(partner @ Row { found: Found::MayBeJson, .. }) = partners.get(quoted(key))?
        {
            return Ok(Some(partner));
        }
        if row.is_number {
            let mut spellings = self.padded.get(key)?.unwrap_or_default();
            spellings.sort_unstable();
            return spellings.iter().find_map(|padded| self.partner_at(padded, key).transpose()).transpose();
        }
        // A text that looks like JSON also equals the key with exactly its bytes.
        let partner = plain_key(key, false).map_or(Ok(None), |plain| partners.get(plain))?;
        Ok(partner
            .filter(|row| row.spelling.as_ref().is_some_and(|written| written.as_bytes() == prefix_of(key))))
    }

    /// Returns the referenced row with a plain key, unless it shows that this is made of another value than the `wanted` one.
    fn partner_at(&self, key: &[u8], wanted: &[u8]) -> Result<Option<Row>> {
        let Some(row) = self.rows[OTHER].get(key)? else { return Ok(None) };
        let is_untyped = key != wanted || key == b"null";
        if is_untyped && row.found == Found::InDoubt {
            return Err(Error::stop(doubt_about(key)));
        }
        // The shuffle has not judged a row that was stored before its table had a writer.
        let text = row.value.text();
        if row.found.is_by_value() && (is_untyped || (row.spelling.is_some() && text.contains('\\'))) {
            // A long spelling is only a hash.
            let json = quoted(key);
            let written =
                row.spelling.as_ref().map(|of| of.split_once(':').map_or(&*json, |(_, bytes)| bytes));
            if self.foreign_keys.is_of_other_value((written.map_or(key, str::as_bytes), text), wanted)? {
                return Ok(None);
            }
        }
        Ok(Some(row))
    }

    fn replace(
        &mut self,
        table: usize,
        key: &[u8],
        row: Option<Row>,
        cause: Cause<'_>,
        out: &mut Output<'_>,
    ) -> Result<()> {
        let old = self.rows[table].get(key)?;
        if old.is_none() && row.is_none() {
            return Ok(());
        }
        self.made_with.count(old.is_some(), row.is_some())?;
        if row.is_none() && self.by.len() == 1 && !self.made_with.is_used()? {
            self.foreign_keys.forget()?;
        }
        let [before, now] = [&old, &row].map(|row| {
            Some([&shared_prefix(row.as_ref()?.foreign_key.as_ref()?.as_bytes())[..], b"/", key].concat())
        });
        if before != now {
            before.into_iter().try_for_each(|reference| self.references.delete(reference))?;
            now.into_iter().try_for_each(|reference| self.references.put(reference, ()))?;
        }
        if let Some(number) = unpadded(key).filter(|_| table == OTHER && !self.by.is_empty()) {
            self.padded.modify(number, |keys| {
                let others = keys.take().into_iter().flatten().filter(|other| other != key);
                let own = row.as_ref().filter(|row| row.found != Found::AsText).map(|_| key.to_vec());
                let all: Vec<_> = others.chain(own).collect();
                *keys = (!all.is_empty()).then_some(all);
            })?;
        }
        match row {
            Some(row) => self.rows[table].put(key, row)?,
            None => self.rows[table].delete(key)?,
        }
        if table == MAIN || self.by.is_empty() {
            return self.write(key, cause, out);
        }
        self.outdated.put(shared_prefix(key), (cause.1, Vec::new()))?;
        continue_at_once(&mut self.timers, WORK)
    }

    /// Writes the present result of a key, or a tombstone if it has ended.
    fn write(&mut self, key: &[u8], (cause, at): Cause<'_>, out: &mut Output<'_>) -> Result<()> {
        if out.bytes() >= STEP_BYTES {
            self.postponed.put(key, at)?;
            return continue_at_once(&mut self.timers, WORK);
        }
        let row = self.rows[MAIN].get(key)?;
        let partner = match self.by.is_empty() {
            true => self.rows[OTHER].get(key)?,
            false => row.as_ref().map_or(Ok(None), |row| self.partner_of(row))?,
        };
        let plan = &self.plan;
        let alone = |side: usize, row: Row| {
            plan.sides[side].writes_unmatched.then(|| plan.output(side, &row.value, None))
        };
        let result = match (row, partner) {
            (Some(row), Some(partner)) => Some(plan.output(plan.main, &row.value, Some(&partner.value))),
            (Some(row), None) => alone(plan.main, row),
            (None, partner) => partner.and_then(|partner| alone(1 - plan.main, partner)),
        };
        match (self.written.get(key)?, &result) {
            (None, None) => return Ok(()),
            (None, Some(_)) => self.written.put(key, ())?,
            (Some(()), None) => self.written.delete(key)?,
            (Some(()), Some(_)) => {}
        }
        let output = out.record(cause).key(key).clear_headers().timestamp(at);
        match result {
            Some(value) => output.value(value).emit(),
            None => output.null_value().emit(),
        }
    }

    /// Deletes some truncated rows, and writes some outdated results again.
    fn work(&mut self, timer: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        begin_work(&mut self.timers)?;
        for table in [MAIN, OTHER] {
            for (key, at) in
                self.truncates[table].next_rows(&self.rows[table], &mut self.timers, |row| row.origin)?
            {
                self.replace(table, &key, None, (timer, at), out)?;
            }
        }
        for (key, at) in self.postponed.scan("")?.take(STEP_ROWS).collect::<Result<Vec<_>>>()? {
            continue_at_once(&mut self.timers, WORK)?;
            self.postponed.delete(&key)?;
            self.write(&key, (timer, at), out)?;
        }
        let partners = self.outdated.scan("")?.take(STEP_ROWS).collect::<Result<Vec<_>>>()?;
        if !partners.is_empty() {
            continue_at_once(&mut self.timers, WORK)?;
        }
        let mut room = STEP_ROWS;
        for (prefix, (at, first)) in partners {
            // A zero is the character behind the slash.
            let references =
                self.references.range([&prefix[..], b"/", &first].concat(), [&prefix[..], b"0"].concat())?;
            for (reference, ()) in references.take(room + 1).collect::<Result<Vec<_>>>()? {
                let key = &reference[prefix.len() + 1..];
                if room == 0 || out.bytes() >= STEP_BYTES {
                    return self.outdated.put(prefix, (at, key.to_vec()));
                }
                room -= 1;
                self.write(key, (timer, at), out)?;
            }
            self.outdated.delete(prefix)?;
        }
        Ok(())
    }
}

/// Returns the JSON of a text.
fn quoted(text: &[u8]) -> String {
    serde_json::Value::from(String::from_utf8_lossy(text)).to_string()
}

/// Returns the prefix that a foreign key shares with all keys that it can refer to.
fn shared_prefix(key: &[u8]) -> Vec<u8> {
    let key = plainest_key(key, false);
    prefix_of(unpadded(&key).map_or(&key, str::as_bytes))
}

/// True if a key begins with a zero and a number that a schema registry can have given out. So do 64-bit integers.
fn has_schema_id(key: &[u8]) -> bool {
    key.len() != size_of::<i64>()
        && matches!(*key, [0, 0, high @ ..16, middle, low, _, ..] if [high, middle, low] != [0; 3])
}
