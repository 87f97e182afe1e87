//! A version that needs a grant that the plugin does not have. It is stored, and changes nothing until somebody
//! approves it. Each plugin has at most one such version, and a newer one replaces it.

use std::collections::BTreeSet;

use millstream_runtime::grants::{Capability, Grants};
use serde::{Deserialize, Serialize};

use super::{CanaryVersion, Content, Version, VersionError, Versions};

/// The limit for rejected components that are remembered.
const REJECTED_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WaitingVersion {
    #[serde(flatten)]
    pub version: Version,
    /// The interfaces that it imports and is not granted.
    pub needs: BTreeSet<Capability>,
    /// The partitions on which it runs as a canary once it is approved. Absent: it becomes the active version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<BTreeSet<i32>>,
}

impl WaitingVersion {
    /// Returns the options of `millstream plugin approve` that grant what the version needs.
    pub(crate) fn options(&self) -> String {
        let options: Vec<&str> = self.needs.iter().filter_map(|need| need.option()).collect();
        options.join(" ")
    }

    /// Returns the names of the interfaces that the version needs, for messages.
    pub(crate) fn needs_text(&self) -> String {
        let needs: Vec<&str> = self.needs.iter().map(|need| need.interface()).collect();
        needs.join(", ")
    }
}

impl Versions {
    /// Stores a version that waits for approval. Returns its number, which stays the same if its content does.
    pub fn wait(
        &mut self,
        content: Content,
        needs: BTreeSet<Capability>,
        partitions: Option<BTreeSet<i32>>,
        now_ms: i64,
    ) -> u32 {
        self.rejections.retain(|rejected| *rejected != content.sha256);
        let known = self.waiting.take().filter(|waiting| waiting.version.has_content(&content));
        let version = match known {
            Some(known) => known.version,
            None => Version::new(self.next_number(), content, now_ms),
        };
        let number = version.number;
        self.waiting = Some(WaitingVersion { version, needs, partitions });
        number
    }

    /// Approves the version that waits. It gets the grants of the active version and `grants`, and becomes the active
    /// version, or a canary if it was deployed as one. `number` is the version that was reviewed; None stands for
    /// any.
    pub fn approve(
        &mut self,
        number: Option<u32>,
        grants: &Grants,
        now_ms: i64,
    ) -> Result<u32, VersionError> {
        grants.validate()?;
        let WaitingVersion { mut version, partitions, .. } = self.take_waiting(number)?;
        let number = version.number;
        // The grants at the time of its deployment may have been withdrawn since.
        version.grants = self.active().grants.clone();
        version.grants.add(grants.clone());
        version.grants.validate()?;
        self.granted.get_or_insert_default().add(version.grants.clone());
        version.deployed_ms = now_ms;
        let place = self.versions.partition_point(|before| before.number < number);
        self.versions.insert(place, version);
        match partitions {
            None => self.activate(number, now_ms),
            Some(partitions) => self.canary = Some(CanaryVersion { version: number, partitions }),
        }
        Ok(number)
    }

    /// Deletes the version that waits, and remembers that it was rejected.
    pub fn reject(&mut self, number: Option<u32>) -> Result<u32, VersionError> {
        let WaitingVersion { version, .. } = self.take_waiting(number)?;
        if self.rejections.len() == REJECTED_MAX {
            self.rejections.pop_front();
        }
        self.rejections.push_back(version.sha256);
        Ok(version.number)
    }

    fn take_waiting(&mut self, number: Option<u32>) -> Result<WaitingVersion, VersionError> {
        let waiting = self.waiting.take().ok_or(VersionError::NoneWaits)?;
        let waits = waiting.version.number;
        match number {
            Some(asked) if asked != waits => {
                self.waiting = Some(waiting);
                Err(VersionError::AnotherWaits { asked, waits })
            }
            _ => Ok(waiting),
        }
    }
}
