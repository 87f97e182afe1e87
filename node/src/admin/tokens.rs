//! Tokens: a client that has logged in sends one in place of a password. Each is a document of the metadata, so that
//! every broker knows it. The document has only the token's hash.
//!
//! A token ends when its time is over, when it is revoked, and as soon as its user is deleted or gets another password.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use millstream_broker::metadata::{Metadata, MetadataImage, ProposeError, Rejection};
use millstream_broker::security::USER;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

/// The kind of document that a token is. Its name is the token's id.
pub(crate) const TOKEN: &str = "token";
/// Tools that search for secrets recognise a token by this.
const PREFIX: &str = "mst_";
const SECRET_BYTES: usize = 32;
/// The characters of the hash that are the token's id.
const ID_CHARACTERS: usize = 16;
/// The limit for tokens of one user. A further one replaces the oldest.
const TOKENS_OF_USER_MAX: usize = 50;
/// The limit for tokens of all users. The metadata has room for 10,000 documents.
const TOKENS_MAX: usize = 2_000;
/// The limit for ended tokens that one login deletes. Each is a change of the metadata.
const DELETED_MAX: usize = 20;

/// The stored form of a token. Unknown fields are those of later releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredToken {
    /// The SHA-256 of the token, in hexadecimal.
    hash: String,
    pub(super) user: String,
    /// The version of the user's document when the token was made. Another password changes it.
    user_version: u64,
    pub(super) created_ms: i64,
    pub(super) expires_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KnownToken {
    pub(super) id: String,
    pub(super) token: StoredToken,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TokenError {
    #[error("the system has no random numbers: {0}")]
    Random(getrandom::Error),
    #[error("{TOKENS_MAX} tokens are valid, which is the limit: revoke some first")]
    TooMany,
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// A new token. Its text is nowhere else.
pub(super) struct NewToken {
    pub(super) text: Zeroizing<String>,
    pub(super) known: KnownToken,
}

impl StoredToken {
    /// `user_version` is the present version of the user's document; none if the user was deleted.
    fn is_valid(&self, user_version: Option<u64>, now_ms: i64) -> bool {
        now_ms < self.expires_ms && user_version == Some(self.user_version)
    }
}

/// Returns the version of the user's document, which changes with the password.
pub(super) fn user_version(image: &MetadataImage, user: &str) -> Option<u64> {
    image.document(USER, user).map(|document| document.version)
}

fn hash(token: &str) -> String {
    hex::encode(Sha256::digest(token))
}

/// Returns a valid token by its text.
pub(super) fn find(image: &MetadataImage, text: &str, now_ms: i64) -> Option<KnownToken> {
    let hash = hash(text);
    let id = &hash[..ID_CHARACTERS];
    let token = find_id(image, id, now_ms)?;
    let is_it = bool::from(token.hash.as_bytes().ct_eq(hash.as_bytes()));
    is_it.then(|| KnownToken { id: id.to_owned(), token })
}

/// Returns a valid token by its id.
pub(super) fn find_id(image: &MetadataImage, id: &str, now_ms: i64) -> Option<StoredToken> {
    let token: StoredToken = serde_json::from_slice(&image.document(TOKEN, id)?.bytes).ok()?;
    token.is_valid(user_version(image, &token.user), now_ms).then_some(token)
}

/// Returns all valid tokens, and the ids of those that have ended.
fn all(image: &MetadataImage, now_ms: i64) -> (Vec<KnownToken>, Vec<String>) {
    let (mut valid, mut ended) = (Vec::new(), Vec::new());
    for (id, document) in image.documents(TOKEN) {
        let id = id.to_owned();
        match serde_json::from_slice::<StoredToken>(&document.bytes) {
            Ok(token) if token.is_valid(user_version(image, &token.user), now_ms) => {
                valid.push(KnownToken { id, token });
            }
            _ => ended.push(id),
        }
    }
    (valid, ended)
}

/// Returns all valid tokens.
pub(super) fn valid(image: &MetadataImage, now_ms: i64) -> Vec<KnownToken> {
    all(image, now_ms).0
}

/// Returns the tokens that make room for a new one of `user`: the oldest ones of the same user.
fn replaced(valid: &[KnownToken], user: &str) -> Vec<String> {
    let mut own: Vec<&KnownToken> = valid.iter().filter(|known| known.token.user == user).collect();
    own.sort_by_key(|known| known.token.created_ms);
    let excess = (own.len() + 1).saturating_sub(TOKENS_OF_USER_MAX);
    own[..excess].iter().map(|known| known.id.clone()).collect()
}

/// Makes a token for a user. `user_version` is that of the document with the password that the user has shown.
pub(super) async fn create(
    metadata: &Metadata,
    user: &str,
    user_version: u64,
    now_ms: i64,
    lifetime_ms: i64,
) -> Result<NewToken, TokenError> {
    let (valid, ended) = all(&metadata.image(), now_ms);
    let replaced = replaced(&valid, user);
    if valid.len() - replaced.len() >= TOKENS_MAX {
        return Err(TokenError::TooMany);
    }
    for id in replaced.iter().chain(&ended).take(DELETED_MAX) {
        revoke(metadata, id).await?;
    }
    let mut secret = Zeroizing::new([0_u8; SECRET_BYTES]);
    getrandom::fill(secret.as_mut_slice()).map_err(TokenError::Random)?;
    let encoded = Zeroizing::new(BASE64_URL_SAFE_NO_PAD.encode(secret.as_slice()));
    let text = Zeroizing::new(format!("{PREFIX}{}", *encoded));
    let hash = hash(&text);
    let id = hash[..ID_CHARACTERS].to_owned();
    let expires_ms = now_ms.saturating_add(lifetime_ms);
    let token = StoredToken { hash, user: user.to_owned(), user_version, created_ms: now_ms, expires_ms };
    let bytes = serde_json::to_vec(&token).expect("strings and numbers are JSON");
    metadata.put_document(TOKEN, &id, bytes, Some(0)).await?;
    Ok(NewToken { text, known: KnownToken { id, token } })
}

/// Deletes a token. Returns false if there was none.
pub(super) async fn revoke(metadata: &Metadata, id: &str) -> Result<bool, ProposeError> {
    match metadata.delete_document(TOKEN, id, None).await {
        Ok(()) => Ok(true),
        Err(ProposeError::Rejected(Rejection::UnknownDocument { .. })) => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(id: usize, user: &str, created_ms: i64) -> KnownToken {
        let token = StoredToken {
            hash: hash("mst_x"),
            user: user.to_owned(),
            user_version: 7,
            created_ms,
            expires_ms: created_ms + 100,
        };
        KnownToken { id: id.to_string(), token }
    }

    /// A token must not outlive the password that it stands for.
    #[test]
    fn a_token_ends_with_its_time_and_with_the_password() {
        let token = known(0, "alice", 1000).token;
        assert!(token.is_valid(Some(7), 1099));
        assert!(!token.is_valid(Some(7), 1100), "its time is over");
        assert!(!token.is_valid(Some(8), 1000), "the user has another password");
        assert!(!token.is_valid(None, 1000), "the user was deleted");
    }

    #[test]
    fn a_further_token_replaces_the_oldest_of_the_same_user() {
        let mut valid = vec![known(1000, "bob", 0)];
        valid.extend((1..TOKENS_OF_USER_MAX).map(|number| known(number, "alice", -(number as i64))));
        assert!(replaced(&valid, "alice").is_empty());
        valid.push(known(0, "alice", 0));
        assert_eq!(replaced(&valid, "alice"), [(TOKENS_OF_USER_MAX - 1).to_string()]);
        assert!(replaced(&valid, "bob").is_empty() && replaced(&[], "carol").is_empty());
    }

    #[test]
    fn the_stored_document_does_not_have_the_token() {
        let stored = serde_json::to_string(&known(0, "alice", 0).token).unwrap();
        assert!(!stored.contains("mst_x"), "{stored}");
        let of_a_later_release = stored.replacen('{', "{\"note\": 1, ", 1);
        assert!(serde_json::from_str::<StoredToken>(&of_a_later_release).is_ok());
    }
}
