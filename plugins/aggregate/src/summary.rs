//! The values of an output, and what is kept to know them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;

use millstream_sdk::JsonFields;

use crate::config::Function;
use crate::histogram::{self, Histogram};
use crate::number::Number;
use crate::totals::{Amount, Total, Totals};

/// Most bytes of a total as text, if it is not a histogram.
const TOTAL_BYTES_MAX: usize = 80;

/// Digits of an estimate. More would look exact.
const ESTIMATE_DIGITS: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// Several values can need the same ones.
    measures: Vec<Measure>,
    values: Vec<Value>,
}

/// The running results for one field, or for whole records.
#[derive(Debug)]
pub(crate) struct Measure {
    kind: Kind,
    /// `None` for a count of all records.
    field: Option<usize>,
    /// Follows from the kind and the field's path. So totals survive a change of the configuration.
    pub(crate) id: u32,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Count,
    Sum,
    Min,
    Max,
    Histogram,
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
    /// A count, sum, minimum or maximum as it is.
    Total(usize),
    Average(usize),
    Percentile {
        percent: f64,
        histogram: usize,
        min: usize,
        max: usize,
    },
}

impl Summary {
    pub(crate) fn new(values: &BTreeMap<String, Function>, fields: &mut JsonFields) -> Result<Self, String> {
        let mut summary = Self::default();
        for (name, function) in values {
            let mut measure = |kind, path: &str| summary.measure(kind, path, fields);
            let source = match function {
                Function::Count => Source::Total(summary.count()),
                Function::CountOf(path) => Source::Total(measure(Kind::Count, path)?),
                Function::Sum(path) => Source::Total(measure(Kind::Sum, path)?),
                Function::Min(path) => Source::Total(measure(Kind::Min, path)?),
                Function::Max(path) => Source::Total(measure(Kind::Max, path)?),
                Function::Average(path) => Source::Average(measure(Kind::Sum, path)?),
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

    /// Returns the most bytes that the totals of a window take in the store.
    pub(crate) fn bytes_max(&self) -> usize {
        let bytes = |measure: &Measure| match measure.kind {
            Kind::Histogram => histogram::BYTES_MAX,
            Kind::Count | Kind::Sum | Kind::Min | Kind::Max => TOTAL_BYTES_MAX,
        };
        self.measures.iter().map(bytes).sum()
    }

    /// Adds a record to the totals of its group.
    pub(crate) fn add(
        &self,
        totals: Option<Totals>,
        found: &[Option<&str>],
        numbers: &[Option<Number>],
    ) -> Totals {
        let mut totals = self.conform(totals.unwrap_or_default());
        for (total, measure) in Rc::make_mut(&mut totals.0).iter_mut().zip(&self.measures) {
            let number = measure.field.and_then(|field| numbers[field]);
            match (&mut total.amount, number) {
                (Amount::Count(count), _) => {
                    let is_there = |field: usize| found[field].is_some_and(|json| json != "null");
                    *count += u64::from(measure.field.is_none_or(is_there));
                }
                (Amount::Sum { sum, count }, Some(number)) => {
                    *sum = sum.plus(number);
                    *count += 1;
                }
                (Amount::Min(min), Some(number)) => *min = Some(min.map_or(number, |min| min.min(number))),
                (Amount::Max(max), Some(number)) => *max = Some(max.map_or(number, |max| max.max(number))),
                (Amount::Histogram(histogram), Some(number)) => histogram.add(number.approximate()),
                (_, None) => {}
            }
        }
        totals
    }

    /// Writes the values as fields of a JSON object.
    pub(crate) fn write(&self, totals: Totals, json: &mut String) {
        let totals = self.conform(totals);
        for Value { name, source } in &self.values {
            json.push_str(if json.ends_with('{') { "" } else { "," });
            json.push_str(name);
            let written = match source {
                Source::Total(at) => match &totals.0[*at].amount {
                    Amount::Count(count) => write!(json, "{count}"),
                    Amount::Sum { sum, .. } => write!(json, "{sum}"),
                    Amount::Min(Some(number)) | Amount::Max(Some(number)) => write!(json, "{number}"),
                    Amount::Min(None) | Amount::Max(None) | Amount::Histogram(_) => write!(json, "null"),
                },
                Source::Average(at) => match &totals.0[*at].amount {
                    Amount::Sum { sum, count: count @ 1.. } => write!(json, "{}", sum.divided_by(*count)),
                    _ => write!(json, "null"),
                },
                Source::Percentile { percent, histogram, min, max } => {
                    let at = |at: &usize| &totals.0[*at].amount;
                    match percentile(*percent, at(histogram), at(min), at(max)) {
                        Some(number) => write!(json, "{number}"),
                        None => write!(json, "null"),
                    }
                }
            };
            written.expect("a text can grow");
        }
    }

    /// Returns the totals in the order of the measures. Those that are new begin now, and the others are left out.
    fn conform(&self, totals: Totals) -> Totals {
        let ids = totals.0.iter().map(|total| total.id);
        if ids.eq(self.measures.iter().map(|measure| measure.id)) {
            return totals;
        }
        let total = |measure: &Measure| {
            let present = totals.0.iter().find(|total| total.id == measure.id);
            present.cloned().unwrap_or_else(|| measure.empty())
        };
        Totals(Rc::new(self.measures.iter().map(total).collect()))
    }

    /// Returns the place of the count of all records.
    fn count(&mut self) -> usize {
        self.place(Measure { kind: Kind::Count, field: None, id: id(Kind::Count, None) })
    }

    /// Returns the place of what is kept of a field.
    fn measure(&mut self, kind: Kind, path: &str, fields: &mut JsonFields) -> Result<usize, String> {
        Ok(self.place(Measure { kind, field: Some(fields.add(path)?), id: id(kind, Some(path)) }))
    }

    fn place(&mut self, measure: Measure) -> usize {
        self.measures.iter().position(|other| other.id == measure.id).unwrap_or_else(|| {
            self.measures.push(measure);
            self.measures.len() - 1
        })
    }
}

impl Measure {
    fn empty(&self) -> Total {
        let amount = match self.kind {
            Kind::Count => Amount::Count(0),
            Kind::Sum => Amount::Sum { sum: Number::default(), count: 0 },
            Kind::Min => Amount::Min(None),
            Kind::Max => Amount::Max(None),
            Kind::Histogram => Amount::Histogram(Histogram::default()),
        };
        Total { id: self.id, amount }
    }
}

/// Parses the numbers among the fields.
pub(crate) fn numbers(found: &[Option<&str>]) -> Vec<Option<Number>> {
    found.iter().map(|json| json.and_then(Number::parse)).collect()
}

/// Returns the 32-bit FNV-1a hash of a kind and a field's path.
fn id(kind: Kind, path: Option<&str>) -> u32 {
    let text = format!("{kind:?} {}", path.unwrap_or_default());
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// Returns an estimate with few digits. It lies between the least and the greatest number, which are exact.
fn percentile(percent: f64, histogram: &Amount, min: &Amount, max: &Amount) -> Option<Number> {
    let (Amount::Histogram(histogram), Amount::Min(min), Amount::Max(max)) = (histogram, min, max) else {
        return None;
    };
    let estimate = format!("{:.*e}", ESTIMATE_DIGITS - 1, histogram.percentile(percent)?);
    let estimate = Number::parse(&estimate)?;
    // A value that is new in the configuration can have a histogram that began before these.
    let estimate = min.map_or(estimate, |min| estimate.max(min));
    Some(max.map_or(estimate, |max| estimate.min(max)))
}
