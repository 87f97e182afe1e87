//! Connects the client of OCI registries to the command line: its flags, its TLS, and the tags that a command has
//! looked up.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use clap::Args;
use millstream_auth::{ExpectedName, Trust, certificates};
use millstream_http::{system_authorities_file, tls_config};
use millstream_oci::variables::{self, Variables};
use millstream_oci::{Artifact, Client, Reference, RegistryError};
use millstream_pipelines::regular_file;
use millstream_runtime::limits::PLUGIN_BYTES_MAX;
use millstream_runtime::pipeline::OCI;
use parking_lot::Mutex;
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::input::text::Utf8Reader;
use crate::terminal::failure::Failure;
use crate::terminal::progress;

/// The tokens that cloud registries use as passwords have a few thousand bytes.
const PASSWORD_BYTES_MAX: usize = 32 * 1024;
const AUTHORITIES_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Docker trusts the files `HOST/*.crt` in this directory.
const DOCKER_AUTHORITIES: &str = "/etc/docker/certs.d";

/// The flags of the commands that name one registry. All other commands use the environment.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Registry")]
pub(crate) struct RegistryArgs {
    /// Log in as this user [default: the login of `docker login`, or of MILLSTREAM_OCI_USERNAME]
    #[arg(long, short, value_name = "NAME", requires = "password_stdin")]
    username: Option<String>,

    /// Read the user's password or access token from standard input
    #[arg(long, requires = "username")]
    password_stdin: bool,

    /// Use HTTP without TLS, also for the login. A registry on loopback does not need this
    #[arg(long)]
    plain_http: bool,

    /// Also trust the certificate authorities in this PEM file [default: MILLSTREAM_OCI_CA]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

impl RegistryArgs {
    /// Calls `request` with a client for the registry of a reference. `verb` names the request in messages.
    pub(crate) fn call<T>(
        &self,
        verb: &str,
        reference: &Reference,
        request: impl FnOnce(&Client) -> Result<T, RegistryError>,
    ) -> Result<T, Failure> {
        let client = self.client(reference.registry())?;
        let result = progress::waiting(format!("waiting for {}", reference.registry()), || request(&client));
        result.map_err(|error| Failure::client(format!("{verb} {reference}"), error))
    }

    fn client(&self, registry: &str) -> Result<Client, Failure> {
        let mut variables = Variables::of_process();
        if let Some(user) = &self.username {
            variables.set(variables::REGISTRY, registry);
            variables.set(variables::USERNAME, user);
            variables.set(variables::PASSWORD, &read_password()?);
        }
        if self.plain_http {
            variables.set(variables::PLAIN_HTTP, registry);
        }
        let named = self.ca.as_deref().or(variables.get(variables::CA).map(Path::new));
        let mut authorities = named.map(read_authorities).transpose()?.unwrap_or_default();
        authorities.extend(machine_authorities(registry));
        let tls = LazyLock::new(move || {
            // The only error is that no certificate can be used.
            let trust = Trust::new(authorities, "").unwrap_or_default();
            tls_config(trust.and_public(webpki_roots::TLS_SERVER_ROOTS), ExpectedName::Host, None)
        });
        let tls = Box::new(move || (*tls).clone());
        Ok(Client { variables, plugin_bytes_max: PLUGIN_BYTES_MAX as u64, tls })
    }
}

/// Looks each reference up once, so that a command uses one plugin even if its tag moves. Clones share the results.
#[derive(Clone, Debug, Default)]
pub(crate) struct Puller(Arc<Mutex<BTreeMap<String, Artifact>>>);

impl Puller {
    pub(crate) fn pull(&self, text: &str) -> Result<Artifact, Failure> {
        if let Some(artifact) = self.pulled(text) {
            return Ok(artifact);
        }
        let reference = parse_reference(text)?;
        let artifact = RegistryArgs::default().call("pull", &reference, |client| client.pull(&reference))?;
        self.0.lock().insert(text.to_owned(), artifact.clone());
        Ok(artifact)
    }

    /// Returns a plugin that was pulled before.
    pub(crate) fn pulled(&self, text: &str) -> Option<Artifact> {
        self.0.lock().get(text).cloned()
    }
}

/// Returns the text of an argument that names a registry in the place of a file.
pub(crate) fn as_reference(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| text.starts_with(OCI))
}

/// Clap does not parse references, because its errors would repeat a password in one.
pub(crate) fn parse_reference(text: &str) -> Result<Reference, Failure> {
    text.parse::<Reference>().map_err(Failure::usage)
}

fn read_password() -> Result<String, Failure> {
    if io::stdin().is_terminal() {
        return Err(Failure::usage("--password-stdin would show the password: pipe it into the command"));
    }
    let text = io::read_to_string(Utf8Reader::new(io::stdin().lock()).take(PASSWORD_BYTES_MAX as u64 + 1));
    let text = text.map_err(Failure::reading("standard input"))?;
    match text.trim_end_matches(['\r', '\n']) {
        password if !password.is_empty() && text.len() <= PASSWORD_BYTES_MAX => Ok(password.to_owned()),
        _ => Err(Failure::Usage(format!(
            "--password-stdin needs a password of 1 to {PASSWORD_BYTES_MAX} bytes on standard input"
        ))),
    }
}

fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let text = regular_file::read(path, AUTHORITIES_BYTES_MAX).map_err(Failure::reading(path))?;
    certificates(&text, &path.display().to_string()).map_err(Failure::usage)
}

/// Returns the authorities of the system, and those that Docker has for a registry.
fn machine_authorities(registry: &str) -> impl Iterator<Item = CertificateDer<'static>> + use<> {
    let entries = fs::read_dir(Path::new(DOCKER_AUTHORITIES).join(registry)).into_iter().flatten().flatten();
    let paths =
        entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|end| end == "crt"));
    paths.chain(system_authorities_file()).flat_map(|path| read_authorities(&path).unwrap_or_default())
}
