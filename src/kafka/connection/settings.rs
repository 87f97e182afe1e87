//! The settings of a command's Kafka client. Settings of `-X` override those of the command, and these override those
//! of the file.

use std::fmt;
use std::path::PathBuf;

use millstream_auth::{Property, SecurityProtocol};
use millstream_http::system_authorities_file;
use rdkafka::ClientConfig;

use super::oauth::{self, OAuth};
use super::{honoured, msk};
use crate::terminal::failure::Failure;

pub(super) const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";
pub(super) const CLIENT_ID: &str = "millstream-cli";
const BOOTSTRAP: &str = "bootstrap.servers";
pub(super) const MECHANISM: &str = "sasl.mechanisms";
pub(super) const OAUTHBEARER: &str = "OAUTHBEARER";

/// Mechanisms that librdkafka has in this build. It gets that of MSK as OAUTHBEARER.
const MECHANISMS: [&str; 5] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", OAUTHBEARER, msk::MECHANISM];

/// Other names of settings, each with the name that this program uses. If a setting was given under both names, it
/// would be unclear which value librdkafka takes.
const ALIASES: [(&str, &str); 6] = [
    ("metadata.broker.list", BOOTSTRAP),
    ("sasl.mechanism", MECHANISM),
    ("compression.codec", "compression.type"),
    ("delivery.timeout.ms", "message.timeout.ms"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("request.required.acks", "acks"),
];

/// Groups of settings that configure the same thing in different ways. If the user sets one of them with `-X`, the
/// others in the file are ignored.
const ALTERNATIVES: [&[&str]; 3] = [
    &["ssl.ca.location", "ssl.ca.pem"],
    &["ssl.certificate.location", "ssl.certificate.pem", "ssl.keystore.location"],
    &["ssl.key.location", "ssl.key.pem", "ssl.keystore.location"],
];

/// A setting of librdkafka. Its value may be a secret, so `Debug` shows only the name.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) name: String,
    pub(super) value: String,
}

impl fmt::Debug for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Setting {
    pub(super) fn new(name: &str, value: &str) -> Self {
        let alias = ALIASES.iter().find(|(alias, _)| *alias == name);
        Self { name: alias.map_or(name, |(_, name)| *name).to_owned(), value: value.to_owned() }
    }

    /// Returns true if `other` is ignored because of this setting.
    fn replaces(&self, other: &Self) -> bool {
        let both = [self.name.as_str(), other.name.as_str()];
        let names_both = |group: &&[&str]| both.iter().all(|name| group.contains(name));
        self.name == other.name || ALTERNATIVES.iter().any(names_both)
    }
}

/// The settings that the user has made.
#[derive(Clone, Debug)]
pub(super) struct ClientSettings {
    pub(super) bootstrap: String,
    pub(super) protocol: SecurityProtocol,
    /// The tokens that all clients of a command share.
    pub(super) oauth: Option<OAuth>,
    of_file: Vec<Setting>,
    chosen: Vec<Setting>,
}

impl ClientSettings {
    /// `chosen` are the settings of `-X`.
    pub(super) fn new(
        bootstrap: Option<&str>,
        mut of_file: Vec<Setting>,
        chosen: Vec<Setting>,
    ) -> Result<Self, Failure> {
        of_file.retain(|setting| !chosen.iter().any(|chosen| chosen.replaces(setting)));
        let bootstrap = last(&chosen, BOOTSTRAP).or(bootstrap).or_else(|| last(&of_file, BOOTSTRAP));
        let bootstrap = bootstrap.unwrap_or(DEFAULT_BOOTSTRAP).to_owned();
        let find = |name| last(&chosen, name).or_else(|| last(&of_file, name));
        let protocol = match find("security.protocol") {
            Some(name) => SecurityProtocol::from_name(name.trim()).ok_or_else(|| {
                let valid = SecurityProtocol::ALL.map(SecurityProtocol::as_str).join(", ");
                Failure::Usage(format!("security.protocol is {name:?}: valid are {valid}"))
            })?,
            // An address may begin with its protocol, as in a broker's advertised.listeners.
            None => bootstrap
                .split_once("://")
                .and_then(|(name, _)| SecurityProtocol::from_name(name.trim()))
                .unwrap_or(SecurityProtocol::Plaintext),
        };
        if protocol.has_sasl() && !find(MECHANISM).is_some_and(|name| MECHANISMS.contains(&name)) {
            let valid = MECHANISMS.join(", ");
            return Err(Failure::Usage(match find(MECHANISM) {
                Some(other) => {
                    format!("sasl.mechanism is {other:?}, which this client lacks: it has {valid}")
                }
                None => format!(
                    "security.protocol is {protocol}, which needs a login: set sasl.mechanism to one of {valid}"
                ),
            }));
        }
        Ok(Self { bootstrap, protocol, oauth: None, of_file, chosen })
    }

    pub(super) fn uses_tokens(&self) -> bool {
        self.protocol.has_sasl() && matches!(self.get(MECHANISM), Some(OAUTHBEARER | msk::MECHANISM))
    }

    /// Returns the login with tokens. `chosen` are the settings of `-X`.
    pub(super) fn read_oauth(&self, properties: &[Property], chosen: &[Property]) -> Result<OAuth, String> {
        oauth::read(properties, chosen, &self.bootstrap, self.get(MECHANISM) == Some(msk::MECHANISM))
    }

    /// Adds the source of tokens, if the login needs one. `properties` are those of the files, as they are written.
    pub(super) fn with_oauth(mut self, properties: &[Property]) -> Result<Self, Failure> {
        if self.uses_tokens() {
            let as_property = |Setting { name, value }: Setting| Property { key: name, value, line: 0 };
            let chosen: Vec<Property> = self.chosen.iter().cloned().map(as_property).collect();
            honoured::check_oauth(properties, &chosen).map_err(Failure::Usage)?;
            self.oauth = Some(self.read_oauth(properties, &chosen).map_err(Failure::Usage)?);
            self.chosen.retain(|setting| !oauth::is_setting(&setting.name));
        }
        Ok(self)
    }

    /// Returns the value of a setting; none if it is missing or empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let value = last(&self.chosen, name).or_else(|| last(&self.of_file, name));
        value.filter(|value| !value.is_empty())
    }

    /// Returns the configuration of a client that needs the settings `of_command`.
    pub(super) fn config(&self, of_command: &[(&str, &str)]) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("client.id", CLIENT_ID);
        let of_file = self.of_file.iter().map(|setting| (&*setting.name, &*setting.value));
        let chosen = self.chosen.iter().map(|setting| (&*setting.name, &*setting.value));
        for (name, value) in of_file.chain(of_command.iter().copied()).chain(chosen) {
            config.set(name, value);
        }
        config.set(BOOTSTRAP, &self.bootstrap).set("security.protocol", self.protocol.as_str());
        if self.uses_tokens() {
            config.set(MECHANISM, OAUTHBEARER);
        }
        // An OpenSSL that is compiled in looks for authorities in /usr/local/ssl, where no distribution has them.
        if cfg!(feature = "vendored-openssl")
            && let Some(path) = self.default_authorities()
        {
            config.set("ssl.ca.location", path.to_string_lossy());
        }
        config
    }

    /// Returns the file of the system's authorities, if the client uses TLS and the user has named no others.
    fn default_authorities(&self) -> Option<PathBuf> {
        let are_named = self.get("ssl.ca.location").or(self.get("ssl.ca.pem")).is_some();
        (self.protocol.has_tls() && !are_named).then(system_authorities_file).flatten()
    }
}

/// Returns the value of a setting. If the setting is repeated, the last value counts.
fn last<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings.iter().rev().find(|setting| setting.name == name).map(|setting| setting.value.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(of_file: &[(&str, &str)], chosen: &[(&str, &str)]) -> Result<ClientSettings, Failure> {
        let all = |settings: &[(&str, &str)]| {
            settings.iter().map(|(name, value)| Setting::new(name, value)).collect::<Vec<_>>()
        };
        ClientSettings::new(None, all(of_file), all(chosen))
    }

    #[test]
    fn the_user_overrides_the_command_and_the_command_overrides_the_file() {
        let file = [("client.id", "app"), ("group.id", "file"), ("request.required.acks", "1")];
        let chosen = [("compression.codec", "zstd"), ("linger.ms", "1"), ("linger.ms", "2")];
        let config = settings(&file, &chosen).unwrap().config(&[
            ("group.id", "command"),
            ("acks", "all"),
            ("compression.type", "none"),
        ]);
        let expected = [
            ("acks", "all"),
            ("bootstrap.servers", DEFAULT_BOOTSTRAP),
            ("client.id", "app"),
            ("compression.type", "zstd"),
            ("group.id", "command"),
            ("linger.ms", "2"),
            ("security.protocol", "PLAINTEXT"),
        ];
        assert_eq!(config.config_map().into_iter().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_chosen_certificate_replaces_that_of_the_file() {
        let file = [("ssl.ca.pem", "a"), ("ssl.keystore.location", "b"), ("ssl.key.password", "c")];
        let config =
            settings(&file, &[("ssl.ca.location", "d"), ("ssl.key.location", "e")]).unwrap().config(&[]);
        let names: Vec<_> = config.config_map().into_keys().filter(|name| name.starts_with("ssl")).collect();
        assert_eq!(names, ["ssl.ca.location", "ssl.key.location", "ssl.key.password"]);
    }

    #[test]
    fn the_authorities_of_the_system_are_trusted_only_if_no_others_are_named() {
        let authorities = |file: &[(&str, &str)]| settings(file, &[]).unwrap().default_authorities();
        let tls = ("security.protocol", "SSL");
        assert_eq!(authorities(&[tls]), system_authorities_file());
        assert_eq!(authorities(&[tls, ("ssl.ca.location", "ours.pem")]), None);
        assert_eq!(authorities(&[tls, ("ssl.ca.pem", "ours")]), None);
        assert_eq!(authorities(&[]), None);
    }

    #[test]
    fn addresses_come_from_the_nearest_place() {
        let bootstrap = |option, file: &[Setting], chosen: &[Setting]| {
            ClientSettings::new(option, file.to_vec(), chosen.to_vec()).unwrap().bootstrap
        };
        let (file, chosen) = ([Setting::new("metadata.broker.list", "f")], [Setting::new(BOOTSTRAP, "x")]);
        assert_eq!(bootstrap(None, &[], &[]), DEFAULT_BOOTSTRAP);
        assert_eq!(bootstrap(None, &file, &[]), "f");
        assert_eq!(bootstrap(Some("o"), &file, &[]), "o");
        assert_eq!(bootstrap(Some("o"), &file, &chosen), "x");
    }

    #[test]
    fn the_protocol_may_come_with_the_address() {
        let protocol = |bootstrap, chosen: &[Setting]| {
            ClientSettings::new(Some(bootstrap), Vec::new(), chosen.to_vec()).unwrap().protocol
        };
        assert_eq!(protocol("a:1", &[]), SecurityProtocol::Plaintext);
        assert_eq!(protocol("ssl://a:1,ssl://b:1", &[]), SecurityProtocol::Ssl);
        assert_eq!(protocol("a:1", &[Setting::new("security.protocol", "ssl")]), SecurityProtocol::Ssl);
    }

    #[test]
    fn a_protocol_or_a_mechanism_that_is_not_there_is_refused() {
        let refused = |chosen: &[(&str, &str)]| settings(&[], chosen).unwrap_err().to_string();
        assert_eq!(
            refused(&[("security.protocol", "TLS")]),
            "security.protocol is \"TLS\": valid are PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"
        );
        assert_eq!(
            refused(&[("security.protocol", "sasl_ssl")]),
            "security.protocol is SASL_SSL, which needs a login: set sasl.mechanism to one of PLAIN, SCRAM-SHA-256, \
             SCRAM-SHA-512, OAUTHBEARER, AWS_MSK_IAM"
        );
        let of_kerberos = refused(&[("security.protocol", "SASL_SSL"), ("sasl.mechanism", "GSSAPI")]);
        assert!(of_kerberos.contains("which this client lacks"), "{of_kerberos}");
    }

    #[test]
    fn an_oauth_setting_takes_effect_or_is_refused() {
        let refusal = |file: &str, chosen: &[(&str, &str)]| {
            let file = format!("sasl.oauthbearer.token.endpoint.url=file:token\n{file}");
            let properties = millstream_auth::parse_properties(&file).unwrap();
            let login = [("security.protocol", "SASL_SSL"), (MECHANISM, OAUTHBEARER)];
            let read = settings(&login, chosen).unwrap().with_oauth(&properties);
            read.err().map(|failure| failure.to_string()).unwrap_or_default()
        };
        assert!(refusal("", &[("sasl.oauthbearer.scop", "a")]).contains("honour sasl.oauthbearer.scop:"));
        let other_grant = "sasl.oauthbearer.grant.type=password";
        assert!(refusal(other_grant, &[]).contains("set client_credentials"));
        assert_eq!(refusal(other_grant, &[("sasl.oauthbearer.grant.type", "client_credentials")]), "");
        assert_eq!(refusal(other_grant, &[(MECHANISM, "PLAIN")]), "");
        assert_eq!(refusal("ssl.cipher.suites=A", &[("sasl.oauthbearer.scope", "a")]), "");
    }

    #[test]
    fn settings_do_not_show_their_values() {
        let settings = settings(&[("sasl.password", "secret")], &[("ssl.key.password", "secret")]).unwrap();
        assert!(!format!("{settings:?}").contains("secret"));
    }
}
