//! `millstream plugin list --builtin`, and `builtin:NAME` in the place of a component's path.

use std::fs;
use std::path::Path;

use millstream_builtin::{BUILTINS, Builtin};
use millstream_pipelines::config_schema::{self, Setting};
use millstream_runtime::pipeline::{BUILTIN, unknown_builtin};
use serde::Serialize;

use crate::input::component::Component;
use crate::input::oci::{Puller, as_reference};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table};

/// A plugin that ships with this binary, with the keys of its `config`.
#[derive(Debug, Serialize)]
pub(super) struct Described {
    #[serde(flatten)]
    pub(super) plugin: &'static Builtin,
    settings: Vec<Setting>,
}

impl Described {
    pub(super) fn of(plugin: &'static Builtin) -> Self {
        Self { plugin, settings: config_schema::settings(&plugin.component()) }
    }
}

pub(super) fn list(output: &mut Output) -> Result<(), Failure> {
    let plugins: Vec<Described> = BUILTINS.iter().map(Described::of).collect();
    let mut table = Table::new(["PLUGIN", "ROLE", "DESCRIPTION"]);
    for Described { plugin, settings } in &plugins {
        let settings: Vec<&str> = settings.iter().map(|setting| setting.name.as_str()).collect();
        table.row([&plugin.reference(), &plugin.role, &plugin.description]);
        table.row([&"", &"", &format!("config: {}", settings.join(", "))]);
    }
    let hint = "`millstream plugin inspect builtin:NAME` describes each setting";
    output.result(&plugins, format_args!("{table}\n{hint}"))
}

/// Returns the plugin that `path` names as `builtin:NAME`, if it does.
pub(super) fn named(path: &Path) -> Result<Option<&'static Builtin>, Failure> {
    let name = path.to_str().and_then(|path| path.strip_prefix(BUILTIN));
    name.map(find).transpose().map_err(Failure::Usage)
}

/// Returns the plugin with this name, or an error that suggests the nearest name or lists all names.
fn find(name: &str) -> Result<&'static Builtin, String> {
    millstream_builtin::find(name).ok_or_else(|| {
        let (message, remedy) = unknown_builtin(name, &millstream_builtin::names());
        format!("{message}; {remedy}")
    })
}

/// Reads the component that an argument names: a file, a plugin that ships with this binary, or one in a registry.
pub(super) fn read(path: &Path) -> Result<Component, Failure> {
    if let Some(reference) = as_reference(path) {
        return Ok(Component::of_artifact(reference, Puller::default().pull(reference)?));
    }
    let bytes = match named(path)? {
        Some(builtin) => builtin.component(),
        None => fs::read(path).map_err(Failure::reading(path))?,
    };
    Ok(Component::of_file(path, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_is_an_error_that_suggests_names() {
        assert_eq!(find("mask").unwrap().reference(), format!("{BUILTIN}mask"));
        assert_eq!(
            find("masks").unwrap_err(),
            "there is no built-in plugin \"masks\"; did you mean \"mask\"?"
        );
        let all = find("avro-to-parquet").unwrap_err();
        assert!(BUILTINS.iter().all(|builtin| all.contains(builtin.name)), "{all}");
    }
}
