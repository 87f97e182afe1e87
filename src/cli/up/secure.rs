//! `millstream up --secure`: secures a node at its first start. Later starts read the settings without the flag.
//!
//! The directory `security` in the data directory belongs to the node's user, who alone may read it:
//!
//! | file | content |
//! | --- | --- |
//! | `authority.pem` | the authority of the cluster with its key; only on the broker that began the cluster |
//! | `authorities.pem` | the certificates that clients and brokers trust |
//! | `truststore.pem` | a copy for clients of the operator's own truststore, if that is not a PEM file |
//! | `broker.pem` | the certificate of this broker with its key |
//! | `broker.properties` | the settings that secure the node; written last: if it exists, the files above are complete |
//! | `client.properties`, `kcat.conf` | settings for clients |
//! | `new-admin-password` | empty; if it exists, the next start sets and shows a new password of the user admin |

mod first_login;
pub(super) mod private_files;

use std::fs;
use std::io::{self, IsTerminal as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use millstream_broker::clock::SystemClock;
use millstream_broker::config::{BrokerConfig, HostPort, Listener, SecurityProtocol};
use millstream_broker::metadata::is_member_dir;
use millstream_broker::security::authority::{BROKER_NAME, pem};
use millstream_broker::security::{
    Authority, AuthorityError, CertificateUsage, JoinError, StoreFormat, authorities, days_left,
    join_with_names,
};
use millstream_node::SECURITY_DIR;
use millstream_pipelines::regular_file;
use zeroize::Zeroizing;

use self::first_login::ADMIN;
use super::configuration::is_token;
use super::local_cluster::is_cluster_dir;
use super::{UpArgs, chain};
use crate::input::text::read_text;
use crate::terminal::failure::Failure;

pub(super) use self::first_login::{FirstLogin, LoginDocument};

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
/// A start replaces a certificate that expires within this time. The log warns only when even less time is left.
const RENEWAL_DAYS: i64 = 60;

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
        match path.exists() {
            true => Ok(()),
            // The broker signs its own certificate when it starts.
            false => {
                let certificates = Certificates::Signed { dir: "../../security/" };
                private_files::write(&path, &settings_text(&listener.to_string(), &certificates))
            }
        }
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
        let sets_password =
            if self.is_new { !is_joining(config, token) } else { dir.join(NEW_PASSWORD).exists() };
        if sets_password {
            check_place_of_password(args, is_json)?;
        }
        if self.is_new {
            self.create(&dir, config, token, is_own).await?;
        }
        // Each broker of a local cluster has its own certificate.
        if is_own && args.brokers.is_none() {
            certify(&certificate, config, token).await?;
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
        if !is_joining(config, token) {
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

/// Returns true if a new broker joins a cluster, which has the user admin already.
fn is_joining(config: &BrokerConfig, token: Option<&str>) -> bool {
    token.is_some() || config.cluster_join.is_some() && !is_member_dir(&config.data_dir)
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
                 and that key out. docs/SECURITY.md has the commands",
                dir.display()
            ))),
        };
    }
    if is_own && token.is_none() && config.cluster_join.is_some() {
        let why = "a secured cluster lets a new broker in only with a token: `millstream cluster invite` prints one for \
                   --join";
        return Err(Failure::Usage(why.to_owned()));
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
    let missing = || Failure::Input { path: authority.clone(), source: io::ErrorKind::NotFound.into() };
    let text = private_files::read(authority)?.ok_or_else(missing)?;
    let signed = Authority::from_pem(&text)
        .and_then(|authority| authority.issue(BROKER_NAME, &names, CertificateUsage::Broker));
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
        .map(|address| address.host.clone());
    let of_machine = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).into_iter().chain(machine_name());
    let is_any = |host: &str| host.is_empty() || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    let mut names: Vec<String> = of_machine.chain(of_listeners).filter(|host| !is_any(host)).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Returns the name of this machine, if certificates can have it.
fn machine_name() -> Option<String> {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned();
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
