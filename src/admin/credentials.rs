//! How commands prove to nodes who they are, and which nodes they trust: the tokens of `millstream login`, and
//! environment variables for scripts.
//!
//! | variable | |
//! | --- | --- |
//! | `MILLSTREAM_TOKEN` | a token, in place of that of `millstream login` |
//! | `MILLSTREAM_ADMIN_CA` | a PEM file with the authority of the nodes' certificates |
//! | `MILLSTREAM_ADMIN_CERT` | a PEM file with the client's certificate and its key, for nodes that ask for one |

use std::collections::BTreeMap;
use std::env;
use std::fs::{DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use millstream_api::route::{Endpoint as _, Healthz, Readyz};
use millstream_auth::{ExpectedName, Identity, Passwords, TlsError, Trust, certificates};
use millstream_http::tls_config;
use millstream_pipelines::regular_file;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tokio_rustls::rustls::ClientConfig;
use ureq::http::header::AUTHORIZATION;
use ureq::http::{HeaderValue, Request, Response, Uri};
use ureq::middleware::{Middleware, MiddlewareNext};
use ureq::{Body, SendBody};
use zeroize::{Zeroize as _, Zeroizing};

use crate::terminal::failure::Failure;

const TOKEN: &str = "MILLSTREAM_TOKEN";
const AUTHORITY: &str = "MILLSTREAM_ADMIN_CA";
const CERTIFICATE: &str = "MILLSTREAM_ADMIN_CERT";
/// Requests that need no login. They also find out whether a node is the right one to send a login to.
pub(crate) const PROBES: [&str; 2] = [Healthz::PATH, Readyz::PATH];

/// The permissions of all users except the owner.
const OTHERS: u32 = 0o077;
/// Larger files have neither tokens nor certificates.
const FILE_BYTES_MAX: usize = 1024 * 1024;

/// The login at one node.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Credential {
    pub(crate) user: String,
    pub(crate) token: String,
    /// The authority of the node's certificate, in PEM. None for a public one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) authority: Option<String>,
}

impl Drop for Credential {
    fn drop(&mut self) {
        self.token.zeroize();
    }
}

/// The logins of this user, by the URLs of the nodes. Only the user may read their file.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct StoredCredentials(pub(crate) BTreeMap<String, Credential>);

impl StoredCredentials {
    /// Returns the file, in the directory for settings that the XDG specification names.
    fn path() -> Option<PathBuf> {
        let absolute = |name: &str| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let settings = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")))?;
        Some(settings.join("millstream/credentials.json"))
    }

    pub(crate) fn read() -> Result<Self, Failure> {
        let Some(path) = Self::path() else { return Ok(Self::default()) };
        Self::read_from(&path).map_err(Failure::reading(&path))
    }

    fn read_from(path: &Path) -> io::Result<Self> {
        // Most users have never logged in, and some have no home that they may read.
        let Ok(file) = regular_file::open(path) else { return Ok(Self::default()) };
        if file.metadata()?.permissions().mode() & OTHERS != 0 {
            return Err(io::Error::other("other users can read it: set its mode to 0600"));
        }
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        let read = serde_json::from_slice(&bytes);
        bytes.zeroize();
        read.map_err(|_| io::Error::other("it has no logins: delete it, and use `millstream login`"))
    }

    /// Changes the logins in the file. Other commands may do that at the same time.
    pub(crate) fn change(change: impl FnOnce(&mut BTreeMap<String, Credential>)) -> Result<(), Failure> {
        let path = Self::path().ok_or_else(|| {
            Failure::usage("HOME is not set: there is no place for the token; --print shows it")
        })?;
        Self::change_in(&path, change).map_err(|source| Failure::File { path, source })
    }

    fn change_in(path: &Path, change: impl FnOnce(&mut BTreeMap<String, Credential>)) -> io::Result<()> {
        let dir = path.parent().unwrap_or(Path::new("/"));
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        // Without the lock, the last of two commands would write a file that lacks the login of the other.
        let locked = File::open(dir)?;
        locked.lock()?;
        let mut stored = Self::read_from(path)?;
        change(&mut stored.0);
        stored.write_to(path, dir)
    }

    fn write_to(&self, path: &Path, dir: &Path) -> io::Result<()> {
        // Only its owner may read a temporary file.
        let mut file = NamedTempFile::new_in(dir)?;
        serde_json::to_writer_pretty(&mut file, self)?;
        file.write_all(b"\n")?;
        file.persist(path)?;
        Ok(())
    }
}

/// Returns the URL of a node, which has no path. `address` may be without `http://`.
pub(crate) fn url_of(address: &str) -> String {
    match address.starts_with("https://") {
        true => address.to_owned(),
        false => format!("http://{address}"),
    }
}

/// The tokens and the certificate with which a client logs in, and the authorities that it trusts.
pub(crate) struct NodeAccess {
    pub(crate) tls: ClientConfig,
    pub(crate) tokens: Tokens,
}

/// Adds the token of the node to each request that has no other login.
#[derive(Default)]
pub(crate) struct Tokens(BTreeMap<String, HeaderValue>);

impl NodeAccess {
    /// Reads the access to nodes at these addresses from the environment, and from the logins of this user. `authority`
    /// is that of the nodes' certificates, in PEM.
    pub(crate) fn read(addresses: &[String], authority: Option<&str>) -> Result<Self, Failure> {
        let mut stored = StoredCredentials::read()?.0;
        stored.retain(|url, _| addresses.iter().any(|address| url_of(address) == *url));
        let mut authorities: Vec<&str> = authority.into_iter().collect();
        if authorities.is_empty() {
            authorities.extend(stored.values().filter_map(|known| known.authority.as_deref()));
        }
        let trust = match authorities.is_empty() {
            true => Trust::public(webpki_roots::TLS_SERVER_ROOTS),
            false => {
                let (texts, place) = (authorities.iter(), "the file of the node's authority");
                let found = texts.flat_map(|text| certificates(text.as_bytes(), place)).flatten();
                Trust::new(found.collect(), place).map_err(Failure::usage)?
            }
        };
        let tls = tls_config(trust, ExpectedName::Host, client_certificate()?);
        let given = env::var(TOKEN).ok().filter(|token| !token.trim().is_empty());
        let mut tokens = BTreeMap::new();
        for url in addresses.iter().map(|address| url_of(address)) {
            let token = given.as_ref().or(stored.get(&url).map(|known| &known.token));
            if let Some(token) = token {
                tokens.insert(url, header("Bearer", token.trim())?);
            }
        }
        Ok(Self { tls, tokens: Tokens(tokens) })
    }

    /// Returns the access to a node without TLS that has given this process a token.
    pub(crate) fn with_token(address: &str, token: &str) -> Result<Self, Failure> {
        let tokens = Tokens(BTreeMap::from([(url_of(address), header("Bearer", token)?)]));
        Ok(Self { tokens, ..Self::none() })
    }

    /// Returns the access of a client that knows nothing, and trusts nobody.
    pub(crate) fn none() -> Self {
        Self { tls: tls_config(Trust::default(), ExpectedName::Host, None), tokens: Tokens::default() }
    }
}

/// Returns the value of an Authorization header.
pub(crate) fn header(scheme: &str, value: &str) -> Result<HeaderValue, Failure> {
    let header = HeaderValue::from_str(&Zeroizing::new(format!("{scheme} {value}")));
    let mut header = header.map_err(|_| {
        Failure::Usage(format!("{TOKEN} is not a token: `millstream login --print` shows one"))
    })?;
    header.set_sensitive(true);
    Ok(header)
}

impl Middleware for Tokens {
    fn handle(
        &self,
        mut request: Request<SendBody<'_>>,
        next: MiddlewareNext<'_>,
    ) -> Result<Response<Body>, ureq::Error> {
        if !request.headers().contains_key(AUTHORIZATION)
            && let Some(token) = self.of(request.uri())
        {
            request.headers_mut().insert(AUTHORIZATION, token);
        }
        next.handle(request)
    }
}

impl Tokens {
    fn of(&self, uri: &Uri) -> Option<HeaderValue> {
        if PROBES.contains(&uri.path()) {
            return None;
        }
        self.0.get(&format!("{}://{}", uri.scheme_str()?, uri.authority()?)).cloned()
    }
}

/// Reads the file of authorities that a user names, and checks that it has some.
pub(crate) fn read_authority(path: &Path) -> Result<String, Failure> {
    let failed = Failure::reading(path);
    let bytes = regular_file::read(path, FILE_BYTES_MAX).map_err(failed)?;
    match String::from_utf8(bytes) {
        Ok(text) if certificates(text.as_bytes(), "").is_ok() => Ok(text),
        _ => Err(failed(io::Error::other("it has no certificate in PEM (-----BEGIN CERTIFICATE-----)"))),
    }
}

/// Returns the text of the file that `MILLSTREAM_ADMIN_CA` names.
pub(crate) fn authority_of_environment() -> Result<Option<String>, Failure> {
    let path = env::var_os(AUTHORITY).filter(|path| !path.is_empty());
    path.map(|path| read_authority(Path::new(&path))).transpose()
}

/// Reads the client's certificate and its key from the file that `MILLSTREAM_ADMIN_CERT` names.
fn client_certificate() -> Result<Option<Identity>, Failure> {
    let Some(path) = env::var_os(CERTIFICATE).filter(|path| !path.is_empty()) else { return Ok(None) };
    read_identity(Path::new(&path)).map(Some)
}

fn read_identity(path: &Path) -> Result<Identity, Failure> {
    let text = Zeroizing::new(regular_file::read(path, FILE_BYTES_MAX).map_err(Failure::reading(path))?);
    let place = format!("{CERTIFICATE}={}", path.display());
    Identity::from_keystore(&text, Passwords::default(), &place).map_err(|error| match error {
        TlsError::NoPassword { .. } => Failure::Usage(format!(
            "{place} is encrypted: decrypt its key with `openssl pkey -in OLD`, or a PKCS #12 file with `openssl pkcs12 \
             -in OLD -nodes`"
        )),
        error => Failure::usage(error),
    })
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::thread;

    use super::*;

    fn credential() -> Credential {
        Credential { user: "alice".to_owned(), token: "mst_x".to_owned(), authority: None }
    }

    #[test]
    fn only_the_owner_can_read_the_tokens() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("millstream/credentials.json");
        assert!(StoredCredentials::read_from(&path).unwrap().0.is_empty());
        for _ in 0..2 {
            StoredCredentials::change_in(&path, |stored| {
                stored.insert("http://a:1".to_owned(), credential());
            })
            .unwrap();
            let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
            assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o700));
        }
        assert_eq!(StoredCredentials::read_from(&path).unwrap().0["http://a:1"].token, "mst_x");
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let refused = StoredCredentials::read_from(&path).map(drop).unwrap_err().to_string();
        assert!(refused.contains("0600"), "{refused}");
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        fs::write(&path, "mst_x").unwrap();
        let refused = StoredCredentials::read_from(&path).map(drop).unwrap_err().to_string();
        assert!(!refused.contains("mst_x"), "{refused}");
    }

    /// Symptom: of two logins at the same time, one was lost. Cause: both commands read the file before either wrote
    /// it. Fix: a command locks the directory from reading to writing.
    #[test]
    fn logins_at_the_same_time_are_all_stored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("millstream/credentials.json");
        let log_in = |number: usize| {
            let add = |stored: &mut BTreeMap<_, _>| drop(stored.insert(number.to_string(), credential()));
            StoredCredentials::change_in(&path, add).unwrap();
        };
        thread::scope(|scope| (0..8).for_each(|number| drop(scope.spawn(move || log_in(number)))));
        assert_eq!(StoredCredentials::read_from(&path).unwrap().0.len(), 8);
    }

    #[test]
    fn a_token_goes_only_to_its_node() {
        let tokens = Tokens([(url_of("https://a:1"), HeaderValue::from_static("Bearer x"))].into());
        let has_token = |uri: &'static str| tokens.of(&Uri::from_static(uri)).is_some();
        assert!(has_token("https://a:1/v1/status"));
        let others = ["http://a:1/v1/status", "https://a:2/", "https://a.example:1/", "https://b:1/"];
        for other in others.into_iter().chain(["https://a:1/healthz", "https://a:1/readyz"]) {
            assert!(!has_token(other), "{other}");
        }
        assert_eq!(url_of("a:1"), "http://a:1");
    }

    #[test]
    fn a_file_without_certificates_is_no_authority_and_no_identity() {
        let file = NamedTempFile::new().unwrap();
        for refused in [read_authority(file.path()).map(drop), read_identity(file.path()).map(drop)] {
            let refused = refused.unwrap_err().to_string();
            assert!(refused.contains("BEGIN CERTIFICATE"), "{refused}");
        }
    }
}
