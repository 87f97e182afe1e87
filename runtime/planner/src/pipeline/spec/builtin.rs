//! Built-in plugins, which are part of the binary. A pipeline refers to one as `builtin:NAME`, instead of a
//! component's path or a plugin's name.
//!
//! The parser accepts any name, so that a broker can read a pipeline that a broker of another release has applied.
//! Unknown names are reported when a pipeline is applied.

use serde_json::Value;

use super::super::problem::{Place, Problems, did_you_mean};
use super::{PluginSpec, PluginUse, StageDefinition, check_name};

/// Prefix of a built-in plugin's name.
pub const BUILTIN: &str = "builtin:";

impl PluginSpec {
    /// Returns true if a stage names the plugin as `builtin:NAME` and `plugins` does not declare it.
    pub fn is_implied(&self) -> bool {
        self.place == self.file_place
    }
}

/// Returns the name of the built-in plugin that a stage uses, and its configuration in the file. The name is empty for other
/// plugins.
pub fn builtin_of<'a>(used: &'a PluginUse, plugins: &'a [PluginSpec]) -> (&'a str, &'a Value) {
    let name = used.name.strip_prefix(BUILTIN).unwrap_or(&used.name);
    let declared = plugins.iter().find(|plugin| plugin.name == name);
    let file = declared.map_or(&used.name, |declared| &declared.file);
    let config = used.config.as_ref().or(declared.map(|declared| &declared.config));
    (file.strip_prefix(BUILTIN).unwrap_or_default(), config.unwrap_or(&Value::Null))
}

/// Declares the plugins that stages name as `builtin:NAME`, as `NAME: builtin:NAME` under `plugins` would.
pub(super) fn declare(
    plugins: &mut Vec<PluginSpec>,
    stages: &mut [StageDefinition],
    problems: &mut Problems,
) {
    for used in stages.iter_mut().flat_map(|stage| &mut stage.plugins) {
        let Some(name) = used.name.strip_prefix(BUILTIN).map(str::to_owned) else { continue };
        match plugins.iter().find(|plugin| plugin.name == name) {
            None => {
                check_name(&name, "plugin", used.place, problems);
                plugins.push(PluginSpec::new(&name, used.place, &used.name, used.place));
            }
            Some(declared) if declared.file != used.name => {
                report_other(declared, &used.name, used.place, problems);
            }
            Some(_) => {}
        }
        used.name = name;
    }
}

/// A plugin name must refer to one file, because metrics, the status and `plugin deploy` identify a plugin by its
/// name.
fn report_other(declared: &PluginSpec, builtin: &str, place: Place, problems: &mut Problems) {
    let PluginSpec { name, file, .. } = declared;
    let message = format!("{builtin:?} needs the plugin name {name:?}, which \"plugins\" gives to {file:?}");
    problems.error(place, message, Some(format!("rename the plugin {name:?} in \"plugins\"")));
}

/// Returns the message and the remedy for a name that is none of the `known` ones.
pub fn unknown_builtin(name: &str, known: &[&str]) -> (String, String) {
    let remedy = did_you_mean(name, known.iter().copied());
    let remedy = remedy.unwrap_or_else(|| format!("built-in plugins: {}", known.join(", ")));
    (format!("there is no built-in plugin {name:?}"), remedy)
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    fn plugins(text: &str) -> Vec<(String, String)> {
        let spec = parse("p.yaml", text).unwrap();
        assert!(spec.stages.iter().flat_map(|stage| &stage.plugins).all(|used| used.name == "mask"));
        spec.plugins.into_iter().map(|plugin| (plugin.name, plugin.file)).collect()
    }

    #[test]
    fn a_builtin_plugin_is_declared_where_a_part_names_it() {
        let mask = [("mask".to_owned(), "builtin:mask".to_owned())];
        for text in [
            "pipeline: p\nviews: {a: {from: t, plugin: builtin:mask}, b: {from: t, plugins: [builtin:mask]}}",
            "pipeline: p\nviews: {a: {from: t, plugins: [{plugin: builtin:mask, config: {}}]}}",
            "pipeline: p\nplugins: {mask: builtin:mask}\nviews: {a: {from: t, plugin: mask}}",
            "pipeline: p\nplugins: {mask: {file: builtin:mask}}\nviews: {a: {from: t, plugin: builtin:mask}}",
        ] {
            assert_eq!(plugins(text), mask, "{text}");
        }
    }

    #[test]
    fn a_plugin_name_refers_to_only_one_file() {
        let text = "pipeline: p\nplugins: {mask: mine.wasm}\nviews: {a: {from: t, plugin: builtin:mask}}";
        let problems = parse("p.yaml", text).unwrap_err();
        let expect = "p.yaml:3:30: error: \"builtin:mask\" needs the plugin name \"mask\", which \"plugins\" gives to \
                      \"mine.wasm\"; rename the plugin \"mask\" in \"plugins\"";
        assert_eq!(problems.iter().map(ToString::to_string).collect::<Vec<_>>(), [expect]);
    }

    #[test]
    fn an_unknown_name_lists_the_nearest_or_all() {
        let remedy = |name| unknown_builtin(name, &["filter", "mask"]).1;
        assert_eq!(remedy("fliter"), "did you mean \"filter\"?");
        assert_eq!(remedy("avro-to-json"), "built-in plugins: filter, mask");
    }
}
