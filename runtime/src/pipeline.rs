//! Pipelines: YAML files that users write. A file is checked as a whole before any part of it runs.
//!
//! ```text
//! text -> node (YAML with the position of every value) -> PipelineSpec -> plan -> validate -> Pipeline
//!                              problems are collected, each with file, line, column and remedy;
//!                              the check includes the other applied pipelines
//! ```

mod chains;
mod config_place;
mod diagnostics;
mod fields;
mod flow;
mod granted_paths;
mod idle_grants;
mod implied;
mod invisible;
mod keys;
mod level;
mod load;
mod look_ups;
mod narrowing;
mod node;
mod order;
mod passwords;
mod plan;
mod problem;
mod relations;
mod schema;
mod schema_files;
mod spec;
mod topics;
mod validate;
mod whole_arrays;
mod yaml;

pub use diagnostics::{
    StopWarnings, Stopping, captured_columns, captured_tables, check_connections, clean_up, compare,
    load_runners, load_writers, refusals, stop_warnings,
};
pub use flow::{flow_to, table_writers};
pub use granted_paths::replace_granted_paths;
pub use level::needs_of_level_2;
pub use load::{DirPlugins, OCI, PluginSource, PluginVersion, Versions};
pub use look_ups::unknown_tables;
pub use millstream_description::{
    Description, Earlier, Effect, Ends, Groups, Growth, KEY_FIELDS_HEADER, Reads, Takes,
};
pub use node::file_values;
pub use passwords::{PASSWORD_REMEDY, refuse_passwords};
pub use plan::{
    FoundColumns, Original, Outdated, OutdatedStages, Plan, Planned, Reading, Shuffle, Step, Upstream,
    input_kind, known_columns, make_plan, outdated_stages, release_0_3, upstream,
};
pub use problem::{Place, Problem, Severity, did_you_mean};
pub use schema::json_schema;
pub use schema_files::{SchemaFile, schema_files};
pub use spec::{
    BUILTIN, FunctionSpec, InlineOptions, OnErrorSpec, Optimize, PipelineSpec, PluginSpec, PluginUse,
    QueryPiece, ReferenceSpec, Repartition, SchemaSpec, SqlStage, StageDefinition, StdioConfig, StdioPart,
    TopicSpec, builtin_of, parse, parse_level_1, parse_planned, parse_yaml_1_1, unknown_builtin,
};
pub use topics::TopicCatalogue;
pub use validate::{Validated, World, validate};
pub use yaml::{yaml_error, yaml_options};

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
