//! Replaces the paths in the grants of a pipeline's file. All lines keep their numbers.

use std::collections::BTreeMap;

use super::node::{self, Node};
use super::problem::Problems;
use super::yaml::yaml_options;

/// The grants that are maps from a name to a path.
const GRANTS_OF_PATHS: [&str; 3] = ["files", "read", "write"];

/// Returns the text with the result of `replace` in the place of each granted path. A path stays if it spans lines, or
/// if `replace` returns none.
pub fn replace_granted_paths(text: &str, replace: impl Fn(&str) -> Option<String>) -> String {
    let root = node::parse(text, yaml_options(), &mut Problems::new(""));
    let plugins = root.iter().filter_map(|root| root.get("plugins")).flat_map(Node::values);
    let grants = plugins.filter_map(|plugin| plugin.get("grants"));
    let paths =
        grants.flat_map(|all| GRANTS_OF_PATHS.map(|key| all.get(key))).flatten().flat_map(Node::values);
    // An anchor and its aliases have the same place.
    let mut replacements = BTreeMap::new();
    for node in paths {
        let (Some(path), Some(written)) = (node.name(), text.get(node.span.clone())) else { continue };
        let is_whole = written == path || written.starts_with(['"', '\'']);
        if let Some(new) = replace(path).filter(|_| is_whole && !written.contains('\n')) {
            replacements.insert(node.span.start, (node.span.end, serde_json::Value::from(new).to_string()));
        }
    }
    let mut text = text.to_owned();
    for (start, (end, new)) in replacements.into_iter().rev() {
        text.replace_range(start..end, &new);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    #[test]
    fn paths_are_replaced_however_they_are_written() {
        let text = "pipeline: p # größe\r\nplugins:\r\n  a:\r\n    file: a.wasm\r\n    grants: &g\r\n      files:\r\n        \
                    x: ä b.csv # c\r\n        y: 'it''s'\r\n  b: {file: a.wasm, grants: {files: {z: \"../z\", n: 2026}}}\r\n  \
                    c: {file: a.wasm, grants: *g}\r\nsources: {s: {plugin: a, to: t}}";
        let replaced = replace_granted_paths(text, |path| Some(format!("/d/{path}")));
        assert_eq!(replaced.lines().count(), text.lines().count());
        let spec = parse("p.yaml", &replaced).unwrap();
        let paths: Vec<_> = spec.plugins.iter().flat_map(|plugin| plugin.grants.files.values()).collect();
        assert_eq!(paths, ["/d/ä b.csv", "/d/it's", "/d/2026", "/d/../z", "/d/ä b.csv", "/d/it's"]);
    }
}
