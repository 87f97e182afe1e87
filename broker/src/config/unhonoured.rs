//! Finds the security settings that a broker would not honour. Whoever sets one relies on it, so a warning is not
//! enough: they stop the start (`src/cli/up/tolerated.rs`).

use std::net::IpAddr;

use super::broker::{BrokerConfig, INTER_BROKER, broker_config};
use super::cipher_suites::served_names;
use super::definition::ConfigError;
use super::kafka_keys::kafka_keys;
use super::listener_settings::KeyParts;
use super::load::{Origin, Setting};
use super::{SaslMechanism, SecurityProtocol};

/// A security setting that does not take effect, or one that is missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unhonoured {
    /// The key, with the prefix of its listener. It identifies the problem from one start to the next.
    pub key: String,
    pub what: String,
    pub remedy: String,
}

impl Unhonoured {
    /// `what` continues a sentence that begins with the key.
    pub(super) fn new(key: &str, origin: Option<&Origin>, what: &str, remedy: &str) -> Self {
        let place = origin.map(|origin| format!("{origin}: ")).unwrap_or_default();
        Self { key: key.to_owned(), what: format!("{place}{key} {what}"), remedy: remedy.to_owned() }
    }
}

/// A key of Kafka that Millstream has only some values of.
struct Restricted {
    key: &'static str,
    /// The values that ask for what Millstream does anyway, beside the empty one. Kafka's classes have no package here.
    honoured: &'static [&'static str],
    /// The behaviour of Millstream in place of the setting.
    instead: &'static str,
}

const OWN_TLS: &str = "Millstream has its own implementation of TLS";
const NO_POLICIES: &str = "only access control entries decide who may create and configure topics";
const NO_DELEGATION: &str = "delegation tokens are not served";

const fn restricted(
    key: &'static str,
    honoured: &'static [&'static str],
    instead: &'static str,
) -> Restricted {
    Restricted { key, honoured, instead }
}

const RESTRICTED: [Restricted; 17] = [
    restricted("alter.config.policy.class.name", &[], NO_POLICIES),
    restricted("create.topic.policy.class.name", &[], NO_POLICIES),
    restricted(
        "authorizer.class.name",
        &["StandardAuthorizer", "AclAuthorizer", "SimpleAclAuthorizer"],
        "only org.apache.kafka.metadata.authorizer.StandardAuthorizer is served, with the entries of `millstream acl`",
    ),
    restricted("client.quota.callback.class", &[], "only the quotas of kafka-configs.sh limit clients"),
    restricted("delegation.token.master.key", &[], NO_DELEGATION),
    restricted("delegation.token.secret.key", &[], NO_DELEGATION),
    restricted("max.connections.per.ip.overrides", &[], "max.connections.per.ip limits all addresses alike"),
    restricted(
        "principal.builder.class",
        &["DefaultKafkaPrincipalBuilder"],
        "principals are named by logins, and by certificates with ssl.principal.mapping.rules",
    ),
    restricted(
        "sasl.oauthbearer.jwt.validator.class",
        &["DefaultJwtValidator", "BrokerJwtValidator"],
        "tokens are checked only with the sasl.oauthbearer keys of docs/reference/configuration.md",
    ),
    restricted(
        "sasl.server.callback.handler.class",
        &["OAuthBearerValidatorCallbackHandler", "PlainServerCallbackHandler", "ScramServerCallbackHandler"],
        "logins are checked only against the users of the cluster and of sasl.jaas.config, and the keys of tokens",
    ),
    restricted("security.providers", &[], OWN_TLS),
    restricted("ssl.engine.factory.class", &["DefaultSslEngineFactory"], OWN_TLS),
    restricted("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"], OWN_TLS),
    restricted(
        "ssl.protocol",
        &["TLS", "TLSv1.2", "TLSv1.3"],
        "ssl.enabled.protocols has the versions of TLS",
    ),
    restricted("ssl.provider", &["SunJSSE"], OWN_TLS),
    restricted(
        "ssl.secure.random.implementation",
        &["SHA1PRNG", "DRBG", "NativePRNG", "NativePRNGBlocking", "NativePRNGNonBlocking"],
        "random numbers come from the operating system",
    ),
    restricted("ssl.trustmanager.algorithm", &["SunX509", "PKIX"], OWN_TLS),
];

/// Keys that begin like this are about security. Each stops the start, unless it is served or listed in this file.
const OF_SECURITY: [&str; 9] = [
    "allow.everyone.",
    "authorizer.",
    "config.providers",
    "confluent.authorizer.",
    "confluent.security.",
    "sasl.",
    "security.",
    "ssl.",
    "super.users",
];

/// Keys that begin like this let nobody in if they are ignored.
const HARMLESS: [&str; 15] = [
    // Kafka's brokers log in to each other with these. `inter_broker_security` covers that.
    "sasl.client.",
    "sasl.jaas.config",
    "sasl.login.",
    "sasl.mechanism.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.client.",
    "sasl.oauthbearer.jwt.retriever.",
    "sasl.oauthbearer.token.",
    "security.inter.broker.protocol",
    "ssl.endpoint.identification.algorithm",
    // GSSAPI in sasl.enabled.mechanisms stops the start.
    "sasl.kerberos.",
    // Kafka's authorizer does not look at scopes either.
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.jwks.endpoint.retry.",
    // These allow changes of certificates with AlterConfigs.
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
];

impl Restricted {
    fn check(&self, key: &str, setting: &Setting) -> Option<Unhonoured> {
        let value = setting.value.trim();
        let is_of_kafka = value.starts_with("org.apache.kafka.") || value.starts_with("kafka.");
        let name = if is_of_kafka { value.rsplit('.').next().unwrap_or_default() } else { value };
        let is_honoured =
            name.is_empty() || self.honoured.iter().any(|known| known.eq_ignore_ascii_case(name));
        let what = format!("is not honoured: {}", self.instead);
        let remedy = match self.key {
            // Without the key, everyone might do everything.
            "authorizer.class.name" => "set it to that class, and add the entries",
            _ => "remove the key if the cluster is safe without it",
        };
        (!is_honoured).then(|| Unhonoured::new(key, Some(&setting.origin), &what, remedy))
    }
}

/// Checks a setting that nothing reads.
pub(super) fn of_ignored(key: &str, setting: &Setting, config: &BrokerConfig) -> Option<Unhonoured> {
    let KeyParts { listener, mechanism, name } = KeyParts::of(key);
    let controllers = config.listener_names().controllers;
    let is_of_controller =
        controllers.iter().any(|known| Some(&*known.to_ascii_lowercase()) == listener.as_deref());
    if is_of_controller || name.starts_with("gssapi.") {
        return None;
    }
    if let Some(restricted) = RESTRICTED.iter().find(|restricted| restricted.key == name) {
        return restricted.check(key, setting);
    }
    let found = |what: &str, remedy: &str| Some(Unhonoured::new(key, Some(&setting.origin), what, remedy));
    if mechanism.is_some() && name == "sasl.jaas.config" {
        let what =
            "is not honoured: only Kafka's own login modules are served, without unsecuredValidator options";
        return found(what, "name the module of Kafka for this mechanism, or remove the key");
    }
    let def = broker_config(name);
    if let Ok(def) = &def
        && let Err(ConfigError::Invalid { reason, .. }) = def.validate(&setting.value)
    {
        return found(&format!("has an invalid value: {reason}"), "correct it");
    }
    if listener.is_some()
        && let Err(unknown) = &def
        && !kafka_keys().any(|known| known == name)
        && !name.starts_with("confluent.")
    {
        let remedy = match setting.origin {
            Origin::Environment { .. } => "correct it: in a variable, __ stands for _ and ___ for -",
            _ => "correct it, or remove it",
        };
        return found(&format!("has an {unknown}"), remedy);
    }
    let begins_with = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
    if begins_with(&OF_SECURITY) && !begins_with(&HARMLESS) {
        return match def {
            Ok(_) => found(
                "has no effect with this prefix",
                &format!("set {name} as docs/guides/security.md describes"),
            ),
            Err(_) => found("is not honoured", "remove the key if the cluster is safe without it"),
        };
    }
    None
}

/// Checks the settings that are served.
pub(super) fn of_served(config: &BrokerConfig) -> Vec<Unhonoured> {
    let restricted = RESTRICTED.iter().filter_map(|row| row.check(row.key, config.explicit.get(row.key)?));
    let mut found: Vec<Unhonoured> = restricted.collect();
    for listener in config.listeners_with_tls() {
        let own = config.of_listener(listener);
        if let Some(what) = own.cipher_suites_error() {
            let origin = own.explicit.get("ssl.cipher.suites").map(|setting| &setting.origin);
            let remedy = format!("name some of {}", served_names());
            found.push(Unhonoured::new("ssl.cipher.suites", origin, &what, &remedy));
        }
    }
    for listener in config.listeners.iter().filter(|listener| config.protocol(&listener.name).has_sasl()) {
        found.extend(unverified_claims(config, &listener.name));
    }
    found
}

/// As in Kafka, a listener for tokens must know its audience and their issuer. One issuer signs the tokens of many
/// applications, and one set of keys may serve many issuers.
fn unverified_claims(config: &BrokerConfig, listener: &str) -> Vec<Unhonoured> {
    let own = config.of_mechanism(listener, SaslMechanism::OauthBearer);
    let is_enabled =
        own.sasl_enabled_mechanisms.iter().any(|name| name == SaslMechanism::OauthBearer.as_str());
    if !is_enabled || own.sasl_oauthbearer_jwks_endpoint_url.is_none() {
        return Vec::new();
    }
    let has_audience = own.sasl_oauthbearer_expected_audience.is_some_and(|all| !all.is_empty());
    let of_issuers = match own.sasl_oauthbearer_expected_issuer.as_deref() {
        Some("") => "are refused",
        _ => "of other issuers can log in",
    };
    let has_issuer = own.sasl_oauthbearer_expected_issuer.is_some_and(|issuer| !issuer.is_empty());
    let claims = [
        (
            "audience",
            has_audience || own.sasl_oauthbearer_allow_unverified_audience,
            "for other applications can log in",
        ),
        ("issuer", has_issuer || own.sasl_oauthbearer_allow_unverified_issuer, of_issuers),
    ];
    let unverified = |(claim, _, tokens): (&str, bool, &str)| {
        let key = format!("sasl.oauthbearer.expected.{claim}");
        Unhonoured {
            key: format!("listener.name.{}.oauthbearer.{key}", listener.to_ascii_lowercase()),
            what: format!("listener {listener} has no {key}, so tokens {tokens}"),
            remedy: format!(
                "set it, or accept every {claim} with sasl.oauthbearer.allow.unverified.{claim}=true"
            ),
        }
    };
    claims.into_iter().filter(|(_, is_decided, _)| !is_decided).map(unverified).collect()
}

/// Checks a key that chooses the protocol between Kafka's brokers. Returns none if brokers are as secure here.
pub(super) fn inter_broker_security(
    key: &str,
    setting: &Setting,
    config: &BrokerConfig,
) -> Option<Unhonoured> {
    let name = setting.value.trim().to_ascii_uppercase();
    let protocol = match key {
        "security.inter.broker.protocol" => SecurityProtocol::from_name(&name)?,
        "inter.broker.listener.name" => config.listener_names().protocol(&name)?,
        _ => return None,
    };
    let what = format!(
        "asks for {protocol}, but brokers connect to each other at {} without TLS and without a login",
        config.inter_broker()
    );
    let remedy = format!(
        "add {INTER_BROKER}:SSL to listener.security.protocol.map, as docs/guides/security.md describes, or remove the key"
    );
    let is_weaker = protocol != SecurityProtocol::Plaintext && !config.inter_broker_has_tls();
    is_weaker.then(|| Unhonoured::new(key, Some(&setting.origin), &what, &remedy))
}

/// Returns true if other machines can reach the inter-broker listener.
pub(super) fn exposes_inter_broker(config: &BrokerConfig) -> bool {
    let host = config.inter_broker().host;
    !host.eq_ignore_ascii_case("localhost") && !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests;
