//! The values of an output, and what is kept to know them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;

use millstream_sdk::{JsonFields, Result};

use crate::config::Function;
use crate::histogram::{self, Histogram};
use crate::number::Number;
use crate::totals::{Amount, Kind, Sum, Total, Totals};

/// Most bytes of a total as text, if it is not a histogram.
const TOTAL_BYTES_MAX: usize = 100;

/// Most characters of a field in an error.
const SHOWN_CHARS_MAX: usize = 50;

/// Digits of an estimate. More would look exact.
const ESTIMATE_DIGITS: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// Several values can need the same ones.
    measures: Vec<Measure>,
    values: Vec<Value>,
    /// The fields that must have numbers, with their paths.
    numeric: BTreeMap<usize, String>,
}

/// The running results for one field, or for whole records.
#[derive(Debug)]
struct Measure {
    kind: Kind,
    /// `None` for a count of all records.
    field: Option<usize>,
    /// The name of its total. It follows from the kind and the field's path, so totals survive a change of the
    /// configuration.
    name: Rc<str>,
    /// The name of a total that was read from format 0.
    old_name: String,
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
            Kind::Count | Kind::Sum | Kind::Min | Kind::Max => TOTAL_BYTES_MAX + measure.name.len(),
        };
        self.measures.iter().map(bytes).sum()
    }

    /// Parses the numbers among the fields. A field that needs one, and has something else than null, is an error.
    pub(crate) fn numbers(&self, found: &[Option<&str>]) -> Result<Vec<Option<Number>>> {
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

    /// Joins the totals of two sessions.
    pub(crate) fn merge(&self, totals: Totals, other: Totals) -> Totals {
        let mut totals = self.conform(totals);
        let others = Rc::unwrap_or_clone(self.conform(other).all);
        for (total, other) in Rc::make_mut(&mut totals.all).iter_mut().zip(others) {
            total.amount.merge(other.amount);
        }
        totals
    }

    /// Adds a record to the totals of its group.
    pub(crate) fn add(
        &self,
        totals: Option<Totals>,
        found: &[Option<&str>],
        numbers: &[Option<Number>],
    ) -> Totals {
        let mut totals = match totals {
            Some(totals) => self.conform(totals),
            None => Totals::new(self.measures.iter().map(Measure::empty).collect()),
        };
        for (total, measure) in Rc::make_mut(&mut totals.all).iter_mut().zip(&self.measures) {
            let number = measure.field.and_then(|field| numbers[field]);
            match (&mut total.amount, number) {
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
                (Amount::Histogram(histogram), Some(number)) => match number.huge_log2() {
                    Some(log2) => histogram.add_huge(log2, number < Number::default()),
                    None => histogram.add(number.approximate()),
                },
                (Amount::Unknown, _) | (_, None) => {}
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
                Source::Total(at) => match &totals.all[*at].amount {
                    Amount::Count(count) => write!(json, "{count}"),
                    Amount::Sum(Some(Sum { sum, .. })) => write!(json, "{sum}"),
                    Amount::Min(Some(number)) | Amount::Max(Some(number)) => write!(json, "{number}"),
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
    /// than the totals has missed records, and so is unknown.
    fn conform(&self, totals: Totals) -> Totals {
        let names = totals.all.iter().map(|total| &total.name);
        if names.eq(self.measures.iter().map(|measure| &measure.name)) {
            return totals;
        }
        let total = |Measure { name, old_name, .. }: &Measure| {
            let present = totals.all.iter().find(|total| total.name == *name || *total.name == **old_name);
            let amount = present.map_or(Amount::Unknown, |total| total.amount.clone());
            Total { name: Rc::clone(name), amount }
        };
        Totals { all: Rc::new(self.measures.iter().map(total).collect()), ..totals }
    }

    /// Returns the place of the count of all records.
    fn count(&mut self) -> usize {
        self.place(Kind::Count, None, None)
    }

    /// Returns the place of what is kept of a field.
    fn measure(&mut self, kind: Kind, path: &str, fields: &mut JsonFields) -> Result<usize, String> {
        let field = fields.add(path)?;
        if kind != Kind::Count {
            self.numeric.insert(field, path.to_owned());
        }
        Ok(self.place(kind, Some(field), Some(path)))
    }

    fn place(&mut self, kind: Kind, field: Option<usize>, path: Option<&str>) -> usize {
        let name = kind.name(path);
        self.measures.iter().position(|other| *other.name == *name).unwrap_or_else(|| {
            self.measures.push(Measure { kind, field, name: name.into(), old_name: kind.old_name(path) });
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
        };
        Total { name: Rc::clone(&self.name), amount }
    }
}

/// Returns an estimate with few digits. It lies between the least and the greatest number, which are exact.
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
