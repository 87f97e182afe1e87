//! Refuses listeners that are open to the network: other machines reach them, and clients need no authentication. Warns
//! of listeners that other machines should reach but can't.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use millstream_broker::config::{BrokerConfig, SecurityProtocol};
use millstream_broker::metadata::is_member_dir;
use tokio::net::TcpListener;

/// The directory in `data.dir` with the certificates and the settings of a node that was started with `--secure`.
pub const SECURITY_DIR: &str = "security";

/// A listener that everyone on the network could use.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{setting} needs no authentication, and other machines can reach it: secure the node with `millstream up --secure \
     {flag} {address}`, or pass --insecure if everyone there may read, change and delete all data"
)]
pub struct OpenListener {
    setting: String,
    flag: &'static str,
    address: String,
}

/// Returns an error if a listener is open to the network, unless `insecure.listeners` allows that. A node without
/// security that has data already may be from a release that had none: it continues, with a warning.
pub(super) fn check(
    config: &BrokerConfig,
    clients: &[TcpListener],
    brokers: &TcpListener,
    admin: SocketAddr,
    registry: Option<SocketAddr>,
) -> Result<(), OpenListener> {
    if config.insecure_listeners {
        return Ok(());
    }
    let ip = |bound: &TcpListener| {
        bound.local_addr().map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |address| address.ip())
    };
    let clients: Vec<IpAddr> = clients.iter().map(ip).collect();
    let mut open =
        find(config, &clients, ip(brokers), admin.ip()).into_iter().chain(open_registry(config, registry));
    if is_member_dir(&config.data_dir) && !config.data_dir.join(SECURITY_DIR).exists() {
        for OpenListener { setting, .. } in open {
            tracing::warn!(
                "{setting} needs no authentication: everyone who reaches it may read, change and delete all data. \
                 docs/guides/security.md says how to secure a cluster while it runs"
            );
        }
        return Ok(());
    }
    open.next().map_or(Ok(()), Err)
}

/// Returns the open listeners. `clients` has the address of each of the configuration's `listeners`, in the same order.
fn find(config: &BrokerConfig, clients: &[IpAddr], brokers: IpAddr, admin: IpAddr) -> Vec<OpenListener> {
    let is_reachable = |ip: IpAddr| !ip.to_canonical().is_loopback();
    let mut open = Vec::new();
    for (listener, ip) in config.listeners.iter().zip(clients) {
        if is_reachable(*ip) && !needs_authentication(config, &listener.name) {
            let (setting, address) = (format!("listeners={listener}"), listener.address.to_string());
            open.push(OpenListener { setting, flag: "--listen", address });
        }
    }
    // A client that passes for a broker may do everything. With TLS, brokers need certificates.
    if is_reachable(brokers) && !config.inter_broker_has_tls() {
        let address = config.inter_broker().to_string();
        let setting = format!("inter.broker.listener={address}");
        open.push(OpenListener { setting, flag: "--inter-broker", address });
    }
    // With any other protocol, the admin listener knows its clients.
    if is_reachable(admin) && config.admin_protocol() == SecurityProtocol::Plaintext {
        let address = config.admin_listener.to_string();
        open.push(OpenListener { setting: format!("admin.listener={address}"), flag: "--admin", address });
    }
    open
}

/// The registry's own listener has the protocol of the admin listener.
fn open_registry(config: &BrokerConfig, bound: Option<SocketAddr>) -> Option<OpenListener> {
    let address = config.registry_listener.as_ref()?.to_string();
    let is_open =
        !bound?.ip().to_canonical().is_loopback() && config.admin_protocol() == SecurityProtocol::Plaintext;
    is_open.then(|| OpenListener {
        setting: format!("registry.listener={address}"),
        flag: "--registry",
        address,
    })
}

/// Warns if a listener has a host name for others, but listens on loopback only.
pub(super) fn warn_if_hidden(address: &str, flag: &str, bound: &TcpListener) {
    if let Ok(bound) = bound.local_addr()
        && is_hidden(address, bound.ip())
    {
        tracing::warn!(
            "other machines can't reach {flag} {address}: on this machine, that name resolves to {}. Correct \
             /etc/hosts, or give an IP address instead",
            bound.ip()
        );
    }
}

/// Debian gives a machine's own name the address 127.0.1.1.
fn is_hidden(address: &str, bound: IpAddr) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let host = host.to_ascii_lowercase();
    // Distributions also have localhost.localdomain and ip6-localhost.
    let is_local = host.parse::<IpAddr>().is_ok() || host.contains("localhost") || host == "ip6-loopback";
    bound.is_loopback() && !is_local
}

fn needs_authentication(config: &BrokerConfig, listener: &str) -> bool {
    let protocol = config.protocol(listener);
    protocol.has_sasl() || protocol.has_tls() && config.of_listener(listener).ssl_client_auth == "required"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(settings: &[(&str, &str)], clients: &[&str], admin: &str, expected: &[&str]) {
        let config = BrokerConfig::from_flags(settings).unwrap();
        let clients: Vec<IpAddr> = clients.iter().map(|ip| ip.parse().unwrap()).collect();
        let open = find(&config, &clients, IpAddr::from([127, 0, 0, 1]), admin.parse().unwrap());
        let open: Vec<&str> = open.iter().map(|open| open.setting.as_str()).collect();
        assert_eq!(open, expected);
    }

    #[test]
    fn only_listeners_that_others_reach_without_authentication_are_open() {
        let of = |listeners| [("listeners", listeners)];
        check(&of("a:1"), &["127.0.0.1"], "::1", &[]);
        check(&of("a:1"), &["::ffff:127.0.0.1"], "127.8.0.1", &[]);
        check(&of("a:1"), &["10.0.0.1"], "127.0.0.1", &["listeners=PLAINTEXT://a:1"]);
        check(&of(":1"), &["0.0.0.0"], "127.0.0.1", &["listeners=PLAINTEXT://:1"]);
        let listeners = of("SASL_SSL://a:1,SASL_PLAINTEXT://a:2,SSL://a:3");
        check(&listeners, &["10.0.0.1"; 3], "127.0.0.1", &["listeners=SSL://a:3"]);
        let certificates = [listeners[0], ("ssl.client.auth", "required")];
        check(&certificates, &["10.0.0.1"; 3], "127.0.0.1", &[]);
    }

    #[test]
    fn the_listener_of_the_registry_needs_the_security_of_the_admin_listener() {
        let is_open = |map, bound: &str| {
            let settings = [("registry.listener", "b:2"), ("listener.security.protocol.map", map)];
            open_registry(&BrokerConfig::from_flags(&settings).unwrap(), bound.parse().ok()).is_some()
        };
        assert!(is_open("A:SSL", "10.0.0.1:2"));
        assert!(!is_open("A:SSL", "127.0.0.1:2") && !is_open("ADMIN:SASL_SSL", "10.0.0.1:2"));
    }

    #[test]
    fn a_name_for_others_on_loopback_is_hidden() {
        let hidden = ["host1:9092", "host1.lan:9092"];
        let loopback = IpAddr::from([127, 0, 1, 1]);
        assert!(hidden.iter().all(|address| is_hidden(address, loopback)));
        assert!(!hidden.iter().any(|address| is_hidden(address, IpAddr::from([10, 0, 0, 1]))));
        for local in ["localhost:9092", "localhost.localdomain:9092", "127.0.0.1:9092", "[::1]:9092"] {
            assert!(!is_hidden(local, loopback), "{local}");
        }
    }

    #[test]
    fn brokers_on_a_network_need_certificates() {
        let open = |map| {
            let settings = [("listeners", "SASL_SSL://a:1"), ("listener.security.protocol.map", map)];
            let config = BrokerConfig::from_flags(&settings).unwrap();
            let [loopback, network] = [[127, 0, 0, 1], [10, 0, 0, 1]].map(IpAddr::from);
            assert!(find(&config, &[network], loopback, loopback).is_empty());
            find(&config, &[network], network, loopback).into_iter().next().map(|open| open.setting)
        };
        assert_eq!(open("A:SSL").as_deref(), Some("inter.broker.listener=a:101"));
        assert_eq!(open("INTER_BROKER:SSL"), None);
    }

    #[test]
    fn the_admin_listener_needs_a_protocol_with_authentication() {
        let admin = ("admin.listener", "b:2");
        check(&[admin], &["127.0.0.1"], "10.0.0.1", &["admin.listener=b:2"]);
        let secured = ("listener.security.protocol.map", "ADMIN:SASL_SSL");
        check(&[admin, secured], &["127.0.0.1"], "10.0.0.1", &[]);
    }
}
