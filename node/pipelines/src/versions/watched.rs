//! Records which components of the watched directories were handled. A component in such a directory is deployed
//! once, even if the node restarts while another version runs. Each broker has its own directory and its own record.
//! Otherwise each broker that restarts would undo the deployments of the others.

use millstream_base::ids::BrokerId;

use super::Versions;

/// The state of a component that lies in the watched directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ComponentState {
    New,
    /// The component runs, or waits for approval.
    Current,
    /// The component is not deployed again, for this reason.
    Ignored(&'static str),
}

impl Versions {
    /// Returns the state of a component in the directory of a broker.
    pub(crate) fn component_state(&self, broker: BrokerId, sha256: &str) -> ComponentState {
        let waits = self.waiting.as_ref().is_some_and(|waiting| waiting.version.sha256 == sha256);
        if self.active().sha256 == sha256 || waits {
            return ComponentState::Current;
        }
        if self.rejections.iter().any(|rejected| rejected == sha256) {
            return ComponentState::Ignored(
                "it was rejected: `millstream plugin deploy` asks for approval once more",
            );
        }
        if self.watched_by(broker) != Some(sha256) {
            return ComponentState::New;
        }
        let mut versions = self.versions.iter();
        let has_crashed = versions.any(|version| version.sha256 == sha256 && version.taken_back.is_some());
        ComponentState::Ignored(match has_crashed {
            true => "it crashed and was rolled back: `millstream plugin deploy` runs it again",
            false => "a later version has replaced this file: `millstream plugin deploy` runs it",
        })
    }

    /// Records that a component in the broker's directory was handled. Returns false if that was recorded already.
    pub(crate) fn record_watched(&mut self, broker: BrokerId, sha256: &str) -> bool {
        let is_new = self.watched_by(broker) != Some(sha256);
        if is_new {
            self.watched_by.insert(broker.to_string(), sha256.to_owned());
        }
        is_new
    }

    fn watched_by(&self, broker: BrokerId) -> Option<&str> {
        self.watched_by.get(&broker.to_string()).or(self.watched.as_ref()).map(String::as_str)
    }
}
