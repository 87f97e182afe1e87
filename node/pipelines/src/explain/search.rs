//! Runs one attempt: looks for the output in a pass over all inputs, and then for the fewest keys that lead to it.

use std::collections::BTreeSet;

use millstream_api::explain::Explanation;
use millstream_api::record_json::RecordKey;
use millstream_record::RecordBatch;
use millstream_runtime::pipeline::StageDefinition;
use millstream_runtime::printable::printable;
use millstream_runtime::stage::{
    PlacedRecord, REPARTITION_PREFIX, Rerun, RerunCall, RerunPass, RerunStates, RerunStep, TopicPartition,
};
use millstream_runtime::trial::record;

use super::attempts::Attempt;
use super::inputs::{Inputs, Place};
use super::lineage::{Goal, Lineage, hash_of};
use super::report::Report;
use super::target::Target;
use crate::checkpoints::archive::Archive;
use crate::dependencies::Dependencies;
use crate::error::TransferError;
use crate::offsets::partitions_of;
use crate::transfer::read::{Reader, damaged};

/// Each takes about 70 bytes.
const CALLS_MAX: usize = 3_000_000;
/// The earlier ones are only counted.
const STEPS_SHOWN_MAX: usize = 1000;
/// The most random orders of partitions that are tried, and their steps together.
const ORDERS_MAX: u32 = 200;
const REORDERED_STEPS_MAX: usize = 100_000;

pub(super) struct Search<'a> {
    node: &'a Dependencies,
    reader: &'a Reader,
    target: &'a Target,
    attempt: &'a Attempt,
    rerun: &'a Rerun,
    has_state: Vec<bool>,
}

/// A step of a pass, without its record.
#[derive(Clone, Copy)]
struct Step {
    wall_ms: i64,
    event_time: Option<i64>,
    is_end: bool,
    input: Option<Place>,
}

/// The result of a pass over all inputs.
struct Survey {
    steps: Vec<Step>,
    lineage: Lineage,
    /// The output that is most like the wanted one.
    found: Option<Found>,
    /// The last call with an output of its key.
    last_call: Option<usize>,
    uses_event_time: bool,
    expired: Option<String>,
}

struct Found {
    likeness: Likeness,
    step: usize,
    call: usize,
    value: Option<Vec<u8>>,
}

/// Ranks how well an output matches the wanted record. The search picks the highest rank, and the last output on a tie.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    KeyAtLaterTime,
    Key,
    Value,
    ValueAndTime,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        node: &'a Dependencies,
        reader: &'a Reader,
        target: &'a Target,
        attempt: &'a Attempt,
        rerun: &'a Rerun,
        stages: &[&StageDefinition],
    ) -> Self {
        let has_state =
            |stage: &&StageDefinition| stage.descriptions().any(|of| of.has_state && of.looks_up.is_none());
        Self { node, reader, target, attempt, rerun, has_state: stages.iter().map(has_state).collect() }
    }

    pub(super) async fn explain(&self, explanation: &mut Explanation) -> Result<(), TransferError> {
        if let Some(plugin) = self.rerun.calling_plugin() {
            return Err(TransferError::Failed(format!(
                "plugin {plugin} calls a service, and an explanation calls none"
            )));
        }
        let start = self.restore().await?;
        let mut survey = self.survey(&start, true).await?;
        // No record is late for a stage that works off a backlog.
        if survey.uses_event_time && self.target.output.is_some() && !survey.is_reproduced() {
            survey = Some(self.survey(&start, false).await?).filter(Survey::is_reproduced).unwrap_or(survey);
        }
        let reordered = self.reordered_steps(&start, &survey).await?;
        let is_reproduced = reordered.is_some() || survey.is_reproduced();
        let steps = match reordered {
            Some(steps) => steps,
            None => self.needed_steps(&start, &survey).await?,
        };
        let (earlier, shown) = steps.split_at(steps.len().saturating_sub(STEPS_SHOWN_MAX));
        let mut inputs = Inputs::open(self.reader, self.attempt).await?;
        let mut pass = self.pass(&start, false).await?;
        for step in earlier {
            run(&mut pass, &mut inputs, step).await?;
        }
        let mut pass = self.pass(&pass.into_states(), true).await?;
        let mut report = Report::new(self.rerun, self.target, &self.attempt.version);
        for step in shown {
            let (step, calls) = run(&mut pass, &mut inputs, step).await?;
            report.add(step, calls);
        }
        report.finish(&pass, &self.node.snapshot(), explanation);
        explanation.earlier_inputs = (steps.len() - explanation.steps.len()) as u64;
        explanation.is_reproduced &= is_reproduced;
        explanation.remark = (!explanation.is_reproduced).then(|| self.remark(&survey));
        Ok(())
    }

    async fn pass(&self, start: &RerunStates, is_traced: bool) -> Result<RerunPass, TransferError> {
        Box::pin(self.rerun.pass(start, is_traced)).await.map_err(failed)
    }

    /// Returns the states of the checkpoint, after the records that it has in shuffles.
    async fn restore(&self) -> Result<RerunStates, TransferError> {
        let mut states = self.rerun.open().await?;
        let Some(checkpoint) = &self.attempt.start.checkpoint else { return Ok(states) };
        let stores = self.attempt.version.part.stores();
        let is_shuffle =
            |topic: &str| topic.starts_with(REPARTITION_PREFIX) && stores.iter().any(|of| of == topic);
        for saved in checkpoint.offsets.values().flatten().filter(|saved| is_shuffle(&saved.topic)) {
            let of = TopicPartition { topic: saved.topic.as_str().into(), partition: saved.partition };
            states.shuffle_ends.insert(of, saved.offset);
        }
        let (mut archive, mut has_backlog) = (Archive::open(self.reader, checkpoint).await?, false);
        while let Some(batches) = archive.next().await? {
            for (of, batch) in &batches {
                has_backlog |= is_shuffle(&of.topic);
                self.rerun.restore(of, &RecordBatch::new(batch.bytes()).map_err(damaged)?)?;
            }
        }
        let mut pass = self.pass(&states, false).await?;
        let mut archive = Archive::open(self.reader, checkpoint).await?;
        while has_backlog && let Some(batches) = archive.next().await? {
            for (of, batch) in batches.iter().filter(|(of, _)| is_shuffle(&of.topic)) {
                let mut records = Vec::new();
                batch.each_record(&mut |timestamp, body| {
                    records.push(PlacedRecord {
                        of: of.clone(),
                        offset: None,
                        record: record(timestamp, body),
                    });
                    Ok(())
                })?;
                for input in records {
                    let step =
                        RerunStep { wall_ms: checkpoint.time_ms, input: Some(input), ..RerunStep::default() };
                    pass.step(&step).await.map_err(failed)?;
                }
            }
        }
        Ok(if has_backlog { pass.into_states() } else { states })
    }

    /// Returns the time at which the stage has begun with these inputs.
    fn start_ms(&self) -> i64 {
        let applied_ms = self.attempt.version.applied_ms();
        self.attempt.start.checkpoint.as_ref().map_or(applied_ms, |checkpoint| checkpoint.time_ms)
    }

    /// Maps the inputs until the output appears. Event time stands still until their end, unless it `follows_records`.
    async fn survey(&self, start: &RerunStates, follows_records: bool) -> Result<Survey, TransferError> {
        let (mut inputs, mut pass) =
            (Inputs::open(self.reader, self.attempt).await?, self.pass(start, false).await?);
        let (lineage, expired) = (Lineage::new(self.has_state.clone()), inputs.expired.take());
        let mut survey = Survey {
            steps: Vec::new(),
            lineage,
            found: None,
            last_call: None,
            uses_event_time: false,
            expired,
        };
        let mut step = Step { wall_ms: self.start_ms(), event_time: None, is_end: false, input: None };
        let now_ms = self.node.clock.wall_ms();
        while !step.is_end
            && survey.found.as_ref().is_none_or(|found| found.likeness < Likeness::ValueAndTime)
        {
            match (inputs.peek().await?, &self.target.output) {
                (Some((_, timestamp)), None) if timestamp > self.target.time_ms => break,
                (None, None) => break,
                (Some((place, timestamp)), _)
                    if self.attempt.start.timestamp.is_some_and(|at| at != timestamp) =>
                {
                    inputs.take(place).await?;
                    continue;
                }
                (Some((place, timestamp)), _) => {
                    (step.input, step.wall_ms) = (Some(place), step.wall_ms.max(timestamp.min(now_ms)));
                }
                // The timers of the node's clock come first, because a flush would hide them.
                (None, Some(_))
                    if step.wall_ms < now_ms && survey.found.is_none() && !survey.uses_event_time =>
                {
                    (step.input, step.wall_ms) = (None, now_ms);
                }
                (None, Some(_)) => (step.input, step.is_end) = (None, true),
            }
            if follows_records && survey.uses_event_time {
                let reached = inputs.unfinished().map(|of| pass.input_time(of)).min();
                step.event_time = step.event_time.max(reached.flatten());
            }
            let (_, calls) = run(&mut pass, &mut inputs, &step).await?;
            survey.uses_event_time = survey.uses_event_time || pass.uses_event_time();
            survey.add(step, &calls, self.target)?;
        }
        Ok(survey)
    }

    /// Returns the steps on which the output depends.
    async fn needed_steps(&self, start: &RerunStates, survey: &Survey) -> Result<Vec<Step>, TransferError> {
        let own_key = hash_of(self.target.key.as_deref().unwrap_or_default());
        let Some(found) = &survey.found else {
            let steps = survey.lineage.needs(&Goal::Key(own_key), None).steps;
            return Ok(steps.into_iter().map(|at| survey.steps[at as usize]).collect());
        };
        let goal = Goal::Call(found.call);
        let steps_with = |only: Option<&[u64]>| {
            let needed = survey.lineage.needs(&goal, only).steps;
            let mut steps = Vec::from_iter(needed.iter().map(|at| survey.steps[*at as usize]));
            if needed.last().is_none_or(|last| *last as usize != found.step) {
                steps.push(Step { input: None, ..survey.steps[found.step] });
            }
            steps
        };
        // Most windows have the key of their group. Otherwise, halving finds the group that a timer has closed.
        let all = Vec::from_iter(survey.lineage.needs(&goal, None).timer_keys);
        let (mut keys, own) = (&all[..], [own_key]);
        if all.contains(&own_key) && self.leads_to(found, start, &steps_with(Some(&own))).await? {
            keys = &own;
        }
        while keys.len() > 1 {
            let (first, second) = keys.split_at(keys.len() / 2);
            if self.leads_to(found, start, &steps_with(Some(first))).await? {
                keys = first;
            } else if self.leads_to(found, start, &steps_with(Some(second))).await? {
                keys = second;
            } else {
                break;
            }
        }
        let steps = steps_with(Some(keys));
        // A plugin may keep its state by other keys than those of its records.
        Ok(if self.leads_to(found, start, &steps).await? {
            steps
        } else {
            survey.steps[..=found.step].to_vec()
        })
    }

    /// Looks for an output that the survey has missed in other orders of the key's inputs. A stage with a backlog reads one
    /// partition after the other.
    async fn reordered_steps(
        &self,
        start: &RerunStates,
        survey: &Survey,
    ) -> Result<Option<Vec<Step>>, TransferError> {
        let (Some(call), Some(wanted)) = (survey.last_call, &self.target.output) else { return Ok(None) };
        if survey.is_reproduced() {
            return Ok(None);
        }
        let needed = survey.lineage.needs(&Goal::Call(call), None).steps.into_iter();
        let mut steps =
            Vec::from_iter(needed.map(|at| Step { event_time: None, ..survey.steps[at as usize] }));
        let partition_of = |step: &Step| step.input.map_or(0, |(partition, _)| partition);
        let (mut order, mut tried) =
            (Vec::from_iter(BTreeSet::from_iter(steps.iter().map(partition_of))), BTreeSet::new());
        for seed in 0..ORDERS_MAX {
            order.sort_by_key(|partition| hash_of(&[seed.to_be_bytes(), partition.to_be_bytes()].concat()));
            if order.len() < 2
                || tried.len() * steps.len() > REORDERED_STEPS_MAX
                || !tried.insert(order.clone())
            {
                continue;
            }
            steps.sort_by_key(|step| order.iter().position(|partition| *partition == partition_of(step)));
            let (mut inputs, mut pass) =
                (Inputs::open(self.reader, self.attempt).await?, self.pass(start, false).await?);
            for (at, step) in steps.iter().enumerate() {
                let Ok((_, calls)) = run(&mut pass, &mut inputs, step).await else { break };
                let mut outputs = calls.iter().flat_map(|call| &call.outputs);
                if outputs.any(|made| self.target.has_key(made) && made.record.value == wanted.record.value) {
                    return Ok(Some(steps[..=at].to_vec()));
                }
            }
        }
        Ok(None)
    }

    /// True if the last of these steps writes the output that was found.
    async fn leads_to(
        &self,
        found: &Found,
        start: &RerunStates,
        steps: &[Step],
    ) -> Result<bool, TransferError> {
        let (mut inputs, mut pass) =
            (Inputs::open(self.reader, self.attempt).await?, self.pass(start, false).await?);
        let mut calls = Vec::new();
        for step in steps {
            match run(&mut pass, &mut inputs, step).await {
                Ok((_, made)) => calls = made,
                Err(TransferError::Failed(_)) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        let mut outputs = calls.iter().flat_map(|call| &call.outputs);
        Ok(outputs.any(|made| self.target.has_key(made) && made.record.value == found.value))
    }

    fn remark(&self, survey: &Survey) -> String {
        let part = &self.attempt.version.part;
        let mut causes =
            Vec::from_iter(survey.expired.iter().map(|topic| format!("topic {topic} has lost records")));
        if self.target.output.is_none() {
            let Target { stage, other_key, time_ms, .. } = self.target;
            let when = if *time_ms < i64::MAX { " by then" } else { "" };
            let example =
                other_key.as_deref().map(|key| format!(" (another key is {})", RecordKey::new(Some(key))));
            let example = example.map(|text| printable(&text, 200)).unwrap_or_default();
            causes.insert(0, format!("topic {} has no record with this key{when}{example}", stage.topic));
            return causes.join(", and ");
        }
        if self.has_state.contains(&true) && partitions_of(&self.node.snapshot(), &part.from).len() > 1 {
            causes.push("the partitions may have been read in another order".to_owned());
        }
        causes.extend(part.tables.iter().map(|topic| format!("the rows of table {topic} may have changed")));
        causes.push("a plugin may read the clock or random numbers".to_owned());
        causes.push("a producer, a reset or a rebuild may have written it".to_owned());
        let result = if survey.found.is_some() { "another value" } else { "no output with this key" };
        format!("the stage now writes {result}; possible causes: {}", causes.join("; "))
    }
}

impl Survey {
    fn is_reproduced(&self) -> bool {
        self.found.as_ref().is_some_and(|found| found.likeness >= Likeness::Value)
    }

    fn add(&mut self, step: Step, calls: &[RerunCall], target: &Target) -> Result<(), TransferError> {
        for (call, RerunCall { outputs, .. }) in (self.lineage.len()..).zip(calls) {
            for PlacedRecord { record: made, .. } in outputs.iter().filter(|made| target.has_key(made)) {
                let Some(PlacedRecord { record: wanted, .. }) = &target.output else { continue };
                self.last_call = Some(call);
                let likeness = match (made.value == wanted.value, made.timestamp.cmp(&wanted.timestamp)) {
                    (true, std::cmp::Ordering::Equal) => Likeness::ValueAndTime,
                    (true, _) => Likeness::Value,
                    (false, std::cmp::Ordering::Greater) => Likeness::KeyAtLaterTime,
                    (false, _) => Likeness::Key,
                };
                if self.found.as_ref().is_none_or(|found| found.likeness <= likeness) {
                    self.found =
                        Some(Found { likeness, step: self.steps.len(), call, value: made.value.clone() });
                }
            }
        }
        self.lineage.add(self.steps.len(), calls);
        self.steps.push(step);
        if self.lineage.len() > CALLS_MAX {
            let remedy = "let checkpoints be taken more often";
            return Err(TransferError::Failed(format!(
                "it needs over {CALLS_MAX} calls of plugins: {remedy}"
            )));
        }
        Ok(())
    }
}

async fn run(
    pass: &mut RerunPass,
    inputs: &mut Inputs<'_>,
    &Step { wall_ms, event_time, is_end, input }: &Step,
) -> Result<(RerunStep, Vec<RerunCall>), TransferError> {
    let mut step = RerunStep { wall_ms, event_time, is_end, input: None };
    if let Some(place) = input {
        step.input = Some(inputs.take(place).await?);
    }
    let calls = Box::pin(pass.step(&step)).await.map_err(|reason| match &step.input {
        Some(PlacedRecord { of, offset: Some(offset), .. }) => {
            failed(format!("{reason} (at offset {offset} of {}-{})", of.topic, of.partition))
        }
        _ => failed(reason),
    })?;
    Ok((step, calls))
}

fn failed(reason: String) -> TransferError {
    TransferError::Failed("the stage fails when it runs again: ".to_owned() + &reason)
}
