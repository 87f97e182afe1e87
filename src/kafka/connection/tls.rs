//! TLS for connections that do not go through librdkafka. They take the same settings.

use std::path::Path;

use millstream_auth::{ExpectedName, Identity, Passwords, Trust, certificates, private_key};
use millstream_http::{system_authorities_file, tls_config_with};
use millstream_pipelines::regular_file;
use tokio_rustls::rustls::{ClientConfig, DEFAULT_VERSIONS, SupportedProtocolVersion};
use zeroize::Zeroizing;

use super::settings::ClientSettings;
use crate::terminal::failure::Failure;

/// The value of `ssl.ca.location` with which librdkafka looks for the system's authorities.
const PROBE: &str = "probe";
/// Larger files have no certificates.
const FILE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A text in PEM, and the name of its place for errors.
pub(super) type Pem = (Zeroizing<Vec<u8>>, String);

/// Returns the TLS configuration that the user's settings ask for.
pub(super) fn client_config(settings: &ClientSettings) -> Result<ClientConfig, Failure> {
    client_config_with(settings, DEFAULT_VERSIONS)
}

/// Returns such a configuration for these versions of TLS.
pub(super) fn client_config_with(
    settings: &ClientSettings,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ClientConfig, Failure> {
    check_supported(settings)?;
    let algorithm = settings.get("ssl.endpoint.identification.algorithm");
    let name = match algorithm.is_some_and(|name| name.trim().eq_ignore_ascii_case("none")) {
        true => ExpectedName::Any,
        false => ExpectedName::Host,
    };
    Ok(tls_config_with(versions, authorities(settings)?, name, identity(settings)?))
}

/// Refuses settings that have no effect here. Without them, the connection would be less secure or fail.
fn check_supported(settings: &ClientSettings) -> Result<(), Failure> {
    let is_false = |value: &str| ["false", "f", "0"].iter().any(|word| value.eq_ignore_ascii_case(word));
    let reason = if settings.get("enable.ssl.certificate.verification").is_some_and(is_false) {
        "always verifies certificates: name the authority that signed them with ssl.ca.location, and leave out \
         enable.ssl.certificate.verification"
    } else if settings.get("ssl.crl.location").is_some() {
        "can't look for revoked certificates: leave out ssl.crl.location"
    } else {
        return Ok(());
    };
    Err(Failure::Usage(format!("this command {reason}")))
}

/// Returns the authorities that the client trusts: those of the settings, or else the public ones.
fn authorities(settings: &ClientSettings) -> Result<Trust, Failure> {
    let is_public = settings.get("ssl.ca.pem").is_none() && settings.get("ssl.ca.location") == Some(PROBE);
    let named = if is_public { None } else { pem(settings, "ssl.ca.pem", "ssl.ca.location")? };
    let advice = "name the authority that signed the brokers' certificates with ssl.ca.location";
    let missing = || Failure::Usage(format!("this system has no file of public authorities: {advice}"));
    let (text, place) = match named {
        Some(pem) => pem,
        None => read(&system_authorities_file().ok_or_else(missing)?)?,
    };
    certificates(&text, &place).and_then(|found| Trust::new(found, &place)).map_err(Failure::usage)
}

/// Returns the client's own certificate, if it has one.
fn identity(settings: &ClientSettings) -> Result<Option<Identity>, Failure> {
    let passwords =
        Passwords { store: settings.get("ssl.keystore.password"), key: settings.get("ssl.key.password") };
    if let Some(path) = settings.get("ssl.keystore.location") {
        let (file, place) = read(Path::new(path))?;
        return Identity::from_keystore(&file, passwords, &place).map(Some).map_err(Failure::usage);
    }
    let certificate = pem(settings, "ssl.certificate.pem", "ssl.certificate.location")?;
    match (certificate, pem(settings, "ssl.key.pem", "ssl.key.location")?) {
        (None, None) => Ok(None),
        (Some((chain, place)), Some((key, place_of_key))) => {
            let chain = certificates(&chain, &place).map_err(Failure::usage)?;
            let key = private_key(&key, passwords.key, &place_of_key).map_err(Failure::usage)?;
            Identity::new(chain, key, &place_of_key).map(Some).map_err(Failure::usage)
        }
        _ => {
            let reason =
                "a client's certificate needs its key: set ssl.certificate.location and ssl.key.location";
            Err(Failure::usage(reason))
        }
    }
}

/// Returns the text in the setting `of_text`, or in the file that the setting `of_path` names.
fn pem(settings: &ClientSettings, of_text: &str, of_path: &str) -> Result<Option<Pem>, Failure> {
    if let Some(text) = settings.get(of_text) {
        return Ok(Some((Zeroizing::new(text.as_bytes().to_vec()), of_text.to_owned())));
    }
    settings.get(of_path).map(|path| read(Path::new(path))).transpose()
}

pub(super) fn read(path: &Path) -> Result<Pem, Failure> {
    let text = regular_file::read(path, FILE_BYTES_MAX).map_err(Failure::reading(path))?;
    Ok((Zeroizing::new(text), path.display().to_string()))
}

#[cfg(test)]
mod tests {
    use millstream_auth::{Authority, CertificateUsage};

    use super::super::settings::Setting;
    use super::*;

    /// Returns the message of the failure; none if the settings are accepted.
    fn refusal(chosen: &[(&str, &str)]) -> Option<String> {
        let chosen = chosen.iter().map(|(name, value)| Setting::new(name, value)).collect();
        let settings = ClientSettings::new(None, Vec::new(), chosen).unwrap();
        client_config(&settings).err().map(|failure| failure.to_string())
    }

    #[test]
    fn what_can_not_be_used_says_what_helps() {
        let authority = Authority::create("ours");
        let (trusted, client) =
            (authority.certificate_pem(), authority.issue("alice", &[], CertificateUsage::Client).unwrap());
        let trusted = ("ssl.ca.pem", trusted.as_str());
        let certificate = ("ssl.certificate.pem", client.as_str());
        assert_eq!(refusal(&[trusted, certificate, ("ssl.key.pem", client.as_str())]), None);

        let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAA==\n-----END ENCRYPTED PRIVATE KEY-----\n";
        let cases: [(&[(&str, &str)], &str); 7] = [
            (&[trusted, ("ssl.keystore.location", "/no/such.p12")], "can't read /no/such.p12"),
            (&[trusted, ("enable.ssl.certificate.verification", "False")], "always verifies certificates"),
            (&[trusted, ("ssl.crl.location", "revoked.pem")], "leave out ssl.crl.location"),
            (&[("ssl.ca.location", "/no/such.pem")], "can't read /no/such.pem"),
            (&[("ssl.ca.pem", "text")], "ssl.ca.pem has no certificate"),
            (&[trusted, certificate], "set ssl.certificate.location and ssl.key.location"),
            (&[trusted, certificate, ("ssl.key.pem", encrypted)], "set ssl.key.password"),
        ];
        for (chosen, expected) in cases {
            let refusal = refusal(chosen).expect(expected);
            assert!(refusal.contains(expected), "{refusal}");
        }
    }

    #[test]
    fn probe_is_not_the_name_of_a_file() {
        // This machine may have no public authorities.
        let refusal = refusal(&[("ssl.ca.location", PROBE)]).unwrap_or_default();
        assert!(!refusal.contains(PROBE), "{refusal}");
    }
}
