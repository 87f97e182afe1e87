//! Checks how the settings of a broker fit together.

use std::path::PathBuf;

use super::SecurityProtocol;
use super::broker::BrokerConfig;
use super::definition::ConfigError;
use super::listener::{Listener, ListenerProtocol};
use super::value::SignaturePolicy;

impl BrokerConfig {
    /// Removes the listeners of a Kafka controller. Moves the advertised address of the first listener to the front.
    pub(super) fn keep_listeners_for_clients(&mut self) -> Result<(), ConfigError> {
        let names = self.listener_names();
        let for_clients = |name: &'static str, listeners: &[Listener]| {
            let value = || self.explicit_value(name).unwrap_or_default().to_owned();
            let found = names.for_clients(listeners);
            found.map_err(|reason| ConfigError::Invalid { name, value: value(), reason })
        };
        let listeners = for_clients("listeners", &self.listeners)?;
        let mut advertised = None;
        if let Some(all) = &self.advertised_listeners {
            let mut found = for_clients("advertised.listeners", all)?;
            let served = listeners.first().map(|listener| &listener.name);
            found.sort_by_key(|listener| Some(&listener.name) != served);
            // If only controllers are advertised, clients use the addresses of `listeners`.
            advertised = (all.is_empty() || !found.is_empty()).then_some(found);
        }
        (self.listeners, self.advertised_listeners) = (listeners, advertised);
        Ok(())
    }

    /// Checks the keys by which a broker finds its cluster. The error has a key and its conflict.
    fn validate_cluster(&self) -> Result<(), (&'static str, &'static str)> {
        for (name, brokers) in [("cluster.join", &self.cluster_join), ("cluster.seeds", &self.cluster_seeds)]
        {
            // An empty list would start a new cluster, which is hard to tell from the one that was to be joined.
            if brokers.as_ref().is_some_and(Vec::is_empty) {
                return Err((name, "names no broker: leave it out to begin a cluster"));
            }
            if brokers.iter().flatten().any(|broker| broker.host.is_empty() || broker.port == 0) {
                return Err((name, "needs the host and the port of each broker"));
            }
        }
        if self.cluster_secret_file.as_ref().is_some_and(Vec::is_empty) {
            return Err(("cluster.secret.file", "names no file"));
        }
        if self.cluster_recover_enable && self.cluster_seeds.is_none() {
            return Err(("cluster.recover.enable", "needs cluster.seeds"));
        }
        Ok(())
    }

    /// Checks the rules that the range of a single key can't express.
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let conflict = |name, conflict| {
            let value = self.explicit_value(name).unwrap_or_default().to_owned();
            Err(ConfigError::Conflict { name, value, conflict })
        };
        if self.broker_id.is_some_and(|id| id != self.node_id) {
            return conflict("broker.id", "differs from node.id");
        }
        if self.listeners.is_empty() {
            return conflict("listeners", "leaves the broker without a listener for clients");
        }
        if self.inter_broker_protocol().is_none() {
            return conflict(
                "listener.security.protocol.map",
                "gives INTER_BROKER a protocol that brokers don't speak with each other: valid are PLAINTEXT and SSL",
            );
        }
        if self.inter_broker_ssl_migration_enable && !self.inter_broker_has_tls() {
            return conflict(
                "inter.broker.ssl.migration.enable",
                "needs INTER_BROKER:SSL in listener.security.protocol.map",
            );
        }
        let is_unknown = |pair: &ListenerProtocol| SecurityProtocol::from_name(&pair.protocol).is_none();
        let mut mapped = self.listener_security_protocol_map.iter().flatten();
        if mapped.any(|pair| pair.name == Self::ADMIN_LISTENER && is_unknown(pair)) {
            return conflict(
                "listener.security.protocol.map",
                "gives ADMIN none of PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL",
            );
        }
        if self.super_users().any(|principal| !principal.contains(':')) {
            return conflict("super.users", "needs the type of each principal, as in User:alice");
        }
        if self.advertised_listeners.as_ref().is_some_and(Vec::is_empty) {
            return conflict("advertised.listeners", "leaves clients without an address");
        }
        self.validate_cluster().or_else(|(name, why)| conflict(name, why))?;
        if self.log_dirs.as_ref().is_some_and(Vec::is_empty) {
            return conflict("log.dirs", "leaves the broker without a log dir");
        }
        if self.backup_interval_ms.is_some() && self.backup_url.is_none() {
            return conflict("backup.interval.ms", "needs backup.url");
        }
        let needs_keys =
            self.value::<SignaturePolicy>("plugin.signature.policy") == SignaturePolicy::Required;
        if needs_keys && self.value::<Option<PathBuf>>("plugin.signature.keys").is_none() {
            return conflict("plugin.signature.policy", "trusts no key without plugin.signature.keys");
        }
        if self.broker_heartbeat_interval_ms >= self.broker_session_timeout_ms {
            return conflict("broker.heartbeat.interval.ms", "is not less than broker.session.timeout.ms");
        }
        if self.group_min_session_timeout_ms > self.group_max_session_timeout_ms {
            return conflict("group.min.session.timeout.ms", "is more than group.max.session.timeout.ms");
        }
        Ok(())
    }
}
