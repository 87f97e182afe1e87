//! Checks that a component follows the contract of `sdk/wit`: that it exports a form of a transform or `run`, and
//! imports only granted interfaces. Names are checked before compiling, types when the component is linked.

use std::collections::BTreeSet;

use millstream_base::gather::Gather as _;
use wasmtime::component::Component;

use super::outline::Outline;
use crate::grants::Capability;

/// The forms of a plugin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PluginForm {
    /// A transform that takes the records section and returns packed outputs.
    TransformBatch,
    /// A transform that takes and returns typed records.
    Transform,
    /// A producer or consumer plugin, which runs until it is told to stop.
    Run,
    /// A module of Redpanda's data transforms, which reads and writes record by record.
    RedpandaTransform,
}

/// The two interfaces with which a component can implement a transform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interface {
    TransformBatch,
    Transform,
}

/// The supported versions of the contract. A component's exports show the version that it was built against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub enum Contract {
    #[serde(rename = "0.1")]
    V0_1,
    #[serde(rename = "0.2")]
    V0_2,
    /// Has the exports of version 0.2, and state.
    #[serde(rename = "0.3")]
    V0_3,
    /// Has the exports of version 0.2, and directories.
    #[serde(rename = "0.4")]
    V0_4,
    /// Has the exports of version 0.2, and schemas, TCP or the functions for connectors.
    #[serde(rename = "0.5")]
    V0_5,
    /// Has the exports of version 0.2, and calls or the export for copies of tables.
    #[serde(rename = "0.6")]
    V0_6,
    /// Has the exports of version 0.2, and the queue.
    #[serde(rename = "0.8")]
    V0_8,
}

/// The exported interface that the host calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Export {
    pub(crate) contract: Contract,
    pub(crate) interface: Interface,
}

const TRANSFORM_BATCH: &str = "millstream:plugin/transform-batch@0.2.0";
const TRANSFORM: &str = "millstream:plugin/transform@0.2.0";
pub(crate) const TRANSFORM_BATCH_V0_1: &str = "millstream:plugin/transform-batch@0.1.0";
pub(crate) const TRANSFORM_V0_1: &str = "millstream:plugin/transform@0.1.0";

/// Every export that makes a component a transform. The host uses the first one that exists.
const TRANSFORMS: [(&str, Contract, Interface); 4] = [
    (TRANSFORM_BATCH, Contract::V0_2, Interface::TransformBatch),
    (TRANSFORM, Contract::V0_2, Interface::Transform),
    (TRANSFORM_BATCH_V0_1, Contract::V0_1, Interface::TransformBatch),
    (TRANSFORM_V0_1, Contract::V0_1, Interface::Transform),
];

/// Imports of any plugin: Millstream's own interfaces, secrets if they are granted, and the parts of WASI that the
/// standard libraries of languages need to start. The filesystem has only data files, and no sockets can be created.
const GRANTED: [&str; 14] = [
    "millstream:plugin/types@",
    "millstream:plugin/log@",
    "millstream:plugin/config@",
    "millstream:plugin/metrics@",
    "millstream:plugin/secrets@",
    "millstream:schemas/",
    "millstream:calls/",
    STATE,
    "wasi:cli/",
    "wasi:clocks/",
    "wasi:filesystem/",
    "wasi:io/",
    "wasi:random/",
    "wasi:sockets/",
];

/// Begins the names of the interfaces with which transforms keep state.
const STATE: &str = "millstream:state/";

/// Additional imports of producer and consumer plugins. Some of them must be granted.
const GRANTED_TO_RUN: [&str; 12] = [
    "millstream:plugin/timers@",
    "millstream:plugin/producer@",
    "millstream:plugin/consumer@",
    "millstream:plugin/positions@",
    "millstream:plugin/files@",
    "millstream:plugin/http@",
    "millstream:directories/",
    "millstream:tcp/",
    "millstream:queue/",
    "millstream:connector/",
    // Only the interfaces for outgoing requests, not those for a server.
    "wasi:http/types@0.2.",
    "wasi:http/outgoing-handler@0.2.",
];

/// The import with which a component says that it can be a source as well as a sink.
const ROLE: &str = "millstream:connector/role@";

const RUN: &str = "millstream:plugin/run@0.2.0";

/// Maximum number of imports or exports in an error. A hostile component can have thousands.
pub(super) const LISTED_MAX: usize = 20;

/// The reason why a component is not a plugin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ContractError {
    #[error("the component imports what plugins are not granted: {}", .imports.join(", "))]
    Imports { imports: Vec<String> },
    #[error("a transform can't import {}: only sources and sinks can", .imports.join(", "))]
    RunnerImports { imports: Vec<String> },
    #[error("a source or sink can't import {}: only transforms keep state", .imports.join(", "))]
    TransformImports { imports: Vec<String> },
    #[error(
        "the component exports none of {TRANSFORM_BATCH}, {TRANSFORM} and {RUN}; it exports {}",
        list(.exports)
    )]
    NoTransform { exports: Vec<String> },
    #[error("the component does not fit the contract: {message}")]
    Mismatch { message: String },
}

impl ContractError {
    pub(super) fn link(error: wasmtime::Error) -> Self {
        Self::Mismatch { message: format!("{error:#}") }
    }
}

/// Checks the names: all imports must be granted, and the host must know one of the exports.
pub(super) fn check_outline(outline: &Outline<'_>) -> Result<(), ContractError> {
    // Versions are ignored here. wasmtime decides which versions are compatible.
    let interface = |name: &str| name.split('@').next().unwrap_or_default().to_owned();
    let exports = |wanted: &str| outline.exports.iter().any(|name| interface(name) == interface(wanted));
    let (for_runners, unknown): (Vec<&str>, Vec<&str>) = outline
        .imports
        .iter()
        .copied()
        .filter(|name| !is_granted(name))
        .partition(|name| is_granted_to_run(name));
    let listed = |names: Vec<&str>| names.into_iter().take(LISTED_MAX).map(shown).collect();
    if !unknown.is_empty() {
        return Err(ContractError::Imports { imports: listed(unknown) });
    }
    if exports(RUN) {
        let of_state: Vec<&str> =
            outline.imports.iter().copied().filter(|name| name.starts_with(STATE)).collect();
        return match of_state.is_empty() {
            true => Ok(()),
            false => Err(ContractError::TransformImports { imports: listed(of_state) }),
        };
    }
    if !exports(TRANSFORM_BATCH) && !exports(TRANSFORM) {
        return Err(no_transform(outline.exports.iter().copied()));
    }
    match for_runners.is_empty() {
        true => Ok(()),
        false => Err(ContractError::RunnerImports { imports: listed(for_runners) }),
    }
}

/// True if the component is a producer or consumer plugin.
pub(super) fn is_runner(component: &Component) -> bool {
    component.get_export_index(None, RUN).is_some()
}

/// Returns the imports that must be granted.
pub(super) fn needs(component: &Component) -> BTreeSet<Capability> {
    let component_type = component.component_type();
    let imports = || component_type.imports(component.engine()).map(|(name, _)| name);
    let mut needs: BTreeSet<_> = imports().filter_map(Capability::of_import).gather();
    if imports().any(|name| name.starts_with(ROLE)) {
        needs.retain(|need| {
            !matches!(need, Capability::Consumer | Capability::Producer | Capability::Positions)
        });
    }
    needs
}

/// Returns the exported interface that the host calls.
pub(super) fn export(component: &Component) -> Result<Export, ContractError> {
    let mut transforms = TRANSFORMS.into_iter();
    let found = transforms.find(|(name, ..)| component.get_export_index(None, *name).is_some());
    match found {
        Some((_, contract, interface)) => Ok(Export { contract, interface }),
        None => {
            let component_type = component.component_type();
            Err(no_transform(component_type.exports(component.engine()).map(|(name, _)| name)))
        }
    }
}

fn no_transform<'a>(exports: impl Iterator<Item = &'a str>) -> ContractError {
    ContractError::NoTransform { exports: exports.take(LISTED_MAX).map(shown).collect() }
}

/// Escapes and shortens a name for an error message. The name has not been validated.
pub(super) fn shown(name: &str) -> String {
    const SHOWN_CHARS_MAX: usize = 100;
    name.chars().take(SHOWN_CHARS_MAX).flat_map(char::escape_debug).collect()
}

fn is_granted(import: &str) -> bool {
    GRANTED.iter().any(|granted| import.starts_with(granted))
}

fn is_granted_to_run(import: &str) -> bool {
    GRANTED_TO_RUN.iter().any(|granted| import.starts_with(granted))
}

fn list(names: &[String]) -> String {
    if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }
}
