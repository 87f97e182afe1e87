//! Reads Java's keystore format, JKS. OpenSSL does not know it.
//!
//! A file has a header, its entries, and a SHA-1 of the password and all of that. An entry is a trusted certificate, or
//! an encrypted key with its certificates. Numbers are big-endian.

use openssl::sha::Sha1;
use subtle::ConstantTimeEq as _;
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::der_parser::der::parse_der_sequence;
use zeroize::Zeroizing;

pub(super) const MAGIC: &[u8] = b"\xfe\xed\xfe\xed";
const VERSION: u32 = 2;
const KEY_ENTRY: u32 = 1;
const TRUSTED_ENTRY: u32 = 2;
const TIMESTAMP_BYTES: usize = 8;
const HASH_BYTES: usize = 20;
/// The format puts these words between the password and the content when it computes the hash.
const HASH_SALT: &[u8] = b"Mighty Aphrodite";

#[derive(Default)]
pub(super) struct Jks<'a> {
    pub(super) keys: Vec<KeyEntry<'a>>,
    pub(super) trusted: Vec<CertificateDer<'static>>,
    content: &'a [u8],
    hash: &'a [u8],
}

pub(super) struct KeyEntry<'a> {
    /// An EncryptedPrivateKeyInfo of PKCS #8.
    encrypted: &'a [u8],
    pub(super) chain: Vec<CertificateDer<'static>>,
}

impl<'a> Jks<'a> {
    /// Returns `None` if the file is malformed.
    pub(super) fn parse(file: &'a [u8]) -> Option<Self> {
        let (content, hash) = file.split_at(file.len().checked_sub(HASH_BYTES)?);
        let mut reader = Reader(content.strip_prefix(MAGIC)?);
        if reader.number()? != VERSION {
            return None;
        }
        let mut store = Self { content, hash, ..Self::default() };
        for _ in 0..reader.number()? {
            let kind = reader.number()?;
            let _alias = reader.text()?;
            reader.take(TIMESTAMP_BYTES)?;
            match kind {
                KEY_ENTRY => {
                    let mut entry = KeyEntry { encrypted: reader.bytes()?, chain: Vec::new() };
                    for _ in 0..reader.number()? {
                        entry.chain.push(reader.certificate()?);
                    }
                    store.keys.push(entry);
                }
                TRUSTED_ENTRY => store.trusted.push(reader.certificate()?),
                _ => return None,
            }
        }
        reader.0.is_empty().then_some(store)
    }

    pub(super) fn has_password(&self, password: &str) -> bool {
        sha1(&[&utf16(password), HASH_SALT, self.content]).ct_eq(self.hash).into()
    }
}

impl KeyEntry<'_> {
    /// Returns the key in PKCS #8, or `None` if the password is wrong.
    ///
    /// The encrypted key lies between a salt and a hash of the plain key. It is XORed with a chain of hashes that
    /// begins with the salt.
    pub(super) fn decrypt(&self, password: &str) -> Option<Zeroizing<Vec<u8>>> {
        let (_, info) = parse_der_sequence(self.encrypted).ok()?;
        let data = info.as_sequence().ok()?.get(1)?.as_slice().ok()?;
        let (salt, rest) = data.split_first_chunk::<HASH_BYTES>()?;
        let (encrypted, hash) = rest.split_last_chunk::<HASH_BYTES>()?;
        let password = utf16(password);
        let mut key = Zeroizing::new(encrypted.to_vec());
        let mut mask = *salt;
        for block in key.chunks_mut(HASH_BYTES) {
            mask = sha1(&[&password, &mask]);
            block.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
        }
        bool::from(sha1(&[&password, &key]).ct_eq(hash)).then_some(key)
    }
}

fn utf16(password: &str) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(password.encode_utf16().flat_map(u16::to_be_bytes).collect())
}

fn sha1(parts: &[&[u8]]) -> [u8; HASH_BYTES] {
    let mut hash = Sha1::new();
    parts.iter().for_each(|part| hash.update(part));
    hash.finish()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    fn number(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(length.into())
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?;
        self.take(length.try_into().ok()?)
    }

    fn certificate(&mut self) -> Option<CertificateDer<'static>> {
        let _format = self.text()?;
        Some(self.bytes()?.to_vec().into())
    }
}
