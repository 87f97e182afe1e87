//! Invitations of new brokers. Each is a document of the metadata: the hash of a token's secret, and the time until
//! which the token is valid. The broker that accepts the token deletes the document, so each token works once.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::authority::{Authority, AuthorityError};
use super::join_token::{JoinToken, Secret, hash_of};
use super::keystore::without_mark;
use super::tls::{self, TlsError};
use crate::blocking::blocking;
use crate::config::{BrokerConfig, INTER_BROKER};
use crate::ids::BrokerId;
use crate::metadata::{Document, Metadata, MetadataImage, ProposeError, Rejection};

/// The kind of document that an invitation is. Its name is the hash of the secret.
const INVITATION: &str = "invitation";
/// The kind of document that names a broker with the authority's key. Its name is the broker's id.
const AUTHORITY: &str = "authority";
const VALID_MS: i64 = 60 * 60 * 1000;
/// Most tokens that are valid at a time.
const INVITATIONS_MAX: usize = 100;
/// The longest wait for an invitation that another broker has made just before.
const REPLICATION_TIME_MAX: Duration = Duration::from_millis(500);
/// The permissions of all users except the owner.
const OTHERS: u32 = 0o077;

#[derive(Debug, Serialize, Deserialize)]
struct Invitation {
    expires_at_ms: i64,
}

/// A broker with the authority's key.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Signer {
    /// The SHA-256 of the authority's certificate, in base64.
    certificate_sha256: String,
}

/// The reason why there is no new token.
#[derive(Debug, thiserror::Error)]
pub enum InviteError {
    #[error(
        "brokers of this cluster connect without TLS, so a new one needs no token: start it with `--join HOST:PORT`, the \
         address of a broker"
    )]
    NoTls,
    #[error(
        "no running broker has the key of the authority: set ssl.authority.location on one of them, and \
         restart it"
    )]
    NoAuthority,
    #[error("{INVITATIONS_MAX} tokens are unused: wait until they expire, which takes an hour at most")]
    TooMany,
    #[error(transparent)]
    Authority(#[from] TlsError),
    #[error("can't store the invitation")]
    Metadata(#[from] ProposeError),
}

/// The reason why a new broker gets no certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refused {
    #[error("the token was used already, or is older than an hour: make a new one")]
    Token,
    #[error("the controller has not confirmed the token ({0}): try again")]
    Unconfirmed(ProposeError),
    #[error("this broker can't sign certificates any more: {0}")]
    NoAuthority(String),
    #[error(transparent)]
    Request(#[from] AuthorityError),
    #[error("the authority of this broker can't be read: its log has the reason")]
    Authority,
}

/// Reads the authority of `ssl.authority.location`. Returns `None` if this broker has none.
fn read_authority(config: &BrokerConfig) -> Result<Option<Authority>, TlsError> {
    let own = config.of_listener(INTER_BROKER);
    let Some(path) = own.ssl_authority_location else { return Ok(None) };
    let metadata = fs::metadata(&path).map_err(|source| TlsError::Read { path: path.clone(), source })?;
    if metadata.permissions().mode() & OTHERS != 0 {
        return Err(TlsError::OpenAuthority { path });
    }
    let text = Zeroizing::new(tls::read(&path)?);
    let authority = match std::str::from_utf8(without_mark(&text)) {
        Ok(text) => Authority::from_pem(text),
        Err(_) => Err(AuthorityError::NoCertificate),
    };
    authority.map(Some).map_err(|source| TlsError::Authority { path, source })
}

/// Returns the hash of the certificate of this broker's authority, if it has one.
pub(crate) fn own_authority(config: &BrokerConfig) -> Result<Option<[u8; 32]>, TlsError> {
    match config.inter_broker_has_tls() {
        true => Ok(read_authority(config)?.map(|authority| authority.fingerprint())),
        false => Ok(None),
    }
}

/// True if a broker of the cluster can sign certificates. Then new brokers need a token.
pub(crate) fn has_authority(image: &MetadataImage) -> bool {
    image.documents(AUTHORITY).next().is_some()
}

/// Returns the members of the cluster that have the authority's key.
pub(crate) fn brokers_with_authority(image: &MetadataImage) -> Vec<BrokerId> {
    let ids = image.documents(AUTHORITY).filter_map(|(id, _)| id.parse().ok().map(BrokerId));
    ids.filter(|id| image.member(*id).is_some()).collect()
}

/// Tells the other brokers that this one can sign certificates, or that it no longer can.
pub(crate) async fn publish_authority(
    metadata: &Metadata,
    authority: Option<[u8; 32]>,
) -> Result<(), ProposeError> {
    let (id, image) = (metadata.node_id().to_string(), metadata.image());
    let known = image.document(AUTHORITY, &id);
    let Some(authority) = authority else {
        return match known {
            Some(_) => delete(metadata, AUTHORITY, &id, None).await.map(drop),
            None => Ok(()),
        };
    };
    let signer = Signer { certificate_sha256: BASE64.encode(authority) };
    if known.is_some_and(|known| read::<Signer>(known).as_ref() == Some(&signer)) {
        return Ok(());
    }
    let bytes = serde_json::to_vec(&signer).expect("strings are JSON");
    metadata.put_document(AUTHORITY, &id, bytes, None).await.map(drop)
}

/// Makes a token for a new broker. It names a broker that can sign, if possible this one.
pub(crate) async fn invite(
    config: &BrokerConfig,
    metadata: &Metadata,
    now_ms: i64,
) -> Result<Zeroizing<String>, InviteError> {
    if !config.inter_broker_has_tls() {
        return Err(InviteError::NoTls);
    }
    let own = config.clone();
    let own = blocking(move || own_authority(&own)).await?;
    let own = own.and_then(|authority| Some((metadata.address_of(metadata.node_id())?, authority)));
    let (address, authority) = own.or_else(|| signer(metadata)).ok_or(InviteError::NoAuthority)?;
    let image = metadata.image();
    let (valid, expired): (Vec<_>, Vec<_>) =
        image.documents(INVITATION).partition(|(_, document)| is_valid(document, now_ms));
    if valid.len() >= INVITATIONS_MAX {
        return Err(InviteError::TooMany);
    }
    for (name, document) in expired {
        delete(metadata, INVITATION, name, Some(document.version)).await?;
    }
    let token = JoinToken::new(address, authority);
    let invitation = Invitation { expires_at_ms: now_ms + VALID_MS };
    let bytes = serde_json::to_vec(&invitation).expect("numbers are JSON");
    metadata.put_document(INVITATION, &hash_of(&token.secret), bytes, Some(0)).await?;
    Ok(token.to_text())
}

/// Signs the request of a new broker, if the secret is that of a valid invitation. Returns the certificate.
pub(super) async fn redeem(
    config: &BrokerConfig,
    metadata: &Metadata,
    now_ms: i64,
    secret: &Secret,
    request: Vec<u8>,
) -> Result<String, Refused> {
    let name = hash_of(secret);
    let invitation = find(metadata, &name).await.filter(|document| is_valid(document, now_ms));
    let version = invitation.ok_or(Refused::Token)?.version;
    let config = config.clone();
    let signed = blocking(move || {
        let authority = read_authority(&config)?;
        Ok::<_, TlsError>(authority.map(|authority| authority.sign_request(&request)))
    });
    let certificate = match signed.await {
        Ok(Some(signed)) => signed?,
        Ok(None) => {
            let other =
                signer(metadata).map(|(address, _)| format!("ask the one at {address}, with a new token"));
            let nobody = || "set ssl.authority.location".to_owned();
            return Err(Refused::NoAuthority(other.unwrap_or_else(nobody)));
        }
        Err(error) => {
            let error = &error as &dyn std::error::Error;
            tracing::error!(error, "can't sign the certificate of a new broker");
            return Err(Refused::Authority);
        }
    };
    // Only one of several attempts at the same time can delete this version.
    match delete(metadata, INVITATION, &name, Some(version)).await {
        Ok(true) => Ok(certificate),
        Ok(false) => Err(Refused::Token),
        Err(error) => Err(Refused::Unconfirmed(error)),
    }
}

/// Returns the address of a running broker that can sign, and the hash of its authority's certificate.
fn signer(metadata: &Metadata) -> Option<(String, [u8; 32])> {
    let image = metadata.image();
    let mut signers = image.documents(AUTHORITY).filter_map(|(id, document)| {
        let id = BrokerId(id.parse().ok()?);
        let authority = BASE64.decode(read::<Signer>(document)?.certificate_sha256).ok()?;
        let address = metadata.address_of(id).filter(|_| image.is_alive(id))?;
        Some((address, authority.try_into().ok()?))
    });
    signers.next()
}

/// Waits for an invitation, which another broker may have made just now.
async fn find(metadata: &Metadata, name: &str) -> Option<Document> {
    let mut images = metadata.watch();
    let found = async {
        let mut image = images.image();
        loop {
            if let Some(document) = image.document(INVITATION, name) {
                return Some(document.clone());
            }
            image = images.changed().await?;
        }
    };
    timeout(REPLICATION_TIME_MAX, found).await.ok()?
}

fn is_valid(document: &Document, now_ms: i64) -> bool {
    read::<Invitation>(document).is_some_and(|invitation| now_ms < invitation.expires_at_ms)
}

fn read<'a, T: Deserialize<'a>>(document: &'a Document) -> Option<T> {
    serde_json::from_slice(&document.bytes).ok()
}

/// Deletes a document. Returns false if it was deleted or changed before.
async fn delete(
    metadata: &Metadata,
    kind: &str,
    name: &str,
    version: Option<u64>,
) -> Result<bool, ProposeError> {
    match metadata.delete_document(kind, name, version).await {
        Ok(()) => Ok(true),
        Err(ProposeError::Rejected(
            Rejection::UnknownDocument { .. } | Rejection::DocumentVersion { .. },
        )) => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: in a cluster without security, `cluster invite` advised to change the protocol between brokers,
    /// because it assumed that a new broker always needs a token. Now the error says how a broker joins.
    #[test]
    fn a_cluster_without_tls_needs_no_token() {
        let error = InviteError::NoTls.to_string();
        assert!(error.contains("start it with `--join HOST:PORT`"), "{error}");
    }
}
