//! Finds a server's name in its certificate by the rules of libpq, which accept more than those of the web.

use std::net::IpAddr;

use tokio_rustls::rustls::CertificateError;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// The common name is used unless the certificate has an alternative name of the host's kind, name or address. An
/// address may be written as a name.
pub(super) fn check(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), CertificateError> {
    let parsed = parse(certificate).ok_or(CertificateError::BadEncoding)?;
    let alternatives = parsed.subject_alternative_name().map_err(|_| CertificateError::BadEncoding)?;
    let mut names = Vec::new();
    let mut addresses = Vec::new();
    for alternative in alternatives.iter().flat_map(|extension| &extension.value.general_names) {
        match alternative {
            GeneralName::DNSName(name) => names.push((*name).to_owned()),
            GeneralName::IPAddress(bytes) => addresses.extend(address(bytes).map(|ip| ip.to_string())),
            _ => {}
        }
    }
    let is_address = matches!(host, ServerName::IpAddress(_));
    let of_its_kind = if is_address { &addresses } else { &names };
    if of_its_kind.is_empty() {
        let common_name = parsed.subject().iter_common_name().next();
        names.extend(common_name.and_then(|name| name.as_str().ok()).map(str::to_owned));
    }
    names.append(&mut addresses);
    let expected = host.to_str();
    let is_expected = |name: &String| match (name.strip_prefix("*."), expected.split_once('.')) {
        (Some(domain), Some((_, rest))) => !is_address && domain.eq_ignore_ascii_case(rest),
        _ => name.eq_ignore_ascii_case(&expected),
    };
    if names.iter().any(is_expected) {
        return Ok(());
    }
    let presented = names.iter().map(|name| format!("{name:?}")).collect();
    Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented })
}

/// Returns true if an authority of the chain may sign only certain names. Such constraints are checked only for
/// alternative names.
pub(super) fn are_constrained(
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
) -> bool {
    let chain: Vec<_> = intermediates.iter().filter_map(|der| parse(der)).chain(parse(certificate)).collect();
    let constrains = |authority: &X509Certificate<'_>| {
        !matches!(authority.name_constraints(), Ok(None))
            && chain.iter().any(|signed| signed.issuer().as_raw() == authority.subject().as_raw())
    };
    chain.iter().any(constrains) || trusted.iter().filter_map(|der| parse(der)).any(|root| constrains(&root))
}

fn parse(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    parse_x509_certificate(certificate).ok().map(|(_, parsed)| parsed)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
