//! A running plugin: one Store, used by one task at a time, and discarded after any call that did not complete.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use wasmtime::Store;

use super::bindings::transform::BatchOutput as TypedOutput;
use super::bindings::types::{BatchError, RejectedRecord};
use super::bindings::{BatchOutput as PackedOutput, BatchTransformer, Transformer};
use super::call::{batch_info, classify, timed};
use super::calls::InstanceCalls;
use super::capabilities::Capabilities;
use super::error::{PluginError, StartError};
use super::host::{Denied, HostState};
use super::log::PluginLog;
use super::store::StoreData;
use super::ticks::Ticks;
use super::{ComponentPre, Plugin, Pre, redpanda, typed, v0_1};
use crate::batch::InputBatch;
use crate::clock::SharedClock;
use crate::engine::{EngineState, Place};
use crate::limits::PluginLimits;
use crate::outputs::{self, OutputRules, Transformed, cut};
use crate::state::{DeclaredFormats, StateCall, StateChanges, UsedFormats, check_formats};

/// Bytes that a call may pass to the host besides its outputs: rejections, log lines and errors.
const HOSTCALL_BYTES_BASE: usize = 1024 * 1024;

/// Configuration of an instance.
#[derive(Clone)]
pub struct InstanceConfig {
    /// JSON text that `init` receives.
    pub config: String,
    pub limits: PluginLimits,
    pub log: Arc<dyn PluginLog>,
    pub clock: SharedClock,
    pub names: StageNames,
    pub capabilities: Capabilities,
}

/// The names of the plugin and of its stage's topics.
#[derive(Debug, Clone, Default)]
pub struct StageNames {
    pub plugin: String,
    /// The stage's input topics.
    pub from: Vec<Arc<str>>,
    pub to: Vec<Arc<str>>,
}

/// A running instance of a transform plugin.
pub struct Instance {
    guest: Guest,
    place: Place,
    limits: PluginLimits,
    /// Keeps the epoch ticker alive, without which no time limit holds.
    _engine: Arc<EngineState>,
    /// True if a call was interrupted or crashed, so that the instance must not be used again.
    unusable: bool,
}

enum Guest {
    Component { store: Store<StoreData>, exports: Exports },
    Redpanda(redpanda::Guest),
}

/// The return value of a component's transform, in either form.
pub(super) enum Answer {
    Packed(PackedOutput),
    Typed(TypedOutput),
}

enum Exports {
    TransformBatch(BatchTransformer),
    Transform(Transformer),
    V0_1(v0_1::Transform),
}

impl Instance {
    /// Instantiates `plugin` and passes it its configuration. The guest yields its thread on every tick, so the
    /// caller can cancel the start by dropping this future.
    pub async fn start(plugin: &Plugin, config: InstanceConfig) -> Result<Self, StartError> {
        let limits = config.limits.clone();
        let engine = Arc::clone(&plugin.engine);
        let mut place = engine.cores.place();
        let guest = match &plugin.pre {
            Pre::Component(pre) => Guest::start_component(plugin, &mut place, pre, config).await?,
            Pre::Runner(_) => return Err(StartError::Role),
            Pre::Redpanda(pre) => {
                Guest::Redpanda(redpanda::Guest::start(&engine, &mut place, pre, config).await?)
            }
        };
        Ok(Self { guest, place, limits, _engine: engine, unusable: false })
    }

    /// Returns the size of the guest's linear memory.
    pub fn memory_bytes(&self) -> u64 {
        match &self.guest {
            Guest::Component { store, .. } => store.data().host().limiter.memory_bytes(),
            Guest::Redpanda(guest) => guest.memory_bytes(),
        }
    }

    /// Does the same as `transform`, and returns the share of its time limit that the call has computed.
    pub(crate) async fn transform_measured(
        &mut self,
        input: &InputBatch,
        topics: &[Arc<str>],
        out: &mut Transformed,
    ) -> Result<f64, PluginError> {
        let held = self.place.held();
        let before = held.total_cpu();
        self.transform(input, topics, out).await?;
        let budget = self.limits.call_timeout();
        Ok(held.total_cpu().saturating_sub(before + held.state_time(budget)).div_duration_f64(budget))
    }

    /// Transforms one batch. Overwrites `out`. After any error except `Retry` and `Stop` the instance must not be
    /// used again.
    pub async fn transform(
        &mut self,
        input: &InputBatch,
        topics: &[Arc<str>],
        out: &mut Transformed,
    ) -> Result<(), PluginError> {
        assert!(!self.unusable, "an instance that failed is discarded");
        out.clear();
        // Set before the call, because the caller may drop this future before the call ends.
        self.unusable = true;
        let result = self.call(input, topics, out).await;
        self.unusable = result.as_ref().is_err_and(PluginError::is_crash);
        result
    }

    /// True if the plugin has read a schema whose id an import has since given to another one.
    pub(crate) async fn has_replaced_schema(&mut self) -> bool {
        let Guest::Component { store, .. } = &mut self.guest else { return false };
        store.data_mut().host_mut().has_replaced_schema().await
    }

    pub(crate) fn calls(&mut self) -> Option<&mut InstanceCalls> {
        let Guest::Component { store, .. } = &mut self.guest else { return None };
        Some(&mut store.data_mut().host_mut().calls)
    }

    /// Gives the next call the state of a partition.
    pub(crate) fn begin_state(&mut self, call: StateCall) {
        if let Guest::Component { store, .. } = &mut self.guest {
            store.data_mut().host_mut().state.call = Some(call);
        }
    }

    /// Returns the changes of the last call, which had state. They are lost if nobody takes them.
    pub(crate) fn end_state(&mut self) -> Option<StateChanges> {
        match &mut self.guest {
            Guest::Component { store, .. } => {
                store.data_mut().host_mut().state.call.take().map(StateCall::end)
            }
            Guest::Redpanda(_) => None,
        }
    }

    /// Returns the formats that the plugin has stated for its stores.
    pub(crate) fn formats(&self) -> DeclaredFormats {
        let Guest::Component { store, .. } = &self.guest else { return DeclaredFormats::new() };
        store.data().host().state.formats.clone()
    }

    /// Returns an error if the plugin can't read values of these formats.
    pub(crate) fn check_formats(&self, used: &UsedFormats) -> Result<(), StartError> {
        let Guest::Component { store, .. } = &self.guest else { return Ok(()) };
        let declared = &store.data().host().state.formats;
        check_formats(used, declared).map_err(|reason| StartError::State { reason })
    }

    async fn call(
        &mut self,
        input: &InputBatch,
        topics: &[Arc<str>],
        out: &mut Transformed,
    ) -> Result<(), PluginError> {
        let rules = OutputRules {
            record_count: input.len(),
            outputs_max: self.limits.outputs_max(input.len()),
            output_bytes_max: self.limits.output_bytes_max as usize,
            topics,
        };
        match &mut self.guest {
            Guest::Component { store, exports } => {
                call_component(&mut self.place, store, exports, input, &rules, &self.limits, out).await?;
            }
            Guest::Redpanda(guest) => guest.call(&mut self.place, input, &rules, out).await?,
        }
        out.check_expanded(input, rules.output_bytes_max)?;
        Ok(out.check_rejected(input.len())?)
    }
}

impl Guest {
    async fn start_component(
        plugin: &Plugin,
        place: &mut Place,
        pre: &ComponentPre,
        config: InstanceConfig,
    ) -> Result<Self, StartError> {
        let limits = config.limits.clone();
        let budget = limits.init_timeout();
        let ticks = Ticks::new(place.held(), budget);
        let mut store = store(plugin, config, ticks);
        let started = timed(budget, place, start(&mut store, pre)).await;
        match started {
            Ok((exports, Ok(()))) => {
                let state = store.data_mut().host_mut();
                state.limiter.started();
                state.ticks.budget = limits.call_timeout();
                Ok(Self::Component { store, exports })
            }
            Ok((_, Err(reason))) => {
                Err(StartError::ConfigRefused { reason: cut(&store.data().host().mask(&reason)) })
            }
            Err(error) if StartError::is_no_room(&error) => Err(StartError::no_room(&error)),
            Err(error) => Err(StartError::failed(classify(&error, &mut store, budget))),
        }
    }
}

async fn call_component(
    place: &mut Place,
    store: &mut Store<StoreData>,
    exports: &Exports,
    input: &InputBatch,
    rules: &OutputRules<'_>,
    limits: &PluginLimits,
    out: &mut Transformed,
) -> Result<(), PluginError> {
    if exports.is_typed() && !typed::has_room(input, limits.memory_bytes_max) {
        return Err(PluginError::MemoryLimit { limit_bytes: limits.memory_bytes_max });
    }
    let budget = limits.call_timeout();
    store.data_mut().host_mut().begin_time();
    store.data_mut().host_mut().schemas.begin_batch(input);
    store.data_mut().host_mut().begin_calls(input);
    let returned = timed(budget, place, exports.call(store, input)).await;
    let host = store.data_mut().host_mut();
    let outage = host.calls.end_batch(matches!(returned, Ok(Err(BatchError::Retry(_)))));
    host.schemas.end_batch()?;
    if let Some(reason) = outage.map(|reason| cut(&host.mask(&reason))) {
        // The answers of a test never change.
        return Err(match host.capabilities.environment.given_answers {
            Some(_) => PluginError::Stop(format!("on a node, the stage would wait: {reason}")),
            None => PluginError::Service { reason },
        });
    }
    let mut answer = returned_answer(returned, store, budget)?;
    let taken = match &mut answer {
        Answer::Packed(output) => {
            out.payload = mem::take(&mut output.outputs);
            outputs::decode(&out.payload, rules, &mut out.outputs, &mut out.undeclared)
        }
        Answer::Typed(output) => typed::take_outputs(output, rules, out),
    };
    taken?;
    for rejected in answer.rejected() {
        out.reject(rejected.index, &store.data().host().mask(&rejected.reason));
    }
    out.reject_undeclared(|text| store.data().host().mask(text));
    Ok(())
}

pub(super) fn store(plugin: &Plugin, config: InstanceConfig, ticks: Ticks) -> Store<StoreData> {
    let limits = config.limits.clone();
    let state = HostState::new(&plugin.engine.memory, config, ticks);
    limited_store(plugin, StoreData::Transform(Box::new(state)), &limits)
}

pub(crate) fn limited_store(plugin: &Plugin, mut data: StoreData, limits: &PluginLimits) -> Store<StoreData> {
    data.host_mut().data_files = Arc::clone(&plugin.data_files);
    let mut store = Store::new(&plugin.engine.engine, data);
    store.limiter(|data| &mut data.host_mut().limiter);
    store.epoch_deadline_callback(|context| {
        let host = context.data().host();
        if let Some(profile) = &host.capabilities.environment.profile {
            profile.sample(&context, crate::engine::EPOCH_TICK);
        }
        host.ticks.tick()
    });
    store.set_epoch_deadline(1);
    store.set_hostcall_fuel((limits.output_bytes_max as usize).saturating_add(HOSTCALL_BYTES_BASE));
    store.set_max_component_handles(limits.handles_max as usize);
    store
}

async fn start(
    store: &mut Store<StoreData>,
    pre: &ComponentPre,
) -> wasmtime::Result<(Exports, Result<(), String>)> {
    let config = &*Arc::clone(&store.data().host().config);
    match pre {
        ComponentPre::TransformBatch(pre) => {
            let exports = pre.instantiate_async(&mut *store).await?;
            let answer = exports.millstream_plugin_transform_batch().call_init(store, config).await?;
            Ok((Exports::TransformBatch(exports), answer))
        }
        ComponentPre::Transform(pre) => {
            let exports = pre.instantiate_async(&mut *store).await?;
            let answer = exports.millstream_plugin_transform().call_init(store, config).await?;
            Ok((Exports::Transform(exports), answer))
        }
        ComponentPre::V0_1(pre) => {
            let (exports, answer) = pre.start(store, config).await?;
            Ok((Exports::V0_1(exports), answer))
        }
    }
}

impl Answer {
    fn rejected(&self) -> &[RejectedRecord] {
        match self {
            Self::Packed(output) => &output.rejected,
            Self::Typed(output) => &output.rejected,
        }
    }
}

impl Exports {
    fn is_typed(&self) -> bool {
        match self {
            Self::TransformBatch(_) => false,
            Self::Transform(_) => true,
            Self::V0_1(transform) => transform.is_typed(),
        }
    }

    async fn call(
        &self,
        store: &mut Store<StoreData>,
        input: &InputBatch,
    ) -> wasmtime::Result<Result<Answer, BatchError>> {
        match self {
            Self::TransformBatch(exports) => {
                let transform = exports.millstream_plugin_transform_batch();
                let answer = transform.call_transform(store, batch_info(input), &input.section).await?;
                Ok(answer.map(Answer::Packed))
            }
            Self::Transform(exports) => Ok(typed::call(exports, store, input).await?.map(Answer::Typed)),
            Self::V0_1(transform) => transform.call(store, input).await,
        }
    }
}

fn returned_answer(
    returned: wasmtime::Result<Result<Answer, BatchError>>,
    store: &mut Store<StoreData>,
    budget: Duration,
) -> Result<Answer, PluginError> {
    // A plugin that survives a refused memory request reports the failure in one of these ways.
    if let Ok(answer) = &returned
        && !answer.as_ref().is_ok_and(|answer| answer.rejected().is_empty())
        && let Some(Denied::Shared(limit)) = store.data_mut().host_mut().limiter.take_denied()
    {
        return Err(PluginError::NodeMemory { limit });
    }
    let shown = |message: &str| cut(&store.data().host().mask(message));
    match returned {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(BatchError::Retry(message))) => Err(PluginError::Retry(shown(&message))),
        Ok(Err(BatchError::Stop(message))) => Err(PluginError::Stop(shown(&message))),
        Err(error) => Err(classify(&error, store, budget)),
    }
}
