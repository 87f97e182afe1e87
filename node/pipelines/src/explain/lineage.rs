//! Notes the calls of a pass, and finds the steps on which one of them depends.
//!
//! A stage with state keeps it by key. So a call depends on the earlier calls of its stage with the same key, and on those
//! that have shuffled their records. Timers name no such key: their call may depend on any.

use std::collections::{BTreeSet, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

use millstream_runtime::stage::RerunCall;

pub(super) struct Lineage {
    /// For each stage, true if it keeps a state of its own.
    has_state: Vec<bool>,
    calls: Vec<Call>,
    /// The calls that have shuffled records for others. None stands for the input of a step.
    causes: Vec<Option<u32>>,
}

struct Call {
    step: u32,
    stage: u32,
    /// The hash of its key. None for timers.
    key: Option<u64>,
    causes: Range<u32>,
}

/// The end of a search through the calls.
pub(super) enum Goal {
    /// The call with this index.
    Call(usize),
    /// All calls with a key of this hash.
    Key(u64),
}

pub(super) struct Needs {
    /// In ascending order.
    pub(super) steps: Vec<u32>,
    /// The keys that are needed only because timers may depend on them, in the last stage that has such.
    pub(super) timer_keys: BTreeSet<u64>,
}

pub(super) fn hash_of(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

fn index(count: usize) -> u32 {
    u32::try_from(count).expect("a search has fewer calls")
}

impl Lineage {
    pub(super) fn new(has_state: Vec<bool>) -> Self {
        Self { has_state, calls: Vec::new(), causes: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }

    pub(super) fn add(&mut self, step: usize, calls: &[RerunCall]) {
        let first = self.calls.len();
        for call in calls {
            let start = index(self.causes.len());
            self.causes.extend(call.causes.iter().map(|cause| cause.map(|at| index(first + at))));
            let (key, causes) = (call.key.as_deref().map(hash_of), start..index(self.causes.len()));
            self.calls.push(Call { step: index(step), stage: index(call.stage), key, causes });
        }
    }

    /// With `only`, the timers of the last stage that has any depend on none but these keys.
    pub(super) fn needs(&self, goal: &Goal, only: Option<&[u64]>) -> Needs {
        let stages = self.has_state.len();
        let (mut keys, mut is_timed) = (vec![HashSet::new(); stages], vec![false; stages]);
        let (mut marked, mut last_timed) = (vec![false; self.calls.len()], None);
        let mut needs = Needs { steps: Vec::new(), timer_keys: BTreeSet::new() };
        let end = if let Goal::Call(at) = goal { at + 1 } else { self.calls.len() };
        for (at, call) in self.calls[..end].iter().enumerate().rev() {
            let stage = call.stage as usize;
            let is_goal = match goal {
                Goal::Call(wanted) => at == *wanted,
                Goal::Key(key) => call.key == Some(*key),
            };
            let is_needed = is_goal || marked[at] || call.key.is_some_and(|key| keys[stage].contains(&key));
            match call.key {
                None if is_needed => {
                    is_timed[stage] = true;
                    last_timed.get_or_insert(stage);
                }
                Some(key) if is_needed => keys[stage].extend(self.has_state[stage].then_some(key)),
                Some(key) if is_timed[stage] && last_timed == Some(stage) => {
                    if only.is_some_and(|only| only.binary_search(&key).is_err()) {
                        continue;
                    }
                    needs.timer_keys.insert(key);
                }
                Some(_) if is_timed[stage] => {}
                _ => continue,
            }
            for cause in &self.causes[call.causes.start as usize..call.causes.end as usize] {
                match cause {
                    Some(earlier) => marked[*earlier as usize] = true,
                    None => needs.steps.push(call.step),
                }
            }
        }
        needs.steps.dedup();
        needs.steps.reverse();
        needs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step has a call of stage 0, which shuffles its record by a key to stage 1, and perhaps from there to stage 2.
    fn lineage(steps: &[&[&str]]) -> Lineage {
        let mut lineage = Lineage::new(vec![false, true, true]);
        for (step, keys) in steps.iter().enumerate() {
            let keys = ["input"].iter().chain(*keys);
            let call = |(stage, key): (usize, &&str)| RerunCall {
                stage,
                key: Some(key.as_bytes().to_vec()),
                causes: vec![stage.checked_sub(1)],
                ..RerunCall::default()
            };
            lineage.add(step, &Vec::from_iter(keys.enumerate().map(call)));
        }
        lineage
    }

    #[test]
    fn a_total_needs_the_rows_that_have_waited_in_a_join_before_it() {
        let lineage =
            lineage(&[&["ada"], &["bob"], &["bob", "south"], &["ada", "north"], &["cy", "north"], &["ada"]]);
        assert_eq!(lineage.needs(&Goal::Call(12), None).steps, [0, 3, 4]);
        assert_eq!(lineage.needs(&Goal::Key(hash_of(b"bob")), None).steps, [1, 2]);
    }

    #[test]
    fn timers_need_any_key_until_some_are_chosen() {
        let mut lineage = lineage(&[&["ada"], &["bob"], &["ada"]]);
        lineage.add(3, &[RerunCall { stage: 1, ..RerunCall::default() }]);
        let all = lineage.needs(&Goal::Call(6), None);
        assert_eq!((all.steps, all.timer_keys.len()), (vec![0, 1, 2], 2));
        assert_eq!(lineage.needs(&Goal::Call(6), Some(&[hash_of(b"ada")])).steps, [0, 2]);
    }
}
