//! Applies `ssl.cipher.suites` to a listener. A suite of TLS 1.2 is for one kind of key only.

use std::sync::Arc;

use tokio_rustls::rustls::SupportedCipherSuite;
use tokio_rustls::rustls::crypto::CryptoProvider;

use super::identity::Identity;
use super::tls;
use crate::config::{BrokerConfig, Unhonoured};

/// Returns the cryptography of a listener. It has all suites if none of the named ones fits the key: only a node that
/// ran like this before an upgrade starts then.
pub(super) fn provider(config: &BrokerConfig, identity: &Identity) -> Arc<CryptoProvider> {
    let mut provider = millstream_auth::crypto_provider();
    let named = config.cipher_suites();
    if fit(&named, identity) {
        provider.cipher_suites = named;
    }
    Arc::new(provider)
}

/// Finds the listeners with which no client could agree on a suite. A keystore that can't be read fails the start later.
pub fn unfit_cipher_suites(config: &BrokerConfig) -> Vec<Unhonoured> {
    let is_unfit = |listener: &&str| {
        let own = config.of_listener(listener);
        !own.ssl_cipher_suites.is_empty()
            && tls::identity(&own).is_ok_and(|identity| !fit(&own.cipher_suites(), &identity))
    };
    let unfit = |listener: &str| Unhonoured {
        key: format!("listener.name.{}.ssl.cipher.suites", listener.to_ascii_lowercase()),
        what: format!("ssl.cipher.suites has no suite for the key of the certificate of listener {listener}"),
        remedy:
            "add a suite of TLS 1.3 such as TLS_AES_256_GCM_SHA384, or one with RSA or ECDSA, as the key is"
                .to_owned(),
    };
    config.listeners_with_tls().filter(is_unfit).map(unfit).collect()
}

fn fit(suites: &[SupportedCipherSuite], identity: &Identity) -> bool {
    suites.iter().any(|suite| suite.usable_for_signature_algorithm(identity.key_algorithm()))
}

#[cfg(test)]
mod tests {
    use tokio_rustls::rustls::crypto::ring;

    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn the_suites_must_fit_the_key() {
        let key = KeyPair::generate().unwrap();
        let certificate =
            CertificateParams::new(["a.example".to_owned()]).unwrap().self_signed(&key).unwrap();
        let offered_and_unfit = |suites: &str| {
            let config = BrokerConfig::from_flags(&[
                ("listeners", "SSL://a:1"),
                ("ssl.keystore.certificate.chain", &certificate.pem()),
                ("ssl.keystore.key", &key.serialize_pem()),
                ("ssl.cipher.suites", suites),
            ]);
            let config = config.unwrap();
            let offered = provider(&config, &tls::identity(&config).unwrap()).cipher_suites.len();
            (offered, unfit_cipher_suites(&config).len())
        };
        assert_eq!(offered_and_unfit("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"), (1, 0));
        assert_eq!(offered_and_unfit("TLS_AES_256_GCM_SHA384"), (1, 0));
        assert_eq!(
            offered_and_unfit("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"),
            (ring::DEFAULT_CIPHER_SUITES.len(), 1)
        );
    }
}
