//! The host names under which browsers may use the admin listener.

use std::net::IpAddr;

use millstream_broker::config::BrokerConfig;

/// In lower case, without a port and without a dot at the end. `*.example.org` stands for all names in that domain.
#[derive(Debug)]
pub(crate) struct OwnNames(Vec<String>);

impl OwnNames {
    /// Returns the names of the machine and of the listeners, those of `admin.allowed.hosts`, and `more`.
    pub(crate) fn new(config: &BrokerConfig, more: Vec<String>) -> Self {
        let listeners = config.listeners.iter().chain(config.advertised()).map(|listener| &listener.address);
        let addresses = listeners.chain([&config.admin_listener]).chain(&config.inter_broker_listener);
        let addresses = addresses.chain(&config.registry_listener);
        let machine = millstream_os::process::host_name();
        let allowed = config.admin_allowed_hosts.iter().flatten().cloned();
        let hosts =
            addresses.map(|address| address.host.clone()).filter(|host| host.parse::<IpAddr>().is_err());
        let names = hosts.chain(machine).chain(allowed).chain(more);
        Self(names.map(|name| normalized(&name)).filter(|name| !name.is_empty()).collect())
    }

    pub(super) fn contains(&self, host: &str) -> bool {
        let host = normalized(host);
        self.0.iter().any(|own| match own.strip_prefix('*') {
            Some(domain) => domain.starts_with('.') && host.ends_with(domain),
            None => *own == host,
        })
    }
}

/// Also takes a name with its port, or a URL: operators copy them from the browser.
fn normalized(name: &str) -> String {
    let name = name.split_once("://").map_or(name, |(_, rest)| rest);
    let host = match name.strip_prefix('[') {
        Some(address) => address.split(']').next(),
        None if name.parse::<IpAddr>().is_ok() => Some(name),
        None => name.split([':', '/']).next(),
    };
    let host = host.unwrap_or_default();
    host.trim().trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_knows_the_names_of_its_listeners_and_those_that_are_allowed() {
        let config = BrokerConfig::from_flags(&[
            ("listeners", "[fd00::5]:9092"),
            ("advertised.listeners", "kafka.example:9092"),
            ("admin.listener", "Admin.example:9644"),
            ("admin.allowed.hosts", "https://proxy.example:8443/, *.ops.example, *, 10.0.0.1, fd00::6"),
        ]);
        let names = OwnNames::new(&config.unwrap(), vec!["certified.example".to_owned()]);
        for own in ["kafka.example", "admin.EXAMPLE.", "proxy.example", "a.ops.example", "certified.example"]
        {
            assert!(names.contains(own), "{own}");
        }
        assert!(names.contains("10.0.0.1") && names.contains("[fd00::6]") && !names.contains("[fd00::7]"));
        for other in
            ["", "fd00", "example", "kafka.example.org", "a.proxy.example", "ops.example", "devops.example"]
        {
            assert!(!names.contains(other), "{other}");
        }
    }
}
