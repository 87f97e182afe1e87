//! The options of `kafka-acls.sh`, and the access control entries that they stand for. If options are repeated, there
//! is an entry for each combination of their values.

use clap::{Args, ValueEnum};
use millstream_api::acls::{
    AclEntry, AclRule, AclSelection, Operation, PatternType, Permission, ResourcePattern, ResourceType,
    SelectedPatterns,
};
use millstream_auth::acl::{CLUSTER_NAME, WILDCARD, is_host};

use crate::terminal::failure::Failure;

#[derive(Debug, Default, Args)]
pub(super) struct ResourceArgs {
    /// A topic, or * for all; may be repeated
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,

    /// A consumer group, or * for all; may be repeated
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,

    /// The cluster
    #[arg(long)]
    cluster: bool,

    /// A transactional id, or * for all; may be repeated
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,

    /// A delegation token, or * for all; may be repeated
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,

    /// A principal as a resource, for tokens of others; may be repeated
    #[arg(long, value_name = "PRINCIPAL")]
    user_principal: Vec<String>,

    /// A pipeline, or * for all; may be repeated
    #[arg(long, value_name = "PIPELINE")]
    pipeline: Vec<String>,

    /// A secret that plugins may be granted, or * for all; may be repeated
    #[arg(long, value_name = "NAME")]
    secret: Vec<String>,

    /// A file that plugins may be granted, by its path below plugin.files.dirs; a directory, as DIR/; or * for all; may be repeated
    #[arg(long, value_name = "PATH")]
    file: Vec<String>,

    /// A host that plugins may be granted, like `https://api.example.com`, or * for all; may be repeated
    #[arg(long, value_name = "URL")]
    host: Vec<String>,

    /// A subject of the schema registry, or * for all; may be repeated
    #[arg(long, value_name = "SUBJECT")]
    subject: Vec<String>,

    /// `literal`: a name stands for itself. `prefixed`: it stands for all names that begin with it. Lists and removals
    /// also take `any` (both types) and `match` (all entries that apply to the name) [default: literal; any for lists]
    #[arg(long, value_name = "TYPE")]
    resource_pattern_type: Option<PatternArg>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum PatternArg {
    Literal,
    Prefixed,
    Match,
    Any,
}

#[derive(Debug, Default, Args)]
pub(super) struct EntryArgs {
    /// Allow this principal, like User:alice, or User:* for everyone; may be repeated
    #[arg(long, value_name = "PRINCIPAL")]
    allow_principal: Vec<String>,

    /// Deny this principal, whatever other entries allow; may be repeated
    #[arg(long, value_name = "PRINCIPAL")]
    deny_principal: Vec<String>,

    /// Allow only clients from this IP address or network, like 10.0.0.0/8; may be repeated [default: all]
    #[arg(long, value_name = "HOST", requires = "allow_principal")]
    allow_host: Vec<String>,

    /// Deny only clients from this IP address or network, like 10.0.0.0/8; may be repeated [default: all]
    #[arg(long, value_name = "HOST", requires = "deny_principal")]
    deny_host: Vec<String>,

    /// An operation, like read, write, create or describe; may be repeated [default: all]
    #[arg(long, value_name = "OPERATION")]
    operation: Vec<Operation>,

    /// All that a producer needs: WRITE, DESCRIBE and CREATE on the topics, WRITE and DESCRIBE on the transactional ids
    #[arg(long, requires = "topic", conflicts_with = "operation")]
    producer: bool,

    /// With --producer: also IDEMPOTENT_WRITE on the cluster, for clients older than Kafka 2.8
    #[arg(long, requires = "producer")]
    idempotent: bool,

    /// All that a consumer needs: READ and DESCRIBE on the topics, READ on the groups
    #[arg(long, requires_all = ["topic", "group"], conflicts_with = "operation")]
    consumer: bool,
}

type Resource = (ResourceType, String);

impl ResourceArgs {
    fn resources(&self) -> Vec<Resource> {
        let cluster = if self.cluster { vec![CLUSTER_NAME.to_owned()] } else { Vec::new() };
        let of_types = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::Cluster, &cluster),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::DelegationToken, &self.delegation_token),
            (ResourceType::User, &self.user_principal),
            (ResourceType::Pipeline, &self.pipeline),
            (ResourceType::Secret, &self.secret),
            (ResourceType::File, &self.file),
            (ResourceType::Host, &self.host),
            (ResourceType::Subject, &self.subject),
        ];
        let named = |(resource_type, names): (ResourceType, &Vec<String>)| {
            names.iter().map(|name| (resource_type, name.clone())).collect::<Vec<_>>()
        };
        of_types.into_iter().flat_map(named).collect()
    }
}

impl EntryArgs {
    /// Returns the resources, each with the operations that --producer, --consumer or --operation select.
    fn operations(&self, resources: Vec<Resource>) -> Vec<(Resource, Vec<Operation>)> {
        if !self.producer && !self.consumer {
            let operations =
                if self.operation.is_empty() { vec![Operation::All] } else { self.operation.clone() };
            return resources.into_iter().map(|resource| (resource, operations.clone())).collect();
        }
        let mut found = Vec::new();
        for resource in resources {
            use Operation::{Create, Describe, Read, Write};
            let operations = match (resource.0, self.producer, self.consumer) {
                (ResourceType::Topic, true, true) => vec![Write, Describe, Create, Read],
                (ResourceType::Topic, true, false) => vec![Write, Describe, Create],
                (ResourceType::Topic, false, _) => vec![Read, Describe],
                (ResourceType::TransactionalId, true, _) => vec![Write, Describe],
                (ResourceType::Group, _, true) => vec![Read],
                _ => Vec::new(),
            };
            found.push((resource, operations));
        }
        if self.idempotent {
            let cluster = (ResourceType::Cluster, CLUSTER_NAME.to_owned());
            found.push((cluster, vec![Operation::IdempotentWrite]));
        }
        found
    }

    /// Returns the principals, each with a host and the permission.
    fn clients(&self) -> Vec<(String, Option<String>, Permission)> {
        let allowed = (&self.allow_principal, &self.allow_host, Permission::Allow);
        let denied = (&self.deny_principal, &self.deny_host, Permission::Deny);
        let mut clients = Vec::new();
        for (principals, hosts, permission) in [allowed, denied] {
            for principal in principals {
                clients.extend(each_or_any(hosts).map(|host| (principal.clone(), host, permission)));
            }
        }
        clients
    }
}

/// Returns the entries that the options add.
pub(super) fn added(resources: &ResourceArgs, entries: &EntryArgs) -> Result<Vec<AclEntry>, Failure> {
    let pattern_type = match resources.resource_pattern_type {
        None | Some(PatternArg::Literal) => PatternType::Literal,
        Some(PatternArg::Prefixed) => PatternType::Prefixed,
        Some(PatternArg::Match | PatternArg::Any) => {
            return Err(Failure::usage("an entry has --resource-pattern-type literal or prefixed"));
        }
    };
    let clients = entries.clients();
    if clients.is_empty() {
        return Err(Failure::usage(
            "name at least one --allow-principal or --deny-principal, like User:alice",
        ));
    }
    let operations = entries.operations(resources.resources());
    if operations.is_empty() {
        return Err(Failure::usage(
            "name at least one resource: --topic, --group, --cluster, --transactional-id, --subject, --pipeline, --secret, --file or --host",
        ));
    }
    let mut added = Vec::new();
    for ((resource_type, name), operations) in operations {
        let known = Operation::of(resource_type);
        if let Some(unknown) = operations.iter().find(|one| **one != Operation::All && !known.contains(one)) {
            let known = known.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            return Err(Failure::Usage(format!(
                "{resource_type} has no operation {unknown}; valid are ALL, {known}"
            )));
        }
        // The cluster has only one name, so its pattern is always literal.
        let is_cluster = resource_type == ResourceType::Cluster;
        let pattern_type = if is_cluster { PatternType::Literal } else { pattern_type };
        let pattern = ResourcePattern { resource_type, pattern_type, name };
        for (principal, host, permission) in &clients {
            let rule = |operation: &Operation| AclRule {
                principal: principal.clone(),
                host: host.clone().unwrap_or_else(|| WILDCARD.to_owned()),
                operation: *operation,
                permission: *permission,
            };
            let rules = operations.iter().map(rule);
            added.extend(rules.map(|rule| AclEntry { pattern: pattern.clone(), rule }));
        }
    }
    Ok(added)
}

/// Refuses hosts that match no client. `acl remove` accepts them, because `kafka-acls.sh` can add such entries.
pub(super) fn check_hosts(entries: &EntryArgs) -> Result<(), Failure> {
    let mut hosts = entries.allow_host.iter().chain(&entries.deny_host);
    match hosts.find(|host| !is_host(host)) {
        Some(host) => Err(Failure::Usage(format!(
            "no client comes from the host {host:?}, because names are not looked up: write an IP address, a network \
             like 10.0.0.0/8, or * for every host"
        ))),
        None => Ok(()),
    }
}

/// Returns the selections of the entries that the options remove. A missing option selects everything. In
/// `kafka-acls.sh`, a missing operation selects only entries for the operation ALL.
pub(super) fn removed(resources: &ResourceArgs, entries: &EntryArgs) -> Result<Vec<AclSelection>, Failure> {
    if entries.producer || entries.consumer {
        let added = added(resources, entries)?;
        return Ok(added.into_iter().map(exactly).collect());
    }
    let clients: Vec<AclSelection> = entries.clients().into_iter().map(of_client).collect();
    let clients = if clients.is_empty() { vec![AclSelection::default()] } else { clients };
    let mut selections = Vec::new();
    for selection in of_resources(resources, PatternArg::Literal) {
        for AclSelection { principal, host, permission, .. } in clients.clone() {
            let selection = AclSelection { principal, host, permission, ..selection.clone() };
            let operations = each_or_any(&entries.operation);
            selections.extend(operations.map(|operation| AclSelection { operation, ..selection.clone() }));
        }
    }
    Ok(selections)
}

/// Returns the selections of the entries that a list shows.
pub(super) fn listed(resources: &ResourceArgs, principals: &[String]) -> Vec<AclSelection> {
    let of_principals = |selection: AclSelection| {
        each_or_any(principals).map(move |principal| AclSelection { principal, ..selection.clone() })
    };
    of_resources(resources, PatternArg::Any).into_iter().flat_map(of_principals).collect()
}

/// Returns the values of a repeated option, or only `None` if the option is not given.
fn each_or_any<T: Clone>(values: &[T]) -> impl Iterator<Item = Option<T>> {
    values.iter().cloned().map(Some).chain(values.is_empty().then_some(None))
}

/// Returns a selection for each resource, or one for all if the options name none.
fn of_resources(args: &ResourceArgs, default: PatternArg) -> Vec<AclSelection> {
    let selected = |pattern| match pattern {
        PatternArg::Literal => SelectedPatterns::Literal,
        PatternArg::Prefixed => SelectedPatterns::Prefixed,
        PatternArg::Match => SelectedPatterns::Match,
        PatternArg::Any => SelectedPatterns::Any,
    };
    let resources = args.resources();
    if resources.is_empty() {
        let pattern_type = selected(args.resource_pattern_type.unwrap_or(PatternArg::Any));
        return vec![AclSelection { pattern_type, ..AclSelection::default() }];
    }
    let pattern_type = selected(args.resource_pattern_type.unwrap_or(default));
    let selection = |(resource_type, name)| AclSelection {
        resource_type: Some(resource_type),
        pattern_type,
        name: Some(name),
        ..AclSelection::default()
    };
    resources.into_iter().map(selection).collect()
}

fn of_client((principal, host, permission): (String, Option<String>, Permission)) -> AclSelection {
    AclSelection { principal: Some(principal), host, permission: Some(permission), ..AclSelection::default() }
}

/// Selects only this entry.
fn exactly(AclEntry { pattern, rule }: AclEntry) -> AclSelection {
    AclSelection {
        resource_type: Some(pattern.resource_type),
        pattern_type: match pattern.pattern_type {
            PatternType::Literal => SelectedPatterns::Literal,
            PatternType::Prefixed => SelectedPatterns::Prefixed,
        },
        name: Some(pattern.name),
        principal: Some(rule.principal),
        host: Some(rule.host),
        operation: Some(rule.operation),
        permission: Some(rule.permission),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Options {
        #[command(flatten)]
        resources: ResourceArgs,
        #[command(flatten)]
        entries: EntryArgs,
    }

    fn parse(options: &str) -> Options {
        Options::try_parse_from(["acl"].into_iter().chain(options.split_whitespace())).unwrap()
    }

    #[track_caller]
    fn check_added(options: &str, expected: &[&str]) {
        let Options { resources, entries } = parse(options);
        let found: Vec<String> =
            added(&resources, &entries).unwrap().iter().map(ToString::to_string).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn options_are_combined_as_in_kafka_acls() {
        check_added(
            "--allow-principal User:alice --operation read --topic ord --resource-pattern-type prefixed --group g",
            &[
                "ALLOW User:alice from * READ on PREFIXED TOPIC \"ord\"",
                "ALLOW User:alice from * READ on PREFIXED GROUP \"g\"",
            ],
        );
        check_added(
            "--deny-principal User:bob --deny-host 10.0.0.1 --deny-host 10.0.0.2 --cluster",
            &[
                "DENY User:bob from 10.0.0.1 ALL on LITERAL CLUSTER \"kafka-cluster\"",
                "DENY User:bob from 10.0.0.2 ALL on LITERAL CLUSTER \"kafka-cluster\"",
            ],
        );
    }

    #[test]
    fn the_conveniences_are_those_of_kafka_acls() {
        check_added(
            "--allow-principal User:p --producer --idempotent --topic t",
            &[
                "ALLOW User:p from * WRITE on LITERAL TOPIC \"t\"",
                "ALLOW User:p from * DESCRIBE on LITERAL TOPIC \"t\"",
                "ALLOW User:p from * CREATE on LITERAL TOPIC \"t\"",
                "ALLOW User:p from * IDEMPOTENT_WRITE on LITERAL CLUSTER \"kafka-cluster\"",
            ],
        );
        check_added(
            "--allow-principal User:c --consumer --topic t --group g",
            &[
                "ALLOW User:c from * READ on LITERAL TOPIC \"t\"",
                "ALLOW User:c from * DESCRIBE on LITERAL TOPIC \"t\"",
                "ALLOW User:c from * READ on LITERAL GROUP \"g\"",
            ],
        );
    }

    #[test]
    fn incomplete_options_are_refused() {
        for (options, word) in [
            ("--topic t", "--allow-principal"),
            ("--allow-principal User:a", "--topic"),
            ("--allow-principal User:a --topic t --resource-pattern-type match", "prefixed"),
            ("--allow-principal User:a --group g --operation write", "GROUP has no operation WRITE"),
        ] {
            let Options { resources, entries } = parse(options);
            let refused = added(&resources, &entries).unwrap_err().to_string();
            assert!(refused.contains(word), "{options}: {refused}");
        }
    }

    /// Symptom: an entry that denied a host by its name was added, and denied nothing. Cause: only addresses are
    /// compared, as in Kafka, and nothing said so. Fix: `acl add` refuses such a host.
    #[test]
    fn a_host_that_no_client_comes_from_is_refused() {
        let check = |options: &str| check_hosts(&parse(options).entries).map_err(|error| error.to_string());
        for host in ["*", "10.0.0.1", "10.0.0.0/8", "::1"] {
            assert_eq!(check(&format!("--topic t --deny-principal User:a --deny-host {host}")), Ok(()));
        }
        for host in ["evil.example.org", "10.0.0.0/40"] {
            let refused =
                check(&format!("--topic t --deny-principal User:a --deny-host {host}")).unwrap_err();
            assert!(refused.contains(host) && refused.contains("IP address"), "{refused}");
        }
    }

    #[test]
    fn what_was_added_can_be_removed_and_listed() {
        for (options, less) in [
            ("--allow-principal User:a --topic t --operation read", "--allow-principal User:a"),
            ("--allow-principal User:a --topic t --operation read", "--topic t"),
            (
                "--allow-principal User:a --topic t --producer",
                "--allow-principal User:a --topic t --producer",
            ),
            ("--deny-principal User:a --cluster", "--cluster --operation all"),
        ] {
            let (add, remove) = (parse(options), parse(less));
            let selections = removed(&remove.resources, &remove.entries).unwrap();
            for entry in added(&add.resources, &add.entries).unwrap() {
                assert!(selections.iter().any(|selection| selection.selects(&entry)), "{less}: {entry}");
            }
        }
        let prefixed = parse("--allow-principal User:a --topic t --resource-pattern-type prefixed");
        let entry = &added(&prefixed.resources, &prefixed.entries).unwrap()[0];
        let selects = |selections: Vec<AclSelection>| selections.iter().any(|one| one.selects(entry));
        let topic = parse("--topic t").resources;
        assert!(
            selects(listed(&topic, &["User:a".to_owned()]))
                && !selects(listed(&topic, &["User:b".to_owned()]))
        );
        let remove = parse("--topic t");
        assert!(
            !selects(removed(&remove.resources, &remove.entries).unwrap()),
            "a name is literal by default"
        );
    }
}
