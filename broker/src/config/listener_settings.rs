//! Settings of one listener: `listener.name.NAME.KEY` outranks `KEY` there, and `listener.name.NAME.MECHANISM.KEY`
//! outranks both for one mechanism of SASL.

use std::collections::{BTreeMap, HashMap};

use super::broker::{BrokerConfig, broker_config};
use super::definition::ConfigError;
use super::load::Setting;
use super::{JaasConfig, parse_jaas};
use super::{SaslMechanism, SecurityProtocol};

const PREFIX: &str = "listener.name.";
/// The login module of a mechanism. That of PLAIN has Kafka's users, with their passwords.
const JAAS: &str = "sasl.jaas.config";
const REAUTH: &str = "connections.max.reauth.ms";
const CLIENT_AUTH: &str = "ssl.client.auth";
const PLAIN_LOGIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
/// A shorter value, such as a port, would also be found in other words of an error.
const HIDDEN_BYTES_MIN: usize = 6;

type Keys = BTreeMap<&'static str, Setting>;

/// The settings of listeners, by their names in lower case.
#[derive(Clone, Default, PartialEq)]
pub(super) struct ListenerSettings(BTreeMap<String, OwnSettings>);

#[derive(Clone, Default, PartialEq)]
struct OwnSettings {
    keys: Keys,
    /// The keys of each mechanism, by its name.
    of_mechanisms: BTreeMap<&'static str, Keys>,
    plain_users: HashMap<String, String>,
    /// The truststore among the options of OAUTHBEARER's login module.
    token_issuer_trust: Keys,
}

/// A key, and the prefixes that it had.
pub(super) struct KeyParts<'a> {
    /// In lower case.
    pub(super) listener: Option<String>,
    pub(super) mechanism: Option<SaslMechanism>,
    pub(super) name: &'a str,
}

impl<'a> KeyParts<'a> {
    pub(super) fn of(key: &'a str) -> Self {
        let Some((listener, name)) = key.strip_prefix(PREFIX).and_then(|rest| rest.split_once('.')) else {
            return Self { listener: None, mechanism: None, name: key };
        };
        let (mechanism, name) = name
            .split_once('.')
            .and_then(|(first, rest)| {
                Some((Some(SaslMechanism::from_name(&first.to_ascii_uppercase())?), rest))
            })
            .unwrap_or((None, name));
        Self { listener: Some(listener.to_ascii_lowercase()), mechanism, name }
    }
}

/// Why the users of PLAIN can't be read. It shows nothing of the value, which has passwords.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected `{PLAIN_LOGIN_MODULE} required user_NAME=\"PASSWORD\" ... ;`")]
pub struct InvalidPlainUsers;

impl ListenerSettings {
    /// Returns the names of the listeners that have settings of their own, in lower case.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Takes a setting; false if it is not one that a listener can have.
    pub(super) fn set(&mut self, key: &str, mut setting: Setting) -> Result<bool, ConfigError> {
        let KeyParts { listener: Some(listener), mechanism, name } = KeyParts::of(key) else {
            return Ok(false);
        };
        let own = self.0.entry(listener);
        if let Some(mechanism) = mechanism.filter(|_| name == JAAS) {
            return own.or_default().set_login_module(mechanism, &setting);
        }
        let is_own = match mechanism {
            _ if name == REAUTH => true,
            None => name.starts_with("ssl.") || name.starts_with("sasl."),
            Some(mechanism) => {
                mechanism == SaslMechanism::OauthBearer && name.starts_with("sasl.oauthbearer.")
            }
        };
        let Some(def) = broker_config(name).ok().filter(|_| is_own) else { return Ok(false) };
        let keys = match (def.convert_and_validate(&mut setting.value), mechanism) {
            (Ok(()), None) => &mut own.or_default().keys,
            (Ok(()), Some(mechanism)) => {
                own.or_default().of_mechanisms.entry(mechanism.as_str()).or_default()
            }
            (Err(error), None) => return Err(error),
            // Earlier releases ignored the key. `unhonoured.rs` reports its value, so that their nodes still start.
            (Err(_), Some(_)) => return Ok(false),
        };
        keys.insert(def.name, setting);
        Ok(true)
    }

    /// Removes the users of PLAIN whose password has a variable. Everyone who reads the file would know it.
    pub(super) fn remove_unresolved_users(&mut self, key: &str) {
        if let Some(own) = KeyParts::of(key).listener.and_then(|listener| self.0.get_mut(&listener)) {
            own.plain_users.retain(|_, password| !password.contains("${"));
        }
    }
}

impl OwnSettings {
    /// Takes the JAAS configuration of a mechanism; false if it checks logins in a way that is not served.
    fn set_login_module(&mut self, mechanism: SaslMechanism, setting: &Setting) -> Result<bool, ConfigError> {
        let expected = match mechanism {
            SaslMechanism::Plain => {
                self.plain_users = plain_users(&setting.value).map_err(ConfigError::PlainUsers)?;
                return Ok(true);
            }
            SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => "ScramLoginModule",
            SaslMechanism::OauthBearer => "OAuthBearerLoginModule",
        };
        let Ok(JaasConfig { module, options }) = parse_jaas(&setting.value) else { return Ok(false) };
        for (name, value) in options.iter().filter(|(name, _)| name.starts_with("ssl.truststore.")) {
            if let Ok(def) = broker_config(name)
                && def.validate(value).is_ok()
            {
                self.token_issuer_trust.insert(def.name, Setting::new(value, setting.origin.clone()));
            }
        }
        Ok(module == expected && !options.keys().any(|name| name.starts_with("unsecuredValidator")))
    }
}

impl BrokerConfig {
    /// The configuration as a listener sees it.
    pub fn of_listener(&self, name: &str) -> Self {
        let own = self.listener_settings.0.get(&name.to_ascii_lowercase());
        let mut seen = match own {
            Some(own) if !own.keys.is_empty() => self.with(&own.keys),
            _ => self.clone(),
        };
        // As in Kafka (KIP-684), a SASL_SSL listener asks for certificates only if it has this key of its own.
        // Otherwise clients with passwords could not connect any more, because SSL listeners need certificates.
        let is_own = own.is_some_and(|own| own.keys.contains_key(CLIENT_AUTH));
        if !is_own && self.listener_names().protocol(name) == Some(SecurityProtocol::SaslSsl) {
            seen.ssl_client_auth = "none".to_owned();
        }
        seen
    }

    /// The configuration as one mechanism of a listener sees it.
    pub(crate) fn of_mechanism(&self, listener: &str, mechanism: SaslMechanism) -> Self {
        let own = self.listener_settings.0.get(&listener.to_ascii_lowercase());
        let seen = self.of_listener(listener);
        match own.and_then(|own| own.of_mechanisms.get(mechanism.as_str())) {
            Some(keys) => seen.with(keys),
            None => seen,
        }
    }

    /// Returns the configurations whose truststores may have the authority of the server with the keys of tokens: that
    /// in the options of the login module, as in Kafka, or else those of the listener and of the broker.
    pub(crate) fn token_issuer_trust(&self, listener: &str) -> Vec<Self> {
        let own = self.listener_settings.0.get(&listener.to_ascii_lowercase());
        match own.map(|own| &own.token_issuer_trust).filter(|keys| !keys.is_empty()) {
            Some(keys) => vec![Self::default().with(keys)],
            None => vec![self.of_listener(listener), self.clone()],
        }
    }

    /// Replaces the values that providers have given by their variables, in the text of an error. A provider may give a
    /// private key where a path belongs.
    pub fn without_provided_values(&self, mut text: String) -> String {
        let of_listeners = self.listener_settings.0.values().flat_map(|own| own.keys.values());
        for Setting { value, written, .. } in self.explicit.values().chain(of_listeners) {
            let value = value.trim();
            if let Some(written) = written.as_deref().filter(|_| value.len() >= HIDDEN_BYTES_MIN) {
                text = text.replace(value, written).replace(&format!("{value:?}"), written);
            }
        }
        text
    }

    /// Users of the mechanism PLAIN on this listener, with their passwords.
    pub fn plain_users(&self, listener: &str) -> HashMap<String, String> {
        let own = self.listener_settings.0.get(&listener.to_ascii_lowercase());
        own.map(|own| own.plain_users.clone()).unwrap_or_default()
    }
}

/// Reads the users from a JAAS configuration. The options `username` and `password` are those of this broker as a
/// client.
fn plain_users(text: &str) -> Result<HashMap<String, String>, InvalidPlainUsers> {
    let JaasConfig { module, options } = parse_jaas(text).map_err(|_| InvalidPlainUsers)?;
    if PLAIN_LOGIN_MODULE.rsplit('.').next() != Some(&module) {
        return Err(InvalidPlainUsers);
    }
    let user = |(name, password): (String, String)| Some((name.strip_prefix("user_")?.to_owned(), password));
    Ok(options.into_iter().filter_map(user).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_of_plain_are_read_from_a_jaas_configuration() {
        let text = format!(
            "{PLAIN_LOGIN_MODULE} required username=\"admin\" password=\"x\" user_admin=\"x y\" user_al-ice='q' \
             user_bob=\"a\\\"b=;\";"
        );
        let users = plain_users(&text).unwrap();
        let expected = [("admin", "x y"), ("al-ice", "q"), ("bob", "a\"b=;")];
        assert_eq!(users, expected.map(|(user, password)| (user.to_owned(), password.to_owned())).into());
    }

    /// Symptom: a user whose password Kafka's file had in single quotes could not log in. Cause: the quotes were taken
    /// for a part of the password. Fix: they end a value as double quotes do.
    #[test]
    fn passwords_may_be_in_single_quotes() {
        let users =
            plain_users(&format!("{PLAIN_LOGIN_MODULE} required user_a='it\"s; x' user_b=\"'\";")).unwrap();
        assert_eq!((users["a"].as_str(), users["b"].as_str()), ("it\"s; x", "'"));
    }

    #[test]
    fn the_error_does_not_show_passwords() {
        for text in [
            "",
            "secret",
            &format!("{PLAIN_LOGIN_MODULE} required user_a=\"secret"),
            "x required user_a=secret;",
        ] {
            let error = plain_users(text).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn a_listener_has_settings_of_its_own() {
        let mut file = String::from("ssl.client.auth=none\n");
        file.push_str("listener.name.Internal.ssl.client.auth=required\n");
        let path = std::path::Path::new("a.properties");
        let sources = super::super::load::Sources { file: Some((path, &file)), ..Default::default() };
        let config = BrokerConfig::load(&sources).unwrap().config;
        assert_eq!(config.of_listener("INTERNAL").explicit_value("ssl.client.auth"), Some("required"));
        assert_eq!(config.of_listener("EXTERNAL").explicit_value("ssl.client.auth"), Some("none"));
    }

    #[test]
    fn listeners_with_passwords_ask_for_certificates_only_by_a_key_of_their_own() {
        let client_auth = |file: &str| {
            let file = format!("ssl.client.auth=required\n{file}");
            let path = std::path::Path::new("a.properties");
            let sources = super::super::load::Sources { file: Some((path, &file)), ..Default::default() };
            let config = BrokerConfig::load(&sources).unwrap().config;
            ["SSL", "SASL_SSL"].map(|listener| config.of_listener(listener).ssl_client_auth)
        };
        assert_eq!(client_auth(""), ["required", "none"]);
        let own = "listener.name.sasl_ssl.ssl.client.auth=requested";
        assert_eq!(client_auth(own), ["required", "requested"]);
    }
}
