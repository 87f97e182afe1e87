//! Writes rows to a shuffle, to a function or to the result. Changes are added up until the end of the call.

use std::mem::take;

use millstream_sdk::prelude::*;
use millstream_sql_program::wire::{Message, NULL_KEY, RIGHT};
use millstream_sql_program::{Ask, Combine, ERROR_HEADER, Late, Program, Shortlist, Shuffle, Sink, Source};
use millstream_sql_value::{Failure, Value, write_int};

use crate::bundles::Bundles;
use crate::failures::{NO_TIME, shown};
use crate::functions::{self, ROW_HEADER};
use crate::results::ResultWriter;
use crate::rows::{Map, Target, encode, encode_key, entry};
use crate::shortlists::Shortlists;
use crate::totals::Partial;

/// An entry of the state has 1 MB, and can hold a row twice.
const ROW_BYTES_MAX: usize = 400_000;
/// A record takes no more rows once it has this size.
const RECORD_BYTES: usize = 64 << 10;

pub(crate) struct Writer {
    id: u32,
    sink: Sink,
    /// The columns that reach a state.
    stored: Vec<usize>,
    /// Set if a late row needs a dead letter of its own, so that rows are not added up.
    letters: Option<Letters>,
    netted: Map<Netted>,
    bundles: Bundles,
    partials: Map<Partial>,
    shortlists: Shortlists,
    pub(crate) results: Option<ResultWriter>,
    /// The latest timestamp of the rows that wait.
    latest: i64,
    key: Vec<u8>,
    row: Vec<u8>,
    value: Vec<u8>,
}

struct Letters {
    /// The columns of the program's source.
    names: Vec<String>,
    reads_topic: bool,
}

impl Letters {
    fn describe(&self, row: &[Value], record: &Record<'_>) -> String {
        let columns = shown(&self.names, &row[..self.names.len()]);
        if !self.reads_topic {
            return columns;
        }
        format!(
            "{columns}; from {}, partition {}, offset {}",
            record.topic(),
            record.partition(),
            record.offset()
        )
    }
}

/// The changes of one key.
struct Netted {
    flags: u8,
    rows: Vec<(Vec<u8>, i64)>,
}

impl Writer {
    pub(crate) fn new(Program { id, sink, source, names, late, .. }: Program) -> Self {
        let can_be_late = matches!(sink, Sink::Combine(Combine { closed_by: Some(_), .. }));
        let letters = Letters { names, reads_topic: matches!(source, Source::Read(_)) };
        let stored = match &sink {
            Sink::Upserts(columns)
            | Sink::Shuffle(Shuffle { columns, .. })
            | Sink::Shortlist(Shortlist { columns, .. }) => columns.clone(),
            Sink::Combine(combine) => {
                combine.totals.iter().map(|(_, column)| column).chain(&combine.key).copied().collect()
            }
            Sink::Ask(_) | Sink::Results(_) => Vec::new(),
        };
        Self {
            id: if let Sink::Combine(Combine { id: Some(own), .. }) = sink { own } else { id },
            results: if let Sink::Results(results) = &sink { Some(ResultWriter::new(results)) } else { None },
            sink,
            stored,
            letters: (can_be_late && late == Some(Late::Reject)).then_some(letters),
            netted: Map::default(),
            bundles: Bundles::default(),
            partials: Map::default(),
            shortlists: Shortlists::default(),
            latest: 0,
            key: Vec::new(),
            row: Vec::new(),
            value: Vec::new(),
        }
    }

    /// Fails a row that its reader can't take.
    pub(crate) fn check(&self, row: &[Value]) -> Result<(), Failure> {
        if matches!(self.sink, Sink::Combine(Combine { closed_by: Some(window), .. }) if row[window].is_null())
        {
            return Err(Failure(NO_TIME.to_owned()));
        }
        match self.stored.iter().map(|column| row[*column].size()).sum() {
            ..=ROW_BYTES_MAX => Ok(()),
            bytes => Err(Failure(format!(
                "the used columns of a row have {bytes} bytes; the limit is {ROW_BYTES_MAX}"
            ))),
        }
    }

    pub(crate) fn write(&mut self, row: &[Value], weight: i64, target: &mut Target<'_, '_>) -> Result<()> {
        self.latest = self.latest.max(target.at);
        match (&self.sink, &mut self.results) {
            (_, Some(results)) => results.write(row, weight, target),
            (Sink::Shuffle(shuffle), _) => {
                match &shuffle.key {
                    Some(key) => encode_key(row, key, &mut self.key),
                    None => encode_key(&[Value::Int(target.record.partition().into())], &[0], &mut self.key),
                }
                encode(row, &shuffle.columns, &mut self.row);
                let has_null = shuffle.key.iter().flatten().any(|column| row[*column].is_null());
                let flags = (u8::from(shuffle.is_right) * RIGHT) | (u8::from(has_null) * NULL_KEY);
                if shuffle.is_netted {
                    let netted =
                        entry(&mut self.netted, &self.key, || Ok(Netted { flags, rows: Vec::new() }))?;
                    netted.rows.push((self.row.clone(), weight));
                    return Ok(());
                }
                if shuffle.is_bundled && !has_null {
                    return self.bundles.add((self.id, flags), &self.key, (&self.row, weight), target);
                }
                let mut extra = Vec::new();
                if let Some(deleted_ms) = target.deleted_ms {
                    write_int(&mut extra, deleted_ms);
                }
                Message::begin(&mut self.value, self.id, flags, &extra);
                Message::add_row(&mut self.value, &self.row, weight);
                target.output().key(&self.key[..]).value(&self.value[..]).emit()
            }
            (Sink::Combine(combine), _) => {
                encode_key(row, &combine.key, &mut self.key);
                let partial = entry(&mut self.partials, &self.key, || Ok(Partial::new(combine, row)))?;
                partial.add(combine, row, weight, &mut self.row)?;
                if partial.bytes < RECORD_BYTES && self.letters.is_none() {
                    return Ok(());
                }
                let description = self.letters.as_ref().map(|letters| letters.describe(row, target.record));
                partial.write(self.id, description.as_deref(), &mut self.row, &mut self.value);
                let key = self.partials.swap_remove(&self.key).and_then(|partial| partial.shuffle_key);
                target.output().key(key.as_deref().unwrap_or(&self.key)).value(&self.value[..]).emit()
            }
            (Sink::Shortlist(plan), _) => {
                encode_key(row, &plan.key, &mut self.key);
                self.shortlists.add(plan, &self.key, row)
            }
            _ => self.write_alone(target.record.key(), &[], Some((row, weight)), target),
        }
    }

    /// Writes the change of a table, or the call of a function.
    pub(crate) fn write_alone(
        &mut self,
        key: Option<&[u8]>,
        extra: &[u8],
        row: Option<(&[Value], i64)>,
        target: &mut Target<'_, '_>,
    ) -> Result<()> {
        let (Sink::Upserts(columns) | Sink::Ask(Ask { columns, .. })) = &self.sink else {
            return Err(Error::stop("the program does not keep the rows of its table"));
        };
        Message::begin(&mut self.value, self.id, 0, extra);
        if let Some((row, weight)) = row {
            encode(row, columns, &mut self.row);
            Message::add_row(&mut self.value, &self.row, weight);
        }
        let output = match key {
            Some(key) => target.output().key(key),
            None => target.output().null_key(),
        };
        let Sink::Ask(ask) = &self.sink else { return output.value(&self.value[..]).emit() };
        let output = output.header(ROW_HEADER, &self.value[..]);
        // A row that is taken back gets the stored answer.
        match row.filter(|(_, weight)| *weight > 0).map(|(row, _)| functions::arguments(ask, row)) {
            Some(Ok(json)) => output.value(json).emit(),
            Some(Err(failure)) => output.header(ERROR_HEADER, failure.0).null_value().emit(),
            None => output.null_value().emit(),
        }
    }

    /// True if an operator reads the rows next, and groups them by a key.
    pub(crate) fn regroups(&self) -> bool {
        matches!(
            self.sink,
            Sink::Shuffle(Shuffle { key: Some(_), .. }) | Sink::Combine(_) | Sink::Shortlist(_)
        )
    }

    pub(crate) fn holds_rows(&self) -> bool {
        !(self.netted.is_empty()
            && self.bundles.is_empty()
            && self.partials.is_empty()
            && self.shortlists.groups.is_empty())
    }

    /// Writes the rows that wait, with their latest timestamp or that of the target, whichever is later.
    pub(crate) fn flush(&mut self, target: &mut Target<'_, '_>) -> Result<()> {
        target.at = target.at.max(take(&mut self.latest));
        self.bundles.flush(target)?;
        for (key, partial) in self.partials.drain(..) {
            partial.write(self.id, None, &mut self.row, &mut self.value);
            target.output().key(partial.shuffle_key.unwrap_or(key)).value(&self.value[..]).emit()?;
        }
        for (key, Netted { flags, mut rows }) in self.netted.drain(..) {
            rows.sort_unstable();
            rows.dedup_by(|later, first| {
                let is_equal = later.0 == first.0;
                first.1 += if is_equal { later.1 } else { 0 };
                is_equal
            });
            // New rows come first, so that an update leaves no partner alone in between.
            let rows = rows.iter().map(|(row, weight)| (&row[..], *weight));
            let rows = rows.clone().filter(|row| row.1 > 0).chain(rows.filter(|row| row.1 < 0));
            write_together((self.id, flags), &key, rows, &mut self.value, target)?;
        }
        for (key, list) in self.shortlists.groups.drain(..) {
            let rows = list.iter().map(|candidate| (candidate.row(), 1));
            write_together((self.id, 0), &key, rows, &mut self.value, target)?;
        }
        self.results.as_mut().map_or(Ok(()), |results| results.flush(target))
    }
}

/// Writes the rows of a key in as few records as possible.
fn write_together<'r>(
    (id, flags): (u32, u8),
    key: &[u8],
    rows: impl Iterator<Item = (&'r [u8], i64)>,
    value: &mut Vec<u8>,
    target: &mut Target<'_, '_>,
) -> Result<()> {
    let mut rows = rows.peekable();
    while rows.peek().is_some() {
        Message::begin(value, id, flags, &[]);
        while let Some((row, weight)) = rows.next_if(|_| value.len() < RECORD_BYTES) {
            Message::add_row(value, row, weight);
        }
        target.output().key(key).value(&value[..]).emit()?;
    }
    Ok(())
}
