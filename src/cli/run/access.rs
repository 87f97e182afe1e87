//! Lets the plugins of the user's own files use the files, secrets and hosts that these grant them.

use std::collections::BTreeSet;
use std::env;
use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{self, Component, Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use millstream_runtime::engine::machine_cores;
use millstream_runtime::pipeline::replace_granted_paths;

use crate::cli::plugin::compile::compiled_plugins_dir;
use crate::input::pipeline_file::PipelineFile;
use crate::terminal::failure::Failure;

const SECRETS_KEY: &str = "plugin.secrets.dir";
/// The directory of the secrets, beside the pipeline's file.
const SECRETS_DIR: &str = "secrets";

/// The keys that variables of the environment may set. The others may be meant for a node of `millstream up`, whose
/// directories and ports this one must not take.
const KEYS_OF_ENVIRONMENT: [&str; 10] = [
    "plugin.cache.dir",
    "plugin.compile.cpu.ms.max",
    "plugin.cores.max",
    "plugin.http.ca.file",
    "plugin.http.private.networks",
    "plugin.memory.bytes.max",
    SECRETS_KEY,
    "plugin.signature.keys",
    "plugin.signature.policy",
    "state.memory.bytes.max",
];

/// Returns the permissions of a directory that only its owner may use.
pub(super) fn private() -> Permissions {
    Permissions::from_mode(0o700)
}

/// Returns the token with which pipelines are applied to the node.
pub(super) fn token() -> Result<String, Failure> {
    if let Some(given) = env::var("MILLSTREAM_TOKEN").ok().filter(|token| !token.trim().is_empty()) {
        return Ok(given.trim().to_owned());
    }
    let mut bytes = [0; 24];
    getrandom::fill(&mut bytes).map_err(|error| Failure::Node(format!("can't make a token: {error}")))?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}

/// Returns the directories below which the plugins of a worker may get these paths: the directories of the files for
/// relative paths, and the nearest directory that exists for each absolute one.
fn dirs_of_paths(dirs: &[PathBuf], paths: &[&Path]) -> Vec<PathBuf> {
    let relative = dirs.iter().filter(|_| paths.iter().any(|path| path.is_relative())).cloned();
    let absolute = paths.iter().filter(|path| path.is_absolute());
    let nearest = absolute.filter_map(|path| path.ancestors().find(|above| above.is_dir()));
    relative.chain(nearest.map(Path::to_owned)).collect()
}

/// Returns the node's configuration about plugins. A worker also runs files that others have stored in the cluster, so it
/// admits only the directories that its own files need.
pub(super) fn keys<'a>(
    files: impl Iterator<Item = &'a PipelineFile>,
    is_worker: bool,
) -> Vec<(&'static str, String)> {
    let files: Vec<&PipelineFile> = files.collect();
    let dirs: Vec<PathBuf> = files.iter().map(|file| resolve(&file.dir)).collect();
    let text = |path: &Path| path.display().to_string();
    let grants = || files.iter().flat_map(|file| &file.spec.plugins).map(|plugin| &plugin.grants);
    let read = grants().flat_map(|grants| grants.files.values().chain(grants.read.values()));
    let written = grants().flat_map(|grants| grants.write.values());
    let paths: [(_, Vec<&Path>); 2] = [
        ("plugin.files.dirs", read.map(Path::new).collect()),
        ("plugin.write.dirs", written.map(Path::new).collect()),
    ];
    let mut keys = Vec::new();
    for (key, paths) in paths {
        let admitted = match is_worker {
            true => dirs_of_paths(&dirs, &paths),
            false => dirs.iter().cloned().chain([PathBuf::from("/")]).collect(),
        };
        // Commas separate the directories.
        let mut admitted: Vec<String> =
            admitted.iter().map(|dir| text(dir)).filter(|dir| !dir.contains(',')).collect();
        // The configuration refuses a directory that is listed twice.
        let mut listed = BTreeSet::new();
        admitted.retain(|dir| listed.insert(dir.clone()));
        if !admitted.is_empty() {
            keys.push((key, admitted.join(",")));
        }
    }
    let folders: BTreeSet<String> = grants().flat_map(|grants| &grants.s3).map(ToString::to_string).collect();
    let folders: Vec<String> = folders.into_iter().filter(|folder| !folder.contains(',')).collect();
    keys.extend((!folders.is_empty()).then(|| ("plugin.s3.urls", folders.join(","))));
    keys.push(("plugin.http.private.networks", "true".to_owned()));
    keys.push(("plugin.cores.max", machine_cores().to_string()));
    let secrets = || dirs.iter().map(|dir| dir.join(SECRETS_DIR));
    let secrets = secrets().find(|dir| dir.is_dir()).or_else(|| secrets().next());
    keys.extend(secrets.map(|dir| (SECRETS_KEY, text(&dir))));
    keys.extend(usable_cache().map(|dir| ("plugin.cache.dir", text(&dir))));
    for key in KEYS_OF_ENVIRONMENT.into_iter().chain(millstream_bucket::KEYS) {
        if let Some(value) = of_environment(key) {
            keys.retain(|(other, _)| *other != key);
            keys.push((key, value));
        }
    }
    keys
}

fn of_environment(key: &str) -> Option<String> {
    env::var(format!("MILLSTREAM_CONFIG_{}", key.to_uppercase().replace('.', "_"))).ok()
}

/// Returns the user's cache of compiled plugins, unless this user can't write to it or others can.
fn usable_cache() -> Option<PathBuf> {
    let dir = compiled_plugins_dir()?;
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).ok()?;
    let own_uid = tempfile::tempfile_in(&dir).ok()?.metadata().ok()?.uid();
    let metadata = dir.metadata().ok()?;
    (metadata.uid() == own_uid && metadata.mode() & 0o022 == 0).then_some(dir)
}

/// Returns the text of a file with absolute paths in its grants. A node follows no `..`, and no link that leaves its
/// directories.
pub(super) fn with_absolute_paths(file: &PipelineFile) -> String {
    replace_granted_paths(&file.text, |path| {
        let path = (!path.is_empty()).then(|| file.dir.join(path))?;
        // A rotation of logs may change a link beside its target, so the node follows such a link each time.
        let is_near_link = fs::read_link(&path).is_ok_and(|target| target.components().count() == 1);
        let resolved = match (path.parent(), path.file_name()) {
            (Some(parent), Some(name)) if is_near_link => resolve(parent).join(name),
            _ => resolve(&path),
        };
        resolved.into_os_string().into_string().ok()
    })
}

/// Returns an absolute path without links and `..`. Its last parts need not exist.
fn resolve(path: &Path) -> PathBuf {
    let path = Path::new(".").join(path);
    let mut resolved = PathBuf::new();
    for component in path::absolute(&path).unwrap_or(path).components() {
        match component {
            Component::ParentDir => drop(resolved.pop()),
            other => resolved.push(other),
        }
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved
}

/// Checks that the node finds the secrets of a file. `keys` is its configuration.
pub(super) fn check_secrets(file: &PipelineFile, keys: &[(&str, String)]) -> Result<(), Failure> {
    let Some((_, dir)) = keys.iter().find(|(key, _)| *key == SECRETS_KEY) else { return Ok(()) };
    let own_dir = resolve(&file.dir).join(SECRETS_DIR);
    let is_of_other_file = own_dir != Path::new(dir) && of_environment(SECRETS_KEY).is_none();
    for name in file.spec.plugins.iter().flat_map(|plugin| plugin.grants.used_secrets()) {
        let path = Path::new(dir).join(name);
        let remedy = if is_of_other_file && own_dir.join(name).exists() {
            format!("the files of one run share the secrets in {dir}: move it there")
        } else if !path.exists() {
            format!("write it to the file {}, with the mode 0600", path.display())
        } else {
            continue;
        };
        return Err(Failure::Problems(vec![format!(
            "{}: secret {name:?} can't be used: {remedy}",
            file.name
        )]));
    }
    Ok(())
}
