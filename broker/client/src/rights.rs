//! Finds all rights that a client lacks in a cluster, and writes the commands that grant them.

mod probes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_auth::acl::{Operation, ResourceType};

use self::probes::Operations;
use crate::backoff::retry;
use crate::cluster::Cluster;
use crate::config::RETRY_TIMEOUT;
use crate::error::{ClientError, with_causes};
use crate::socket::SocketConnector;

const CLIENT_ID: &str = "millstream-rights";

/// Completes a prefix to a name that the brokers can be asked about.
const PROBE_SUFFIX: &str = "rights-check";

/// The name of a topic, a group or a transactional id, or the beginning of many names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceName {
    Exact(String),
    Prefix(String),
}

/// Operations on resources.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rights(BTreeMap<(ResourceType, ResourceName), Operations>);

impl Rights {
    /// `Create` is not needed for a topic that exists.
    pub fn topic(&mut self, name: ResourceName, operations: &[Operation]) {
        self.add(ResourceType::Topic, name, operations);
    }

    pub fn group(&mut self, name: ResourceName, operations: &[Operation]) {
        self.add(ResourceType::Group, name, operations);
    }

    pub fn transactional_id(&mut self, name: ResourceName) {
        self.add(ResourceType::TransactionalId, name, &[Operation::Write]);
    }

    /// True if one of the resources has this operation.
    pub fn includes(&self, operation: Operation) -> bool {
        self.0.values().any(|operations| operations.contains(&operation))
    }

    pub fn has_topic(&self, name: ResourceName) -> bool {
        self.0.contains_key(&(ResourceType::Topic, name))
    }

    fn add(&mut self, kind: ResourceType, name: ResourceName, operations: &[Operation]) {
        self.0.entry((kind, name)).or_default().extend(operations);
    }
}

/// The reason why stages can't start in a cluster. The message is complete, with the remedy.
#[derive(Debug, thiserror::Error)]
pub enum RightsError {
    #[error("{}", missing_text(rights, principal.as_deref(), bootstrap))]
    Missing {
        rights: Rights,
        /// None if the brokers take the principal from a token or a certificate.
        principal: Option<String>,
        bootstrap: String,
    },
    #[error(
        "the cluster serves no transactions ({0}): it needs at least as many brokers as \
         transaction.state.log.replication.factor and transaction.state.log.min.isr say. Lower these settings, or set \
         `delivery: at-least-once` on each stage and source"
    )]
    NoTransactions(String),
    #[error(
        "the cluster serves no groups ({0}): it needs at least as many brokers as offsets.topic.replication.factor says"
    )]
    NoGroups(String),
    #[error("can't check the rights in the cluster: {0}")]
    Unanswered(String),
}

/// Checks that the connector's principal has these rights. The requests change no topic, group or transaction.
pub fn check_rights<'a>(
    connector: &'a SocketConnector,
    rights: &'a Rights,
) -> BoxFuture<'a, Result<(), RightsError>> {
    Box::pin(async move {
        let cluster = Cluster::new(Arc::new(connector.clone()), CLIENT_ID, "");
        let mut missing = Rights::default();
        for (resource, needed) in &rights.0 {
            let (kind, name) = resource;
            let name = match name {
                ResourceName::Exact(name) => name.clone(),
                ResourceName::Prefix(prefix) => format!("{prefix}{PROBE_SUFFIX}"),
            };
            match retry(RETRY_TIMEOUT, || probes::denied(&cluster, *kind, &name, needed)).await {
                Ok(denied) if denied.is_empty() => {}
                Ok(denied) => drop(missing.0.insert(resource.clone(), denied)),
                Err(error) => return Err(unanswered(*kind, &error)),
            }
        }
        if missing.0.is_empty() {
            return Ok(());
        }
        Err(RightsError::Missing {
            rights: missing,
            principal: connector.principal(),
            bootstrap: connector.bootstrap(),
        })
    })
}

fn unanswered(kind: ResourceType, error: &ClientError) -> RightsError {
    let (is_refused, text) =
        (matches!(error, ClientError::Refused { .. }) || error.is_unsupported(), with_causes(error));
    match kind {
        ResourceType::TransactionalId if is_refused => RightsError::NoTransactions(text),
        ResourceType::Group if is_refused => RightsError::NoGroups(text),
        _ => RightsError::Unanswered(text),
    }
}

fn missing_text(missing: &Rights, principal: Option<&str>, bootstrap: &str) -> String {
    let who = principal.unwrap_or("this client");
    let (mut list, mut commands) = (String::new(), String::new());
    for ((kind, name), operations) in &missing.0 {
        let (noun, option) = match kind {
            ResourceType::Topic => ("topic", "--topic"),
            ResourceType::Group => ("group", "--group"),
            _ => ("transactional id", "--transactional-id"),
        };
        let (resource, pattern) = match name {
            ResourceName::Exact(name) => (format!("{noun} {name}"), Quoted(name).to_string()),
            ResourceName::Prefix(prefix) => (
                format!("{noun}s that begin with {prefix}"),
                format!("{} --resource-pattern-type prefixed", Quoted(prefix)),
            ),
        };
        let names = operation_names(operations);
        let _ = write!(list, "\n  {} on {resource}", names.join(", "));
        let _ = write!(
            commands,
            "\n  kafka-acls.sh --bootstrap-server {} --command-config admin.properties --add --allow-principal {} \
             --operation {} {option} {pattern}",
            Quoted(bootstrap),
            Quoted(principal.unwrap_or("User:NAME")),
            names.join(" --operation "),
        );
    }
    let name = principal.map_or(", where NAME is the subject of the client's token or certificate", |_| "");
    format!(
        "{who} lacks these rights in the cluster:{list}\nAn administrator can grant them with these commands{name}:{commands}"
    )
}

/// Returns the operations as `kafka-acls.sh` spells them, without those that another one includes.
fn operation_names(operations: &BTreeSet<Operation>) -> Vec<String> {
    let is_implied =
        |operation: Operation| operations.iter().any(|other| *other != operation && other.implies(operation));
    let spell = |operation: Operation| {
        let words = operation.as_str().split('_');
        words.map(|word| format!("{}{}", &word[..1], word[1..].to_ascii_lowercase())).collect()
    };
    operations.iter().copied().filter(|operation| !is_implied(*operation)).map(spell).collect()
}

/// Shows a word so that a shell reads it unchanged.
struct Quoted<'a>(&'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |character: char| character.is_ascii_alphanumeric() || "._-:/,".contains(character);
        match self.0.chars().all(is_plain) {
            true => f.write_str(self.0),
            false => write!(f, "'{}'", self.0.replace('\'', r"'\''")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missing_right_has_a_line_and_a_command() {
        let mut rights = Rights::default();
        rights.transactional_id(ResourceName::Prefix("ms/logs/".to_owned()));
        let operations = [Operation::Describe, Operation::DescribeConfigs, Operation::Write];
        rights.topic(ResourceName::Exact("out".to_owned()), &operations);
        let start = r"kafka-acls.sh --bootstrap-server k:1 --command-config admin.properties --add --allow-principal 'User:o'\''neil'";
        let expected = [
            "User:o'neil lacks these rights in the cluster:",
            "  Write, DescribeConfigs on topic out",
            "  Write on transactional ids that begin with ms/logs/",
            "An administrator can grant them with these commands:",
            &format!("  {start} --operation Write --operation DescribeConfigs --topic out"),
            &format!(
                "  {start} --operation Write --transactional-id ms/logs/ --resource-pattern-type prefixed"
            ),
        ];
        assert_eq!(missing_text(&rights, Some("User:o'neil"), "k:1"), expected.join("\n"));
    }
}
