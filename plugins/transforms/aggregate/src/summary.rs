//! The values of an output, and what is kept to know them.

mod partial;
pub(crate) mod ranks;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;

use millstream_sdk::{JsonFields, Result};
use record_identity::{Types, canonical, hex, key_part, sha256};

use crate::config::{Function, Nulls};
use crate::histogram::{self, Histogram};
use crate::json::Json;
use crate::members::{FEW, Members, Sets};
use crate::moment::Moment;
use crate::number::Number;
use crate::totals::{Amount, Kind, Sum, Total, Totals};

/// Most bytes of a total as text, if it is not a histogram.
const TOTAL_BYTES_MAX: usize = 100;

/// For a distinct count, a longer value is replaced by its hash.
const DISTINCT_BYTES_MAX: usize = 100;

/// Most characters of a field in an error.
const SHOWN_CHARS_MAX: usize = 50;

/// Digits of an estimate. More would look exact.
const ESTIMATE_DIGITS: usize = 4;

#[derive(Default)]
pub(crate) struct Summary {
    /// Several values can need the same ones.
    measures: Vec<Measure>,
    values: Vec<Value>,
    /// The fields that must have numbers, with their paths.
    numeric: BTreeMap<usize, String>,
    /// Most bytes of a value that results show as it is.
    shown_bytes_max: usize,
    /// True for running totals. A window is better off without a value than with one for a part of its time.
    pub(crate) begins_missing_totals: bool,
    /// The sets of the totals that the current record has made useless.
    unused: RefCell<Vec<u64>>,
    spare: RefCell<Vec<Option<Json>>>,
}

/// The parts of a record that are added to totals.
pub(crate) struct Reading<'r> {
    at: Moment,
    /// By the numbers of the fields.
    found: &'r [Option<&'r str>],
    /// It is empty if no field must have a number.
    numbers: Vec<Option<Number>>,
    /// By the places of the measures. It is empty if none of them keeps values.
    values: Vec<Option<Json>>,
}

/// The running results for one field, or for whole records.
struct Measure {
    kind: Kind,
    /// `None` for a count of all records.
    field: Option<usize>,
    /// The name of its total. It follows from the kind and the field's path, so totals survive a change of the
    /// configuration.
    name: Rc<str>,
    /// The name of a total that was read from format 0.
    old_name: String,
    /// The number of the field's values that the result shows.
    shown: usize,
    /// The field by whose sum a top list is ordered.
    weight: Option<usize>,
    nulls: Nulls,
    /// For a top list in which `7` and `"7"` are one member.
    types: Option<RefCell<Types>>,
}

/// A value of the output.
#[derive(Debug)]
struct Value {
    /// The name as JSON, with a colon.
    name: String,
    source: Source,
}

/// The places of the totals that a value is made of.
#[derive(Debug)]
enum Source {
    /// A total as it is.
    Total(usize),
    Average(usize),
    Top(usize),
    Percentile {
        percent: f64,
        histogram: usize,
        min: usize,
        max: usize,
    },
}

impl Summary {
    pub(crate) fn new(values: &BTreeMap<String, Function>, fields: &mut JsonFields) -> Result<Self> {
        let mut summary = Self::default();
        for (name, function) in values {
            let mut measure = |kind, path: &str| summary.measure(kind, path, fields);
            let source = match function {
                Function::Count => Source::Total(summary.place(Kind::Count, None, None)),
                Function::Total(kind, path) => Source::Total(measure(*kind, path)?),
                Function::Average(path) => Source::Average(measure(Kind::Sum, path)?),
                Function::Edge(kind, path, nulls) => {
                    Source::Total(summary.edge(*kind, path, *nulls, fields)?)
                }
                Function::Top { length, of, sum } => {
                    Source::Top(summary.top(*length, of, sum.as_deref(), fields)?)
                }
                Function::Percentile(percent, path) => Source::Percentile {
                    percent: *percent,
                    histogram: measure(Kind::Histogram, path)?,
                    min: measure(Kind::Min, path)?,
                    max: measure(Kind::Max, path)?,
                },
            };
            let name = format!("{}:", serde_json::Value::from(name.as_str()));
            summary.values.push(Value { name, source });
        }
        Ok(summary)
    }

    /// Makes `7` and `"7"` one member of each top list.
    pub(crate) fn keep_types(&mut self, types: &Types) {
        for top in self.measures.iter_mut().filter(|measure| measure.kind == Kind::Top) {
            top.types = Some(types.of_field(&top.name).into());
        }
    }

    /// Shares the bytes of a window's totals among the values that results show. Returns false if they are too few.
    pub(crate) fn fit(&mut self, bytes_max: usize, windows: usize) -> bool {
        let slots = |measure: &Measure| {
            if measure.kind == Kind::Top { measure.shown.max(FEW) } else { measure.shown }
        };
        let bytes = |measure: &Measure| match measure.kind {
            Kind::Histogram => histogram::BYTES_MAX,
            Kind::Distinct => TOTAL_BYTES_MAX + measure.name.len() + FEW * (DISTINCT_BYTES_MAX + FEW),
            _ => TOTAL_BYTES_MAX + measure.name.len() + slots(measure) * TOTAL_BYTES_MAX / 2,
        };
        let fixed: usize = self.measures.iter().map(bytes).sum();
        let slots: usize = self.measures.iter().map(slots).sum();
        self.shown_bytes_max = (bytes_max / windows).saturating_sub(fixed) / slots.max(1);
        fixed <= bytes_max && (slots == 0 || self.shown_bytes_max >= TOTAL_BYTES_MAX / 2)
    }

    /// Reads the fields of a record with this time.
    pub(crate) fn read<'r>(&self, at: Moment, found: &'r [Option<&'r str>]) -> Result<Reading<'r>> {
        self.unused.borrow_mut().clear();
        let (numbers, mut values) = (self.numbers(found)?, self.spare.take());
        for (place, measure) in self.measures.iter().enumerate() {
            if measure.shown == 0 && measure.kind != Kind::Distinct {
                continue;
            }
            if let Some(field) = measure
                .weight
                .filter(|field| numbers[*field].is_some_and(|weight| weight < Number::default()))
            {
                let path = &self.numeric[&field];
                return Err(
                    format!("{path} is negative: a top list by a sum takes only numbers from 0 on").into()
                );
            }
            let json = measure.field.and_then(|field| found[field]).filter(|json| *json != "null");
            let json = json.or((measure.nulls == Nulls::Keep).then_some("null"));
            values.resize_with(place, || None);
            values.push(json.map(|json| self.value(measure, json)).transpose()?);
        }
        Ok(Reading { at, found, numbers, values })
    }

    /// Keeps the buffer of a reading for the next one.
    pub(crate) fn reuse(&self, mut reading: Reading<'_>) {
        reading.values.clear();
        self.spare.replace(reading.values);
    }

    fn value(&self, measure: &Measure, json: &str) -> Result<Json> {
        let mut json = canonical(json)?;
        if let Some(types) = &measure.types {
            types.borrow_mut().convert(0, json.to_mut(), 0)?;
        }
        let json = if measure.kind == Kind::Distinct { key_part(&json) } else { &json };
        match (measure.kind, json.len()) {
            (Kind::Distinct, ..=DISTINCT_BYTES_MAX) => Ok(Json(json.into())),
            // No value has this spelling, because of the blank.
            (Kind::Distinct, _) => Ok(Json(format!(r#"[ "{}"]"#, hex(&sha256([json.as_bytes()]))).into())),
            (_, bytes) if bytes <= self.shown_bytes_max => Ok(Json(json.into())),
            (_, bytes) => Err(format!(
                "the value for {} has {bytes} bytes, and there is room for {}: shorten it in a plugin before this \
                 one, or use fewer `values` or a shorter top list",
                measure.name, self.shown_bytes_max
            )
            .into()),
        }
    }

    /// Parses the numbers among the fields. A field that needs one, and has something else than null, is an error.
    fn numbers(&self, found: &[Option<&str>]) -> Result<Vec<Option<Number>>> {
        if self.numeric.is_empty() {
            return Ok(Vec::new());
        }
        let mut numbers = vec![None; found.len()];
        for (field, path) in &self.numeric {
            let Some(json) = found[*field].filter(|json| *json != "null") else { continue };
            let is_estimated =
                || self.measures.iter().any(|of| of.kind == Kind::Histogram && of.field == Some(*field));
            let reason = match Number::of_field(json) {
                Some(number) if !number.has_bucket() && is_estimated() => {
                    "is out of range for a percentile: use 0, or numbers from 1e-308 to 1e99999 with either sign"
                }
                Some(number) if number.is_computable() => {
                    numbers[*field] = Some(number);
                    continue;
                }
                None if json.trim_matches('"').parse::<f64>().is_err() || !json.contains(['e', 'E']) => {
                    "is not a number: write a number or null, or leave the field out"
                }
                _ => "is out of range: use an exponent from -999999999 to 999999999",
            };
            let shown: String = json.chars().take(SHOWN_CHARS_MAX).collect();
            return Err(format!("{path} is {shown}, which {reason}").into());
        }
        Ok(numbers)
    }

    /// Joins the totals of two sessions. Their members are joined when the record is added.
    pub(crate) fn merge(&self, totals: Totals, other: Totals) -> Totals {
        let (mut totals, other) = (self.conform(totals), self.conform(other));
        let before = [totals.sets(), other.sets()].concat();
        for (total, other) in Rc::make_mut(&mut totals.all).iter_mut().zip(other.all.iter().cloned()) {
            total.amount.merge(other.amount);
        }
        self.note_unused(before, &totals);
        totals
    }

    /// Notes the sets that were there before, and that the totals no longer have.
    fn note_unused(&self, before: Vec<u64>, totals: &Totals) {
        let kept = totals.sets();
        self.unused.borrow_mut().extend(before.into_iter().filter(|set| !kept.contains(set)));
    }

    /// Returns the sets that the current record has made useless.
    pub(crate) fn take_unused(&self) -> Vec<u64> {
        self.unused.take()
    }

    /// Returns the totals of a group, which may be new, so that a record can be added.
    #[inline(always)]
    pub(crate) fn open(&self, totals: Option<Totals>) -> Totals {
        match totals {
            Some(totals) => self.conform(totals),
            None => Totals::new(self.measures.iter().map(Measure::empty).collect()),
        }
    }

    /// Adds a record to the totals of its group.
    pub(crate) fn add(&self, totals: &mut Totals, reading: &Reading<'_>, sets: &mut Sets) -> Result<()> {
        let Reading { at, found, numbers, values } = reading;
        for (place, (total, measure)) in
            Rc::make_mut(&mut totals.all).iter_mut().zip(&self.measures).enumerate()
        {
            // Then `conform` need not compare the texts.
            total.name = Rc::clone(&measure.name);
            let number = measure.field.and_then(|field| *numbers.get(field)?);
            let value = || values[place].clone();
            match (&mut total.amount, number) {
                (Amount::Members(members), _) => measure.add_member(members, value(), numbers, sets)?,
                (Amount::First(first), _) => offer(first, at, value(), Moment::lower),
                (Amount::Last(last), _) => offer(last, at, value(), Moment::raise),
                (Amount::Count(count), _) => {
                    let is_there = |field: usize| found[field].is_some_and(|json| json != "null");
                    *count += u64::from(measure.field.is_none_or(is_there));
                }
                (Amount::Sum(sum), Some(number)) => {
                    sum.get_or_insert_default().add(Sum { sum: number, count: 1 })
                }
                (Amount::Sum(sum), None) if measure.field.is_some_and(|field| found[field].is_some()) => {
                    sum.get_or_insert_default();
                }
                (Amount::Min(min), Some(number)) => *min = Some(min.map_or(number, |min| min.min(number))),
                (Amount::Max(max), Some(number)) => *max = Some(max.map_or(number, |max| max.max(number))),
                (Amount::Histogram(histogram), Some(number)) => histogram.add_number(number),
                (Amount::Unknown, _) | (_, None) => {}
            }
        }
        Ok(())
    }

    /// Writes the values as fields of a JSON object.
    pub(crate) fn write(&self, totals: Totals, json: &mut String) {
        let totals = self.conform(totals);
        for Value { name, source } in &self.values {
            if !json.ends_with('{') {
                json.push(',');
            }
            json.push_str(name);
            let written = match source {
                Source::Total(at) => match &totals.all[*at].amount {
                    Amount::Count(count) => json.write_str(itoa::Buffer::new().format(*count)),
                    Amount::Sum(Some(Sum { sum, .. })) => sum.write(json),
                    Amount::Min(Some(number)) | Amount::Max(Some(number)) => number.write(json),
                    Amount::Members(members) => write!(json, "{}", members.count),
                    Amount::First(Some((_, value))) | Amount::Last(Some((_, value))) => {
                        json.write_str(&value.0)
                    }
                    _ => write!(json, "null"),
                },
                Source::Top(at) => match &totals.all[*at].amount {
                    Amount::Members(members) => self.measures[*at].write_top(members, json),
                    _ => write!(json, "null"),
                },
                Source::Average(at) => match &totals.all[*at].amount {
                    Amount::Sum(Some(Sum { sum, count: count @ 1.. })) => {
                        write!(json, "{}", sum.divided_by(*count))
                    }
                    _ => write!(json, "null"),
                },
                Source::Percentile { percent, histogram, min, max } => {
                    let at = |at: &usize| &totals.all[*at].amount;
                    match percentile(*percent, at(histogram), at(min), at(max)) {
                        Some(number) => write!(json, "{number}"),
                        None => write!(json, "null"),
                    }
                }
            };
            written.expect("a text can grow");
        }
    }

    /// Returns the totals in the order of the measures, and leaves out the others. The total of a measure that is newer
    /// than the totals has missed records: it begins now, or else is unknown.
    #[inline(always)]
    fn conform(&self, totals: Totals) -> Totals {
        let is_same =
            |(total, of): (&Total, &Measure)| Rc::ptr_eq(&total.name, &of.name) || total.name == of.name;
        if totals.all.len() == self.measures.len() && totals.all.iter().zip(&self.measures).all(is_same) {
            return totals;
        }
        self.rearrange(&totals)
    }

    #[cold]
    fn rearrange(&self, totals: &Totals) -> Totals {
        let total = |measure: &Measure| {
            let Measure { name, old_name, .. } = measure;
            let present = totals.all.iter().find(|total| total.name == *name || *total.name == **old_name);
            let amount = match present {
                Some(total) => total.amount.clone(),
                None if self.begins_missing_totals => return measure.empty(),
                None => Amount::Unknown,
            };
            Total { name: Rc::clone(name), amount }
        };
        let conformed = Totals { all: self.measures.iter().map(total).collect(), ..*totals };
        self.note_unused(totals.sets(), &conformed);
        conformed
    }

    /// Returns the place of what is kept of a field.
    fn measure(&mut self, kind: Kind, path: &str, fields: &mut JsonFields) -> Result<usize> {
        let field = fields.add(path)?;
        if matches!(kind, Kind::Sum | Kind::Min | Kind::Max | Kind::Histogram) {
            self.numeric.insert(field, path.to_owned());
        }
        Ok(self.place(kind, Some(field), Some(path)))
    }

    /// Returns the place of the first or the last value of a field.
    fn edge(&mut self, kind: Kind, path: &str, nulls: Nulls, fields: &mut JsonFields) -> Result<usize> {
        let name = format!("{path}{}", if nulls == Nulls::Keep { " or null" } else { "" });
        let place = self.place(kind, Some(fields.add(path)?), Some(&name));
        self.measures[place].nulls = nulls;
        Ok(place)
    }

    /// Returns the place of a top list. Its name has its length, because a longer list can't continue a shorter one.
    fn top(&mut self, length: usize, of: &str, sum: Option<&str>, fields: &mut JsonFields) -> Result<usize> {
        let name =
            sum.map_or_else(|| format!("{length} of {of}"), |sum| format!("{length} by {sum} of {of}"));
        let place = self.place(Kind::Top, Some(fields.add(of)?), Some(&name));
        self.measures[place].shown = length;
        if let Some(sum) = sum {
            self.numeric.insert(*self.measures[place].weight.insert(fields.add(sum)?), sum.to_owned());
        }
        Ok(place)
    }

    fn place(&mut self, kind: Kind, field: Option<usize>, path: Option<&str>) -> usize {
        let name = kind.name(path);
        self.measures.iter().position(|other| *other.name == *name).unwrap_or_else(|| {
            let (old_name, shown) = (kind.old_name(path), matches!(kind, Kind::First | Kind::Last).into());
            self.measures.push(Measure {
                kind,
                field,
                name: name.into(),
                old_name,
                shown,
                weight: None,
                nulls: Nulls::Skip,
                types: None,
            });
            self.measures.len() - 1
        })
    }
}

impl Measure {
    fn empty(&self) -> Total {
        let amount = match self.kind {
            Kind::Count => Amount::Count(0),
            Kind::Sum => Amount::Sum(None),
            Kind::Min => Amount::Min(None),
            Kind::Max => Amount::Max(None),
            Kind::Histogram => Amount::Histogram(Histogram::default()),
            Kind::Distinct | Kind::Top => Amount::Members(Box::default()),
            Kind::First => Amount::First(None),
            Kind::Last => Amount::Last(None),
        };
        Total { name: Rc::clone(&self.name), amount }
    }

    #[inline(never)]
    fn add_member(
        &self,
        members: &mut Members,
        value: Option<Json>,
        numbers: &[Option<Number>],
        sets: &mut Sets,
    ) -> Result<()> {
        members.join(self.shown, sets)?;
        let weight = match self.weight {
            Some(field) => numbers[field].unwrap_or_default(),
            None if self.kind == Kind::Top => Number::ONE,
            None => Number::default(),
        };
        value.map_or(Ok(()), |value| members.add(&value, weight, self.shown, sets))
    }

    #[inline(never)]
    fn write_top(&self, members: &Members, json: &mut String) -> std::fmt::Result {
        let name = if self.weight.is_some() { "sum" } else { "count" };
        json.push('[');
        for (at, (value, weight)) in members.leaders.iter().take(self.shown).enumerate() {
            write!(json, r#"{}{{"value":{},"{name}":{weight}}}"#, if at == 0 { "" } else { "," }, value.0)?;
        }
        json.write_str("]")
    }
}

/// Replaces the first or the last value, if a record has one and `wins`.
fn offer(
    best: &mut Option<(Moment, Json)>,
    at: &Moment,
    value: Option<Json>,
    wins: fn(&mut Moment, &Moment) -> bool,
) {
    let Some(value) = value else { return };
    let Some((moment, best)) = best else {
        *best = Some((at.clone(), value));
        return;
    };
    if wins(moment, at) {
        *best = value;
    }
}

/// Returns an estimate with few digits. It lies between the least and the greatest number, which are exact.
#[inline(never)]
fn percentile(percent: f64, histogram: &Amount, min: &Amount, max: &Amount) -> Option<Number> {
    let (Amount::Histogram(histogram), Amount::Min(min), Amount::Max(max)) = (histogram, min, max) else {
        return None;
    };
    let estimate = match histogram.percentile(percent)? {
        (number, 0.0) => format!("{number:.*e}", ESTIMATE_DIGITS - 1),
        (number, power) => format!("{number:.*}e{power}", ESTIMATE_DIGITS - 1),
    };
    let estimate = Number::parse(&estimate)?;
    let estimate = min.map_or(estimate, |min| estimate.max(min));
    Some(max.map_or(estimate, |max| estimate.min(max)))
}
