//! The server's side of SCRAM (RFC 5802 and 7677): the credential that is stored instead of a password, and the
//! exchange with a client. Pure: takes a message, and returns the answer. `scram_client.rs` has the client's side.
//!
//! This is our own code, because no maintained crate can check SCRAM-SHA-512 with stored keys alone. The cryptography
//! is ring's.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;

/// Kafka's minimum. With fewer iterations, passwords are too easy to guess.
pub const ITERATIONS_MIN: u32 = 4096;
/// Kafka's maximum. The client has to compute the iterations, too.
const ITERATIONS_MAX: u32 = 16_384;
pub const SALT_BYTES: usize = 16;
/// The longest nonce that a client may send. A longer one would only take memory.
const NONCE_BYTES_MAX: usize = 1024;

/// The mechanisms, with their numbers in AlterUserScramCredentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(i8)]
pub enum ScramMechanism {
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256 = 1,
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512 = 2,
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| *mechanism as i8 == code)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn pbkdf2(self) -> pbkdf2::Algorithm {
        match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        }
    }

    pub(crate) fn digest(self) -> &'static digest::Algorithm {
        self.hmac().digest_algorithm()
    }

    pub(crate) fn sign(self, key: &[u8], data: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(self.hmac(), key), data)
    }
}

/// The credential that is stored instead of a password. It can check the proof of a client, but nobody can log in with
/// it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramCredential {
    #[serde(with = "in_base64")]
    salt: Vec<u8>,
    #[serde(with = "in_base64")]
    stored_key: Vec<u8>,
    #[serde(with = "in_base64")]
    server_key: Vec<u8>,
    iterations: u32,
}

impl std::fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

/// The reason why a credential is refused: no client could use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCredential {
    #[error("{0} iterations: {ITERATIONS_MIN} to {ITERATIONS_MAX} are allowed")]
    Iterations(i64),
    #[error("the salted password has {found} bytes, not {expected}")]
    SaltedPassword { found: usize, expected: usize },
    #[error("the salt is empty")]
    Salt,
    #[error("the password is empty")]
    Password,
}

impl ScramCredential {
    /// Makes a credential from a salted password, which the tools of administrators send.
    pub fn from_salted_password(
        mechanism: ScramMechanism,
        salt: &[u8],
        salted_password: &[u8],
        iterations: i64,
    ) -> Result<Self, InvalidCredential> {
        let count =
            u32::try_from(iterations).ok().filter(|count| (ITERATIONS_MIN..=ITERATIONS_MAX).contains(count));
        let iterations = count.ok_or(InvalidCredential::Iterations(iterations))?;
        let (found, expected) = (salted_password.len(), mechanism.digest().output_len());
        if found != expected {
            return Err(InvalidCredential::SaltedPassword { found, expected });
        }
        if salt.is_empty() {
            return Err(InvalidCredential::Salt);
        }
        let client_key = mechanism.sign(salted_password, b"Client Key");
        Ok(Self {
            salt: salt.to_vec(),
            stored_key: digest::digest(mechanism.digest(), client_key.as_ref()).as_ref().to_vec(),
            server_key: mechanism.sign(salted_password, b"Server Key").as_ref().to_vec(),
            iterations,
        })
    }

    pub fn from_password(
        mechanism: ScramMechanism,
        password: &str,
        salt: &[u8],
        iterations: i64,
    ) -> Result<Self, InvalidCredential> {
        if password.is_empty() {
            return Err(InvalidCredential::Password);
        }
        let count = u32::try_from(iterations).ok().and_then(NonZeroU32::new);
        let count = count.ok_or(InvalidCredential::Iterations(iterations))?;
        let salted = salted_password(mechanism, password, salt, count);
        Self::from_salted_password(mechanism, salt, &salted, iterations)
    }

    /// Returns a credential that no password matches. It stands in for a user that does not exist.
    pub fn of_nobody() -> Self {
        let zeros = vec![0; 32];
        Self { salt: zeros.clone(), stored_key: zeros.clone(), server_key: zeros, iterations: ITERATIONS_MIN }
    }

    pub fn iterations(&self) -> u32 {
        self.iterations
    }

    /// Returns true if this is the password. Takes milliseconds: the more `iterations`, the longer.
    pub fn is_password(&self, mechanism: ScramMechanism, password: &str) -> bool {
        let Some(iterations) = NonZeroU32::new(self.iterations) else { return false };
        let salted = salted_password(mechanism, password, &self.salt, iterations);
        let client_key = mechanism.sign(&salted, b"Client Key");
        let stored_key = digest::digest(mechanism.digest(), client_key.as_ref());
        stored_key.as_ref().ct_eq(&self.stored_key).into()
    }
}

pub(crate) fn salted_password(
    mechanism: ScramMechanism,
    password: &str,
    salt: &[u8],
    iterations: NonZeroU32,
) -> zeroize::Zeroizing<Vec<u8>> {
    let mut salted = zeroize::Zeroizing::new(vec![0; mechanism.digest().output_len()]);
    pbkdf2::derive(mechanism.pbkdf2(), iterations, salt, password.as_bytes(), &mut salted);
    salted
}

mod in_base64 {
    use base64::Engine as _;
    use serde::{Deserialize as _, Deserializer, Serializer, de};

    use super::BASE64;

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(deserializer)?;
        BASE64.decode(text).map_err(de::Error::custom)
    }
}

/// Why an exchange ended without a user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    #[error("the SCRAM message is malformed: {0}")]
    Malformed(&'static str),
    #[error("user {0:?} is unknown, or the password is wrong")]
    InvalidCredentials(String),
}

/// The first message of a client, taken apart.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientFirst<'a> {
    /// The channel binding that the client supports, and the user for whom it wants to act.
    gs2_header: &'a str,
    pub user: String,
    nonce: &'a str,
    /// The part of the message that is signed.
    bare: &'a str,
}

impl<'a> ClientFirst<'a> {
    pub fn parse(message: &'a [u8]) -> Result<Self, ScramError> {
        let malformed = ScramError::Malformed;
        let text = std::str::from_utf8(message).map_err(|_| malformed("it is not UTF-8"))?;
        let (binding, rest) = text.split_once(',').ok_or(malformed("it has no header"))?;
        let (authzid, bare) = rest.split_once(',').ok_or(malformed("it has no header"))?;
        if !matches!(binding, "n" | "y") {
            return Err(malformed("channel binding is not served"));
        }
        let mut attributes = bare.split(',');
        let user = attributes.next().and_then(|first| first.strip_prefix("n="));
        let user = name(user.ok_or(malformed("it has no user name"))?)?;
        let nonce = attributes.next().and_then(|second| second.strip_prefix("r="));
        let nonce = nonce.ok_or(malformed("it has no nonce"))?;
        if nonce.is_empty() || nonce.len() > NONCE_BYTES_MAX {
            return Err(malformed("its nonce is empty or too long"));
        }
        if attributes.any(|extension| extension == "tokenauth=true") {
            return Err(malformed("delegation tokens are not served"));
        }
        match authzid.strip_prefix("a=") {
            None if authzid.is_empty() => {}
            // No client may act for another user.
            Some(other) if name(other)? == user => {}
            _ => return Err(malformed("it names another user to act for")),
        }
        Ok(Self { gs2_header: &text[..text.len() - bare.len()], user, nonce, bare })
    }
}

/// Reads a name, in which a comma is `=2C` and an equals sign `=3D`.
fn name(escaped: &str) -> Result<String, ScramError> {
    let mut parts = escaped.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (character, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return Err(ScramError::Malformed("its user name has an unknown escape")),
        };
        name.push(character);
        name.push_str(rest);
    }
    match name.is_empty() {
        true => Err(ScramError::Malformed("its user name is empty")),
        false => Ok(name),
    }
}

/// An exchange after the first message: the client has to prove that it knows the password.
pub struct Challenge {
    pub mechanism: ScramMechanism,
    credential: ScramCredential,
    /// False if the user has no credential. A made-up one is used then, so that clients can't find out which users
    /// exist.
    is_known: bool,
    user: String,
    gs2_header: String,
    nonce: String,
    /// The signed text, except the part from the client's last message.
    signed: String,
}

impl Challenge {
    /// Answers the client's first message. The salt of an unknown user is derived from `secret`, so it is the same each
    /// time.
    pub fn new(
        mechanism: ScramMechanism,
        first: &ClientFirst<'_>,
        credential: Option<&ScramCredential>,
        server_nonce: &str,
        secret: &[u8],
    ) -> (Self, Vec<u8>) {
        let made_up = || {
            let salt = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), first.user.as_bytes());
            ScramCredential {
                salt: salt.as_ref()[..SALT_BYTES].to_vec(),
                stored_key: vec![0; mechanism.digest().output_len()],
                server_key: Vec::new(),
                iterations: ITERATIONS_MIN,
            }
        };
        let nonce = format!("{}{server_nonce}", first.nonce);
        let (is_known, credential) = (credential.is_some(), credential.cloned().unwrap_or_else(made_up));
        let answer = format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
        let signed = format!("{},{answer}", first.bare);
        let (user, gs2_header) = (first.user.clone(), first.gs2_header.to_owned());
        (Self { mechanism, credential, is_known, user, gs2_header, nonce, signed }, answer.into_bytes())
    }

    /// Checks the client's proof. Returns the user, and the server's last message, which proves to the client that the
    /// server has its credential.
    pub fn finish(self, message: &[u8]) -> Result<(String, Vec<u8>), ScramError> {
        let malformed = ScramError::Malformed;
        let text = std::str::from_utf8(message).map_err(|_| malformed("it is not UTF-8"))?;
        let (unproven, proof) = text.rsplit_once(",p=").ok_or(malformed("it has no proof"))?;
        let mut attributes = unproven.split(',');
        let binding = attributes.next().and_then(|first| first.strip_prefix("c="));
        if binding != Some(BASE64.encode(&self.gs2_header).as_str()) {
            return Err(malformed("its header is not that of the first message"));
        }
        // The whole nonce is required: if the client's part were enough, an old proof could be sent again. librdkafka
        // before 2.6.1 repeats its part in front of the whole nonce.
        let nonce = attributes.next().and_then(|second| second.strip_prefix("r="));
        if !nonce.is_some_and(|nonce| nonce.ends_with(&self.nonce)) {
            return Err(malformed("its nonce is not that of the exchange"));
        }
        let proof = BASE64.decode(proof).map_err(|_| malformed("its proof is not base64"))?;
        let signed = format!("{},{unproven}", self.signed);
        let signature = self.mechanism.sign(&self.credential.stored_key, signed.as_bytes());
        let is_long_enough = proof.len() == signature.as_ref().len();
        let client_key: Vec<u8> =
            proof.iter().zip(signature.as_ref()).map(|(one, other)| one ^ other).collect();
        let stored_key = digest::digest(self.mechanism.digest(), &client_key);
        let is_proven = bool::from(stored_key.as_ref().ct_eq(&self.credential.stored_key));
        if !(is_long_enough && is_proven && self.is_known) {
            return Err(ScramError::InvalidCredentials(self.user));
        }
        let signature = self.mechanism.sign(&self.credential.server_key, signed.as_bytes());
        Ok((self.user, format!("v={}", BASE64.encode(signature)).into_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::scram_client::{ScramClient, prove};
    use super::*;

    fn credential(mechanism: ScramMechanism, password: &str) -> ScramCredential {
        ScramCredential::from_password(mechanism, password, b"0123456789abcdef", 4096).unwrap()
    }

    fn exchange(
        mechanism: ScramMechanism,
        user: &str,
        stored: Option<&ScramCredential>,
        password: &str,
    ) -> Result<String, ScramError> {
        let client = ScramClient::new(mechanism, user, "abc".to_owned());
        let first = client.first_message();
        let first = ClientFirst::parse(first.as_bytes())?;
        let (challenge, message) = Challenge::new(mechanism, &first, stored, "server", b"secret");
        let (answer, proof) = client.answer(&message, password).unwrap();
        let (user, last) = challenge.finish(answer.as_bytes())?;
        assert_eq!(proof.check(&last), Ok(()));
        Ok(user)
    }

    /// The example of RFC 7677.
    #[test]
    fn the_exchange_of_the_standard_succeeds() {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let stored = ScramCredential::from_password(ScramMechanism::Sha256, "pencil", &salt, 4096).unwrap();
        let first = ClientFirst::parse(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").unwrap();
        let (challenge, message) = Challenge::new(
            ScramMechanism::Sha256,
            &first,
            Some(&stored),
            "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
            b"",
        );
        assert_eq!(
            message,
            b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
        );
        let (user, last) = challenge
            .finish(
                b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                  p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            )
            .unwrap();
        assert_eq!(
            (user.as_str(), &last[..]),
            ("user", &b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="[..])
        );
    }

    #[test]
    fn only_the_password_of_a_known_user_is_taken() {
        for mechanism in ScramMechanism::ALL {
            let stored = credential(mechanism, "sécret");
            let log_in = |stored, password| exchange(mechanism, "al,ice=", stored, password);
            assert_eq!(log_in(Some(&stored), "sécret").as_deref(), Ok("al,ice="));
            let refused = Err(ScramError::InvalidCredentials("al,ice=".to_owned()));
            assert_eq!(log_in(Some(&stored), "secret"), refused);
            assert_eq!(log_in(None, "sécret"), refused);
            assert!(stored.is_password(mechanism, "sécret") && !stored.is_password(mechanism, "secret"));
        }
    }

    /// Symptom: kcat of Debian 12 could not log in. Cause: librdkafka before 2.6.1 sends its part of the nonce twice.
    /// Fix: the whole nonce of the exchange has to be there, whatever is in front of it.
    #[test]
    fn a_client_that_repeats_its_part_of_the_nonce_is_let_in() {
        let mechanism = ScramMechanism::Sha512;
        let stored = credential(mechanism, "secret");
        let first = ClientFirst::parse(b"n,,n=user,r=abc").unwrap();
        let (challenge, message) = Challenge::new(mechanism, &first, Some(&stored), "server", b"secret");
        let unproven = "c=biws,r=abcabcserver";
        let signed = format!("{},{},{unproven}", first.bare, String::from_utf8(message).unwrap());
        let iterations = NonZeroU32::new(stored.iterations).unwrap();
        let salted = salted_password(mechanism, "secret", &stored.salt, iterations);
        let last = format!("{unproven},p={}", prove(mechanism, &salted, &signed).0);
        assert_eq!(challenge.finish(last.as_bytes()).map(|(user, _)| user).as_deref(), Ok("user"));
    }

    #[test]
    fn an_unknown_user_gets_the_same_salt_each_time() {
        let message = |user: &str| {
            let first = format!("n,,n={user},r=abc");
            let first = ClientFirst::parse(first.as_bytes()).unwrap();
            Challenge::new(ScramMechanism::Sha512, &first, None, "server", b"secret").1
        };
        assert_eq!(message("bob"), message("bob"));
        assert_ne!(message("bob"), message("eve"));
    }

    #[test]
    fn malformed_messages_are_refused() {
        for first in [
            "",
            "n",
            "n,",
            "n,,",
            "n,,n=user",
            "n,,r=abc",
            "n,,n=,r=abc",
            "n,,n=user,r=",
            "p=tls-unique,,n=user,r=abc",
            "n,a=root,n=user,r=abc",
            "n,,n=us=er,r=abc",
            "n,,n=user,r=abc,tokenauth=true",
        ] {
            assert!(matches!(ClientFirst::parse(first.as_bytes()), Err(ScramError::Malformed(_))), "{first}");
        }
        assert!(ClientFirst::parse(b"n,,n=\xff,r=abc").is_err());
        assert!(ClientFirst::parse(b"y,a=user,n=user,r=abc,x=1").is_ok());
        let stored = credential(ScramMechanism::Sha256, "secret");
        for last in [
            "",
            "c=biws,r=abcserver",
            "c=eSws,r=abcserver,p=AA==",
            "c=biws,r=abc,p=AA==",
            "c=biws,r=abcserver,p=A",
        ] {
            let first = ClientFirst::parse(b"n,,n=user,r=abc").unwrap();
            let (challenge, _) = Challenge::new(ScramMechanism::Sha256, &first, Some(&stored), "server", b"");
            assert!(matches!(challenge.finish(last.as_bytes()), Err(ScramError::Malformed(_))), "{last}");
        }
    }

    #[test]
    fn a_credential_that_no_client_could_use_is_refused() {
        let make = |bytes: usize, iterations, salt: &[u8]| {
            ScramCredential::from_salted_password(ScramMechanism::Sha256, salt, &vec![1; bytes], iterations)
                .err()
        };
        assert_eq!(make(32, 4096, b"salt"), None);
        assert_eq!(
            make(31, 4096, b"salt"),
            Some(InvalidCredential::SaltedPassword { found: 31, expected: 32 })
        );
        assert_eq!(make(32, 4095, b"salt"), Some(InvalidCredential::Iterations(4095)));
        assert_eq!(make(32, 16_385, b"salt"), Some(InvalidCredential::Iterations(16_385)));
        assert_eq!(make(32, 4096, b""), Some(InvalidCredential::Salt));
    }
}
