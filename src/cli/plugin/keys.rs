//! `millstream plugin keygen|sign`: creates keys, and signs plugins.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;

use clap::Args;
use millstream_api::plugins::plugin_hash;
use millstream_pipelines::signature::{PrivateKey, is_key_name, signature_path};
use millstream_runtime::limits::PLUGIN_BYTES_MAX;
use serde_json::json;

use super::registry::parse_tag;
use crate::input::oci::{RegistryArgs, as_reference};
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

/// `millstream plugin keygen`.
#[derive(Debug, Args)]
pub(crate) struct PluginKeygenArgs {
    /// File for the private key, which only its owner may read. The public key is written to FILE.pub
    file: PathBuf,

    /// Name of the key in lists of trusted keys [default: the file's name]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
}

/// `millstream plugin sign`.
#[derive(Debug, Args)]
pub(crate) struct PluginSignArgs {
    /// A WebAssembly component. Its signature is written to FILE.sig. With oci://HOST/NAME:TAG, it is stored in the
    /// registry, and the tag gets a new digest
    file: PathBuf,

    /// The private key, as `millstream plugin keygen` has written it
    #[arg(long, value_name = "KEYFILE")]
    key: PathBuf,

    #[command(flatten)]
    registry: RegistryArgs,
}

pub(super) fn keygen(args: &PluginKeygenArgs, output: &mut Output) -> Result<(), Failure> {
    let of_file = || args.file.file_name().map(|name| name.to_string_lossy().into_owned());
    let name = args.name.clone().or_else(of_file).unwrap_or_default();
    if !is_key_name(&name) {
        let reason = "has other characters than letters, digits, \".\", \"_\", \"@\" and \"-\": pass --name";
        return Err(Failure::Usage(format!("the key's name {name:?} {reason}")));
    }
    let key = PrivateKey::generate().map_err(|error| Failure::plugin(&args.file, error))?;
    let public = args.file.with_added_extension("pub");
    // Neither file may exist: an existing public key may be the only copy of a key that nodes trust.
    let mut public_file = File::create_new(&public).map_err(Failure::writing(&public))?;
    if let Err(source) = key.write(&args.file) {
        fs::remove_file(&public).map_err(Failure::writing(&public))?;
        return Err(Failure::writing(&args.file)(source));
    }
    public_file.write_all(key.public_line(&name).as_bytes()).map_err(Failure::writing(&public))?;
    let id = key.id().to_string();
    if output.json() {
        let (private, public) = (args.file.to_string_lossy(), public.to_string_lossy());
        return output.document(&json!({"private": private, "public": public, "name": name, "id": id}));
    }
    output.line(format_args!("{}: the private key {id}; keep it to yourself", args.file.display()))?;
    output.line(format_args!("{}: a line for the node's plugin.signature.keys", public.display()))
}

pub(super) fn sign(args: &PluginSignArgs, output: &mut Output) -> Result<(), Failure> {
    let key = PrivateKey::read(&args.key);
    let key = key.map_err(|error| Failure::plugin(&args.key, error))?;
    if let Some(reference) = as_reference(&args.file) {
        return sign_in_registry(reference, &args.registry, &key, output);
    }
    let bytes = fs::read(&args.file).map_err(Failure::reading(&args.file))?;
    if bytes.len() > PLUGIN_BYTES_MAX {
        let reason = format!("it has more than {PLUGIN_BYTES_MAX} bytes: no node takes it");
        return Err(Failure::plugin(&args.file, reason));
    }
    let sha256 = plugin_hash(&bytes);
    let path = signature_path(&args.file);
    fs::write(&path, key.sign(&sha256).to_text()).map_err(Failure::writing(&path))?;
    if output.json() {
        let path = path.to_string_lossy();
        return output.document(&json!({"signature": path, "key": key.id().to_string(), "sha256": sha256}));
    }
    output.line(format_args!("{}: signed with the key {}", path.display(), key.id()))
}

fn sign_in_registry(
    reference: &str,
    registry: &RegistryArgs,
    key: &PrivateKey,
    output: &mut Output,
) -> Result<(), Failure> {
    let reference = parse_tag(reference)?;
    let mut sha256 = String::new();
    let sign = |of_plugin: &str| {
        of_plugin.clone_into(&mut sha256);
        key.sign(of_plugin).to_text()
    };
    let digest = registry.call("sign", &reference, |client| client.sign(&reference, sign))?;
    let id = key.id().to_string();
    let document = json!({"reference": reference.to_string(), "digest": digest, "key": id, "sha256": sha256});
    let signed = format!("{reference}: signed the sha-256 {sha256} with the key {id}");
    output.result(&document, format_args!("{signed}\n  by digest: {}", reference.pinned(&digest)))
}
