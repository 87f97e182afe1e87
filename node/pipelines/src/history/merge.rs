//! Merges the histories of all nodes. A slot in which a node's part is missing is a gap: the sum of the others would be
//! too low.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use millstream_api::history::{Curve, DiskHistory, MissingBroker};
use millstream_base::gather::Gather as _;

use super::{INTERVAL_MS, Line, Metric};

/// The answers of all nodes to one query.
pub struct ClusterHistory {
    pub(crate) slots: RangeInclusive<u32>,
    pub(crate) parts: Vec<(i32, Vec<Line>)>,
    pub(crate) silent: Vec<i32>,
}

fn lines_of(lines: &[Line], metric: Metric) -> impl Iterator<Item = &Line> {
    lines.iter().filter(move |line| line.metric == metric)
}

fn value_of(lines: &[Line], metric: Metric, name: &str, at: usize) -> Option<f32> {
    *lines_of(lines, metric).find(|line| line.name == name)?.values.get(at)?
}

/// Returns the index of a node's first sample.
fn first_sample(lines: &[Line]) -> Option<usize> {
    lines_of(lines, Metric::Sampled).next()?.values.iter().position(Option::is_some)
}

/// True if a node had no room for some series of this kind.
fn is_left_out(lines: &[Line], kind: &str, at: usize) -> bool {
    [kind, "series"].iter().any(|kind| value_of(lines, Metric::LeftOut, kind, at).is_some())
}

fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

impl ClusterHistory {
    pub fn start_ms(&self) -> i64 {
        i64::from(*self.slots.start()) * INTERVAL_MS
    }

    fn indexes(&self) -> std::ops::Range<usize> {
        0..self.slots.clone().count()
    }

    /// Adds the values of all nodes. A node that has taken a sample without the series counts as 0, unless it has left
    /// out series of the kind `limited`. With `is_partial`, nodes that are silent or had not started count as 0, too.
    pub fn sum(&self, metric: Metric, name: &str, limited: Option<&str>, is_partial: bool) -> Curve {
        let firsts: Vec<_> = self.parts.iter().map(|(_, lines)| first_sample(lines)).collect();
        let sum_at = |at: usize| {
            let mut sum = None;
            for ((_, lines), first) in self.parts.iter().zip(&firsts) {
                if is_partial && first.is_none_or(|first| at < first) {
                    continue;
                }
                value_of(lines, Metric::Sampled, "", at)?;
                let is_zero = || limited.is_none_or(|kind| !is_left_out(lines, kind, at));
                let value = value_of(lines, metric, name, at).or_else(|| is_zero().then_some(0.0))?;
                sum = Some(sum.unwrap_or(0.0) + f64::from(value));
            }
            sum.filter(|_| is_partial || self.silent.is_empty()).map(rounded)
        };
        self.indexes().map(sum_at).collect()
    }

    /// Returns the lag of the selected group in the topics that `is_shown` accepts. Only its coordinator has the lag,
    /// or two nodes while the coordinator moves. A negative value stands for a lag that is not known.
    pub fn group_lag(&self, is_shown: impl Fn(&str) -> bool) -> Curve {
        let mut curve: Curve = self.indexes().map(|_| None).collect();
        for (_, lines) in &self.parts {
            let topics: Vec<&Line> =
                lines_of(lines, Metric::GroupLag).filter(|of| is_shown(&of.name)).collect();
            for (at, known) in curve.iter_mut().enumerate().filter(|(_, known)| known.is_none()) {
                let lags = || topics.iter().filter_map(|line| *line.values.get(at)?).map(f64::from);
                *known = lags().reduce(|sum, lag| sum + lag).filter(|_| lags().all(|lag| lag >= 0.0));
            }
        }
        curve
    }

    /// True if a node has left out series of this kind in some slot for which `is_affected` holds.
    pub fn has_left_out(&self, kind: &str, is_affected: impl Fn(usize) -> bool) -> bool {
        let is_full = |at: usize| self.parts.iter().any(|(_, lines)| is_left_out(lines, kind, at));
        self.indexes().any(|at| is_affected(at) && is_full(at))
    }

    pub fn disks(&self) -> Vec<DiskHistory> {
        let mut disks = Vec::new();
        for (broker, lines) in &self.parts {
            for used in lines_of(lines, Metric::DiskUsed) {
                let size =
                    self.indexes().rev().find_map(|at| value_of(lines, Metric::DiskSize, &used.name, at));
                disks.extend(size.map(|size| DiskHistory {
                    broker: *broker,
                    dir: used.name.clone(),
                    size_bytes: size.into(),
                    used_bytes: used.values.iter().map(|value| value.map(f64::from)).collect(),
                }));
            }
        }
        disks.sort_by_key(|disk| disk.broker);
        disks
    }

    /// Returns the nodes that are silent, and those whose first sample is later than that of another.
    pub fn missing_brokers(&self) -> Vec<MissingBroker> {
        let end = self.indexes().end;
        let firsts =
            || self.parts.iter().map(|(broker, lines)| (*broker, first_sample(lines).unwrap_or(end)));
        let earliest = firsts().map(|(_, first)| first).min();
        let late = firsts().filter(|(_, first)| Some(*first) > earliest);
        let late = late.map(|(broker, first)| (broker, Some(self.start_ms() + first as i64 * INTERVAL_MS)));
        let all: BTreeSet<_> = late.chain(self.silent.iter().map(|broker| (*broker, None))).gather();
        all.into_iter().map(|(broker, until_ms)| MissingBroker { broker, until_ms }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a line of four slots. `-` is a slot without a value, and `?` an unknown lag.
    fn line(metric: Metric, name: &str, values: &str) -> Line {
        let value =
            |digit: char| if digit == '?' { Some(-1.0) } else { digit.to_digit(10).map(|n| n as f32) };
        Line { metric, name: name.to_owned(), values: values.chars().map(value).collect() }
    }

    fn history(parts: Vec<Vec<Line>>, silent: Vec<i32>) -> ClusterHistory {
        ClusterHistory { slots: 1..=4, parts: (1..).zip(parts).collect(), silent }
    }

    #[test]
    fn a_broker_that_has_restarted_or_is_silent_gives_gaps() {
        let first = vec![line(Metric::Sampled, "", "1111"), line(Metric::RecordsIn, "", "22-2")];
        let second = vec![line(Metric::Sampled, "", "-11-"), line(Metric::RecordsIn, "", "-3--")];
        let both = history(vec![first.clone(), second], Vec::new());
        assert_eq!(both.sum(Metric::RecordsIn, "", None, false), [None, Some(5.0), Some(0.0), None]);
        assert_eq!(both.sum(Metric::RecordsIn, "", None, true), [Some(2.0), Some(5.0), Some(0.0), None]);
        assert_eq!(both.missing_brokers(), [MissingBroker { broker: 2, until_ms: Some(20_000) }]);
        let one = history(vec![first], vec![2]);
        assert_eq!(one.sum(Metric::RecordsIn, "", None, false), [None; 4]);
        assert_eq!(one.missing_brokers(), [MissingBroker { broker: 2, until_ms: None }]);
    }

    #[test]
    fn a_topic_beyond_the_limit_has_gaps_and_not_zeros() {
        let lines = vec![line(Metric::Sampled, "", "1111"), line(Metric::LeftOut, "topics", "-11-")];
        let full = history(vec![lines], Vec::new());
        assert_eq!(
            full.sum(Metric::RecordsIn, "", Some("topics"), false),
            [Some(0.0), None, None, Some(0.0)]
        );
        assert!(full.has_left_out("topics", |_| true) && !full.has_left_out("groups", |_| true));
    }

    #[test]
    fn the_lag_of_a_group_counts_once_while_its_coordinator_moves() {
        let first = vec![line(Metric::GroupLag, "a", "12--"), line(Metric::GroupLag, "hidden", "99--")];
        let second = vec![line(Metric::GroupLag, "a", "-23?"), line(Metric::GroupLag, "b", "--44")];
        let lag = history(vec![first, second], Vec::new()).group_lag(|topic| topic != "hidden");
        assert_eq!(lag, [Some(1.0), Some(2.0), Some(7.0), None]);
    }
}
