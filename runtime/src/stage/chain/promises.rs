//! Checks that a plugin keeps the promises of its description, because the plan leaves out deletes and shuffles for them.

use millstream_description::Description;
use millstream_record::RecordBody;

use crate::batch::InputBatch;
use crate::outputs::{OutputRecord, Transformed};

/// Returns the reason if the outputs of a call contradict the description.
pub(super) fn check(plugin: &Description, input: &InputBatch, out: &Transformed) -> Result<(), String> {
    let has_other_value = |output: &OutputRecord| {
        let body = output.body.and_then(|body| RecordBody::parse(body.of(&out.payload)).ok());
        body.is_some_and(|body| {
            body.fields().1 != input.fields(&input.records[output.index as usize]).fields().1
        })
    };
    let has_other_records = || {
        out.outputs.len() + out.rejected.len() != input.len()
            || out.outputs.windows(2).any(|pair| pair[0].index == pair[1].index)
    };
    let lie = if plugin.keeps_records && has_other_records() {
        "`keeps_records`, but it has dropped a record or made several of one"
    } else if plugin.keeps_values && out.outputs.iter().any(has_other_value) {
        "`keeps_values`, but it has changed a value"
    } else {
        return Ok(());
    };
    Err(format!("its description says {lie}: correct its `describe`, and apply the file again"))
}
