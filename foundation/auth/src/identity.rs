//! A certificate with its key, which one side of a TLS connection shows to the other.

use std::sync::Arc;

use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{HasParams, Id, PKey, PKeyRef, Private};
use tokio_rustls::rustls::crypto::ring::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use tokio_rustls::rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use tokio_rustls::rustls::{self, SignatureAlgorithm, SignatureScheme};
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;
use zeroize::Zeroizing;

use crate::keystore::{Passwords, read_keystore};
use crate::tls_error::TlsError;

/// A certificate, those of the authorities between it and the root, and its key.
#[derive(Clone)]
pub struct Identity {
    certified: Arc<CertifiedKey>,
    pub validity: Validity,
    /// The file or the configuration key, for errors.
    pub place: String,
}

/// The time in which all certificates of a chain are valid, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub not_before: i64,
    pub not_after: i64,
}

impl Identity {
    /// Checks that the key belongs to the first certificate. `place` names both in errors.
    pub fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        place: &str,
    ) -> Result<Self, TlsError> {
        let key = signing_key(&Zeroizing::new(key), place)?;
        let place = place.to_owned();
        let mut validity = Validity { not_before: i64::MIN, not_after: i64::MAX };
        let mut has_key = false;
        for (index, certificate) in chain.iter().enumerate() {
            let Ok((_, parsed)) = parse_x509_certificate(certificate) else {
                return Err(TlsError::Malformed { place });
            };
            validity.not_before = validity.not_before.max(parsed.validity().not_before.timestamp());
            validity.not_after = validity.not_after.min(parsed.validity().not_after.timestamp());
            has_key |= index == 0 && key.public_key().as_deref() == Some(parsed.public_key().raw);
        }
        match has_key {
            true => Ok(Self { certified: Arc::new(CertifiedKey::new(chain, key)), validity, place }),
            false => Err(TlsError::OtherKey { place }),
        }
    }

    /// Reads a keystore in PEM, PKCS #12 or JKS.
    pub fn from_keystore(file: &[u8], passwords: Passwords<'_>, place: &str) -> Result<Self, TlsError> {
        let (chain, key) = read_keystore(file, passwords, place)?;
        Self::new(chain, key, place)
    }

    /// Returns the identity in the form that the configurations of rustls take.
    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(Arc::clone(&self.certified).into())
    }

    /// Returns a resolver that shows further certificates behind the chain.
    pub fn resolver_with(
        &self,
        more: impl Iterator<Item = CertificateDer<'static>>,
    ) -> Arc<SingleCertAndKey> {
        let mut certified = CertifiedKey::clone(&self.certified);
        certified.cert.extend(more);
        Arc::new(certified.into())
    }

    pub fn key_algorithm(&self) -> SignatureAlgorithm {
        self.certified.key.algorithm()
    }

    /// Returns the certificates, the own one first. There is at least one.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.certified.cert
    }
}

impl Validity {
    pub fn check(self, now_ms: i64, place: &str) -> Result<(), TlsError> {
        let date =
            |seconds| ASN1Time::from_timestamp(seconds).map(|time| time.to_string()).unwrap_or_default();
        let place = place.to_owned();
        match now_ms.div_euclid(1000) {
            now if now > self.not_after => Err(TlsError::Expired { place, date: date(self.not_after) }),
            now if now < self.not_before => Err(TlsError::NotYetValid { place, date: date(self.not_before) }),
            _ => Ok(()),
        }
    }
}

/// Signs with ring if it can. It has no P-521, and reads no elliptic-curve key without its public part, which Java
/// leaves out.
fn signing_key(key: &PrivateKeyDer<'_>, place: &str) -> Result<Arc<dyn SigningKey>, TlsError> {
    if let Ok(key) = any_supported_type(key) {
        return Ok(key);
    }
    let place = place.to_owned();
    let Ok(key) = PKey::private_key_from_der(key.secret_der()) else {
        return Err(TlsError::Malformed { place });
    };
    if let Some(scheme) = ecdsa_scheme(&key) {
        return Ok(Arc::new(EcdsaKey { key, scheme }));
    }
    let kind = match key.id() {
        Id::RSA => format!("an RSA key of {} bits", key.bits()),
        Id::RSA_PSS => "an RSA-PSS key".to_owned(),
        Id::DSA => "a DSA key".to_owned(),
        Id::ED448 => "an Ed448 key".to_owned(),
        Id::EC => "on an elliptic curve that is not served".to_owned(),
        _ => "of an unknown kind".to_owned(),
    };
    Err(TlsError::KeyKind { place, kind })
}

/// Returns the signature scheme of TLS 1.3 for a key on one of NIST's curves.
pub(crate) fn ecdsa_scheme<T: HasParams>(key: &PKeyRef<T>) -> Option<SignatureScheme> {
    match key.ec_key().ok()?.group().curve_name()? {
        Nid::X9_62_PRIME256V1 => Some(SignatureScheme::ECDSA_NISTP256_SHA256),
        Nid::SECP384R1 => Some(SignatureScheme::ECDSA_NISTP384_SHA384),
        Nid::SECP521R1 => Some(SignatureScheme::ECDSA_NISTP521_SHA512),
        _ => None,
    }
}

pub(crate) fn ecdsa_digest(scheme: SignatureScheme) -> Option<MessageDigest> {
    match scheme {
        SignatureScheme::ECDSA_NISTP256_SHA256 => Some(MessageDigest::sha256()),
        SignatureScheme::ECDSA_NISTP384_SHA384 => Some(MessageDigest::sha384()),
        SignatureScheme::ECDSA_NISTP521_SHA512 => Some(MessageDigest::sha512()),
        _ => None,
    }
}

/// A key with which OpenSSL signs.
#[derive(Debug, Clone)]
struct EcdsaKey {
    key: PKey<Private>,
    scheme: SignatureScheme,
}

impl SigningKey for EcdsaKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        self.key.public_key_to_der().ok().map(Into::into)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for EcdsaKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let digest = ecdsa_digest(self.scheme).expect("the scheme is one of ECDSA");
        let signer = openssl::sign::Signer::new(digest, &self.key);
        let signature = signer.and_then(|mut signer| signer.sign_oneshot_to_vec(message));
        signature.map_err(|error| rustls::Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
