//! The typed view of a broker's keys, and the values that follow from them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use zeroize::Zeroizing;

use super::SecurityProtocol;
pub use super::broker_keys::{BROKER_CONFIGS, BrokerConfig};
use super::definition::{ConfigDef, ConfigError, nearest};
use super::kafka_keys::kafka_keys;
use super::listener::{HostPort, Listener, ListenerNames};
use super::listener_settings::ListenerSettings;
use super::load::{Origin, Setting};
use super::table::typed;
use super::value::ConfigValue;
use crate::ids::BrokerId;

/// The default port for other brokers is this much above the port for clients.
const INTER_BROKER_PORTS: u16 = 100;

/// The name of the inter-broker listener in `listener.security.protocol.map`, and in `listener.name.inter_broker.*`.
pub const INTER_BROKER: &str = "INTER_BROKER";

/// The log dir in `data.dir`, if `log.dirs` names none.
const LOG_DIR_DEFAULT: &str = "log-0";
/// Releases before 0.3 made this log dir, too.
const SECOND_LOG_DIR: &str = "log-1";

/// Shows no value, because some are passwords and keys.
impl fmt::Debug for BrokerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerConfig").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

impl Default for BrokerConfig {
    fn default() -> Self {
        Self::from_texts(&|_| None)
    }
}

impl BrokerConfig {
    /// The name of the admin listener, for its protocol and its own settings (`listener.name.admin.KEY`).
    pub const ADMIN_LISTENER: &'static str = "ADMIN";

    /// Returns the defaults, changed by these settings. Each key may occur once.
    pub fn from_flags(flags: &[(&str, &str)]) -> Result<Self, ConfigError> {
        let mut explicit = BTreeMap::new();
        for (name, value) in flags {
            let def = broker_config(name)?;
            def.validate(value)?;
            explicit.insert(def.name, Setting::new(value, Origin::Flag));
        }
        Self::from_settings(explicit, ListenerSettings::default())
    }

    /// Returns the defaults, changed by settings that have been validated one by one.
    pub(super) fn from_settings(
        explicit: BTreeMap<&'static str, Setting>,
        listener_settings: ListenerSettings,
    ) -> Result<Self, ConfigError> {
        let mut config = Self::from_explicit(explicit);
        config.listener_settings = listener_settings;
        config.keep_listeners_for_clients()?;
        config.settle_group_keys()?;
        config.validate()?;
        Ok(config)
    }

    fn from_explicit(explicit: BTreeMap<&'static str, Setting>) -> Self {
        let mut config = Self::from_texts(&|key| {
            let older = || {
                let synonyms = broker_config(key).ok()?.synonyms;
                synonyms.iter().find_map(|synonym| explicit.get(synonym.name))
            };
            explicit.get(key).or_else(older).map(|setting| setting.value.clone())
        });
        config.explicit = explicit;
        config
    }

    /// Returns the configuration with other values of these keys, which change no listener.
    pub(super) fn with(&self, settings: &BTreeMap<&'static str, Setting>) -> Self {
        let mut explicit = self.explicit.clone();
        explicit.extend(settings.iter().map(|(key, setting)| (*key, setting.clone())));
        let (listeners, advertised_listeners) = (self.listeners.clone(), self.advertised_listeners.clone());
        Self { listeners, advertised_listeners, ..Self::from_explicit(explicit) }
    }

    /// Returns the security protocol of one of `listeners`.
    pub fn protocol(&self, listener: &str) -> SecurityProtocol {
        self.listener_names().protocol(listener).expect("the protocols of all listeners are known")
    }

    /// Returns the security protocol of the inter-broker listener; none if it has one that brokers don't speak.
    pub(super) fn inter_broker_protocol(&self) -> Option<SecurityProtocol> {
        let mut mapped = self.listener_security_protocol_map.iter().flatten();
        match mapped.any(|mapped| mapped.name == INTER_BROKER) {
            true => self.listener_names().protocol(INTER_BROKER).filter(|protocol| !protocol.has_sasl()),
            false => Some(SecurityProtocol::Plaintext),
        }
    }

    /// Returns true if brokers connect to each other with TLS.
    pub fn inter_broker_has_tls(&self) -> bool {
        self.inter_broker_protocol().is_some_and(SecurityProtocol::has_tls)
    }

    /// Returns the security protocol of the admin listener: PLAINTEXT, unless `listener.security.protocol.map` gives
    /// its name another one.
    pub fn admin_protocol(&self) -> SecurityProtocol {
        self.listener_names().protocol(Self::ADMIN_LISTENER).unwrap_or(SecurityProtocol::Plaintext)
    }

    /// Returns the names of the listeners with TLS, with those for administrators and for other brokers.
    pub(crate) fn listeners_with_tls(&self) -> impl Iterator<Item = &str> {
        let clients = self.listeners.iter().map(|listener| listener.name.as_str());
        let admin = self.admin_protocol().has_tls().then_some(Self::ADMIN_LISTENER);
        let brokers = self.inter_broker_has_tls().then_some(INTER_BROKER);
        clients.filter(|listener| self.protocol(listener).has_tls()).chain(admin).chain(brokers)
    }

    /// Returns the address that clients of a listener are told to connect to.
    pub fn advertised_address<'a>(&'a self, listener: &'a Listener) -> &'a HostPort {
        let advertised = self.advertised_listeners.iter().flatten();
        let found = advertised.into_iter().find(|advertised| advertised.name == listener.name);
        &found.unwrap_or(listener).address
    }

    /// Returns true if access control entries decide what clients may do.
    pub fn has_authorizer(&self) -> bool {
        !self.authorizer_class_name.trim().is_empty()
    }

    /// Returns the principals that may do everything.
    pub fn super_users(&self) -> impl Iterator<Item = &str> {
        self.super_users.split(';').map(str::trim).filter(|principal| !principal.is_empty())
    }

    pub(super) fn listener_names(&self) -> ListenerNames<'_> {
        ListenerNames {
            controllers: self.controller_listener_names.as_deref().unwrap_or_default(),
            protocols: self.listener_security_protocol_map.as_deref().unwrap_or_default(),
        }
    }

    /// Returns the name and the password of the user that the broker creates, unless it exists.
    pub fn first_user(&self) -> Option<(&str, &str)> {
        self.first_user.as_ref().map(|(name, password)| (*name, password.as_str()))
    }

    pub fn set_first_user(&mut self, name: &'static str, password: Zeroizing<String>) {
        self.first_user = Some((name, password));
    }

    pub fn id(&self) -> BrokerId {
        BrokerId(self.node_id)
    }

    /// Returns the inter-broker addresses to try if `cluster.join` names the brokers' addresses for clients.
    pub fn join_beside(&self) -> Vec<String> {
        let beside = |HostPort { host, port }: &HostPort| {
            let port = port.checked_add(INTER_BROKER_PORTS)?;
            Some(HostPort { host: host.clone(), port }.to_string())
        };
        self.cluster_join.iter().flatten().filter_map(beside).collect()
    }

    /// Returns the address on which other brokers are served.
    pub fn inter_broker(&self) -> HostPort {
        let clients = &self.listeners[0].address;
        // Port 0 lets the system choose a port. There is none above the last one.
        let port = if clients.port == 0 { 0 } else { clients.port.saturating_add(INTER_BROKER_PORTS) };
        let derived = || HostPort { host: clients.host.clone(), port };
        self.inter_broker_listener.clone().unwrap_or_else(derived)
    }

    /// The directories that hold partitions. Without `log.dirs`, the answer depends on the disk.
    pub fn log_dir_paths(&self) -> Vec<PathBuf> {
        self.log_dirs.clone().unwrap_or_else(|| {
            let second =
                Some(self.data_dir.join(SECOND_LOG_DIR)).filter(|dir| dir.symlink_metadata().is_ok());
            [self.data_dir.join(LOG_DIR_DEFAULT)].into_iter().chain(second).collect()
        })
    }

    /// Returns the addresses that clients connect to.
    pub fn advertised(&self) -> &[Listener] {
        self.advertised_listeners.as_deref().unwrap_or(&self.listeners)
    }

    /// Returns the value of a key of the node, or its default.
    ///
    /// # Panics
    /// If the table has no key with this name and type.
    pub fn value<T: ConfigValue>(&self, name: &str) -> T {
        let def = BROKER_CONFIGS.iter().find(|def| def.name == name && def.config_type == T::TYPE);
        let def = def.unwrap_or_else(|| panic!("the table has no key {name} of the type {}", T::TYPE));
        typed(name, self.explicit_value(name).or(def.default))
    }

    /// Returns a key's value, if it is set and not a default.
    pub fn explicit_value(&self, name: &str) -> Option<&str> {
        self.explicit.get(name).map(|setting| setting.value.as_str())
    }
}

/// Returns the definition of a broker key.
pub(super) fn broker_config(name: &str) -> Result<&'static ConfigDef, ConfigError> {
    BROKER_CONFIGS.iter().find(|def| def.name == name).ok_or_else(|| ConfigError::Unknown {
        name: name.to_owned(),
        nearest: nearest(name, BROKER_CONFIGS.iter().map(|def| def.name).chain(kafka_keys())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_speak_tls_or_plain_text_with_each_other() {
        let check = |flags: &[(&str, &str)], expected: Result<bool, &str>| {
            let found = BrokerConfig::from_flags(flags).map(|config| config.inter_broker_has_tls());
            match (found, expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{flags:?}"),
                (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
                (found, expected) => panic!("{found:?} is not {expected:?}"),
            }
        };
        let protocols = "listener.security.protocol.map";
        let migration = ("inter.broker.ssl.migration.enable", "true");
        check(&[], Ok(false));
        check(&[(protocols, "OUTSIDE:SSL")], Ok(false));
        check(&[(protocols, "inter_broker:plaintext")], Ok(false));
        check(&[(protocols, "INTER_BROKER:SSL")], Ok(true));
        check(&[(protocols, "INTER_BROKER:SSL"), migration], Ok(true));
        check(&[migration], Err("needs INTER_BROKER:SSL"));
        for unknown in ["INTER_BROKER:SASL_SSL", "INTER_BROKER:SASL_PLAINTEXT", "INTER_BROKER:TLS"] {
            check(&[(protocols, unknown)], Err("valid are PLAINTEXT and SSL"));
        }
    }
}
