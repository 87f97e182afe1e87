//! The chain of a stage's plugins: the outputs of each are the input of the next.

mod captured;
pub(super) mod crash_lines;
mod deletes;
mod functions;
mod key_forms;
pub(super) mod lost_origins;
mod narrow;
mod numbers;
mod phases;
mod promises;
mod rejected;
mod replays;
mod sizes;
mod stamps;

use std::ops::Range;
use std::sync::Arc;

use millstream_description::Description;

use self::crash_lines::CrashLines;
use self::deletes::Deleter;
use self::narrow::Narrow;
use self::stamps::Stamps;
use super::deployment::track_record::TrackRecord;
use super::rejection::Rejection;
use super::rejection::undecoded::with_remedy;
use super::spec::{OnError, StagePlugin};
use super::status::StageShared;
use crate::batch::{InputBatch, InputRecord, Lineage, Span, put_record};
use crate::call_size::CallSize;
use crate::clock::SharedClock;
use crate::outputs::{OutputRecord, Transformed};
use crate::plugin::{
    CallUsage, Instance, InstanceConfig, InstanceUsage, Plugin, PluginError, StartError, VersionUsage,
};
use crate::stage::{Numbering, has_bit};
use crate::state::{
    Admission, KeyCheck, KeyPlaces, PartitionState, StageStates, StateCall, StateChanges, StateError,
    timers_of,
};
use crate::time::TimeField;

/// The output of a timer or a query that is further ahead of the node's clock gets the present time.
const TIMER_AHEAD_MS_MAX: i64 = 59 * 60_000;

/// The live instances of a chain.
pub(crate) struct Chain {
    links: Vec<Link>,
    /// The number of records that keeps the HTTP calls of its plugins busy, if they make any.
    pub(super) records_for_calls: Option<usize>,
    /// The versions of the plugins, for the metadata of commits.
    pub(super) versions: Arc<str>,
    topics: Vec<Arc<str>>,
    clock: SharedClock,
    rejected: Vec<Rejection>,
    /// A row that one of so many first plugins rejects is deleted.
    deleting_plugins: usize,
    feeds_copy: bool,
    ends_query: bool,
    numbering: Numbering,
    /// Orders the numbered results of timers.
    timer_results: u64,
    /// The input of the last plugin that was called; none if that is the stage's own input.
    derived: Option<InputBatch>,
    /// The index of the last plugin that was called; none if `derived` or the input is the result.
    last: Option<usize>,
    /// The stage's `time:`.
    field: Option<TimeField>,
    pub(super) stamps: Stamps,
    pub(super) narrow: Narrow,
    /// The present time, if the last batch consists of timers.
    timers_ms: Option<i64>,
    /// The index of the plugin that keeps state, and the state of the stage's partitions.
    states: Option<(usize, Arc<StageStates>)>,
    key_check: Option<Arc<KeyCheck>>,
    key_places: Option<Arc<KeyPlaces>>,
    /// True if the last batch has only failed because the claims of its keys must be committed first.
    pub(super) has_open_claims: bool,
    phases: Option<phases::Phases>,
    /// The changes of the last batch, until it is appended.
    pub(super) changes: Option<StateChanges>,
    record_calls: CallSize,
    timer_calls: CallSize,
}

struct Link {
    name: String,
    instance: Instance,
    /// That of this version, which may differ from the planned one.
    description: Description,
    usage: InstanceUsage,
    /// Set while the plugin has a canary.
    version_usage: Option<Arc<VersionUsage>>,
    record: Arc<TrackRecord>,
    lines: Arc<CrashLines>,
    out: Transformed,
    deleter: Deleter,
    marks_rejected_rows: bool,
    /// True in a view, where it may hide keys from the readers, until it has crashed at such a tombstone.
    gets_rejected_rows: bool,
    is_function: bool,
    ticks: bool,
    plugin: Arc<Plugin>,
    config: InstanceConfig,
    /// The share of its time limit that the plugin took for the last batch.
    load: f64,
    /// The most records of a call, if earlier plugins have made them all of one record.
    fan_out_max: usize,
}

impl Link {
    async fn start(shared: &StageShared, index: usize, link: &StagePlugin) -> Result<Self, StartError> {
        let clock = &shared.clock;
        let mut config = shared.instance_config(index, link);
        let lines = Arc::new(CrashLines::new(config.log));
        config.log = Arc::clone(&lines) as _;
        let (name, plugin) = (link.name.clone(), Arc::clone(&link.plugin));
        let (began, cpu_began) = (clock.monotonic(), clock.thread_cpu());
        let description = match plugin.has_description() {
            true => plugin.describe(config.clone()).await.unwrap_or_default(),
            false => Description::default(),
        };
        let started = Instance::start(&plugin, config.clone()).await;
        let account = shared.cpu_account(link);
        account.charge(began, clock.thread_cpu().saturating_sub(cpu_began));
        let instance = started?;
        if link.plugin.has_state() {
            let states = shared.states.iter().flat_map(|states| states.all());
            let formats = states.flat_map(|state| state.formats()).collect();
            instance.check_formats(&formats)?;
        }
        let usage = InstanceUsage::new(shared.usage(index), account, instance.memory_bytes());
        let record = shared.deployments.track_record(link);
        record.formats.get_or_init(|| instance.formats());
        Ok(Self {
            name,
            instance,
            description,
            usage,
            version_usage: None,
            record,
            lines,
            out: Transformed::default(),
            deleter: Deleter::new(shared, index),
            marks_rejected_rows: has_bit(shared.spec.keys.marks_rejected_rows, index),
            gets_rejected_rows: shared.spec.position == crate::batch::Position::View,
            is_function: shared.spec.keys.piece.is_some_and(|piece| has_bit(piece.functions, index)),
            ticks: has_bit(shared.spec.keys.ticks, index),
            plugin,
            config,
            load: 0.0,
            fan_out_max: usize::MAX,
        })
    }

    /// Maps records into `out`, and accounts for the call.
    async fn call(
        &mut self,
        input: &InputBatch,
        has_one_origin: bool,
        topics: &[Arc<str>],
        clock: &SharedClock,
    ) -> Result<(), PluginError> {
        // A function has no arguments in a batch of deletes.
        if input.is_empty() {
            self.out.clear();
            return Ok(());
        }
        let (before, cpu_before) = (clock.monotonic(), clock.thread_cpu());
        let result = self.transform(input, has_one_origin, topics).await;
        let time = clock.monotonic().saturating_sub(before);
        // The thread does no other work, not even while the guest waits.
        let cpu = clock.thread_cpu().saturating_sub(cpu_before);
        let records = result.as_ref().ok().map(|()| (input.len(), self.out.outputs.len()));
        self.count(&CallUsage { time, cpu, records });
        self.usage.charge(before, cpu);
        if result.as_ref().is_err_and(PluginError::is_crash) {
            self.lines.crashed();
        }
        result
    }

    fn count(&mut self, call: &CallUsage) {
        self.usage.count(call, self.instance.memory_bytes());
        if let Some(usage) = &self.version_usage {
            usage.count(call, call.records.map_or(0, |_| self.out.rejected.len()));
        }
    }
}

/// One record that leaves the chain.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChainRecord<'a> {
    pub(crate) origin: u32,
    pub(crate) topic: u16,
    pub(crate) partition: Option<i32>,
    pub(crate) timestamp: i64,
    pub(crate) body: &'a [u8],
    /// False if the body is the unchanged body of the original record.
    pub(crate) changed: bool,
}

/// The result of one batch.
pub(crate) struct ChainOutput<'a> {
    input: &'a InputBatch,
    last: Option<&'a Transformed>,
    /// True if the last plugin's input was made by another plugin.
    derived: bool,
    is_of_timers: bool,
    /// The present time, if it replaces timestamps that are far ahead.
    present_ms: Option<i64>,
    /// The rejections in the order of the plugins. A record can be rejected several times, and have outputs as well.
    pub(crate) rejected: &'a [Rejection],
}

impl Chain {
    /// Starts an instance of each plugin. The error contains the index of the plugin.
    pub(crate) async fn start(
        shared: &StageShared,
        plugins: &[StagePlugin],
    ) -> Result<Self, (usize, StartError)> {
        let clock = &shared.clock;
        let mut links = Vec::with_capacity(plugins.len());
        for (index, link) in plugins.iter().enumerate() {
            links.push(Link::start(shared, index, link).await.map_err(|error| (index, error))?);
        }
        let with_state = plugins.iter().position(|link| link.plugin.has_state());
        let spec = &shared.spec;
        Ok(Self {
            narrow: Narrow::new(spec, links.first()),
            links,
            records_for_calls: plugins.iter().filter_map(StagePlugin::records_for_calls).min(),
            versions: plugins.iter().map(StagePlugin::label).collect::<Vec<_>>().join(",").into(),
            topics: spec.to.clone(),
            clock: Arc::clone(clock),
            rejected: Vec::new(),
            deleting_plugins: if spec.on_error == OnError::Stop { 0 } else { spec.keys.deleting_plugins },
            feeds_copy: spec.keys.feeds_copy,
            ends_query: spec.keys.piece.is_some_and(|piece| piece.is_last),
            numbering: spec.keys.numbering,
            timer_results: 0,
            derived: None,
            last: None,
            field: spec.time.field.clone(),
            stamps: Stamps::default(),
            timers_ms: None,
            states: with_state.zip(shared.states.clone()),
            key_check: shared.key_check.clone(),
            key_places: shared.key_places.clone(),
            has_open_claims: false,
            phases: phases::Phases::of(shared),
            changes: None,
            record_calls: CallSize::default(),
            timer_calls: CallSize::default(),
        })
    }

    /// Counts the calls of the plugin at this index in `usage`, too.
    pub(super) fn count_version(&mut self, index: usize, usage: &Arc<VersionUsage>) {
        self.links[index].version_usage = Some(Arc::clone(usage));
    }

    /// Replaces an instance that crashed. The other instances keep their state.
    pub(crate) async fn restart(&mut self, index: usize) -> Result<(), StartError> {
        let link = &mut self.links[index];
        let (began, cpu_began) = (self.clock.monotonic(), self.clock.thread_cpu());
        let started = Instance::start(&link.plugin, link.config.clone()).await;
        link.usage.charge(began, self.clock.thread_cpu().saturating_sub(cpu_began));
        let mut crashed = std::mem::replace(&mut link.instance, started?);
        if let Some((new, old)) = link.instance.calls().zip(crashed.calls()) {
            new.continue_from(old);
        }
        Ok(())
    }

    /// Notes that these records will not be mapped again.
    pub(super) fn forget_answers(&mut self, done: &InputBatch) {
        for calls in self.links.iter_mut().filter_map(|link| link.instance.calls()) {
            calls.forget(done);
        }
    }

    /// True if `pay` would wait.
    pub(crate) fn is_in_debt(&self) -> bool {
        self.links.iter().any(|link| link.usage.is_in_debt(&self.clock))
    }

    /// Waits until each plugin's CPU share allows another batch. This future may be dropped at any time.
    pub(crate) async fn pay(&self) {
        for link in &self.links {
            link.usage.pay(&self.clock).await;
        }
    }

    /// Returns the plugin that has counted late records in the last batch, unless it has rejected them or its configuration has
    /// `late`. The flag is true if it has a description.
    pub(super) fn loses_late_records(&self) -> Option<(usize, bool)> {
        let (index, _) = self.states.as_ref()?;
        let Link { plugin, config, .. } = &self.links[*index];
        let rejected = self.rejected.iter().filter(|of| of.is_late()).count();
        let is_stated = || {
            serde_json::from_str::<serde_json::Value>(&config.config).is_ok_and(|of| !of["late"].is_null())
        };
        (self.changes.as_ref()?.late > rejected as u64 && !is_stated())
            .then(|| (*index, plugin.has_description()))
    }

    /// True if a rejected record of the last batch has passed a plugin that keeps a state of groups.
    pub(super) fn is_in_state(&self, rejection: &Rejection) -> bool {
        let Some((index, _)) = self.states.as_ref().filter(|_| self.changes.is_some()) else { return false };
        self.links[*index].description.groups.is_some()
            && self.timers_ms.is_none()
            && rejection.plugin.map_or(!rejection.lacks_time, |at| at > *index)
    }

    pub(crate) fn last_name(&self) -> Option<String> {
        self.links.last().map(|link| link.name.clone())
    }

    pub(crate) fn plugin_name(&self, index: usize) -> &str {
        &self.links[index].name
    }

    /// Maps one batch through all plugins. `output` returns the result. The error contains the index of the plugin.
    pub(crate) async fn transform(&mut self, input: &InputBatch) -> Result<(), (usize, PluginError)> {
        for index in 0..self.links.len() {
            if self.links[index].instance.has_replaced_schema().await {
                self.restart(index).await.map_err(|error| (index, PluginError::Stop(error.to_string())))?;
            }
        }
        while let Err((index, error)) = self.transform_once(input, None).await {
            if !self.shrink_fan_out(input, index, &error) || self.restart(index).await.is_err() {
                return Err((index, error));
            }
        }
        self.note_speed(input);
        self.delete_rejected(input, self.deleting_plugins).await
    }

    /// Maps `input`, or the records that replace it.
    async fn transform_once(
        &mut self,
        input: &InputBatch,
        replaced: Option<InputBatch>,
    ) -> Result<(), (usize, PluginError)> {
        self.rejected.clear();
        (self.last, self.changes) = (None, None);
        self.timers_ms = timers_of(input).map(|_| self.clock.wall_ms());
        self.derived =
            self.stamps.begin(input, self.field.as_ref().filter(|_| self.timers_ms.is_none())).or(replaced);
        self.begin_narrow(input)?;
        self.take_replay_marks(input);
        // Timers go to the plugin that has set them.
        let (count, with_state) = (self.links.len(), self.states.as_ref().map(|(index, _)| *index));
        let first = with_state.filter(|_| self.timers_ms.is_some()).unwrap_or(0);
        // The plugin with state needs the time of each record. If no plugin has state, the outputs need it.
        let timed = with_state.unwrap_or(count);
        self.call(input, first..timed).await?;
        if let Some(field) = self.field.as_ref().filter(|_| !self.stamps.are_complete()) {
            let current = self.derived.as_ref().unwrap_or(input);
            let outputs = self.last.take().map(|last| next_input(current, &self.links[last].out));
            self.derived =
                Some(self.stamps.complete(outputs.as_ref().unwrap_or(current), field, &mut self.rejected));
        }
        let has_timers = self.has_timers();
        if has_timers {
            self.number_waiting(input);
            self.note_passed(input);
        }
        self.call(input, timed..count).await?;
        if !has_timers {
            self.note_passed(input);
        }
        self.end_narrow()
    }

    /// Maps the records that the plugins before have returned through some more plugins.
    async fn call(&mut self, input: &InputBatch, indexes: Range<usize>) -> Result<(), (usize, PluginError)> {
        for index in indexes {
            if let Some(last) = self.last.take() {
                self.derived =
                    Some(next_input(self.derived.as_ref().unwrap_or(input), &self.links[last].out));
                // A stop need not wait for the whole chain.
                tokio::task::yield_now().await;
            }
            // No plugin is called without records.
            if self.derived.as_ref().is_some_and(InputBatch::is_empty) {
                break;
            }
            self.remove_false_partials(input, index);
            self.mark_phases(input, index);
            let link = &mut self.links[index];
            // Memory never shrinks, so only a new instance can keep to a limit that was lowered.
            let memory = link.config.capabilities.prefixes.check_memory();
            memory.map_err(|limit| (index, PluginError::NodeMemory { limit }))?;
            let current = self.derived.as_ref().unwrap_or(input);
            link.lines.begin(current);
            let states = self.states.as_ref().filter(|(with_state, _)| *with_state == index);
            if let Some((_, states)) = states {
                let places = (self.key_places.as_deref(), &mut self.has_open_claims);
                let state = checked_state(states, places, input, current).await;
                let state = state.map_err(|error| (index, error))?;
                if let Err(error) = link.instance.check_formats(&state.formats()) {
                    return Err((index, PluginError::Stop(error.to_string())));
                }
                let call = StateCall::begin(state, current, &link.config.limits, self.clock.wall_ms());
                link.instance
                    .begin_state(call.noting(self.key_check.iter().flat_map(|check| check.tables())));
            }
            let arguments = link.is_function.then(|| functions::arguments(current));
            // A join reads the marks of its shuffle, and removes them itself.
            let is_join = link.description.joins || link.description.joins_tables();
            let written = (!is_join && key_forms::may_have_marks(&input.topic, current))
                .then(|| key_forms::with_written_keys(current));
            let given = arguments.as_ref().or(written.as_ref()).unwrap_or(current);
            let result =
                link.call_without_rejected_rows(given, input.len() == 1, &self.topics, &self.clock).await;
            // The changes are taken even after an error: a state that is in use can't be closed, and this instance may
            // not be called again.
            let changes = link.instance.end_state();
            if let Err(error) = result {
                self.changes = None;
                return Err((index, error));
            }
            let stop = |reason| (index, PluginError::Stop(reason));
            if states.is_some() {
                if let (Some(check), Some(changes)) = (&self.key_check, &changes) {
                    check.check(current, changes).await.map_err(|error| (index, failure_of(error)))?;
                    check.check_merged(input, current).await.map_err(stop)?;
                }
                self.changes = changes;
            }
            if link.ticks {
                self.stamps.take_ticks(current, &mut link.out);
            }
            if states.is_none() || self.timers_ms.is_none() {
                promises::check(&link.description, given, &link.out).map_err(stop)?;
            }
            link.record.add(link.out.outputs.len() as u64);
            if let Some(arguments) = &arguments {
                link.out = functions::results(current, arguments, &link.out);
            }
            if let Some(written) = &written {
                key_forms::restore(current, written, link.description.looks_up.is_some(), &mut link.out);
            }
            link.deleter.complete(current, &mut link.out).map_err(stop)?;
            link.mark_rejected(current, &self.topics, &self.clock).await.map_err(|error| (index, error))?;
            numbers::keep(self.numbering, index, current, &mut link.out);
            self.note_rejected(input, index, self.timers_ms.is_some() && states.is_none());
            self.last = Some(index);
        }
        Ok(())
    }

    /// Notes the rejections of a plugin. `is_of_timers` is true if it has got the outputs of timers.
    fn note_rejected(&mut self, input: &InputBatch, index: usize, is_of_timers: bool) {
        let current = self.derived.as_ref().unwrap_or(input);
        let link = &self.links[index];
        for rejected in &link.out.rejected {
            let origin = lineage(current, rejected.index).origin;
            let record = current.fields(&current.records[rejected.index as usize]);
            let reason = with_remedy(&rejected.reason, record, &link.plugin).into();
            let at = current.records[rejected.index as usize].timestamp;
            let output = is_of_timers.then(|| (at, record.as_bytes().into()));
            self.rejected.push(Rejection { output, ..Rejection::new(origin, Some(index), reason) });
        }
    }

    pub(super) fn has_timers(&self) -> bool {
        self.states.as_ref().is_some_and(|(index, _)| self.links[*index].plugin.has_timers)
    }

    /// Returns the result of the last batch.
    pub(crate) fn output<'a>(&'a self, input: &'a InputBatch) -> ChainOutput<'a> {
        ChainOutput {
            input: self.derived.as_ref().unwrap_or(input),
            last: self.last.map(|last| &self.links[last].out),
            is_of_timers: self.timers_ms.is_some(),
            present_ms: self.timers_ms.or_else(|| self.ends_query.then(|| self.clock.wall_ms())),
            derived: self.derived.is_some(),
            rejected: &self.rejected,
        }
    }
}

impl ChainOutput<'_> {
    pub(super) fn is_of_timers(&self) -> bool {
        self.is_of_timers
    }

    /// Returns the records that leave the chain, in order.
    pub(crate) fn records(&self) -> impl Iterator<Item = ChainRecord<'_>> {
        (0..self.last.map_or(self.input.len(), |last| last.outputs.len())).map(|at| match self.last {
            Some(last) => self.record(&last.outputs[at], &last.payload),
            // Without plugins, every record is copied.
            None => self.record(&OutputRecord { index: at as u32, ..OutputRecord::default() }, &[]),
        })
    }

    #[inline(always)]
    fn record<'b>(&'b self, output: &OutputRecord, payload: &'b [u8]) -> ChainRecord<'b> {
        let input = &self.input.records[output.index as usize];
        let lineage = lineage(self.input, output.index);
        let timestamp = output.timestamp.unwrap_or(input.timestamp);
        // A flush closes windows that end in the future, and topics take no such timestamps.
        let present = self.present_ms.filter(|now_ms| timestamp > now_ms.saturating_add(TIMER_AHEAD_MS_MAX));
        ChainRecord {
            origin: lineage.origin,
            topic: output.topic.or(lineage.topic).unwrap_or(0),
            partition: output.partition.or(lineage.partition),
            timestamp: present.unwrap_or(timestamp),
            body: output.body.map_or_else(|| self.input.body(input), |span| span.of(payload)),
            changed: self.derived || output.body.is_some(),
        }
    }
}

pub(super) fn lineage(input: &InputBatch, index: u32) -> Lineage {
    match input.lineage.get(index as usize) {
        Some(lineage) => *lineage,
        None => Lineage { origin: index, topic: None, partition: None },
    }
}

/// Returns the state of a batch's partition, if the keys of its records belong there.
async fn checked_state(
    states: &StageStates,
    (places, has_open_claims): (Option<&KeyPlaces>, &mut bool),
    input: &InputBatch,
    current: &InputBatch,
) -> Result<Arc<PartitionState>, PluginError> {
    let closed = || PluginError::State { reason: format!("partition {} is not open", input.partition) };
    let state = states.of(input.partition).ok_or_else(closed)?;
    let Some(places) = places else { return Ok(state) };
    *has_open_claims =
        places.check(input, current, &state).await.map_err(failure_of)? == Admission::AfterCommit;
    match *has_open_claims {
        true => {
            Err(PluginError::State { reason: "the partitions of new keys are not committed yet".to_owned() })
        }
        false => Ok(state),
    }
}

fn failure_of(error: StateError) -> PluginError {
    match error {
        StateError::Fatal(reason) => PluginError::Stop(reason),
        error => PluginError::State { reason: error.to_string() },
    }
}

/// Encodes the outputs of one plugin as a records section, the input of the next.
pub(super) fn next_input(input: &InputBatch, out: &Transformed) -> InputBatch {
    let mut section = Vec::with_capacity(out.payload.len() + input.section.len() / 2);
    let mut records = Vec::with_capacity(out.outputs.len());
    let mut lineages = Vec::with_capacity(out.outputs.len());
    for output in &out.outputs {
        let record = &input.records[output.index as usize];
        let body = output.body.map_or_else(|| input.body(record), |span| span.of(&out.payload));
        let timestamp = output.timestamp.unwrap_or(record.timestamp);
        put_record(&mut section, timestamp.wrapping_sub(input.base_timestamp), record.offset_delta, body);
        let body = Span::new(section.len() - body.len(), section.len());
        records.push(InputRecord {
            timestamp,
            offset_delta: record.offset_delta,
            body,
            may_have_headers: true,
        });
        let before = lineage(input, output.index);
        lineages.push(Lineage {
            origin: before.origin,
            topic: output.topic.or(before.topic),
            partition: output.partition.or(before.partition),
        });
    }
    InputBatch {
        topic: Arc::clone(&input.topic),
        source: input.source.clone(),
        // A plugin may have set timestamps, so each record has its own.
        append_time: None,
        section: section.into(),
        records,
        lineage: lineages,
        ..*input
    }
}
