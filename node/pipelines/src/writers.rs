//! Finds out whether a topic has records that no pipeline has written.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use millstream_api::backups::RESTORED_PRODUCER;
use millstream_client::{ClientError, Cluster, each_batch, retry, transactional_ids};
use millstream_record::RecordBatch;

use crate::backend::Documents;
use crate::client_ids::TRANSACTIONAL_ID_PREFIX;
use crate::offsets::{RETRY_TIME_MAX, partitions_of};
use crate::stored::history::History;
use crate::stored::parts::Part;

/// How long topics are searched for the records of producers.
pub(crate) const SEARCH_TIME_MAX: Duration = Duration::from_secs(30);

/// The writers of the records in a topic between stages.
pub(crate) enum Writers {
    OnlyParts,
    AlsoProducers,
    /// A part writes without transactions, so its batches look like those of any idempotent producer. Or batches
    /// were restored, and their transactional ids were not.
    Unknown,
}

/// Searches the topic for a batch that no part of a pipeline can have written. These always have a producer id, and
/// most of them a transaction.
pub(crate) async fn find_writers(
    documents: &dyn Documents,
    cluster: &Arc<Cluster>,
    parts: &[Part],
    topic: &String,
) -> Result<Writers, ClientError> {
    let snapshot = documents.snapshot();
    if snapshot.topic(topic).is_none() {
        return Ok(Writers::OnlyParts);
    }
    let former = History::of_all(&snapshot).parts;
    let writes = |part: &Part| part.outputs().any(|output| output == topic);
    let is_transactional = parts.iter().chain(&former).all(|part| part.is_transactional || !writes(part));
    let mut producers = BTreeSet::new();
    // The others have taken over the transactional ids of a broker that is away.
    for broker in snapshot.brokers().into_iter().filter(|broker| broker.is_alive) {
        let ids = retry(RETRY_TIME_MAX, || transactional_ids(cluster, broker.id.0)).await?;
        let foreign = ids.into_iter().filter(|(id, _)| !id.starts_with(TRANSACTIONAL_ID_PREFIX));
        producers.extend(foreign.map(|(_, producer_id)| producer_id));
    }
    let mut writers = Writers::OnlyParts;
    for partition in partitions_of(&snapshot, [topic]) {
        let mut find = |batch: &RecordBatch<'_>| {
            let id = batch.producer_id();
            if id < 0 || producers.contains(&id) || (is_transactional && !batch.is_transactional()) {
                return Ok(ControlFlow::Break(()));
            }
            if !batch.is_transactional() || id & RESTORED_PRODUCER != 0 {
                writers = Writers::Unknown;
            }
            Ok(ControlFlow::Continue(()))
        };
        if each_batch(cluster, &partition, &mut find).await? {
            return Ok(Writers::AlsoProducers);
        }
    }
    Ok(writers)
}
