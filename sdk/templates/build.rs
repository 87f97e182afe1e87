//! Embeds the files that `millstream plugin new` writes: the templates, the contract and the SDKs'
//! sources, which are on no registry.
//!
//! The generated `OUT_DIR/templates.rs` is a list of (folder, files), where each file is a path and a range of the
//! text in `OUT_DIR/templates.zst`. The folder of a template is its path two levels below `sdk/templates`, such as
//! `rust/any` or `roles/sink`.

use std::env;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

/// The crates of the SDK, each with its folder in a new project.
const CRATES: [(&str, &str); 6] = [
    ("sdk/rust", "sdk"),
    ("sdk/rust/macros", "sdk-macros"),
    ("sdk/description", "description"),
    ("sdk/record", "record"),
    ("sdk/units", "units"),
    ("sdk/value", "value"),
];
/// The folder of a new project that holds the crates of the SDK.
const VENDOR: &str = "millstream";
/// The contract that plugins are built against.
const CONTRACT: &str = "sdk/wit/0.2";
/// The package of the contract for transforms with state.
const STATE: &str = "sdk/wit/0.3";
/// The package of the contract for sources and sinks with directories.
const DIRECTORIES: &str = "sdk/wit/0.4";
/// The packages of the contract for schemas, TCP and connectors, each in a folder.
const CONNECTIONS: &str = "sdk/wit/0.5";
/// The package of the contract for sources and sinks that copy tables.
const COPIES: &str = "sdk/wit/0.6/copies";
/// The package of the contract for sources and sinks that leave things in other systems.
const CLEANUP: &str = "sdk/wit/0.7/cleanup";
/// The package of the contract for sinks whose records the host schedules.
const QUEUE: &str = "sdk/wit/0.8/queue";
/// The package of the contract with which a plugin describes itself.
const PLAN: &str = "sdk/wit/0.6/plan";
/// The files and folders of the other SDKs that a project does not get: their tests, and what tools leave behind.
const LEFT_OUT: [&str; 7] =
    ["test", "tests", "node_modules", "package-lock.json", "__pycache__", "dist", "build"];

/// Files of a new project: the path of each in the project, and the file that has its text.
type Files = Vec<(String, PathBuf)>;

fn main() {
    // Cargo fails and shows this line alone. If the script itself failed, cargo would show all its output.
    if let Err(message) = build() {
        println!("cargo::error={message}");
    }
}

fn build() -> Result<(), String> {
    let directory = |variable| {
        env::var_os(variable).map(PathBuf::from).ok_or(format!("{variable} is not set: build with cargo"))
    };
    let home = directory("CARGO_MANIFEST_DIR")?;
    let root = home.ancestors().nth(2).ok_or("the workspace is not two levels above this crate")?;
    embed(root, &directory("OUT_DIR")?)
}

fn embed(root: &Path, out: &Path) -> Result<(), String> {
    let mut folders: Vec<(String, Files)> = Vec::new();
    let groups = entries(&root.join("sdk/templates"))?;
    for group in groups.into_iter().filter(|path| path.is_dir() && name(path) != "src") {
        for folder in entries(&group)? {
            let mut files = Files::new();
            collect(&folder, "", &mut files)?;
            folders.push((format!("{}/{}", name(&group), name(&folder)), files));
        }
    }
    share_roles(&mut folders);
    let mut wit = Files::new();
    collect(&root.join(CONTRACT), "wit", &mut wit)?;
    collect(&root.join(CONNECTIONS).join("schemas"), "wit/deps/schemas", &mut wit)?;
    folders.push(("wit".to_owned(), wit));
    let mut runners = Files::new();
    collect(&root.join(DIRECTORIES), "wit/deps/directories", &mut runners)?;
    collect(&root.join(COPIES), "wit/deps/copies", &mut runners)?;
    for package in ["connector", "tcp"] {
        collect(&root.join(CONNECTIONS).join(package), &format!("wit/deps/{package}"), &mut runners)?;
    }
    folders.push(("runners".to_owned(), runners));
    let mut state = Files::new();
    // The tools of all languages look for other packages there.
    collect(&root.join(STATE), "wit/deps/state", &mut state)?;
    folders.push(("state".to_owned(), state));
    folders.push(("sdk".to_owned(), sdk(root, out)?));
    for language in ["js", "python", "go"] {
        let mut files = Files::new();
        collect(&root.join("sdk").join(language), "millstream-sdk", &mut files)?;
        files.retain(|(path, _)| !path.split('/').any(is_left_out));
        folders.push((format!("{language}/sdk"), files));
    }
    write(folders, out)
}

/// Moves the files of each role into its templates. A template's own file replaces the role's file with that path.
fn share_roles(folders: &mut [(String, Files)]) {
    let mut roles: Vec<(String, Files)> = Vec::new();
    for (folder, files) in folders.iter_mut() {
        if let Some(role) = folder.strip_prefix("roles/") {
            roles.push((role.to_owned(), std::mem::take(files)));
        }
    }
    for (folder, files) in folders {
        let Some((group, role)) = folder.split_once('/') else { continue };
        let is_language = !["roles", "worlds"].contains(&group);
        let shared = roles.iter().filter(|(of, _)| is_language && of == role).flat_map(|(_, shared)| shared);
        for file in shared {
            if files.iter().all(|(path, _)| *path != file.0) {
                files.push(file.clone());
            }
        }
    }
}

fn write(folders: Vec<(String, Files)>, out: &Path) -> Result<(), String> {
    let mut source = "&[\n".to_owned();
    let mut texts = String::new();
    for (folder, files) in folders {
        writeln!(source, "    ({folder:?}, &[").map_err(|error| error.to_string())?;
        for (path, file) in files {
            let start = texts.len();
            texts += &read(&file)?;
            // Cargo would take a file that this script has written as changed, and run the script again.
            if !file.starts_with(out) {
                watch(&file);
            }
            writeln!(source, "        ({path:?}, {start}..{}),", texts.len())
                .map_err(|error| error.to_string())?;
        }
        source.push_str("    ]),\n");
    }
    source.push_str("]\n");
    zstd::bulk::compress(texts.as_bytes(), zstd::DEFAULT_COMPRESSION_LEVEL)
        .and_then(|compressed| fs::write(out.join("templates.zst"), compressed))
        .and_then(|()| fs::write(out.join("templates.rs"), source))
        .map_err(|error| format!("can't write to {}: {error}", out.display()))
}

fn is_left_out(name: &str) -> bool {
    LEFT_OUT.contains(&name)
        || name.starts_with('.')
        || name.ends_with("_test.go")
        || name.ends_with(".egg-info")
}

/// Returns the files of the Rust SDK as a project vendors them. Cargo can build them without this repository's workspace.
fn sdk(root: &Path, out: &Path) -> Result<Files, String> {
    let mut files = vec![
        ("rust-toolchain.toml".to_owned(), root.join("rust-toolchain.toml")),
        (format!("{VENDOR}/LICENSE"), root.join("LICENSE")),
    ];
    // These copies are for people to read: the SDK already has the bindings that are generated from them.
    collect(&root.join(CONTRACT), &format!("{VENDOR}/wit/0.2"), &mut files)?;
    collect(&root.join(STATE), &format!("{VENDOR}/wit/0.3"), &mut files)?;
    collect(&root.join(DIRECTORIES), &format!("{VENDOR}/wit/0.4"), &mut files)?;
    collect(&root.join(CONNECTIONS), &format!("{VENDOR}/wit/0.5"), &mut files)?;
    collect(&root.join(COPIES), &format!("{VENDOR}/wit/0.6/copies"), &mut files)?;
    collect(&root.join(CLEANUP), &format!("{VENDOR}/wit/0.7/cleanup"), &mut files)?;
    collect(&root.join(QUEUE), &format!("{VENDOR}/wit/0.8/queue"), &mut files)?;
    collect(&root.join(PLAN), &format!("{VENDOR}/wit/0.6/plan"), &mut files)?;
    let workspace = read_toml(&root.join("Cargo.toml"))?;
    for (home, folder) in CRATES {
        let manifest = manifest(&workspace, &read_toml(&root.join(home).join("Cargo.toml"))?)?;
        let text = toml::to_string(&manifest).map_err(|error| format!("{home}/Cargo.toml: {error}"))?;
        let file = out.join(format!("{folder}-Cargo.toml"));
        fs::write(&file, text).map_err(|error| format!("can't write {}: {error}", file.display()))?;
        files.push((format!("{VENDOR}/{folder}/Cargo.toml"), file));
        collect(&root.join(home).join("src"), &format!("{VENDOR}/{folder}/src"), &mut files)?;
    }
    Ok(files)
}

/// Returns a crate's manifest without its tests and benchmarks, and with all values that it inherits from the
/// workspace.
fn manifest(workspace: &Table, of_crate: &Table) -> Result<Table, String> {
    let mut manifest = of_crate.clone();
    for left_out in ["dev-dependencies", "bench", "test", "lints"] {
        manifest.remove(left_out);
    }
    if let Some(Value::Table(package)) = manifest.get_mut("package") {
        for (key, value) in package.iter_mut().filter(|(_, value)| is_inherited(value)) {
            *value = inherited(workspace, "package", key)?;
        }
    }
    let mut sections: Vec<&mut Value> = Vec::new();
    for (name, section) in &mut manifest {
        if name == "dependencies" {
            sections.push(section);
        } else if name == "target"
            && let Some(targets) = section.as_table_mut()
        {
            sections.extend(targets.iter_mut().filter_map(|(_, target)| target.get_mut("dependencies")));
        }
    }
    for (name, dependency) in sections.into_iter().filter_map(Value::as_table_mut).flatten() {
        if is_inherited(dependency) {
            *dependency = merged(inherited(workspace, "dependencies", name)?, dependency)?;
        }
    }
    Ok(manifest)
}

fn is_inherited(value: &Value) -> bool {
    value.get("workspace").and_then(Value::as_bool) == Some(true)
}

fn inherited(workspace: &Table, section: &str, key: &str) -> Result<Value, String> {
    let value = workspace.get("workspace").and_then(|workspace| workspace.get(section)?.get(key));
    value.cloned().ok_or_else(|| format!("Cargo.toml has no workspace.{section}.{key}"))
}

/// Returns a dependency of the workspace, extended by the settings of a crate.
fn merged(dependency: Value, of_crate: &Value) -> Result<Value, String> {
    let mut merged = match dependency {
        Value::Table(table) => table,
        version => Table::from_iter([("version".to_owned(), version)]),
    };
    if let Some(path) = merged.get("path").and_then(Value::as_str) {
        let folder = CRATES.iter().find(|(home, _)| *home == path).map(|(_, folder)| folder);
        let folder = folder.ok_or_else(|| format!("the SDK depends on {path}, which is not vendored"))?;
        merged.insert("path".to_owned(), Value::String(format!("../{folder}")));
    }
    let added = of_crate.as_table().into_iter().flatten().filter(|(key, _)| *key != "workspace");
    merged.extend(added.map(|(key, value)| (key.clone(), value.clone())));
    Ok(Value::Table(merged))
}

/// Tells cargo to run this script again when `path` changes.
fn watch(path: &Path) {
    println!("cargo::rerun-if-changed={}", path.display());
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("can't read {}: {error}", path.display()))
}

fn read_toml(path: &Path) -> Result<Table, String> {
    watch(path);
    read(path)?.parse().map_err(|error| format!("{}: {error}", path.display()))
}

/// Adds all files below `path` to `files`, as files below `folder`.
fn collect(path: &Path, folder: &str, files: &mut Files) -> Result<(), String> {
    for entry in entries(path)? {
        let name = name(&entry);
        let inside = if folder.is_empty() { name } else { format!("{folder}/{name}") };
        if entry.is_dir() {
            collect(&entry, &inside, files)?;
        } else {
            files.push((inside, entry));
        }
    }
    Ok(())
}

/// Returns the paths in a directory, sorted by name.
fn entries(path: &Path) -> Result<Vec<PathBuf>, String> {
    watch(path);
    let unreadable = |error| format!("can't read {}: {error}", path.display());
    let entries = fs::read_dir(path).map_err(unreadable)?;
    let mut paths =
        entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>().map_err(unreadable)?;
    paths.sort();
    Ok(paths)
}

fn name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}
