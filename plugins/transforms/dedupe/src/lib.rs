//! Drops a record if an equal one has passed less than `within` before it, by their timestamps.
//!
//! ```yaml
//! config: {by: order_id, within: 1h}
//! ```
//!
//! The records of a group that pass are at least `within` apart. So a slot of that size has at most one of them, and a
//! record is compared with those of three slots.

use millstream_sdk::description::Description;
use millstream_sdk::prelude::*;
use record_gate::{Candidate, Failing, Gate, Late, Memory, Order, Rule, Settings, Slot, Verdict, span_ms};
use record_identity::{By, Missing, first_bits, sha256};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use xxhash_rust::xxh64::xxh64;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The fields that equal records have in common. `$key` is the key, and `$value` the whole value. Default: `$key`.
    by: Option<By>,
    /// The time after a record in which equal ones are duplicates, like 1h.
    within: Value,
    /// The time for which records wait for earlier ones, like 30s. With `none`, the first to arrive wins.
    /// Default: `0s`.
    grace: Option<Value>,
    /// `drop` counts them in `dropped_records`. `reject` needs `grace: none`. `{to: TOPIC}` writes them to another
    /// topic. Default: `drop`.
    #[serde(default)]
    duplicates: Failing,
    /// The handling of a record in which a part of `by` is missing or null. `keep` passes it on, and `group` takes null
    /// as a value. Default: `reject`.
    #[serde(default)]
    missing: Missing,
    /// The handling of a record so late that the records of its time are forgotten. It is always counted as late.
    /// Default: `keep`.
    late: Option<Late>,
    /// `key` keeps the order of each key's records. `any` lets several tasks share the groups. Default: `key`.
    #[serde(default)]
    order: Order,
}

struct Dedupe(Gate<Within>);

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    record_gate::description(
        "dedupe",
        config.by.map_or_else(|| vec!["$key".to_owned()], By::paths),
        config.grace.as_ref(),
        config.order,
    )
}

#[transform]
impl Transform for Dedupe {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let ms = span_ms("within", &config.within)?;
        let by = config.by.map_or_else(|| vec!["$key".to_owned()], By::paths);
        if by.is_empty() {
            return Err(Error::stop("`by` names no field: write it like id, [shop, id], $key or $value"));
        }
        let settings = Settings {
            by,
            missing: config.missing,
            grace_ms: record_gate::grace_ms(config.grace.as_ref())?,
            failing: config.duplicates,
            late: config.late.unwrap_or(Late::Keep),
        };
        Gate::open(Within { ms }, settings).map(Self)
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        self.0.record(&record, out)
    }
}

struct Within {
    ms: i64,
}

/// A record that has passed.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Passed {
    at: i64,
    /// The XXH64 of its value. Release 0.3 has stored the beginning of the SHA-256.
    hash: u64,
    /// The time of its latest duplicate.
    last: i64,
}

impl Passed {
    fn has_value(self, value: &[u8]) -> bool {
        self.hash == xxh64(value, 0) || self.hash == first_bits(&sha256([value]))
    }

    fn store(self, memory: &mut Memory<Self>, group: &[u8], size: i64) -> Result<()> {
        memory.put(Slot::at(self.at, size), group, self, self.at + size)
    }
}

impl Rule for Within {
    type Entry = Passed;

    const SLOTS: &[i64] = &[-1, 0, 1];

    fn judge(&self, memory: &mut Memory<Passed>, record: &Candidate<'_>) -> Result<Verdict> {
        let &Candidate { group, at, value } = record;
        let Some((passed, size)) = self.nearby(memory, record)? else {
            Passed { at, hash: xxh64(value, 0), last: at }.store(memory, group, self.ms)?;
            return Ok(Verdict::Passes);
        };
        if at >= passed.at {
            if at > passed.last {
                Passed { last: at, ..passed }.store(memory, group, size)?;
            }
            return Ok(Verdict::Fails);
        }
        if !passed.has_value(value) || passed.last - at >= self.ms.min(size) {
            return Ok(Verdict::Overtaken);
        }
        // The same value has passed in its place, so the answer is right if the time counts from this record.
        memory.delete(Slot::at(passed.at, size), group)?;
        Passed { at, ..passed }.store(memory, group, size)?;
        Ok(Verdict::Fails)
    }

    fn room(&self, memory: &Memory<Passed>, record: &Candidate<'_>) -> Result<u64> {
        Ok(self.nearby(memory, record)?.is_none().into())
    }

    fn reason(&self) -> String {
        format!("it is a duplicate: an equal record has passed within {} ms", self.ms)
    }
}

impl Within {
    /// Returns the earliest record of the group that has passed near this one's time, and the size of its slot. After a
    /// change of `within`, the records that have passed before it count with the shorter time.
    fn nearby(&self, memory: &Memory<Passed>, record: &Candidate<'_>) -> Result<Option<(Passed, i64)>> {
        for step in Self::SLOTS {
            for size in memory.sizes() {
                let passed = memory.get(Slot::at(record.at + step * size, size), record.group)?;
                if let Some(passed) =
                    passed.filter(|passed| (passed.at - record.at).abs() < self.ms.min(size))
                {
                    return Ok(Some((passed, size)));
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
