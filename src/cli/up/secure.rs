//! `millstream up --secure`: secures a node at its first start. Later starts read the settings without the flag.
//!
//! The directory `security` in the data directory belongs to the node's user, who alone may read it:
//!
//! | file | content |
//! | --- | --- |
//! | `authority.pem` | the authority of the cluster with its key; on the broker that began the cluster, or on all that share a secret |
//! | `authorities.pem` | the certificates that clients and brokers trust |
//! | `truststore.pem` | a copy for clients of the operator's own truststore, if that is not a PEM file |
//! | `broker.pem` | the certificate of this broker with its key |
//! | `broker.properties` | the settings that secure the node; written last: if it exists, the files above are complete |
//! | `client.properties`, `kcat.conf` | settings for clients |
//! | `new-admin-password` | empty; if it exists, the next start sets and shows a new password of the user admin |

mod first_login;
pub(super) mod private_files;
pub(super) mod secret;

use std::convert::Infallible;
use std::fs;
use std::io::{self, IsTerminal as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use millstream_broker::clock::SystemClock;
use millstream_broker::config::{BrokerConfig, HostPort, Listener, SecurityProtocol};
use millstream_broker::metadata::is_member_dir;
use millstream_broker::security::authority::{BROKER_NAME, pem};
use millstream_broker::security::{
    Authority, AuthorityError, CertificateUsage, JoinError, StoreFormat, authorities, days_left,
    join_with_names,
};
use millstream_node::{Node, SECURITY_DIR};
use millstream_pipelines::regular_file;
use zeroize::Zeroizing;

use super::UpArgs;
use super::configuration::is_token;
use super::local_cluster::is_cluster_dir;
use crate::input::text::read_text;
use crate::terminal::failure::{Failure, chain};

pub(super) use self::first_login::{ADMIN, FirstLogin, LoginDocument};

const AUTHORITY: &str = "authority.pem";
const AUTHORITIES: &str = "authorities.pem";
const TRUSTSTORE_COPY: &str = "truststore.pem";
const CERTIFICATE: &str = "broker.pem";
const SETTINGS: &str = "broker.properties";
const NEW_PASSWORD: &str = "new-admin-password";

const AUTHORITY_NAME: &str = "Millstream";
const LISTENER_DEFAULT: &str = "SASL_SSL://127.0.0.1:9092";
/// The first line of a certificate that was signed here. The names follow.
const SIGNED_FOR: &str = "# signed for ";
/// A broker replaces a certificate that expires within this time. The log warns only when even less time is left.
const RENEWAL_DAYS: i64 = 60;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The security of a node, whose files are complete.
pub(crate) struct Security {
    /// The directory with the files.
    dir: PathBuf,
    /// The file of the authorities that clients have to trust.
    authorities: PathBuf,
    /// The address for clients with a password. Port 0 stands for the one that the system chooses.
    address: HostPort,
}

impl Security {
    /// Returns true if the next start sets a new password of the user admin.
    pub(super) fn wants_password(&self) -> bool {
        self.dir.join(NEW_PASSWORD).exists()
    }

    /// Called when the user has the new password.
    fn password_is_known(&self) -> Result<(), Failure> {
        private_files::remove(&self.dir.join(NEW_PASSWORD))
    }

    /// Gives the user admin the password of `admin.password.file` again.
    pub(super) async fn reset_password(&self, node: &Node, password: &str) -> Result<(), Failure> {
        first_login::set_password(node, password).await?;
        self.password_is_known()
    }

    /// Secures a broker of a local cluster with the authority of this directory. If `sets_password` is true, the
    /// broker's next start sets a new password of the user admin.
    pub(super) fn share_with(
        &self,
        data_dir: &Path,
        listener: &Listener,
        sets_password: bool,
    ) -> Result<(), Failure> {
        let dir = data_dir.join(SECURITY_DIR);
        private_files::create_dir(data_dir, &dir)?;
        if sets_password {
            private_files::write(&dir.join(NEW_PASSWORD), "")?;
        }
        let path = dir.join(SETTINGS);
        if path.exists() {
            return Ok(());
        }
        // The broker signs its own certificate when it starts.
        let certificates = Certificates::Signed { dir: "../../security/" };
        private_files::write(&path, &settings_text(&listener.to_string(), &certificates))
    }
}

/// The origin of a broker's certificate.
enum Certificates<'a> {
    /// The authority in `dir` signs it. The path is empty or ends with a slash.
    Signed { dir: &'a str },
    /// The broker at this address has signed it.
    Invited { by: &'a str },
    /// The configuration names it.
    Configured,
}

/// The settings that secure a data directory.
pub(crate) struct SecuritySettings {
    path: PathBuf,
    text: String,
    /// True if nothing has been written yet.
    is_new: bool,
}

impl SecuritySettings {
    /// Reads the settings. If there are none, returns new ones if the user wants the node to be secure.
    pub(super) fn find(data_dir: &Path, is_wanted: bool) -> Result<Option<Self>, Failure> {
        let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let path = data_dir.join(SECURITY_DIR).join(SETTINGS);
        match read_text(&path) {
            Ok(text) => Ok(Some(Self { path, text, is_new: false })),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                let text = settings_text(LISTENER_DEFAULT, &Certificates::Signed { dir: "" });
                Ok(is_wanted.then_some(Self { path, text, is_new: true }))
            }
            Err(source) => Err(Failure::Input { path, source }),
        }
    }

    /// Returns the path and the text for the configuration.
    pub(super) fn source(&self) -> (&Path, &str) {
        (&self.path, &self.text)
    }

    /// Creates the files that are missing. `config` was read with these settings.
    pub(super) async fn complete(
        &mut self,
        config: &BrokerConfig,
        args: &UpArgs,
        is_json: bool,
    ) -> Result<Security, Failure> {
        let dir = self.path.parent().unwrap_or(Path::new("")).to_owned();
        let certificate = dir.join(CERTIFICATE);
        let is_own = config.ssl_keystore_location.as_deref() == Some(certificate.as_path());
        let token = args.join.iter().map(String::as_str).find(|member| is_token(member));
        if self.is_new {
            check_new(config, token, is_own)?;
        }
        let of_secrets = secret::read(config, &dir, is_own)?;
        let sets_password =
            if self.is_new { makes_password(config, token) } else { dir.join(NEW_PASSWORD).exists() };
        if sets_password && config.admin_password_file.is_none() {
            check_place_of_password(args, is_json)?;
        }
        if self.is_new {
            self.create(&dir, config, token, is_own).await?;
        }
        secret::install(&of_secrets, &dir)?;
        // Each broker of a local cluster has its own certificate.
        if is_own && args.brokers.is_none() {
            match of_secrets.first() {
                // The secret may have changed since the last start.
                Some(_) => sign(&certificate, &dir.join(AUTHORITY), &names(config))?,
                None => certify(&certificate, config, token).await?,
            }
        }
        Ok(Security {
            authorities: authorities_in_pem(config, &dir)?,
            address: address_for_users(config),
            dir,
        })
    }

    async fn create(
        &mut self,
        dir: &Path,
        config: &BrokerConfig,
        token: Option<&str>,
        is_own: bool,
    ) -> Result<(), Failure> {
        private_files::create_dir(&config.data_dir, dir)?;
        let inviting;
        let certificates = match token {
            Some(token) => {
                inviting = join(config, token).await?;
                Certificates::Invited { by: &inviting }
            }
            None if !is_own => Certificates::Configured,
            None if config.cluster_secret_file.is_some() => Certificates::Signed { dir: "" },
            None => {
                let path = dir.join(AUTHORITY);
                let authority = match private_files::read(&path)? {
                    // An earlier start was interrupted here.
                    Some(text) => Authority::from_pem(&text).map_err(|error| unusable(&path, &error))?,
                    None => Authority::create(AUTHORITY_NAME),
                };
                private_files::write(&path, &authority.to_pem())?;
                private_files::write(&dir.join(AUTHORITIES), &authority.certificate_pem())?;
                Certificates::Signed { dir: "" }
            }
        };
        if makes_password(config, token) {
            private_files::write(&dir.join(NEW_PASSWORD), "")?;
        }
        let listener =
            config.listeners.iter().find(|listener| listener.name == SecurityProtocol::SaslSsl.as_str());
        let listener = listener.map_or_else(|| LISTENER_DEFAULT.to_owned(), ToString::to_string);
        self.text = settings_text(&listener, &certificates);
        private_files::write(&self.path, &self.text)?;
        self.is_new = false;
        Ok(())
    }
}

/// Returns a file with the trusted authorities that all clients can read. Writes one unless the truststore is in PEM.
fn authorities_in_pem(config: &BrokerConfig, dir: &Path) -> Result<PathBuf, Failure> {
    let is_pem = |path: &&PathBuf| {
        let start = regular_file::read(path, 8).unwrap_or_default();
        StoreFormat::of(&start) == StoreFormat::Pem
    };
    if let Some(path) = config.ssl_truststore_location.as_ref().filter(is_pem) {
        return Ok(path.clone());
    }
    // The broker reports a truststore that can't be read.
    let Ok(Some((trusted, _))) = authorities(config) else { return Ok(dir.join(AUTHORITIES)) };
    let text: String = trusted.iter().map(|authority| pem("CERTIFICATE", authority)).collect();
    // Brokers may still trust each other by `authorities.pem`.
    let path = dir.join(TRUSTSTORE_COPY);
    if fs::read_to_string(&path).ok().as_ref() != Some(&text) {
        private_files::write(&path, &text)?;
    }
    Ok(path)
}

/// Adds the protocol of secured nodes to the addresses of `--listen` that have none.
pub(super) fn with_protocol(listeners: &str) -> String {
    let secured = |listener: &str| match listener.trim() {
        address if address.is_empty() || address.contains("://") => address.to_owned(),
        address => format!("{}://{address}", SecurityProtocol::SaslSsl),
    };
    listeners.split(',').map(secured).collect::<Vec<_>>().join(",")
}

fn settings_text(listener: &str, certificates: &Certificates<'_>) -> String {
    let mut text = format!(
        "# The configuration file, the environment and the command line outrank these settings.\n\
         listeners={listener}\n\
         listener.security.protocol.map=ADMIN:SASL_SSL,INTER_BROKER:SSL\n\
         sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:{ADMIN}\n"
    );
    let own = format!("ssl.keystore.location={CERTIFICATE}\n");
    match certificates {
        Certificates::Signed { dir } => text.push_str(&format!(
            "{own}ssl.truststore.location={dir}{AUTHORITIES}\nssl.authority.location={dir}{AUTHORITY}\n"
        )),
        Certificates::Invited { by } => {
            text.push_str(&format!("{own}ssl.truststore.location={AUTHORITIES}\ncluster.join={by}\n"));
        }
        Certificates::Configured => {}
    }
    text
}

/// Returns true if a node that is being secured makes a password of the user admin. A cluster that it joins has that
/// user already.
fn makes_password(config: &BrokerConfig, token: Option<&str>) -> bool {
    let is_joining = token.is_some() || config.cluster_join.is_some() && !is_member_dir(&config.data_dir);
    !is_joining && config.admin_password_file.is_none()
}

/// Refuses to secure a node if its clients or other brokers could not connect any more.
fn check_new(config: &BrokerConfig, token: Option<&str>, is_own: bool) -> Result<(), Failure> {
    let dir = &config.data_dir;
    if is_member_dir(dir) || is_cluster_dir(dir) {
        return match config.inter_broker_ssl_migration_enable {
            true => Ok(()),
            false => Err(Failure::Usage(format!(
                "{} has data of a cluster without security, whose clients and brokers could not connect any more. Switch it \
                 over in three steps, each on one broker after another: (1) start with --secure, a second listener and \
                 inter.broker.ssl.migration.enable=true; (2) move the clients to that listener; (3) take the first listener \
                 and that key out. docs/guides/security.md has the commands",
                dir.display()
            ))),
        };
    }
    if token.is_some() {
        return match config.cluster_secret_file {
            Some(_) => Err(Failure::usage("a broker with the cluster's secret needs no token")),
            None => Ok(()),
        };
    }
    let needs_certificate = is_own && config.cluster_secret_file.is_none();
    if config.cluster_seeds.is_some() && (needs_certificate || config.admin_password_file.is_none()) {
        let why = match needs_certificate {
            true => "secured seeds need the secret that they share: --secret-file FILE (cluster.secret.file)",
            false => {
                "secured seeds need the password of the first user: --admin-password-file FILE (admin.password.file)"
            }
        };
        return Err(Failure::usage(why));
    }
    if needs_certificate && config.cluster_join.is_some() {
        let why = "a secured cluster lets a new broker in only with a token: `millstream cluster invite` prints one for \
                   --join";
        return Err(Failure::usage(why));
    }
    Ok(())
}

/// Checks that the user will get the new password: in a new file that the user has named, in JSON, or on a terminal.
/// Other output might end up in a log.
fn check_place_of_password(args: &UpArgs, is_json: bool) -> Result<(), Failure> {
    let why = match &args.password_file {
        Some(path) if path.exists() => format!(
            "{} exists: name a new file, to which the password of the user {ADMIN} is written",
            path.display()
        ),
        None if !is_json && !io::stdout().is_terminal() => format!(
            "the password of the user {ADMIN} is shown only on a terminal: start the node in one this time, or name \
             a new file for the password with --password-file FILE"
        ),
        _ => return Ok(()),
    };
    Err(Failure::Usage(why))
}

/// Gets a certificate for this broker if it has none. If this machine has the authority's key, also replaces a
/// certificate that expires soon, or that lacks one of the broker's current names.
async fn certify(path: &Path, config: &BrokerConfig, token: Option<&str>) -> Result<(), Failure> {
    let (known, names) = (private_files::read(path)?, names(config));
    let Some(authority) = &config.ssl_authority_location else {
        return match (known, token) {
            (Some(_), _) => Ok(()),
            (None, Some(token)) => join(config, token).await.map(drop),
            (None, None) => Err(Failure::Usage(format!(
                "{} is missing: start the node with --secure --join TOKEN to get a new certificate; `millstream cluster \
                 invite` prints the token",
                path.display()
            ))),
        };
    };
    let now_ms = SystemClock::shared().wall_ms();
    if known.is_some_and(|known| is_current(&known, &names, now_ms)) {
        return Ok(());
    }
    sign(path, authority, &names)
}

/// Replaces this broker's certificate before it expires, if the broker has the authority's key. The listeners read
/// the file again by themselves.
pub(super) async fn renew_certificate(security: Option<&Security>, config: &BrokerConfig) -> Infallible {
    let path = security.map(|security| security.dir.join(CERTIFICATE));
    let path = path.filter(|path| config.ssl_keystore_location.as_ref() == Some(path));
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        if let Some(path) = path.as_ref().filter(|_| config.ssl_authority_location.is_some())
            && let Err(error) = certify(path, config, None).await
        {
            tracing::error!("can't renew the certificate: {}", chain(&error));
        }
    }
}

/// Writes a new certificate for these names to `path`.
fn sign(path: &Path, authority: &Path, names: &[String]) -> Result<(), Failure> {
    let missing = || Failure::Input { path: authority.to_owned(), source: io::ErrorKind::NotFound.into() };
    let text = private_files::read(authority)?.ok_or_else(missing)?;
    let signed = Authority::from_pem(&text)
        .and_then(|authority| authority.issue(BROKER_NAME, names, CertificateUsage::Broker));
    let signed = signed.map_err(|error| unusable(authority, &error))?;
    let first_line = format!("{SIGNED_FOR}{}\n", names.join(" "));
    private_files::write(path, &Zeroizing::new([first_line.as_str(), signed.as_str()].concat()))
}

/// Returns true if the certificate has all names and does not expire soon, or if it was not signed here.
fn is_current(certificate: &str, names: &[String], now_ms: i64) -> bool {
    let Some(signed_for) = certificate.lines().next().and_then(|line| line.strip_prefix(SIGNED_FOR)) else {
        return true;
    };
    let known: Vec<&str> = signed_for.split(' ').collect();
    names.iter().all(|name| known.contains(&name.as_str()))
        && days_left(certificate, now_ms).is_some_and(|days| days > RENEWAL_DAYS)
}

/// Gets a certificate from a running broker. Returns the address of that broker.
async fn join(config: &BrokerConfig, token: &str) -> Result<String, Failure> {
    match join_with_names(token, &config.data_dir, &names(config)).await {
        Ok(joined) => Ok(joined.address),
        Err(error @ JoinError::Token(_)) => Err(Failure::Usage(format!("--join: {}", chain(&error)))),
        Err(error) => Err(Failure::Node(format!("can't get a certificate: {}", chain(&error)))),
    }
}

fn unusable(authority: &Path, error: &AuthorityError) -> Failure {
    Failure::Node(format!("can't sign certificates with {}: {}", authority.display(), chain(error)))
}

/// Returns the names and addresses by which clients know this node.
fn names(config: &BrokerConfig) -> Vec<String> {
    let of_listeners = config
        .listeners
        .iter()
        .flat_map(|listener| [&listener.address, config.advertised_address(listener)])
        .chain([&config.admin_listener])
        .chain(&config.registry_listener)
        .map(|address| address.host.clone())
        .chain(config.ssl_certificate_extra_names.iter().flatten().cloned());
    let of_machine = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).into_iter().chain(machine_name());
    let is_any = |host: &str| host.is_empty() || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    let mut names: Vec<String> = of_machine.chain(of_listeners).filter(|host| !is_any(host)).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Returns the name of this machine, if certificates can have it.
fn machine_name() -> Option<String> {
    let name = millstream_os::process::host_name()?;
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    (!name.is_empty() && name.bytes().all(is_valid)).then_some(name)
}

/// Returns the address for clients that log in with TLS and a password.
fn address_for_users(config: &BrokerConfig) -> HostPort {
    let is_for_users = |listener: &&Listener| config.protocol(&listener.name) == SecurityProtocol::SaslSsl;
    let listener = config.listeners.iter().find(is_for_users).unwrap_or(&config.listeners[0]);
    let HostPort { host, port } = config.advertised_address(listener).clone();
    let host = if host.is_empty() { machine_name().unwrap_or_else(|| "localhost".to_owned()) } else { host };
    HostPort { host, port }
}

#[cfg(test)]
mod tests;
