//! The addresses of every listener of every broker. A client learns the addresses of the listener that it uses, and no
//! others.
//!
//! A broker's registration has only the address of its first listener. A document for each broker has the addresses of
//! all its listeners. Brokers of older releases ignore it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::listener::ListenerSecurity;
use super::per_image::PerImage;
use crate::config::{HostPort, SecurityProtocol};
use crate::ids::BrokerId;
use crate::metadata::{BrokerImage, MetadataImage};

/// The kind of document that holds a broker's addresses. Its name is the broker's id.
pub(crate) const LISTENERS: &str = "listeners";

/// The addresses of a broker's listeners, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BrokerListeners {
    pub(crate) listeners: BTreeMap<String, HostPort>,
}

/// The addresses of all brokers.
pub(crate) struct Endpoints(PerImage<HashMap<BrokerId, BrokerListeners>>);

impl Endpoints {
    pub(crate) fn new() -> Self {
        Self(PerImage::new(LISTENERS))
    }

    /// Returns the address of a broker for clients of this listener, or `None` if the broker has no such listener. Only
    /// clients of pipelines have no listener.
    pub(crate) fn address(
        &self,
        image: &Arc<MetadataImage>,
        broker: &BrokerImage,
        listener: Option<&ListenerSecurity>,
    ) -> Option<HostPort> {
        let first = || HostPort { host: broker.host.clone(), port: broker.port };
        let Some(listener) = listener else { return Some(first()) };
        let all = self.0.get(image, read);
        match all.get(&broker.id) {
            Some(broker) => broker.listeners.get(&listener.name).cloned(),
            // A broker without a document has a single listener, without security.
            None => (listener.protocol == SecurityProtocol::Plaintext).then(first),
        }
    }
}

fn read(image: &MetadataImage) -> HashMap<BrokerId, BrokerListeners> {
    let documents = image.documents(LISTENERS);
    let readable = documents.filter_map(|(id, document)| {
        let listeners = serde_json::from_slice(&document.bytes).ok()?;
        Some((BrokerId(id.parse().ok()?), listeners))
    });
    readable.collect()
}
