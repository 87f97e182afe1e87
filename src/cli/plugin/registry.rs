//! `millstream plugin push|pull`: copies a plugin and its signature to or from an OCI registry.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use clap::Args;
use millstream_api::timestamp;
use millstream_oci::{Digest, Reference, RegistryError};
use millstream_pipelines::signature::{Signature, read_beside, signature_path};
use millstream_runtime::loader::PluginEngine;
use serde_json::json;

use super::build::write;
use super::builtin;
use super::inspect::checked_signature;
use super::project::Project;
use crate::input::component::Component;
use crate::input::oci::{RegistryArgs, parse_reference};
use crate::terminal::failure::{Failure, chain};
use crate::terminal::output::Output;

/// `millstream plugin push`.
#[derive(Debug, Args)]
#[command(allow_missing_positional = true)]
pub(crate) struct PluginPushArgs {
    /// A WebAssembly component, builtin:NAME, or a plugin in another registry [default: the component of the project in
    /// this directory]. The signature FILE.sig is pushed with it
    file: Option<PathBuf>,

    /// The place in the registry
    #[arg(value_name = "oci://HOST/NAME:TAG")]
    reference: String,

    #[command(flatten)]
    registry: RegistryArgs,
}

/// `millstream plugin pull`.
#[derive(Debug, Args)]
pub(crate) struct PluginPullArgs {
    /// The plugin. `@sha256:DIGEST` may stand in the place of the tag
    #[arg(value_name = "oci://HOST/NAME:TAG")]
    reference: String,

    /// The file or the directory to write to; a signature goes to FILE.sig [default: the last part of NAME, with .wasm]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,

    /// Write nothing unless a key in this list has signed the plugin. It has the format of plugin.signature.keys
    #[arg(long, value_name = "KEYS")]
    keys: Option<PathBuf>,

    #[command(flatten)]
    registry: RegistryArgs,
}

pub(super) fn push(args: &PluginPushArgs, output: &mut Output) -> Result<(), Failure> {
    let reference = parse_tag(&args.reference)?;
    let path = args.file.clone().map_or_else(|| Project::here().map(|project| project.component), Ok)?;
    let component = builtin::read(&path)?;
    let signature = check(&component, None)?;
    let text = signature.as_ref().map(Signature::to_text);
    let created = timestamp::format(created_seconds(&path).saturating_mul(1000));
    let digest = args.registry.call("push", &reference, |client| {
        client.push(&reference, &component.bytes, text.as_deref(), &created)
    })?;
    let title = format!("pushed {} to {reference}", path.display());
    show(&title, &reference, &digest, &path, &component, signature, output)
}

pub(super) fn pull(args: &PluginPullArgs, output: &mut Output) -> Result<(), Failure> {
    let reference = parse_reference(&args.reference)?;
    let artifact = args.registry.call("pull", &reference, |client| client.pull(&reference))?;
    let digest = artifact.digest.clone();
    let component = Component::of_artifact(&args.reference, artifact);
    let signature = check(&component, args.keys.as_deref())?;
    let name = PathBuf::from(format!("{}.wasm", reference.short_name()));
    let path = match &args.output {
        Some(dir) if dir.is_dir() || dir.as_os_str().as_encoded_bytes().ends_with(b"/") => dir.join(name),
        other => other.clone().unwrap_or(name),
    };
    save(&path, &component, signature.as_ref())?;
    let title = format!("pulled {reference} to {}", path.display());
    show(&title, &reference, &digest, &path, &component, signature, output)
}

/// Parses a reference that is written to.
pub(super) fn parse_tag(text: &str) -> Result<Reference, Failure> {
    let reference = parse_reference(text)?;
    if reference.has_digest() { Err(Failure::usage(RegistryError::NeedsTag)) } else { Ok(reference) }
}

/// Checks that a component is a plugin, and returns its signature.
fn check(component: &Component, keys: Option<&Path>) -> Result<Option<Signature>, Failure> {
    let refused = |error| Failure::plugin(&component.path, chain(&error));
    PluginEngine::check(&component.bytes).map_err(refused)?;
    Ok(checked_signature(component, keys)?.map(|(signature, _)| signature))
}

/// Returns a time that stays the same for a file, so that a second push gives the same digest.
fn created_seconds(path: &Path) -> i64 {
    let of_build = std::env::var("SOURCE_DATE_EPOCH").ok().and_then(|seconds| seconds.parse::<u32>().ok());
    let of_file = || {
        let since_epoch = path.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        u32::try_from(since_epoch.as_secs()).ok()
    };
    of_build.or_else(of_file).unwrap_or(0).into()
}

/// Writes the signature first, because a node may be watching the directory for new plugins.
fn save(path: &Path, component: &Component, signature: Option<&Signature>) -> Result<(), Failure> {
    if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(Failure::Usage(format!(
            "{} is not a regular file: name one with --output",
            path.display()
        )));
    }
    let beside = signature_path(path);
    let old = read_beside(path).ok().flatten().and_then(|text| Signature::parse(&text).ok());
    if let Some(signature) = signature {
        write(&beside, signature.to_text().as_bytes())?;
    } else if old.is_some_and(|old| old.check_file(&component.sha256).is_err()) {
        // It belongs to the file that is replaced.
        fs::remove_file(&beside).map_err(Failure::writing(&beside))?;
    }
    write(path, &component.bytes)
}

/// Prints the result of a push or a pull.
fn show(
    title: &str,
    reference: &Reference,
    digest: &Digest,
    file: &Path,
    component: &Component,
    signature: Option<Signature>,
    output: &mut Output,
) -> Result<(), Failure> {
    let Component { sha256, bytes, .. } = component;
    let pinned = reference.pinned(digest).to_string();
    let key = signature.as_ref().map(|signature| signature.key().to_string());
    if output.json() {
        return output.document(&json!({
            "reference": reference.to_string(), "digest": digest, "pinned": pinned,
            "file": file.display().to_string(), "sha256": sha256, "bytes": bytes.len(), "key": key,
        }));
    }
    let signed = key.map_or("not signed".to_owned(), |key| format!("signed with the key {key}"));
    output.line(title)?;
    output.line(format_args!("  {} bytes, sha-256 {sha256}, {signed}", bytes.len()))?;
    output.line(format_args!("  by digest: {pinned}"))
}
