//! The key `optimize`: switches for the rewrites that save work and change no result.

use std::time::Duration;

use super::super::fields::Fields;
use super::super::node::{Node, Value};
use super::super::problem::Problems;
use crate::stage::COMMIT_INTERVAL_MAX;

/// The rewrites that a file allows. Only a planned pipeline gets them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Optimize {
    /// A shuffle carries only the fields that are read.
    pub narrow: bool,
    /// Records are added up before a shuffle.
    pub combine: bool,
    /// A stage without state commits with the stage before it.
    pub fuse: bool,
    /// Stages commit at multiples of this time, unless it is zero.
    pub commit_interval: Duration,
    /// True if the file has the key, which release 0.3 refuses.
    pub is_stated: bool,
}

impl Optimize {
    pub(super) fn read(node: Option<&Node>, problems: &mut Problems) -> Self {
        let is_stated = node.is_some();
        let all = |is_on| Self {
            narrow: is_on,
            combine: is_on,
            fuse: is_on,
            commit_interval: Duration::ZERO,
            is_stated,
        };
        let Some(node) = node else { return all(true) };
        if let Value::Bool(is_on) = node.value {
            return all(is_on);
        }
        let Some(mut fields) = Fields::of(node, "\"optimize\"", problems) else { return all(true) };
        let [narrow, combine, fuse] = ["narrow", "combine", "fuse"].map(|key| {
            match fields.take(key).map(|node| (&node.value, node.place)) {
                None => true,
                Some((Value::Bool(is_on), _)) => *is_on,
                Some((_, place)) => {
                    problems.error(place, format!("{key:?} of \"optimize\" is neither true nor false"), None);
                    true
                }
            }
        });
        let commit_interval = commit_interval(&mut fields, problems).unwrap_or_default();
        fields.finish(problems);
        Self { narrow, combine, fuse, commit_interval, is_stated }
    }
}

fn commit_interval(fields: &mut Fields<'_>, problems: &mut Problems) -> Option<Duration> {
    let (text, place) = fields.string("commit_interval", problems)?;
    let interval = millstream_units::duration(&text).ok().filter(|interval| *interval <= COMMIT_INTERVAL_MAX);
    if interval.is_none() {
        let remedy = format!("write a time from 0ms to {COMMIT_INTERVAL_MAX:?}, like 100ms");
        problems.error(place, format!("\"commit_interval\" of \"optimize\" is {text:?}"), Some(remedy));
    }
    interval
}

#[cfg(test)]
mod tests {
    use super::super::parse;

    #[test]
    fn each_rewrite_is_on_unless_the_file_turns_it_off() {
        for (line, expected) in [
            ("", Some([true; 3])),
            ("optimize: false", Some([false; 3])),
            ("optimize: {combine: false, fuse: true}", Some([true, false, true])),
            ("optimize: {narrow: 0}", None),
            ("optimize: {fused: false}", None),
        ] {
            let spec = parse("p.yaml", &format!("pipeline: p\nstages: {{s: {{from: a, to: b}}}}\n{line}"));
            let found = spec.ok().map(|spec| spec.optimize).map(|of| [of.narrow, of.combine, of.fuse]);
            assert_eq!(found, expected, "{line}");
        }
    }

    #[test]
    fn the_commit_interval_is_at_most_a_second() {
        for (text, expected) in
            [("0ms", Some(0)), ("250ms", Some(250)), ("1s", Some(1000)), ("2s", None), ("soon", None)]
        {
            let file = format!(
                "pipeline: p\nstages: {{s: {{from: a, to: b}}}}\noptimize: {{commit_interval: {text}}}"
            );
            let found = parse("p.yaml", &file).ok().map(|spec| spec.optimize.commit_interval.as_millis());
            assert_eq!(found, expected, "{text}");
        }
    }
}
