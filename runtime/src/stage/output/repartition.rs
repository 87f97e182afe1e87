//! The topics of stages with `by`. State belongs to a partition, so the records of such a stage go through a topic that
//! is partitioned by their new key, before the stage gets them.
//!
//! If the stage has several inputs, the last header of each record names the record's source, and a batch has only records
//! of one input. The reader removes that header, and shows the source to plugins and in dead letters.
//!
//! For plugins that pass records on unchanged, the header before that one has the record's own key, which the reader
//! puts back.

use std::sync::Arc;

use millstream_description::ROW_HEADER;
use millstream_record::{Header, Headers};

use crate::batch::{InputBatch, Source, put_body};
use crate::outputs::{OutputRecord, Transformed};
use crate::stage::chain::next_input;
use crate::stage::{KEY_HEADER, REPARTITION_PREFIX, SOURCE_HEADER};

/// Moves the source headers of a batch from a repartition topic to [`InputBatch::source`], and its key headers to the
/// keys. Other batches stay as they are.
pub(crate) fn with_source(input: InputBatch) -> InputBatch {
    // The names of both headers begin like those of the topics.
    if !input.topic.starts_with(REPARTITION_PREFIX) || !input.may_have_header(REPARTITION_PREFIX) {
        return input;
    }
    let (mut out, mut places, mut topic) = (Transformed::default(), Vec::new(), None);
    // After a change of the stage, a batch can have records with and without these headers.
    let is_own =
        |header: Header<'_>| [SOURCE_HEADER, KEY_HEADER].iter().any(|name| header.key == name.as_bytes());
    if !input.records.iter().any(|record| input.fields(record).fields().2.last().is_some_and(is_own)) {
        return input;
    }
    for (index, record) in (0..).zip(&input.records) {
        let (mut key, value, headers) = input.fields(record).fields();
        let mut kept = headers.len();
        if let Some((name, partition, offset)) = source_in(headers.clone()) {
            topic.get_or_insert_with(|| Arc::from(name));
            places.push((record.offset_delta, partition, offset));
            kept -= 1;
        }
        if let Some(own) = headers.clone().take(kept).last().filter(|last| last.key == KEY_HEADER.as_bytes())
        {
            (key, kept) = (own.value, kept - 1);
        }
        let body = Some(put_body(&mut out.payload, key, value, headers.take(kept)));
        out.outputs.push(OutputRecord { index, topic: None, partition: None, timestamp: None, body });
    }
    let topic = topic.filter(|_| places.len() == input.records.len());
    let source = topic.map(|topic| Arc::new(Source { topic, places }));
    InputBatch { source, lineage: Vec::new(), ..next_input(&input, &out) }
}

/// Returns the topic, the partition and the offset that the last header names.
fn source_in(headers: Headers<'_>) -> Option<(&str, i32, i64)> {
    let header = headers.last().filter(|header| header.key == SOURCE_HEADER.as_bytes())?;
    let mut words = str::from_utf8(header.value?).ok()?.split(' ');
    Some((words.next()?, words.next()?.parse().ok()?, words.next()?.parse().ok()?))
}

/// Removes the header with which a producer could pass its record off as one from the shuffle of a table.
pub(crate) fn without_row_marks(input: InputBatch) -> InputBatch {
    without_header(&input, ROW_HEADER).map_or(input, |plain| InputBatch { lineage: Vec::new(), ..plain })
}

/// Returns `None` if no record has the header.
pub(in crate::stage) fn without_header(input: &InputBatch, name: &str) -> Option<InputBatch> {
    let is_mark = |header: &Header<'_>| header.key == name.as_bytes();
    if !input.may_have_header(name)
        || !input.records.iter().any(|record| input.fields(record).fields().2.any(|header| is_mark(&header)))
    {
        return None;
    }
    let mut out = Transformed::default();
    for (index, record) in (0..).zip(&input.records) {
        let (key, value, headers) = input.fields(record).fields();
        let body = Some(put_body(&mut out.payload, key, value, headers.filter(|header| !is_mark(header))));
        out.outputs.push(OutputRecord { index, topic: None, partition: None, timestamp: None, body });
    }
    Some(next_input(input, &out))
}
