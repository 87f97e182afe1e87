//! The audit log: a line for each request of a client that changes the cluster. A line names resources and settings,
//! and no values, which may have secrets. The admin listener adds lines for its HTTP requests.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::net::IpAddr;

use millstream_base::gather::Gather as _;
use millstream_wire::add_raft_voter_request::AddRaftVoterRequest;
use millstream_wire::add_raft_voter_response::AddRaftVoterResponse;
use millstream_wire::alter_client_quotas_request::{AlterClientQuotasRequest, EntityData, EntryData};
use millstream_wire::alter_client_quotas_response::AlterClientQuotasResponse;
use millstream_wire::alter_configs_request::AlterConfigsRequest;
use millstream_wire::alter_configs_response::AlterConfigsResponse;
use millstream_wire::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;
use millstream_wire::alter_partition_reassignments_response::AlterPartitionReassignmentsResponse;
use millstream_wire::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use millstream_wire::alter_replica_log_dirs_response::AlterReplicaLogDirsResponse;
use millstream_wire::alter_user_scram_credentials_request::AlterUserScramCredentialsRequest;
use millstream_wire::alter_user_scram_credentials_response::AlterUserScramCredentialsResponse;
use millstream_wire::create_acls_request::CreateAclsRequest;
use millstream_wire::create_acls_response::CreateAclsResponse;
use millstream_wire::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use millstream_wire::create_partitions_response::CreatePartitionsResponse;
use millstream_wire::create_topics_request::CreateTopicsRequest;
use millstream_wire::create_topics_response::CreateTopicsResponse;
use millstream_wire::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use millstream_wire::delete_acls_response::DeleteAclsResponse;
use millstream_wire::delete_groups_request::DeleteGroupsRequest;
use millstream_wire::delete_groups_response::DeleteGroupsResponse;
use millstream_wire::delete_records_request::DeleteRecordsRequest;
use millstream_wire::delete_records_response::DeleteRecordsResponse;
use millstream_wire::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use millstream_wire::delete_topics_response::DeleteTopicsResponse;
use millstream_wire::elect_leaders_request::ElectLeadersRequest;
use millstream_wire::elect_leaders_response::ElectLeadersResponse;
use millstream_wire::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use millstream_wire::incremental_alter_configs_response::IncrementalAlterConfigsResponse;
use millstream_wire::offset_delete_request::OffsetDeleteRequest;
use millstream_wire::offset_delete_response::OffsetDeleteResponse;
use millstream_wire::remove_raft_voter_request::RemoveRaftVoterRequest;
use millstream_wire::remove_raft_voter_response::RemoveRaftVoterResponse;
use millstream_wire::unregister_broker_request::UnregisterBrokerRequest;
use millstream_wire::unregister_broker_response::UnregisterBrokerResponse;
use millstream_wire::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};
use millstream_wire::update_features_response::UpdateFeaturesResponse;
use millstream_wire::write_txn_markers_request::WriteTxnMarkersRequest;
use millstream_wire::write_txn_markers_response::WriteTxnMarkersResponse;
use millstream_wire::{ApiKey, ErrorCode};

use super::RequestContext;
use super::security::create_acls;
use crate::ids::Principal;
use crate::security::acl::{Operation, Permission, ResourceType};

/// Most names in a line. The others are counted.
const NAMES_MAX: usize = 20;
/// Most characters of a name in a line. A topic's name has at most 249, so its settings fit, too.
const NAME_CHARS_MAX: usize = 500;

/// A request that changes the cluster.
pub(super) trait Change {
    /// Returns what the request changes, in words. Empty if it changes nothing.
    fn names(&self) -> Names;
}

/// The names for a line. Only the first ones are kept: a request may have millions.
#[derive(Debug, Default)]
pub(super) struct Names {
    shown: Vec<String>,
    count: usize,
}

impl FromIterator<String> for Names {
    fn from_iter<I: IntoIterator<Item = String>>(names: I) -> Self {
        let mut kept = Self::default();
        for name in names {
            if kept.shown.len() < NAMES_MAX {
                kept.shown.push(shortened(name));
            }
            kept.count += 1;
        }
        kept
    }
}

impl Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown.join(", "))?;
        match self.count - self.shown.len() {
            0 => Ok(()),
            others => write!(f, ", and {others} more"),
        }
    }
}

fn shortened(mut name: String) -> String {
    if let Some((end, _)) = name.char_indices().nth(NAME_CHARS_MAX) {
        name.truncate(end);
        name.push_str("...");
        name.shrink_to_fit();
    }
    name
}

/// The response to a [`Change`].
pub(super) trait Changed {
    /// Returns the error code of each change.
    fn outcomes(&self) -> Vec<ErrorCode>;
}

/// A change that a client has asked for. Its line is written when this is dropped, also if the client goes away before
/// the answer: the change may have been made.
pub(super) struct AuditedChange {
    api: ApiKey,
    principal: Principal,
    address: IpAddr,
    names: Names,
    /// `None` until the request is answered.
    outcomes: Option<Vec<ErrorCode>>,
}

impl AuditedChange {
    /// Returns `None` if the request needs no line. A pipeline's changes belong to the request that applied it.
    pub(super) fn begin(context: &RequestContext, request: &impl Change) -> Option<Self> {
        // Only the clients of pipelines have no quotas.
        if !context.peer.has_quotas {
            return None;
        }
        let names = request.names();
        (names.count > 0).then(|| Self {
            api: context.api,
            principal: context.peer.principal.clone(),
            address: context.peer.address.ip(),
            names,
            outcomes: None,
        })
    }

    pub(super) fn answered(&mut self, response: &impl Changed) {
        self.outcomes = Some(response.outcomes());
    }

    fn outcome(&self) -> String {
        let Some(outcomes) = &self.outcomes else { return "unknown: the client went away".to_owned() };
        let failures = outcomes.iter().filter(|code| code.is_error());
        let codes: BTreeSet<ErrorCode> = failures.clone().copied().gather();
        let codes = codes.iter().map(ErrorCode::to_string).collect::<Vec<_>>().join(", ");
        match failures.count() {
            0 => "done".to_owned(),
            count if count == outcomes.len() => format!("failed with {codes}"),
            count => format!("{count} of {} failed with {codes}", outcomes.len()),
        }
    }
}

impl Drop for AuditedChange {
    fn drop(&mut self) {
        let (principal, changed) = (self.principal.as_str(), self.names.to_string());
        // The debug format escapes what could be taken for another field or another line.
        tracing::info!(
            target: "millstream::audit",
            ?principal, address = %self.address, api = self.api.name(), ?changed, outcome = self.outcome(),
            "Kafka request"
        );
    }
}

fn list<T: Display>(names: impl IntoIterator<Item = T>) -> Names {
    names.into_iter().map(|name| name.to_string()).collect()
}

/// Returns nothing for a request that only checks whether the change could be made.
fn unless(only_checks: bool, names: Names) -> Names {
    if only_checks { Names::default() } else { names }
}

/// Returns the outcomes of a response that has an error code for the whole request, too.
fn parts(whole: ErrorCode, parts: impl Iterator<Item = ErrorCode>) -> impl Iterator<Item = ErrorCode> {
    whole.is_error().then_some(whole).into_iter().chain(parts)
}

/// Names a resource as AlterConfigs does, and its settings that change.
fn settings<'a>(resource_type: i8, name: &str, keys: impl Iterator<Item = &'a str>) -> String {
    let kind = match resource_type {
        2 => "topic",
        4 => "broker",
        32 => "group",
        _ => "resource",
    };
    format!("{kind} {name:?} ({})", listed(keys))
}

fn listed<'a>(keys: impl Iterator<Item = &'a str>) -> String {
    // Further ones would not fit into a name.
    keys.take(NAME_CHARS_MAX).collect::<Vec<_>>().join(" ")
}

fn entries(filter: &DeleteAclsFilter<'_>) -> String {
    // The codes that stand for all values have no names.
    let permission = word(Permission::from_code(filter.permission_type));
    let operation = word(Operation::from_code(filter.operation));
    let resource_type = word(ResourceType::from_code(filter.resource_type_filter));
    let principal = filter.principal_filter.as_deref().unwrap_or("all principals");
    let resource = match &filter.resource_name_filter {
        Some(name) => format!("{name:?}"),
        None => "resources".to_owned(),
    };
    format!("{permission}{operation}entries of {principal} on {resource_type}{resource}")
}

fn word(name: Option<impl Display>) -> String {
    name.map(|name| format!("{name} ")).unwrap_or_default()
}

fn quotas(entry: &EntryData<'_>) -> String {
    let part = |part: &EntityData<'_>| match &part.entity_name {
        Some(name) => format!("{} {name:?}", part.entity_type),
        None => format!("the default {}", part.entity_type),
    };
    let entity = entry.entity.iter().map(part).collect::<Vec<_>>().join(" with ");
    format!("{entity} ({})", listed(entry.ops.iter().map(|quota| &*quota.key)))
}

/// States for each API what its request changes, and where its response has error codes.
macro_rules! changes {
    ($($request:ty: $asked:ident => $names:expr, $response:ty: $answer:ident => $outcomes:expr;)*) => {$(
        impl Change for $request {
            fn names(&self) -> Names {
                let $asked = self;
                $names
            }
        }

        impl Changed for $response {
            fn outcomes(&self) -> Vec<ErrorCode> {
                let $answer = self;
                $outcomes.collect()
            }
        }
    )*};
}

changes! {
    CreateTopicsRequest<'_>: asked => unless(asked.validate_only, list(asked.topics.iter().map(|topic| &topic.name))),
    CreateTopicsResponse<'_>: answer => answer.topics.iter().map(|topic| topic.error_code);

    DeleteTopicsRequest<'_>: asked => {
        let name = |topic: &DeleteTopicState<'_>| match &topic.name {
            Some(name) => name.to_string(),
            None => topic.topic_id.to_string(),
        };
        let names = asked.topic_names.iter().map(ToString::to_string);
        asked.topics.iter().map(name).chain(names).collect()
    },
    DeleteTopicsResponse<'_>: answer => answer.responses.iter().map(|topic| topic.error_code);

    CreatePartitionsRequest<'_>: asked => {
        let name = |topic: &CreatePartitionsTopic<'_>| {
            format!("{} to {}", topic.name, topic.count)
        };
        unless(asked.validate_only, asked.topics.iter().map(name).collect())
    },
    CreatePartitionsResponse<'_>: answer => answer.results.iter().map(|topic| topic.error_code);

    DeleteRecordsRequest<'_>: asked => list(asked.topics.iter().map(|topic| &topic.name)),
    DeleteRecordsResponse<'_>: answer => {
        answer.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code)
    };

    AlterConfigsRequest<'_>: asked => {
        let names = asked.resources.iter().map(|resource| {
            let keys = resource.configs.iter().map(|config| config.name.as_ref());
            settings(resource.resource_type, &resource.resource_name, keys)
        });
        unless(asked.validate_only, names.collect())
    },
    AlterConfigsResponse<'_>: answer => answer.responses.iter().map(|resource| resource.error_code);

    IncrementalAlterConfigsRequest<'_>: asked => {
        let names = asked.resources.iter().map(|resource| {
            let keys = resource.configs.iter().map(|config| config.name.as_ref());
            settings(resource.resource_type, &resource.resource_name, keys)
        });
        unless(asked.validate_only, names.collect())
    },
    IncrementalAlterConfigsResponse<'_>: answer => answer.responses.iter().map(|resource| resource.error_code);

    CreateAclsRequest<'_>: asked => asked.creations.iter().map(create_acls::describe).collect(),
    CreateAclsResponse<'_>: answer => answer.results.iter().map(|entry| entry.error_code);

    DeleteAclsRequest<'_>: asked => asked.filters.iter().map(entries).collect(),
    DeleteAclsResponse<'_>: answer => answer.filter_results.iter().flat_map(|filter| {
        parts(filter.error_code, filter.matching_acls.iter().map(|entry| entry.error_code))
    });

    AlterClientQuotasRequest<'_>: asked => {
        unless(asked.validate_only, asked.entries.iter().map(quotas).collect())
    },
    AlterClientQuotasResponse<'_>: answer => answer.entries.iter().map(|entry| entry.error_code);

    AlterUserScramCredentialsRequest<'_>: asked => {
        let deleted = asked.deletions.iter().map(|user| format!("delete {}", user.name));
        deleted.chain(asked.upsertions.iter().map(|user| format!("set {}", user.name))).collect()
    },
    AlterUserScramCredentialsResponse<'_>: answer => answer.results.iter().map(|user| user.error_code);

    DeleteGroupsRequest<'_>: asked => list(&asked.groups_names),
    DeleteGroupsResponse<'_>: answer => answer.results.iter().map(|group| group.error_code);

    OffsetDeleteRequest<'_>: asked => {
        asked.topics.iter().map(|topic| format!("{} of group {:?}", topic.name, asked.group_id)).collect()
    },
    OffsetDeleteResponse<'_>: answer => {
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        parts(answer.error_code, partitions.map(|partition| partition.error_code))
    };

    ElectLeadersRequest<'_>: asked => match &asked.topic_partitions {
        Some(topics) => list(topics.iter().map(|topic| &topic.topic)),
        None => list(["all topics"]),
    },
    ElectLeadersResponse<'_>: answer => {
        let partitions = answer.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        parts(answer.error_code, partitions.map(|partition| partition.error_code))
    };

    AlterPartitionReassignmentsRequest<'_>: asked => list(asked.topics.iter().map(|topic| &topic.name)),
    AlterPartitionReassignmentsResponse<'_>: answer => {
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        parts(answer.error_code, partitions.map(|partition| partition.error_code))
    };

    AlterReplicaLogDirsRequest<'_>: asked => list(asked.dirs.iter().map(|dir| &dir.path)),
    AlterReplicaLogDirsResponse<'_>: answer => {
        answer.results.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code)
    };

    UpdateFeaturesRequest<'_>: asked => {
        let name = |update: &FeatureUpdateKey<'_>| {
            format!("{} to {}", update.feature, update.max_version_level)
        };
        unless(asked.validate_only, asked.feature_updates.iter().map(name).collect())
    },
    UpdateFeaturesResponse<'_>: answer => {
        parts(answer.error_code, answer.results.iter().map(|feature| feature.error_code))
    };

    UnregisterBrokerRequest: asked => list([format!("broker {}", asked.broker_id)]),
    UnregisterBrokerResponse<'_>: answer => [answer.error_code].into_iter();

    AddRaftVoterRequest<'_>: asked => list([format!("controller {}", asked.voter_id)]),
    AddRaftVoterResponse<'_>: answer => [answer.error_code].into_iter();

    RemoveRaftVoterRequest<'_>: asked => list([format!("controller {}", asked.voter_id)]),
    RemoveRaftVoterResponse<'_>: answer => [answer.error_code].into_iter();

    WriteTxnMarkersRequest<'_>: asked => {
        asked.markers.iter().map(|marker| format!("transaction of producer {}", marker.producer_id)).collect()
    },
    WriteTxnMarkersResponse<'_>: answer => {
        let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
        topics.flat_map(|topic| &topic.partitions).map(|partition| partition.error_code)
    };
}

#[cfg(test)]
mod tests {
    use millstream_wire::alter_configs_request::{AlterConfigsResource, AlterableConfig};
    use millstream_wire::create_acls_request::AclCreation;
    use millstream_wire::elect_leaders_response::{PartitionResult, ReplicaElectionResult};

    use super::*;

    fn change(names: Names) -> AuditedChange {
        let (principal, address) = (Principal::anonymous(), IpAddr::from([127, 0, 0, 1]));
        AuditedChange { api: ApiKey::CreateTopics, principal, address, names, outcomes: None }
    }

    #[test]
    fn a_line_says_what_became_of_the_change() {
        let mut change = change(list(["a"]));
        let exists = ErrorCode::TOPIC_ALREADY_EXISTS;
        let mut outcome = |outcomes: &[ErrorCode]| {
            change.outcomes = Some(outcomes.to_vec());
            change.outcome()
        };
        assert_eq!(outcome(&[ErrorCode::NONE]), "done");
        assert_eq!(outcome(&[exists, exists]), "failed with TOPIC_ALREADY_EXISTS");
        assert_eq!(outcome(&[ErrorCode::NONE, exists]), "1 of 2 failed with TOPIC_ALREADY_EXISTS");
        let codes = "INVALID_TOPIC_EXCEPTION, TOPIC_ALREADY_EXISTS";
        assert_eq!(outcome(&[exists, ErrorCode::INVALID_TOPIC_EXCEPTION]), format!("failed with {codes}"));
        change.outcomes = None;
        assert!(change.outcome().starts_with("unknown"));
    }

    /// Regression: the one partition of a request was counted as one of two.
    #[test]
    fn an_error_code_of_the_whole_request_is_no_part_of_it() {
        let partition = PartitionResult { error_code: ErrorCode::ELECTION_NOT_NEEDED, ..Default::default() };
        let topic = ReplicaElectionResult { partition_result: vec![partition], ..Default::default() };
        let response = ElectLeadersResponse { replica_election_results: vec![topic], ..Default::default() };
        assert_eq!(response.outcomes(), [ErrorCode::ELECTION_NOT_NEEDED]);
        let refused = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        let response = ElectLeadersResponse { error_code: refused, ..Default::default() };
        assert_eq!(response.outcomes(), [refused]);
    }

    #[test]
    fn a_line_is_not_longer_than_it_needs_to_be() {
        assert_eq!(list(["a", "b"]).to_string(), "a, b");
        let names = list(std::iter::repeat_n("a".repeat(1_000), 25)).to_string();
        assert!(names.ends_with("a..., and 5 more") && names.len() < 20 * 510, "{names}");
    }

    #[test]
    fn settings_are_named_without_their_values() {
        let config = AlterableConfig { name: "password".into(), value: Some("secret".into()) };
        let resource =
            AlterConfigsResource { resource_type: 4, resource_name: "1".into(), configs: vec![config] };
        let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
        assert_eq!(request.names().to_string(), "broker \"1\" (password)");
        assert_eq!(AlterConfigsRequest { validate_only: true, ..request }.names().count, 0);
    }

    #[test]
    fn entries_are_named_in_words() {
        let creation = AclCreation {
            resource_type: 2,
            resource_name: "orders".into(),
            resource_pattern_type: 3,
            principal: "User:alice".into(),
            host: "*".into(),
            operation: 3,
            permission_type: 3,
        };
        let request = CreateAclsRequest { creations: vec![creation] };
        let entry = "ALLOW User:alice from * READ on LITERAL TOPIC \"orders\"";
        assert_eq!(request.names().to_string(), entry);
        let denied = DeleteAclsFilter {
            resource_type_filter: 2,
            resource_name_filter: Some("orders".into()),
            pattern_type_filter: 1,
            principal_filter: Some("User:bob".into()),
            host_filter: None,
            operation: 1,
            permission_type: 2,
        };
        assert_eq!(entries(&denied), "DENY entries of User:bob on TOPIC \"orders\"");
    }
}
