//! Security: who a client is, and what it may do.
//!
//! ```text
//! connection -> ListenerSecurity: TLS -> Session: SASL -> Principal
//! request    -> handler in `api` -> RequestContext::may -> Access -> allowed or denied
//! ```
//! Users and access control entries are documents of the metadata. A change is in force on a broker as soon as the
//! broker's metadata image contains it.

mod access;
pub mod acl;
mod authentication;
pub mod authority;
mod authorizer;
mod cipher_suites;
mod distinguished_name;
mod endpoints;
mod host_patterns;
mod hosts;
mod identity;
mod invitations;
mod jks;
mod join;
mod join_exchange;
mod join_token;
mod keystore;
mod listener;
mod peer_acceptor;
mod peer_tls;
mod per_image;
mod principal_rules;
mod reloaded;
mod scram;
mod scram_client;
mod session;
mod tls;
mod token;
mod token_keys;
mod trust;
mod users;
mod verifier;

pub use self::access::Resource;
pub(crate) use self::access::{ACL, Access, AclDocument};
pub(crate) use self::authentication::is_password_of;
pub use self::authority::{Authority, AuthorityError, CertificateUsage, days_left};
pub(crate) use self::authorizer::{Subject, by_pattern};
pub use self::cipher_suites::unfit_cipher_suites;
pub(crate) use self::endpoints::{Address, BrokerListeners, Endpoints, LISTENERS};
pub use self::identity::Identity;
pub use self::invitations::InviteError;
pub(crate) use self::invitations::{
    brokers_with_authority, has_authority, invite, own_authority, publish_authority,
};
pub use self::join::{JoinError, JoinSettings, join_with_names, join_with_token};
pub use self::join_token::InvalidToken;
pub use self::keystore::{
    Passwords, StoreFormat, certificates, in_lines, private_key, read_keystore, read_truststore,
};
pub(crate) use self::listener::{
    Accepted, ListenerSecurity, TokenKeysError, TokenKeysPlace, Unsecured, token_issuer_authorities,
};
pub use self::listener::{ListenerError, Socket};
pub(crate) use self::peer_acceptor::PeerAcceptor;
pub(crate) use self::peer_tls::PeerTls;
pub(crate) use self::per_image::PerImage;
pub(crate) use self::reloaded::{CertificateState, WatchedCertificate};
pub use self::scram::{ITERATIONS_MIN, InvalidCredential, SALT_BYTES, ScramCredential, ScramMechanism};
pub use self::scram_client::{ScramClient, ScramServerError, ServerProof};
pub(crate) use self::session::{AuthenticationError, Session, Step};
pub use self::tls::{TlsError, authorities, certificate_names};
pub use self::trust::{Trust, explained, refusal_text};
pub use self::users::{USER, User};
pub use self::verifier::{ExpectedName, Verifier};
