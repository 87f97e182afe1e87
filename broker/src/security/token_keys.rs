//! The public keys of an issuer of tokens, as a JSON Web Key Set (RFC 7517), and the check of signatures with them
//! (RFC 7518). A shared secret is never a key.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openssl::bn::BigNum;
use openssl::ec::{EcGroup, EcKey};
use openssl::ecdsa::EcdsaSig;
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;

use super::token::TokenError;

/// The most keys in a set. Issuers publish a few.
const KEYS_MAX: usize = 100;
/// The length of each of the two numbers in a signature with P-521.
const P521_BYTES: usize = 66;

/// Why keys can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeysError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(
        "it has {0} public keys for signatures with RSA, P-256, P-384, P-521 or Ed25519: 1 to {KEYS_MAX} are allowed"
    )]
    Count(usize),
}

/// The public keys of the tokens' issuer.
#[derive(Debug)]
pub(super) struct TokenKeys(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// A key that names no algorithm is for all of its kind.
    algorithm: Option<String>,
    public: PublicKey,
}

#[derive(Debug)]
enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    P521 { x: Vec<u8>, y: Vec<u8> },
    Ed25519(Vec<u8>),
}

impl TokenKeys {
    /// Skips keys that are for encryption or of an unknown kind, as RFC 7517 asks.
    pub(super) fn parse(text: &[u8]) -> Result<Self, KeysError> {
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<Value>,
        }
        let set: Set = serde_json::from_slice(text)?;
        let keys: Vec<Key> = set.keys.iter().filter_map(Key::parse).collect();
        match keys.len() {
            1..=KEYS_MAX => Ok(Self(keys)),
            count => Err(KeysError::Count(count)),
        }
    }

    /// Checks a signature with the key that has this id. A token needs no id if there is only one key.
    pub(super) fn verify(
        &self,
        key_id: Option<&str>,
        algorithm: &str,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), TokenError> {
        let is_named = |key: &&Key| key_id.map_or(self.0.len() == 1, |id| key.id.as_deref() == Some(id));
        let named: Vec<&Key> = self.0.iter().filter(is_named).collect();
        if named.is_empty() {
            return Err(TokenError::UnknownKey);
        }
        let mut meant =
            named.iter().filter(|key| key.algorithm.as_deref().is_none_or(|own| own == algorithm));
        match meant.find_map(|key| key.public.verifies(algorithm, message, signature)) {
            Some(true) => Ok(()),
            Some(false) => Err(TokenError::Signature),
            None => Err(TokenError::Algorithm),
        }
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let text = |name: &str| key[name].as_str();
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        // Some issuers write leading zeros, which ring refuses.
        let number =
            |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let public = match (text("kty")?, text("crv")) {
            _ if text("use") == Some("enc") => return None,
            ("RSA", _) => PublicKey::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? }),
            ("EC", Some("P-256")) => PublicKey::P256(point()?),
            ("EC", Some("P-384")) => PublicKey::P384(point()?),
            ("EC", Some("P-521")) => PublicKey::P521 { x: bytes("x")?, y: bytes("y")? },
            ("OKP", Some("Ed25519")) => PublicKey::Ed25519(bytes("x")?),
            _ => return None,
        };
        Some(Self { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), public })
    }
}

impl PublicKey {
    /// Returns none if the algorithm is not one for this kind of key.
    fn verifies(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> Option<bool> {
        let with = |algorithm: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(algorithm, key).verify(message, signed).is_ok()
        };
        Some(match (self, algorithm) {
            (Self::Rsa(key), _) => key.verify(rsa_parameters(algorithm)?, message, signed).is_ok(),
            (Self::P256(point), "ES256") => with(&signature::ECDSA_P256_SHA256_FIXED, point),
            (Self::P384(point), "ES384") => with(&signature::ECDSA_P384_SHA384_FIXED, point),
            (Self::P521 { x, y }, "ES512") => verifies_p521(x, y, message, signed).unwrap_or(false),
            (Self::Ed25519(key), "EdDSA" | "Ed25519") => with(&signature::ED25519, key),
            _ => return None,
        })
    }
}

fn rsa_parameters(algorithm: &str) -> Option<&'static RsaParameters> {
    match algorithm {
        "RS256" => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
        "RS384" => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
        "RS512" => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
        "PS256" => Some(&signature::RSA_PSS_2048_8192_SHA256),
        "PS384" => Some(&signature::RSA_PSS_2048_8192_SHA384),
        "PS512" => Some(&signature::RSA_PSS_2048_8192_SHA512),
        _ => None,
    }
}

/// ring has no P-521, so OpenSSL checks these signatures.
fn verifies_p521(x: &[u8], y: &[u8], message: &[u8], signed: &[u8]) -> Result<bool, ErrorStack> {
    if signed.len() != 2 * P521_BYTES {
        return Ok(false);
    }
    let group = EcGroup::from_curve_name(Nid::SECP521R1)?;
    let (x, y) = (BigNum::from_slice(x)?, BigNum::from_slice(y)?);
    let key = EcKey::from_public_key_affine_coordinates(&group, &x, &y)?;
    let (r, s) = signed.split_at(P521_BYTES);
    let signature = EcdsaSig::from_private_components(BigNum::from_slice(r)?, BigNum::from_slice(s)?)?;
    signature.verify(&openssl::sha::sha512(message), &key)
}

#[cfg(test)]
mod tests {
    use openssl::bn::{BigNumContext, BigNumRef};
    use openssl::hash::{MessageDigest, hash};
    use openssl::pkey::PKey;
    use openssl::rsa::Rsa;
    use openssl::sign::Signer;
    use serde_json::json;

    use super::*;

    const MESSAGE: &[u8] = b"header.claims";

    /// Returns a key on a curve, and its signature of the message.
    fn on_curve(name: &str, curve: Nid, digest: MessageDigest, length: i32) -> (Value, Vec<u8>) {
        let group = EcGroup::from_curve_name(curve).unwrap();
        let key = EcKey::generate(&group).unwrap();
        let (mut x, mut y) = (BigNum::new().unwrap(), BigNum::new().unwrap());
        key.public_key()
            .affine_coordinates(&group, &mut x, &mut y, &mut BigNumContext::new().unwrap())
            .unwrap();
        let bytes = |number: &BigNumRef| number.to_vec_padded(length).unwrap();
        let (x, y) = (URL_SAFE_NO_PAD.encode(bytes(&x)), URL_SAFE_NO_PAD.encode(bytes(&y)));
        let signed = EcdsaSig::sign(&hash(digest, MESSAGE).unwrap(), &key).unwrap();
        (json!({"kty": "EC", "crv": name, "x": x, "y": y}), [bytes(signed.r()), bytes(signed.s())].concat())
    }

    fn with_rsa() -> (Value, Vec<u8>) {
        let key = Rsa::generate(2048).unwrap();
        let n = URL_SAFE_NO_PAD.encode(key.n().to_vec_padded(257).unwrap());
        let key = PKey::from_rsa(key).unwrap();
        let signed =
            Signer::new(MessageDigest::sha256(), &key).unwrap().sign_oneshot_to_vec(MESSAGE).unwrap();
        (json!({"kty": "RSA", "n": n, "e": "AQAB"}), signed)
    }

    #[test]
    fn each_kind_of_key_checks_the_signatures_of_its_algorithm() {
        for (algorithm, (key, signed)) in [
            ("ES256", on_curve("P-256", Nid::X9_62_PRIME256V1, MessageDigest::sha256(), 32)),
            ("ES384", on_curve("P-384", Nid::SECP384R1, MessageDigest::sha384(), 48)),
            ("ES512", on_curve("P-521", Nid::SECP521R1, MessageDigest::sha512(), 66)),
            ("RS256", with_rsa()),
        ] {
            let set = json!({"keys": [{"kty": "unknown"}, 7, key]});
            let keys = TokenKeys::parse(set.to_string().as_bytes()).unwrap();
            assert_eq!(keys.verify(None, algorithm, MESSAGE, &signed), Ok(()), "{algorithm}");
            assert_eq!(keys.verify(None, algorithm, b"other", &signed), Err(TokenError::Signature));
            for wrong in [vec![], vec![0; signed.len()]] {
                assert_eq!(keys.verify(None, algorithm, MESSAGE, &wrong), Err(TokenError::Signature));
            }
            for other in ["none", "HS256", "EdDSA"] {
                assert_eq!(keys.verify(None, other, MESSAGE, &signed), Err(TokenError::Algorithm));
            }
        }
    }

    #[test]
    fn a_key_is_used_only_for_what_it_names() {
        let (mut key, signed) = with_rsa();
        key["alg"] = json!("PS256");
        let keys = TokenKeys::parse(json!({"keys": [key]}).to_string().as_bytes()).unwrap();
        assert_eq!(keys.verify(None, "RS256", MESSAGE, &signed), Err(TokenError::Algorithm));
        key["use"] = json!("enc");
        let secret = json!({"kty": "oct", "k": "c2VjcmV0"});
        let refused = TokenKeys::parse(json!({"keys": [key, secret]}).to_string().as_bytes());
        assert!(matches!(refused, Err(KeysError::Count(0))));
    }

    /// Symptom: the log said that a key set is invalid, but not why. Cause: the parser's error was left out. Fix: it is
    /// the message.
    #[test]
    fn the_error_says_where_keys_are_malformed() {
        let refused = TokenKeys::parse(br#"{"keys": ["#).unwrap_err().to_string();
        assert!(refused.contains("line 1"), "{refused}");
    }
}
