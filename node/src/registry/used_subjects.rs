//! A summary of the subjects that have ever had a version, in the cluster's metadata. While `_schemas` can't be read, it
//! shows that a topic has no schema, so that records can still be sent to it.
//!
//! A subject sets one bit before its first version is written, or when a broker reads one that another program has
//! written. No bit is ever cleared, and subjects may share one.

use millstream_broker::metadata::{MetadataImage, SCHEMAS_TOPIC};
use millstream_broker::run::RunningBroker;
use sha2::{Digest as _, Sha256};

const KIND: &str = "registry";
const NAME: &str = "used-subjects";
const BYTES: usize = 8192;

/// Returns false only if no broker has written or read a version of the subject.
pub(crate) fn may_have(image: &MetadataImage, subject: &str) -> bool {
    let Some(document) = image.document(KIND, NAME) else {
        // The topic may be a copy that no broker has read yet. One with several partitions is no registry.
        return image.topic(SCHEMAS_TOPIC).is_some_and(|topic| topic.partitions.len() == 1);
    };
    let (at, bit) = bit_of(subject);
    document.bytes.get(at).is_some_and(|byte| byte & bit != 0)
}

/// Fails if another broker adds a subject at the same moment. The registry then tries again.
pub(super) async fn add(broker: &RunningBroker, subjects: &[String]) -> Result<(), String> {
    let has_all = |image: &MetadataImage| {
        image.document(KIND, NAME).is_some() && subjects.iter().all(|subject| may_have(image, subject))
    };
    if has_all(&broker.metadata().image()) {
        return Ok(());
    }
    let image = broker.current_image().await.ok_or("no controller answers")?;
    if has_all(&image) {
        return Ok(());
    }
    let document = image.document(KIND, NAME);
    let mut bytes = document.map(|document| document.bytes.to_vec()).unwrap_or_default();
    bytes.resize(BYTES, 0);
    for (at, bit) in subjects.iter().map(|subject| bit_of(subject)) {
        bytes[at] |= bit;
    }
    let version = document.map_or(0, |document| document.version);
    let put = broker.metadata().put_document(KIND, NAME, bytes, Some(version)).await;
    put.map(drop).map_err(|error| error.to_string())
}

fn bit_of(subject: &str) -> (usize, u8) {
    let hash = Sha256::digest(subject);
    let number = usize::from(u16::from_be_bytes([hash[0], hash[1]]));
    (number / 8, 1 << (number % 8))
}
