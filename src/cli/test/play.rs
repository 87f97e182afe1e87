//! Runs one case: checks the names in it, plays its steps, and compares what each step expects.

use std::collections::{BTreeMap, BTreeSet};

use millstream_base::gather::Gather as _;
use millstream_runtime::batch::Position;
use millstream_runtime::runtime::{Lockstep, LockstepOptions, StoredRecord};
use millstream_runtime::stage::{OnError, StageStatus};
use millstream_runtime::trial::TrialRecord;
use serde_json::Value;

use super::case::{Case, Step};
use super::files::CaseFile;
use super::prepare::{Prepared, Preparer, check_name};
use super::schemas::CaseSchemas;
use crate::cli::cases::compare::{describe, pair};
use crate::cli::cases::records::{Actual, Record};
use crate::cli::cases::state::compare_stores;
use crate::cli::cases::values::bytes;
use crate::cli::cases::{step_prefix, yaml};

/// The most log lines of plugins, and the most refused inputs of a topic, that are shown.
const LINES_SHOWN_MAX: usize = 10;

/// The result of a case.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) problems: Vec<String>,
    pub(super) notes: Vec<String>,
    /// The problems that `--update` can solve.
    pub(super) differences: Vec<Difference>,
}

/// The records of a topic that are not the expected ones.
pub(super) struct Difference {
    pub(super) step: usize,
    pub(super) topic: String,
    pub(super) actual: Vec<Actual>,
    /// The index of the expected record that each actual one fits.
    pub(super) owners: Vec<Option<usize>>,
}

/// Runs the case with this index.
pub(super) fn play(file: &CaseFile, at: usize, preparer: &mut Preparer) -> Outcome {
    let case = &file.cases[at];
    let played = preparer.prepare(&file.pipeline, case).and_then(|prepared| {
        check_names(case, &prepared)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime
            .map_err(|error| format!("can't start timers: {error}"))?
            .block_on(Player::play(file, case, &prepared))
    });
    played.unwrap_or_else(|problem| Outcome { problems: vec![problem], ..Outcome::default() })
}

/// Returns the topics and views that the running parts write, with those of ingests.
pub(super) fn written_topics(prepared: &Prepared) -> BTreeSet<&str> {
    let pipeline = &prepared.pipeline;
    let inlines = pipeline.inlines.iter().map(|inline| &inline.stage);
    let letters = pipeline.stages.iter().chain(inlines).filter_map(|part| match &part.on_error {
        OnError::DeadLetter(topic) => Some(topic),
        OnError::Stop | OnError::Skip => None,
    });
    let outputs = pipeline.stages.iter().flat_map(|stage| &stage.to).chain(letters).map(|topic| &**topic);
    let own = outputs.filter(|name| prepared.spec.topics.iter().any(|topic| topic.name == *name));
    own.chain(pipeline.inlines.iter().map(|inline| inline.name.as_str())).collect()
}

/// Returns the topic of a table, which a case names by the table's name or by its topic.
fn table_topic<'a>(prepared: &'a Prepared, name: &str) -> Result<&'a str, String> {
    let tables = || prepared.spec.stages.iter().flat_map(|stage| &stage.tables);
    check_name("table", name, tables().flat_map(|table| [&table.name, &table.topic]))?;
    let mut named: BTreeSet<&str> =
        tables().filter(|table| table.topic == name).map(|table| &*table.topic).collect();
    if named.is_empty() {
        named.extend(tables().filter(|table| table.name == name).map(|table| table.topic.as_str()));
    }
    match Vec::from_iter(named)[..] {
        [topic] => Ok(topic),
        ref topics => {
            Err(format!("several tables have the name {name:?}: name its topic, {}", topics.join(" or ")))
        }
    }
}

/// Checks that the pipeline has everything that a case names. A misspelt name must not let a case pass.
fn check_names(case: &Case, prepared: &Prepared) -> Result<(), String> {
    if !case.steps().any(Step::has_checks) {
        return Err(
            "the case checks nothing: add `output`, or let `millstream test --update` record it".to_owned()
        );
    }
    let parts = &prepared.spec.stages;
    let views = || parts.iter().filter(|part| part.position == Position::View);
    let topics =
        || prepared.spec.topics.iter().map(|topic| &topic.name).chain(views().map(|view| &view.name));
    let mut written = written_topics(prepared);
    for step in case.steps() {
        for topic in step.input.keys().chain(step.refused.keys()) {
            check_name("topic", topic, topics())?;
            if let Some(view) = views().find(|view| view.name == *topic) {
                return Err(format!("{topic} is a view, and can only be read: write to {}", view.from[0].0));
            }
        }
        written.extend(step.input.keys().map(String::as_str));
        for table in step.tables.keys() {
            written.insert(table_topic(prepared, table)?);
        }
        for stage in
            step.rejected.keys().chain(step.late.keys()).chain(step.stopped.keys()).chain(step.state.keys())
        {
            check_name("stage, ingest or view", stage, parts.iter().map(|part| part.name_in_file()))?;
        }
    }
    for topic in case.steps().flat_map(|step| step.output.keys()) {
        check_name("topic", topic, topics())?;
        if !written.contains(topic.as_str()) {
            return Err(format!(
                "nothing writes to {topic} in this case, because sources and sinks don't run in tests"
            ));
        }
    }
    Ok(())
}

/// Returns the records with which the changelogs begin, by stage.
fn initial_state(
    file: &CaseFile,
    case: &Case,
    prepared: &Prepared,
) -> Result<BTreeMap<String, Vec<StoredRecord>>, String> {
    let with_state = prepared.pipeline.stages.iter().filter(|stage| stage.has_state());
    let mut changelogs = BTreeMap::<_, Vec<_>>::new();
    for (stage, entries) in &case.initial_state {
        check_name("stage with state", stage, with_state.clone().map(|stage| &stage.name))?;
        for entry in entries {
            let stored = |record| StoredRecord { partition: entry.partition.unwrap_or(0), record };
            changelogs
                .entry(stage.clone())
                .or_default()
                .extend(entry.to_inputs(file.dir(), 0)?.into_iter().map(stored));
        }
    }
    Ok(changelogs)
}

/// A case while it runs.
struct Player<'a> {
    file: &'a CaseFile,
    case: &'a Case,
    prepared: &'a Prepared,
    schemas: CaseSchemas,
    lockstep: Lockstep,
    /// The offsets up to which each topic was compared.
    compared: BTreeMap<&'a str, Vec<i64>>,
    /// The parts whose stop was expected.
    stopped: BTreeSet<&'a str>,
    outcome: Outcome,
}

impl<'a> Player<'a> {
    async fn play(file: &'a CaseFile, case: &'a Case, prepared: &'a Prepared) -> Result<Outcome, String> {
        let Prepared { spec, pipeline, grants, .. } = prepared;
        let schemas = CaseSchemas::new(case, &prepared.file).await?;
        let environment = grants.environment().with_schemas(schemas.source()).with_answers(&case.calls);
        let options = LockstepOptions { changelogs: initial_state(file, case, prepared)?, stores: None };
        let started = Lockstep::start(spec, pipeline, environment, case.now_ms(), options).await;
        let lockstep = started.map_err(|error| format!("can't start the pipeline: {error}"))?;
        let (compared, stopped, outcome) = Default::default();
        let mut player = Self { file, case, prepared, schemas, lockstep, compared, stopped, outcome };
        for (at, step) in case.steps().enumerate() {
            let before = player.outcome.problems.len();
            let played = player.step(at, step).await;
            player.outcome.problems.extend(played.clone().err());
            let place = step_prefix(at, step.name());
            player.outcome.problems[before..].iter_mut().for_each(|problem| problem.insert_str(0, &place));
            if played.is_err() {
                break;
            }
        }
        player.add_notes();
        player.lockstep.stop().await;
        Ok(player.outcome)
    }

    /// Plays a step. An error ends the case.
    async fn step(&mut self, at: usize, step: &'a Step) -> Result<(), String> {
        self.lockstep.advance(step.after_ms()).await?;
        self.write(step).await?;
        self.lockstep.settle().await;
        if let Some(time) = step.event_time {
            self.lockstep.advance_event_time(time.ms).await;
        }
        if step.end {
            self.lockstep.flush().await;
        }
        let status = self.status();
        self.compare_stops(step, &status)?;
        for (topic, expected) in &step.output {
            self.compare_output(at, step, topic, expected.as_deref())?;
        }
        let problems = &mut self.outcome.problems;
        let rejected = step.rejected.iter().map(|(name, count)| (name, count, "rejected", false));
        for (name, expected, what, is_late) in
            rejected.chain(step.late.iter().map(|(name, count)| (name, count, "late", true)))
        {
            let own = status.iter().filter(|part| part.stage == *name);
            let found: u64 =
                own.map(|part| if is_late { part.records_late } else { part.records_rejected }).sum();
            problems.extend(
                (found != *expected).then(|| format!("{name} has {found} {what} record(s), not {expected}")),
            );
        }
        for (stage, stores) in &step.state {
            let entries = |store: &str| match self.lockstep.entries(stage, store) {
                Some(entries) => entries.map_err(|error| error.to_string()),
                None => Err("no plugin of the stage keeps state".to_owned()),
            };
            let mut found = Vec::new();
            compare_stores(stores, entries, &mut found);
            problems.extend(found.into_iter().map(|problem| format!("stage {stage}, {problem}")));
        }
        Ok(())
    }

    /// Returns the status of all parts, under their names in the file. A stage with `by` or `sql` has several.
    fn status(&self) -> Vec<StageStatus> {
        let mut status = self.lockstep.status();
        for part in &mut status {
            if let Some(defined) = self.prepared.spec.stages.iter().find(|defined| defined.name == part.stage)
            {
                defined.name_in_file().clone_into(&mut part.stage);
            }
        }
        status
    }

    /// Writes the rows of tables and the input.
    async fn write(&mut self, step: &Step) -> Result<(), String> {
        let timestamp = self.lockstep.now_ms();
        let mut writes = Vec::new();
        for (table, rows) in &step.tables {
            let row = |(key, value): (&String, &Value)| {
                (
                    None,
                    TrialRecord {
                        timestamp,
                        key: Some(key.clone().into()),
                        value: bytes(value),
                        headers: Vec::new(),
                    },
                )
            };
            writes.push((table_topic(self.prepared, table)?, rows.iter().map(row).collect()));
        }
        for (topic, written) in &step.input {
            let mut records = Vec::new();
            for record in written {
                for mut input in record.to_inputs(self.file.dir(), timestamp)? {
                    self.schemas.encode(&self.prepared.spec, topic, record, &mut input)?;
                    records.push((record.partition, input));
                }
            }
            writes.push((topic, records));
        }
        let mut problems = Vec::new();
        let mut expected: BTreeMap<&str, _> =
            step.refused.iter().map(|(topic, parts)| (&**topic, parts.iter())).gather();
        for (topic, records) in writes {
            let mut refused = self.lockstep.write(topic, &records).await;
            refused.retain(|(_, reason)| {
                !expected.get_mut(topic).and_then(Iterator::next).is_some_and(|part| reason.contains(part))
            });
            let shown = refused.iter().take(LINES_SHOWN_MAX);
            problems.extend(
                shown.map(|(index, reason)| format!("topic {topic} refuses input {}: {reason}", index + 1)),
            );
        }
        for (topic, parts) in expected {
            problems.extend(parts.map(|part| format!("topic {topic} refuses no input with {part:?}")));
        }
        self.outcome.problems.extend(problems);
        Ok(())
    }

    /// Returns an error if a part has stopped that should not.
    fn compare_stops(&mut self, step: &'a Step, status: &[StageStatus]) -> Result<(), String> {
        let mut unexpected = Vec::new();
        for part in status {
            let (Some(failure), Some(reason)) = (&part.failure, &part.reason) else {
                continue;
            };
            match step.stopped.get_key_value(&part.stage) {
                Some((name, expected)) if reason.contains(expected) => _ = self.stopped.insert(name),
                None if self.stopped.contains(part.stage.as_str()) => {}
                _ => {
                    let place = failure.place().map(|(topic, partition, offset)| {
                        format!(" at offset {offset} of {topic}-{partition}")
                    });
                    unexpected.push(format!(
                        "{} has stopped{}: {reason}",
                        part.stage,
                        place.unwrap_or_default()
                    ));
                }
            }
        }
        if !unexpected.is_empty() {
            return Err(unexpected.join("\n"));
        }
        let running = step.stopped.keys().filter(|name| !self.stopped.contains(name.as_str()));
        self.outcome.problems.extend(running.map(|name| format!("{name} has not stopped")));
        Ok(())
    }

    /// Compares the records that a topic has got since the case last looked at it.
    fn compare_output(
        &mut self,
        at: usize,
        step: &Step,
        topic: &'a str,
        written: Option<&[Record]>,
    ) -> Result<(), String> {
        let read = self.lockstep.read(topic, self.compared.entry(topic).or_default());
        let mut actual: Vec<Actual> = read.into_iter().map(Actual::stored).collect();
        actual
            .iter_mut()
            .for_each(|stored| self.schemas.decode(written.unwrap_or_default(), &mut stored.record));
        let (mut expected, mut problem) = (Vec::new(), None);
        for record in written.unwrap_or_default() {
            match record.file.as_ref().map(|file| self.file.named(file)) {
                Some(path) if !path.exists() => {
                    problem = Some(format!("there is no file {}", path.display()))
                }
                _ => expected.extend(record.to_expected(self.file.dir())?),
            }
        }
        if written.is_none() {
            problem = Some(
                "no records are given: write `[]` for none, or let `millstream test --update` record them"
                    .to_owned(),
            );
        }
        let (owners, any_order) =
            (pair(&expected, &actual), step.any_order.or(self.case.any_order) == Some(true));
        if let Some(problem) =
            problem.or_else(|| describe(&expected, &actual, &owners, any_order, |_| String::new()))
        {
            self.outcome.problems.push(format!("topic {topic}: {problem}"));
            self.outcome.differences.push(Difference { step: at, topic: topic.to_owned(), actual, owners });
        }
        Ok(())
    }

    /// Notes the records that were left out unless the case looks at them, and what may explain its problems.
    fn add_notes(&mut self) {
        let (status, has_failed) = (self.status(), !self.outcome.problems.is_empty());
        let notes = &mut self.outcome.notes;
        for part in status {
            let StageStatus { stage, records_rejected, records_late, .. } = &part;
            let is_seen = |step: &Step| {
                step.rejected.contains_key(stage)
                    || part.dead_letter.iter().any(|topic| step.output.contains_key(topic))
            };
            if *records_rejected > 0 && (has_failed || !self.case.steps().any(is_seen)) {
                let last = part.last_rejection.as_ref().map(|reason| format!("; the last reason: {reason}"));
                notes.push(format!(
                    "{stage} has rejected {records_rejected} record(s){}",
                    last.unwrap_or_default()
                ));
            }
            if *records_late > 0
                && (has_failed || !self.case.steps().any(|step| step.late.contains_key(stage)))
            {
                notes.push(format!("{records_late} record(s) were too late for {stage}"));
            }
            notes.extend(
                part.last_failure.iter().map(|failure| format!("{stage} has failed at a batch: {failure}")),
            );
            notes.extend(part.warnings.iter().map(|warning| format!("{stage}: {warning}")));
            let uses_time = part.event_time_ms.is_some() || part.held_back_by.is_some();
            if has_failed && uses_time && !self.case.steps().last().is_some_and(|step| step.end) {
                let time = part.event_time_ms.map_or_else(|| "not known yet".to_owned(), yaml::time);
                let held = part
                    .held_back_by
                    .as_ref()
                    .map(|input| format!(", held back by {input}"))
                    .unwrap_or_default();
                notes.push(format!(
                    "the event time of {stage} is {time}{held}; `event_time` and `end: true` move it"
                ));
            }
        }
        let log = self.lockstep.log(LINES_SHOWN_MAX).into_iter().filter(|_| has_failed);
        notes.extend(log.map(|line| format!("{} has logged: {}", line.origin.stage, line.text)));
    }
}
