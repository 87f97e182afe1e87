//! Writes the [tombstone of a rejected row](crate::rejected_rows) to each table among the topics of a stage. A plugin
//! chooses the topic by the row, so any of them may have the earlier version.

use millstream_description::CHANGE_HEADER;
use millstream_record::RecordBody;

use super::processor::BatchProcessor;
use crate::batch::InputBatch;
use crate::rejected_rows::{is_insert, put_rejected_row};
use crate::stage::chain::ChainRecord;
use crate::stage::has_bit;
use crate::stage::output::assemble::{Assembler, Placing};
use crate::stage::output::topic::Refusal;
use crate::stage::spec::{KeyUse, OnError};
use crate::stage::status::StageFailure;
use crate::state::{is_envelope, is_truncate};

impl BatchProcessor {
    /// Fails if a table refuses a change without a key, for which no tombstone can stand.
    pub(super) fn check_keyless_changes(
        &self,
        input: &InputBatch,
        now_ms: i64,
    ) -> Result<(), Box<StageFailure>> {
        let spec = &self.shared.spec;
        if spec.on_error == OnError::Stop {
            return Ok(());
        }
        let output = self.chains.of(input.partition).output(input);
        for record in output.records().filter(|record| has_bit(spec.keys.table_outputs, record.topic.into()))
        {
            let (None, value, headers) = RecordBody::trusted(record.body).fields() else { continue };
            let Err(refusal) = self.unit.assembler.takes_output(&record, now_ms) else { continue };
            let mark = headers.last_of(CHANGE_HEADER.as_bytes()).and_then(|header| header.value);
            let replaces_row = matches!(mark, Some(b"u" | b"d"))
                || is_envelope(value, r#""u""#)
                || is_envelope(value, r#""d""#);
            // A topic that needs keys has not taken the earlier version either.
            if is_truncate(mark, value) || (replaces_row && !matches!(refusal, Refusal::NoKey(_))) {
                let refusal = refusal.to_string();
                // A remedy follows the semicolon, and `on_error` is none here.
                let reason = format!(
                    "can't write a TRUNCATE or another change without a key, so the table would keep outdated rows: {}; \
                     change that setting of the topic",
                    refusal.split(';').next().unwrap_or_default()
                );
                return Err(Box::new(StageFailure::without_batch("refused", &reason)));
            }
        }
        Ok(())
    }
}

/// Appends the tombstones for a row. Returns true if one of them leaves the partition of the input.
pub(super) fn push_tombstones(
    assembler: &mut Assembler,
    keys: &KeyUse,
    (input, placing): (&InputBatch, Placing),
    row: &ChainRecord<'_>,
    now_ms: i64,
) -> bool {
    let fields = RecordBody::trusted(row.body);
    let is_new = fields.fields().1.is_some() && is_insert(fields) && !keys.is_compacted;
    if fields.key().is_none() || is_new {
        return false;
    }
    let mut body = Vec::new();
    put_rejected_row(fields, &mut body);
    let mut moves = false;
    for topic in (0..u64::BITS as u16).filter(|topic| has_bit(keys.table_outputs, (*topic).into())) {
        let own = ChainRecord { topic, body: &body, changed: true, ..*row };
        // The topic may have refused the row for its time or its partition. If it refuses even the key, it has no such row.
        let forms = [own, ChainRecord { timestamp: now_ms, ..own }, ChainRecord { partition: None, ..own }];
        if let Some(taken) = forms.iter().find(|form| assembler.takes_output(form, now_ms).is_ok()) {
            moves |= assembler.push(input, placing, taken) != input.partition;
        }
    }
    moves
}
