//! Decides what a client may do by the access control entries, as Kafka's StandardAuthorizer does. Pure.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use super::acl::{
    Acl, AclRule, EVERYONE, Operation, PatternType, Permission, ResourcePattern, ResourceType, WILDCARD,
};
use super::host_patterns;
use super::hosts::Hosts;
use crate::ids::Principal;

/// The client of a request, as access control entries name it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) host: IpAddr,
    /// True for the client of a pipeline on a node of the cluster.
    pub(crate) is_internal: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Allowed,
    /// An entry denies it.
    Denied,
    /// There are entries about the resource, but none that allows it.
    NotAllowed,
    /// No entry is about the resource.
    NoEntry,
}

/// All access control entries, by the resources that they are for.
#[derive(Debug, Default)]
pub(super) struct AclIndex {
    types: HashMap<ResourceType, Entries>,
    /// The entries of the type HOST, whose names are matched by other rules.
    hosts: Vec<(ResourcePattern, Entry)>,
    /// For each principal, the prefixes of pipelines on which an entry gives it ALTER.
    pipeline_prefixes: HashMap<String, BTreeSet<String>>,
}

#[derive(Debug, Default)]
struct Entries {
    literal: HashMap<String, Vec<Entry>>,
    prefixed: HashMap<String, Vec<Entry>>,
    /// The different lengths of the prefixes. `prefixed` is searched once for each length.
    prefix_lengths: BTreeSet<usize>,
}

#[derive(Debug)]
struct Entry {
    /// `None` stands for everyone.
    principal: Option<String>,
    hosts: Hosts,
    operation: Operation,
    permission: Permission,
}

impl AclIndex {
    pub(super) fn new<'a>(rules: impl Iterator<Item = (&'a ResourcePattern, &'a [AclRule])>) -> Self {
        let mut index = Self::default();
        for (pattern, rules) in rules {
            if pattern.resource_type == ResourceType::Host {
                index.hosts.extend(rules.iter().map(|rule| (pattern.clone(), Entry::new(rule))));
                continue;
            }
            if (pattern.resource_type, pattern.pattern_type)
                == (ResourceType::Pipeline, PatternType::Prefixed)
            {
                let allowing = rules.iter().filter(|rule| rule.permission == Permission::Allow);
                for rule in allowing.filter(|rule| rule.operation.implies(Operation::Alter)) {
                    index
                        .pipeline_prefixes
                        .entry(rule.principal.clone())
                        .or_default()
                        .insert(pattern.name.clone());
                }
            }
            let entries = index.types.entry(pattern.resource_type).or_default();
            let of_type = match pattern.pattern_type {
                PatternType::Literal => &mut entries.literal,
                PatternType::Prefixed => {
                    entries.prefix_lengths.insert(pattern.name.len());
                    &mut entries.prefixed
                }
            };
            of_type.entry(pattern.name.clone()).or_default().extend(rules.iter().map(Entry::new));
        }
        index
    }

    /// All prefixes must be equal, because one that several teams share must not make them one team.
    pub(super) fn team_of(&self, user: &Principal) -> Principal {
        match self.pipeline_prefixes.get(user.as_str()) {
            Some(prefixes) => Principal::new(&format!("Team:{prefixes:?}")),
            None => user.clone(),
        }
    }

    pub(super) fn decide(
        &self,
        subject: Subject<'_>,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Decision {
        if resource_type == ResourceType::Host {
            let hosts = self.hosts.iter();
            let matching =
                hosts.filter(|(pattern, entry)| host_patterns::applies(pattern, entry.permission, name));
            return decision(matching.map(|(_, entry)| entry), subject, operation);
        }
        let Some(entries) = self.types.get(&resource_type) else { return Decision::NoEntry };
        decision(entries.matching(name), subject, operation)
    }

    /// Returns true if an entry with exactly the name of the topic allows the client to do this.
    pub(super) fn names_topic(&self, subject: Subject<'_>, operation: Operation, topic: &str) -> bool {
        let entries = self.types.get(&ResourceType::Topic).and_then(|entries| entries.literal.get(topic));
        decision(entries.into_iter().flatten(), subject, operation) == Decision::Allowed
    }

    /// Returns true if an entry allows the client to do this on at least one resource of this type. The resource need
    /// not exist.
    pub(super) fn allows_any(
        &self,
        subject: Subject<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        let Some(entries) = self.types.get(&resource_type) else { return false };
        let decide = |entry: &Entry| entry.decides(subject, operation);
        let allows = |rules: &[Entry]| rules.iter().any(|entry| decide(entry) == Some(Permission::Allow));
        let is_denial = |entry: &Entry| decide(entry) == Some(Permission::Deny);
        let literal = entries
            .literal
            .iter()
            .any(|(name, rules)| allows(rules) && !entries.matching(name).any(is_denial));
        // Entries that deny a single name don't matter here: other names with the prefix are left.
        let of_all = || entries.literal.get(WILDCARD).into_iter().flatten();
        let prefixed = entries.prefixed.iter().any(|(prefix, rules)| {
            allows(rules) && !entries.with_prefixes_of(prefix).chain(of_all()).any(is_denial)
        });
        literal || prefixed
    }
}

/// Decides by the entries that match a resource.
fn decision<'a>(
    matching: impl Iterator<Item = &'a Entry>,
    subject: Subject<'_>,
    operation: Operation,
) -> Decision {
    let (mut has_entry, mut is_allowed) = (false, false);
    for entry in matching {
        has_entry = true;
        match entry.decides(subject, operation) {
            Some(Permission::Deny) => return Decision::Denied,
            Some(Permission::Allow) => is_allowed = true,
            None => {}
        }
    }
    match (is_allowed, has_entry) {
        (true, _) => Decision::Allowed,
        (false, true) => Decision::NotAllowed,
        (false, false) => Decision::NoEntry,
    }
}

impl Entries {
    fn matching<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Entry> {
        let literal = self.literal.get(name).into_iter().flatten();
        let of_all = if name == WILDCARD { None } else { self.literal.get(WILDCARD) };
        literal.chain(of_all.into_iter().flatten()).chain(self.with_prefixes_of(name))
    }

    fn with_prefixes_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Entry> {
        let prefixes = self.prefix_lengths.range(..=name.len()).filter_map(move |&length| name.get(..length));
        prefixes.filter_map(|prefix| self.prefixed.get(prefix)).flatten()
    }
}

impl Entry {
    fn new(rule: &AclRule) -> Self {
        Self {
            principal: (rule.principal != EVERYONE).then(|| rule.principal.clone()),
            hosts: Hosts::parse(&rule.host),
            operation: rule.operation,
            permission: rule.permission,
        }
    }

    /// Returns the entry's permission, or `None` if the entry is for another client or operation.
    fn decides(&self, subject: Subject<'_>, operation: Operation) -> Option<Permission> {
        let is_principal = self.principal.as_deref().is_none_or(|name| name == subject.principal.as_str());
        let is_operation = match self.permission {
            // An entry denies only the operation that it names: a client that may not read may still describe.
            Permission::Deny => matches!(self.operation, Operation::All) || self.operation == operation,
            Permission::Allow => self.operation.implies(operation),
        };
        (is_principal && self.hosts.has(subject.host) && is_operation).then_some(self.permission)
    }
}

/// Groups entries by their patterns, each once.
pub(crate) fn by_pattern(acls: Vec<Acl>) -> HashMap<ResourcePattern, Vec<AclRule>> {
    let mut patterns: HashMap<ResourcePattern, Vec<AclRule>> = HashMap::new();
    let mut seen = HashSet::new();
    for acl in acls {
        if seen.insert(acl.clone()) {
            patterns.entry(acl.pattern).or_default().push(acl.rule);
        }
    }
    patterns
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `allow|deny PRINCIPAL HOST OPERATION PATTERN`; a pattern that ends with `%` is a prefix.
    fn index(rules: &[&str]) -> AclIndex {
        let parsed = rules.iter().map(|text| {
            let words: Vec<&str> = text.split(' ').collect();
            let [permission, principal, host, operation, name] = words[..] else { panic!("{text}") };
            let (name, pattern_type) = match name.strip_suffix('%') {
                Some(prefix) => (prefix, PatternType::Prefixed),
                None => (name, PatternType::Literal),
            };
            let pattern =
                ResourcePattern { resource_type: ResourceType::Topic, pattern_type, name: name.to_owned() };
            let rule = AclRule {
                principal: format!("User:{principal}"),
                host: host.to_owned(),
                operation: operation.parse().unwrap(),
                permission: permission.parse().unwrap(),
            };
            Acl { pattern, rule }
        });
        let patterns = by_pattern(parsed.collect());
        AclIndex::new(patterns.iter().map(|(pattern, rules)| (pattern, &rules[..])))
    }

    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 7));

    fn decide(rules: &[&str], principal: &str, operation: Operation, topic: &str) -> Decision {
        let principal = Principal::new(&format!("User:{principal}"));
        let subject = Subject { principal: &principal, host: HOST, is_internal: false };
        index(rules).decide(subject, operation, ResourceType::Topic, topic)
    }

    #[test]
    fn a_client_may_do_what_an_entry_allows() {
        use Decision::{Allowed, NoEntry, NotAllowed};
        let rules = &[
            "allow alice * read orders",
            "allow bob 10.0.0.7 write orders",
            "allow bob 10.0.0.8 alter orders",
        ];
        for (principal, operation, topic, expected) in [
            ("alice", Operation::Read, "orders", Allowed),
            ("alice", Operation::Describe, "orders", Allowed),
            ("alice", Operation::Write, "orders", NotAllowed),
            ("alice", Operation::Read, "order", NoEntry),
            ("bob", Operation::Write, "orders", Allowed),
            ("bob", Operation::Alter, "orders", NotAllowed),
            ("carol", Operation::Read, "orders", NotAllowed),
        ] {
            assert_eq!(
                decide(rules, principal, operation, topic),
                expected,
                "{principal} {operation} {topic}"
            );
        }
    }

    #[test]
    fn deny_comes_before_allow_wherever_it_is() {
        let rules = &["allow * * all *", "deny mallory * read or%", "deny mallory 10.0.0.0/8 all orders"];
        let denied = |operation, topic| decide(rules, "mallory", operation, topic) == Decision::Denied;
        assert!(denied(Operation::Read, "oranges") && denied(Operation::Write, "orders"));
        assert!(!denied(Operation::Write, "oranges"));
        assert!(!denied(Operation::Describe, "oranges"), "it is READ that is denied");
        assert_eq!(decide(rules, "alice", Operation::Read, "orders"), Decision::Allowed);
    }

    #[test]
    fn a_prefix_matches_whole_characters() {
        let rules = &["allow alice * read or%", "allow alice * read größe%"];
        assert_eq!(decide(rules, "alice", Operation::Read, "or"), Decision::Allowed);
        assert_eq!(decide(rules, "alice", Operation::Read, "o"), Decision::NoEntry);
        assert_eq!(decide(rules, "alice", Operation::Read, "größen"), Decision::Allowed);
        assert_eq!(decide(rules, "alice", Operation::Read, "grünes"), Decision::NoEntry);
    }

    #[test]
    fn any_resource_is_one_that_no_entry_denies() {
        let allows_any = |rules: &[&str]| {
            let principal = Principal::new("User:alice");
            let subject = Subject { principal: &principal, host: HOST, is_internal: false };
            index(rules).allows_any(subject, Operation::Write, ResourceType::Topic)
        };
        assert!(!allows_any(&[]));
        assert!(!allows_any(&["allow alice * read a", "allow bob * write a"]));
        assert!(allows_any(&["allow alice * write a"]));
        assert!(!allows_any(&["allow alice * write a", "deny alice * write a"]));
        assert!(!allows_any(&["allow alice * write ab%", "deny alice * all a%"]));
        assert!(allows_any(&["allow alice * write a%", "deny alice * all ab%"]));
        assert!(allows_any(&["allow alice * write a%", "deny alice * all a"]));
        assert!(!allows_any(&["allow alice * write a%", "deny * * write *"]));
    }
}
