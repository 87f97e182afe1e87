//! The parts of a pipeline file that brokers of cluster level 1 would refuse or misread.

use millstream_units::{Unit, has_suffix};

use super::node::{self, Node, Value};
use super::plan::release_0_3::OLD_SETTINGS;
use super::problem::{Place, Problems};
use super::spec::{BUILTIN, parse_level_1};
use super::yaml::yaml_options;

/// The keys that the parts of a pipeline have had since level 2.
const NEW_KEYS: [&str; 3] = ["time", "idle", "was"];

/// Returns the name and the place of each thing in a file that needs level 2. Its mistakes are left to the parser.
pub fn needs_of_level_2(text: &str) -> Vec<(String, Place)> {
    let mut needs = Vec::new();
    let root = node::parse(text, yaml_options(), &mut Problems::new(""));
    let sections = root.iter().flat_map(entries).filter(|(name, ..)| !matches!(*name, "topics" | "plugins"));
    let parts = sections.flat_map(|(_, _, section)| entries(section));
    for (key, place, value) in parts.flat_map(|(_, _, part)| entries(part)) {
        match (key, &value.value) {
            ("by", Value::Map(_)) => needs.push(("\"by\" for each input".to_owned(), place)),
            ("by", _) if names_key(value) => needs.push(("\"by: $key\"".to_owned(), place)),
            _ if NEW_KEYS.contains(&key) => needs.push((format!("{key:?}"), place)),
            _ => needs.extend(suffix_of(key, value)),
        }
    }
    for (section, mapping) in [("topics", "config"), ("plugins", "limits")] {
        let declared = root.iter().flat_map(|root| entries_of(root, section));
        let values = declared.flat_map(|(_, _, declared)| entries_of(declared, mapping));
        needs.extend(values.filter_map(|(key, _, value)| suffix_of(key, value)));
    }
    let Ok(spec) = parse_level_1("", text) else { return needs };
    for used in spec.stages.iter().flat_map(|stage| &stage.plugins) {
        let Some(plugin) = spec.plugins.iter().find(|plugin| plugin.name == used.name) else { continue };
        let Some(builtin) = plugin.file.strip_prefix(BUILTIN) else { continue };
        let config = used.config.as_ref().unwrap_or(&plugin.config).as_object();
        let suffixes = config.into_iter().flatten().filter_map(|(key, value)| suffix(key, value.as_str()?));
        needs.extend(suffixes.map(|what| (format!("{what} of {}", plugin.file), used.place)));
        let Some((_, old)) = OLD_SETTINGS.iter().find(|(name, _)| *name == builtin) else { continue };
        let settings = config.into_iter().flat_map(|config| config.keys());
        let new = settings.filter(|setting| old.split(' ').all(|old| old != *setting));
        needs.extend(new.map(|setting| (format!("the setting {setting:?} of {}", plugin.file), used.place)));
    }
    needs
}

fn entries(node: &Node) -> impl Iterator<Item = (&str, Place, &Node)> {
    node.entries().iter().map(|(key, value)| (key.name.as_str(), key.place, value))
}

/// Returns the entries of the mapping that `node` has under `key`.
fn entries_of<'a>(node: &'a Node, key: &'a str) -> impl Iterator<Item = (&'a str, Place, &'a Node)> {
    entries(node).filter(move |(name, ..)| *name == key).flat_map(|(_, _, mapping)| entries(mapping))
}

/// Describes a value like `30s` or `50MiB`, if level 1 takes only a number for its key.
fn suffix(key: &str, value: &str) -> Option<String> {
    (Unit::of_key(key).is_some() && has_suffix(value.trim()))
        .then(|| format!("the unit in \"{key}: {value}\""))
}

fn suffix_of(key: &str, value: &Node) -> Option<(String, Place)> {
    let Value::String(text) = &value.value else { return None };
    Some((suffix(key, text)?, value.place))
}

fn names_key(by: &Node) -> bool {
    match &by.value {
        Value::String(field) => field == "$key",
        Value::List(fields) => fields.iter().any(names_key),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(stage: &str, expected: &[&str]) {
        let plugins = "plugins: {time: {file: builtin:filter, config: {field: a, regex: b}}}";
        let text = format!("pipeline: p\n{plugins}\nstages: {{was: {{from: a, to: b, {stage}}}}}");
        assert_eq!(needs_of_level_2(&text).into_iter().map(|(what, _)| what).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn only_new_keys_and_new_settings_need_level_2() {
        check("by: [time, idle], plugin: builtin:aggregate, config: {by: a, window: 1m}", &[]);
        check("time: a, idle: 1m, was: old", &["\"time\"", "\"idle\"", "\"was\""]);
        check("by: {a: id}", &["\"by\" for each input"]);
        check("by: [shop, $key]", &["\"by: $key\""]);
        check(
            "plugin: builtin:aggregate, config: {zone: UTC}",
            &["the setting \"zone\" of builtin:aggregate"],
        );
        check("plugin: time", &["the setting \"regex\" of builtin:filter"]);
    }

    #[test]
    fn units_need_level_2_where_level_1_takes_numbers() {
        check("retry_backoff_ms: 1000", &[]);
        check("retry_backoff_ms: 1s", &["the unit in \"retry_backoff_ms: 1s\""]);
        let text = "pipeline: p\ntopics: {b: {config: {retention.ms: 7d}}}\n\
                    plugins: {own: {file: own.wasm, limits: {memory_bytes_max: 50MiB}, config: {wait_ms: 1s}}}\n\
                    stages: {s: {from: a, to: b, plugin: own}}\n\
                    sinks: {hook: {from: b, plugin: builtin:webhook, config: {timeout_ms: 5s}}}";
        let needs: Vec<String> = needs_of_level_2(text).into_iter().map(|(what, _)| what).collect();
        let expected = [
            "the unit in \"retention.ms: 7d\"",
            "the unit in \"memory_bytes_max: 50MiB\"",
            "the unit in \"timeout_ms: 5s\" of builtin:webhook",
        ];
        assert_eq!(needs, expected);
    }
}
