//! An authority: signs the certificates of brokers and clients.
//!
//! This module reads and writes no files. The whole cluster trusts the certificates that its [`Authority`] signs, so
//! the authority's key must stay secret.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use openssl::bn::{BigNum, BigNumContext};
use openssl::ec::{EcGroup, EcKey, EcPoint};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkcs5::pbkdf2_hmac;
use openssl::pkey::PKey;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateSigningRequestParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, date_time_ymd,
};
use ring::digest;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateSigningRequestDer, PrivateKeyDer, ServerName,
};
use x509_parser::parse_x509_certificate;
use zeroize::Zeroizing;

use millstream_base::clock::SystemClock;

/// The DNS name in each certificate that is signed for a broker, and the default of `inter.broker.certificate.names`.
pub const BROKER_NAME: &str = "millstream-broker";
const AUTHORITY_DAYS: u32 = 10 * 365;
const CERTIFICATE_DAYS: u32 = 2 * 365;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Most names in the request of a new broker.
const REQUESTED_NAMES_MAX: usize = 64;
const PEM_LINE_BYTES: usize = 64;
/// The parameters of PBKDF2 for the key of a secret. They never change, because all releases must derive the same key.
const SECRET_SALT: &[u8] = b"millstream cluster authority 1";
const SECRET_ITERATIONS: usize = 50_000;

/// Signs certificates. Its key is cleared from memory when it is dropped.
pub struct Authority {
    certificate: CertificateDer<'static>,
    key: Zeroizing<KeyPair>,
}

/// The owner of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateUsage {
    /// Opens the inter-broker listener, and identifies a broker to its clients.
    Broker,
    /// Identifies a client to listeners with `ssl.client.auth`.
    Client,
}

/// The reason why an authority can't be read, or can't sign.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("there is no certificate in PEM (-----BEGIN CERTIFICATE-----)")]
    NoCertificate,
    #[error(
        "there is no private key in PKCS #8 (-----BEGIN PRIVATE KEY-----): convert another one with `openssl pkcs8 \
         -topk8 -nocrypt -in OLD -out new.pem`. The key must be RSA, P-256, P-384 or Ed25519"
    )]
    NoKey,
    #[error("the key does not belong to the certificate")]
    WrongKey,
    #[error("the certificate is not an authority's: it may not sign others")]
    NoAuthority,
    #[error("a certificate needs a subject")]
    NoSubject,
    #[error("{0:?} is neither a DNS name nor an IP address")]
    Name(String),
    #[error("only certificates of brokers can have the name {BROKER_NAME}")]
    BrokerName,
    #[error("the certificate signing request is invalid")]
    Request,
    #[error("the certificate can't be made")]
    Make(#[from] rcgen::Error),
    #[error("no key can be derived from the secret")]
    Derive(#[from] ErrorStack),
}

impl Authority {
    /// Makes a new authority, which is valid for 10 years.
    pub fn create(name: &str) -> Self {
        let key = new_key().expect("the system has random numbers");
        Self::self_signed(parameters(name, AUTHORITY_DAYS), key)
    }

    /// Derives an authority from a secret. The same secret always gives the same key, name and dates. Only the
    /// signature in the certificate is random, so each copy of it is trusted in place of any other.
    pub fn from_secret(secret: &[u8]) -> Result<Self, AuthorityError> {
        let key = Zeroizing::new(KeyPair::try_from(derived_key(secret)?.as_slice())?);
        // Clients that trust an old and a new authority tell them apart by their names.
        let hash = digest::digest(&digest::SHA256, key.der_bytes());
        let suffix = hash.as_ref()[..4].iter().fold(0, |all, byte| (all << 8) | u32::from(*byte));
        let mut parameters = parameters(&format!("Millstream {suffix:08x}"), 0);
        parameters.not_before = date_time_ymd(2020, 1, 1);
        parameters.not_after = date_time_ymd(2120, 1, 1);
        Ok(Self::self_signed(parameters, key))
    }

    /// Continues with a certificate of this authority's key, if the text has one. Returns false if it has none.
    pub fn keep_certificate_of(&mut self, text: &str) -> bool {
        let mut certificates = CertificateDer::pem_slice_iter(text.as_bytes()).flatten();
        let Some(found) = certificates.find(|found| is_key_of(&self.key, found)) else { return false };
        self.certificate = found;
        true
    }

    fn self_signed(mut parameters: CertificateParams, key: Zeroizing<KeyPair>) -> Self {
        // It signs certificates of brokers and clients, and no further authorities.
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = parameters.self_signed(&*key).expect("its parameters are valid");
        Self { certificate: certificate.into(), key }
    }

    /// Reads a certificate and its key, as [`to_pem`](Self::to_pem) writes them.
    pub fn from_pem(text: &str) -> Result<Self, AuthorityError> {
        let certificate = CertificateDer::from_pem_slice(text.as_bytes());
        let certificate = certificate.map_err(|_| AuthorityError::NoCertificate)?;
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| AuthorityError::NoKey)?;
        let key = Zeroizing::new(key);
        let key = Zeroizing::new(KeyPair::try_from(&*key).map_err(|_| AuthorityError::NoKey)?);
        if !is_authority(&certificate) {
            return Err(AuthorityError::NoAuthority);
        }
        if !is_key_of(&key, &certificate) {
            return Err(AuthorityError::WrongKey);
        }
        let authority = Self { certificate, key };
        // Fails if the subject has a form that certificates can't name as their issuer.
        authority.issuer()?;
        Ok(authority)
    }

    /// Returns the certificate, which others need to trust this authority.
    pub fn certificate_pem(&self) -> String {
        pem("CERTIFICATE", &self.certificate)
    }

    /// Returns the certificate and the key.
    pub fn to_pem(&self) -> Zeroizing<String> {
        identity_pem(&self.certificate, &self.key)
    }

    /// Makes a key and a certificate for it, which is valid for 2 years. Returns both in one text, as
    /// `ssl.keystore.location` expects them. `names` are DNS names and IP addresses.
    pub fn issue(
        &self,
        subject: &str,
        names: &[String],
        usage: CertificateUsage,
    ) -> Result<Zeroizing<String>, AuthorityError> {
        let names = names.iter().map(|name| alternative_name(name)).collect::<Result<_, _>>()?;
        let key = new_key()?;
        let certificate = self.sign(subject, names, usage, &*key)?;
        Ok(identity_pem(certificate.der(), &key))
    }

    /// Signs the request of a new broker, and returns the certificate. The subject in the request is ignored.
    /// Otherwise, the certificate could identify a user.
    pub fn sign_request(&self, request: &[u8]) -> Result<String, AuthorityError> {
        let request = CertificateSigningRequestDer::from(request);
        let request = CertificateSigningRequestParams::from_der(&request);
        let request = request.map_err(|_| AuthorityError::Request)?;
        let names = request.params.subject_alt_names;
        if names.len() > REQUESTED_NAMES_MAX {
            return Err(AuthorityError::Request);
        }
        for name in &names {
            match name {
                SanType::DnsName(name) if ServerName::try_from(name.as_str()).is_ok() => {}
                SanType::IpAddress(_) => {}
                _ => return Err(AuthorityError::Request),
            }
        }
        let certificate = self.sign(BROKER_NAME, names, CertificateUsage::Broker, &request.public_key)?;
        Ok(pem("CERTIFICATE", certificate.der()))
    }

    /// Returns the SHA-256 of the certificate.
    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(&self.certificate)
    }

    fn sign(
        &self,
        subject: &str,
        mut names: Vec<SanType>,
        usage: CertificateUsage,
        key: &impl PublicKeyData,
    ) -> Result<Certificate, AuthorityError> {
        if subject.is_empty() {
            return Err(AuthorityError::NoSubject);
        }
        let usages = match (usage, names.iter().any(is_broker_name)) {
            (CertificateUsage::Client, true) => return Err(AuthorityError::BrokerName),
            (CertificateUsage::Client, false) => vec![ExtendedKeyUsagePurpose::ClientAuth],
            (CertificateUsage::Broker, is_named) => {
                if !is_named {
                    names.push(alternative_name(BROKER_NAME)?);
                }
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
        };
        let mut parameters = parameters(subject, CERTIFICATE_DAYS);
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.subject_alt_names = names;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = usages;
        // OpenSSL's strict checks, which Python's clients make, need it.
        parameters.use_authority_key_identifier_extension = true;
        Ok(parameters.signed_by(key, &self.issuer()?)?)
    }

    fn issuer(&self) -> Result<Issuer<'static, &KeyPair>, rcgen::Error> {
        Issuer::from_ca_cert_der(&self.certificate, &*self.key)
    }
}

/// Returns the days until the first of these certificates expires. The number is negative if one has expired, and
/// `None` if there is no certificate.
pub fn days_left(certificate_pem: &str, now_ms: i64) -> Option<i64> {
    let certificates = CertificateDer::pem_slice_iter(certificate_pem.as_bytes());
    let ends = certificates.filter_map(|certificate| {
        let certificate = certificate.ok()?;
        let (_, certificate) = parse_x509_certificate(&certificate).ok()?;
        Some(certificate.validity().not_after.timestamp())
    });
    let left_ms = ends.min()?.saturating_mul(1000).saturating_sub(now_ms);
    Some(left_ms.div_euclid(DAY.as_millis() as i64))
}

/// Returns the SHA-256 of a certificate.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> [u8; 32] {
    let hash = digest::digest(&digest::SHA256, certificate);
    hash.as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

/// Makes an elliptic-curve key (P-256), which all clients support.
pub fn new_key() -> Result<Zeroizing<KeyPair>, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map(Zeroizing::new)
}

/// Returns the key (P-256) of a secret, in PKCS #8.
fn derived_key(secret: &[u8]) -> Result<Zeroizing<Vec<u8>>, ErrorStack> {
    // With 128 more bits than the order of the curve has, the remainder has no bias that matters.
    let mut bytes = Zeroizing::new([0; 48]);
    pbkdf2_hmac(secret, SECRET_SALT, SECRET_ITERATIONS, MessageDigest::sha512(), &mut bytes[..])?;
    let curve = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1)?;
    let mut context = BigNumContext::new_secure()?;
    let mut order = BigNum::new()?;
    curve.order(&mut order, &mut context)?;
    let mut number = BigNum::new_secure()?;
    number.copy_from_slice(&bytes[..])?;
    let mut private = BigNum::new_secure()?;
    private.nnmod(&number, &order, &mut context)?;
    let mut public = EcPoint::new(&curve)?;
    public.mul_generator2(&curve, &private, &mut context)?;
    let key = EcKey::from_private_components(&curve, &private, &public)?;
    PKey::from_ec_key(key)?.private_key_to_pkcs8().map(Zeroizing::new)
}

/// Writes DER in PEM.
pub fn pem(label: &str, der: &[u8]) -> String {
    let body = Zeroizing::new(BASE64.encode(der));
    let (begin, end) = (format!("-----BEGIN {label}-----\n"), format!("-----END {label}-----\n"));
    // The text must not grow, because that would leave a copy of a key in memory.
    let line_ends = body.len() / PEM_LINE_BYTES + 1;
    let mut text = String::with_capacity(begin.len() + body.len() + line_ends + end.len());
    text.push_str(&begin);
    let mut rest = body.as_str();
    while !rest.is_empty() {
        let (line, after) = rest.split_at(rest.len().min(PEM_LINE_BYTES));
        text.push_str(line);
        text.push('\n');
        rest = after;
    }
    text.push_str(&end);
    text
}

/// Writes a certificate and its key in PEM.
pub fn identity_pem(certificate: &[u8], key: &KeyPair) -> Zeroizing<String> {
    let (certificate, key) =
        (pem("CERTIFICATE", certificate), Zeroizing::new(pem("PRIVATE KEY", key.serialized_der())));
    // `concat` allocates once.
    Zeroizing::new([certificate.as_str(), key.as_str()].concat())
}

/// Returns the parameters of a certificate that is valid from now on.
fn parameters(subject: &str, days: u32) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, subject);
    let since_1970 = Duration::from_millis(SystemClock::shared().wall_ms().unsigned_abs());
    let now = date_time_ymd(1970, 1, 1) + since_1970;
    // The clocks of other machines may be behind.
    parameters.not_before = now - DAY;
    parameters.not_after = now + DAY * days;
    parameters
}

/// Returns true if the certificate is for this key.
pub fn is_key_of(key: &KeyPair, certificate: &CertificateDer<'_>) -> bool {
    let parsed = parse_x509_certificate(certificate);
    parsed.is_ok_and(|(_, parsed)| *parsed.public_key().subject_public_key.data == *key.der_bytes())
}

fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| parsed.is_ca())
}

fn alternative_name(name: &str) -> Result<SanType, AuthorityError> {
    if let Ok(address) = name.parse() {
        return Ok(SanType::IpAddress(address));
    }
    let invalid = || AuthorityError::Name(name.to_owned());
    // Listeners of many brokers may share a certificate with a wildcard.
    let domain = name.strip_prefix("*.").unwrap_or(name);
    match ServerName::try_from(domain) {
        Ok(ServerName::DnsName(_)) => name.try_into().map(SanType::DnsName).map_err(|_| invalid()),
        _ => Err(invalid()),
    }
}

fn is_broker_name(name: &SanType) -> bool {
    match name {
        SanType::DnsName(name) => name.as_str().trim_end_matches('.').eq_ignore_ascii_case(BROKER_NAME),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use tokio_rustls::rustls::RootCertStore;
    use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
    use tokio_rustls::rustls::pki_types::UnixTime;
    use tokio_rustls::rustls::server::ParsedCertificate;

    use super::*;

    /// Brokers of all releases must derive the same key.
    #[test]
    fn a_secret_always_gives_the_same_authority() {
        let [one, same, other] =
            [b"one", b"one", b"two"].map(|secret| Authority::from_secret(secret).unwrap());
        assert_eq!(
            BASE64.encode(one.key.der_bytes()),
            "BNHOx2aA/6NYStLSZahkf8essCCqnM7Hz7XdZMmsG/rYiP3LBY/+C2DSl3Xu1S6trZAPENLJMf+0TOprC8xEkuU="
        );
        let identity = one.issue(BROKER_NAME, &[], CertificateUsage::Broker).unwrap();
        assert!(is_server(&same, &identity, BROKER_NAME));
        assert!(!is_server(&other, &identity, BROKER_NAME));
    }

    /// Returns true if a server with this identity is trusted under a name.
    fn is_server(authority: &Authority, identity: &str, name: &str) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority.certificate_pem().as_bytes()).unwrap()).unwrap();
        let certificate = CertificateDer::from_pem_slice(identity.as_bytes()).unwrap();
        let certificate = ParsedCertificate::try_from(&certificate).unwrap();
        let algorithms = crate::crypto_provider().signature_verification_algorithms.all;
        let signed =
            verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], UnixTime::now(), algorithms);
        signed.is_ok() && verify_server_name(&certificate, &ServerName::try_from(name).unwrap()).is_ok()
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn certificates_are_valid_for_their_names_and_brokers_have_one_in_common() {
        let (authority, other) = (Authority::create("ours"), Authority::create("ours"));
        let names = names(&["a.example", "10.0.0.7", "::1", "*.b.example"]);
        let broker = authority.issue("broker-1", &names, CertificateUsage::Broker).unwrap();
        for name in ["a.example", "10.0.0.7", "::1", "x.b.example", BROKER_NAME] {
            assert!(is_server(&authority, &broker, name), "{name}");
            assert!(!is_server(&other, &broker, name), "another authority has not signed it");
        }
        assert!(!is_server(&authority, &broker, "b.example"));
        let client = authority.issue("alice", &names, CertificateUsage::Client).unwrap();
        assert!(!is_server(&authority, &client, "a.example"), "a client is no server");
    }

    #[test]
    fn names_of_certificates_are_checked() {
        let authority = Authority::create("ours");
        let check = |subject, name, usage, expected: &str| {
            let error = authority.issue(subject, &names(&[name]), usage).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        check("alice", "Millstream-Broker", CertificateUsage::Client, "only certificates of brokers");
        check("alice", "a b", CertificateUsage::Client, "neither a DNS name");
        check("a", "*", CertificateUsage::Broker, "neither a DNS name");
        check("", "a.example", CertificateUsage::Broker, "needs a subject");
    }

    #[test]
    fn an_authority_that_was_stored_signs_as_before() {
        let authority = Authority::create("ours");
        let stored = Authority::from_pem(&authority.to_pem()).unwrap();
        assert_eq!(stored.certificate_pem(), authority.certificate_pem());
        assert!(!stored.certificate_pem().contains("PRIVATE"));
        let broker = stored.issue("broker-1", &[], CertificateUsage::Broker).unwrap();
        assert!(is_server(&authority, &broker, BROKER_NAME));
    }

    #[test]
    fn only_an_authority_with_its_key_is_read() {
        let (authority, other) = (Authority::create("ours"), Authority::create("other"));
        let key_of = |authority: &Authority| {
            let text = authority.to_pem();
            text[text.find("-----BEGIN PRIVATE").unwrap()..].to_owned()
        };
        let broker = authority.issue("broker-1", &[], CertificateUsage::Broker).unwrap();
        let check = |text: &str, expected: &str| {
            let error = Authority::from_pem(text).map(drop).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        check("", "no certificate");
        check(&key_of(&authority), "no certificate");
        check(&authority.certificate_pem(), "no private key");
        check(&(authority.certificate_pem() + &key_of(&other)), "does not belong");
        check(&broker, "not an authority's");
    }

    #[test]
    fn the_request_of_a_new_broker_chooses_only_names() {
        let authority = Authority::create("ours");
        let key = new_key().unwrap();
        let request = |names: &[&str]| {
            let mut parameters = CertificateParams::new(self::names(names)).unwrap();
            parameters.distinguished_name.push(DnType::CommonName, "admin");
            parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            parameters.serialize_request(&*key).unwrap()
        };
        let signed = authority.sign_request(request(&["c.example", "10.0.0.8"]).der()).unwrap();
        for name in ["c.example", "10.0.0.8", BROKER_NAME] {
            assert!(is_server(&authority, &signed, name), "{name}");
        }
        let certificate = CertificateDer::from_pem_slice(signed.as_bytes()).unwrap();
        let (_, certificate) = parse_x509_certificate(&certificate).unwrap();
        assert!(!certificate.is_ca());
        assert_eq!(certificate.subject().to_string(), format!("CN={BROKER_NAME}"));

        let mut forged = request(&["c.example"]).der().to_vec();
        *forged.last_mut().unwrap() ^= 1;
        for request in [request(&["*.example"]).der().to_vec(), forged, b"\x30\x00".to_vec(), Vec::new()] {
            assert!(matches!(authority.sign_request(&request), Err(AuthorityError::Request)));
        }
    }

    #[test]
    fn the_days_until_a_certificate_expires_are_counted() {
        let authority = Authority::create("ours");
        let broker = authority.issue("broker-1", &[], CertificateUsage::Broker).unwrap();
        let now_ms = SystemClock::shared().wall_ms();
        let day_ms = DAY.as_millis() as i64;
        let check = |text: &str, now_ms, expected: i64| {
            let left = days_left(text, now_ms).unwrap();
            // A part of the last day has passed.
            assert!((expected - 1..=expected).contains(&left), "{left} is not {expected}");
        };
        check(&authority.certificate_pem(), now_ms, 3650);
        check(&broker, now_ms, 730);
        check(&(authority.certificate_pem() + broker.as_str()), now_ms, 730);
        check(&broker, now_ms + 731 * day_ms, -1);
        assert_eq!(days_left("no certificate", now_ms), None);
    }
}
