//! Verifies servers. The rules of the web hold for certificates of public authorities, and those of libpq for
//! certificates of configured ones.

use std::sync::Arc;

use millstream_auth::trust::Role;
use millstream_auth::{ExpectedName, Trust};
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use super::names;
use crate::grants::TlsMode;

#[derive(Debug)]
pub(super) struct Verifier {
    mode: TlsMode,
    configured: Arc<Trust>,
    public: Option<Arc<Trust>>,
    /// Checks in each mode that the server has the key of its certificate.
    signatures: millstream_auth::Verifier,
}

impl Verifier {
    pub(super) fn new(mode: TlsMode, configured: Arc<Trust>, public: Option<Arc<Trust>>) -> Self {
        let signatures = millstream_auth::Verifier::new(Arc::clone(&configured), ExpectedName::Any);
        Self { mode, configured, public, signatures }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let signed_by = |trust: &Trust| trust.verify(certificate, intermediates, Role::Server, now);
        let check_alternative_names = || match ParsedCertificate::try_from(certificate) {
            Ok(parsed) => verify_server_name(&parsed, name),
            Err(_) => Err(CertificateError::NotValidForName.into()),
        };
        match self.mode {
            TlsMode::Require => {}
            TlsMode::VerifyCa => signed_by(&self.configured)?,
            TlsMode::VerifyFull if self.public.as_ref().is_some_and(|public| signed_by(public).is_ok()) => {
                check_alternative_names()?;
            }
            TlsMode::VerifyFull => {
                signed_by(&self.configured)?;
                if let Err(refusal) = check_alternative_names() {
                    if names::are_constrained(certificate, intermediates, &self.configured.certificates) {
                        return Err(refusal);
                    }
                    names::check(certificate, name)?;
                }
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    /// Returns a certificate for the name `db` that ends with the year 2029.
    fn self_signed() -> CertificateDer<'static> {
        let mut parameters = CertificateParams::new(vec!["db".to_owned()]).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.not_after = date_time_ymd(2030, 1, 1);
        parameters.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    fn trust(certificate: &CertificateDer<'static>) -> Arc<Trust> {
        Arc::new(Trust::new(vec![certificate.clone()], "test").unwrap())
    }

    #[test]
    fn public_authorities_are_trusted_only_together_with_the_name() {
        let certificate = self_signed();
        let accepts = |mode, name: &'static str| {
            let verifier = Verifier::new(mode, trust(&self_signed()), Some(trust(&certificate)));
            let now = UnixTime::since_unix_epoch(Duration::from_secs(1_700_000_000));
            verifier.verify_server_cert(&certificate, &[], &name.try_into().unwrap(), &[], now).is_ok()
        };
        assert!(accepts(TlsMode::VerifyFull, "db"));
        assert!(!accepts(TlsMode::VerifyFull, "other"));
        assert!(!accepts(TlsMode::VerifyCa, "db"));
    }

    #[test]
    fn a_self_signed_certificate_needs_to_be_configured_valid_and_for_the_host() {
        let trusted = self_signed();
        let verifier = Verifier::new(TlsMode::VerifyFull, trust(&trusted), None);
        let accepts = |certificate: &CertificateDer<'_>, name: &'static str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            verifier.verify_server_cert(certificate, &[], &name.try_into().unwrap(), &[], now).is_ok()
        };
        assert!(accepts(&trusted, "db", 2025));
        assert!(!accepts(&trusted, "other", 2025));
        assert!(!accepts(&trusted, "db", 2035));
        assert!(!accepts(&self_signed(), "db", 2025));
    }
}
