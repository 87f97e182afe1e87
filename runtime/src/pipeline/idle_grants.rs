//! Warns of grants and settings that have no effect, because the plugin lacks the import that would use them, and of
//! a grant that the plugin may miss.

use super::load::LoadedVersion;
use crate::batch::Position;
use crate::engine::PluginForm;
use crate::grants::Capability;
use millstream_planner::pipeline::problem::Problems;
use millstream_planner::pipeline::spec::{PipelineSpec, PluginSpec};

pub(super) fn check_effects(
    spec: &PipelineSpec,
    declared: &PluginSpec,
    version: &LoadedVersion,
    problems: &mut Problems,
) {
    let uses = spec.stages.iter().flat_map(|stage| stage.plugins.iter().map(move |used| (stage, used)));
    let mut uses = uses.filter(|(_, used)| used.name == declared.name);
    let Some(plugin) = uses.clone().next().map(|(_, used)| version.plugin(used)) else { return };
    let is_inline = uses.all(|(stage, _)| stage.position != Position::Stream);
    let calls = plugin.makes_calls() && !plugin.leaves_calls_unused() && !is_inline;
    let lacks = |capability| !plugin.needs().contains(&capability);
    let grants = &version.grants;
    let no_requests =
        if is_inline { "ingests and views make no calls" } else { "the plugin sends no requests" };
    let no_files = match plugin.form() {
        PluginForm::Run => "the plugin does not import the interface for it",
        _ => "a transform reads only the files in \"data\" of its plugin.toml",
    };
    // The host reads the secrets for TLS and for a proxy.
    let has_secrets =
        !grants.secrets.is_empty() && grants.tcp.is_empty() && declared.limits.calls.proxy_secret.is_none();
    for (is_idle, key, why) in [
        (!grants.http.is_empty() && lacks(Capability::Http) && !calls, "the grant \"http\"", no_requests),
        (
            !grants.tcp.is_empty() && !plugin.may_connect(),
            "the grant \"tcp\"",
            "the plugin opens no connections",
        ),
        (
            !grants.s3.is_empty() && lacks(Capability::Http),
            "the grant \"s3\"",
            "the node signs only the HTTP requests of sources and sinks",
        ),
        (!grants.files.is_empty() && lacks(Capability::Files), "the grant \"files\"", no_files),
        (!grants.read.is_empty() && lacks(Capability::Directories), "the grant \"read\"", no_files),
        (
            !grants.write.is_empty() && lacks(Capability::Directories),
            "the grant \"write\"",
            "the plugin writes no files",
        ),
        (has_secrets && lacks(Capability::Secrets), "the grant \"secrets\"", "the plugin reads no secrets"),
        (
            !declared.limits.calls.is_default() && !calls,
            "\"calls\"",
            "the plugin makes no calls through millstream:calls",
        ),
    ] {
        if is_idle {
            let message = format!("{key} of plugin {:?} has no effect: {why}", declared.name);
            let help = match key == "\"calls\"" && !lacks(Capability::Http) {
                true => {
                    "delete it, or choose a plugin that does: docs/guides/calls.md has a sink with many requests at a time"
                }
                false => "delete it",
            };
            problems.warning(declared.place, message, Some(help.to_owned()));
        }
    }
    if plugin.may_connect() && lacks(Capability::Tcp) && grants.tcp.is_empty() {
        let message = format!(
            "plugin {:?} has code that opens sockets, but no grant \"tcp\": its connections will be refused",
            declared.name
        );
        let help = "add \"grants: {tcp: [HOST:PORT]}\". If that code never runs, you can build the plugin without \
                    sockets, as the build's note says";
        problems.warning(declared.place, message, Some(help.to_owned()));
    }
}
