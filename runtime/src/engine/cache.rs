//! Cache of compiled code on the node's disk. Its key is the hash of the component and of everything that affects the
//! code.
//!
//! A file is named `<component sha-256>-<compatibility>-<code sha-256>.cwasm`. It is written once, synced and then
//! renamed. Before its code is used, the whole file is read and its hash is checked, so that neither a torn write nor
//! a later change becomes machine code. Nothing from outside the node is ever stored in the directory. Anyone who can
//! write to the directory can also replace the broker's binary.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::hash::{Hash as _, Hasher};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use wasmtime::component::Component;
use wasmtime::{Engine, Module, Precompiled};

/// Machine code is a few times the size of its component, so a larger file was not written by this cache.
const CODE_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// No write takes this long, so an older unfinished file was left by a crash.
const WRITE_TIME_MAX: Duration = Duration::from_secs(60 * 60);

/// Hashes with ring, which has assembly code also for processors without instructions for SHA-256.
pub(super) fn sha256(bytes: &[u8]) -> [u8; 32] {
    ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

/// Loaded machine code.
pub(super) enum Code {
    Component(Component),
    Module(Module),
}

pub(super) struct CompileCache {
    dir: PathBuf,
}

impl CompileCache {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// Returns the component's code if it is in the cache. Returns `None` if the file has any error, so that the
    /// caller compiles the component again.
    pub(super) fn get(&self, engine: &Engine, component: &[u8; 32]) -> Option<Code> {
        let prefix = key(engine, component);
        let (path, expected) = self.find(&prefix)?;
        let code = read(&path).inspect_err(|error| warn("read", &path, error)).ok()?;
        if hex::encode(sha256(&code)) != expected {
            tracing::warn!(path = %path.display(), "compiled code is damaged: compiling the plugin again");
            let _ = fs::remove_file(&path);
            return None;
        }
        load_own_code(engine, &code)
            .inspect_err(|error| {
                tracing::info!(
                    error = format!("{error:#}"),
                    "cached code does not fit this engine: compiling the plugin again"
                )
            })
            .ok()
    }

    /// Stores `code`. A failure is only logged, because it only costs another compilation later.
    pub(super) fn put(&self, engine: &Engine, component: &[u8; 32], code: &[u8]) {
        let name = format!("{}-{}.cwasm", key(engine, component), hex::encode(sha256(code)));
        let path = self.dir.join(name);
        if let Err(error) = self.write(&path, code) {
            warn("write", &path, &error);
        }
    }

    /// Notes that a plugin with data files uses the code of `component`, in the name of an empty file.
    pub(super) fn link(&self, plugin: &[u8; 32], component: &[u8; 32]) {
        let path = self.dir.join(format!("{}-{}.link", hex::encode(plugin), hex::encode(component)));
        if let Err(error) = fs::create_dir_all(&self.dir).and_then(|()| fs::write(&path, "")) {
            warn("write", &path, &error);
        }
    }

    /// Returns the hashes of the plugin files that it has code for.
    pub(super) fn files(&self) -> BTreeSet<String> {
        let names = fs::read_dir(&self.dir).into_iter().flatten().flatten().map(|entry| entry.file_name());
        names.filter_map(|name| Some(name.to_str()?.split_once('-')?.0.to_owned())).collect()
    }

    /// Removes the code of all components except `components`, and unfinished files of a crash.
    pub(super) fn retain(&self, components: &BTreeSet<String>) {
        let Ok(entries) = fs::read_dir(&self.dir) else { return };
        let entries: Vec<_> = entries.flatten().collect();
        let linked = entries.iter().filter_map(|entry| {
            let name = entry.file_name();
            let (plugin, component) = name.to_str()?.strip_suffix(".link")?.split_once('-')?;
            components.contains(plugin).then(|| component.to_owned())
        });
        let components: BTreeSet<String> = linked.chain(components.iter().cloned()).collect();
        for entry in entries {
            let name = entry.file_name();
            let component =
                name.to_str().and_then(|name| name.split_once('-')).map(|(component, _)| component);
            if !component.is_some_and(|component| components.contains(component))
                && let Err(error) = fs::remove_file(entry.path())
            {
                warn("remove", &entry.path(), &error);
            }
        }
    }

    /// Removes all code except the `files` most recently compiled files, and unfinished files of a crash.
    pub(super) fn retain_newest(&self, files: usize) {
        let Ok(entries) = fs::read_dir(&self.dir) else { return };
        let mut aged = Vec::new();
        for path in entries.flatten().map(|entry| entry.path()) {
            let Ok(modified) = fs::metadata(&path).and_then(|metadata| metadata.modified()) else { continue };
            match path.extension().and_then(OsStr::to_str) {
                Some("cwasm") => aged.push((modified, path)),
                Some("tmp" | "link") if modified.elapsed().is_ok_and(|age| age > WRITE_TIME_MAX) => {
                    let _ = fs::remove_file(path);
                }
                _ => {}
            }
        }
        aged.sort();
        for (_, path) in aged.iter().rev().skip(files) {
            // Another process may have removed the file already.
            let _ = fs::remove_file(path);
        }
    }

    fn find(&self, prefix: &str) -> Option<(PathBuf, String)> {
        for entry in fs::read_dir(&self.dir).ok()?.flatten() {
            let name = entry.file_name();
            let Some(name) = name.to_str() else { continue };
            let rest = name.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('-'));
            if let Some(hash) = rest.and_then(|rest| rest.strip_suffix(".cwasm")) {
                return Some((entry.path(), hash.to_owned()));
            }
        }
        None
    }

    fn write(&self, path: &Path, code: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        // Two processes or threads may write the same code. Each writes its own temporary file, and the last rename
        // wins.
        let unique = format!("{}-{:?}.tmp", std::process::id(), std::thread::current().id());
        let temporary = path.with_extension(unique.replace(['(', ')'], "-"));
        let written = write_synced(&temporary, code).and_then(|()| fs::rename(&temporary, path));
        if written.is_err() {
            let _ = fs::remove_file(&temporary);
        }
        written
    }
}

/// Loads machine code that this process compiled, or that it read from its own cache with a matching hash.
#[expect(unsafe_code, reason = "loading machine code is what the cache is for; this is the only place")]
pub(super) fn load_own_code(engine: &Engine, code: &[u8]) -> wasmtime::Result<Code> {
    let is_module = matches!(Engine::detect_precompiled(code), Some(Precompiled::Module));
    // SAFETY: `deserialize` executes its input, so the bytes must be output of wasmtime's compiler. They are: the
    // callers pass either the result of `Compiler::compile`, which this binary produced, possibly in a child process,
    // or bytes that `CompileCache::get` read from a file that only `CompileCache::put` writes and whose SHA-256
    // matches its name. `deserialize` itself detects and refuses bytes of another version or configuration of
    // wasmtime.
    unsafe {
        match is_module {
            true => Module::deserialize(engine, code).map(Code::Module),
            false => Component::deserialize(engine, code).map(Code::Component),
        }
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let size = fs::metadata(path)?.len();
    if size > CODE_BYTES_MAX {
        return Err(io::Error::other(format!("{size} bytes are more than compiled code takes")));
    }
    fs::read(path)
}

fn write_synced(path: &Path, code: &[u8]) -> io::Result<()> {
    let mut file = fs::OpenOptions::new().write(true).create_new(true).open(path)?;
    file.write_all(code)?;
    let mut permissions = file.metadata()?.permissions();
    permissions.set_readonly(true);
    file.set_permissions(permissions)?;
    file.sync_all()
}

fn key(engine: &Engine, component: &[u8; 32]) -> String {
    let mut compatibility = Sha256Hasher(Sha256::new());
    engine.precompile_compatibility_hash().hash(&mut compatibility);
    format!("{}-{}", hex::encode(component), hex::encode(&compatibility.0.finalize()[..8]))
}

/// A hash that is stable between builds. The standard library does not guarantee this for its own.
struct Sha256Hasher(Sha256);

impl Hasher for Sha256Hasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        unreachable!("the digest is taken from the inner hasher")
    }
}

fn warn(what: &str, path: &Path, error: &io::Error) {
    tracing::warn!(path = %path.display(), %error, "could not {what} compiled code");
}
