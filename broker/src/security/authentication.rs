//! Authenticates clients: checks their passwords, SCRAM proofs and tokens.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use ring::rand::{SecureRandom as _, SystemRandom};
use subtle::ConstantTimeEq as _;
use tokio::sync::{Notify, Semaphore};

use super::scram::{Challenge, ClientFirst, ScramCredential, ScramMechanism};
use super::session::{Authenticated, AuthenticationError, Progress, Session, Step};
use super::token::{TokenError, TokenRules};
use super::token_keys::TokenKeys;
use super::users::User;
use crate::blocking::blocking;
use crate::clock::SharedClock;
use crate::config::{BrokerConfig, SaslMechanism};
use crate::ids::Principal;
use crate::metadata::MetadataImage;

/// Limits the passwords that this process hashes at the same time. Each keeps a thread busy for milliseconds.
static PASSWORD_CHECKS: Semaphore = Semaphore::const_new(2);
/// Ends a field of an OAUTHBEARER message.
const FIELD_END: char = '\u{1}';

/// Authenticates the clients of one listener.
pub(crate) struct Authentication {
    clock: SharedClock,
    /// The salts of unknown users are derived from it.
    secret: [u8; 32],
    /// Users of the mechanism PLAIN that the configuration names, with their passwords.
    plain_users: HashMap<String, String>,
    /// The mechanisms whose clients have to log in again after some time.
    session_times_max: Vec<(SaslMechanism, Duration)>,
    token_rules: TokenRules,
    token_keys: RwLock<Option<Arc<TokenKeys>>>,
    /// Notified when a client sends a token that was signed with an unknown key. The issuer may have a new key.
    pub(super) unknown_token_key: Notify,
}

impl Authentication {
    pub(crate) fn new(config: &BrokerConfig, listener: &str, clock: SharedClock) -> Self {
        let mut secret = [0; 32];
        SystemRandom::new().fill(&mut secret).expect("the system has random numbers");
        let time_max = |mechanism: SaslMechanism| {
            let ms = config.of_mechanism(listener, mechanism).connections_max_reauth_ms;
            (ms > 0).then(|| (mechanism, Duration::from_millis(ms.unsigned_abs())))
        };
        let tokens = config.of_mechanism(listener, SaslMechanism::OauthBearer);
        // An empty value turns a check off only together with its opt-out, as in Kafka. Without the opt-out, only an
        // upgraded node starts, and it must not accept more tokens than before.
        let issuer = (tokens.sasl_oauthbearer_expected_issuer)
            .filter(|issuer| !(issuer.is_empty() && tokens.sasl_oauthbearer_allow_unverified_issuer));
        let mut audiences = tokens.sasl_oauthbearer_expected_audience.unwrap_or_default();
        if audiences.is_empty() && !tokens.sasl_oauthbearer_allow_unverified_audience {
            audiences = config.of_listener(listener).sasl_oauthbearer_expected_audience.unwrap_or_default();
        }
        Self {
            clock,
            secret,
            plain_users: config.plain_users(listener),
            session_times_max: SaslMechanism::ALL.into_iter().filter_map(time_max).collect(),
            token_rules: TokenRules {
                audiences,
                issuer,
                subject_claim: tokens.sasl_oauthbearer_sub_claim_name,
                clock_skew_seconds: tokens.sasl_oauthbearer_clock_skew_seconds.unsigned_abs(),
            },
            token_keys: RwLock::default(),
            unknown_token_key: Notify::new(),
        }
    }

    /// Replaces the keys of tokens.
    pub(super) fn set_token_keys(&self, keys: TokenKeys) {
        *self.token_keys.write() = Some(Arc::new(keys));
    }

    /// Handles the client's next SASL message, and returns the answer.
    pub(crate) async fn step(
        &self,
        session: &Session,
        image: &MetadataImage,
        message: &[u8],
    ) -> Result<Step, AuthenticationError> {
        let (mechanism, answer, user, expires_at_ms) = match session.take()? {
            Progress::Idle => return Err(AuthenticationError::NoHandshake),
            Progress::Chosen(SaslMechanism::Plain) => {
                (SaslMechanism::Plain, Vec::new(), self.check_plain(image, message).await?, None)
            }
            Progress::Chosen(SaslMechanism::OauthBearer) => match self.check_token(message) {
                Ok((user, expires_at_ms)) => {
                    (SaslMechanism::OauthBearer, Vec::new(), user, Some(expires_at_ms))
                }
                Err(error) => {
                    // RFC 7628: the client acknowledges the refusal before the exchange fails.
                    session.put(Progress::TokenRefused(error.to_string()));
                    return Ok(Step { message: br#"{"status":"invalid_token"}"#.to_vec(), lifetime: None });
                }
            },
            Progress::TokenRefused(reason) => return Err(AuthenticationError::RefusedToken(reason)),
            Progress::Chosen(SaslMechanism::ScramSha256) => {
                return self.challenge(session, ScramMechanism::Sha256, image, message);
            }
            Progress::Chosen(SaslMechanism::ScramSha512) => {
                return self.challenge(session, ScramMechanism::Sha512, image, message);
            }
            Progress::Challenged(challenge) => {
                let mechanism = match challenge.mechanism {
                    ScramMechanism::Sha256 => SaslMechanism::ScramSha256,
                    ScramMechanism::Sha512 => SaslMechanism::ScramSha512,
                };
                let (user, last) = challenge.finish(message)?;
                (mechanism, last, user, None)
            }
        };
        let lifetime = self.lifetime(mechanism, expires_at_ms);
        let until = lifetime.map(|lifetime| self.clock.monotonic() + lifetime);
        session.finish(Authenticated { principal: Principal::user(&user), until })?;
        Ok(Step { message: answer, lifetime: Some(lifetime.unwrap_or_default()) })
    }

    fn challenge(
        &self,
        session: &Session,
        mechanism: ScramMechanism,
        image: &MetadataImage,
        message: &[u8],
    ) -> Result<Step, AuthenticationError> {
        let first = ClientFirst::parse(message)?;
        let user = User::find(image, &first.user);
        let credential = user.as_ref().and_then(|user| user.scram.get(&mechanism));
        let nonce = self.clock.random_uuid().simple().to_string();
        let (challenge, message) = Challenge::new(mechanism, &first, credential, &nonce, &self.secret);
        session.put(Progress::Challenged(challenge));
        Ok(Step { message, lifetime: None })
    }

    /// Checks a message of PLAIN (RFC 4616); returns the user.
    async fn check_plain(
        &self,
        image: &MetadataImage,
        message: &[u8],
    ) -> Result<String, AuthenticationError> {
        let malformed = AuthenticationError::Malformed(SaslMechanism::Plain);
        let Ok(text) = std::str::from_utf8(message) else { return Err(malformed) };
        let fields: Vec<&str> = text.split('\0').collect();
        let [for_whom, user, password] = fields[..] else { return Err(malformed) };
        // No client may act for another user.
        if user.is_empty() || password.is_empty() || !(for_whom.is_empty() || for_whom == user) {
            return Err(malformed);
        }
        let is_right = match self.plain_users.get(user) {
            Some(expected) => {
                let is_right = bool::from(expected.as_bytes().ct_eq(password.as_bytes()));
                // A wrong password must take as long as for a user in the metadata.
                is_right || is_password(User::default(), password).await
            }
            None => is_password_of(image, user, password).await,
        };
        match is_right {
            true => Ok(user.to_owned()),
            false => Err(AuthenticationError::Credentials(user.to_owned())),
        }
    }

    /// Checks a message of OAUTHBEARER (RFC 7628); returns the token's subject, and the time when it expires.
    fn check_token(&self, message: &[u8]) -> Result<(String, i64), AuthenticationError> {
        let malformed = || AuthenticationError::Malformed(SaslMechanism::OauthBearer);
        let text = std::str::from_utf8(message).map_err(|_| malformed())?;
        let mut fields = text.split(FIELD_END);
        let header = fields.next().filter(|header| header.starts_with("n,") || header.starts_with("y,"));
        let for_whom = header.and_then(|header| header.split(',').nth(1)).ok_or_else(malformed)?;
        let token = fields.find_map(|field| field.strip_prefix("auth=")).ok_or_else(malformed)?;
        let (scheme, token) = token.split_once(' ').ok_or_else(malformed)?;
        if !scheme.eq_ignore_ascii_case("bearer") {
            return Err(malformed());
        }
        let keys = self.token_keys.read().clone();
        let keys = keys.ok_or(TokenError::NoKeys)?;
        let checked = self.token_rules.check(token.trim(), &keys, self.clock.wall_ms());
        if matches!(checked, Err(TokenError::UnknownKey)) {
            self.unknown_token_key.notify_one();
        }
        let token = checked?;
        if !(for_whom.is_empty() || for_whom.strip_prefix("a=") == Some(token.subject.as_str())) {
            return Err(malformed());
        }
        Ok((token.subject, token.expires_at_ms))
    }

    /// Returns how long an authentication is valid, or `None` if it never expires.
    fn lifetime(&self, mechanism: SaslMechanism, expires_at_ms: Option<i64>) -> Option<Duration> {
        let left_ms = |end: i64| u64::try_from(end.saturating_sub(self.clock.wall_ms())).unwrap_or(0);
        let of_token = expires_at_ms.map(|end| Duration::from_millis(left_ms(end).max(1)));
        let of_mechanism = self.session_times_max.iter().filter(|(of, _)| *of == mechanism);
        of_mechanism.map(|(_, time)| *time).chain(of_token).min()
    }
}

/// Returns true if the user exists and has this password. The check of an unknown user takes as long as that of a wrong
/// password.
pub(crate) async fn is_password_of(image: &MetadataImage, user: &str, password: &str) -> bool {
    is_password(User::find(image, user).unwrap_or_default(), password).await
}

/// Returns true if this is a password of the user, who may have one for each mechanism.
async fn is_password(user: User, password: &str) -> bool {
    let password = zeroize::Zeroizing::new(password.to_owned());
    let turn = PASSWORD_CHECKS.acquire().await.expect("the semaphore is never closed");
    let check = move || {
        // The permit is held until the work is done, because the work continues if the client disconnects.
        let _turn = turn;
        // If the user lacks a credential, a made-up one is checked instead. Otherwise, the time would reveal which
        // users exist.
        let nobodys = ScramCredential::of_nobody();
        ScramMechanism::ALL.into_iter().any(|mechanism| {
            let stored = user.scram.get(&mechanism);
            let is_known = stored.is_some();
            stored.unwrap_or(&nobodys).is_password(mechanism, &password) && is_known
        })
    };
    blocking(check).await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use serde_json::json;

    use super::super::token::issuer::Issuer;
    use super::*;
    use crate::clock::SystemClock;
    use crate::config::Sources;
    use crate::security::ITERATIONS_MIN;

    /// Regression: after its issuer had changed the key, no token was valid for up to an hour.
    #[test]
    fn a_token_with_a_new_key_causes_a_look_at_the_keys() {
        let checks = Authentication::new(&BrokerConfig::default(), "PLAINTEXT", SystemClock::shared());
        let (old, new) = (Issuer::new("old"), Issuer::new("new"));
        checks.set_token_keys(TokenKeys::parse(&old.keys()).unwrap());
        let log_in = |issuer: &Issuer| {
            let claims = json!({"sub": "alice", "exp": SystemClock::shared().wall_ms() / 1000 + 60});
            let token = issuer.token(&issuer.header(), &claims);
            let checked = checks.check_token(format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}").as_bytes());
            let is_wanted = checks.unknown_token_key.notified().now_or_never().is_some();
            (checked.map(|(user, _)| user).ok(), is_wanted)
        };
        assert_eq!(log_in(&old), (Some("alice".to_owned()), false));
        assert_eq!(log_in(&new), (None, true));
    }

    /// Symptom: a token for another application logged in. Cause: keys with the prefix of a mechanism were ignored.
    #[test]
    fn the_keys_of_a_mechanism_take_effect() {
        let file = "listener.name.a.oauthbearer.sasl.oauthbearer.expected.audience=kafka\n\
            listener.name.a.scram-sha-512.connections.max.reauth.ms=1000";
        let sources = Sources { file: Some((std::path::Path::new("f"), file)), ..Sources::default() };
        let checks =
            Authentication::new(&BrokerConfig::load(&sources).unwrap().config, "A", SystemClock::shared());
        let issuer = Issuer::new("one");
        checks.set_token_keys(TokenKeys::parse(&issuer.keys()).unwrap());
        for (audience, is_valid) in [("kafka", true), ("other", false)] {
            let claims =
                json!({"sub": "alice", "aud": audience, "exp": SystemClock::shared().wall_ms() / 1000 + 60});
            let token = issuer.token(&issuer.header(), &claims);
            let checked = checks.check_token(format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}").as_bytes());
            assert_eq!(checked.is_ok(), is_valid, "{audience}");
        }
        assert_eq!(checks.lifetime(SaslMechanism::ScramSha512, None), Some(Duration::from_secs(1)));
        assert_eq!(checks.lifetime(SaslMechanism::Plain, None), None);
    }

    #[test]
    fn an_empty_issuer_or_audience_accepts_all_only_with_its_opt_out() {
        let accepts = |file: &str| {
            let sources = Sources { file: Some((std::path::Path::new("f"), file)), ..Sources::default() };
            let checks = Authentication::new(
                &BrokerConfig::load(&sources).unwrap().config,
                "A",
                SystemClock::shared(),
            );
            let issuer = Issuer::new("one");
            checks.set_token_keys(TokenKeys::parse(&issuer.keys()).unwrap());
            let exp = SystemClock::shared().wall_ms() / 1000 + 60;
            let token =
                issuer.token(&issuer.header(), &json!({"sub": "a", "iss": "b", "aud": "b", "exp": exp}));
            checks.check_token(format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}").as_bytes()).is_ok()
        };
        for claim in ["issuer", "audience"] {
            let key = format!("sasl.oauthbearer.expected.{claim}");
            let file = format!("{key}=ours\nlistener.name.a.oauthbearer.{key}=\n");
            assert!(!accepts(&file), "{claim}");
            assert!(accepts(&format!("{file}sasl.oauthbearer.allow.unverified.{claim}=true")), "{claim}");
        }
        assert!(!accepts("sasl.oauthbearer.expected.issuer="));
    }

    #[tokio::test]
    async fn a_user_has_a_password_for_each_mechanism() {
        let credential = |mechanism, password| {
            ScramCredential::from_password(mechanism, password, b"salt", ITERATIONS_MIN.into()).unwrap()
        };
        let (one, other) = (ScramMechanism::Sha256, ScramMechanism::Sha512);
        let mut user = User::default();
        assert!(!is_password(user.clone(), "a").await);
        user.scram.insert(other, credential(other, "b"));
        assert!(!is_password(user.clone(), "a").await && is_password(user.clone(), "b").await);
        user.scram.insert(one, credential(one, "a"));
        assert!(is_password(user.clone(), "a").await && is_password(user.clone(), "b").await);
        assert!(!is_password(user, "c").await);
    }
}
