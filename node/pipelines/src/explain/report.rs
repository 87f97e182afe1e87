//! Describes the steps of the last pass, and what a test case needs to repeat them.

use std::collections::BTreeMap;

use millstream_api::explain::{CaseSetup, ExplainedStep, Explanation, StateChange};
use millstream_api::record_json::{RecordKey, RecordValue};
use millstream_api::tap::{TapHeader, TapRecord, TapSide};
use millstream_runtime::stage::{PlacedRecord, Rerun, RerunCall, RerunPass, RerunStep, TopicPartition};
use millstream_runtime::trial::TrialRecord;

use super::target::{StageVersion, Target};
use crate::backend::Snapshot;

/// With more bytes of records, the answer has no test case, and only the last steps with the outputs of the key.
const BYTES_MAX: usize = 16 << 20;
/// About the bytes of a record beside its key, its value and its headers.
const RECORD_BYTES: usize = 256;

/// An entry of a state: the index of its stage, its partition and its key.
type EntryName = (usize, i32, Option<Vec<u8>>);

pub(super) struct Report<'a> {
    rerun: &'a Rerun,
    target: &'a Target,
    version: &'a StageVersion,
    /// Each with its bytes.
    steps: Vec<(ExplainedStep, usize)>,
    is_cut: bool,
    is_reproduced: bool,
    /// The values that the steps before the last have written, and those of the last on the way to the output and
    /// beside it.
    earlier: BTreeMap<EntryName, Option<Vec<u8>>>,
    last: BTreeMap<EntryName, Option<Vec<u8>>>,
    beside: BTreeMap<EntryName, Option<Vec<u8>>>,
}

impl<'a> Report<'a> {
    pub(super) fn new(rerun: &'a Rerun, target: &'a Target, version: &'a StageVersion) -> Self {
        let (steps, earlier, last, beside) = Default::default();
        Self { rerun, target, version, steps, is_cut: false, is_reproduced: false, earlier, last, beside }
    }

    pub(super) fn add(&mut self, step: RerunStep, calls: Vec<RerunCall>) {
        self.earlier.append(&mut self.last);
        self.earlier.append(&mut self.beside);
        let (mut outputs, mut reason, on_the_way) = (Vec::new(), None, self.calls_on_the_way(&calls));
        for (call, is_on_the_way) in calls.into_iter().zip(on_the_way) {
            let entry = |of: PlacedRecord| ((call.stage, of.of.partition, of.record.key), of.record.value);
            let changed = if is_on_the_way { &mut self.last } else { &mut self.beside };
            changed.extend(call.changes.into_iter().map(entry));
            outputs.extend(call.outputs);
            reason = reason.or(call.rejection);
        }
        let wanted = self.target.output.as_ref().map(|output| &output.record.value);
        self.is_reproduced =
            outputs.iter().any(|made| self.target.has_key(made) && Some(&made.record.value) == wanted);
        let bytes_of = |outputs: &[PlacedRecord]| step.input.iter().chain(outputs).map(size_of_record).sum();
        self.is_cut |= self.bytes() + bytes_of(&outputs) > BYTES_MAX;
        outputs.retain(|made| !self.is_cut || self.target.has_key(made));
        let offset = step.input.as_ref().and_then(|input| input.offset).unwrap_or(-1);
        let explained = ExplainedStep {
            // The clock does not go back for inputs that were put in another order.
            wall_ms: self.steps.last().map_or(step.wall_ms, |(last, _)| last.wall_ms.max(step.wall_ms)),
            event_time_ms: step.event_time,
            is_end: step.is_end,
            input: step.input.as_ref().map(|input| TapRecord { reason, ..shown(input, TapSide::In) }),
            outputs: outputs.iter().map(|made| TapRecord { offset, ..shown(made, TapSide::Out) }).collect(),
        };
        self.steps.push((explained, bytes_of(&outputs)));
        while self.steps.len() > 1 && self.bytes() > BYTES_MAX {
            self.steps.remove(0);
        }
    }

    /// Marks the calls that lead to an output of the key, or all if there is none. The pass lacks the earlier inputs of other
    /// keys, so their state is not the real one.
    fn calls_on_the_way(&self, calls: &[RerunCall]) -> Vec<bool> {
        let has_output = |call: &RerunCall| call.outputs.iter().any(|made| self.target.has_key(made));
        let has_none = !calls.iter().any(has_output);
        let mut marked = Vec::from_iter(calls.iter().map(|call| has_none || has_output(call)));
        for (at, call) in calls.iter().enumerate().rev() {
            for cause in call.causes.iter().flatten() {
                marked[*cause] |= marked[at];
            }
        }
        marked
    }

    fn bytes(&self) -> usize {
        self.steps.iter().map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn finish(mut self, pass: &RerunPass, snapshot: &Snapshot, explanation: &mut Explanation) {
        let read = pass.read_entries();
        for (stage, entries) in read.iter().flatten().enumerate() {
            for PlacedRecord { of, record, .. } in entries {
                self.earlier
                    .entry((stage, of.partition, record.key.clone()))
                    .or_insert_with(|| record.value.clone());
            }
        }
        let is_of_plugin = |key: &Option<Vec<u8>>| key.as_ref().is_some_and(|key| !key.starts_with(b"@"));
        for (name @ (stage, _, key), after) in self.last.iter().filter(|((.., key), _)| is_of_plugin(key)) {
            explanation.state.push(StateChange {
                stage: self.rerun.stage_name(*stage).to_owned(),
                key: RecordKey::new(key.as_deref()),
                before: RecordValue::new(self.earlier.get(name).and_then(Option::as_deref)),
                after: RecordValue::new(after.as_deref()),
            });
        }
        explanation.state.retain(|change| change.before != change.after);
        // A case plans its query anew, with other states.
        let has_own_plan =
            self.version.part.query.as_ref().is_some_and(|query| !query.earlier_ids.is_empty());
        let fits =
            |read: &Vec<Vec<PlacedRecord>>| !self.is_cut && (!has_own_plan || read.iter().all(Vec::is_empty));
        explanation.setup = read.filter(fits).map(|read| self.setup(pass, snapshot, &read));
        explanation.is_reproduced = self.is_reproduced;
        explanation.steps = self.steps.into_iter().map(|(step, _)| step).collect();
    }

    fn setup(&self, pass: &RerunPass, snapshot: &Snapshot, read: &[Vec<PlacedRecord>]) -> CaseSetup {
        let count = |topic: &String| Some((topic.clone(), snapshot.partition_count(topic)?));
        let mut setup = CaseSetup {
            partitions: self.target.stage.topics().filter_map(count).collect(),
            ..CaseSetup::default()
        };
        for (stage, entries) in read.iter().enumerate().filter(|(_, entries)| !entries.is_empty()) {
            let entries = entries.iter().map(|entry| shown(entry, TapSide::In));
            setup.state.insert(self.rerun.stage_name(stage).to_owned(), entries.collect());
        }
        for ((topic, key), value) in pass.read_rows() {
            let record = TrialRecord { key: Some(key), value: Some(value), ..TrialRecord::default() };
            let row = PlacedRecord { of: TopicPartition { topic, partition: -1 }, offset: None, record };
            setup.rows.push(shown(&row, TapSide::In));
        }
        setup
    }
}

fn size_of_record(PlacedRecord { record, .. }: &PlacedRecord) -> usize {
    let headers = record.headers.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, Vec::len));
    RECORD_BYTES
        + [&record.key, &record.value].into_iter().flatten().map(Vec::len).chain(headers).sum::<usize>()
}

pub(super) fn shown(PlacedRecord { of, offset, record }: &PlacedRecord, side: TapSide) -> TapRecord {
    let header = |(key, value): &(String, Option<Vec<u8>>)| TapHeader {
        key: key.clone(),
        value: RecordValue::new(value.as_deref()),
    };
    TapRecord {
        broker: None,
        side,
        topic: of.topic.to_string(),
        partition: of.partition,
        offset: offset.unwrap_or(-1),
        fate: None,
        outputs: None,
        plugin: None,
        reason: None,
        timestamp: record.timestamp,
        key: RecordKey::new(record.key.as_deref()),
        value: RecordValue::new(record.value.as_deref()),
        key_decoded: None,
        value_decoded: None,
        headers: record.headers.iter().map(header).collect(),
        cut: false,
    }
}
