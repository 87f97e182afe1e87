//! Estimates the disk space of a build, from a sample of its inputs and from the last checkpoint.

use millstream_api::builds::Build;

use super::scope::Change;
use crate::error::TransferError;
use crate::offsets::partitions_of;
use crate::stored::checkpoints::Checkpoint;
use crate::stored::parts::Part;
use crate::stored::works::stages_of;
use crate::transfer::read::Reader;

const SAMPLE_BYTES: usize = 64 << 10;
/// State and rows lie in the build's topics, in its local stores, and for both versions in the comparison.
const STATE_COPIES: u64 = 4;

/// Each shuffle and each output that the build stores counts as large as the input.
pub(super) async fn bytes_needed(
    reader: &Reader,
    change: &Change,
    parts: &[&Part],
    build: &Build,
) -> Result<u64, TransferError> {
    let mut input_bytes = 0_u64;
    for (topic, offsets) in &build.inputs {
        let bytes = bytes_per_offset(reader, change, topic).await?;
        input_bytes = input_bytes.saturating_add(offsets.unsigned_abs().saturating_mul(bytes));
    }
    let stages = parts.iter().flat_map(|part| stages_of(&change.new.spec, &part.name));
    let mut outputs = change.own_topics(parts);
    outputs.extend(&build.resent_events);
    let topics = stages.filter(|stage| stage.shuffle_input().is_some()).count() + outputs.len();
    let last = Checkpoint::all_of(&change.snapshot, change.pipeline()).pop();
    let state_bytes = last.map_or(0, |checkpoint| checkpoint.bytes);
    Ok(input_bytes.saturating_mul(topics.max(1) as u64).saturating_add(STATE_COPIES * state_bytes))
}

/// Reads the last records of the longest partition.
async fn bytes_per_offset(reader: &Reader, change: &Change, topic: &str) -> Result<u64, TransferError> {
    let partitions = partitions_of(&change.snapshot, [topic]);
    let (starts, ends) = (reader.starts(&partitions).await?, reader.stable_ends(&partitions).await?);
    let Some(at) = (0..partitions.len()).max_by_key(|at| ends[*at] - starts[*at]) else { return Ok(0) };
    let first = starts[at].max(ends[at] - 1000);
    let (mut unread, mut bytes) = (first..ends[at], 0);
    // The build itself reports an input that can't be read.
    if !unread.is_empty()
        && let Ok(sample) = reader.portion_within(&partitions[at], &mut unread, SAMPLE_BYTES).await
    {
        let _ = sample.each_record(&mut |_, body| {
            bytes += body.as_bytes().len() as u64;
            Ok(())
        });
    }
    Ok(bytes.checked_div((unread.start - first).unsigned_abs()).unwrap_or(0))
}
