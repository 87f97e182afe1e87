//! Tests which security settings take effect, and which stop the start.

use std::path::Path;

use super::*;
use crate::config::{Loaded, Sources, TopicDefaults, describe_broker};

const TOKENS: &str = "listeners=SASL_SSL://localhost:9092\nsasl.enabled.mechanisms=OAUTHBEARER,PLAIN\n\
    listener.name.sasl_ssl.oauthbearer.sasl.oauthbearer.jwks.endpoint.url=file:/keys\n";
const ENV_PROVIDER: &str = "config.providers=env\n\
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";

fn try_load(file: &str, environment: &[(&str, &str)]) -> Result<Loaded, String> {
    let environment =
        environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let sources = Sources { file: Some((Path::new("f"), file)), environment, ..Sources::default() };
    BrokerConfig::load(&sources).map_err(|error| error.to_string())
}

fn load(file: &str) -> Loaded {
    try_load(file, &[("SECRET", "s3cret")]).unwrap()
}

fn keys(file: &str) -> Vec<String> {
    load(file).unhonoured.into_iter().map(|found| found.key).collect()
}

#[test]
fn the_key_of_a_mechanism_outranks_that_of_its_listener_and_of_the_broker() {
    let file = format!(
        "{TOKENS}sasl.oauthbearer.expected.audience=a\nsasl.oauthbearer.expected.issuer=a\n\
         listener.name.sasl_ssl.OAUTHBEARER.sasl.oauthbearer.expected.audience=c\n\
         listener.name.sasl_ssl.sasl.oauthbearer.expected.audience=b\n\
         listener.name.sasl_ssl.sasl.oauthbearer.expected.issuer=b\n\
         listener.name.sasl_ssl.plain.connections.max.reauth.ms=7\n"
    );
    let variable = "MILLSTREAM_CONFIG_LISTENER_NAME_SASL__SSL_SCRAM___SHA___512_CONNECTIONS_MAX_REAUTH_MS";
    let Loaded { config, warnings, unhonoured } = try_load(&file, &[(variable, "8")]).unwrap();
    assert_eq!((warnings, unhonoured), (vec![], vec![]));
    let tokens = config.of_mechanism("SASL_SSL", SaslMechanism::OauthBearer);
    assert_eq!(tokens.sasl_oauthbearer_expected_audience.unwrap(), ["c"]);
    assert_eq!(tokens.sasl_oauthbearer_expected_issuer.unwrap(), "b");
    let reauth = SaslMechanism::ALL.map(|of| config.of_mechanism("SASL_SSL", of).connections_max_reauth_ms);
    assert_eq!(reauth, [7, 0, 8, 0]);
}

#[test]
fn tokens_need_an_audience_and_an_issuer_or_the_opt_outs() {
    let prefix = "listener.name.sasl_ssl.oauthbearer.sasl.oauthbearer";
    let both = ["audience", "issuer"].map(|claim| format!("{prefix}.expected.{claim}"));
    assert_eq!(keys(TOKENS), both);
    assert_eq!(keys(&format!("{TOKENS}{}=\n{}= \n", both[0], both[1])), both);
    assert_eq!(keys(&format!("{TOKENS}sasl.oauthbearer.allow.unverified.audience=true")), both[1..]);
    assert_eq!(keys(&format!("{TOKENS}{prefix}.allow.unverified.issuer=true")), both[..1]);
}

#[test]
fn security_settings_that_would_be_ignored_are_found() {
    for line in [
        "authorizer.class.name=org.apache.ranger.RangerKafkaAuthorizer",
        "authorizer.class.name=com.example.StandardAuthorizer",
        "create.topic.policy.class.name=com.example.Policy",
        "principal.builder.class=com.example.Builder",
        "delegation.token.secret.key=s3cret",
        "max.connections.per.ip.overrides=10.0.0.1:0",
        "ssl.provider=BCJSSE",
        "ssl.protocol=SSLv3",
        "ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA",
        "config.providers.file.param.allowed.path=/etc",
        "listener.name.sasl_ssl.principal.builder.class=com.example.Builder",
        "listener.name.sasl_ssl.plain.sasl.server.callback.handler.class=com.example.Ldap",
        "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=com.example.Module required a=\"s3cret\";",
        "listener.name.sasl_ssl.oauthbearer.sasl.oauthbearer.clock.skew.seconds=soon",
        "listener.name.sasl_ssl.oauthbearer.sasl.oauthbearer.expected.audiences=a",
        "listener.name.sasl_ssl.plain.sasl.oauthbearer.expected.audience=a",
        "listener.name.sasl_ssl.plain.ssl.client.auth=required",
        "listener.name.sasl_ssl.ssl.client.auht=required",
        "listener.name.sasl_ssl.super.users=User:a",
    ] {
        let found = load(&format!("listeners=SASL_SSL://localhost:9092\n{line}")).unhonoured;
        let [Unhonoured { key, what, .. }] = &found[..] else { panic!("{line}: {found:?}") };
        assert!(line.starts_with(key) && what.starts_with(&format!("f:2: {key} ")), "{what}");
        assert!(!what.contains("s3cret"), "{what}");
    }
    assert_eq!(keys("listener.name.outsid.ssl.client.auth=required"), ["listener.name.outsid.*"]);
    assert_eq!(keys("config.providers=vault"), ["config.providers.vault.class"]);
}

#[test]
fn the_usual_settings_of_a_secured_kafka_broker_are_honoured() {
    let package = "org.apache.kafka.common.security";
    let file = format!(
        "{TOKENS}sasl.oauthbearer.expected.audience=a\nsasl.oauthbearer.expected.issuer=b\n\
         controller.listener.names=CONTROLLER\nlistener.name.controller.ssl.provider=Other\n\
         authorizer.class.name=kafka.security.authorizer.AclAuthorizer\ninter.broker.listener.name=SASL_SSL\n\
         sasl.mechanism.inter.broker.protocol=PLAIN\nsasl.kerberos.service.name=kafka\nssl.protocol=TLSv1.3\n\
         ssl.endpoint.identification.algorithm=\nssl.secure.random.implementation=SHA1PRNG\nsecurity.providers=\n\
         principal.builder.class={package}.authenticator.DefaultKafkaPrincipalBuilder\n\
         listener.name.sasl_ssl.num.network.threads=3\n\
         listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config={package}.scram.ScramLoginModule required;\n\
         listener.name.sasl_ssl.oauthbearer.sasl.server.callback.handler.class=\
         {package}.oauthbearer.OAuthBearerValidatorCallbackHandler\n\
         listener.name.sasl_ssl.oauthbearer.sasl.jaas.config={package}.oauthbearer.OAuthBearerLoginModule required \
         ssl.truststore.location=\"/issuer.pem\";\n"
    );
    let Loaded { config, unhonoured, .. } = load(&file);
    assert_eq!(unhonoured, []);
    let stores = config.token_issuer_trust("SASL_SSL").into_iter().map(|trust| trust.ssl_truststore_location);
    assert_eq!(stores.collect::<Vec<_>>(), [Some("/issuer.pem".into())]);
}

#[test]
fn a_key_that_earlier_releases_ignored_may_be_repeated() {
    assert_eq!(load("ssl.cipher.suites=A\nssl.cipher.suites=B").config.ssl_cipher_suites, "B");
}

#[test]
fn brokers_on_a_network_are_as_secure_as_kafkas_file_says() {
    let key = "security.inter.broker.protocol";
    let file = |host: &str, more: &str| format!("listeners=SSL://{host}:9092\n{key}=SSL\n{more}");
    assert_eq!(keys(&file("host1", "")), [key]);
    assert!(keys(&file("host1", "listener.security.protocol.map=INTER_BROKER:SSL")).is_empty());
    assert_eq!(keys(&file("host1", "insecure.listeners=true")), [key]);
    let Loaded { warnings, unhonoured, .. } = load(&file("127.0.0.1", ""));
    assert!(unhonoured.is_empty() && warnings[0].contains("without TLS"), "{warnings:?}");
}

/// Symptom: the password of a user was the text `${env:SECRET}`. Cause: providers were ignored.
#[test]
fn a_variable_is_never_a_password() {
    let users = "listener.name.plaintext.plain.sasl.jaas.config=PlainLoginModule required \
        user_a=\"${env:SECRET}\" user_b=\"${env:MISSING}\";";
    let Loaded { config, unhonoured, .. } = load(&format!("{users}\n{ENV_PROVIDER}"));
    assert_eq!(config.plain_users("PLAINTEXT"), [("a".to_owned(), "s3cret".to_owned())].into());
    assert!(unhonoured[0].what.ends_with("the environment has no MISSING"), "{unhonoured:?}");
}

#[test]
fn the_values_of_providers_are_not_shown() {
    let loaded = load(&format!("{ENV_PROVIDER}sasl.oauthbearer.jwks.endpoint.url=https://a/${{env:SECRET}}"));
    assert_eq!(loaded.config.sasl_oauthbearer_jwks_endpoint_url.as_deref(), Some("https://a/s3cret"));
    assert!(
        loaded.warnings.is_empty()
            && !format!("{:?}", describe_broker(TopicDefaults::new(&loaded.config, None))).contains("s3cret")
    );
    let config =
        load(&format!("{ENV_PROVIDER}listener.name.ssl.ssl.keystore.location=${{env:SECRET}}")).config;
    assert_eq!(config.without_provided_values("can't read s3cret".to_owned()), "can't read ${env:SECRET}");
    let twice = format!("{ENV_PROVIDER}log.dirs=${{env:SECRET}},${{env:SECRET}}");
    assert!(!try_load(&twice, &[("SECRET", "s3cret")]).unwrap_err().contains("s3cret"));
    for key in ["num.partitions", "super.users"] {
        let error =
            try_load(&format!("{ENV_PROVIDER}{key}=${{env:SECRET}}"), &[("SECRET", "s3cret")]).unwrap_err();
        assert!(error.contains("${env:SECRET}") && !error.contains("s3cret"), "{error}");
    }
    let error = try_load(&format!("{ENV_PROVIDER}num.partitions=${{env:N}}"), &[]).unwrap_err();
    assert!(error.ends_with("the environment has no N"), "{error}");
}
