//! Tokens of OAuth 2.0 (SASL OAUTHBEARER): signed JSON that names a principal (RFC 7519). Every token must have a valid
//! signature, so without keys no token is accepted.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use super::token_keys::TokenKeys;

/// The claims that a token must have.
#[derive(Debug, Clone, Default)]
pub(super) struct TokenRules {
    pub(super) audiences: Vec<String>,
    pub(super) issuer: Option<String>,
    /// The claim with the principal's name.
    pub(super) subject_claim: String,
    pub(super) clock_skew_seconds: u32,
}

/// Why a token is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenError {
    #[error("it is not a JSON Web Token")]
    Malformed,
    #[error("the token's header has extensions (crit) that are not served")]
    Extensions,
    #[error("no key has the token's key id")]
    UnknownKey,
    #[error(
        "the token's header names no algorithm of its key; served are RS256 to PS512, ES256 to ES512, and EdDSA"
    )]
    Algorithm,
    #[error("the token is not signed with the key that it names")]
    Signature,
    #[error("the token has no valid claim {0}")]
    Claim(String),
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    Early,
    #[error("the token is for another audience than sasl.oauthbearer.expected.audience")]
    Audience,
    #[error("the token is from another issuer than sasl.oauthbearer.expected.issuer")]
    Issuer,
    #[error("there are no keys to check tokens with")]
    NoKeys,
}

/// The principal that a valid token names.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) subject: String,
    /// In milliseconds since 1970.
    pub(super) expires_at_ms: i64,
}

impl TokenRules {
    /// Checks the signature of a token, and then its claims.
    pub(super) fn check(&self, token: &str, keys: &TokenKeys, now_ms: i64) -> Result<Token, TokenError> {
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        let header = object(header)?;
        if header.get("crit").is_some() {
            return Err(TokenError::Extensions);
        }
        let algorithm = header["alg"].as_str().unwrap_or_default();
        keys.verify(header["kid"].as_str(), algorithm, signed.as_bytes(), &decoded(signature)?)?;
        self.check_claims(&object(claims)?, now_ms)
    }

    fn check_claims(&self, claims: &Value, now_ms: i64) -> Result<Token, TokenError> {
        let invalid = |name: &str| TokenError::Claim(name.to_owned());
        let time_ms = |name: &str| {
            claims[name].as_f64().map(|seconds| (seconds * 1000.0) as i64).ok_or_else(|| invalid(name))
        };
        let skew_ms = i64::from(self.clock_skew_seconds) * 1000;
        let expires_at_ms = time_ms("exp")?;
        if expires_at_ms < now_ms.saturating_sub(skew_ms) {
            return Err(TokenError::Expired);
        }
        if !claims["nbf"].is_null() && time_ms("nbf")? > now_ms.saturating_add(skew_ms) {
            return Err(TokenError::Early);
        }
        for (name, expected, error) in [
            ("aud", self.audiences.as_slice(), TokenError::Audience),
            ("iss", self.issuer.as_slice(), TokenError::Issuer),
        ] {
            let named = match &claims[name] {
                _ if expected.is_empty() => continue,
                Value::Array(several) => several.as_slice(),
                one @ Value::String(_) => std::slice::from_ref(one),
                _ => return Err(invalid(name)),
            };
            if !named.iter().filter_map(Value::as_str).any(|named| expected.iter().any(|own| own == named)) {
                return Err(error);
            }
        }
        let subject = claims[&self.subject_claim].as_str().filter(|name| !name.is_empty());
        let subject = subject.ok_or_else(|| invalid(&self.subject_claim))?;
        Ok(Token { subject: subject.to_owned(), expires_at_ms })
    }
}

fn decoded(part: &str) -> Result<Vec<u8>, TokenError> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)
}

fn object(part: &str) -> Result<Value, TokenError> {
    let parsed = serde_json::from_slice::<Map<String, Value>>(&decoded(part)?);
    parsed.map(Value::Object).map_err(|_| TokenError::Malformed)
}

#[cfg(test)]
pub(super) mod issuer {
    //! Issues tokens, for tests.

    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    use ring::rand::SystemRandom;
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::{Value, json};

    pub(crate) struct Issuer {
        key: Ed25519KeyPair,
        key_id: &'static str,
    }

    impl Issuer {
        pub(crate) fn new(key_id: &'static str) -> Self {
            let key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
            Self { key: Ed25519KeyPair::from_pkcs8(key.as_ref()).unwrap(), key_id }
        }

        /// Returns the set of its public keys.
        pub(crate) fn keys(&self) -> Vec<u8> {
            let x = BASE64.encode(self.key.public_key().as_ref());
            let key = json!({"kty": "OKP", "crv": "Ed25519", "kid": self.key_id, "x": x});
            json!({"keys": [key]}).to_string().into_bytes()
        }

        pub(crate) fn header(&self) -> Value {
            json!({"alg": "EdDSA", "kid": self.key_id})
        }

        /// Signs a token, whatever its header says.
        pub(crate) fn token(&self, header: &Value, claims: &Value) -> String {
            let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
            let signature = BASE64.encode(self.key.sign(signed.as_bytes()).as_ref());
            format!("{signed}.{signature}")
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::issuer::Issuer;
    use super::*;

    /// In seconds since 1970.
    const NOW: i64 = 1_800_000_000;

    fn with(mut object: Value, key: &str, value: Value) -> Value {
        object[key] = value;
        object
    }

    #[test]
    fn a_token_must_be_signed_and_say_what_is_expected() {
        let (issuer, other) = (Issuer::new("one"), Issuer::new("one"));
        let keys = TokenKeys::parse(&issuer.keys()).unwrap();
        let rules = TokenRules {
            audiences: vec!["kafka".to_owned()],
            issuer: Some("https://issuer".to_owned()),
            subject_claim: "sub".to_owned(),
            clock_skew_seconds: 30,
        };
        let subject = |issuer: &Issuer, header: &Value, claims: &Value| {
            rules.check(&issuer.token(header, claims), &keys, NOW * 1000).map(|token| token.subject).ok()
        };
        let (header, now) = (issuer.header(), NOW);
        let claims =
            json!({"sub": "alice", "aud": ["kafka", "other"], "iss": "https://issuer", "exp": now + 60});
        assert_eq!(subject(&issuer, &header, &claims).as_deref(), Some("alice"));
        assert_eq!(subject(&other, &header, &claims), None, "another key has the same id");
        for (key, value) in [
            ("alg", json!("none")),
            ("alg", json!("HS256")),
            ("alg", json!("RS256")),
            ("kid", json!("two")),
            ("crit", json!(["unknown"])),
        ] {
            assert_eq!(subject(&issuer, &with(header.clone(), key, value.clone()), &claims), None, "{value}");
        }
        for (key, value) in [
            ("exp", json!(now - 60)),
            ("exp", Value::Null),
            ("nbf", json!(now + 60)),
            ("aud", json!("other")),
            ("aud", json!([])),
            ("aud", json!(["other", 7])),
            ("nbf", json!("soon")),
            ("aud", Value::Null),
            ("iss", json!("https://other")),
            ("iss", Value::Null),
            ("sub", json!("")),
            ("sub", Value::Null),
        ] {
            let claims = with(claims.clone(), key, value.clone());
            assert_eq!(subject(&issuer, &header, &claims), None, "{key} is {value}");
        }
    }

    /// Symptom: a client whose token had expired, and the log, read `ExpiredSignature`. Cause: the errors were the
    /// library's names. Fix: each common reason has a sentence.
    #[test]
    fn the_error_says_why_a_token_is_refused() {
        let issuer = Issuer::new("one");
        let keys = TokenKeys::parse(&issuer.keys()).unwrap();
        let rules = TokenRules {
            audiences: vec!["kafka".to_owned()],
            issuer: Some("https://issuer".to_owned()),
            subject_claim: "sub".to_owned(),
            clock_skew_seconds: 30,
        };
        let now = NOW;
        let claims = json!({"sub": "alice", "aud": "kafka", "iss": "https://issuer", "exp": now + 60});
        let check = |token: &str, expected: &str| {
            let refused = rules.check(token, &keys, NOW * 1000).unwrap_err().to_string();
            assert!(refused.contains(expected), "{refused}");
        };
        for (key, value, expected) in [
            ("exp", json!(now - 60), "has expired"),
            ("exp", json!("soon"), "no valid claim exp"),
            ("nbf", json!(now + 60), "not valid yet"),
            ("aud", json!("other"), "expected.audience"),
            ("iss", json!("other"), "expected.issuer"),
        ] {
            check(&issuer.token(&issuer.header(), &with(claims.clone(), key, value)), expected);
        }
        check(&Issuer::new("one").token(&issuer.header(), &claims), "not signed with the key");
        check(&issuer.token(&with(issuer.header(), "alg", json!("none")), &claims), "no algorithm");
        check("no token", "not a JSON Web Token");
    }
}
