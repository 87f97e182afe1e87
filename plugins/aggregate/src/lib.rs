//! Counts records by their key or by fields of their JSON value, and keeps sums, averages, percentiles and more.
//!
//! ```yaml
//! config:
//!   by: [status]            # without it, by the record's key; {first: 10, of: time} is the day of a time
//!   window: 1m              # or {hopping: 5m, every: 1m}, or {session: 30s}; without it, since the beginning
//!   grace: 10s              # how long a window waits for late records
//!   emit: close             # once when the window closes (the default), or at each `change`
//!   late: drop              # records whose window is closed: `drop` and count them (the default), or `reject`
//!   values:
//!     requests: count
//!     bytes: {sum: size}
//!     p99: {percentile: 99, of: duration_ms}
//! ```
//!
//! The output has the group as its key, here `404`, and a value like
//! `{"status":404,"start":60000,"end":120000,"bytes":5120,"p99":231.8,"requests":12}`.
//!
//! Each value is made of [`Totals`], which several values can share: an average and a sum need the same ones. A
//! record's JSON is read once, by [`JsonFields`].

mod config;
mod groups;
mod histogram;
mod number;
mod summary;
mod totals;

use std::fmt::Write as _;

use config::{Config, Emit, Late, Plan, Span, WindowPlan};
use groups::Groups;
use millstream_sdk::JsonFields;
use millstream_sdk::prelude::*;
use millstream_sdk::window::{Window, Windows};
use summary::Summary;
use totals::Totals;

/// Most bytes of a value in a store.
const STORED_BYTES_MAX: usize = 1_000_000;

/// The bytes that a window takes in a store beside its totals.
const WINDOW_BYTES: usize = 80;

struct Aggregate {
    fields: JsonFields,
    groups: Groups,
    summary: Summary,
    memory: Memory,
    emit: Emit,
}

/// The totals of each group.
enum Memory {
    Windows(Windows<Totals>),
    /// Since the beginning.
    Always(State<Totals>),
}

#[transform]
impl Transform for Aggregate {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let Plan { by, window, emit, values } = config.check().map_err(Error::stop)?;
        let mut fields = JsonFields::default();
        let groups = Groups::new(by, &mut fields).map_err(Error::stop)?;
        let summary = Summary::new(&values, &mut fields).map_err(Error::stop)?;
        let memory = match window {
            Some(window) => Memory::Windows(windows(window, summary.bytes_max())?),
            None => Memory::Always(State::open("totals")?),
        };
        Ok(Self { fields, groups, summary, memory, emit })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        if record.timer().is_some() {
            return self.close(&record, out);
        }
        let found = self.fields.find(record.value())?;
        let key = self.groups.key_of(&record, &found)?;
        let numbers = summary::numbers(&found);
        let add = |totals| self.summary.add(totals, &found, &numbers);
        match &mut self.memory {
            Memory::Windows(windows) => {
                let changed = windows.update(&*key, record.timestamp(), add)?;
                if self.emit == Emit::Change {
                    for window in changed {
                        self.put(&record, &key, Some((window.start, window.end)), window.value, out)?;
                    }
                }
                Ok(())
            }
            Memory::Always(totals) => {
                let totals = totals.update(&*key, add)?;
                self.put(&record, &key, None, totals, out)
            }
        }
    }
}

impl Aggregate {
    /// Writes the windows that a timer closes.
    fn close(&mut self, timer: &Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let Memory::Windows(windows) = &mut self.memory else { return Ok(()) };
        let closed = windows.closed(timer)?;
        if self.emit == Emit::Close {
            for Window { start, end, value } in closed {
                self.put(timer, timer.key().unwrap_or_default(), Some((start, end)), value, out)?;
            }
        }
        Ok(())
    }

    /// Writes the result of a group.
    fn put(
        &self,
        record: &Record<'_>,
        key: &[u8],
        window: Option<(i64, i64)>,
        totals: Totals,
        out: &mut Output<'_>,
    ) -> Result<()> {
        let mut json = String::new();
        let Some(key) = self.groups.begin_output(key, &mut json) else { return Ok(()) };
        if let Some((start, end)) = window {
            json.push_str(if json.ends_with('{') { "" } else { "," });
            write!(json, r#""start":{start},"end":{end}"#)?;
        }
        self.summary.write(totals, &mut json);
        json.push('}');
        let output = out.record(record).key(&*key).value(json).clear_headers();
        match window {
            // The time of a result belongs to its window, so that it can be aggregated again.
            Some((_, end)) if record.timestamp() >= end => output.timestamp(end - 1).emit(),
            _ => output.emit(),
        }
    }
}

/// Opens the windows. `bytes_max` is the size of a window's totals.
fn windows(plan: WindowPlan, bytes_max: usize) -> Result<Windows<Totals>> {
    let WindowPlan { span, grace, late } = plan;
    let (builder, size, every) = match span {
        Span::Hopping { size, every } => (Windows::hopping(size, every), size, every),
        Span::Session { gap } => (Windows::sessions(gap, Totals::merged), gap, gap),
    };
    let open_max = (size + grace).as_millis() / every.as_millis().max(1) + 1;
    if open_max * (bytes_max + WINDOW_BYTES) as u128 > STORED_BYTES_MAX as u128 {
        let advice = "use a longer `every`, a shorter `grace` or fewer values";
        return Err(Error::stop(format!(
            "{open_max} windows of a group can be open at a time, too many: {advice}"
        )));
    }
    let builder = builder.grace(grace);
    if late == Late::Drop { builder.count_late() } else { builder }.open("windows")
}

#[cfg(test)]
mod tests;
