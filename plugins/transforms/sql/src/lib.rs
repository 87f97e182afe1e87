//! Runs one piece of a SQL query. Its configuration is a [`Program`], which the planner writes.
//!
//! ```text
//! without state:  record ──> reader or functions ──> emitter (steps) ──> sinks
//! with state:     record ──> driver ──> operators ──> context ──> emitter ──> sinks
//! ```
//!
//! A program without state rejects the record of a row that fails. One with state must take each record in, so it rejects a
//! timer instead: see `failures`.

mod agenda;
mod bags;
mod bundles;
mod context;
mod driver;
mod emitter;
mod envelope_columns;
mod failures;
mod finder;
mod functions;
mod group;
mod operators;
mod reader;
mod results;
mod rows;
mod shortlists;
mod sinks;
mod totals;
mod upsert;

use millstream_sdk::describe;
use millstream_sdk::description::Description;
use millstream_sdk::prelude::*;
use millstream_sdk::schema::Schema;
use millstream_sql_program::{Answer, Program, Source};
use serde::Deserialize;

use crate::driver::Driver;
use crate::emitter::Emitter;
use crate::reader::Reader;
use crate::rows::{Target, decoded, message};

#[derive(Deserialize)]
#[serde(transparent)]
struct Config(Program);

impl ConfigSchema for Config {
    const SCHEMA: Schema = Schema::Text(
        r#""type": "object",
        "additionalProperties": false,
        "required": ["id", "results_id", "source", "names", "steps", "sink", "delay_ms"],
        "properties": {
            "id": {"type": "integer", "description": "Identifies the query's states and shuffles. The planner writes all these options for a stage with `sql`."},
            "results_id": {"type": "integer", "description": "If this changes, the results of all groups are written again."},
            "source": {"description": "The origin of the rows: a topic's records, a shuffle, a function or an operator."},
            "names": {"type": "array", "items": {"type": "string"}, "description": "The columns of those rows, for messages."},
            "steps": {"type": "array", "items": {"type": "object"}, "description": "The filters, computed columns and windows."},
            "sink": {"type": "object", "description": "The destination of the rows: a shuffle, a function or the result."},
            "patience_ms": {"anyOf": [{"type": "integer"}, {"type": "null"}], "description": "The event time for which a changing row may fail before that is reported."},
            "delay_ms": {"type": "integer", "description": "The event time from the timestamp of a result that has waited to its deadline."},
            "late": {"anyOf": [{"enum": ["drop", "reject"]}, {"type": "null"}], "description": "The handling of late rows."}
        }"#,
    );
}

struct Sql {
    id: u32,
    input: Input,
    emitter: Emitter,
    /// The records of this call so far.
    count: usize,
    /// The index of the last one that was not rejected. Outputs that stand for several records are made of it.
    carrier: Option<usize>,
}

enum Input {
    Read(Box<Reader>),
    Pass,
    Answer(Answer),
    Operator(Box<Driver>),
}

#[describe]
fn description(config: Config) -> Result<Description> {
    Ok(config.0.description())
}

#[transform]
impl Transform for Sql {
    type Config = Config;

    fn new(Config(program): Config) -> Result<Self> {
        let input = match &program.source {
            Source::Read(read) => Input::Read(Box::new(Reader::new(read.clone())?)),
            Source::Pass => Input::Pass,
            Source::Answer(answer) => Input::Answer(answer.clone()),
            Source::Operator(operator) => Input::Operator(Box::new(Driver::open(&program, operator)?)),
        };
        Ok(Self { id: program.id, input, emitter: Emitter::new(program), count: 0, carrier: None })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        self.count += 1;
        let mut target = Target::new(&record, out);
        match &mut self.input {
            Input::Read(reader) => reader.read(&mut self.emitter, &mut target)?,
            Input::Pass => {
                for (row, weight) in message(record.value(), self.id)?.rows() {
                    self.emitter.emit(&mut decoded(row)?, weight, &mut target)?;
                }
            }
            Input::Answer(answer) => {
                let answered = functions::answered(answer, &record, self.id)?;
                let message = message(Some(&answered), self.id)?;
                let mut row = message.rows().next().map(|(row, _)| decoded(row)).transpose()?;
                match &mut row {
                    Some(row) if message.extra.is_empty() => self.emitter.emit(row, 1, &mut target)?,
                    row => self.emitter.upsert(record.key(), message.extra, row.as_mut(), &mut target)?,
                }
            }
            Input::Operator(driver) => {
                failures::report(&record)?;
                driver.record(&mut self.emitter, target).map_err(|error| Error::stop(error.reason()))?;
            }
        }
        self.carrier = Some(self.count - 1);
        Ok(())
    }

    fn end_batch<'a>(
        &mut self,
        mut records: impl Iterator<Item = Record<'a>>,
        out: &mut Output<'_>,
    ) -> Result<()> {
        self.count = 0;
        let has_work = matches!(self.input, Input::Operator(_)) || self.emitter.sink.holds_rows();
        let Some(record) = self.carrier.take().filter(|_| has_work).and_then(|index| records.nth(index))
        else {
            return Ok(());
        };
        // A flush moves event time to the timestamps in a shuffle, so they must be times of rows. Only behind an operator would
        // the host take a timestamp before the record's for a delay, and hold event time back by it.
        let mut earliest = 0;
        if let Input::Operator(driver) = &mut self.input {
            driver.end_call(&mut self.emitter, Target::new(&record, out))?;
            earliest = record.timestamp();
        }
        let mut target = Target::new(&record, out);
        target.at = earliest;
        self.emitter.sink.flush(&mut target)
    }
}

#[cfg(test)]
mod tests;
