//! The series of one node. A series stores a step only when its value changes, so idle things take no further memory.

use std::collections::{BTreeMap, VecDeque};

use super::{HistoryQuery, Line, Metric, SLOTS, Split};

/// Most series of a node. Each has at most `SLOTS` steps of 8 bytes.
const SERIES_MAX: usize = 8_000;
/// The value of the slots in which a series has none.
const ABSENT: f32 = f32::NAN;

/// A metric, a subject and a part.
type Key = (Metric, String, String);

/// The values of one slot.
#[derive(Debug, Default)]
pub struct Sample(BTreeMap<Key, f32>);

impl Sample {
    pub fn set(&mut self, metric: Metric, subject: &str, part: &str, value: f64) {
        self.0.insert((metric, subject.to_owned(), part.to_owned()), value as f32);
    }
}

/// Slots at which the value has changed, each with the new value.
#[derive(Default)]
struct Steps(VecDeque<(u32, f32)>);

impl Steps {
    fn set(&mut self, slot: u32, value: f32) {
        if self.0.back().map_or(ABSENT, |step| step.1).to_bits() != value.to_bits() {
            self.0.push_back((slot, value));
        }
    }

    /// Removes the steps that end before `first`. Returns false if no value is left.
    fn keep_from(&mut self, first: u32) -> bool {
        while self.0.get(1).is_some_and(|next| next.0 <= first) {
            self.0.pop_front();
        }
        if self.0.capacity() > 4 * self.0.len() {
            self.0.shrink_to_fit();
        }
        self.0.len() > 1 || self.0.front().is_some_and(|step| !step.1.is_nan())
    }

    fn at(&self, slot: u32) -> Option<f32> {
        let step = self.0.partition_point(|step| step.0 <= slot).checked_sub(1)?;
        Some(self.0[step].1).filter(|value| !value.is_nan())
    }
}

#[derive(Default)]
pub(crate) struct Store {
    series: BTreeMap<Key, Steps>,
    /// The slot of the last sample.
    newest: Option<u32>,
}

impl Store {
    pub(crate) fn record(&mut self, slot: u32, mut sample: Sample) {
        match self.newest {
            Some(newest) if slot == newest => return,
            // The clock was set back, so the slots have other times now.
            Some(newest) if slot < newest => self.series.clear(),
            Some(newest) if slot > newest + 1 => {
                self.series.values_mut().for_each(|steps| steps.set(newest + 1, ABSENT));
            }
            _ => {}
        }
        self.newest = Some(slot);
        sample.set(Metric::Sampled, "", "", 1.0);
        let mut room = SERIES_MAX.saturating_sub(self.series.len());
        let mut is_full = false;
        sample.0.retain(|key, _| {
            let needs_room = !key.1.is_empty() && !self.series.contains_key(key);
            let is_refused = needs_room && room == 0;
            room -= usize::from(needs_room && !is_refused);
            is_full |= is_refused;
            !is_refused
        });
        if is_full {
            sample.set(Metric::LeftOut, "", "series", 1.0);
        }
        self.series.retain(|key, steps| {
            steps.set(slot, sample.0.remove(key).unwrap_or(ABSENT));
            steps.keep_from(slot.saturating_sub(SLOTS))
        });
        for (key, value) in sample.0 {
            self.series.entry(key).or_default().set(slot, value);
        }
    }

    /// Returns the selected lines, and those of `Sampled` and `LeftOut`.
    pub(crate) fn answer(&self, query: &HistoryQuery) -> Vec<Line> {
        let slots = || query.slots.clone().take(SLOTS as usize);
        let mut lines: BTreeMap<(Metric, &str), Vec<Option<f32>>> = BTreeMap::new();
        for ((metric, subject, part), steps) in &self.series {
            let selection = query.selections.iter().find(|of| {
                of.metrics.contains(metric)
                    && of.subjects.contains(subject)
                    && of.part.as_ref().is_none_or(|wanted| wanted == part)
            });
            let name = match (metric, selection.map(|of| of.split)) {
                (Metric::Sampled | Metric::LeftOut, _) | (_, Some(Split::Part)) => part.as_str(),
                (_, Some(Split::Subject)) => subject.as_str(),
                (_, Some(Split::Nothing)) => "",
                (_, None) => continue,
            };
            let sums = lines.entry((*metric, name)).or_insert_with(|| slots().map(|_| None).collect());
            for (sum, slot) in sums.iter_mut().zip(slots().take_while(|slot| Some(*slot) <= self.newest)) {
                *sum = steps.at(slot).map(|value| value + sum.unwrap_or(0.0)).or(*sum);
            }
        }
        lines
            .into_iter()
            .map(|((metric, name), values)| Line { metric, name: name.to_owned(), values })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::Selection;
    use super::*;

    fn record(store: &mut Store, slot: u32, lags: &[(&str, f64)]) {
        let mut sample = Sample::default();
        lags.iter().for_each(|(stage, lag)| sample.set(Metric::StageLag, "p", stage, *lag));
        store.record(slot, sample);
    }

    fn lag(store: &Store, slots: std::ops::RangeInclusive<u32>) -> Vec<Option<f32>> {
        let selections = vec![Selection::of(&[Metric::StageLag], ["p".to_owned()], Split::Nothing)];
        let lines = store.answer(&HistoryQuery { slots, selections });
        lines.into_iter().find(|line| line.metric == Metric::StageLag).unwrap().values
    }

    #[test]
    fn slots_without_a_sample_are_gaps_and_parts_are_added() {
        let mut store = Store::default();
        record(&mut store, 11, &[("a", 1.0), ("b", 2.0)]);
        record(&mut store, 12, &[("a", 1.0)]);
        record(&mut store, 14, &[("a", 1.0)]);
        assert_eq!(lag(&store, 10..=15), [None, Some(3.0), Some(1.0), None, Some(1.0), None]);
        record(&mut store, 12, &[("a", 7.0)]);
        assert_eq!(lag(&store, 11..=14), [None, Some(7.0), None, None], "the clock was set back");
    }

    #[test]
    fn memory_does_not_grow_with_time() {
        let mut store = Store::default();
        record(&mut store, 0, &[("gone", 1.0)]);
        for slot in 1..3 * SLOTS {
            record(&mut store, slot, &[("idle", 5.0), ("busy", f64::from(slot))]);
        }
        let steps: Vec<_> = store.series.iter().map(|(key, steps)| (key.2.as_str(), steps.0.len())).collect();
        assert_eq!(steps, [("", 1), ("busy", SLOTS as usize + 1), ("idle", 1)]);
    }

    #[test]
    fn series_beyond_the_limit_are_left_out_and_reported() {
        let names: Vec<String> = (0..SERIES_MAX + 5).map(|number| number.to_string()).collect();
        let mut store = Store::default();
        record(&mut store, 1, &names.iter().map(|name| (name.as_str(), 1.0)).collect::<Vec<_>>());
        assert_eq!(lag(&store, 1..=1), [Some(SERIES_MAX as f32)]);
        let lines = store.answer(&HistoryQuery { slots: 1..=1, selections: Vec::new() });
        assert_eq!(
            lines[1],
            Line { metric: Metric::LeftOut, name: "series".into(), values: vec![Some(1.0)] }
        );
    }
}
