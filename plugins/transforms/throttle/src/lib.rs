//! Lets at most `limit` records pass in each window of their timestamps: of all records, or of each group.
//!
//! ```yaml
//! config: {limit: 100, per: 1m, by: client}
//! ```

use std::num::NonZeroU64;

use millstream_sdk::description::Description;
use millstream_sdk::prelude::*;
use record_gate::{Candidate, Failing, Gate, Late, Memory, Order, Rule, Settings, Slot, Verdict, span_ms};
use record_identity::{By, Missing};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The most records that pass in a window.
    limit: u64,
    /// The length of a window, like 1m. Windows are aligned to 1970, so these are the minutes of the clock. After a
    /// change, the new windows count from 0.
    per: Value,
    /// The fields, `$key` or `$value` that make a group with a limit of its own. Default: all records are one group.
    by: Option<By>,
    /// The time for which records wait for earlier ones, like 30s. With `none`, the first to arrive wins.
    /// Default: `0s`.
    grace: Option<Value>,
    /// `drop` counts such records in `dropped_records`. `reject` needs `grace: none`. `{to: TOPIC}` writes them to
    /// another topic. Default: `drop`.
    #[serde(default)]
    excess: Failing,
    /// The handling of a record in which a part of `by` is missing or null. `keep` passes it on, and `group` takes null
    /// as a value. Default: `reject`.
    #[serde(default)]
    missing: Missing,
    /// The handling of a record whose window is forgotten, because event time has passed its end by more than twice
    /// `per` plus `grace`. It is always counted as late. Default: `drop`.
    late: Option<Late>,
    /// `key` keeps the order of each key's records. `any` lets several tasks share the groups. Default: `key`.
    #[serde(default)]
    order: Order,
}

struct Throttle(Gate<Limit>);

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    record_gate::description(
        "throttle",
        config.by.map(By::paths).unwrap_or_default(),
        config.grace.as_ref(),
        config.order,
    )
}

#[transform]
impl Transform for Throttle {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let records =
            NonZeroU64::new(config.limit).ok_or_else(|| Error::stop("`limit` is 0: use 1 or more"))?;
        let per_ms = span_ms("per", &config.per)?;
        let settings = Settings {
            by: config.by.map(By::paths).unwrap_or_default(),
            missing: config.missing,
            grace_ms: record_gate::grace_ms(config.grace.as_ref())?,
            failing: config.excess,
            late: config.late.unwrap_or(Late::Drop),
        };
        Gate::open(Limit { records, per_ms }, settings).map(Self)
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        self.0.record(&record, out)
    }
}

struct Limit {
    records: NonZeroU64,
    per_ms: i64,
}

/// The records of a group that have passed in a window.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Passed {
    count: u64,
    /// The time of the latest one. Release 0.3 stores a hash behind it.
    latest: (i64, u64),
}

impl Rule for Limit {
    type Entry = Passed;

    const SLOTS: &[i64] = &[0];

    fn judge(&self, memory: &mut Memory<Passed>, record: &Candidate<'_>) -> Result<Verdict> {
        let window = Slot::at(record.at, self.per_ms);
        let Passed { count, latest } = memory.get(window, record.group)?.unwrap_or_default();
        if count >= self.records.get() {
            return Ok(if record.at < latest.0 { Verdict::Overtaken } else { Verdict::Fails });
        }
        let passed = Passed { count: count + 1, latest: latest.max((record.at, 0)) };
        memory.put(window, record.group, passed, window.start + window.size)?;
        Ok(Verdict::Passes)
    }

    fn room(&self, memory: &Memory<Passed>, record: &Candidate<'_>) -> Result<u64> {
        let passed = memory.get(Slot::at(record.at, self.per_ms), record.group)?.unwrap_or_default();
        Ok(self.records.get().saturating_sub(passed.count))
    }

    fn reason(&self) -> String {
        format!("it is over the limit of {} records in {} ms", self.records, self.per_ms)
    }
}

#[cfg(test)]
mod tests;
