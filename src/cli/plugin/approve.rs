//! `millstream plugin approve|reject`: decides about a version that needs more than its plugin is granted.

use clap::Args;
use millstream_api::plugins::{ApproveRequest, Grants, RejectRequest};
use millstream_api::route;
use millstream_base::gather::Gather as _;
use millstream_runtime::grants::{HostGrant, S3Url, TcpGrant};

use super::versions::{PluginArgs, report};
use crate::admin::client::AdminClient;
use crate::input::units::two_parts;
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

/// `millstream plugin reject`. `approve` names the waiting version with the same arguments.
#[derive(Debug, Args)]
pub(crate) struct PluginRejectArgs {
    #[command(flatten)]
    of: PluginArgs,

    /// The number of the version that you have reviewed. The command fails if another version waits by now
    #[arg(long, value_name = "NUMBER")]
    version: Option<u32>,
}

/// `millstream plugin approve`.
#[derive(Debug, Args)]
pub(crate) struct PluginApproveArgs {
    #[command(flatten)]
    waiting: PluginRejectArgs,

    /// Grant a secret, which is a file in the node's plugin.secrets.dir; may be repeated
    #[arg(long = "secret", value_name = "NAME")]
    secrets: Vec<String>,

    /// Grant the file PATH, below a directory of the node's plugin.files.dirs. The plugin opens it as NAME; may be
    /// repeated
    #[arg(long = "file", value_name = "NAME=PATH", value_parser = file)]
    files: Vec<(String, String)>,

    /// Grant to list and read the directory PATH, below a directory of the node's plugin.files.dirs; may be repeated
    #[arg(long, value_name = "NAME=PATH", value_parser = file)]
    read: Vec<(String, String)>,

    /// Grant to write the directory PATH, below a directory of the node's plugin.write.dirs; may be repeated
    #[arg(long, value_name = "NAME=PATH", value_parser = file)]
    write: Vec<(String, String)>,

    /// Grant HTTP requests to a host, such as `https://api.example.com` or `https://*.example.org`; may be repeated
    #[arg(long, value_name = "ORIGIN")]
    http: Vec<HostGrant>,

    /// Grant TCP connections to a host and port. `tls://HOST:PORT` demands TLS; may be repeated
    #[arg(long, value_name = "HOST:PORT")]
    tcp: Vec<TcpGrant>,

    /// Grant to use `s3://BUCKET/PREFIX` with the node's credentials, below the node's plugin.s3.urls; may be repeated
    #[arg(long, value_name = "URL")]
    s3: Vec<S3Url>,

    /// Grant to read a subject of the schema registry, or all that begin with PREFIX*; may be repeated
    #[arg(long = "subject", value_name = "NAME")]
    subjects: Vec<String>,
}

fn file(text: &str) -> Result<(String, String), &'static str> {
    two_parts(text, '=').ok_or("write NAME=PATH")
}

pub(super) fn approve(args: &PluginApproveArgs, output: &mut Output) -> Result<(), Failure> {
    let grants = Grants {
        subjects: args.subjects.iter().cloned().gather(),
        secrets: args.secrets.iter().cloned().gather(),
        files: args.files.iter().cloned().gather(),
        read: args.read.iter().cloned().gather(),
        write: args.write.iter().cloned().gather(),
        http: args.http.iter().map(ToString::to_string).collect(),
        s3: args.s3.iter().map(ToString::to_string).collect(),
        tcp: args.tcp.iter().map(ToString::to_string).collect(),
    };
    let PluginRejectArgs { of: PluginArgs { connection, name }, version } = &args.waiting;
    let request = ApproveRequest { version: *version, grants };
    let route = route::Approve::request(&name.pipeline, &name.plugin).with_json();
    let outcome = AdminClient::new(connection).send(&route, &request)?;
    report(name, &outcome, "is approved", output)
}

pub(super) fn reject(args: &PluginRejectArgs, output: &mut Output) -> Result<(), Failure> {
    let request = RejectRequest { version: args.version };
    let route = route::Reject::request(&args.of.name.pipeline, &args.of.name.plugin).with_json();
    let outcome = AdminClient::new(&args.of.connection).send(&route, &request)?;
    report(&args.of.name, &outcome, "is rejected", output)
}
