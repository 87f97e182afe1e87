//! Generates records from a template, to try a pipeline or to put load on it.
//!
//! ```yaml
//! config:
//!   count: 1000
//!   rate: 100
//!   key: shop
//!   value: {id: $sequence, at: $time, shop: {$choice: [north, south]}, amount: {$number: [1, 100]}}
//! ```
//!
//! A record depends only on the seed and on its number. So the position is the number of records that were sent.

mod random;
mod template;

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use millstream_sdk::FieldPath;
use millstream_sdk::description::{Description, Ends};
use millstream_sdk::prelude::*;
use millstream_sdk::window::configured_time;
use random::Random;
use serde::Deserialize;
use serde_json::{Value, json};
use template::{Draw, Template};

/// The records and the bytes after which the position is saved.
const BATCH_RECORDS_MAX: u64 = 2000;
const BATCH_BYTES_MAX: usize = 512 << 10;

/// At a high rate, the records of this time are sent together.
const WAIT_MIN: Duration = Duration::from_millis(20);
/// The source makes up for a delay of up to this time. So it does not flood the topic after a long one.
const BEHIND_MAX: Duration = Duration::from_secs(1);

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields, remote = "Self")]
struct Config {
    /// The template of the value. A template that makes a text is sent without quotes.
    /// Default: `{id: $sequence, time: $time}`.
    value: Option<Value>,
    /// The field of the value that is the key, or a template. Default: null.
    key: Option<Value>,
    /// The source ends after so many records. Default: it never ends.
    count: Option<u64>,
    /// Records per second, like 0.1 or 5000. Default: no limit with `count`, otherwise 1.
    rate: Option<f64>,
    /// Another seed gives other random values. Default: `0`.
    #[serde(default)]
    seed: u64,
    /// The timestamp of the first record, like 2026-03-01T00:00:00Z. For the past, give the topic `retention.ms: -1`.
    /// Default: the present time.
    start: Option<String>,
    /// The time from one record to the next, with `start`. Default: `1s`.
    step: Option<Value>,
}

/// Checks the configuration when it is read, so that `validate` and `apply` report its mistakes.
impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // `remote = "Self"` has derived this function.
        let config = Self::deserialize(deserializer)?;
        // Only a record shows whether the value has the field that `key` names.
        Generator::new(&config)
            .and_then(|generator| generator.record(0, 0))
            .map_err(serde::de::Error::custom)?;
        Ok(config)
    }
}

/// A checked configuration.
struct Generator {
    value: Template,
    key: Option<Key>,
    seed: u64,
    /// The time of the first record and the step, in milliseconds.
    times: Option<(i64, u128)>,
}

enum Key {
    /// A field of the value, with its path as it is written.
    Field(String, FieldPath),
    Template(Template),
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    Ok(Description {
        catches_up: config.count.is_some() && config.rate.is_none(),
        ends: Ends::unless(config.count.is_none(), "it has no \"count\"; add one"),
        sets_time: config.start.is_some(),
        ..Description::default()
    })
}

#[source]
fn generate(source: &mut Source, config: &Config) -> Result<()> {
    let generator = Generator::new(config).map_err(Error::stop)?;
    let rate = config.rate.or(config.count.is_none().then_some(1.0));
    let mut pace = rate.map(|rate| Pace { rate, since: now(), sent: 0 });
    let mut next = match source.load_position()? {
        Some(saved) => {
            str::from_utf8(&saved).ok().and_then(|digits| digits.parse().ok()).ok_or_else(|| {
                Error::stop("the saved position belongs to another plugin: pause the source, and reset it")
            })?
        }
        None => 0_u64,
    };
    let count = config.count.unwrap_or(u64::MAX);
    while next < count {
        let due = pace.as_mut().map_or(u64::MAX, |pace| pace.due(now()));
        let (first, end) = (next, next.saturating_add(due.min(BATCH_RECORDS_MAX)).min(count));
        let (time, mut bytes) = (i64::try_from(now().as_millis()).unwrap_or(i64::MAX), 0);
        while next < end && bytes < BATCH_BYTES_MAX {
            let (record, length) = generator.record(next, time).map_err(Error::stop)?;
            source.send(record)?;
            (next, bytes) = (next + 1, bytes + length);
        }
        if next > first {
            source.save_position(next.to_string())?;
        }
        if next < count {
            source.sleep(pace.as_mut().map_or(Duration::ZERO, |pace| pace.wait(next - first, now())))?;
        }
    }
    Ok(())
}

impl Generator {
    fn new(config: &Config) -> Result<Self, String> {
        if let Some(rate) = config.rate.filter(|rate| *rate < 1e-6) {
            return Err(format!("`rate` is {rate}: use a number of records above 0"));
        }
        let default = json!({"id": "$sequence", "time": "$time"});
        let value = Template::new(config.value.as_ref().unwrap_or(&default), "value")?;
        let key = match &config.key {
            Some(Value::String(path)) if !path.starts_with('$') => {
                Some(Key::Field(path.clone(), FieldPath::new(path)?))
            }
            Some(template) => Some(Key::Template(Template::new(template, "key")?)),
            None => None,
        };
        let times = match (&config.start, &config.step) {
            (Some(start), step) => {
                let time = start.parse::<Timestamp>().ok().map(|time| time.as_millisecond());
                let advice = "use a time since 1970 with its zone, like 2026-03-01T00:00:00Z";
                let time =
                    time.filter(|ms| *ms >= 0).ok_or_else(|| format!("`start` is {start:?}: {advice}"))?;
                Some((time, configured_time("step", step.as_ref().unwrap_or(&json!("1s")))?.as_millis()))
            }
            (None, Some(_)) => return Err("`step` needs a `start`; for the speed, use `rate`".to_owned()),
            (None, None) => None,
        };
        Ok(Self { value, key, seed: config.seed, times })
    }

    /// Returns the record with this index, and its bytes.
    fn record(&self, index: u64, now_ms: i64) -> Result<(Outgoing, usize), String> {
        let ms = self.times.map_or(Some(now_ms), |(start, step)| {
            i64::try_from(step * u128::from(index)).ok()?.checked_add(start)
        });
        let time = ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let time = time.ok_or("the time is past the year 9999: use a shorter `step`")?;
        let mut draw = Draw { index, time, random: Random::new(self.seed, index) };
        let value = template::text(self.value.make(&mut draw));
        let key = match &self.key {
            Some(Key::Field(name, path)) => {
                let found = if value.starts_with(['{', '[']) { path.one(value.as_bytes())? } else { None };
                let json = found.ok_or_else(|| {
                    format!("`key` names the field {name}, which `value` does not have: add it there")
                })?;
                (json != "null").then(|| serde_json::from_str(json).unwrap_or_else(|_| json.to_owned()))
            }
            Some(Key::Template(template)) => {
                Some(template.make(&mut draw)).filter(|key| !key.is_null()).map(template::text)
            }
            None => None,
        };
        let bytes = value.len() + key.as_ref().map_or(0, String::len);
        let record = Outgoing::new(value).timestamp(time.as_millisecond());
        Ok((key.into_iter().fold(record, Outgoing::key), bytes))
    }
}

/// Keeps the rate. Record number `n` since `since` is due after `n / rate` seconds.
struct Pace {
    rate: f64,
    since: Duration,
    sent: u64,
}

impl Pace {
    /// Returns how many records are due.
    fn due(&mut self, now: Duration) -> u64 {
        if now < self.since || now > self.next() + BEHIND_MAX {
            (self.since, self.sent) = (now, 0);
        }
        let all = ((now - self.since).as_secs_f64() * self.rate) as u64;
        all.saturating_add(1).saturating_sub(self.sent)
    }

    /// Notes records that were sent, and returns the time until the next ones are due.
    fn wait(&mut self, sent: u64, now: Duration) -> Duration {
        self.sent += sent;
        let is_behind = self.next() + WAIT_MIN < now;
        if is_behind { Duration::ZERO } else { self.next().saturating_sub(now).max(WAIT_MIN) }
    }

    fn next(&self) -> Duration {
        self.since + Duration::from_secs_f64(self.sent as f64 / self.rate)
    }
}

#[expect(clippy::disallowed_methods, reason = "in a plugin, this is the clock of the node")]
fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests;
