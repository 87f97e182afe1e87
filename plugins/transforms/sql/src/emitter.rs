//! Passes rows through the steps of a program to its sink. A row that fails leaves no trace there.

use millstream_sdk::prelude::*;
use millstream_sql_program::{Hop, Program, Step};
use millstream_sql_value::{Failure, Value};

use crate::rows::{Row, Target, evaluate, holds};
use crate::sinks::Writer;

pub(crate) struct Emitter {
    steps: Vec<Step>,
    pub(crate) sink: Writer,
    /// The copies of the present row for its other windows.
    copies: Vec<Row>,
}

impl Emitter {
    pub(crate) fn new(mut program: Program) -> Self {
        Self { steps: std::mem::take(&mut program.steps), sink: Writer::new(program), copies: Vec::new() }
    }

    /// Rejects the record if the row fails.
    pub(crate) fn emit(&mut self, row: &mut Row, weight: i64, target: &mut Target<'_, '_>) -> Result<()> {
        let passes = self.prepare(row)?;
        self.write(passes.then_some(row), weight, target).map(drop)
    }

    /// Writes the change of a table. A row that a filter drops is deleted.
    pub(crate) fn upsert(
        &mut self,
        key: Option<&[u8]>,
        upsert: &[u8],
        mut row: Option<&mut Row>,
        target: &mut Target<'_, '_>,
    ) -> Result<()> {
        let passes = row.as_mut().map_or(Ok(false), |row| self.prepare(row))?;
        self.sink.write_alone(key, upsert, row.filter(|_| passes).map(|row| (&row[..], 1)), target)
    }

    /// Appends the computed columns. Returns false if a filter drops the row.
    pub(crate) fn prepare(&mut self, row: &mut Row) -> Result<bool, Failure> {
        self.copies.clear();
        run(&self.steps, &self.sink, row, &mut self.copies)
    }

    /// Writes the row that was prepared, and its copies. Returns the number of these.
    pub(crate) fn write(
        &mut self,
        row: Option<&Row>,
        weight: i64,
        target: &mut Target<'_, '_>,
    ) -> Result<usize> {
        for row in self.copies.iter().chain(row) {
            self.sink.write(row, weight, target)?;
        }
        Ok(self.copies.len())
    }
}

fn run(steps: &[Step], sink: &Writer, row: &mut Row, copies: &mut Vec<Row>) -> Result<bool, Failure> {
    for (index, step) in steps.iter().enumerate() {
        match step {
            Step::Filter(condition) => {
                if !holds(condition, row)? {
                    return Ok(false);
                }
            }
            Step::Append(formula) => row.push(evaluate(formula, row)?),
            &Step::Hop(Hop { time, slide_us, size_us }) => {
                let Value::Timestamp(time_us) = row[time] else {
                    row.extend([Value::Null, Value::Null]);
                    continue;
                };
                if time_us.unsigned_abs() > i64::MAX.unsigned_abs() / 2 {
                    return Err(Failure("the time of a window is out of range".to_owned()));
                }
                let window = |start| [Value::Timestamp(start), Value::Timestamp(start + size_us)];
                let last = time_us - time_us.rem_euclid(slide_us);
                for earlier in (1..=(last + size_us - time_us - 1) / slide_us).rev() {
                    let mut copy = Vec::with_capacity(row.capacity());
                    copy.extend(row.iter().cloned().chain(window(last - earlier * slide_us)));
                    if run(&steps[index + 1..], sink, &mut copy, copies)? {
                        copies.push(copy);
                    }
                }
                row.extend(window(last));
            }
        }
    }
    sink.check(row).map(|()| true)
}
