//! Finds the reason why an ingest has refused a batch. librdkafka drops it, so this asks the partition's leader.

use std::time::Duration;

use millstream_codecs::query::{Query, Refusal};
use rdkafka::producer::Producer as _;

use super::{ProduceArgs, Sending};
use crate::terminal::output::safe;

const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

/// The first batch that was refused.
#[derive(Clone, Debug)]
pub(super) struct RefusedBatch {
    pub(super) partition: i32,
    pub(super) first_timestamp: i64,
    /// The numbers of its lines. Those of later batches of the partition may follow.
    pub(super) lines: Vec<usize>,
}

/// Returns the line that is to blame, and the reason.
pub(super) fn reason(sending: &Sending<'_>, batch: &RefusedBatch) -> Option<String> {
    let ProduceArgs { connection, topic, .. } = sending.args;
    let RefusedBatch { partition, first_timestamp: timestamp, ref lines } = *batch;
    let metadata = sending.producer.client().fetch_metadata(Some(topic), METADATA_TIMEOUT).ok()?;
    let leader = metadata.topics().first()?.partitions().iter().find(|of| of.id() == partition)?.leader();
    let broker = metadata.brokers().iter().find(|broker| broker.id() == leader)?;
    let requests = connection.requests_to(&format!("{}:{}", broker.host(), broker.port())).ok()?;
    let query = Query::Refusal { topic: topic.to_owned(), partition, timestamp };
    let Refusal { index, reason } = requests.query(&query)?.ok()??;
    let line = index.and_then(|index| lines.get(index)).map(|line| format!("line {line}: "));
    Some(format!("{}{}", line.unwrap_or_default(), safe(&reason)))
}
