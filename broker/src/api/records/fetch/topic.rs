//! The topics that fetches name, and the search for them.

use std::sync::Arc;

use millstream_wire::ErrorCode;
use uuid::Uuid;

use crate::api::RequestContext;
use crate::broker::Readable;
use crate::ids::{TopicId, TopicName};
use crate::metadata::{MetadataImage, ViewImage};
use crate::partition::{LocalTopic, Partition, ReadFrom};
use crate::security::acl::Operation;

/// From this version on, topics have ids instead of names.
pub(super) const TOPIC_ID_VERSION: i16 = 13;

/// A topic as the client names it: by its name or by its id.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct TopicKey {
    pub(super) name: String,
    pub(super) id: Uuid,
}

/// A topic or a view that the client reads.
pub(super) struct Topic {
    pub(super) key: TopicKey,
    /// `None` if there is no such topic, or if the client may not read it.
    pub(super) name: Option<TopicName>,
    pub(super) view: Option<Arc<ViewImage>>,
}

impl Topic {
    /// Returns an error if the client may not read the topic any more, or if the view is gone.
    pub(super) fn check_again(
        &self,
        context: &RequestContext,
        image: &MetadataImage,
    ) -> Result<(), ErrorCode> {
        let Some(name) = &self.name else { return Ok(()) };
        if self.view.as_ref().is_some_and(|view| image.view_by_id(view.id).is_none()) {
            return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
        context.check_topic(Operation::Read, name.as_str())
    }
}

/// The result of a search for a topic.
pub(super) struct FoundTopic {
    pub(super) topic: Arc<Topic>,
    /// The topic with its partitions on this broker. A view has those of its source.
    local: Result<Arc<LocalTopic>, ErrorCode>,
}

impl FoundTopic {
    pub(super) fn find(context: &RequestContext, key: TopicKey) -> Self {
        let (name, view, local) = match readable(context, &key) {
            Ok(found) => (Some(name_of(&found).clone()), found.view, Ok(found.topic)),
            Err(code) => (None, None, Err(code)),
        };
        Self { topic: Arc::new(Topic { key, name, view }), local }
    }

    /// Returns the partition, if the client may read it from this broker.
    pub(super) fn partition(&self, index: i32, from: ReadFrom) -> Result<Arc<Partition>, ErrorCode> {
        let local = self.local.as_ref().map_err(|&code| code)?;
        let found = match from {
            ReadFrom::Leader => local.partition(index),
            ReadFrom::AnyReplica => local.replica(index),
        };
        found.cloned().map_err(crate::api::error_code::of_unavailable)
    }
}

/// Returns the topic or view, if the client may read it. Reading a view takes no permission for its source.
fn readable(context: &RequestContext, key: &TopicKey) -> Result<Readable, ErrorCode> {
    if context.version < TOPIC_ID_VERSION {
        context.check_topic(Operation::Read, &key.name)?;
        return context.broker.readable(&key.name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    let readable = context.broker.readable_by_id(TopicId(key.id)).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    context.check_topic(Operation::Read, name_of(&readable).as_str())?;
    Ok(readable)
}

fn name_of(readable: &Readable) -> &TopicName {
    match &readable.view {
        Some(view) => &view.name,
        None => &readable.topic.image().name,
    }
}
