//! Security: who a client is, and what it may do.
//!
//! ```text
//! connection -> ListenerSecurity: TLS -> Session: SASL -> Principal
//! request    -> handler in `api` -> RequestContext::may -> Access -> allowed or denied
//! ```
//! Users and access control entries are documents of the metadata. A change is in force on a broker as soon as the
//! broker's metadata image contains it.

mod access;
mod authentication;
mod authorizer;
mod cipher_suites;
mod distinguished_name;
mod endpoints;
mod host_patterns;
mod invitations;
mod join;
mod join_exchange;
mod join_token;
mod listener;
mod peer_acceptor;
mod peer_tls;
mod per_image;
mod principal_rules;
mod reloaded;
mod session;
mod tls;
mod token;
mod token_keys;
mod users;

pub use millstream_auth::{
    Authority, AuthorityError, CertificateUsage, ExpectedName, ITERATIONS_MIN, Identity, InvalidCredential,
    Passwords, SALT_BYTES, ScramClient, ScramCredential, ScramMechanism, ScramServerError, ServerProof,
    StoreFormat, TlsError, Trust, Verifier, acl, authority, certificates, days_left, explained, in_lines,
    private_key, read_keystore, read_truststore, refusal_text,
};
use millstream_auth::{hosts, identity, keystore, scram, trust, verifier};

pub(crate) use self::access::{ACL, Access, AclDocument};
pub use self::access::{REGISTRY_PRINCIPAL, REPLAY_LOCK_PRINCIPAL, Resource};
pub(crate) use self::authentication::is_password_of;
pub(crate) use self::authorizer::{Subject, by_pattern};
pub use self::cipher_suites::unfit_cipher_suites;
pub(crate) use self::endpoints::{BrokerListeners, Endpoints, LISTENERS};
pub use self::invitations::InviteError;
pub(crate) use self::invitations::{
    brokers_with_authority, has_authority, invite, own_authority, publish_authority,
};
pub use self::join::{JoinError, JoinSettings, join_with_names};
pub use self::join_token::InvalidToken;
pub(crate) use self::listener::{
    Accepted, ListenerSecurity, TokenKeysError, TokenKeysPlace, Unsecured, token_issuer_authorities,
};
pub use self::listener::{ListenerError, Socket};
pub(crate) use self::peer_acceptor::PeerAcceptor;
pub(crate) use self::peer_tls::PeerTls;
pub(crate) use self::per_image::PerImage;
pub(crate) use self::reloaded::{CertificateState, WatchedCertificate};
pub(crate) use self::session::{AuthenticationError, Session, Step};
pub use self::tls::{authorities, certificate_names};
pub use self::users::{USER, User};
