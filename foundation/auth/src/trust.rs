//! Decides whether a certificate is trusted: it is itself in the truststore, or an authority in there has signed it.
//!
//! webpki checks the usual certificates. OpenSSL checks those that Java accepts and webpki can't read: certificates of
//! version 1, and signatures with P-521.

use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};

use openssl::error::ErrorStack;
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509PurposeId, X509StoreContext, X509VerifyResult};
use tokio_rustls::rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use tokio_rustls::rustls::{self, CertificateError, DistinguishedName, OtherError, RootCertStore};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

use crate::tls_error::TlsError;

/// OpenSSL's level of 112 bits: no SHA-1, and RSA from 2048 bits on, as in webpki.
const SECURITY_LEVEL: i32 = 2;
const RSA_BYTES_MIN: usize = 2048 / 8;

/// The side of a connection that shows a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Client,
    Server,
}

/// The certificates of a truststore.
#[derive(Debug, Default)]
pub struct Trust {
    pub certificates: Vec<CertificateDer<'static>>,
    /// Clients choose their certificate by these names.
    pub(crate) subjects: Vec<DistinguishedName>,
    /// The certificates that may sign others.
    roots: Vec<TrustAnchor<'static>>,
    /// The same certificates for OpenSSL, which reads them slowly and is seldom asked.
    openssl_roots: OnceLock<Vec<X509>>,
}

impl Trust {
    /// Skips certificates that can't be read, of which a system's list may have some. `place` names them in errors.
    pub fn new(certificates: Vec<CertificateDer<'static>>, place: &str) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        let mut subjects = Vec::new();
        for certificate in &certificates {
            let Ok((_, parsed)) = parse_x509_certificate(certificate) else { continue };
            subjects.push(parsed.subject().as_raw().to_vec().into());
            if may_sign(&parsed) {
                roots.add_parsable_certificates([certificate.clone()]);
            }
        }
        match subjects.is_empty() {
            true => Err(TlsError::Malformed { place: place.to_owned() }),
            false => Ok(Self { certificates, subjects, roots: roots.roots, ..Self::default() }),
        }
    }

    /// Trusts a list of public authorities.
    pub fn public(roots: &[TrustAnchor<'static>]) -> Self {
        Self { roots: roots.to_vec(), ..Self::default() }
    }

    /// Also trusts a list of public authorities.
    #[must_use]
    pub fn and_public(mut self, roots: &[TrustAnchor<'static>]) -> Self {
        self.roots.extend_from_slice(roots);
        self
    }

    /// Checks everything but the names in the certificate.
    pub fn verify(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let (_, parsed) = parse_x509_certificate(own).map_err(|_| CertificateError::BadEncoding)?;
        if matches!(parsed.public_key().parsed(), Ok(PublicKey::RSA(key)) if key.modulus.len() < RSA_BYTES_MIN)
        {
            return Err(Reason::WeakKey.into());
        }
        let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if seconds > parsed.validity().not_after.timestamp() {
            return Err(CertificateError::Expired);
        }
        if seconds < parsed.validity().not_before.timestamp() {
            return Err(CertificateError::NotValidYet);
        }
        if self.certificates.iter().any(|trusted| **trusted == **own) {
            return Ok(());
        }
        let usage = if role == Role::Client { KeyUsage::client_auth() } else { KeyUsage::server_auth() };
        let algorithms = crate::crypto_provider().signature_verification_algorithms.all;
        let verified = EndEntityCert::try_from(own).and_then(|own| {
            own.verify_for_usage(algorithms, &self.roots, intermediates, now, usage, None, None).map(drop)
        });
        let refusal = match verified {
            Ok(()) => return Ok(()),
            Err(webpki::Error::UnknownIssuer) => CertificateError::UnknownIssuer,
            Err(_) => match self.verify_with_openssl(own, intermediates, role, seconds) {
                Ok(X509VerifyResult::OK) => return Ok(()),
                Ok(result) => refusal_of(result),
                Err(_) => CertificateError::BadEncoding,
            },
        };
        Err(match refusal {
            CertificateError::UnknownIssuer if is_self_issued(&parsed) => Reason::SelfSigned.into(),
            CertificateError::UnknownIssuer if self.has_issuer_that_may_not_sign(&parsed) => {
                Reason::IssuerMayNotSign.into()
            }
            refusal => refusal,
        })
    }

    fn has_issuer_that_may_not_sign(&self, own: &X509Certificate<'_>) -> bool {
        let issuer = own.issuer().as_raw();
        let mut trusted = self.certificates.iter().filter_map(|der| parse_x509_certificate(der).ok());
        self.subjects.iter().any(|subject| subject.as_ref() == issuer)
            && !trusted.any(|(_, trusted)| trusted.subject().as_raw() == issuer && may_sign(&trusted))
    }

    fn verify_with_openssl(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now_seconds: i64,
    ) -> Result<X509VerifyResult, ErrorStack> {
        let mut parameters = X509VerifyParam::new()?;
        // As in Java, a trusted authority need not be a root.
        parameters.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
        parameters.set_auth_level(SECURITY_LEVEL);
        parameters.set_time(now_seconds);
        parameters.set_purpose(match role {
            Role::Client => X509PurposeId::SSL_CLIENT,
            Role::Server => X509PurposeId::SSL_SERVER,
        })?;
        let mut store = X509StoreBuilder::new()?;
        store.set_param(&parameters)?;
        for root in self.openssl_roots() {
            store.add_cert(root.clone())?;
        }
        let mut chain = Stack::new()?;
        for intermediate in intermediates {
            chain.push(X509::from_der(intermediate)?)?;
        }
        let (store, own) = (store.build(), X509::from_der(own)?);
        X509StoreContext::new()?.init(&store, &own, &chain, |context| {
            let is_verified = context.verify_cert()?;
            Ok(match context.error() {
                X509VerifyResult::OK if !is_verified => X509VerifyResult::APPLICATION_VERIFICATION,
                result => result,
            })
        })
    }

    fn openssl_roots(&self) -> &[X509] {
        let is_root = |der: &&CertificateDer<'_>| {
            parse_x509_certificate(der).is_ok_and(|(_, parsed)| may_sign(&parsed))
        };
        let read =
            || self.certificates.iter().filter(is_root).filter_map(|der| X509::from_der(der).ok()).collect();
        self.openssl_roots.get_or_init(read)
    }
}

/// Returns true for an authority. A client whose self-signed certificate is trusted must not sign one for another name.
fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    match certificate.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        // Version 1 has no extensions that could say it.
        _ if certificate.version() == X509Version::V1 => is_self_issued(certificate),
        _ => matches!(certificate.key_usage(), Ok(Some(usage)) if usage.value.key_cert_sign()),
    }
}

fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Translates the codes `X509_V_ERR_…` of OpenSSL, for which its crate has no names.
fn refusal_of(result: X509VerifyResult) -> CertificateError {
    match result.as_raw() {
        2 | 18..=21 => CertificateError::UnknownIssuer,
        7 => CertificateError::BadSignature,
        9 => CertificateError::NotValidYet,
        10 => CertificateError::Expired,
        26 => CertificateError::InvalidPurpose,
        66..=68 => Reason::WeakChain.into(),
        _ => Reason::Invalid(result.error_string()).into(),
    }
}

/// A reason to refuse a certificate for which rustls has no name.
#[derive(thiserror::Error)]
pub enum Reason {
    #[error("the certificate's RSA key is too weak: make one of 2048 bits or more")]
    WeakKey,
    #[error("the certificate is self-signed, and must itself be among the trusted certificates")]
    SelfSigned,
    #[error(
        "the certificate's issuer is trusted, but is not marked as an authority: make the issuer's certificate \
         again from the same key, with basicConstraints=CA:TRUE"
    )]
    IssuerMayNotSign,
    #[error(
        "a key or a signature in the certificate's chain is too weak: sign with SHA-256, and with RSA keys of 2048 \
         bits or more"
    )]
    WeakChain,
    #[error("the certificate is not valid for name {0:?}: it has no subject alternative names")]
    NotValidForHost(String),
    #[error("the certificate has no name of inter.broker.certificate.names ({0})")]
    NoBrokerName(String),
    /// Another reason, in the words of OpenSSL.
    #[error("the certificate is invalid: {0}")]
    Invalid(&'static str),
}

impl Reason {
    /// Returns the reason inside a refusal. `None` if the refusal is one of rustls's own.
    pub fn of(refusal: &CertificateError) -> Option<&Self> {
        let CertificateError::Other(other) = refusal else { return None };
        other.0.downcast_ref()
    }
}

/// rustls shows other errors in this form.
impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<Reason> for CertificateError {
    fn from(reason: Reason) -> Self {
        Self::Other(OtherError(Arc::new(reason)))
    }
}

/// Says in words why a certificate was refused.
pub fn refusal_text(refusal: &CertificateError) -> String {
    match refusal {
        CertificateError::Other(reason) => reason.to_string(),
        CertificateError::InvalidPurpose => {
            "the certificate is not made for this use (InvalidPurpose): a client's extended key usage needs clientAuth, \
             a server's needs serverAuth, and a broker's needs both"
                .to_owned()
        }
        other => other.to_string(),
    }
}

/// Replaces the error of a handshake by [`refusal_text`] if this side has refused a certificate.
pub fn explained(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|source| source.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(refusal)) => {
            io::Error::new(error.kind(), format!("invalid peer certificate: {}", refusal_text(refusal)))
        }
        _ => error,
    }
}
