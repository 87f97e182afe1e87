//! Reports the rows that fail behind a shuffle, as by a division by zero. Such a row is left out, and so is its retraction.
//!
//! Each gets a timer whose key describes it, and that timer is rejected. A changing row may fail only because its partner has not
//! arrived yet. So its timer waits a while, and is cancelled when the row is taken back.

use millstream_sdk::prelude::*;
use millstream_sql_program::Program;
use millstream_sql_value::{Failure, Type, Value};
use record_identity::{hex, sha256};
use serde::{Deserialize, Serialize};
use table_rows::STEP_ROWS;

pub(crate) const NO_TIME: &str = "the time of a window is null or infinite";
const VALUE_BYTES_MAX: usize = 200;
const COLUMNS_MAX: usize = 30;

pub(crate) struct Failures {
    /// Those of the operator's outputs.
    names: Vec<String>,
    patience_ms: Option<i64>,
    /// By the hash of a changing row.
    failing: State<Failing>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Failing {
    weight: i64,
    timer: String,
    at: i64,
}

/// The key of a timer.
#[derive(Serialize, Deserialize)]
struct Report {
    error: String,
    row: String,
    id: String,
}

/// Rejects the timer of a failed row.
pub(crate) fn report(record: &Record<'_>) -> Result<()> {
    let Some(key) = record.key().filter(|key| key.starts_with(b"{") && record.timer().is_some()) else {
        return Ok(());
    };
    let Report { error, row, .. } = serde_json::from_slice(key)?;
    Err(Error::reject(format!("{error}; the row has ({row})")))
}

impl Failures {
    pub(crate) fn open(program: &Program) -> Result<Self> {
        Ok(Self {
            names: program.names.clone(),
            patience_ms: program.patience_ms,
            failing: State::open("failures")?,
        })
    }

    /// `number` tells equal events apart. A `description` is shown in place of the row.
    pub(crate) fn add(
        &mut self,
        failure: Failure,
        (row, weight): (&[Value], i64),
        description: Option<&str>,
        (at, number): (i64, i64),
        timers: &mut Timers,
    ) -> Result<()> {
        let timer = |id: String| {
            let row = description.map_or_else(|| shown(&self.names, row), str::to_owned);
            serde_json::to_string(&Report { error: failure.0, row, id })
        };
        let Some(patience_ms) = self.patience_ms else {
            return timers.set(Clock::Event, timer(format!("{at}.{number}"))?, 1);
        };
        let mut bytes = Vec::new();
        row.iter().for_each(|value| value.write(&mut bytes));
        let id = hex(&sha256([&bytes[..]])[..16]);
        let mut failing = match self.failing.get(&id)? {
            Some(failing) => failing,
            None => {
                let new = Failing {
                    weight: 0,
                    timer: timer(id.clone())?,
                    at: at.min(timers.wall_time()).max(0).saturating_add(patience_ms),
                };
                timers.set(Clock::Event, &new.timer, new.at)?;
                new
            }
        };
        failing.weight += weight;
        if failing.weight > 0 {
            return self.failing.put(id, failing);
        }
        timers.cancel(Clock::Event, failing.timer, failing.at)?;
        self.failing.delete(id)
    }

    /// Forgets some rows. Returns true if none is left.
    pub(crate) fn clear(&mut self, timers: &mut Timers) -> Result<bool> {
        let some = self.failing.scan("")?.take(STEP_ROWS).collect::<Result<Vec<_>>>()?;
        for (id, failing) in &some {
            timers.cancel(Clock::Event, &failing.timer, failing.at)?;
            self.failing.delete(id)?;
        }
        Ok(some.len() < STEP_ROWS)
    }
}

/// Returns the first columns of a row, with their names if it has one for each.
pub(crate) fn shown(names: &[String], row: &[Value]) -> String {
    let column = |(index, value): (usize, &Value)| {
        let mut json = Vec::new();
        value.write_json(Type::Unknown, &mut json);
        json.truncate(VALUE_BYTES_MAX);
        let json = String::from_utf8_lossy(&json);
        match names.get(index).filter(|_| names.len() == row.len()) {
            Some(name) => format!("{name} = {json}"),
            None => json.into_owned(),
        }
    };
    row.iter().enumerate().take(COLUMNS_MAX).map(column).collect::<Vec<_>>().join(", ")
}
