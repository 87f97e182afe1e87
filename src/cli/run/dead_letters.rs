//! Reads the first dead letters of a run, before its temporary directory is deleted.

use std::ops::ControlFlow;
use std::time::Duration;

use millstream_client::each_batch;
use millstream_record::{Record, RecordBatch, RecordIter};
use millstream_runtime::batch::UNCOMPRESSED_BYTES_MAX;
use millstream_runtime::stage::dead_letter_headers as names;
use serde::Serialize;

use super::offsets::Kafka;
use crate::terminal::failure::Failure;

/// The most letters that are read from a topic.
pub(super) const LETTERS_MAX: usize = 20;
/// A reader waits for open transactions, which a stage that has failed may have left.
const READ_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Serialize)]
pub(super) struct DeadLetter {
    /// `PIPELINE.STAGE`.
    pub(super) stage: String,
    /// The place of the original record.
    pub(super) topic: String,
    pub(super) offset: Option<i64>,
    pub(super) reason: String,
    pub(super) value: String,
}

impl DeadLetter {
    fn of(record: &Record<'_>) -> Self {
        let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
        let header =
            |name: &str| text(record.headers.last_of(name.as_bytes()).and_then(|header| header.value));
        Self {
            stage: header(names::STAGE),
            topic: header(names::TOPIC),
            offset: header(names::OFFSET).parse().ok().filter(|offset| *offset >= 0),
            reason: header(names::REASON),
            value: text(record.value),
        }
    }
}

/// Returns the first letters of a topic.
pub(super) fn read(topic: &String, kafka: &Kafka) -> Result<Vec<DeadLetter>, Failure> {
    let mut letters = Vec::new();
    let mut visit = |batch: &RecordBatch<'_>| {
        let section =
            batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?;
        let records = RecordIter::new(&section).map_while(Result::ok).take(LETTERS_MAX - letters.len());
        letters.extend(records.map(|record| DeadLetter::of(&record)));
        Ok(if letters.len() < LETTERS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    };
    for partition in kafka.ends(std::slice::from_ref(topic))?.keys() {
        let read = async {
            tokio::time::timeout(READ_TIME_MAX, each_batch(&kafka.cluster, partition, &mut visit)).await
        };
        // The summary has the number of the letters that are not read.
        if !matches!(kafka.runtime.block_on(read), Ok(Ok(false))) {
            break;
        }
    }
    Ok(letters)
}
