//! The client's side of SCRAM (RFC 5802 and 7677). Pure: takes the server's messages, and returns the client's.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::{digest, hmac};
use subtle::ConstantTimeEq as _;

use crate::scram::{ITERATIONS_MIN, ScramMechanism, salted_password};

/// The most iterations that a client computes. Kafka's brokers ask for 4,096 to 16,384. A hostile server could ask for
/// so many that the client computes for minutes.
const CLIENT_ITERATIONS_MAX: u32 = 1_000_000;
/// Says that there is no channel binding, and no other user to act for.
const GS2_HEADER: &str = "n,,";

/// The reason why a client does not log in to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ScramServerError {
    #[error("the broker's SCRAM message is malformed")]
    Malformed,
    #[error(
        "the broker asks for {0} iterations, and {ITERATIONS_MIN} to {CLIENT_ITERATIONS_MAX} are accepted"
    )]
    Iterations(u32),
    #[error("the broker did not prove that it knows the password, so it may be an impostor")]
    Signature,
}

/// A client that wants to log in.
pub struct ScramClient {
    mechanism: ScramMechanism,
    nonce: String,
    /// The first message without its header. This part is signed.
    bare: String,
}

impl ScramClient {
    /// `nonce` is a random text without commas.
    pub fn new(mechanism: ScramMechanism, user: &str, nonce: String) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        let bare = format!("n={user},r={nonce}");
        Self { mechanism, nonce, bare }
    }

    pub fn first_message(&self) -> String {
        format!("{GS2_HEADER}{}", self.bare)
    }

    /// Answers the server's first message. Returns the client's last message, and what the server's last one has to
    /// prove.
    pub fn answer(
        &self,
        challenge: &[u8],
        password: &str,
    ) -> Result<(String, ServerProof), ScramServerError> {
        let challenge = std::str::from_utf8(challenge).map_err(|_| ScramServerError::Malformed)?;
        let (nonce, salt, iterations) = parse_challenge(challenge).ok_or(ScramServerError::Malformed)?;
        // The server adds its own part to the nonce.
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(ScramServerError::Malformed);
        }
        let is_accepted = (ITERATIONS_MIN..=CLIENT_ITERATIONS_MAX).contains(&iterations);
        let count = NonZeroU32::new(iterations).filter(|_| is_accepted);
        let count = count.ok_or(ScramServerError::Iterations(iterations))?;
        let salted = salted_password(self.mechanism, password, &salt, count);
        let unproven = format!("c={},r={nonce}", BASE64.encode(GS2_HEADER));
        let signed = format!("{},{challenge},{unproven}", self.bare);
        let (proof, signature) = prove(self.mechanism, &salted, &signed);
        Ok((format!("{unproven},p={proof}"), ServerProof(signature)))
    }
}

/// Returns the nonce, the salt and the number of iterations in the server's first message.
fn parse_challenge(challenge: &str) -> Option<(&str, Vec<u8>, u32)> {
    let mut attributes = challenge.split(',');
    let nonce = attributes.next()?.strip_prefix("r=")?;
    let salt = BASE64.decode(attributes.next()?.strip_prefix("s=")?).ok()?;
    let iterations = attributes.next()?.strip_prefix("i=")?.parse().ok()?;
    Some((nonce, salt, iterations))
}

/// Returns the client's proof in base64, and the server's signature.
pub(crate) fn prove(mechanism: ScramMechanism, salted: &[u8], signed: &str) -> (String, hmac::Tag) {
    let client_key = mechanism.sign(salted, b"Client Key");
    let stored_key = digest::digest(mechanism.digest(), client_key.as_ref());
    let signature = mechanism.sign(stored_key.as_ref(), signed.as_bytes());
    let proof: Vec<u8> =
        client_key.as_ref().iter().zip(signature.as_ref()).map(|(one, other)| one ^ other).collect();
    let server_key = mechanism.sign(salted, b"Server Key");
    (BASE64.encode(proof), mechanism.sign(server_key.as_ref(), signed.as_bytes()))
}

/// The signature that only a server with the credential of the user can make.
pub struct ServerProof(hmac::Tag);

impl ServerProof {
    /// Checks the server's last message. Without this check, an impostor could accept any password.
    pub fn check(&self, last: &[u8]) -> Result<(), ScramServerError> {
        let signature = last.strip_prefix(b"v=").and_then(|text| BASE64.decode(text).ok());
        let signature = signature.ok_or(ScramServerError::Malformed)?;
        match bool::from(signature.as_slice().ct_eq(self.0.as_ref())) {
            true => Ok(()),
            false => Err(ScramServerError::Signature),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
    const CHALLENGE: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

    fn client(mechanism: ScramMechanism) -> ScramClient {
        ScramClient::new(mechanism, "user", NONCE.to_owned())
    }

    /// The example of RFC 7677. For SCRAM-SHA-512, Python's `hashlib` has computed the same exchange.
    #[test]
    fn the_exchange_of_the_standard_succeeds() {
        let check = |mechanism, proof: &str, signature: &str| {
            let client = client(mechanism);
            assert_eq!(client.first_message(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
            let (answer, server) = client.answer(CHALLENGE.as_bytes(), "pencil").unwrap();
            let unproven = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
            assert_eq!(answer, format!("{unproven},p={proof}"));
            assert_eq!(server.check(format!("v={signature}").as_bytes()), Ok(()));
        };
        check(
            ScramMechanism::Sha256,
            "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        );
        check(
            ScramMechanism::Sha512,
            "gMGXRcevScNtxZ6/8lQYpGtnsNAc3mGcmNomv+xnoOMw+3R2xNJdMNnzMlTN8PPC6wdp6dybEmDYXYTxwnYPJQ==",
            "ZQnYEgWQMFmmsM8aQMF0nDDCy/AgCzkwk8CmMZYcMg0vSVlKDanekLtifDSeVGT4+5ZxXnJq199RVG2rR7N7Zw==",
        );
    }

    #[test]
    fn a_server_that_does_not_know_the_user_is_refused() {
        let (_, server) = client(ScramMechanism::Sha256).answer(CHALLENGE.as_bytes(), "pencil").unwrap();
        let forged = format!("v={}", BASE64.encode([0u8; 32]));
        assert_eq!(server.check(forged.as_bytes()), Err(ScramServerError::Signature));
        assert_eq!(server.check(b"v="), Err(ScramServerError::Signature));
        for malformed in ["", "e=other-error", "v=?"] {
            assert_eq!(server.check(malformed.as_bytes()), Err(ScramServerError::Malformed), "{malformed}");
        }
    }

    #[test]
    fn a_challenge_that_weakens_the_password_or_takes_too_long_is_refused() {
        let refused = |challenge: &str| {
            client(ScramMechanism::Sha256).answer(challenge.as_bytes(), "pencil").map(drop).unwrap_err()
        };
        for count in [0, 1, 4095, 1_000_001, u32::MAX] {
            let challenge = CHALLENGE.replace("4096", &count.to_string());
            assert_eq!(refused(&challenge), ScramServerError::Iterations(count));
        }
        let malformed = [
            "",
            "r=other,s=c2FsdA==,i=4096",
            "r=rOprNGfwEbeRWgbNEkqO,s=c2FsdA==,i=4096",
            "r=rOprNGfwEbeRWgbNEkqOserver,s=?,i=4096",
            "r=rOprNGfwEbeRWgbNEkqOserver,s=c2FsdA==",
            "r=rOprNGfwEbeRWgbNEkqOserver,s=c2FsdA==,i=-1",
            "m=extension,r=rOprNGfwEbeRWgbNEkqOserver,s=c2FsdA==,i=4096",
        ];
        for challenge in malformed {
            assert_eq!(refused(challenge), ScramServerError::Malformed, "{challenge}");
        }
    }
}
