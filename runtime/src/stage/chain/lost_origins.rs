//! Marks the records that a stage has moved without a number, so that a plugin can stop at a tie among them.

use super::next_input;
use super::numbers::{number_in, origin_of, put_numbered, write_hex};
use crate::batch::InputBatch;
use crate::outputs::{OutputRecord, Transformed};
use crate::partitioner::fnv1a;
use crate::stage::LostOrder;

/// Begins the number of such a record. It sorts before all others, whose records were written later.
const LOST: u8 = b'!';

/// Returns the batch with a number in each record. A text behind a colon tells apart the records of a partition that have no
/// order.
pub(in crate::stage) fn with_lost_origins(input: InputBatch, lost: LostOrder) -> InputBatch {
    let (mut out, mut number) = (Transformed::default(), Vec::new());
    let origin = origin_of(&input.topic, input.partition);
    for (index, record) in (0..).zip(&input.records) {
        let body = Some(input.body(record)).filter(|body| number_in(body).is_none()).map(|body| {
            let offset = input.offset(record).cast_unsigned();
            number.clear();
            number.push(LOST);
            number.extend(origin.as_bytes());
            write_hex(offset, &mut number);
            let lane = match lost {
                LostOrder::BetweenPartitions => None,
                LostOrder::BetweenKeys => Some(fnv1a(input.fields(record).key().unwrap_or_default()).into()),
                LostOrder::Everywhere => Some(offset),
            };
            if let Some(lane) = lane {
                number.push(b':');
                write_hex(lane, &mut number);
            }
            put_numbered(&mut out.payload, body, Some(&number))
        });
        out.outputs.push(OutputRecord { index, body, ..OutputRecord::default() });
    }
    if out.payload.is_empty() {
        input
    } else {
        InputBatch { lineage: Vec::new(), ..next_input(&input, &out) }
    }
}
