//! Checks and removes the marks of a batch from a repartition topic.

use super::Forms;
use super::mark::{MARK_HEADER, Mark};
use crate::batch::{InputBatch, put_body};
use crate::outputs::{OutputRecord, Transformed};
use crate::stage::chain::next_input;
use crate::stage::output::repartition::REPARTITION_PREFIX;

/// The records that a plugin gets.
pub(in crate::stage) struct Unmarked {
    pub(in crate::stage) batch: InputBatch,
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
    for (index, record) in (0_u32..).zip(&input.records) {
        let (key, value, headers) = input.fields(record).fields();
        let mark = Mark::of(&headers);
        let kept = headers.len() - usize::from(mark.is_some());
        if mark.is_some_and(|mark| Some(mark.form) != forms.narrow) {
            return None;
        }
        let headers = headers.take(kept);
        let body = Some(put_body(&mut out.payload, key, value, headers));
        out.outputs.push(OutputRecord { index, body, ..OutputRecord::default() });
    }
    Some(Unmarked { batch: next_input(input, &out) })
}
