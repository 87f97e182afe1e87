//! A compiled plugin, and the instances that run it.
//!
//! ```text
//! Plugin (shared, immutable) --start--> Instance (one Store, one task) --transform(batch)--> Transformed
//!                                          any trap or timeout: discarded
//! ```
//!
//! A plugin is a component that follows Millstream's own contract, or a module built for Redpanda's data transforms
//! (`redpanda`).

pub(crate) mod bindings;
mod call;
mod calls;
mod capabilities;
mod cpu_share;
mod description;
mod error;
mod expected;
mod host;
mod instance;
mod javascript;
mod log;
mod log_buffer;
mod metrics;
mod prefixes;
mod redpanda;
mod references;
mod schemas;
mod state;
mod stdio;
mod store;
mod ticks;
mod turn;
mod typed;
mod usage;
mod usage_metrics;
mod v0_1;
mod wasi;

use std::collections::BTreeSet;
use std::sync::Arc;

use wasmtime::component::InstancePre;

use crate::engine::{Contract, DataFiles, EngineState, Export, Interface, PluginForm};
use crate::grants::Capability;

pub use capabilities::Capabilities;
pub use error::{PluginError, SharedMemory, StartError};
pub use instance::{Instance, InstanceConfig, StageNames};
pub use log::{LogLevel, PluginLog, TracingLog};
pub use log_buffer::{ANSWER_LINES_MAX, LineFilter, LineOrigin, LogLine, LogLines, PluginLogs};

pub(crate) use call::{classify, timed, within};
pub(crate) use calls::keys::{
    CallCause, CallKeys, FAILED_CALL_HEADER, NumberedCall, add_idempotency_key, first_place, needs_key,
    whole_digest,
};
pub(crate) use calls::response_for_guest;
pub(crate) use capabilities::{OpenFile, SecretHandle};
pub(crate) use cpu_share::{CpuAccount, CpuAccounts};
pub(crate) use description::describe;
pub(crate) use expected::Expected;
pub(crate) use host::{HostState, link_transform};
pub(crate) use instance::limited_store;
pub(crate) use log::GuardedLog;
pub(crate) use metrics::{Labels, PluginMetricFamilies, PluginMetrics};
pub(crate) use prefixes::{PipelinePrefixes, Prefixes};
pub(crate) use redpanda::{RedpandaLinker, RedpandaPre};
pub(crate) use references::References;
pub(crate) use schemas::{INTERFACES as SCHEMA_INTERFACES, add_to_linker as link_schemas};
pub(crate) use state::INTERFACES as STATE_INTERFACES;
pub(crate) use store::{RunnerData, StoreData};
pub(crate) use ticks::Ticks;
pub(crate) use turn::Turn;
pub(crate) use typed::message_bytes;
pub(crate) use usage::{CallUsage, InstanceUsage, PluginUsage, VersionUsage};
pub(crate) use usage_metrics::{UsageFamilies, family};
pub(crate) use wasi::link as link_wasi;

/// With these empty data files, a build tells the host what the imports of a plugin don't show.
const NO_CALLS: &str = ".millstream/no-calls";
const GUESSED_TCP: &str = ".millstream/guessed-tcp";

/// A compiled and linked component or module that follows its contract.
#[derive(Clone)]
pub struct Plugin {
    pub(crate) engine: Arc<EngineState>,
    sha256: [u8; 32],
    /// The imported interfaces that a plugin may use only if the pipeline grants them.
    needs: BTreeSet<Capability>,
    has_state: bool,
    pub(crate) has_timers: bool,
    reads_schemas: bool,
    pub(crate) data_files: Arc<DataFiles>,
    pre: Pre,
}

#[derive(Clone)]
enum Pre {
    Component(ComponentPre),
    Runner(bindings::RunnerPre<StoreData>),
    Redpanda(RedpandaPre),
}

#[derive(Clone)]
enum ComponentPre {
    TransformBatch(bindings::BatchTransformerPre<StoreData>),
    Transform(bindings::TransformerPre<StoreData>),
    V0_1(v0_1::TransformPre),
}

impl Plugin {
    pub(crate) fn new(
        engine: Arc<EngineState>,
        sha256: [u8; 32],
        export: Export,
        needs: BTreeSet<Capability>,
        pre: InstancePre<StoreData>,
    ) -> wasmtime::Result<Self> {
        let has_state = imports(&engine, &pre, STATE_INTERFACES);
        let has_timers = imports(&engine, &pre, &format!("{STATE_INTERFACES}timers@"));
        let reads_schemas = imports(&engine, &pre, SCHEMA_INTERFACES);
        let pre = match (export.contract, export.interface) {
            (Contract::V0_1, interface) => ComponentPre::V0_1(v0_1::TransformPre::new(pre, interface)?),
            (_, Interface::TransformBatch) => {
                ComponentPre::TransformBatch(bindings::BatchTransformerPre::new(pre)?)
            }
            (_, Interface::Transform) => ComponentPre::Transform(bindings::TransformerPre::new(pre)?),
        };
        Ok(Self {
            engine,
            sha256,
            needs,
            has_state,
            has_timers,
            reads_schemas,
            data_files: Arc::default(),
            pre: Pre::Component(pre),
        })
    }

    /// Creates a producer or consumer plugin.
    pub(crate) fn new_runner(
        engine: Arc<EngineState>,
        sha256: [u8; 32],
        needs: BTreeSet<Capability>,
        pre: InstancePre<StoreData>,
    ) -> wasmtime::Result<Self> {
        let reads_schemas = imports(&engine, &pre, SCHEMA_INTERFACES);
        let pre = Pre::Runner(bindings::RunnerPre::new(pre)?);
        Ok(Self {
            engine,
            sha256,
            needs,
            has_state: false,
            has_timers: false,
            reads_schemas,
            data_files: Arc::default(),
            pre,
        })
    }

    pub(crate) fn redpanda(engine: Arc<EngineState>, sha256: [u8; 32], pre: RedpandaPre) -> Self {
        Self {
            engine,
            sha256,
            needs: BTreeSet::new(),
            has_state: false,
            has_timers: false,
            reads_schemas: false,
            data_files: Arc::default(),
            pre: Pre::Redpanda(pre),
        }
    }

    /// Returns the way in which the plugin takes and returns records.
    pub fn form(&self) -> PluginForm {
        match &self.pre {
            Pre::Component(ComponentPre::TransformBatch(_)) => PluginForm::TransformBatch,
            Pre::Component(ComponentPre::Transform(_)) => PluginForm::Transform,
            Pre::Component(ComponentPre::V0_1(pre)) => match pre.interface {
                Interface::TransformBatch => PluginForm::TransformBatch,
                Interface::Transform => PluginForm::Transform,
            },
            Pre::Runner(_) => PluginForm::Run,
            Pre::Redpanda(_) => PluginForm::RedpandaTransform,
        }
    }

    /// Returns the version of the contract that the plugin was built against, or `None` for a Redpanda module.
    pub fn contract(&self) -> Option<Contract> {
        match &self.pre {
            _ if self.uses_queue() => Some(Contract::V0_8),
            _ if self.makes_calls() => Some(Contract::V0_6),
            Pre::Runner(_) if self.knows_copies() => Some(Contract::V0_6),
            Pre::Runner(_)
                if self.runner_imports(|name| name.ends_with("@0.5.0")) || self.has_diagnostics() =>
            {
                Some(Contract::V0_5)
            }
            Pre::Component(_) | Pre::Runner(_) if self.reads_schemas => Some(Contract::V0_5),
            Pre::Component(ComponentPre::V0_1(_)) => Some(Contract::V0_1),
            Pre::Component(_) if self.has_state => Some(Contract::V0_3),
            Pre::Runner(_) if self.needs.contains(&Capability::Directories) => Some(Contract::V0_4),
            Pre::Component(_) | Pre::Runner(_) => Some(Contract::V0_2),
            Pre::Redpanda(_) => None,
        }
    }

    /// Returns the template for instances of a producer or consumer plugin, or `None` for a transform.
    pub(crate) fn runner(&self) -> Option<&bindings::RunnerPre<StoreData>> {
        match &self.pre {
            Pre::Runner(pre) => Some(pre),
            Pre::Component(_) | Pre::Redpanda(_) => None,
        }
    }

    /// True if the plugin imports any of the functions for connectors.
    pub fn imports_connector(&self) -> bool {
        self.runner_imports(|name| name.starts_with("millstream:connector/"))
    }

    /// True if the plugin is a sink that can let the host schedule its records.
    pub fn uses_queue(&self) -> bool {
        self.runner_imports(|name| name.starts_with("millstream:queue/"))
    }

    /// True if the plugin is a sink that stores its offsets in another system, under progress keys.
    pub(crate) fn has_progress_keys(&self) -> bool {
        self.runner_imports(|name| name.starts_with("millstream:connector/progress@"))
    }

    /// True if the plugin is a source or sink that may have a check of its connection, and a warning.
    pub(crate) fn has_diagnostics(&self) -> bool {
        self.runner_exports("millstream:connector/diagnostics@0.5.0")
    }

    /// True if the plugin is a source that names its tables, or a sink that may refuse to copy them.
    pub fn knows_copies(&self) -> bool {
        self.runner_exports("millstream:copies/tables@0.6.0")
    }

    /// True if the plugin is a source or sink that can remove what it leaves in another system.
    pub(crate) fn cleans_up(&self) -> bool {
        self.runner_exports("millstream:cleanup/cleanup@0.7.0")
    }

    fn runner_exports(&self, name: &str) -> bool {
        self.runner().is_some_and(|pre| pre.instance_pre().component().get_export_index(None, name).is_some())
    }

    fn runner_imports(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.runner().is_some_and(|pre| {
            let component_type = pre.instance_pre().component().component_type();
            component_type.imports(&self.engine.engine).any(|(name, _)| is_wanted(name))
        })
    }

    /// Returns the imported interfaces that the plugin may use only if the pipeline grants them.
    pub fn needs(&self) -> &BTreeSet<Capability> {
        &self.needs
    }

    /// True if the plugin is a transform with state: it imports stores or timers.
    pub fn has_state(&self) -> bool {
        self.has_state
    }

    pub(crate) fn with_data_files(mut self, data_files: DataFiles) -> Self {
        self.data_files = data_files.into();
        if self.has_marker(GUESSED_TCP) {
            self.needs.remove(&Capability::Tcp);
        }
        self
    }

    /// True if the plugin imports TCP connections. If its build has only guessed that its code opens any, they are not
    /// among its needs: it runs without a grant, and each connection is then refused.
    pub(crate) fn may_connect(&self) -> bool {
        self.runner_imports(|name| name.starts_with("millstream:tcp/"))
    }

    /// Returns the same code as a plugin that gets neither stores nor timers.
    pub(crate) fn without_state(&self) -> Self {
        Self { has_state: false, has_timers: false, ..self.clone() }
    }

    /// True if the plugin imports the interface for concurrent HTTP calls.
    pub fn makes_calls(&self) -> bool {
        self.instance_pre().is_some_and(|pre| imports(&self.engine, pre, calls::INTERFACES))
    }

    /// True if the plugin's script makes no calls, although its engine imports them.
    pub(crate) fn leaves_calls_unused(&self) -> bool {
        self.has_marker(NO_CALLS)
    }

    fn has_marker(&self, path: &str) -> bool {
        self.has_data_files() && self.data_files.find(Default::default(), path).is_some()
    }

    pub fn has_data_files(&self) -> bool {
        !self.data_files.is_empty()
    }

    /// True if the plugin imports the schema registry.
    pub fn reads_schemas(&self) -> bool {
        self.reads_schemas
    }

    /// Returns the hash of the plugin's file, which identifies the plugin's version.
    pub fn sha256(&self) -> &[u8; 32] {
        &self.sha256
    }

    /// Returns the start of the hash, which is enough for people and for the metadata of an offset.
    pub fn version(&self) -> String {
        hex::encode(&self.sha256[..6])
    }
}

fn imports(engine: &EngineState, pre: &InstancePre<StoreData>, prefix: &str) -> bool {
    pre.component().component_type().imports(&engine.engine).any(|(name, _)| name.starts_with(prefix))
}

/// Plugins are equal if their files are.
impl PartialEq for Plugin {
    fn eq(&self, other: &Self) -> bool {
        self.sha256 == other.sha256
    }
}

impl std::fmt::Debug for Plugin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Plugin").field("version", &self.version()).field("form", &self.form()).finish()
    }
}

#[cfg(test)]
mod tests;
