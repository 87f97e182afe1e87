//! Checks the other side of a TLS handshake: its certificate is trusted, has the expected name, and its key has signed
//! the handshake.

use std::net::IpAddr;
use std::sync::Arc;

use openssl::pkey::PKey;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    self, CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme,
};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::AttributeTypeAndValue;

use crate::identity::{ecdsa_digest, ecdsa_scheme};
use crate::trust::{Reason, Role, Trust};

/// The name that a certificate must have.
#[derive(Debug)]
pub enum ExpectedName {
    Any,
    /// The host that the client has connected to.
    Host,
    /// One of `inter.broker.certificate.names`.
    Broker(Vec<String>),
}

#[derive(Debug)]
pub struct Verifier {
    trust: Arc<Trust>,
    name: ExpectedName,
    /// False if clients may connect without a certificate.
    pub is_required: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub fn new(trust: Arc<Trust>, name: ExpectedName) -> Self {
        let algorithms = crate::crypto_provider().signature_verification_algorithms;
        Self { trust, name, is_required: true, algorithms }
    }

    fn check_name(
        &self,
        own: &CertificateDer<'_>,
        host: Option<&ServerName<'_>>,
    ) -> Result<(), rustls::Error> {
        match (&self.name, host) {
            (ExpectedName::Any, _) => Ok(()),
            (ExpectedName::Host, Some(host)) => check_host(own, host),
            (ExpectedName::Host, None) => Err(CertificateError::NotValidForName.into()),
            (ExpectedName::Broker(names), _) if is_broker(own, names) => Ok(()),
            (ExpectedName::Broker(names), _) => {
                Err(CertificateError::from(Reason::NoBrokerName(names.join(", "))).into())
            }
        }
    }

    fn verify_tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?;
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let is_valid = RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
            let mut algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
            algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok())
        });
        match is_valid {
            true => Ok(HandshakeSignatureValid::assertion()),
            // In TLS 1.2, a scheme of ECDSA names only the hash, and goes with each curve.
            false => verify_ecdsa(message, &key, signed, |_| true),
        }
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?;
        match signed.scheme {
            SignatureScheme::ECDSA_NISTP521_SHA512 => {
                verify_ecdsa(message, &key, signed, |of_key| of_key == signed.scheme)
            }
            _ => verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms),
        }
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        schemes
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    parse_x509_certificate(certificate).map(|(_, parsed)| parsed).map_err(|_| CertificateError::BadEncoding)
}

fn public_key<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'a>, CertificateError> {
    Ok(parse(certificate)?.tbs_certificate.subject_pki.raw.into())
}

/// Checks a signature with OpenSSL. `allows` gets the scheme that TLS 1.3 has for the key's curve.
fn verify_ecdsa(
    message: &[u8],
    key: &[u8],
    signed: &DigitallySignedStruct,
    allows: impl Fn(SignatureScheme) -> bool,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let verify = || {
        let digest = ecdsa_digest(signed.scheme)?;
        let key = PKey::public_key_from_der(key).ok()?;
        ecdsa_scheme(&key).filter(|scheme| allows(*scheme))?;
        let mut verifier = openssl::sign::Verifier::new(digest, &key).ok()?;
        verifier.verify_oneshot(signed.signature(), message).ok()
    };
    match verify() {
        Some(true) => Ok(HandshakeSignatureValid::assertion()),
        _ => Err(CertificateError::BadSignature.into()),
    }
}

/// As in Java and OpenSSL, the common name is the host's name if a certificate has no alternative names.
pub fn check_host(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), rustls::Error> {
    let parsed = parse(certificate)?;
    if !matches!(parsed.subject_alternative_name(), Ok(None)) {
        return verify_server_name(&ParsedCertificate::try_from(certificate)?, host);
    }
    let mut names = parsed.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    match host {
        ServerName::DnsName(host) if names.any(|name| matches_dns_name(name, host.as_ref())) => Ok(()),
        _ => Err(CertificateError::from(Reason::NotValidForHost(host.to_str().into_owned())).into()),
    }
}

/// Returns true if a certificate has one of the names of `inter.broker.certificate.names`.
pub fn is_broker(certificate: &CertificateDer<'_>, names: &[String]) -> bool {
    let Ok(parsed) = parse(certificate) else { return false };
    let alternatives = parsed.subject_alternative_name().ok().flatten();
    let alternatives = alternatives.map_or(&[][..], |extension| &extension.value.general_names);
    names.iter().any(|name| {
        let has =
            |part: &AttributeTypeAndValue<'_>, value: &str| part.as_str().is_ok_and(|text| text == value);
        match name.split_once('=') {
            Some(("CN", value)) => parsed.subject().iter_common_name().any(|part| has(part, value)),
            Some(("OU", value)) => parsed.subject().iter_organizational_unit().any(|part| has(part, value)),
            _ => alternatives.iter().any(|alternative| match (alternative, name.parse::<IpAddr>()) {
                (GeneralName::DNSName(own), Err(_)) => matches_dns_name(name, own),
                (GeneralName::URI(own), Err(_)) => own == name,
                (GeneralName::IPAddress(own), Ok(IpAddr::V4(address))) => *own == address.octets(),
                (GeneralName::IPAddress(own), Ok(IpAddr::V6(address))) => *own == address.octets(),
                _ => false,
            }),
        }
    })
}

/// A pattern that begins with `*.` matches each name with one label in that place.
fn matches_dns_name(pattern: &str, name: &str) -> bool {
    match (pattern.strip_prefix("*."), name.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => pattern.eq_ignore_ascii_case(name),
    }
}

/// Implements the methods that the verifiers of clients and of servers have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            self.verify_tls12(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            self.verify_tls13(message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.subjects
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.trust.verify(own, intermediates, Role::Client, now)?;
        self.check_name(own, None).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.trust.verify(own, intermediates, Role::Server, now)?;
        self.check_name(own, Some(host)).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}
