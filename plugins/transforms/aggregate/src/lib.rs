//! Counts records by their key or by fields of their JSON value, and keeps sums, averages, percentiles and more.
//!
//! ```yaml
//! config:
//!   by: [status]            # without it, by the record's key; {first: 10, of: time} is the day of a time
//!   window: 1m              # or 1d, 1w, 1mo, {hopping: 5m, every: 1m}, {session: 30s}; without it, since the beginning
//!   zone: Asia/Tokyo        # where days and hours begin; without it, UTC
//!   grace: 10s              # how long a window waits for late records
//!   emit: close             # once when the window closes (the default), or at each `change`; for totals, also each `batch`
//!   late: drop              # records whose window is closed: `drop` and count them (the default), or `reject`
//!   values:
//!     requests: count
//!     bytes: {sum: size}
//!     p99: {percentile: 99, of: duration_ms}    # also {distinct: F}, {top: 10, of: F}, {first: F}, {last: F}
//! ```
//!
//! The output has the group as its key, here `404`, and a value like
//! `{"status":404,"start":60000,"end":120000,"bytes":5120,"p99":231.8,"requests":12}`.
//!
//! Each value is made of `Totals`, which several values can share: an average and a sum need the same ones. A
//! record's JSON is read once, by [`JsonFields`].

mod collisions;
mod comparison;
mod config;
mod description;
mod groups;
mod histogram;
mod json;
mod made_with;
mod members;
mod moment;
mod number;
mod summary;
mod table;
mod totals;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;

use change_fields::envelope::Envelopes;
use config::{Changes, Config, Emit, Function, Late, Plan, Span, WindowPlan};
use groups::Groups;
use made_with::MadeWith;
use members::Sets;
use millstream_sdk::description::{CHANGE_HEADER, KEY_FIELDS_HEADER, PARTIAL_HEADER, Partial, ROW_HEADER};
use millstream_sdk::prelude::*;
use millstream_sdk::state::{Format, Value};
use millstream_sdk::window::{Window, Windows};
use millstream_sdk::{Expected, JsonFields};
use moment::Moment;
use record_identity::Types;
use summary::Summary;
use table::{Outcome, Table};
use table_rows::{WORK, changed};
use totals::Totals;

/// Most bytes of a value in a store.
const STORED_BYTES_MAX: usize = 1_000_000;

/// The sessions that the SDK keeps in one value.
const SESSIONS_TOGETHER: usize = 8;

/// The format of the stores. Format 0 had totals as one text, and no settings.
const FORMAT: u32 = 1;

/// So many fields of a record need no allocation.
const FEW_FIELDS: usize = 4;

const WINDOWS: &str = "windows";
const TOTALS: &str = "totals";

struct Aggregate {
    fields: JsonFields,
    /// All fields, by their numbers.
    expected: Vec<Expected>,
    groups: Groups,
    /// `None` in the first edition of the pipeline file, where `7` and `"7"` are two groups.
    types: Option<Types>,
    /// The value of [`KEY_FIELDS_HEADER`].
    key_names: Option<String>,
    summary: Rc<Summary>,
    memory: Memory,
    sets: Sets,
    table: Table,
    envelopes: Envelopes,
    /// True if a path leads into an envelope.
    expects_envelopes: bool,
    made_with: MadeWith,
    emit: Emit,
    /// True if its description asks for partials. Otherwise their header may be a producer's.
    takes_partials: bool,
    /// The number of the batch's records so far.
    records: usize,
    /// With `emit: batch`: the groups that the batch has changed, each with the index of its last record.
    unwritten: BTreeMap<Vec<u8>, usize>,
    changes: Changes,
    bounds: Bounds,
    /// Memory that each output uses again.
    json: String,
    /// The buffer for the key of a group.
    key: String,
}

/// The bounds of the last window that was written, and their JSON. Most outputs have those of the one before.
#[derive(Default)]
struct Bounds(Option<(i64, i64)>, String);

impl Bounds {
    fn write(&mut self, start: i64, end: i64, json: &mut String) -> Result<()> {
        if self.0.replace((start, end)) != Some((start, end)) {
            self.1.clear();
            write!(self.1, r#""start":{start},"end":{end}"#)?;
        }
        json.push_str(&self.1);
        Ok(())
    }
}

/// The totals of each group.
enum Memory {
    Windows(Box<Windows<Totals>>),
    /// Since the beginning.
    Always(State<Totals>),
}

#[transform]
impl Transform for Aggregate {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let plan = config.check().map_err(Error::stop)?;
        let takes_partials = description::combines(&plan).is_some();
        let Plan { by, window, emit, changes, values } = plan;
        let mut fields = JsonFields::default();
        let groups = Groups::new(by.clone(), &mut fields).map_err(Error::stop)?;
        let mut summary = Summary::new(&values, &mut fields).map_err(|error| Error::stop(error.reason()))?;
        let has_sessions = matches!(window, Some(WindowPlan { span: Span::Session { .. }, .. }));
        if !summary.fit(STORED_BYTES_MAX, if has_sessions { SESSIONS_TOGETHER } else { 1 })
            && window.is_some()
        {
            return Err(Error::stop(
                "the totals of a window can be too large for the state: use fewer percentiles, or shorter top lists",
            ));
        }
        summary.begins_missing_totals = window.is_none();
        let types = Types::open(by.iter().flatten().map(|field| field.path.as_str()))?;
        types.iter().for_each(|types| summary.keep_types(types));
        let summary = Rc::new(summary);
        let mut expected = BTreeMap::new();
        let mut paths = BTreeMap::new();
        let of_groups = by.iter().flatten().map(|field| field.path.as_str());
        for path in of_groups.chain(values.values().flat_map(Function::paths)) {
            let field = fields.add(path).map_err(Error::stop)?;
            expected.insert(field, Expected::field(path));
            paths.insert(path, field);
        }
        let expects_envelopes = paths.keys().any(|path| path.split(['.', '/']).any(|step| step == "after"));
        let table = Table::open(by.as_deref(), &summary, paths)?;
        let unused = open(if window.is_some() { TOTALS } else { WINDOWS })?;
        let made_with = MadeWith::open(by, window.is_some(), emit, unused)?;
        let memory = match window {
            Some(window) => Memory::Windows(Box::new(windows(window, &summary)?)),
            None => Memory::Always(open(TOTALS)?),
        };
        let sets = Sets::open()?;
        Ok(Self {
            fields,
            expected: expected.into_values().collect(),
            key_names: groups.names().filter(|_| matches!(memory, Memory::Always(_))),
            groups,
            types,
            summary,
            memory,
            sets,
            table,
            envelopes: Envelopes::new()?,
            expects_envelopes,
            made_with,
            emit,
            takes_partials,
            records: 0,
            unwritten: BTreeMap::new(),
            changes,
            bounds: Bounds::default(),
            json: String::new(),
            key: String::new(),
        })
    }

    fn begin_batch<'a>(&mut self, _: impl Iterator<Item = Record<'a>>) {
        self.records = 0;
        self.unwritten.clear();
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        self.records += 1;
        let at = Moment::of(&record);
        let is_running = matches!(self.memory, Memory::Always(_));
        let has_other_headers = record.headers().len() > usize::from(at.numbers.is_some());
        if has_other_headers && is_running && record.header(ROW_HEADER).is_some() {
            return self.replace_row(&record, out);
        }
        if is_running && record.timer().is_some() && record.key() == Some(WORK) {
            let (at, outcomes) = self.table.truncate(&self.summary)?;
            return self.put_groups(&record, at, &outcomes, out);
        }
        let has_held_back = self.made_with.check(&self.table)?;
        match record.timer().map(|timer| timer.clock) {
            Some(Clock::Event) => return self.close(&record, has_held_back, out),
            Some(Clock::Wall) => return self.sets.delete_some(),
            None => {}
        }
        if self.changes == Changes::Stop && self.is_change(&record, has_other_headers) {
            return Err(Error::stop(
                "the record updates or deletes a row of a captured table, but the stage reads events, so its totals would \
                 not be those of the table: add `read: table` to a stage without a window, and apply the file; or set \
                 `changes: count` to count each change as a record",
            ));
        }
        self.add_event(&record, at, has_held_back, out)
    }

    fn end_batch<'a>(
        &mut self,
        records: impl Iterator<Item = Record<'a>>,
        out: &mut Output<'_>,
    ) -> Result<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }
        let groups: BTreeMap<usize, Vec<u8>> =
            std::mem::take(&mut self.unwritten).into_iter().map(|(group, index)| (index, group)).collect();
        for (index, record) in records.enumerate() {
            if let Some(group) = groups.get(&index)
                && let Memory::Always(all) = &mut self.memory
                && let Some(totals) = all.get(group.as_slice())?
            {
                self.put_totals(&record, group, totals, out)?;
            }
        }
        Ok(())
    }
}

impl Aggregate {
    /// Adds a record, or the partial that it carries.
    fn add_event(
        &mut self,
        record: &Record<'_>,
        at: Moment,
        has_held_back: bool,
        out: &mut Output<'_>,
    ) -> Result<()> {
        let (few, mut many) = (&mut [None; FEW_FIELDS], Vec::new());
        let found = few.get_mut(..self.expected.len()).unwrap_or_else(|| {
            many.resize(self.expected.len(), None);
            &mut many
        });
        self.find(record, found)?;
        let mut buffer = std::mem::take(&mut self.key);
        let key = self.groups.key_of(record, found, self.types.as_mut(), &mut buffer)?;
        let reading = self.summary.read(at, found)?;
        let header =
            record.header(PARTIAL_HEADER).filter(|_| self.takes_partials).and_then(|header| header.value);
        let partial = header.map(serde_json::from_slice::<Partial>).transpose().map_err(Error::reject)?;
        let added =
            partial.as_ref().map(|of| self.summary.totals_of_partial(of, &self.expected)).transpose()?;
        let is_written = has_held_back && self.emit == Emit::Change;
        let mut failure = None;
        let add = |totals| {
            let mut totals = Totals { is_written, ..self.summary.open(totals) };
            if let (Some(partial), Some(added)) = (&partial, &added) {
                if self.summary.may_round(&totals, partial) {
                    failure = Some(Error::reject("a sum may be rounded, so it needs single records"));
                }
                return self.summary.merge(totals, added.clone());
            }
            if let Err(error) = self.summary.add(&mut totals, &reading, &mut self.sets) {
                failure.get_or_insert(error);
            }
            totals
        };
        match &mut self.memory {
            Memory::Windows(windows) => {
                let updated = windows.update_partial(key, record.timestamp(), partial.as_ref(), add)?;
                if self.emit == Emit::Change {
                    for window in updated {
                        self.put_window(record, key, window, out)?;
                    }
                }
            }
            Memory::Always(all) => {
                let totals = all.update(key, add)?;
                if self.emit == Emit::Change {
                    self.put_totals(record, key, totals, out)?;
                }
            }
        }
        self.summary.reuse(reading);
        // An error discards the record's outputs and changes.
        failure.map_or(Ok(()), Err)?;
        self.summary.take_unused().into_iter().try_for_each(|set| self.sets.discard(set))?;
        if self.emit == Emit::Batch {
            self.unwritten.insert(key.to_vec(), self.records - 1);
        }
        self.key = buffer;
        Ok(())
    }

    /// Writes the running totals of a group of events.
    #[inline]
    fn put_totals(
        &mut self,
        record: &Record<'_>,
        key: &[u8],
        totals: Totals,
        out: &mut Output<'_>,
    ) -> Result<()> {
        let Memory::Always(all) = &mut self.memory else { return Ok(()) };
        let twin = match self.groups.ambiguous(key) {
            Some(group) if self.made_with.may_have_twin(&group, all)? => all.get(group.twin())?,
            _ => None,
        };
        match twin {
            Some(_) => self.put_twins((record, record.timestamp()), key, [Some(totals), twin], out),
            None => self.put_row((record, record.timestamp()), key, None, Some(totals), out),
        }
    }

    #[inline]
    fn find<'r>(&self, record: &Record<'r>, found: &mut [Option<&'r str>]) -> Result<()> {
        self.fields.find_into(record.value(), found)?;
        for (json, expected) in found.iter().zip(&self.expected) {
            expected.note(json.is_some());
        }
        Ok(())
    }

    /// Returns true if a record updates or deletes a captured row.
    fn is_change(&self, record: &Record<'_>, has_headers: bool) -> bool {
        if has_headers && let Some(header) = record.header(CHANGE_HEADER) {
            return header.value != Some(b"c");
        }
        let value =
            record.value().filter(|value| self.expects_envelopes || Envelopes::begins_like_one(value));
        value
            .and_then(|value| self.envelopes.read(value))
            .is_some_and(|change| !matches!(change.op, b'c' | b'r'))
    }

    /// Takes a row of a table, its tombstone, or a TRUNCATE.
    fn replace_row(&mut self, record: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        if self.made_with.is_used()? {
            return Err(changed("`read: events`"));
        }
        if table_rows::shuffle::is_replaced(record) {
            return Ok(());
        }
        let mut found = record.value().map(|_| vec![None; self.expected.len()]);
        found.iter_mut().try_for_each(|found| self.find(record, found))?;
        let group = found
            .as_ref()
            .map(|found| self.groups.key_of(record, found, self.types.as_mut(), &mut self.key))
            .transpose()?;
        let outcomes = self.table.replace(record, group, &found.unwrap_or_default(), &self.summary)?;
        self.put_groups(record, record.timestamp(), &outcomes, out)
    }

    fn put_groups(
        &mut self,
        record: &Record<'_>,
        at: i64,
        outcomes: &[Outcome],
        out: &mut Output<'_>,
    ) -> Result<()> {
        for (group, totals) in outcomes {
            let twin = self.groups.ambiguous(group).map(|group| group.twin());
            let of_twin = twin.as_ref().map_or(Ok(None), |twin| self.table.totals_of(twin))?;
            if of_twin.is_some() || outcomes.iter().any(|(other, _)| Some(other) == twin.as_ref()) {
                self.put_twins((record, at), group, [totals.clone(), of_twin], out)?;
            } else {
                self.put_row((record, at), group, None, totals.clone(), out)?;
            }
        }
        Ok(())
    }

    /// Writes the results of a group and of its twin. While both exist, the text has a key of its own.
    fn put_twins(
        &mut self,
        cause: (&Record<'_>, i64),
        group: &[u8],
        [own, of_twin]: [Option<Totals>; 2],
        out: &mut Output<'_>,
    ) -> Result<()> {
        self.check_key_of_text(group, None)?;
        let Some(ambiguous) = self.groups.ambiguous(group) else { return Ok(()) };
        let key_of_text = ambiguous.key_of_text();
        let mut both = [(group.to_vec(), own), (ambiguous.twin(), of_twin)];
        both.sort_by_key(|(group, totals)| (totals.is_none(), group.len()));
        let [(first, of_first), (second, of_second)] = both;
        self.put_row(cause, &second, Some(&key_of_text), of_second, out)?;
        self.put_row(cause, &first, None, of_first, out)
    }

    /// Writes the result of a group, by default with its usual key. A group without rows gets a tombstone, unless it is that
    /// of all rows.
    fn put_row(
        &mut self,
        (record, at): (&Record<'_>, i64),
        group: &[u8],
        key: Option<&[u8]>,
        totals: Option<Totals>,
        out: &mut Output<'_>,
    ) -> Result<()> {
        self.check_usual_key(group, None)?;
        let json = &mut self.json;
        json.clear();
        let usual = self.groups.begin_output(group, json).ok_or_else(|| changed("another `by`"))?;
        let mut output = out.record(record).key(key.unwrap_or(&usual)).clear_headers();
        if at != record.timestamp() {
            output = output.timestamp(at);
        }
        if let Some(names) = &self.key_names {
            output = output.header(KEY_FIELDS_HEADER, names.as_str());
        }
        if totals.is_none() && !matches!(&self.groups, Groups::Fields(fields) if fields.is_empty()) {
            return output.null_value().emit();
        }
        self.summary.write(totals.unwrap_or_else(|| self.summary.open(None)), json);
        json.push('}');
        output.value(json.as_str()).emit()
    }

    /// Writes the windows that a timer closes, unless their last change was written.
    fn close(&mut self, timer: &Record<'_>, has_held_back: bool, out: &mut Output<'_>) -> Result<()> {
        let Memory::Windows(windows) = &mut self.memory else { return Ok(()) };
        for window in windows.closed(timer)? {
            window.value.sets().into_iter().try_for_each(|set| self.sets.discard(set))?;
            if self.emit == Emit::Close || (has_held_back && !window.value.is_written) {
                self.put_window(timer, timer.key().unwrap_or_default(), window, out)?;
            }
        }
        Ok(())
    }

    /// Writes the result of a group in a window. If its twin has that window, too, the text has a key of its own.
    fn put_window(
        &mut self,
        record: &Record<'_>,
        group: &[u8],
        window: Window<Totals>,
        out: &mut Output<'_>,
    ) -> Result<()> {
        // The timer of a text comes before that of its twin.
        if let Some(ambiguous) =
            self.groups.ambiguous(group).filter(|of| of.is_text || self.emit == Emit::Change)
            && let Memory::Windows(windows) = &mut self.memory
            && let twin = ambiguous.twin()
            && let Some(of_twin) = windows.get(&twin, window.start, window.end)?
        {
            let key_of_text = ambiguous.key_of_text();
            if ambiguous.is_text {
                return self.put_result(record, group, Some(&key_of_text), window, out);
            }
            self.put_result(record, &twin, Some(&key_of_text), of_twin, out)?;
        }
        self.put_result(record, group, None, window, out)
    }

    /// Writes a window, by default with the usual key of its group.
    fn put_result(
        &mut self,
        record: &Record<'_>,
        group: &[u8],
        key: Option<&[u8]>,
        Window { start, end, value }: Window<Totals>,
        out: &mut Output<'_>,
    ) -> Result<()> {
        match key {
            Some(_) => self.check_key_of_text(group, Some((start, end)))?,
            None => self.check_usual_key(group, Some((start, end)))?,
        }
        let json = &mut self.json;
        json.clear();
        let usual = self.groups.begin_output(group, json).ok_or_else(|| changed("another `by`"))?;
        if !json.ends_with('{') {
            json.push(',');
        }
        self.bounds.write(start, end, json)?;
        self.summary.write(value, json);
        json.push('}');
        let output = out.record(record).key(key.unwrap_or(&usual)).value(json.as_str()).clear_headers();
        // The time of a result belongs to its window, so that it can be aggregated again.
        if record.timestamp() >= end { output.timestamp(end - 1).emit() } else { output.emit() }
    }
}

/// Opens a store whose values are read in the same way in both formats.
fn open<T: Value>(name: &str) -> Result<State<T>> {
    State::open_format(name, Format::new(FORMAT).older(0, Ok))
}

fn windows(plan: WindowPlan, summary: &Rc<Summary>) -> Result<Windows<Totals>> {
    let WindowPlan { span, zone, grace, late } = plan;
    let summary = Rc::clone(summary);
    let mut builder = match span {
        Span::Hopping { size, every } => Windows::calendar_hopping(size, every),
        Span::Session { gap } => Windows::sessions(gap, move |totals, other| summary.merge(totals, other)),
    };
    if let Some(zone) = zone {
        builder = builder.zone(zone);
    }
    if late == Late::Drop {
        builder = builder.count_late();
    }
    builder.grace(grace).open(WINDOWS)
}

#[cfg(test)]
mod tests;
