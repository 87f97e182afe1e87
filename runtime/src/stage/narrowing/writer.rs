//! Narrows the input of a shuffle before it gets its keys, so that whole values are scanned once and enter no sandbox.

use std::ops::Range;

use millstream_record::{Header, Headers, crc32c};
use millstream_value::scan;
use millstream_value::search::is_equal;

use super::Narrowing;
use super::mark::{MARK_HEADER, Mark};
use super::partials::Runs;
use crate::batch::{InputBatch, Span, put_body};
use crate::outputs::{OutputRecord, Transformed};
use crate::stage::chain::{lineage, next_input};
use crate::stage::output::assemble::parsed;

/// More than the mark of a single record takes. A record that would lose fewer bytes stays whole.
const SAVED_BYTES_MIN: usize = 32;

/// A member of a value that is kept.
pub(super) struct Member<'a> {
    /// Its name and its value.
    pub(super) text: &'a [u8],
    pub(super) value: &'a [u8],
    /// The index among the names that are kept.
    pub(super) name: usize,
}

/// A record after the scan of its value.
pub(super) struct Scanned<'a> {
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: &'a [u8],
    pub(super) headers: Headers<'a>,
    /// Its place among the members of the batch. `None` if it must stay whole.
    pub(super) members: Option<Range<usize>>,
}

/// The marks of a batch, until its records have their keys.
#[derive(Default)]
pub(in crate::stage) struct Marks {
    bytes: Vec<u8>,
    /// For each record of the input.
    places: Vec<Option<Span>>,
    /// The index of each partial, and those of all its records.
    pub(in crate::stage) partials: Vec<(u32, Vec<u32>)>,
}

impl Narrowing {
    /// Returns the records for the shuffle, or `None` if all stay whole.
    pub(in crate::stage) fn apply(
        &self,
        input: &InputBatch,
        takes_timestamp: &dyn Fn(i64) -> bool,
    ) -> Option<(InputBatch, Marks)> {
        let mut members = Vec::with_capacity(input.len());
        let mut records = Vec::with_capacity(input.len());
        for record in &input.records {
            let (key, value, headers) = input.fields(record).fields();
            let value = value.unwrap_or_default();
            records.push(Scanned { key, value, headers, members: self.scan(value, &mut members) });
        }
        let runs = Runs::find(self, input, &records, &members, takes_timestamp);
        let mut marks = Marks { places: vec![None; input.len()], ..Marks::default() };
        let mut out = Transformed::default();
        let mut value = Vec::new();
        for (index, record) in (0_u32..).zip(&records) {
            let at = index as usize;
            let run = runs.of(at);
            if run.is_some_and(|run| run.latest != at) {
                continue;
            }
            let start = marks.bytes.len();
            if let Some(kept) = record.members.clone() {
                put_object(&members[kept], &mut value);
                if let Some(run) = run {
                    run.put_mark(self, input, &records, &mut marks.bytes);
                    marks.partials.push((index, run.records.iter().map(|at| *at as u32).collect()));
                } else if let Some(form) = self.forms.narrow
                    && value.len() + SAVED_BYTES_MIN <= record.value.len()
                {
                    let mark = Mark {
                        form,
                        checksum: crc32c(record.value),
                        partition: input.partition,
                        offset: input.offset(&input.records[at]),
                        partial: &[],
                        distances: &[],
                    };
                    mark.put(&mut marks.bytes);
                }
            }
            let mut body = None;
            if marks.bytes.len() > start {
                marks.places[at] = Some(Span::new(start, marks.bytes.len()));
                body = Some(put_body(
                    &mut out.payload,
                    record.key,
                    Some(value.as_slice()),
                    record.headers.clone(),
                ));
            }
            out.outputs.push(OutputRecord { index, body, ..OutputRecord::default() });
        }
        (!marks.bytes.is_empty()).then(|| (next_input(input, &out), marks))
    }

    /// Appends the members to keep, also those that occur twice, and returns their place. Returns `None` for a value
    /// that is no JSON object, or that may be the envelope of a captured change.
    fn scan<'a>(&self, json: &'a [u8], members: &mut Vec<Member<'a>>) -> Option<Range<usize>> {
        if json.first() != Some(&b'{') || !(json.is_ascii() || str::from_utf8(json).is_ok()) {
            return None;
        }
        let first = members.len();
        let end = scan::object_end(json, 0, |name, at| {
            let end = scan::value_end(json, at, 1)?;
            let start = name.place.start;
            let unescaped;
            let name = if name.is_plain {
                json.get(start + 1..name.place.end - 1)?
            } else {
                unescaped = name.text(json)?;
                unescaped.as_bytes()
            };
            if matches!(name, b"op" | b"schema") {
                return None;
            }
            if let Some(name) = self.names.iter().position(|kept| is_equal(kept.as_bytes(), name)) {
                members.push(Member { text: &json[start..end], value: &json[at..end], name });
            }
            Some(end)
        })?;
        (scan::after_blanks(json, end) == json.len()).then_some(first..members.len())
    }
}

fn put_object(members: &[Member<'_>], json: &mut Vec<u8>) {
    json.clear();
    json.push(b'{');
    for member in members {
        if json.len() > 1 {
            json.push(b',');
        }
        json.extend_from_slice(member.text);
    }
    json.push(b'}');
}

impl Marks {
    /// Adds the marks to the outputs of the narrow records.
    pub(in crate::stage) fn attach(&self, narrow: &InputBatch, out: &mut Transformed) {
        let mut payload = Vec::with_capacity(2 * (out.payload.len() + self.bytes.len()));
        for output in &mut out.outputs {
            let record = &narrow.records[output.index as usize];
            let body = output.body.map_or_else(|| narrow.body(record), |span| span.of(&out.payload));
            let (key, value, headers) = parsed(body).fields();
            let mark = self.places[lineage(narrow, output.index).origin as usize]
                .map(|place| Header { key: MARK_HEADER.as_bytes(), value: Some(place.of(&self.bytes)) });
            output.body = Some(put_body(&mut payload, key, value, headers.chain(mark)));
        }
        out.payload = payload;
    }
}
