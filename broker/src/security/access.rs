//! Decides whether a client may do something, by the access control entries in the metadata and the broker's
//! configuration.

use std::collections::HashSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::acl::{AclRule, CLUSTER_NAME, Operation, ResourcePattern, ResourceType};
use super::authorizer::{AclIndex, Decision, Subject};
use super::per_image::PerImage;
use crate::config::BrokerConfig;
use crate::ids::Principal;
use crate::metadata::{MetadataImage, SCHEMAS_TOPIC};

/// The principal of the node's schema registry. No access control entry keeps it from its topic.
pub const REGISTRY_PRINCIPAL: &str = "Registry:schemas";
/// The principal with which a node locks a dead letter topic for a replay. No access control entry keeps it from a group.
pub const REPLAY_LOCK_PRINCIPAL: &str = "Replay:lock";

/// The kind of document that holds the rules of a resource pattern. Its name is the pattern's hash.
pub(crate) const ACL: &str = "acl";

/// The rules of one resource pattern, as the metadata keeps them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AclDocument {
    pub(crate) pattern: ResourcePattern,
    pub(crate) rules: Vec<AclRule>,
}

impl AclDocument {
    /// Returns the rules of every pattern.
    pub(crate) fn all(image: &MetadataImage) -> impl Iterator<Item = Self> {
        image.documents(ACL).filter_map(|(name, document)| match serde_json::from_slice(&document.bytes) {
            Ok(document) => Some(document),
            Err(error) => {
                tracing::error!(name, %error, "can't read access control entries: they are not applied");
                None
            }
        })
    }
}

/// Something that a client needs permission for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    Cluster,
    TransactionalId(&'a str),
    Pipeline(&'a str),
    Secret(&'a str),
    /// A path below a directory of `plugin.files.dirs` or `plugin.write.dirs`. That of a directory ends with a slash.
    File(&'a str),
    /// A scheme, a host and perhaps a port, as a plugin is granted them.
    Host(&'a str),
    /// A subject of the schema registry.
    Subject(&'a str),
}

impl<'a> Resource<'a> {
    pub fn resource_type(self) -> ResourceType {
        match self {
            Self::Topic(_) => ResourceType::Topic,
            Self::Group(_) => ResourceType::Group,
            Self::Cluster => ResourceType::Cluster,
            Self::TransactionalId(_) => ResourceType::TransactionalId,
            Self::Pipeline(_) => ResourceType::Pipeline,
            Self::Secret(_) => ResourceType::Secret,
            Self::File(_) => ResourceType::File,
            Self::Host(_) => ResourceType::Host,
            Self::Subject(_) => ResourceType::Subject,
        }
    }

    fn name(self) -> &'a str {
        match self {
            Self::Topic(name) | Self::Group(name) | Self::TransactionalId(name) | Self::Subject(name) => name,
            Self::Pipeline(name) | Self::Secret(name) | Self::File(name) | Self::Host(name) => name,
            Self::Cluster => CLUSTER_NAME,
        }
    }
}

/// The authorizer of a broker.
pub(crate) struct Access {
    /// Without `authorizer.class.name`, everyone may do everything.
    pub(crate) is_enabled: bool,
    /// `allow.everyone.if.no.acl.found`
    allows_without_entry: bool,
    super_users: HashSet<String>,
    index: PerImage<AclIndex>,
}

impl Access {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        Self {
            is_enabled: config.has_authorizer(),
            allows_without_entry: config.allow_everyone_if_no_acl_found,
            super_users: config.super_users().map(str::to_owned).collect(),
            index: PerImage::new(ACL),
        }
    }

    pub(crate) fn team_of(&self, image: &Arc<MetadataImage>, user: &Principal) -> Principal {
        self.index(image).team_of(user)
    }

    /// True if the client may do this.
    pub(crate) fn allows(
        &self,
        image: &Arc<MetadataImage>,
        subject: Subject<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        if !self.is_enabled || self.super_users.contains(subject.principal.as_str()) {
            return true;
        }
        let index = self.index(image);
        let decision = match resource {
            Resource::Subject(name) => decide_on_subject(&index, subject, operation, name),
            _ => index.decide(subject, operation, resource.resource_type(), resource.name()),
        };
        let is_schemas = resource == Resource::Topic(SCHEMAS_TOPIC);
        let is_lock = subject.is_internal && subject.principal.as_str() == REPLAY_LOCK_PRINCIPAL;
        let is_allowed = match decision {
            _ if is_lock => matches!(resource, Resource::Group(_)),
            _ if is_schemas && subject.is_internal && subject.principal.as_str() == REGISTRY_PRINCIPAL => {
                true
            }
            // A client that changes this topic gets around the entries of all subjects. No wildcard allows that.
            Decision::Allowed | Decision::NoEntry
                if is_schemas && is_change(operation) && !subject.is_internal =>
            {
                let is_given = decision == Decision::Allowed || self.allows_without_entry;
                index.names_topic(subject, operation, SCHEMAS_TOPIC)
                    || (is_given && self.allows(image, subject, Operation::Alter, Resource::Cluster))
            }
            Decision::Allowed => true,
            // The pipeline's file grants this, and the user who applied the file had the permission.
            Decision::NotAllowed | Decision::NoEntry if subject.is_internal => true,
            Decision::Denied | Decision::NotAllowed => false,
            Decision::NoEntry => self.is_free(resource.resource_type()),
        };
        if !is_allowed {
            let (resource_type, name) = (resource.resource_type(), resource.name());
            let Subject { principal, host, .. } = subject;
            tracing::debug!(%principal, %host, %operation, %resource_type, name, "denied");
        }
        is_allowed
    }

    /// Returns true if the client may do this on at least one resource of this type. The resource need not exist.
    pub(crate) fn allows_any(
        &self,
        image: &Arc<MetadataImage>,
        subject: Subject<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        if !self.is_enabled || subject.is_internal || self.super_users.contains(subject.principal.as_str()) {
            return true;
        }
        let index = self.index(image);
        // The empty name stands for a resource that no entry names. Only entries for all resources match it.
        let has_no_entry = || index.decide(subject, operation, resource_type, "") == Decision::NoEntry;
        (self.is_free(resource_type) && has_no_entry()) || index.allows_any(subject, operation, resource_type)
    }

    /// Returns true if everyone may use a resource of this type that no entry names. This never holds for pipelines and
    /// their grants: an operator who has closed the cluster with an entry does not expect that everyone can run code.
    fn is_free(&self, resource_type: ResourceType) -> bool {
        self.allows_without_entry && (resource_type.is_in_kafka() || resource_type == ResourceType::Subject)
    }

    fn index(&self, image: &Arc<MetadataImage>) -> Arc<AclIndex> {
        self.index.get(image, |image| {
            let documents: Vec<_> = AclDocument::all(image).collect();
            AclIndex::new(documents.iter().map(|document| (&document.pattern, &document.rules[..])))
        })
    }
}

fn is_change(operation: Operation) -> bool {
    !matches!(operation, Operation::Read | Operation::Describe | Operation::DescribeConfigs)
}

/// Decides by the entries of a subject of the schema registry. `TOPIC-key` and `TOPIC-value` also have the entries
/// that allow something on their topic. A client that may write may also read: serializers look their schema up.
fn decide_on_subject(index: &AclIndex, client: Subject<'_>, operation: Operation, name: &str) -> Decision {
    let own = index.decide(client, operation, ResourceType::Subject, name);
    if matches!(own, Decision::Allowed | Decision::Denied) {
        return own;
    }
    let decide = |resource_type, name| match index.decide(client, operation, resource_type, name) {
        Decision::NotAllowed if operation == Operation::Read => {
            index.decide(client, Operation::Write, resource_type, name)
        }
        decision => decision,
    };
    let topic = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"));
    match (decide(ResourceType::Subject, name), topic.map(|topic| decide(ResourceType::Topic, topic))) {
        (Decision::Allowed, _) | (_, Some(Decision::Allowed)) => Decision::Allowed,
        (Decision::NoEntry, None | Some(Decision::NoEntry)) => Decision::NoEntry,
        _ => Decision::NotAllowed,
    }
}

#[cfg(test)]
mod tests {
    use super::super::acl::{EVERYONE, PatternType, Permission, WILDCARD};
    use super::*;
    use crate::ids::Principal;
    use crate::metadata::Command;

    /// Returns an image in which everyone is denied this on a topic, or on all topics.
    fn denying(operation: Operation, topic: &str) -> Arc<MetadataImage> {
        let pattern = ResourcePattern {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            name: topic.to_owned(),
        };
        let (principal, host) = (EVERYONE.to_owned(), WILDCARD.to_owned());
        let rules = vec![AclRule { principal, host, operation, permission: Permission::Deny }];
        let put = Command::PutDocument {
            kind: ACL.to_owned(),
            name: "entries".to_owned(),
            bytes: serde_json::to_vec(&AclDocument { pattern, rules }).unwrap(),
            expected_version: None,
        };
        Arc::new(MetadataImage::default().after(&put).unwrap().0)
    }

    /// Checks alice's permission. Each entry is `PERMISSION OPERATION TYPE NAME`, and is for her.
    #[track_caller]
    fn check(entries: &[&str], operation: Operation, resource: Resource<'_>, expected: bool) {
        let mut image = MetadataImage::default();
        for entry in entries {
            let words: Vec<&str> = entry.split(' ').collect();
            let (resource_type, name) = (words[2].parse().unwrap(), words[3].to_owned());
            let pattern = ResourcePattern { resource_type, pattern_type: PatternType::Literal, name };
            let (permission, operation) = (words[0].parse().unwrap(), words[1].parse().unwrap());
            let (principal, host) = ("User:alice".to_owned(), WILDCARD.to_owned());
            let rules = vec![AclRule { principal, host, operation, permission }];
            let bytes = serde_json::to_vec(&AclDocument { pattern, rules }).unwrap();
            let (kind, name) = (ACL.to_owned(), (*entry).to_owned());
            image =
                image.after(&Command::PutDocument { kind, name, bytes, expected_version: None }).unwrap().0;
        }
        let config = BrokerConfig::from_flags(&[("authorizer.class.name", "StandardAuthorizer")]).unwrap();
        let (principal, host) = (Principal::user("alice"), std::net::IpAddr::from([10, 0, 0, 7]));
        let subject = Subject { principal: &principal, host, is_internal: false };
        assert_eq!(Access::new(&config).allows(&Arc::new(image), subject, operation, resource), expected);
    }

    #[test]
    fn a_subject_has_the_permissions_of_its_topic_unless_an_entry_denies_them() {
        let value = Resource::Subject("orders-value");
        check(&[], Operation::Read, value, false);
        check(&["allow read topic orders"], Operation::Read, value, true);
        check(&["allow read topic orders"], Operation::Write, value, false);
        check(&["allow write topic orders"], Operation::Read, Resource::Subject("orders-key"), true);
        check(&["allow all topic *"], Operation::Read, Resource::Subject("orders"), false);
        check(&["allow write subject orders"], Operation::Read, Resource::Subject("orders"), true);
        check(&["allow write topic orders", "deny write subject *"], Operation::Write, value, false);
        check(&["allow write topic orders", "deny write subject *"], Operation::Read, value, true);
    }

    #[test]
    fn no_wildcard_allows_changes_of_the_schemas_topic() {
        let topic = Resource::Topic(SCHEMAS_TOPIC);
        check(&["allow all topic *"], Operation::Read, topic, true);
        check(&["allow all topic *"], Operation::Write, topic, false);
        check(&["allow all topic *"], Operation::Delete, topic, false);
        check(&["allow write topic _schemas"], Operation::Write, topic, true);
        check(&["allow all topic *", "allow alter cluster kafka-cluster"], Operation::Write, topic, true);
    }

    /// Regression: with `allow.everyone.if.no.acl.found`, `allows_any` was true even if an entry is for all topics.
    #[test]
    fn some_topic_is_free_unless_entries_are_about_all() {
        let flags =
            [("authorizer.class.name", "StandardAuthorizer"), ("allow.everyone.if.no.acl.found", "true")];
        let config = BrokerConfig::from_flags(&flags).unwrap();
        let principal = Principal::user("alice");
        let subject = Subject {
            principal: &principal,
            host: std::net::IpAddr::from([10, 0, 0, 7]),
            is_internal: false,
        };
        let may_write_some =
            |image| Access::new(&config).allows_any(&image, subject, Operation::Write, ResourceType::Topic);
        assert!(may_write_some(Arc::default()));
        assert!(may_write_some(denying(Operation::Write, "orders")));
        assert!(!may_write_some(denying(Operation::Write, WILDCARD)));
        assert!(!may_write_some(denying(Operation::Read, WILDCARD)), "all topics have an entry");
        let pipeline = Resource::Pipeline("p");
        assert!(!Access::new(&config).allows(&Arc::default(), subject, Operation::Alter, pipeline));
    }
}
