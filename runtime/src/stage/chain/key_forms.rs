//! Hides from other plugins what a shuffle has done to keys for a join or a lookup.
//!
//! The shuffle of a join gives `"EUR"` the key `EUR`, and `1.10` the key `1.1`. Headers say how a key was written, and if
//! it is a number. A plugin before the join gets the written key. If it keeps that, its output gets the key and the headers
//! of the shuffle back, whatever the plugin does with headers.

use millstream_description::{FIELD_HEADER, FOUND_HEADER, NUMBER_HEADER, READING_HEADER, WRITTEN_HEADER};
use millstream_record::Header;

use super::next_input;
use crate::batch::{InputBatch, put_body};
use crate::outputs::{OutputRecord, Transformed};
use crate::stage::REPARTITION_PREFIX;
use crate::stage::output::assemble::parsed;

/// If a record has both, the first one has the key as it was written.
const NAMES: [&str; 2] = [WRITTEN_HEADER, NUMBER_HEADER];

fn marks() -> impl Iterator<Item = &'static str> {
    NAMES.into_iter().chain([FOUND_HEADER, READING_HEADER, FIELD_HEADER])
}

fn is_mark(header: &Header<'_>) -> bool {
    marks().any(|name| header.key == name.as_bytes())
}

/// False if no record has one of the headers. `topic` is the input of the stage.
pub(super) fn may_have_marks(topic: &str, records: &InputBatch) -> bool {
    topic.starts_with(REPARTITION_PREFIX) && marks().any(|name| records.may_have_header(name))
}

/// Returns the records with their keys as they were written.
pub(super) fn with_written_keys(input: &InputBatch) -> InputBatch {
    let mut out = Transformed::default();
    for (index, record) in (0..).zip(&input.records) {
        let (key, value, headers) = input.fields(record).fields();
        let text_of = |name: &&str| headers.last_of(name.as_bytes())?.value.filter(|text| !text.is_empty());
        let key = NAMES.iter().find_map(text_of).or(key);
        let body = Some(put_body(&mut out.payload, key, value, headers));
        out.outputs.push(OutputRecord { index, body, ..OutputRecord::default() });
    }
    next_input(input, &out)
}

/// Corrects the outputs of a plugin that has got `given` in the place of `input`. Behind a lookup, no plugin needs the headers.
pub(super) fn restore(input: &InputBatch, given: &InputBatch, is_lookup: bool, out: &mut Transformed) {
    assert_eq!(input.len(), given.len(), "only the keys differ");
    let mut payload = Vec::with_capacity(out.payload.len());
    for output in &mut out.outputs {
        let index = output.index as usize;
        let (shuffled_key, _, shuffled_headers) = input.fields(&input.records[index]).fields();
        let before = given.fields(&given.records[index]);
        let (key, value, headers) = output.body.map_or(before, |span| parsed(span.of(&out.payload))).fields();
        let keeps_marks = !is_lookup && key == before.key();
        let kept = shuffled_headers.filter(|header| keeps_marks && is_mark(header));
        let headers = headers.filter(|header| !is_mark(header)).chain(kept);
        output.body =
            Some(put_body(&mut payload, if keeps_marks { shuffled_key } else { key }, value, headers));
    }
    out.payload = payload;
}
