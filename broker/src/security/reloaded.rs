//! TLS settings that are read again when their files change.
//!
//! The keystore and the truststore are replaced one by one: a bad file of either kind leaves the old one in use, and
//! does not hold back a change of the other.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use tokio_rustls::rustls::pki_types::ServerName;

use super::identity::{Identity, Validity};
use super::tls::{self, TlsError};
use super::trust::Trust;
use super::verifier::check_host;
use crate::clock::SystemClock;
use crate::config::BrokerConfig;

/// Settings that are made of a listener's keystore and truststore.
pub(super) trait TlsSettings: Sized {
    fn needs_trust(config: &BrokerConfig) -> bool;

    fn make(config: &BrokerConfig, identity: &Identity, trust: Option<&Arc<Trust>>)
    -> Result<Self, TlsError>;

    /// Checks that the other side will accept a certificate, as far as this side knows that.
    fn check(_identity: &Identity, _trust: Option<&Arc<Trust>>) -> Result<(), TlsError> {
        Ok(())
    }
}

/// The certificate that a listener uses, and the changed files that it has refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CertificateState {
    pub(crate) place: String,
    pub(crate) validity: Validity,
    /// The reason why the other side will refuse the certificate although it is valid.
    pub(crate) flaw: Option<String>,
    pub(crate) refused_keystore: Option<String>,
    pub(crate) refused_truststore: Option<String>,
}

/// The state of a listener's certificate, which follows the files.
#[derive(Clone)]
pub(crate) struct WatchedCertificate(Arc<Mutex<CertificateState>>);

impl WatchedCertificate {
    pub(crate) fn state(&self) -> CertificateState {
        self.0.lock().clone()
    }
}

pub(super) struct Reloaded<T> {
    /// The configuration as the listener sees it.
    config: BrokerConfig,
    value: RwLock<Arc<T>>,
    in_use: Mutex<InUse>,
    pub(super) watched: WatchedCertificate,
    /// The host that clients connect to. `None` if they check no host name.
    pub(super) host: Option<ServerName<'static>>,
}

struct InUse {
    identity: Identity,
    trust: Option<Arc<Trust>>,
    /// The files as they were read last. Empty if one was refused: it is tried again, because it may become valid.
    files: Vec<FileState>,
}

/// The metadata that changes when a file is written again or replaced, even by a copy that keeps its times.
type FileState = Option<(u64, u64, i64, i64)>;

impl<T: TlsSettings> Reloaded<T> {
    /// Accepts a certificate that has expired, as Kafka does: there is no better one. Its state shows that.
    pub(super) fn open(config: BrokerConfig) -> Result<Self, TlsError> {
        let files = file_states(&config);
        let in_use = InUse { identity: tls::identity(&config)?, trust: Self::read_trust(&config)?, files };
        let value = T::make(&config, &in_use.identity, in_use.trust.as_ref())?;
        let watched = WatchedCertificate(Arc::new(Mutex::new(Self::state(&in_use))));
        Ok(Self {
            config,
            value: RwLock::new(Arc::new(value)),
            in_use: Mutex::new(in_use),
            watched,
            host: None,
        })
    }

    /// Returns the value for a new connection. Open connections keep the one that they began with.
    pub(super) fn current(&self) -> Arc<T> {
        Arc::clone(&self.value.read())
    }

    /// Reads the files again if they have changed.
    pub(super) fn refresh(&self) {
        self.refresh_at(SystemClock::shared().wall_ms());
    }

    pub(super) fn refresh_at(&self, now_ms: i64) {
        let mut in_use = self.in_use.lock();
        let files = file_states(&self.config);
        if files == in_use.files {
            return;
        }
        let was_accepted = T::check(&in_use.identity, in_use.trust.as_ref()).is_ok();
        let refused_truststore = self.replace_trust(&mut in_use).err().map(|error| text(&error));
        let refused_keystore =
            self.replace_identity(&mut in_use, was_accepted, now_ms).err().map(|error| text(&error));
        let is_refused = refused_keystore.is_some() || refused_truststore.is_some();
        in_use.files = if is_refused { Vec::new() } else { files };
        let state = CertificateState { refused_keystore, refused_truststore, ..Self::state(&in_use) };
        *self.watched.0.lock() = state;
    }

    fn replace_trust(&self, in_use: &mut InUse) -> Result<(), TlsError> {
        let trust = Self::read_trust(&self.config)?;
        if trust.as_ref().map(|new| &new.certificates) != in_use.trust.as_ref().map(|old| &old.certificates) {
            self.install(&in_use.identity, trust.as_ref())?;
            in_use.trust = trust;
            tracing::info!("read the changed certificates of the truststore");
        }
        Ok(())
    }

    /// A bad certificate replaces only one that is bad, too.
    fn replace_identity(&self, in_use: &mut InUse, was_accepted: bool, now_ms: i64) -> Result<(), TlsError> {
        let identity = tls::identity(&self.config)?;
        if identity.chain() != in_use.identity.chain() {
            if in_use.identity.validity.check(now_ms, "").is_ok() {
                identity.validity.check(now_ms, &identity.place)?;
                self.check_host(&in_use.identity, &identity)?;
                if was_accepted {
                    T::check(&identity, in_use.trust.as_ref())?;
                }
            }
            self.install(&identity, in_use.trust.as_ref())?;
            tracing::info!(keystore = identity.place, "read the changed certificates");
            in_use.identity = identity;
        }
        Ok(())
    }

    fn check_host(&self, old: &Identity, new: &Identity) -> Result<(), TlsError> {
        let Some(host) = &self.host else { return Ok(()) };
        let has_host = |identity: &Identity| check_host(&identity.chain()[0], host).is_ok();
        match has_host(old) && !has_host(new) {
            true => Err(TlsError::OtherHost { place: new.place.clone(), host: host.to_str().into_owned() }),
            false => Ok(()),
        }
    }

    fn install(&self, identity: &Identity, trust: Option<&Arc<Trust>>) -> Result<(), TlsError> {
        let value = Arc::new(T::make(&self.config, identity, trust)?);
        *self.value.write() = value;
        Ok(())
    }

    fn read_trust(config: &BrokerConfig) -> Result<Option<Arc<Trust>>, TlsError> {
        let found = if T::needs_trust(config) { tls::authorities(config)? } else { None };
        found.map(|(certificates, place)| Trust::new(certificates, &place).map(Arc::new)).transpose()
    }

    fn state(in_use: &InUse) -> CertificateState {
        CertificateState {
            place: in_use.identity.place.clone(),
            validity: in_use.identity.validity,
            flaw: T::check(&in_use.identity, in_use.trust.as_ref()).err().map(|error| text(&error)),
            refused_keystore: None,
            refused_truststore: None,
        }
    }
}

fn text(error: &TlsError) -> String {
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}

fn file_states(config: &BrokerConfig) -> Vec<FileState> {
    let state = |path: &Option<PathBuf>| {
        let metadata = fs::metadata(path.as_ref()?).ok()?;
        Some((metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec()))
    };
    vec![state(&config.ssl_keystore_location), state(&config.ssl_truststore_location)]
}
