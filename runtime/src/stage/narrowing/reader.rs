//! Checks and removes the marks of a batch from a repartition topic.

use millstream_description::PARTIAL_HEADER;
use millstream_record::Header;

use super::Forms;
use super::mark::{MARK_HEADER, Mark};
use crate::batch::{InputBatch, put_body};
use crate::outputs::{OutputRecord, Transformed};
use crate::stage::REPARTITION_PREFIX;
use crate::stage::chain::next_input;

/// The records that a plugin gets.
pub(in crate::stage) struct Unmarked {
    pub(in crate::stage) batch: InputBatch,
    /// The index of each partial, and the number of its further records.
    pub(in crate::stage) partials: Vec<(u32, usize)>,
}

pub(in crate::stage) fn has_marks(input: &InputBatch) -> bool {
    input.topic.starts_with(REPARTITION_PREFIX)
        && input.may_have_header(MARK_HEADER)
        && input.records.iter().any(|record| Mark::of(&input.fields(record).fields().2).is_some())
}

/// Returns `None` if a record has another form than these.
pub(in crate::stage) fn unmarked(input: &InputBatch, forms: Forms) -> Option<Unmarked> {
    let mut out = Transformed::default();
    out.payload.reserve(input.section.len());
    out.outputs.reserve(input.len());
    let mut partials = Vec::new();
    for (index, record) in (0_u32..).zip(&input.records) {
        let (key, value, headers) = input.fields(record).fields();
        let mark = Mark::of(&headers);
        let kept = headers.len() - usize::from(mark.is_some());
        let partial = match mark {
            None => None,
            Some(mark) if mark.partial.is_empty() && Some(mark.form) == forms.narrow => None,
            Some(mark) if Some(mark.form) == forms.partial => {
                partials.push((index, mark.originals().skip(1).count()));
                Some(Header { key: PARTIAL_HEADER.as_bytes(), value: Some(mark.partial) })
            }
            Some(_) => return None,
        };
        let headers =
            headers.take(kept).filter(|header| header.key != PARTIAL_HEADER.as_bytes()).chain(partial);
        let body = Some(put_body(&mut out.payload, key, value, headers));
        out.outputs.push(OutputRecord { index, body, ..OutputRecord::default() });
    }
    Some(Unmarked { batch: next_input(input, &out), partials })
}

/// True if a batch may be cut before this index. The originals of a partial share its offset, so no commit can part them.
pub(in crate::stage) fn may_cut(input: &InputBatch, index: usize) -> bool {
    !(1..input.len()).contains(&index)
        || input.records[index - 1].offset_delta != input.records[index].offset_delta
        || !input.topic.starts_with(REPARTITION_PREFIX)
}

/// Returns the number of records for a call that begins at `start`. Only the originals of one partial exceed the limit.
pub(in crate::stage) fn call_size(input: &InputBatch, start: usize, records_max: usize) -> usize {
    let left = input.len() - start;
    let most = records_max.min(left);
    (1..=most).rev().chain(most + 1..left).find(|size| may_cut(input, start + size)).unwrap_or(left)
}

/// Returns the records with these indexes as a batch of their own.
pub(in crate::stage) fn picked(input: &InputBatch, indexes: &[u32]) -> InputBatch {
    let outputs = indexes.iter().map(|&index| OutputRecord { index, ..OutputRecord::default() }).collect();
    InputBatch {
        lineage: Vec::new(),
        ..next_input(input, &Transformed { outputs, ..Transformed::default() })
    }
}
