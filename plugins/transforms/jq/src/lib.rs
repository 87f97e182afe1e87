//! Maps, filters, splits and routes records with a jq program.
//!
//! ```yaml
//! config:
//!   program: 'select(.total >= $min) | .id as $order | .items[] | emit({key: $order, topic: "items"})'
//!   args: {min: 100}
//! ```
//!
//! `docs/reference/jq.md` is the manual. jaq-core parses and runs the program. The values and the functions are ours,
//! because those of jaq-json and jaq-std differ from jq's in results, and parse all of each record.

mod arrays;
mod config;
mod functions;
mod limits;
mod mode;
mod output;
mod program;
mod value;
mod variables;

use std::collections::BTreeMap;

use config::{Config, Tombstones};
use millstream_sdk::description::{Description, Keys, Reads, Takes};
use millstream_sdk::prelude::*;
use millstream_value::nesting;
use output::Writer;
use program::{ArrayUse, Program};
use value::Value;
use variables::Variable;

struct Jq {
    program: Program,
    config: Config,
    /// The variables that the program uses.
    variables: Vec<Variable>,
    /// Their values for the current record.
    values: Vec<Value>,
    json: String,
    /// The complete arrays of the batch, by the index of their first record.
    arrays: BTreeMap<usize, Vec<String>>,
    /// The index of the next record in the batch.
    next: usize,
    /// The index behind the last array that the program has taken.
    array_end: usize,
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    let handles_tombstones = !matches!(config.tombstones, None | Some(Tombstones::Keep));
    let reads = if config.raw_input { Reads::Unknown } else { Reads::Json };
    // The start of the plugin reports a mistake, with its place.
    let jq = Jq::new(config).ok();
    let program = jq.as_ref().map(|jq| &jq.program);
    let handles_changes = handles_tombstones || program.is_some_and(|program| program.reads_change);
    Ok(Description {
        keys: if program.is_some_and(|program| program.calls_emit) { Keys::Changed } else { Keys::Kept },
        takes: if handles_changes { Takes::Changes } else { Takes::Any },
        reads,
        // Small calls would tear arrays apart. From this, the host also knows that its sources must not split them.
        is_slow: !jq.is_some_and(|jq| jq.takes_whole_arrays()),
        ..Description::default()
    })
}

#[transform]
impl Transform for Jq {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        mode::set(&config);
        let (names, variables): (Vec<_>, Vec<_>) =
            variables::all(&config.args).map_err(Error::stop)?.into_iter().unzip();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        let program = Program::compile(&config.program, &names).map_err(Error::stop)?;
        let used = variables.into_iter().enumerate().filter(|(at, _)| program.variables.contains(at));
        let constants = program.constants.iter().cloned().map(Variable::Constant);
        let variables = used.map(|(_, variable)| variable).chain(constants).collect();
        Ok(Self {
            program,
            config,
            variables,
            values: Vec::new(),
            json: String::new(),
            arrays: BTreeMap::new(),
            next: 0,
            array_end: 0,
        })
    }

    fn begin_batch<'a>(&mut self, records: impl Iterator<Item = Record<'a>>) {
        self.next = 0;
        self.array_end = 0;
        if self.takes_whole_arrays() {
            self.arrays = arrays::of_batch(&Vec::from_iter(records));
        }
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let index = self.next;
        self.next += 1;
        if let Some(elements) = self.arrays.remove(&index) {
            // After an error, the other elements are rejected too, so that the dead letters have all of them.
            self.run_on_array(&record, &elements, out)?;
            self.array_end = index + elements.len();
        }
        if index < self.array_end {
            return Ok(());
        }
        if record.value().is_some() {
            return self.run(&record, out);
        }
        match self.config.tombstones {
            None if self.program.moves_records => Err(Error::reject(
                "the record is a tombstone, and the program sets keys or topics, so the tombstone could delete the \
                 wrong key: set `tombstones` to keep, drop or run",
            )),
            None | Some(Tombstones::Keep) => out.record(&record).emit(),
            Some(Tombstones::Drop) => Ok(()),
            Some(Tombstones::Reject) => Err(Error::reject("the record is a tombstone")),
            Some(Tombstones::Run) => self.run(&record, out),
        }
    }
}

impl Jq {
    fn takes_whole_arrays(&self) -> bool {
        !self.config.raw_input && self.program.array_use == ArrayUse::Whole
    }

    /// Sets the limits and the variables for a record.
    fn begin(&mut self, record: &Record<'_>) -> Result<()> {
        mode::set(&self.config);
        limits::begin(self.config.steps_max);
        self.values.clear();
        for variable in &self.variables {
            self.values.push(variable.value(record)?);
        }
        Ok(())
    }

    /// Runs the program on an array whose first element is this record.
    fn run_on_array(&mut self, record: &Record<'_>, elements: &[String], out: &mut Output<'_>) -> Result<()> {
        self.begin(record)?;
        let input = Value::parse(&format!("[{}]", elements.join(",")))?;
        let raw_output = self.config.raw_output;
        let mut writer =
            Writer { record, unchanged: None, raw_output, json: &mut self.json, has_written: false };
        Ok(self.program.run(input, &self.values, |output| writer.write(&output, out))?)
    }

    /// Runs the program on the text of a record. A tombstone has none.
    fn run(&mut self, record: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let Config { raw_input, raw_output, .. } = self.config;
        let needs_array =
            !raw_input && self.program.array_use != ArrayUse::None && arrays::is_element(record);
        if needs_array && self.program.array_use == ArrayUse::Whole {
            return Err(Error::reject(
                "the program takes a whole array, but the record is one element of a file's array: set `json` of \
                 the source (`--split-json` of produce) to false for the array, or to true for its elements",
            ));
        }
        self.begin(record)?;
        if let (Some(selection), Some(json), false) = (&self.program.selection, record.value(), raw_input)
            && let Some(is_kept) = selection.decide(json, &self.values)
            && limits::failure().is_none()
        {
            if is_kept {
                out.keep(record);
            }
            return Ok(());
        }
        let text = record.value().map(|_| record.text()).transpose()?;
        let without_mark = text.and_then(|text| text.strip_prefix('\u{feff}'));
        let input = match without_mark.or(text) {
            Some(json) if !raw_input => {
                Value::parse(json).map_err(|reason| match nesting::check(json.as_bytes()).is_ok() {
                    true => format!("{reason}: if it is text, set `raw_input: true`"),
                    false => reason,
                })?
            }
            text => text.into(),
        };
        let has_same_form = input.as_text().is_none() || raw_input == raw_output;
        let unchanged = (has_same_form && without_mark.is_none()).then_some(&input);
        let mut writer = Writer { record, unchanged, raw_output, json: &mut self.json, has_written: false };
        let input = if needs_array { Value::array(vec![input.clone()]) } else { input.clone() };
        Ok(self.program.run(input, &self.values, |output| writer.write(&output, out))?)
    }
}

#[cfg(test)]
mod tests;
