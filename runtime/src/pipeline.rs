//! Pipelines: YAML files that users write. A file is checked as a whole before any part of it runs.
//!
//! ```text
//! text -> PipelineSpec -> descriptions -> Plan -> validate -> Pipeline
//! ```
//!
//! `millstream_planner` parses and plans. This module has the steps that run plugins.

mod chains;
mod descriptions;
mod diagnostics;
mod flow;
mod idle_grants;
mod keys;
mod load;
mod narrowing;
mod ordered;
mod validate;
mod whole_arrays;

pub use descriptions::{Planned, make_plan};
pub use diagnostics::{
    StopWarnings, Stopping, captured_columns, captured_tables, check_connections, clean_up, compare,
    load_runners, load_writers, refusals, stop_warnings,
};
pub use flow::{flow_to, table_writers};
pub use load::{DirPlugins, OCI, PluginSource, PluginVersion, Versions};
pub use millstream_description::{
    Description, Earlier, Effect, Ends, Groups, Growth, KEY_FIELDS_HEADER, Reads, Takes, Waits,
};
pub use millstream_planner::pipeline::granted_paths::replace_granted_paths;
pub use millstream_planner::pipeline::level::needs_of_level_2;
pub use millstream_planner::pipeline::look_ups::unknown_tables;
pub use millstream_planner::pipeline::node::file_values;
pub use millstream_planner::pipeline::passwords::{PASSWORD_REMEDY, refuse_passwords};
pub use millstream_planner::pipeline::plan::{
    FormerOutput, FoundColumns, Original, Outdated, OutdatedStages, Plan, Reading, Rules, Shuffle, Step,
    Upstream, input_kind, known_columns, outdated_stages, outputs_of, release_0_3, upstream,
    with_key_writers,
};
pub use millstream_planner::pipeline::problem::{Place, Problem, Severity, did_you_mean};
pub use millstream_planner::pipeline::schema::json_schema;
pub use millstream_planner::pipeline::schema_files::{SchemaFile, schema_files};
pub use millstream_planner::pipeline::spec::{
    BUILTIN, Checkpoints, FunctionSpec, InlineOptions, OnErrorSpec, Optimize, PipelineSpec, PluginSpec,
    PluginUse, QueryPiece, ReferenceSpec, Repartition, SchemaSpec, SqlStage, StageDefinition, StdioConfig,
    StdioPart, TopicSpec, builtin_of, parse, parse_level_1, parse_planned, parse_queue, parse_yaml_1_1,
    unknown_builtin,
};
pub use millstream_planner::pipeline::topics::TopicCatalogue;
pub use millstream_planner::pipeline::yaml::{yaml_error, yaml_options};
pub use ordered::{ordered_rows, unordered_inputs_before};
pub use validate::{Validated, World, validate};

use crate::inline::InlineSpec;
use crate::stage::StageSpec;

/// A pipeline that can run: its plugins are compiled and have accepted their configuration.
#[derive(Debug, Clone)]
pub struct Pipeline {
    pub name: String,
    /// Topics that are created if they do not exist.
    pub topics: Vec<TopicSpec>,
    pub stages: Vec<StageSpec>,
    /// Ingests and views.
    pub inlines: Vec<InlineSpec>,
}

impl Pipeline {
    /// Returns the topics of the file that the query of a piece reads.
    pub fn query_inputs(&self, piece: &StageSpec) -> Vec<std::sync::Arc<str>> {
        piece.query_inputs(&self.stages)
    }
}

#[cfg(test)]
mod tests;
