//! A new broker gets its certificate from a running one, with a token.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rcgen::{CertificateParams, CertificateSigningRequest, DnType, KeyPair};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{
    Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    self, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use super::authority::{BROKER_NAME, fingerprint, identity_pem, is_key_of, new_key, pem};
use super::join_exchange::{read_answer, write_request};
use super::join_token::{InvalidToken, JoinToken};
use super::peer_tls::{JOIN_PROTOCOL, broker_name};
use crate::blocking::blocking;
use crate::peer::connect_tcp;

/// The longest wait for the answer of the running broker.
const JOIN_TIME_MAX: Duration = Duration::from_secs(20);
/// The directory in `data.dir` for the files of a broker that has joined with a token.
const DIR: &str = "security";
const OWNER_ONLY: u32 = 0o600;

/// The settings of a broker that has got its certificate. It needs `INTER_BROKER:SSL` in
/// `listener.security.protocol.map`, too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinSettings {
    /// For `ssl.keystore.location`.
    pub keystore: PathBuf,
    /// For `ssl.truststore.location`.
    pub truststore: PathBuf,
    /// For `cluster.join`.
    pub address: String,
}

/// The reason why a new broker has got no certificate.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(transparent)]
    Token(#[from] InvalidToken),
    #[error("{0:?} is neither a DNS name nor an IP address")]
    Name(String),
    #[error("can't make a certificate signing request")]
    Request(#[from] rcgen::Error),
    #[error("can't reach {address}, which the token names")]
    Unreachable { address: String, source: io::Error },
    #[error("{address} is not a broker of the cluster that the token is from, or has no TLS any more")]
    Handshake { address: String, source: io::Error },
    #[error("the connection to {address} broke")]
    Broken { address: String, source: io::Error },
    #[error("{address} did not answer within {JOIN_TIME_MAX:?}")]
    Late { address: String },
    #[error("{address} refused: {reason}")]
    Refused { address: String, reason: String },
    #[error("{address} sent certificates that don't match the request or the token")]
    Answer { address: String },
    #[error("can't write the certificate to {dir}", dir = .dir.display())]
    Write { dir: PathBuf, source: io::Error },
}

/// Gets a certificate for a new broker, and writes it to its data directory. The certificate is valid for the names and
/// addresses of this machine. It is also valid for `names`: DNS names and addresses by which
/// clients know the broker (`advertised.listeners`).
pub fn join_with_names<'a>(
    token: &'a str,
    data_dir: &'a Path,
    names: &'a [String],
) -> BoxFuture<'a, Result<JoinSettings, JoinError>> {
    Box::pin(async move {
        let token = JoinToken::parse(token)?;
        if let Some(invalid) = names.iter().find(|name| !is_name(name)) {
            return Err(JoinError::Name(invalid.clone()));
        }
        let (key, address) = (new_key()?, token.address.clone());
        let answer = timeout(JOIN_TIME_MAX, ask(&token, &key, names)).await;
        let answer = answer.map_err(|_| JoinError::Late { address: address.clone() })??;
        let invalid = || JoinError::Answer { address: address.clone() };
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(answer.as_bytes()).collect();
        let found = found.map_err(|_| invalid())?;
        let (own, authorities) = found.split_first().ok_or_else(invalid)?;
        let is_authority = |certificate: &CertificateDer<'_>| fingerprint(certificate) == token.authority;
        if !is_key_of(&key, own) || !authorities.iter().any(is_authority) {
            return Err(invalid());
        }
        let keystore = identity_pem(own, &key);
        let truststore: String = authorities.iter().map(|authority| pem("CERTIFICATE", authority)).collect();
        let dir = data_dir.join(DIR);
        let written = {
            let dir = dir.clone();
            blocking(move || write_files(&dir, &keystore, &truststore)).await
        };
        let (keystore, truststore) = written.map_err(|source| JoinError::Write { dir, source })?;
        Ok(JoinSettings { keystore, truststore, address })
    })
}

/// Sends the secret and a request to the broker that the token names. Returns the certificates of its answer.
async fn ask(token: &JoinToken, key: &KeyPair, names: &[String]) -> Result<String, JoinError> {
    let address = || token.address.clone();
    let stream = connect_tcp(&token.address).await;
    let stream = stream.map_err(|source| JoinError::Unreachable { address: address(), source })?;
    let local = stream.local_addr().map(|local| local.ip());
    let request = signing_request(key, [&names_of_machine(local.ok())[..], names].concat())?;
    let connector = TlsConnector::from(Arc::new(client_config(token.authority)));
    let stream = connector.connect(broker_name(), stream).await;
    let mut stream = stream.map_err(|source| JoinError::Handshake { address: address(), source })?;
    let exchange = async {
        write_request(&mut stream, &token.secret, request.der()).await?;
        read_answer(&mut stream).await
    };
    let answer = exchange.await.map_err(|source| JoinError::Broken { address: address(), source })?;
    answer.map_err(|reason| JoinError::Refused { address: address(), reason })
}

fn signing_request(key: &KeyPair, mut names: Vec<String>) -> Result<CertificateSigningRequest, rcgen::Error> {
    names.sort_unstable();
    names.dedup();
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name.push(DnType::CommonName, BROKER_NAME);
    parameters.serialize_request(key)
}

/// Returns the names and addresses of this machine. `local` is the one that the cluster sees.
fn names_of_machine(local: Option<IpAddr>) -> Vec<String> {
    let host = millstream_os::process::host_name();
    let fixed = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let local = local.map(|local| local.to_canonical().to_string());
    fixed.into_iter().chain(local).chain(host.filter(|host| is_name(host))).collect()
}

fn is_name(name: &str) -> bool {
    ServerName::try_from(name).is_ok()
}

fn client_config(authority: [u8; 32]) -> ClientConfig {
    let provider = millstream_auth::crypto_provider();
    let verifier = AuthorityVerifier { authority, algorithms: provider.signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_safe_default_protocol_versions().expect("ring has ciphers for every version");
    let mut config =
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
    config.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    config
}

/// Trusts only brokers whose certificate was signed by the authority with this hash.
#[derive(Debug)]
struct AuthorityVerifier {
    authority: [u8; 32],
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AuthorityVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // The other broker sends the authority's certificate, too, because this one does not have it yet.
        let authority = intermediates.iter().find(|sent| fingerprint(sent) == self.authority);
        let mut roots = RootCertStore::empty();
        roots.add(authority.ok_or(CertificateError::UnknownIssuer)?.clone())?;
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, intermediates, now, algorithms)?;
        verify_server_name(&certificate, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Writes both files, which only this user can read. Returns their paths.
fn write_files(dir: &Path, keystore: &str, truststore: &str) -> io::Result<(PathBuf, PathBuf)> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    // The directory may have existed before.
    fs::set_permissions(dir, Permissions::from_mode(0o700))?;
    let paths = (dir.join("broker.pem"), dir.join("authorities.pem"));
    // The broker's own file comes last: it shows that the other one is complete.
    write_file(&paths.1, truststore)?;
    write_file(&paths.0, keystore)?;
    File::open(dir)?.sync_all()?;
    Ok(paths)
}

/// Replaces a file atomically.
fn write_file(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(OWNER_ONLY).open(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, path)
}
