//! The permissions of a client. A client that may read a schema may also read those that it refers to.

use std::collections::BTreeSet;

use millstream_client::Operation;

use crate::error::RegistryError;
use crate::state::{State, Version};

/// The permissions of the client that has sent a request.
pub trait Rights: Send + Sync {
    /// Returns true if the client may do this on a subject, or else on the whole registry.
    fn may(&self, operation: Operation, subject: Option<&str>) -> bool;

    /// Returns the client's name for a refusal.
    fn client(&self) -> String;
}

/// The state as a client may see it.
#[derive(Clone, Copy)]
pub(super) struct Guard<'a> {
    pub(super) state: &'a State,
    pub(super) rights: &'a dyn Rights,
}

impl<'a> Guard<'a> {
    pub(super) fn may(self, operation: Operation, subject: &str) -> bool {
        self.rights.may(operation, Some(subject))
    }

    pub(super) fn require(self, operation: Operation, subject: Option<&str>) -> Result<(), RegistryError> {
        if self.rights.may(operation, subject) {
            return Ok(());
        }
        let resource = subject.map_or_else(|| "the cluster".to_owned(), |name| format!("subject {name}"));
        Err(self.denied(format!("{operation} on {resource}")))
    }

    pub(super) fn require_version(self, subject: &str, number: Option<i32>) -> Result<(), RegistryError> {
        let version = number.and_then(|number| self.state.any_version(subject, number));
        match self.may_read_any(version) {
            true => Ok(()),
            false => self.require(Operation::Read, Some(subject)),
        }
    }

    /// Returns the versions that have an id or a GUID, if the client may read one of them.
    pub(super) fn require_any(
        self,
        uses: impl Iterator<Item = &'a Version>,
    ) -> Result<Vec<&'a Version>, RegistryError> {
        let uses: Vec<&Version> = uses.collect();
        match self.may_read_any(uses.iter().copied()) {
            true => Ok(uses),
            false if uses.is_empty() => Err(RegistryError::NoSchema),
            false => Err(self.denied("READ on a subject that has this schema".to_owned())),
        }
    }

    fn may_read_any(self, versions: impl IntoIterator<Item = &'a Version>) -> bool {
        let (mut left, mut seen) = (Vec::from_iter(versions), BTreeSet::new());
        while let Some(version) = left.pop() {
            if seen.insert((&version.subject, version.number)) {
                if self.may(Operation::Read, &version.subject) {
                    return true;
                }
                left.extend(self.state.referrers(version));
            }
        }
        false
    }

    fn denied(self, lacking: String) -> RegistryError {
        RegistryError::Denied { client: self.rights.client(), lacking }
    }
}
