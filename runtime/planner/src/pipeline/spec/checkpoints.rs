//! The key `checkpoints`: how often the state of a pipeline is saved, and how much of that is kept.

use std::time::Duration;

use super::super::fields::Fields;
use super::super::node::{Node, Value};
use super::super::problem::Problems;

const HOUR: Duration = Duration::from_secs(60 * 60);
/// Each checkpoint copies the whole state.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoints {
    /// False if only a command takes one.
    pub is_on: bool,
    pub every: Duration,
    pub keep: Duration,
    /// For all checkpoints of the pipeline together.
    pub bytes_max: u64,
    /// True if the file has the key, which release 0.4 refuses.
    pub is_stated: bool,
}

impl Default for Checkpoints {
    fn default() -> Self {
        Self { is_on: true, every: HOUR, keep: 7 * 24 * HOUR, bytes_max: 10 << 30, is_stated: false }
    }
}

impl Checkpoints {
    pub(super) fn read(node: Option<&Node>, problems: &mut Problems) -> Self {
        let Some(node) = node else { return Self::default() };
        let usual = Self { is_stated: true, ..Self::default() };
        if let Value::Bool(is_on) = node.value {
            return Self { is_on, ..usual };
        }
        let Some(mut fields) = Fields::of(node, "\"checkpoints\"", problems) else { return usual };
        let every = time(&mut fields, "every", problems).unwrap_or(usual.every);
        let keep = time(&mut fields, "keep", problems).unwrap_or(usual.keep);
        let bytes_max =
            fields.number("bytes_max", 1, i64::MAX, problems).map_or(usual.bytes_max, i64::unsigned_abs);
        fields.finish(problems);
        Self { every, keep, bytes_max, ..usual }
    }
}

fn time(fields: &mut Fields<'_>, key: &'static str, problems: &mut Problems) -> Option<Duration> {
    let (text, place) = fields.string(key, problems)?;
    let time = millstream_units::duration(&text).ok().filter(|time| *time >= INTERVAL_MIN);
    if time.is_none() {
        let remedy = format!("write a time of at least {INTERVAL_MIN:?}, like 10m or 30d");
        problems.error(place, format!("{key:?} of \"checkpoints\" is {text:?}"), Some(remedy));
    }
    time
}

#[cfg(test)]
mod tests {
    use super::super::parse;

    #[test]
    fn checkpoints_are_hourly_unless_the_file_says_otherwise() {
        for (line, expected) in [
            ("", Some((true, 3600))),
            ("checkpoints: false", Some((false, 3600))),
            ("checkpoints: {every: 10m, keep: 30d, bytes_max: 1000000}", Some((true, 600))),
            ("checkpoints: {every: 0s}", None),
            ("checkpoints: {each: 1h}", None),
        ] {
            let spec = parse("p.yaml", &format!("pipeline: p\nstages: {{s: {{from: a, to: b}}}}\n{line}"));
            let found = spec.ok().map(|spec| (spec.checkpoints.is_on, spec.checkpoints.every.as_secs()));
            assert_eq!(found, expected, "{line}");
        }
    }
}
