//! DeleteTopics: deletes topics by name or, since version 6, by id.

use std::collections::HashSet;
use std::sync::Arc;

use millstream_wire::ErrorCode;
use millstream_wire::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use millstream_wire::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};

use crate::admin::TopicError;
use crate::api::error_code::refusal;
use crate::api::repeated::repeated;
use crate::api::{Needs, Refused, RequestContext};
use crate::ids::TopicId;
use crate::metadata::TopicImage;
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[
    (Operation::Delete, ResourceType::Cluster),
    (Operation::Delete, ResourceType::Topic),
    (Operation::Describe, ResourceType::Topic),
];

/// Since this version, a client whose quota is used up is refused.
const STRICT_SINCE: i16 = 5;

/// An entry of the request that names no topic which the client may delete.
struct Refusal {
    error: Refused,
    /// The name for the answer, where the client may know it.
    name: Option<String>,
}

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DeleteTopicsRequest<'_>,
) -> DeleteTopicsResponse<'static> {
    let by_name = |name| DeleteTopicState { name: Some(name), ..Default::default() };
    let wanted: Vec<_> = match context.version {
        ..6 => request.topic_names.into_iter().map(by_name).collect(),
        _ => request.topics,
    };
    let may_delete_all = context.may(Operation::Delete, Resource::Cluster);
    let may = |operation, name: &str| may_delete_all || context.may(operation, Resource::Topic(name));
    let asked = wanted.into_iter().map(|topic| (find(context, &may, &topic), topic));
    let asked: Vec<_> = asked.map(|(found, topic)| (Key::of(&topic, &found), found, topic)).collect();
    let repeated = repeated(asked.iter().map(|(key, ..)| key.clone()));
    let mut refused = HashSet::new();
    let mut responses = Vec::with_capacity(asked.len());
    for (key, found, topic) in asked {
        let is_repeated = repeated.contains(&key);
        // All entries of a topic share one result, as in Kafka.
        if is_repeated && !refused.insert(key) {
            continue;
        }
        let name = match &found {
            Ok(found) => Some(found.name.as_str().to_owned().into()),
            Err(refusal) => refusal.name.clone().map(Into::into),
        };
        let topic_id = match &found {
            Ok(found) if !is_repeated => found.id.0,
            _ => topic.topic_id,
        };
        let deleted = match found {
            _ if is_repeated => {
                Err((ErrorCode::INVALID_REQUEST, "the request names the topic twice".to_owned()))
            }
            Ok(found) => delete(context, &found).await,
            Err(refusal) => Err(refusal.error),
        };
        let (error_code, error_message) = context.error_fields(deleted);
        responses.push(DeletableTopicResult { name, topic_id, error_code, error_message });
    }
    DeleteTopicsResponse { responses, ..Default::default() }
}

async fn delete(context: &RequestContext, topic: &TopicImage) -> Result<(), Refused> {
    context.take_partitions(topic.partition_count(), STRICT_SINCE)?;
    context.broker.delete_topic(topic).await.map_err(refusal)
}

/// Two entries of a request with the same key name the same topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Key {
    Topic(TopicId),
    /// No topic was found under this name or id.
    Unknown(Option<String>, TopicId),
}

impl Key {
    fn of(wanted: &DeleteTopicState<'_>, found: &Result<Arc<TopicImage>, Refusal>) -> Self {
        match found {
            Ok(found) => Self::Topic(found.id),
            Err(_) => Self::Unknown(wanted.name.as_deref().map(str::to_owned), TopicId(wanted.topic_id)),
        }
    }
}

/// Finds a topic that the client may delete. `may` tells what it may do with a topic.
fn find(
    context: &RequestContext,
    may: &impl Fn(Operation, &str) -> bool,
    wanted: &DeleteTopicState<'_>,
) -> Result<Arc<TopicImage>, Refusal> {
    let image = context.broker.metadata.image();
    let requested = wanted.name.as_deref().map(str::to_owned);
    let refused = |error| Refusal { error, name: requested.clone() };
    let denied = || context.denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let listed = match (&wanted.name, wanted.topic_id) {
        (Some(name), id) if id.is_nil() => {
            // A client that may not describe the topic doesn't learn whether it exists.
            if !may(Operation::Describe, name) {
                return Err(refused(denied()));
            }
            let unknown = || refused(refusal(TopicError::Unknown(name.clone().into_owned())));
            let listed = image.listed(name).ok_or_else(unknown)?;
            if !may(Operation::Delete, name) {
                return Err(refused(denied()));
            }
            listed
        }
        (None, id) if !id.is_nil() => {
            let unknown = || refused(refusal(TopicError::UnknownId(TopicId(id))));
            let listed = image.listed_by_id(TopicId(id)).ok_or_else(unknown)?;
            let name = listed.name().as_str();
            if !may(Operation::Delete, name) {
                let name = may(Operation::Describe, name).then(|| name.to_owned());
                return Err(Refusal { error: denied(), name });
            }
            listed
        }
        _ => {
            let message = "a topic is named by its name or by its id, and not by both".to_owned();
            return Err(refused((ErrorCode::INVALID_REQUEST, message)));
        }
    };
    match listed.view {
        Some(view) => Err(refused(refusal(TopicError::IsView(view.name.clone())))),
        None => Ok(listed.stored.clone()),
    }
}
