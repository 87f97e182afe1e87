//! Translates the settings of Java's clients to those of librdkafka.

use std::path::Path;

use millstream_auth::authority::pem;
use millstream_auth::{JaasConfig, Property, parse_jaas};
use millstream_auth::{Passwords, StoreFormat, in_lines, read_keystore, read_truststore};
use tokio_rustls::rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::file::Mistake;
use super::msk;
use super::settings::OAUTHBEARER;

/// Beginnings of settings that only Java's clients know.
const JAVA_ONLY: [&str; 11] = [
    "key.",
    "value.",
    "sasl.client.callback.",
    "sasl.jaas.config",
    "sasl.login.",
    "ssl.enabled.protocols",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.truststore.",
];

/// Settings that are passed to librdkafka unchanged. Some have the same name and meaning in Java, and some are only for
/// librdkafka, in a file that serves both. Other settings of a Java program do not affect the connection, and are
/// ignored.
const SHARED: [&str; 16] = [
    "bootstrap.servers",
    "client.id",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.password",
    "sasl.username",
    "security.protocol",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.location",
    "ssl.key.password",
    "ssl.key.pem",
    "ssl.keystore.password",
];

/// Returns true if only files for Java programs have this setting.
pub(super) fn is_java_only(name: &str) -> bool {
    JAVA_ONLY.iter().any(|start| name.starts_with(start))
}

pub(super) fn translate(properties: Vec<Property>) -> Result<Vec<Property>, Mistake> {
    let (mut translated, mut shared) = (Vec::new(), Vec::new());
    let last =
        |key: &str| properties.iter().rfind(|property| property.key == key).map(|found| found.value.as_str());
    let passwords = Passwords { store: last("ssl.keystore.password"), key: last("ssl.key.password") };
    for property in &properties {
        let Property { key, value, line } = property;
        let mistake = |reason: String| Mistake { line: *line, reason: format!("{key}: {reason}") };
        let found = match key.as_str() {
            "sasl.jaas.config" => login(value).map_err(mistake)?,
            "ssl.truststore.location" => {
                authorities(value, last("ssl.truststore.password")).map_err(mistake)?
            }
            "ssl.truststore.certificates" => vec![("ssl.ca.pem", in_lines(value))],
            "ssl.keystore.location" => identity(value, passwords).map_err(mistake)?,
            "ssl.keystore.certificate.chain" => vec![("ssl.certificate.pem", in_lines(value))],
            "ssl.keystore.key" => vec![("ssl.key.pem", in_lines(value))],
            key if SHARED.contains(&key) => {
                shared.push(Property { key: key.to_owned(), value: value.clone(), line: *line });
                continue;
            }
            _ => continue,
        };
        let found = found.into_iter();
        translated.extend(found.map(|(key, value)| Property { key: key.to_owned(), value, line: *line }));
    }
    // Settings with librdkafka's own names outrank translated ones, so they come last.
    translated.extend(shared);
    Ok(translated)
}

type Translation = Vec<(&'static str, String)>;

fn login(value: &str) -> Result<Translation, String> {
    let JaasConfig { module, mut options } = parse_jaas(value).map_err(|error| error.to_string())?;
    let mut settings = match module.as_str() {
        // The module has one mechanism only.
        "PlainLoginModule" => vec![("sasl.mechanism", "PLAIN".to_owned())],
        "ScramLoginModule" => Vec::new(),
        // `oauth` reads its options.
        "OAuthBearerLoginModule" => return Ok(vec![("sasl.mechanism", OAUTHBEARER.to_owned())]),
        msk::LOGIN_MODULE => return Ok(vec![("sasl.mechanism", msk::MECHANISM.to_owned())]),
        other => {
            return Err(format!(
                "this client has no {other}: log in with ScramLoginModule or PlainLoginModule"
            ));
        }
    };
    if options.get("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err("this client can't log in with a delegation token: use a password".to_owned());
    }
    for (option, setting) in [("username", "sasl.username"), ("password", "sasl.password")] {
        let value = options.remove(option).ok_or_else(|| format!("the login has no {option}"))?;
        settings.push((setting, value));
    }
    Ok(settings)
}

/// Translates the file of the certificates that the client trusts. librdkafka reads them only in PEM.
fn authorities(path: &str, password: Option<&str>) -> Result<Translation, String> {
    let file = read(path)?;
    if StoreFormat::of(&file) == StoreFormat::Pem {
        return Ok(vec![("ssl.ca.location", path.to_owned())]);
    }
    let trusted = read_truststore(&file, password, path).map_err(|error| error.to_string())?;
    Ok(vec![("ssl.ca.pem", in_pem(&trusted))])
}

/// Translates the file of the client's own certificate and key.
fn identity(path: &str, passwords: Passwords<'_>) -> Result<Translation, String> {
    let file = read(path)?;
    if StoreFormat::of(&file) == StoreFormat::Pem {
        return Ok(vec![
            ("ssl.certificate.location", path.to_owned()),
            ("ssl.key.location", path.to_owned()),
        ]);
    }
    match read_keystore(&file, passwords, path) {
        Ok((chain, key)) => Ok(vec![
            ("ssl.certificate.pem", in_pem(&chain)),
            ("ssl.key.pem", pem("PRIVATE KEY", key.secret_der())),
        ]),
        // librdkafka reads this format, too, and may get the password from the command line.
        Err(_) if StoreFormat::of(&file) == StoreFormat::Pkcs12 => {
            Ok(vec![("ssl.keystore.location", path.to_owned())])
        }
        Err(error) => Err(error.to_string()),
    }
}

fn read(path: &str) -> Result<Zeroizing<Vec<u8>>, String> {
    super::tls::read(Path::new(path)).map(|(file, _)| file).map_err(|failure| failure.to_string())
}

fn in_pem(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|certificate| pem("CERTIFICATE", certificate)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pem_in_one_line_gets_its_lines_back() {
        let body = "Ab+/".repeat(20);
        let joined = format!(
            "-----BEGIN CERTIFICATE----- {body} -----END CERTIFICATE----- -----BEGIN X----- eA== -----END X-----"
        );
        let lines = format!(
            "-----BEGIN CERTIFICATE-----\n{}\n{}\n-----END CERTIFICATE-----\n-----BEGIN X-----\neA==\n-----END X-----\n",
            &body[..64],
            &body[64..]
        );
        assert_eq!(in_lines(&joined), lines);
        assert_eq!(
            in_lines(&joined.replace(' ', "").replace("BEGIN", "BEGIN ").replace("END", "END ")),
            lines
        );
        assert_eq!(in_lines(&lines), lines);
    }

    #[test]
    fn what_can_not_be_translated_says_what_helps() {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("store.jks");
        std::fs::write(&store, b"\xfe\xed\xfe\xed\0\0\0\x02").unwrap();
        let store = store.to_str().unwrap();
        let refused = |key: &str, value: &str| {
            let property = Property { key: key.to_owned(), value: value.to_owned(), line: 3 };
            translate(vec![property]).unwrap_err().to_string()
        };
        let cases = [
            (refused("ssl.truststore.location", store), "is cut off"),
            (refused("ssl.keystore.location", store), "is cut off"),
            (refused("ssl.keystore.location", "/no/such.pem"), "can't read /no/such.pem"),
            (
                refused("sasl.jaas.config", "a.Krb5LoginModule required;"),
                "this client has no Krb5LoginModule",
            ),
            (refused("sasl.jaas.config", "a.ScramLoginModule required username=\"a\";"), "has no password"),
        ];
        for (message, part) in cases {
            assert!(message.starts_with("line 3: s") && message.contains(part), "{message}");
        }
    }
}
