//! Checks the imports between the modules of a crate: no circles in any crate, and the layers of the largest ones.

use std::collections::BTreeSet;

use crate::layers;
use crate::workspace::{CRATES, Graph, SOURCES, assert_none, reachable};

#[test]
fn no_modules_import_each_other() {
    let mut violations = Vec::new();
    for folder in CRATES.folders.values().filter(|folder| !is_guest(folder)) {
        let imports = imports_of(folder);
        for (module, imported) in &imports {
            for other in imported.iter().filter(|other| reachable(&imports, other).contains(module.as_str()))
            {
                violations.push(format!("{folder}: {module} imports {other}, which leads back to it"));
            }
        }
    }
    assert_none(&violations);
}

/// Returns true for the crates that run inside the sandbox only.
fn is_guest(folder: &str) -> bool {
    let homes = ["plugins/", "sdk/conformance/", "sdk/rust", "tests/guests/"];
    folder != "plugins/builtin" && homes.iter().any(|home| folder.starts_with(home))
}

#[test]
fn modules_import_only_lower_layers() {
    assert_none(&[check_layers("broker", layers::BROKER), check_layers("runtime", layers::RUNTIME)].concat());
}

/// Returns the differences between the modules of a crate and its table of layers.
fn check_layers(folder: &str, layers: &[(&str, &str)]) -> Vec<String> {
    let mut imports = imports_of(folder);
    let mut violations = Vec::new();
    for (layer, (module, listed)) in layers.iter().enumerate() {
        // A module that is taken from another crate has no files here.
        let found = imports.remove(*module).unwrap_or_default();
        let listed: BTreeSet<_> = listed.split_whitespace().map(str::to_owned).collect();
        for import in found.difference(&listed) {
            violations.push(format!("{folder}: {module} must not import {import}"));
        }
        for import in listed.difference(&found) {
            violations.push(format!("{folder}: {module} does not import {import}: take it off the list"));
        }
        for import in
            listed.iter().filter(|import| layers[layer + 1..].iter().all(|(below, _)| below != import))
        {
            violations
                .push(format!("{folder}: {module} is listed to import {import}, which is not below it"));
        }
    }
    violations.extend(imports.keys().map(|module| format!("{folder}: {module} has no layer")));
    violations
}

/// Returns the top modules of a crate, each with the others that it imports. Imports of tests are not included.
fn imports_of(folder: &str) -> Graph {
    let home = if folder == "." { "src/".to_owned() } else { format!("{folder}/src/") };
    let mut imports = Graph::new();
    for file in SOURCES.iter().filter(|file| !file.is_test()) {
        let Some(path) = file.path.strip_prefix(&home) else { continue };
        let names: Vec<_> = path.trim_end_matches(".rs").split('/').collect();
        if ["lib", "main"].contains(&names[0]) {
            continue;
        }
        let code = file.code().collect::<Vec<_>>().join("\n");
        // As many times `super` as the file is deep lead to the crate's root, too.
        let code = code.replace(&format!("use {}", "super::".repeat(names.len())), "use crate::");
        let found = code.split("crate::").skip(1).flat_map(first_names).filter(|name| *name != names[0]);
        imports.entry(names[0].to_owned()).or_default().extend(found.map(str::to_owned));
    }
    imports
}

/// Returns the first name of a path, or of each path in a group like `{a::b, c}`.
fn first_names(path: &str) -> Vec<&str> {
    let mut starts = vec![0];
    if path.starts_with('{') {
        let mut depth = 0;
        for (at, character) in path.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (0, _) => break,
                (1, '{' | ',') => starts.push(at + 1),
                _ => {}
            }
        }
    }
    let is_end = |character: char| !character.is_alphanumeric() && character != '_';
    let names = starts.into_iter().filter_map(|start| path[start..].trim_start().split(is_end).next());
    names.filter(|name| !name.is_empty()).collect()
}

#[test]
fn groups_of_imports_are_read() {
    assert_eq!(first_names("log::{Log, dir};"), ["log"]);
    assert_eq!(first_names("{\n    log::{Log, dir},\n    peer,\n}; use other::{a, b};"), ["log", "peer"]);
}
