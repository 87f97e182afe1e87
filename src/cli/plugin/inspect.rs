//! `millstream plugin inspect`: describes a WebAssembly file, and checks that a node could run it.

use std::path::{Path, PathBuf};

use clap::Args;
use millstream_api::plugins::InspectedPlugin;
use millstream_oci::Digest;
use millstream_pipelines::config_schema::{self, Setting};
use millstream_pipelines::describe_plugin;
use millstream_pipelines::signature::{Signature, SignatureError, TrustedKeys};
use serde::Serialize;

use super::builtin::Described;
use super::{builtin, compile};
use crate::admin::client::AdminConnection;
use crate::input::component::Component;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, human_bytes};

#[derive(Debug, Args)]
pub(crate) struct PluginInspectArgs {
    /// Accepted as by the other commands, but not used: the file is inspected without a node.
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// A WebAssembly component, builtin:NAME or oci://HOST/NAME:TAG. If the file FILE.sig exists, it is read as the signature
    pub(crate) file: PathBuf,

    /// Check the signature against this list of trusted keys, which has the format of plugin.signature.keys
    #[arg(long, value_name = "KEYS")]
    pub(crate) keys: Option<PathBuf>,
}

/// The properties of a plugin, as a node determines them.
#[derive(Debug, Serialize)]
pub(super) struct Findings {
    file: PathBuf,
    #[serde(flatten)]
    plugin: InspectedPlugin,
    /// Set if the plugin is from a registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<Digest>,
    /// The signature that came with the plugin, or lies beside its file.
    #[serde(skip_serializing_if = "Option::is_none")]
    signature: Option<SignatureFindings>,
    /// Set if the plugin ships with this binary.
    #[serde(skip_serializing_if = "Option::is_none")]
    builtin: Option<Described>,
    #[serde(skip)]
    settings: Vec<Setting>,
}

#[derive(Debug, Serialize)]
struct SignatureFindings {
    /// The key's id.
    key: String,
    /// The key's name in a list of trusted keys; none if no list was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    trusted_as: Option<String>,
}

impl Findings {
    /// Inspects the component `bytes`. `file` is its path. The error says why a node would refuse the plugin.
    pub(super) fn of(file: &Path, bytes: &[u8]) -> Result<Self, Failure> {
        let plugin = compile::load(file, bytes)?;
        Ok(Self {
            file: file.to_owned(),
            plugin: describe_plugin(&plugin, bytes),
            digest: None,
            signature: None,
            builtin: None,
            settings: config_schema::settings(bytes),
        })
    }

    /// Prints the findings. The text output begins with `what`, which names the plugin.
    pub(super) fn show(&self, what: &str, output: &mut Output) -> Result<(), Failure> {
        if output.json() {
            return output.document(self);
        }
        let Self { file, plugin, digest, signature, builtin, settings } = self;
        let InspectedPlugin { bytes, sha256, form, contract, needs, config_schema: _ } = plugin;
        let contract =
            contract.as_ref().map(|version| format!(", contract version {version}")).unwrap_or_default();
        let role = if form.as_str() == "run" { "source or sink" } else { "transform" };
        let size = human_bytes(*bytes);
        output.line(format_args!("{what} ({role}, {size})"))?;
        output.line(format_args!("  {}: {bytes} bytes, sha-256 {sha256}", file.display()))?;
        output.line(format_args!("  interface: {form}{contract}"))?;
        if let Some(digest) = digest {
            output.line(format_args!("  its digest in the registry: {digest}"))?;
        }
        match signature {
            Some(SignatureFindings { key, trusted_as: Some(name) }) => {
                output.line(format_args!("  signed by {name}, with the key {key}"))?;
            }
            Some(SignatureFindings { key, trusted_as: None }) => {
                output.line(format_args!("  signed with the key {key}, not checked: pass --keys"))?;
            }
            None => {}
        }
        if needs.is_empty() {
            output.line("  needs no grant to start")?;
        } else {
            let needs = needs.join(", ");
            output.line(format_args!("  imports that the pipeline must allow: {needs}"))?;
        }
        match builtin {
            Some(builtin) => output.line(format_args!("  {}; its config:", builtin.plugin.description))?,
            None if !settings.is_empty() => output.line("  its config:")?,
            None => {}
        }
        describe(settings, output)
    }
}

/// Returns the signature of a component, if it has one. If `keys` names a list of trusted keys, the plugin must be signed
/// with one of them, whose name is returned, too.
pub(super) fn checked_signature(
    component: &Component,
    keys: Option<&Path>,
) -> Result<Option<(Signature, Option<String>)>, Failure> {
    let failed = |error: SignatureError| Failure::plugin(&component.path, error);
    let trusted = keys.map(TrustedKeys::read).transpose().map_err(|error| failed(error.into()))?;
    let Some(text) = component.signature()? else {
        return if trusted.is_some() { Err(failed(SignatureError::Missing)) } else { Ok(None) };
    };
    let signature = Signature::parse(&text).map_err(failed)?;
    let trusted_as = match &trusted {
        None => signature.check_file(&component.sha256).map(|()| None),
        Some(trusted) => signature.verify(&component.sha256, trusted).map(|name| Some(name.to_owned())),
    };
    Ok(Some((signature, trusted_as.map_err(failed)?)))
}

/// Prints the keys of a plugin's `config`. Their texts come from the plugin, and must not steer the terminal.
fn describe(settings: &[Setting], output: &mut Output) -> Result<(), Failure> {
    let width = settings.iter().map(|setting| setting.name.len()).max().unwrap_or_default().min(40);
    settings.iter().try_for_each(|Setting { name, description }| {
        output.line(format!("    {name:width$}  {description}").replace(char::is_control, " ").trim_end())
    })
}

pub(super) fn run(args: &PluginInspectArgs, output: &mut Output) -> Result<(), Failure> {
    // Every `plugin` command accepts a node's address, but this one needs no node.
    let PluginInspectArgs { connection: _, file, keys } = args;
    let component = builtin::read(file)?;
    let mut findings = Findings::of(file, &component.bytes)?;
    findings.builtin = builtin::named(file)?.map(Described::of);
    // A built-in plugin is part of the binary, and so needs no signature.
    if findings.builtin.is_none()
        && let Some((signature, trusted_as)) = checked_signature(&component, keys.as_deref())?
    {
        findings.signature = Some(SignatureFindings { key: signature.key().to_string(), trusted_as });
    }
    findings.digest = component.digest;
    findings.show(&file.display().to_string(), output)
}
