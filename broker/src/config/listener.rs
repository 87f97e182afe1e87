//! Addresses of listeners, and the protocols of their names.

use std::fmt;

use derive_more::Display;
use serde::{Deserialize, Serialize};

use super::SecurityProtocol;
use super::definition::{ConfigType, InvalidValue};
use super::value::ConfigValue;

/// `host:port`, with IPv6 hosts in brackets; an empty host is every interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    /// Without brackets.
    pub host: String,
    pub port: u16,
}

impl ConfigValue for HostPort {
    const TYPE: ConfigType = ConfigType::String;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        let (host, port) = text.trim().rsplit_once(':').ok_or(InvalidValue::NotAnAddress)?;
        let port = port.parse().map_err(|_| InvalidValue::NotAnAddress)?;
        let bare = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']').ok_or(InvalidValue::NotAnAddress)?,
            // Without brackets it is unclear which colon ends the host.
            None if host.contains(':') => return Err(InvalidValue::NotAnAddress),
            None => host,
        };
        if bare.contains(|c: char| c.is_whitespace() || c == '/') {
            return Err(InvalidValue::NotAnAddress);
        }
        Ok(Self { host: bare.to_owned(), port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// `NAME://host:port`. Without a name, it is PLAINTEXT. The broker's configuration maps names to protocols.
#[derive(Debug, Clone, PartialEq, Eq, Display)]
#[display("{name}://{address}")]
pub struct Listener {
    /// In capitals, because Kafka ignores case.
    pub name: String,
    pub address: HostPort,
}

impl Listener {
    /// The name of a listener that has none.
    pub const PLAINTEXT: &'static str = "PLAINTEXT";
}

impl ConfigValue for Listener {
    const TYPE: ConfigType = ConfigType::String;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        let (name, address) = text.trim().split_once("://").unwrap_or((Self::PLAINTEXT, text));
        let address = HostPort::parse(address).map_err(|_| InvalidValue::NotAListener)?;
        Ok(Self { name: name.to_ascii_uppercase(), address })
    }
}

/// An element of `listener.security.protocol.map`, as `NAME:PROTOCOL`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerProtocol {
    /// In capitals.
    pub name: String,
    pub protocol: String,
}

impl ConfigValue for ListenerProtocol {
    const TYPE: ConfigType = ConfigType::String;
    fn parse(text: &str) -> Result<Self, InvalidValue> {
        let (name, protocol) = text.split_once(':').ok_or(InvalidValue::NotAListenerProtocol)?;
        let in_capitals = |text: &str| text.trim().to_ascii_uppercase();
        Ok(Self { name: in_capitals(name), protocol: in_capitals(protocol) })
    }
}

/// The roles and protocols that a Kafka broker's settings give to listener names.
pub(super) struct ListenerNames<'a> {
    /// The names of listeners that serve a Kafka controller.
    pub controllers: &'a [String],
    pub protocols: &'a [ListenerProtocol],
}

impl ListenerNames<'_> {
    /// Returns the listeners for clients. Fails if one of them has an unknown security protocol.
    pub(super) fn for_clients(&self, listeners: &[Listener]) -> Result<Vec<Listener>, InvalidValue> {
        let is_controller =
            |name: &str| self.controllers.iter().any(|controller| controller.eq_ignore_ascii_case(name));
        let for_clients = listeners.iter().filter(|listener| !is_controller(&listener.name));
        let checked = for_clients.map(|listener| match self.protocol(&listener.name) {
            Some(_) => Ok(listener.clone()),
            None => Err(InvalidValue::SecurityProtocol(self.protocol_name(&listener.name).to_owned())),
        });
        checked.collect()
    }

    /// Returns the protocol of a listener; none if it is unknown.
    pub(super) fn protocol(&self, name: &str) -> Option<SecurityProtocol> {
        SecurityProtocol::from_name(self.protocol_name(name))
    }

    /// Returns the protocol's name. A name that is not mapped is itself the protocol.
    fn protocol_name<'a>(&'a self, name: &'a str) -> &'a str {
        self.protocols.iter().find(|mapped| mapped.name == name).map_or(name, |mapped| &mapped.protocol)
    }
}
