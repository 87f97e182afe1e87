//! Reads certificates and keys from the formats that Kafka reads: PEM, PKCS #12 and JKS.
//!
//! The first bytes of a file tell its format. `ssl.keystore.type` doesn't: its default is JKS, with which Java also
//! opens the PKCS #12 files that `keytool` writes. In each function, `place` names the file or the key in errors.

use std::sync::OnceLock;

use openssl::error::ErrorStack;
use openssl::pkcs12::{ParsedPkcs12_2, Pkcs12};
use openssl::pkey::{PKey, Private};
use openssl::provider::Provider;
use openssl::x509::{X509, X509VerifyResult};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use crate::jks::{self, Jks};
use crate::tls_error::TlsError;

/// Programs on Windows may write this mark in front of a text. PEM readers then skip the first certificate.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const PEM_LINE_CHARACTERS: usize = 64;
const KEYSTORE_PASSWORD: &str = "ssl.keystore.password";
const TRUSTSTORE_PASSWORD: &str = "ssl.truststore.password";

type Certificates = Vec<CertificateDer<'static>>;

/// The passwords of a keystore. Each stands in for the other.
#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    /// `ssl.keystore.password`
    pub store: Option<&'a str>,
    /// `ssl.key.password`
    pub key: Option<&'a str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFormat {
    Pem,
    Pkcs12,
    Jks,
    Jceks,
    /// A single certificate.
    Der,
}

impl StoreFormat {
    pub fn of(file: &[u8]) -> Self {
        match file {
            _ if file.starts_with(jks::MAGIC) => Self::Jks,
            [0xce, 0xce, 0xce, 0xce, ..] => Self::Jceks,
            // A file in DER begins with a sequence, unlike PEM, which is text. The first element of the sequence is
            // another sequence in a certificate, and a number in a PKCS #12 file.
            [0x30, 0x81, _, 0x30, ..] | [0x30, 0x82, _, _, 0x30, ..] => Self::Der,
            [0x30, 0x80..=0x84, ..] => Self::Pkcs12,
            _ => Self::Pem,
        }
    }
}

/// Returns the certificate of a keystore, followed by those of its authorities, and its key.
pub fn read_keystore(
    file: &[u8],
    passwords: Passwords<'_>,
    place: &str,
) -> Result<(Certificates, PrivateKeyDer<'static>), TlsError> {
    let no_key = || TlsError::NoKey { place: place.to_owned() };
    match StoreFormat::of(file) {
        StoreFormat::Pkcs12 => {
            let store = open_pkcs12(file, passwords.store.or(passwords.key), KEYSTORE_PASSWORD, place)?;
            let key = store.pkey.ok_or_else(no_key)?;
            let own = store.cert.ok_or_else(|| TlsError::OtherKey { place: place.to_owned() })?;
            let chain = chain_of(own, store.ca.into_iter().flatten().collect());
            Ok((to_der(chain, place)?, to_pkcs8(&key, place)?))
        }
        StoreFormat::Jks => {
            let store = open_jks(file, passwords.store, KEYSTORE_PASSWORD, place)?;
            let entry = store.keys.into_iter().next().ok_or_else(no_key)?;
            let key =
                passwords.key.into_iter().chain(passwords.store).find_map(|password| entry.decrypt(password));
            let key = key.ok_or_else(|| wrong_password("ssl.key.password", passwords.key, place))?;
            Ok((entry.chain, PrivateKeyDer::Pkcs8(key.to_vec().into())))
        }
        _ => Ok((certificates(file, place)?, private_key(file, passwords.key.or(passwords.store), place)?)),
    }
}

/// Returns the certificates that a truststore trusts. As in Java, a key's own certificate is among them, but those of
/// its authorities are not, unless they were imported as well.
pub fn read_truststore(file: &[u8], password: Option<&str>, place: &str) -> Result<Certificates, TlsError> {
    let found = match StoreFormat::of(file) {
        StoreFormat::Pkcs12 => {
            let store = open_pkcs12(file, password, TRUSTSTORE_PASSWORD, place)?;
            // An imported certificate has an alias. One in a key's chain has none, or its subject (`CN=…`).
            let is_imported = |other: &X509| other.alias().is_some_and(|alias| !alias.contains(&b'='));
            let has_key = store.pkey.is_some();
            let others = store.ca.into_iter().flatten().filter(|other| !has_key || is_imported(other));
            to_der(store.cert.into_iter().chain(others).collect(), place)?
        }
        StoreFormat::Jks => {
            let store = open_jks(file, password, TRUSTSTORE_PASSWORD, place)?;
            let own = store.keys.into_iter().filter_map(|entry| entry.chain.into_iter().next());
            own.chain(store.trusted).collect()
        }
        _ => certificates(file, place)?,
    };
    match found.is_empty() {
        true => Err(TlsError::EmptyStore { place: place.to_owned() }),
        false => Ok(found),
    }
}

/// Reads the certificates in a text in PEM.
pub fn certificates(text: &[u8], place: &str) -> Result<Certificates, TlsError> {
    let place = place.to_owned();
    match StoreFormat::of(text) {
        StoreFormat::Jceks => return Err(TlsError::Jceks { place }),
        StoreFormat::Der => return Err(TlsError::Der { place }),
        _ => {}
    }
    // The reader stumbles over the header lines of an encrypted key in OpenSSL's old format.
    let is_header = |line: &&[u8]| line.starts_with(b"Proc-Type:") || line.starts_with(b"DEK-Info:");
    let lines = without_mark(text).split_inclusive(|byte| *byte == b'\n').filter(|line| !is_header(line));
    let text = Zeroizing::new(lines.collect::<Vec<_>>().concat());
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    found.ok().filter(|found| !found.is_empty()).ok_or(TlsError::NoCertificate { place })
}

/// Reads the first private key in a text in PEM, and decrypts it if it is encrypted.
pub fn private_key(
    text: &[u8],
    password: Option<&str>,
    place: &str,
) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = without_mark(text);
    if let Ok(key) = PrivateKeyDer::from_pem_slice(text) {
        return Ok(key);
    }
    if !text.windows(9).any(|window| window == b"ENCRYPTED") {
        return Err(TlsError::NoKey { place: place.to_owned() });
    }
    load_old_ciphers();
    let decrypt = |password: &str| PKey::private_key_from_pem_passphrase(text, password.as_bytes()).ok();
    let key = password.filter(|password| is_c_string(password)).and_then(decrypt);
    to_pkcs8(&key.ok_or_else(|| wrong_password("ssl.key.password", password, place))?, place)
}

/// Breaks PEM text into lines. A properties file joins continued lines, and Java accepts PEM in a single line.
pub fn in_lines(pem: &str) -> String {
    // The header lines of a key in OpenSSL's old format must stay as they are.
    if pem.contains("DEK-Info:") {
        return pem.to_owned();
    }
    let mut lines = String::new();
    for block in pem.split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----").unwrap_or((block, ""));
        let body = rest.split("-----END ").next().unwrap_or_default();
        lines.push_str(&format!("-----BEGIN {label}-----"));
        // In a variable of the environment, nobody has replaced `\n` by a line break.
        let characters =
            body.split("\\n").flat_map(str::chars).filter(|character| !character.is_whitespace());
        for (index, character) in characters.enumerate() {
            if index.is_multiple_of(PEM_LINE_CHARACTERS) {
                lines.push('\n');
            }
            lines.push(character);
        }
        lines.push_str(&format!("\n-----END {label}-----\n"));
    }
    lines
}

pub fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}

/// Opens a JKS file. Its certificates are not encrypted, so Java reads them without a password, too.
fn open_jks<'a>(
    file: &'a [u8],
    password: Option<&str>,
    key: &'static str,
    place: &str,
) -> Result<Jks<'a>, TlsError> {
    let store = Jks::parse(file).ok_or_else(|| malformed(place))?;
    match password.is_none_or(|password| store.has_password(password)) {
        true => Ok(store),
        false => Err(wrong_password(key, password, place)),
    }
}

fn open_pkcs12(
    file: &[u8],
    password: Option<&str>,
    key: &'static str,
    place: &str,
) -> Result<ParsedPkcs12_2, TlsError> {
    let store = Pkcs12::from_der(file).map_err(|_| malformed(place))?;
    load_old_ciphers();
    let parse = |password| store.parse2(password);
    let opened = parse(password.filter(|password| is_c_string(password)).unwrap_or_default());
    // A file without a password opens whatever the configuration says.
    opened.or_else(|error| parse("").map_err(|_| error)).map_err(|error| match lacks_cipher(&error) {
        true => TlsError::OldCipher { place: place.to_owned() },
        false => wrong_password(key, password, place),
    })
}

/// Lets OpenSSL decrypt files with RC2 and DES, as Java 8 and OpenSSL 1 wrote them. The ciphers of TLS stay the same.
fn load_old_ciphers() {
    static LEGACY: OnceLock<Option<Provider>> = OnceLock::new();
    LEGACY.get_or_init(|| Provider::try_load(None, "legacy", true).ok());
}

fn lacks_cipher(error: &ErrorStack) -> bool {
    error.errors().iter().any(|error| error.reason() == Some("unsupported"))
}

/// The crate openssl panics if a password has a zero byte.
fn is_c_string(password: &str) -> bool {
    !password.contains('\0')
}

/// Returns a certificate with its issuers, in order. A keystore may have other certificates, too.
fn chain_of(own: X509, mut others: Vec<X509>) -> Vec<X509> {
    let mut chain = vec![own];
    while let Some(last) = chain.last() {
        others.retain(|other| other != last);
        match others.iter().find(|other| other.issued(last) == X509VerifyResult::OK) {
            Some(issuer) => chain.push(issuer.clone()),
            None => break,
        }
    }
    chain
}

fn to_der(certificates: Vec<X509>, place: &str) -> Result<Certificates, TlsError> {
    let to_der = |certificate: X509| certificate.to_der().map(Into::into).map_err(|_| malformed(place));
    certificates.into_iter().map(to_der).collect()
}

fn to_pkcs8(key: &PKey<Private>, place: &str) -> Result<PrivateKeyDer<'static>, TlsError> {
    let key = key.private_key_to_pkcs8().map_err(|_| malformed(place))?;
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

fn malformed(place: &str) -> TlsError {
    TlsError::Malformed { place: place.to_owned() }
}

fn wrong_password(key: &'static str, password: Option<&str>, place: &str) -> TlsError {
    let place = place.to_owned();
    match password {
        Some(_) => TlsError::WrongPassword { place, key },
        None => TlsError::NoPassword { place, key },
    }
}

#[cfg(test)]
mod tests {
    use openssl::cipher::Cipher;

    use super::lacks_cipher;

    #[test]
    fn the_error_of_openssl_for_a_missing_cipher_is_recognized() {
        assert!(Cipher::fetch(None, "no-such-cipher", None).is_err_and(|error| lacks_cipher(&error)));
    }
}
