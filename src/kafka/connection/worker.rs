//! Connects the stages of a worker to an existing Kafka cluster.

use std::path::Path;
use std::sync::Arc;

use millstream_auth::{Property, SecurityProtocol};
use millstream_client::{
    CallError, Cluster, ContactError, DEFAULT_PORT, Login, OLDEST_KAFKA, Security, SocketConnector, Target,
};
use millstream_codecs::registry_client::RegistryAddress;
use tokio_util::task::TaskTracker;

use super::first_contact::Problem;
use super::settings::{CLIENT_ID, ClientSettings};
use super::{addresses, file, first_reachable, honoured, registry, requests, tls};
use crate::terminal::failure::Failure;

/// Returns the connector for `--bootstrap` and `--client-config`, once a broker has accepted its settings, and the
/// schema registry that `--registry` or the file names. The tasks of its connections run on `tasks`.
pub(crate) async fn connect_worker(
    bootstrap: Option<&str>,
    client_config: Option<&Path>,
    registry: Option<&str>,
    tasks: TaskTracker,
) -> Result<(SocketConnector, Option<RegistryAddress>), Failure> {
    let (settings, security, properties) = read_settings(bootstrap, client_config)?;
    let registry = registry::address(registry, &properties, &settings).map_err(Failure::Usage)?;
    let bootstrap = addresses(&settings.bootstrap).map(str::to_owned).collect();
    let connector = SocketConnector::new(bootstrap, security, tasks).for_worker();
    let cluster = Cluster::new(Arc::new(connector.clone()), CLIENT_ID, "");
    match cluster.first_contact().await {
        Ok(()) => Ok((connector, registry)),
        Err(error) => Err(explain(error, &settings, &connector).await),
    }
}

fn read_settings(
    bootstrap: Option<&str>,
    path: Option<&Path>,
) -> Result<(ClientSettings, Security, Vec<Property>), Failure> {
    let (of_file, properties) = path.map(file::read).transpose()?.unwrap_or_default();
    let in_file = |reason: String| match path {
        Some(path) => Failure::Usage(format!("{}: {reason}", path.display())),
        None => Failure::Usage(reason),
    };
    let settings = ClientSettings::new(bootstrap, of_file, Vec::new())?;
    honoured::check(&properties, settings.protocol).map_err(|mistake| in_file(mistake.to_string()))?;
    check_addresses(&settings).map_err(in_file)?;
    let mut security = Security::default();
    if settings.protocol.has_tls() {
        let versions = honoured::tls_versions(&properties).map_err(in_file)?;
        security.tls = Some(Arc::new(tls::client_config_with(&settings, &versions)?));
    }
    if settings.protocol.has_sasl() {
        security.login = Some(login(&settings, &properties).map_err(in_file)?);
    }
    Ok((settings, security, properties))
}

/// Refuses an address that begins with another protocol than the one that is used.
fn check_addresses(settings: &ClientSettings) -> Result<(), String> {
    let named = |address: &str| SecurityProtocol::from_name(address.split_once("://")?.0);
    let ClientSettings { bootstrap, protocol, .. } = settings;
    let is_other = |address: &&str| named(address).is_some_and(|of| of != *protocol);
    let Some(address) = addresses(bootstrap).find(is_other) else { return Ok(()) };
    Err(format!("security.protocol is {protocol}, and the address is {address}: make them agree"))
}

fn login(settings: &ClientSettings, properties: &[Property]) -> Result<Login, String> {
    if settings.uses_tokens() {
        return Ok(settings.read_oauth(properties, &[])?.login());
    }
    if settings.get("sasl.username").is_none() || settings.get("sasl.password").is_none() {
        return Err(
            "the login needs a user: set sasl.username and sasl.password, or sasl.jaas.config".to_owned()
        );
    }
    Ok(requests::login(settings))
}

async fn explain(error: ContactError, settings: &ClientSettings, connector: &SocketConnector) -> Failure {
    if let ContactError::NoVersions(call) | ContactError::NoMetadata(call) = &error
        && let Some(refused) = call.refused_connection()
    {
        return requests::failure(refused, settings);
    }
    let protocol = settings.protocol;
    let reason = match error {
        ContactError::NoVersions(error) => match unreachable(&settings.bootstrap).await {
            Some(reason) => format!("{reason}: check --bootstrap, and that the cluster runs"),
            None => without_answer(&error, protocol),
        },
        ContactError::TooOld(error) => {
            format!(
                "pipelines need Apache Kafka {OLDEST_KAFKA} or later: upgrade the cluster (can't {error})"
            )
        }
        ContactError::NoMetadata(CallError::Transport(_)) if !protocol.has_sasl() => {
            Problem::AsksForLogin(protocol).to_string()
        }
        ContactError::NoMetadata(error) => format!("can't {error}: the broker's log may have the reason"),
        ContactError::Advertised(brokers) => {
            let advertised: Vec<_> =
                brokers.iter().flat_map(|&id| connector.addresses(Target::Broker(id))).collect();
            format!(
                "its brokers advertise {}, where none answers: set their advertised.listeners to addresses that this \
                 machine can reach",
                advertised.join(", ")
            )
        }
    };
    Failure::client(format!("connect to {}", settings.bootstrap), reason)
}

/// Returns the reason if no address accepts a connection.
async fn unreachable(bootstrap: &str) -> Option<String> {
    let bootstrap = bootstrap.to_owned();
    let tried = tokio::task::spawn_blocking(move || first_reachable(addresses(&bootstrap), DEFAULT_PORT));
    tried.await.ok()?.err()
}

/// Explains why a server that accepts connections has not answered the first request.
fn without_answer(error: &CallError, protocol: SecurityProtocol) -> String {
    match error {
        CallError::Transport(_) if protocol.has_tls() => format!(
            "it closed the connection without an answer: check that this listener has the protocol {protocol}; if it \
             asks for a certificate, name one that it trusts with ssl.certificate.location and ssl.key.location (Java: \
             ssl.keystore.location)"
        ),
        CallError::Transport(_) => Problem::Closed.to_string(),
        CallError::Timeout { .. } => {
            format!("can't {error}: check that this is the port of a listener for Kafka clients")
        }
        _ => Problem::IsNotKafka.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    /// Returns the reason why a file is refused, or an empty text.
    fn refusal(bootstrap: &str, text: &str) -> String {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        read_settings(Some(bootstrap), Some(file.path()))
            .err()
            .map(|failure| failure.to_string())
            .unwrap_or_default()
    }

    #[test]
    fn a_security_setting_takes_effect_or_is_refused() {
        let scram = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n";
        let jaas = "sasl.jaas.config=a.ScramLoginModule required username=\"a\" password=\"hunter2\";\n";
        assert_eq!(
            refusal("k:1", &format!("{scram}{jaas}acks=all\nsasl.login.refresh.buffer.seconds=9")),
            ""
        );
        for (text, expected) in [
            (scram.to_owned(), "the login needs a user"),
            (
                jaas.to_owned(),
                "line 1: sasl.jaas.config has no effect, because security.protocol is PLAINTEXT",
            ),
            (format!("{scram}{jaas}ssl.ca.location=ca.pem"), "line 4: ssl.ca.location has no effect"),
            (
                format!("{scram}{jaas}sasl.client.callback.handler.class=a.Iam"),
                "line 4: a worker can't honour",
            ),
            (format!("{scram}{jaas}config.providers=file"), "can't honour config.providers"),
            (
                "security.protocol=SSL\nssl.protocol=TLS\nssl.cipher.suites=A".to_owned(),
                "can't honour ssl.cipher.suites",
            ),
            (
                "security.protocol=SSL\nssl.enabled.protocols=TLSv1.1".to_owned(),
                "allow neither TLSv1.2 nor TLSv1.3",
            ),
            (
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI".to_owned(),
                "SCRAM-SHA-512, OAUTHBEARER",
            ),
        ] {
            let refusal = refusal("k:1", &text);
            assert!(refusal.contains(expected) && !refusal.contains("hunter2"), "{text}: {refusal}");
        }
        assert!(refusal("SSL://k:1", "security.protocol=PLAINTEXT").contains("make them agree"));
    }
}
