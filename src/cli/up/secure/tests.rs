//! Tests the files of a secured node, without starting it.

use std::os::unix::fs::PermissionsExt as _;

use millstream_broker::config::Sources;

use super::*;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

fn load(settings: &SecuritySettings, data_dir: &Path, flags: &[(&str, &str)]) -> BrokerConfig {
    let data_dir = ("data.dir", data_dir.to_str().unwrap());
    let flags = flags.iter().chain([&data_dir]).map(|(key, value)| (*key, (*value).to_owned())).collect();
    let sources = Sources { security: Some(settings.source()), flags, ..Sources::default() };
    BrokerConfig::load(&sources).unwrap().config
}

/// Does what a start with `--secure` does before the node runs.
fn secure(data_dir: &Path, flags: &[(&str, &str)]) -> Result<(), Failure> {
    #[derive(clap::Parser)]
    struct Command {
        #[command(flatten)]
        up: UpArgs,
    }
    let args = <Command as clap::Parser>::parse_from(["up", "--secure"]).up;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut settings = SecuritySettings::find(data_dir, true)?.unwrap();
    let config = load(&settings, data_dir, flags);
    runtime.block_on(settings.complete(&config, &args, true)).map(drop)
}

/// Returns the configuration of a start without any flags.
fn later_start(data_dir: &Path) -> BrokerConfig {
    load(&SecuritySettings::find(data_dir, false).unwrap().unwrap(), data_dir, &[])
}

#[test]
fn a_later_start_is_secure_without_a_flag() {
    let home = tempfile::tempdir().unwrap();
    let data_dir = home.path().join("data");
    assert!(SecuritySettings::find(&data_dir, false).unwrap().is_none());
    secure(&data_dir, &[("listeners", "SASL_SSL://node.example:9092")]).unwrap();
    let config = later_start(&data_dir);
    assert_eq!(config.listeners[0].to_string(), "SASL_SSL://node.example:9092");
    assert_eq!(config.admin_protocol(), SecurityProtocol::SaslSsl);
    assert!(config.inter_broker_has_tls() && config.has_authorizer());
    assert_eq!(config.super_users().collect::<Vec<_>>(), ["User:admin"]);
    let dir = data_dir.join(SECURITY_DIR);
    assert_eq!(config.ssl_keystore_location, Some(dir.join(CERTIFICATE)));
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&dir), 0o700);
    for file in fs::read_dir(&dir).unwrap().map(|file| file.unwrap().path()) {
        assert_eq!(mode(&file), 0o600, "{}", file.display());
    }
}

#[test]
fn a_certificate_is_signed_again_for_new_names() {
    let home = tempfile::tempdir().unwrap();
    let certificate = home.path().join(SECURITY_DIR).join(CERTIFICATE);
    let read = || fs::read_to_string(&certificate).unwrap();
    secure(home.path(), &[]).unwrap();
    let first = read();
    secure(home.path(), &[]).unwrap();
    assert_eq!(read(), first);
    secure(home.path(), &[("advertised.listeners", "SASL_SSL://node.example:9092")]).unwrap();
    let second = read();
    assert_ne!(second, first);

    let now_ms = SystemClock::shared().wall_ms();
    let names = ["node.example".to_owned(), "localhost".to_owned()];
    assert!(is_current(&second, &names, now_ms));
    assert!(!is_current(&first, &names, now_ms));
    assert!(!is_current(&second, &names, now_ms + 700 * DAY_MS), "it expires soon");
    let foreign = second.split_once('\n').unwrap().1;
    assert!(is_current(foreign, &["other.example".to_owned()], now_ms), "an operator has put it there");
}

#[test]
fn a_node_that_would_lose_its_clients_is_refused() {
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("meta.redb"), "").unwrap();
    let refused = secure(home.path(), &[]).unwrap_err();
    assert_eq!(refused.exit_code(), 2);
    assert!(refused.to_string().contains("docs/guides/security.md"), "{refused}");
    assert!(!home.path().join(SECURITY_DIR).exists());
    secure(home.path(), &[("inter.broker.ssl.migration.enable", "true")]).unwrap();

    let empty = tempfile::tempdir().unwrap();
    let refused = secure(empty.path(), &[("cluster.join", "node.example:9192")]).unwrap_err();
    assert!(refused.to_string().contains("millstream cluster invite"), "{refused}");
}

#[test]
fn own_certificates_are_used_as_they_are() {
    let home = tempfile::tempdir().unwrap();
    let own = [("ssl.keystore.location", "/own/node.pem"), ("ssl.truststore.location", "/own/ca.pem")];
    secure(home.path(), &own).unwrap();
    let config = later_start(home.path());
    assert_eq!((config.ssl_keystore_location, config.ssl_authority_location), (None, None));
    let dir = home.path().join(SECURITY_DIR);
    assert!(!dir.join(AUTHORITY).exists() && !dir.join(CERTIFICATE).exists());
}

#[test]
fn clients_get_the_authorities_in_a_pem_file() {
    let home = tempfile::tempdir().unwrap();
    let trusted = Authority::create("ours").certificate_pem();
    let in_one_line = trusted.replace('\n', " ");
    let config = BrokerConfig::load(&Sources {
        flags: vec![("ssl.truststore.certificates", in_one_line)],
        ..Default::default()
    });
    fs::write(home.path().join(AUTHORITIES), "of the cluster").unwrap();
    let path = authorities_in_pem(&config.unwrap().config, home.path()).unwrap();
    assert_eq!(fs::read_to_string(home.path().join(AUTHORITIES)).unwrap(), "of the cluster");
    assert_eq!(fs::read_to_string(path).unwrap(), trusted);
}

/// Symptom: a broker with certificates of its own joined a cluster, whose user admin then had another password. Cause:
/// only a token showed that a new broker joins. Fix: `cluster.join` shows it, too.
#[test]
fn a_broker_that_joins_sets_no_password() {
    let own = [("ssl.keystore.location", "/own/node.pem"), ("ssl.truststore.location", "/own/ca.pem")];
    let join = ("cluster.join", "node.example:9192");
    for (settings, expected) in [(&own[..], true), (&[own[0], own[1], join][..], false)] {
        let home = tempfile::tempdir().unwrap();
        secure(home.path(), settings).unwrap();
        let sets_password = home.path().join(SECURITY_DIR).join(NEW_PASSWORD).exists();
        assert_eq!(sets_password, expected, "{settings:?}");
    }
}

#[test]
fn brokers_of_a_local_cluster_share_an_authority() {
    let home = tempfile::tempdir().unwrap();
    secure(home.path(), &[]).unwrap();
    let security = Security {
        dir: home.path().join(SECURITY_DIR),
        authorities: PathBuf::new(),
        address: HostPort { host: String::new(), port: 0 },
    };
    let broker = home.path().join("broker-2");
    let listener = Listener {
        name: SecurityProtocol::SaslSsl.to_string(),
        address: HostPort { host: "127.0.0.1".to_owned(), port: 9093 },
    };
    security.share_with(&broker, &listener, false).unwrap();
    secure(&broker, &[]).unwrap();
    let config = later_start(&broker);
    assert_eq!(config.listeners, [listener]);
    let shared = fs::canonicalize(config.ssl_authority_location.unwrap()).unwrap();
    assert_eq!(shared, fs::canonicalize(home.path().join(SECURITY_DIR).join(AUTHORITY)).unwrap());
    assert!(broker.join(SECURITY_DIR).join(CERTIFICATE).exists());
}

#[test]
fn listeners_without_a_protocol_are_secure() {
    for (listen, expected) in [
        ("host1:9092", "SASL_SSL://host1:9092"),
        (":9092", "SASL_SSL://:9092"),
        ("PLAINTEXT://a:1, b:2", "PLAINTEXT://a:1,SASL_SSL://b:2"),
        ("", ""),
    ] {
        assert_eq!(with_protocol(listen), expected);
    }
}
