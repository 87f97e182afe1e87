//! The error of TLS settings: a certificate, a key or a truststore can't be used.

use std::io;
use std::path::PathBuf;

use tokio_rustls::rustls;

use crate::authority::AuthorityError;

/// The largest certificate file that is read. Real ones are much smaller.
pub const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The reason why a listener or a client can't use TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(
        "{key} is not set: TLS needs a certificate and its key; `millstream up --secure` makes them, or name a \
         keystore in PEM, PKCS #12 or JKS that holds both"
    )]
    Unset { key: &'static str },
    #[error("can't read {path}", path = .path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{place} is larger than {FILE_BYTES_MAX} bytes")]
    TooLarge { place: String },
    #[error(
        "{place} is a JCEKS file: convert it with `keytool -importkeystore -srckeystore OLD -srcstoretype JCEKS \
         -destkeystore new.p12 -deststoretype PKCS12`"
    )]
    Jceks { place: String },
    #[error(
        "{place} is encrypted with an old cipher, and this system's OpenSSL has no legacy provider: install that, or \
         convert the file with `keytool -importkeystore -srckeystore OLD -destkeystore new.p12` of Java 17"
    )]
    OldCipher { place: String },
    #[error("{place} is encrypted: set {key}")]
    NoPassword { place: String, key: &'static str },
    #[error("{key} is not the password of {place}, or the file is damaged")]
    WrongPassword { place: String, key: &'static str },
    #[error("{place} has no certificate: add one with `keytool -importcert`")]
    EmptyStore { place: String },
    #[error(
        "{place} is a certificate in DER: convert it with `openssl x509 -inform DER -in OLD -out new.pem`"
    )]
    Der { place: String },
    #[error("{place} has no certificate in PEM (-----BEGIN CERTIFICATE-----)")]
    NoCertificate { place: String },
    #[error("{place} has no private key: a keystore needs the key beside its certificate")]
    NoKey { place: String },
    #[error("{place} is cut off, or has a malformed certificate or key")]
    Malformed { place: String },
    #[error("the key in {place} does not belong to the first certificate")]
    OtherKey { place: String },
    #[error(
        "the key in {place} is {kind}: make a key and a certificate with RSA of 2048 to 4096 bits, P-256, P-384, \
         P-521 or Ed25519"
    )]
    KeyKind { place: String, kind: String },
    #[error("a certificate in {place} has expired on {date}")]
    Expired { place: String, date: String },
    #[error("a certificate in {place} is not valid before {date}")]
    NotYetValid { place: String, date: String },
    #[error("the certificate in {place} is not for {host}: add that host to its subject alternative names")]
    OtherHost { place: String, host: String },
    #[error("brokers with this truststore refuse the certificate in {place}: {reason}")]
    Untrusted { place: String, reason: String },
    #[error("{place} can't be used")]
    Rejected { place: String, source: rustls::Error },
    #[error("ssl.client.auth is {0:?}; valid are none, requested and required")]
    ClientAuth(String),
    #[error("ssl.enabled.protocols has {0:?}; TLSv1.2 and TLSv1.3 are served")]
    Version(String),
    #[error("ssl.client.auth needs ssl.truststore.location: the authorities whose clients are trusted")]
    NoTrust,
    #[error(
        "ssl.truststore.location is not set: brokers need the authorities that sign each other's certificates"
    )]
    NoPeerTrust,
    #[error(
        "the certificate in {place} is not a broker's: it needs the DNS name {names} among its subject alternative \
         names; or set inter.broker.certificate.names to names that only the certificates of brokers have, such as \
         `*.kafka.example.com` or `CN=broker1,CN=broker2`"
    )]
    NoBroker { place: String, names: String },
    #[error("ssl.authority.location can't be used: {path}", path = .path.display())]
    Authority { path: PathBuf, source: AuthorityError },
    #[error(
        "other users may read the key of the authority in {path}: run `chmod 600 {path}`",
        path = .path.display()
    )]
    OpenAuthority { path: PathBuf },
}
