//! `millstream pipeline schema`: prints the JSON Schema of pipeline files, with the `config:` of each plugin.

mod variables;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use millstream_builtin::BUILTINS;
use millstream_runtime::pipeline::{BUILTIN, DirPlugins, PluginSource as _, json_schema};
use serde_json::{Map, Value, json};

use crate::cli::plugin::config_schema;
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

/// The schemas of plugins, and the texts by which a pipeline file refers to the plugins.
#[derive(Default)]
struct Configs {
    /// By the plugin's `file:`.
    schemas: BTreeMap<String, Map<String, Value>>,
    /// The `file:` of each name that may follow `plugin:`.
    files: BTreeMap<String, String>,
}

pub(super) fn run(args: &PipelineSchemaArgs, output: &mut Output) -> Result<(), Failure> {
    let mut configs = Configs::default();
    for builtin in &BUILTINS {
        configs
            .schemas
            .extend(config_schema::read(builtin.component).map(|schema| (builtin.reference(), schema)));
        configs.files.insert(builtin.reference(), builtin.reference());
    }
    if let Some(file) = &args.file {
        configs.add_those_of(file, &args.variables)?;
    }
    output.line(format_args!("{:#}", configs.into_schema()))
}

impl Configs {
    fn add_those_of(&mut self, file: &Path, variables: &VariableArgs) -> Result<(), Failure> {
        let PipelineFile { spec, dir, .. } = PipelineFile::load(file, variables)?;
        let plugins = DirPlugins { dir };
        for plugin in spec.plugins {
            if !plugin.file.starts_with(BUILTIN) {
                let unreadable = |source| Failure::Input { path: plugins.dir.join(&plugin.file), source };
                match config_schema::read(&plugins.read(&plugin.file).map_err(unreadable)?) {
                    Some(schema) => drop(self.schemas.insert(plugin.file.clone(), schema)),
                    None => output::remark(format_args!(
                        "{} has no schema of its config: derive ConfigSchema in Rust, or put config.schema.json beside plugin.toml",
                        plugin.file
                    )),
                }
            }
            self.files.insert(plugin.name, plugin.file);
        }
        Ok(())
    }

    fn into_schema(self) -> Value {
        let mut whole = json_schema();
        refer_to_configs(&mut whole);
        let definitions = &mut whole["$defs"];
        definitions["pluginName"]["examples"] = self.files.keys().cloned().collect();
        let (mut by_name, mut by_file) = (Vec::new(), Vec::new());
        for (file, mut schema) in self.schemas {
            let name = match file.strip_prefix(BUILTIN) {
                Some(name) => format!("config-{name}"),
                None => format!("config-{}", by_file.len()),
            };
            // References inside the plugin's schema then start from that schema.
            if schema.contains_key("$defs") || schema.contains_key("definitions") {
                schema.entry("$id").or_insert_with(|| format!("urn:millstream:{name}").into());
            }
            let rule = |key: &str, values: Vec<&String>| {
                json!({
                    "if": { "required": [key], "properties": { key: { "enum": values } } },
                    "then": { "properties": { "config": { "$ref": format!("#/$defs/{name}") } } },
                })
            };
            by_name.push(rule(
                "plugin",
                self.files.iter().filter(|pair| *pair.1 == file).map(|pair| pair.0).collect(),
            ));
            by_file.push(rule("file", vec![&file]));
            definitions[name] = schema.into();
        }
        definitions["configOfPlugin"] = json!({ "allOf": by_name });
        definitions["configOfFile"] = json!({ "allOf": by_file });
        variables::allow(&mut whole);
        whole
    }
}

/// Finds each object with a plugin and a `config`, and makes the one depend on the other.
fn refer_to_configs(schema: &mut Value) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(refer_to_configs),
        Value::Object(members) => members.values_mut().for_each(refer_to_configs),
        _ => {}
    }
    for (key, rules) in [("plugin", "#/$defs/configOfPlugin"), ("file", "#/$defs/configOfFile")] {
        if schema["properties"]["config"].is_object() && schema["properties"][key].is_object() {
            schema["allOf"] = json!([{ "$ref": rules }]);
        }
    }
}
