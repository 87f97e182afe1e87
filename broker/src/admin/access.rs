//! Access control entries and users, as administrators change them.

use std::collections::{HashMap, HashSet};

use sha2::{Digest as _, Sha256};

use crate::broker::Broker;
use crate::metadata::{DOCUMENT_NAME_BYTES_MAX, MetadataImage, ProposeError, Rejection};
use crate::security::acl::{self, Acl, AclFilter, AclRule, InvalidAcl, ResourcePattern};
use crate::security::{
    ACL, AclDocument, InvalidCredential, ScramCredential, ScramMechanism, USER, User, by_pattern,
};

/// The most attempts at a change. An attempt fails if another administrator changes the same document at the same time.
const ATTEMPTS_MAX: usize = 10;
/// The cluster level from which all brokers can read entries of the resource types that Kafka does not have.
const OWN_TYPES_LEVEL: i32 = 3;

/// Why a change of access control entries or users was not made.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AccessError {
    #[error(transparent)]
    Acl(#[from] InvalidAcl),
    #[error(transparent)]
    Credential(#[from] InvalidCredential),
    #[error("a user name has 1 to {DOCUMENT_NAME_BYTES_MAX} bytes")]
    UserName,
    #[error("there is no credential of this mechanism")]
    UnknownCredential,
    #[error("a newer release has written the entries of this resource: upgrade this broker")]
    Unreadable,
    #[error("entries for pipelines, secrets, files and hosts need cluster level {OWN_TYPES_LEVEL}: {0}")]
    Level(String),
    #[error("the entries were changed concurrently: try again")]
    Contended,
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// The name of a pattern's document.
fn document_name(pattern: &ResourcePattern) -> String {
    let ResourcePattern { resource_type, pattern_type, name } = pattern;
    hashed(&format!("{resource_type} {pattern_type} {name}"))
}

/// Returns the hash of a text, as the name of a document. The text itself may be too long for that.
pub(super) fn hashed(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

impl Broker {
    /// Adds entries, unless they exist. Returns the result for each entry, in order.
    pub(crate) async fn create_acls(&self, acls: Vec<Acl>) -> Vec<Result<(), AccessError>> {
        let mut outcomes: Vec<Result<(), AccessError>> = acls.iter().map(|acl| self.check_acl(acl)).collect();
        let valid = acls.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok());
        let mut failed: HashMap<ResourcePattern, AccessError> = HashMap::new();
        for (pattern, rules) in by_pattern(valid.map(|(acl, _)| acl.clone()).collect()) {
            let add = |document: &mut AclDocument| {
                let known: HashSet<AclRule> = document.rules.iter().cloned().collect();
                document.rules.extend(rules.iter().filter(|rule| !known.contains(*rule)).cloned());
            };
            if let Err(error) = self.change_acls(&pattern, add).await {
                failed.insert(pattern, error);
            }
        }
        for (acl, outcome) in acls.iter().zip(&mut outcomes) {
            if let Some(error) = failed.get(&acl.pattern).filter(|_| outcome.is_ok()) {
                *outcome = Err(error.clone());
            }
        }
        outcomes
    }

    fn check_acl(&self, acl: &Acl) -> Result<(), AccessError> {
        acl::validate(acl)?;
        let image = self.metadata.image();
        if acl.pattern.resource_type.is_in_kafka() || image.level() >= OWN_TYPES_LEVEL {
            return Ok(());
        }
        let remedy = image.cluster_level().remedy();
        Err(AccessError::Level(remedy.unwrap_or_else(|| "try again in a moment".to_owned())))
    }

    /// Deletes the entries that the filter selects, and returns them.
    pub(crate) async fn delete_acls(&self, filter: &AclFilter) -> Vec<(Acl, Result<(), AccessError>)> {
        let mut deleted = Vec::new();
        for (pattern, rules) in by_pattern(self.acls(filter)) {
            let removed: HashSet<&AclRule> = rules.iter().collect();
            let remove = |document: &mut AclDocument| document.rules.retain(|rule| !removed.contains(rule));
            let outcome = self.change_acls(&pattern, remove).await;
            let acls = rules.iter().map(|rule| Acl { pattern: pattern.clone(), rule: rule.clone() });
            deleted.extend(acls.map(|acl| (acl, outcome.clone())));
        }
        deleted
    }

    /// The entries that the filter selects.
    pub(crate) fn acls(&self, filter: &AclFilter) -> Vec<Acl> {
        let image = self.metadata.image();
        let documents = AclDocument::all(&image);
        let selected = documents.filter(|document| filter.selects_pattern(&document.pattern));
        let acls = selected.flat_map(|AclDocument { pattern, rules }| {
            let rules = rules.into_iter().filter(|rule| filter.selects_rule(rule));
            rules.map(move |rule| Acl { pattern: pattern.clone(), rule }).collect::<Vec<_>>()
        });
        acls.collect()
    }

    async fn change_acls(
        &self,
        pattern: &ResourcePattern,
        change: impl Fn(&mut AclDocument),
    ) -> Result<(), AccessError> {
        let name = document_name(pattern);
        let next = |image: &MetadataImage| {
            let found = image.document(ACL, &name).map(|found| serde_json::from_slice(&found.bytes));
            // Entries that this broker can't read must not be replaced, because they may deny something.
            let found = found.transpose().map_err(|_| AccessError::Unreadable)?;
            let before = found.unwrap_or_else(|| AclDocument { pattern: pattern.clone(), rules: Vec::new() });
            let mut after = before.clone();
            change(&mut after);
            let bytes = || serde_json::to_vec(&after).expect("strings are JSON");
            Ok((after != before).then(|| (!after.rules.is_empty()).then(bytes)))
        };
        self.change_document(ACL, &name, next).await
    }

    /// Sets or deletes a user's credential.
    pub(crate) async fn change_credential(
        &self,
        name: &str,
        mechanism: ScramMechanism,
        credential: Option<ScramCredential>,
    ) -> Result<(), AccessError> {
        if !(1..=DOCUMENT_NAME_BYTES_MAX).contains(&name.len()) {
            return Err(AccessError::UserName);
        }
        let next = |image: &MetadataImage| {
            let mut user = User::find(image, name).unwrap_or_default();
            match &credential {
                Some(credential) => drop(user.scram.insert(mechanism, credential.clone())),
                None => drop(user.scram.remove(&mechanism).ok_or(AccessError::UnknownCredential)?),
            }
            Ok(Some((!user.scram.is_empty()).then(|| user.to_bytes())))
        };
        self.change_document(USER, name, next).await
    }

    /// Deletes a user with all credentials. Returns false if there was none.
    pub(crate) async fn delete_user(&self, name: &str) -> Result<bool, AccessError> {
        let is_known = self.metadata.image().document(USER, name).is_some();
        self.change_document(USER, name, |_| Ok(Some(None))).await?;
        Ok(is_known)
    }

    /// Changes a document. `next` gets the newest image, and returns `Some(Some(bytes))` to write the document,
    /// `Some(None)` to delete it, or `None` to leave it as it is. If another change comes first, `next` is called
    /// again.
    pub(super) async fn change_document(
        &self,
        kind: &str,
        name: &str,
        next: impl Fn(&MetadataImage) -> Result<Option<Option<Vec<u8>>>, AccessError>,
    ) -> Result<(), AccessError> {
        for _ in 0..ATTEMPTS_MAX {
            let image = self.metadata.image();
            let version = image.document(kind, name).map_or(0, |document| document.version);
            let changed = match next(&image)? {
                None => return Ok(()),
                Some(None) if version == 0 => return Ok(()),
                Some(None) => self.metadata.delete_document(kind, name, Some(version)).await,
                Some(Some(bytes)) => {
                    self.metadata.put_document(kind, name, bytes, Some(version)).await.map(drop)
                }
            };
            match changed {
                Err(ProposeError::Rejected(
                    Rejection::DocumentVersion { .. } | Rejection::UnknownDocument { .. },
                )) => {}
                other => return Ok(other?),
            }
        }
        Err(AccessError::Contended)
    }
}
