//! `millstream pipeline schema`: prints the JSON Schema of pipeline files, with the `config:` of each plugin.

use std::path::PathBuf;

use clap::Args;
use millstream_pipelines::{PluginSchemas, config_schema};
use millstream_runtime::pipeline::BUILTIN;

use crate::input::pipeline_file::PipelineFile;
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::{self, Output};

#[derive(Debug, Args)]
pub(crate) struct PipelineSchemaArgs {
    /// A pipeline file. The schema then also describes the `config:` of the plugins that this file names
    file: Option<PathBuf>,

    #[command(flatten)]
    variables: VariableArgs,
}

pub(super) fn run(args: &PipelineSchemaArgs, output: &mut Output) -> Result<(), Failure> {
    let mut schemas = PluginSchemas::of_builtins();
    if let Some(file) = &args.file {
        add_plugins_of(&mut schemas, &PipelineFile::load(file, &args.variables)?)?;
    }
    output.line(format_args!("{:#}", schemas.into_schema()))
}

fn add_plugins_of(schemas: &mut PluginSchemas, file: &PipelineFile) -> Result<(), Failure> {
    for plugin in &file.spec.plugins {
        if !plugin.file.starts_with(BUILTIN) {
            match config_schema::read(&file.component(&plugin.file)?.bytes) {
                Some(schema) => drop(schemas.schemas.insert(plugin.file.clone(), schema)),
                None => output::remark(format_args!(
                    "{} has no schema of its config: derive ConfigSchema in Rust, or put config.schema.json beside plugin.toml",
                    plugin.file
                )),
            }
        }
        schemas.files.insert(plugin.name.clone(), plugin.file.clone());
    }
    Ok(())
}
