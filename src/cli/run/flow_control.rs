//! Limits the records that wait on disk: stdin is read only as fast as the pipeline works, and a temporary node deletes
//! the records that have passed.

use std::borrow::Cow;
use std::collections::BTreeSet;

use millstream_client::Target;
use millstream_wire::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};

use super::ending::{Ending, Look};
use super::offsets::{Kafka, Offsets};
use super::parts::{Kind, Parts};
use super::stdin::{CREDIT_BYTES, Stdin};
use crate::terminal::failure::Failure;

const DELETE_RECORDS_VERSION: i16 = 2;
const DELETE_TIMEOUT_MS: i32 = 10_000;

/// Lets stdin continue, unless a part downstream of it lags.
pub(super) fn pace(stdin: &Stdin, ending: &Ending, look: &Look<'_>) -> Result<(), Failure> {
    let Look { parts, kafka, .. } = look;
    if !stdin.wants_more() {
        return Ok(());
    }
    let lag_max = CREDIT_BYTES / (stdin.bytes() / stdin.lines().max(1)).max(1);
    for (at, part) in parts.0.iter().enumerate() {
        let reads_stdin = parts.with_upstream([at]).iter().any(|other| parts.0[*other].kind == Kind::Stdin);
        // A stage that waits for its tables may need the end of stdin.
        if part.group.is_empty() || !reads_stdin || ending.is_held(at) {
            continue;
        }
        let ends = kafka.ends(&part.from)?;
        let has_finished = part.has_finished(look.status);
        // The markers of transactions may stay uncommitted.
        let markers = 2 * ends.len() as u64;
        if !has_finished && kafka.unread(&part.group, &ends, part.status(look.status))? > lag_max + markers {
            return Ok(());
        }
    }
    stdin.allow_more();
    Ok(())
}

/// Deletes the records that all of their readers have committed. Tables, dead letters, and topics without a reader stay.
pub(super) fn trim(parts: &Parts, kafka: &Kafka) -> Result<(), Failure> {
    let is_passed_on = |topic: &&String| {
        parts.readers(topic).all(|reader| !reader.group.is_empty() && !reader.tables.contains(topic))
            && parts.0.iter().all(|part| part.dead_letter.as_ref() != Some(topic))
            && parts.0.iter().any(|part| part.kind != Kind::View && part.writes(topic))
    };
    let topics: BTreeSet<&String> = parts.0.iter().flat_map(|part| &part.from).filter(is_passed_on).collect();
    for topic in topics {
        let mut passed: Offsets = kafka.ends(std::slice::from_ref(topic))?;
        for reader in parts.readers(topic) {
            let positions = kafka.positions(&reader.group, &passed)?;
            passed.iter_mut().for_each(|(of, offset)| *offset = positions[of].min(*offset));
        }
        let partitions = passed
            .into_iter()
            .map(|(of, offset)| DeleteRecordsPartition { partition_index: of.partition, offset });
        let topic = DeleteRecordsTopic { name: Cow::Borrowed(topic), partitions: partitions.collect() };
        let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: DELETE_TIMEOUT_MS };
        let deleted = kafka.cluster.call_in_version(Target::Any, DELETE_RECORDS_VERSION, &request, |_, _| ());
        if let Err(error) = kafka.runtime.block_on(deleted) {
            tracing::debug!(%error, "can't delete processed records: retrying later");
        }
    }
    Ok(())
}
