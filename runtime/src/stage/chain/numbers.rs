//! Writes the order of records into a header, before their stage spreads them over partitions.

use millstream_description::{Keys, ORDER_HEADER};
use millstream_record::Header;

use super::{Chain, Link, next_input};
use crate::batch::{InputBatch, put_body};
use crate::outputs::{OutputRecord, Transformed};
use crate::partitioner::fnv1a;
use crate::stage::output::assemble::parsed;

const NAME: &[u8] = ORDER_HEADER.as_bytes();
/// Most headers fit into so many bytes.
const USUAL_BYTES: usize = 24;
/// A longer header is cut: a producer can write it, and each output of its record gets a copy.
const NUMBER_BYTES_MAX: usize = 96;

impl Chain {
    /// True if a plugin may send an output to another partition than that of its record.
    pub(in crate::stage) fn may_move_records(&self) -> bool {
        let moves = |link: &Link| !link.plugin.has_description() || link.description.keys != Keys::Kept;
        self.links.iter().any(moves)
    }

    /// True if a record or an output of the last batch has a number.
    pub(in crate::stage) fn has_numbers(&self, input: &InputBatch) -> bool {
        input.records.iter().any(|record| record.may_have_headers && number_in(input.body(record)).is_some())
            || self.output(input).records().any(|record| number_in(record.body).is_some())
    }

    /// Adds or removes the numbers in the outputs of the last batch. A number is that of the output's record, or else its
    /// partition and offset. If the record can have several outputs, the place among them follows.
    pub(in crate::stage) fn number(&mut self, input: &InputBatch, is_added: bool) {
        let (output, has_timers) = (self.output(input), self.has_timers());
        let mut counts = vec![0_u32; input.len()];
        let mut bytes = 0;
        for record in output.records() {
            counts[record.origin as usize] += 1;
            bytes += record.body.len() + USUAL_BYTES;
        }
        let (mut out, mut number) = (Transformed::default(), Vec::new());
        out.payload.reserve(bytes);
        out.outputs.reserve(input.len());
        // If two topics have the same hash, each still keeps its order.
        let partition = format!("{:02x}{:x} ", fnv1a(input.topic.as_bytes()) % 256, input.partition);
        let (mut previous, mut place) = (Vec::new(), 0);
        for (index, record) in (0..).zip(output.records()) {
            let origin = &input.records[record.origin as usize];
            number.clear();
            // A record that has waited is not the one of its call.
            let own = || origin.may_have_headers.then(|| input.body(origin));
            match has_timers.then_some(record.body).or_else(own).and_then(number_in) {
                Some(earlier) => number.extend(earlier),
                None if has_timers => {}
                None => {
                    number.extend(partition.as_bytes());
                    write_hex(input.offset(origin).cast_unsigned(), &mut number);
                }
            }
            let has_number = is_added && !number.is_empty();
            if has_timers || counts[record.origin as usize] > 1 {
                place = if number == previous { place + 1 } else { 0 };
                previous.clone_from(&number);
                number.push(b'.');
                write_hex(place, &mut number);
            }
            // The headers of a shuffle must stay the last ones.
            let first = has_number.then_some(Header { key: NAME, value: Some(&number) });
            let (key, value, headers) = parsed(record.body).fields();
            let headers = first.into_iter().chain(headers.filter(|header| header.key != NAME));
            let body = Some(put_body(&mut out.payload, key, value, headers));
            let copy = OutputRecord { index, ..OutputRecord::default() };
            out.outputs
                .push(OutputRecord { body, ..output.last.map_or(copy, |last| last.outputs[index as usize]) });
        }
        match self.last {
            Some(last) => self.links[last].out = out,
            None => self.derived = Some(next_input(output.input, &out)),
        }
    }
}

fn number_in(body: &[u8]) -> Option<&[u8]> {
    parsed(body).fields().2.last_of(NAME)?.value?.chunks(NUMBER_BYTES_MAX).next()
}

/// Begins with a letter for the number of digits, so that the texts sort as the values do.
fn write_hex(value: u64, text: &mut Vec<u8>) {
    let digits = (u64::BITS - value.leading_zeros()).div_ceil(4);
    text.push(b"ABCDEFGHIJKLMNOPQ"[digits as usize]);
    text.extend((0..digits).rev().map(|digit| b"0123456789abcdef"[(value >> (4 * digit)) as usize & 15]));
}
