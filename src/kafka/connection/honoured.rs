//! Refuses the security settings of a file that would have no effect on a worker. Other settings, such as those of
//! producers and consumers, are ignored: stages choose their own. Commands get OAuth tokens as workers do, so the
//! settings of that login are checked for them, too.

use std::collections::BTreeMap;

use millstream_auth::{Property, SecurityProtocol};
use millstream_base::gather::Gather as _;
use tokio_rustls::rustls::SupportedProtocolVersion;
use tokio_rustls::rustls::version::{TLS12, TLS13};

use super::file::Mistake;
use super::msk;

/// Beginnings of the settings that concern security.
const SECURITY: [&str; 7] =
    ["ssl.", "sasl.", "security.", "https.", "enable.ssl.", "enable.sasl.", "config.providers"];

/// Settings that name certificates and keys. They need a protocol with TLS.
const OF_TLS: [&str; 11] = [
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
];

/// Settings that say who logs in. They need a protocol with SASL.
const OF_LOGIN: [&str; 9] = [
    "sasl.jaas.config",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.password",
    "sasl.username",
];

/// Beginnings of the other settings that take effect, or that only tune a Java client.
const ACCEPTED: [&str; 21] = [
    "https.ca.",
    "sasl.kerberos.",
    "sasl.login.connect.",
    "sasl.login.read.",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "sasl.mechanism",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.sub.claim.name",
    "security.protocol",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keymanager.algorithm",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.trustmanager.algorithm",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Settings with the only values that describe what a worker does. Classes are without their package.
const FIXED: [(&str, &[&str]); 6] = [
    ("enable.sasl.oauthbearer.unsecure.jwt", &["false"]),
    ("enable.ssl.certificate.verification", &["true"]),
    ("sasl.login.callback.handler.class", &["OAuthBearerLoginCallbackHandler"]),
    ("sasl.oauthbearer.grant.type", &["client_credentials"]),
    (
        "sasl.oauthbearer.jwt.retriever.class",
        &["ClientCredentialsJwtRetriever", "DefaultJwtRetriever", "FileJwtRetriever"],
    ),
    ("sasl.oauthbearer.method", &["oidc"]),
];

pub(super) fn check(properties: &[Property], protocol: SecurityProtocol) -> Result<(), Mistake> {
    for Property { key, value, line } in properties.iter().filter(|property| !property.value.is_empty()) {
        let unused = |valid: &str| {
            format!(
                "{key} has no effect, because security.protocol is {protocol}: set {valid}, or remove the line"
            )
        };
        let reason = if OF_TLS.contains(&key.as_str()) {
            (!protocol.has_tls()).then(|| unused("SSL or SASL_SSL"))
        } else if OF_LOGIN.contains(&key.as_str()) {
            (!protocol.has_sasl()).then(|| unused("SASL_SSL or SASL_PLAINTEXT"))
        } else {
            unsupported(key, value, "a worker", "remove the line")
        };
        if let Some(reason) = reason {
            return Err(Mistake { line: *line, reason });
        }
    }
    Ok(())
}

/// Checks the login of a command that uses OAUTHBEARER. `chosen` are the settings of `-X`, which override the file.
pub(super) fn check_oauth(of_file: &[Property], chosen: &[Property]) -> Result<(), String> {
    let last: BTreeMap<&str, &str> =
        of_file.iter().chain(chosen).map(|of| (of.key.as_str(), of.value.as_str())).gather();
    for (key, value) in last {
        if begins_with(key, &["sasl.", "https.", "enable.sasl."])
            && !value.is_empty()
            && !OF_LOGIN.contains(&key)
            && let Some(reason) = unsupported(key, value, "this client", "remove the setting")
        {
            return Err(reason);
        }
    }
    Ok(())
}

/// Returns the reason to refuse a setting that is neither in `OF_TLS` nor in `OF_LOGIN`.
fn unsupported(key: &str, value: &str, client: &str, remedy: &str) -> Option<String> {
    if msk::HANDLER_KEYS.contains(&key) && msk::is_handler(value) {
        return None;
    }
    let Some((_, valid)) = FIXED.iter().find(|(name, _)| *name == key) else {
        let is_unknown = begins_with(key, &SECURITY) && !begins_with(key, &ACCEPTED);
        return is_unknown.then(|| format!("{client} can't honour {key}: {remedy}"));
    };
    let word = value.trim().rsplit('.').next().unwrap_or_default();
    let is_valid = valid.iter().any(|valid| valid.eq_ignore_ascii_case(word));
    (!is_valid).then(|| format!("{client} can't honour this value of {key}: set {}, or {remedy}", valid[0]))
}

fn begins_with(key: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| key.starts_with(start))
}

/// Returns the versions of TLS that Java's settings allow. `ssl.protocol` is the newest one.
pub(super) fn tls_versions(
    properties: &[Property],
) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let value = |key: &str| {
        let found = properties.iter().rfind(|property| property.key == key);
        found.map(|property| property.value.trim()).filter(|value| !value.is_empty())
    };
    let newest = value("ssl.protocol").filter(|name| name.starts_with("TLSv"));
    let is_allowed = |name: &str| {
        let is_enabled = |enabled: &str| enabled.split(',').any(|enabled| enabled.trim() == name);
        value("ssl.enabled.protocols").is_none_or(is_enabled) && newest.is_none_or(|newest| name <= newest)
    };
    let known = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)];
    let versions: Vec<_> =
        known.into_iter().filter(|(name, _)| is_allowed(name)).map(|(_, version)| version).collect();
    if versions.is_empty() {
        return Err(
            "ssl.protocol and ssl.enabled.protocols allow neither TLSv1.2 nor TLSv1.3: allow one of them"
                .to_owned(),
        );
    }
    Ok(versions)
}
