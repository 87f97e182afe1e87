//! Adds up the records of a batch that differ only in their numbers. That needs no state, and no sum is rounded.

use std::collections::HashMap;

use millstream_description::{Partial, PartialNumbers};
use millstream_record::crc32c_append;
use millstream_record::varint::put_varlong;

use super::Narrowing;
use super::mark::Mark;
use super::writer::{Member, Scanned};
use crate::batch::InputBatch;

/// Fewer records are shorter than the JSON of their partial.
const RECORDS_MIN: usize = 4;
/// The originals of a partial must fit one call, also of a slow plugin.
const RECORDS_MAX: usize = 256;
const RECORD_BYTES_MAX: u32 = 16 * 1024;
/// The most digits of a number before its point, and behind it. A sum then has at most 35.
const WHOLE_DIGITS: usize = 14;
const FRACTION_DIGITS: usize = 18;
/// Numbers are multiplied by this.
const SCALE: u64 = 10_u64.pow(FRACTION_DIGITS as u32);

/// Records of one group and slice of time. The group has no other record between them, so its order is kept.
pub(super) struct Run {
    /// Their indexes in the batch.
    pub(super) records: Vec<usize>,
    /// The one that carries the partial.
    pub(super) latest: usize,
    form: u32,
    /// `None` for a field that no record has.
    sums: Vec<Option<Sum>>,
}

#[derive(Default)]
pub(super) struct Runs {
    all: Vec<Run>,
    /// The index of each record's run.
    places: Vec<Option<usize>>,
}

#[derive(Clone, Copy)]
struct Sum {
    count: u64,
    total: i128,
    /// The most decimal places of a number.
    places: usize,
    min: i128,
    max: i128,
}

impl Runs {
    pub(super) fn find(
        narrowing: &Narrowing,
        input: &InputBatch,
        records: &[Scanned<'_>],
        members: &[Member<'_>],
        takes_timestamp: &dyn Fn(i64) -> bool,
    ) -> Self {
        let Some(form) = narrowing.forms.partial else { return Self::default() };
        let mut runs = Self { all: Vec::new(), places: vec![None; records.len()] };
        let mut open: HashMap<Vec<u8>, usize, foldhash::fast::RandomState> = HashMap::default();
        let mut group: Vec<u8> = Vec::new();
        let mut numbers: Vec<Option<Sum>> = vec![None; narrowing.combines.numbers.len()];
        for (at, (record, place)) in records.iter().zip(&input.records).enumerate() {
            let Some(kept) = record.members.clone() else {
                open = HashMap::default();
                continue;
            };
            let time = place.timestamp;
            let slice = narrowing.combines.slice_ms.map_or(0, |size| time.cast_unsigned() / size);
            group.clear();
            group.extend_from_slice(&slice.to_le_bytes());
            numbers.fill(None);
            let mut is_addable =
                time >= 0 && takes_timestamp(time) && place.body.end - place.body.start <= RECORD_BYTES_MAX;
            for member in &members[kept] {
                if let Some(number) = numbers.get_mut(member.name) {
                    *number = Sum::of(member.value);
                    is_addable &= number.is_some();
                } else {
                    group.extend_from_slice(member.text);
                }
            }
            if let Some(key) = record.key.filter(|_| narrowing.reads_key) {
                // JSON has no zero byte.
                group.push(0);
                group.extend_from_slice(key);
            }
            if !is_addable {
                open.remove(&group);
                continue;
            }
            let continued = open.get(&group).copied().filter(|index| {
                let run = &runs.all[*index];
                run.records.len() < RECORDS_MAX
                    && records[run.latest].headers.clone().eq(record.headers.clone())
            });
            let index = continued.unwrap_or(runs.all.len());
            if continued.is_none() {
                open.insert(group.clone(), index);
                runs.all.push(Run { records: Vec::new(), latest: at, form, sums: vec![None; numbers.len()] });
            }
            runs.all[index].push(input, at, &numbers);
            runs.places[at] = Some(index);
        }
        runs
    }

    /// Returns the run of a record that becomes a part of a partial.
    pub(super) fn of(&self, record: usize) -> Option<&Run> {
        let index = (*self.places.get(record)?)?;
        self.all.get(index).filter(|run| run.records.len() >= RECORDS_MIN)
    }
}

impl Run {
    fn push(&mut self, input: &InputBatch, record: usize, numbers: &[Option<Sum>]) {
        self.records.push(record);
        if input.records[record].timestamp >= input.records[self.latest].timestamp {
            self.latest = record;
        }
        for (sum, number) in self.sums.iter_mut().zip(numbers) {
            let Some(number) = number else { continue };
            let sum = sum.get_or_insert(Sum::OF_NULL);
            sum.count += number.count;
            sum.total += number.total;
            sum.places = sum.places.max(number.places);
            sum.min = sum.min.min(number.min);
            sum.max = sum.max.max(number.max);
        }
    }

    pub(super) fn put_mark(
        &self,
        narrowing: &Narrowing,
        input: &InputBatch,
        records: &[Scanned<'_>],
        out: &mut Vec<u8>,
    ) {
        let latest = input.records[self.latest].timestamp;
        let mut earliest = latest;
        let mut checksum = 0;
        let mut before = 0;
        let mut distances = Vec::new();
        for &at in &self.records {
            let record = &input.records[at];
            let delta = i64::from(record.offset_delta);
            put_varlong(&mut distances, delta - before);
            put_varlong(&mut distances, latest - record.timestamp);
            before = delta;
            earliest = earliest.min(record.timestamp);
            checksum = crc32c_append(checksum, records[at].value);
        }
        let sums = narrowing.combines.numbers.iter().zip(&self.sums);
        let numbers = sums.filter_map(|(path, sum)| Some((path.clone(), sum.as_ref()?.texts()))).collect();
        let partial = Partial { count: self.records.len() as u64, earliest, numbers };
        let json = serde_json::to_vec(&partial).expect("a partial has only texts and numbers");
        let mark = Mark {
            form: self.form,
            checksum,
            partition: input.partition,
            offset: input.base_offset,
            partial: &json,
            distances: &distances,
        };
        mark.put(out);
    }
}

impl Sum {
    const OF_NULL: Self = Self { count: 0, total: 0, places: 0, min: i128::MAX, max: i128::MIN };

    /// Reads valid JSON. Returns `None` unless it is null, or a short number without an exponent.
    fn of(json: &[u8]) -> Option<Self> {
        if matches!(json, b"null") {
            return Some(Self::OF_NULL);
        }
        let unsigned = json.strip_prefix(b"-");
        let mut parts = unsigned.unwrap_or(json).splitn(2, |byte| *byte == b'.');
        let mut number = i128::from(digits(parts.next()?, WHOLE_DIGITS)?) * i128::from(SCALE);
        let mut places = 0;
        if let Some(fraction) = parts.next() {
            places = fraction.len();
            let value = digits(fraction, FRACTION_DIGITS)?;
            number += i128::from(value * 10_u64.pow((FRACTION_DIGITS - places) as u32));
        }
        let number = if unsigned.is_some() { -number } else { number };
        Some(Self { count: 1, total: number, places, min: number, max: number })
    }

    fn texts(&self) -> PartialNumbers {
        let limit = |number| (self.count > 0).then(|| decimal(number, self.places));
        PartialNumbers {
            count: self.count,
            sum: decimal(self.total, self.places),
            min: limit(self.min),
            max: limit(self.max),
        }
    }
}

fn digits(text: &[u8], length_max: usize) -> Option<u64> {
    (text.len() <= length_max && text.iter().all(u8::is_ascii_digit))
        .then(|| text.iter().fold(0_u64, |sum, digit| sum * 10 + u64::from(digit - b'0')))
}

fn decimal(scaled: i128, places: usize) -> String {
    let sign = if scaled < 0 { "-" } else { "" };
    let whole = scaled.unsigned_abs() / u128::from(SCALE);
    let fraction = scaled.unsigned_abs() % u128::from(SCALE) / 10_u128.pow((FRACTION_DIGITS - places) as u32);
    if places == 0 { format!("{sign}{whole}") } else { format!("{sign}{whole}.{fraction:0>places$}") }
}
