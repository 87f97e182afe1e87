//! `ssl.cipher.suites`: the cipher suites that a listener offers, by the names that Java has for them.

use tokio_rustls::rustls::SupportedCipherSuite;
use tokio_rustls::rustls::crypto::ring::DEFAULT_CIPHER_SUITES;

use super::broker::BrokerConfig;

/// Returns the name of a suite in Java. rustls has another prefix for those of TLS 1.3.
fn name_of(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

fn served(name: &str) -> Option<SupportedCipherSuite> {
    DEFAULT_CIPHER_SUITES.iter().find(|suite| name_of(suite) == name).copied()
}

/// Returns true for names such as those of the suites with CBC or without ECDHE, which Java has and Millstream does not.
fn is_of_java(name: &str) -> bool {
    let is_suite = name.contains("_WITH_") || name.starts_with("TLS_AES_128_CCM") || name.ends_with("_SCSV");
    is_suite && (name.starts_with("TLS_") || name.starts_with("SSL_"))
}

/// Returns the names of all suites that are served, for errors.
pub(super) fn served_names() -> String {
    DEFAULT_CIPHER_SUITES.iter().map(name_of).collect::<Vec<_>>().join(", ")
}

impl BrokerConfig {
    /// Returns the suites to offer, the preferred one first. If the configuration names none that can be used, these are
    /// all that are served: only a node that ran like this before an upgrade starts then.
    pub(crate) fn cipher_suites(&self) -> Vec<SupportedCipherSuite> {
        let named = self.usable_cipher_suites();
        if named.is_empty() { DEFAULT_CIPHER_SUITES.to_vec() } else { named }
    }

    /// Says why `ssl.cipher.suites` can't be honoured.
    pub(super) fn cipher_suites_error(&self) -> Option<String> {
        if let Some(name) = self.unserved_cipher_suites().find(|name| !is_of_java(name)) {
            return Some(format!("has {name:?}, which is not the name of a cipher suite"));
        }
        let is_unusable =
            self.cipher_suite_names().next().is_some() && self.usable_cipher_suites().is_empty();
        is_unusable
            .then(|| "has no cipher suite that is served for a version of ssl.enabled.protocols".to_owned())
    }

    pub(super) fn unserved_cipher_suites(&self) -> impl Iterator<Item = &str> {
        self.cipher_suite_names().filter(|name| served(name).is_none())
    }

    fn usable_cipher_suites(&self) -> Vec<SupportedCipherSuite> {
        let is_enabled = |suite: &SupportedCipherSuite| {
            let version = if suite.tls13().is_some() { "TLSv1.3" } else { "TLSv1.2" };
            self.ssl_enabled_protocols.iter().any(|enabled| enabled == version)
        };
        self.cipher_suite_names().filter_map(served).filter(is_enabled).collect()
    }

    fn cipher_suite_names(&self) -> impl Iterator<Item = &str> {
        self.ssl_cipher_suites.split(',').map(str::trim).filter(|name| !name.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GCM: &str = "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
    const CBC: &str = "TLS_RSA_WITH_AES_128_CBC_SHA";

    fn config(suites: &str, protocols: &str) -> BrokerConfig {
        BrokerConfig::from_flags(&[("ssl.cipher.suites", suites), ("ssl.enabled.protocols", protocols)])
            .unwrap()
    }

    #[test]
    fn only_the_named_suites_are_offered() {
        let named = config(&format!("{GCM}, {CBC},TLS_AES_128_GCM_SHA256,"), "TLSv1.2,TLSv1.3");
        let offered: Vec<String> = named.cipher_suites().iter().map(name_of).collect();
        assert_eq!(offered, [GCM, "TLS_AES_128_GCM_SHA256"]);
        assert_eq!(named.unserved_cipher_suites().collect::<Vec<_>>(), [CBC]);
        assert_eq!(named.cipher_suites_error(), None);
        assert_eq!(config("", "TLSv1.3").cipher_suites(), DEFAULT_CIPHER_SUITES);
        assert_eq!(config("", "TLSv1.3").cipher_suites_error(), None);
    }

    #[test]
    fn a_list_without_a_usable_suite_or_with_an_unknown_name_is_an_error() {
        let error = |suites: &str, protocols: &str| config(suites, protocols).cipher_suites_error().unwrap();
        assert!(error(CBC, "TLSv1.2").contains("no cipher suite"));
        assert!(error(GCM, "TLSv1.3").contains("no cipher suite"));
        assert!(error(&format!("{GCM},AES128-SHA"), "TLSv1.2").contains("\"AES128-SHA\""));
    }
}
