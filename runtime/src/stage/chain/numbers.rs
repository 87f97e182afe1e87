//! Writes the order of records into a header, before their stage spreads them over partitions.

use millstream_description::{Keys, ORDER_HEADER};
use millstream_record::Header;

use super::{Chain, Link, next_input};
use crate::batch::{InputBatch, Span, put_body};
use crate::outputs::{OutputRecord, Transformed};
use crate::partitioner::fnv1a;
use crate::stage::output::assemble::parsed;
use crate::stage::{Numbering, Numbers};

const NAME: &[u8] = ORDER_HEADER.as_bytes();
/// Most headers fit into so many bytes.
const USUAL_BYTES: usize = 24;
/// A longer header is cut: a producer can write it, and each output of its record gets a copy.
const NUMBER_BYTES_MAX: usize = 96;

/// The numbers that outputs get.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Nothing,
    /// The one that they have.
    Header,
    /// Without one, the partition and offset of their record.
    HeaderOrOffset,
}

impl Chain {
    /// Adds or removes the numbers in the outputs of the last batch. `spreads` is told whether a plugin may move records,
    /// and returns true if those of one partition can reach several.
    pub(in crate::stage) fn number_outputs(&mut self, input: &InputBatch, spreads: impl Fn(bool) -> bool) {
        let moves = |link: &Link| !link.plugin.has_description() || link.description.keys != Keys::Kept;
        let Numbering { numbers, other_topics, .. } = self.numbering;
        let spreads = || numbers == Numbers::Forked || spreads(self.links.iter().any(moves));
        let source = match numbers {
            Numbers::Ignored => return,
            Numbers::Kept if other_topics == 0 => return,
            Numbers::Renewed if spreads() => return self.number_results(input, other_topics),
            // A record that has waited is not the one of its call.
            Numbers::Added | Numbers::Forked if !self.has_timers() && spreads() => Source::HeaderOrOffset,
            _ if self.output(input).last.is_some_and(is_new_without_numbers) => return,
            _ if self.output(input).records().all(|record| number_in(record.body).is_none()) => return,
            Numbers::Removed | Numbers::Renewed => Source::Nothing,
            Numbers::Kept | Numbers::Added | Numbers::Forked => Source::Header,
        };
        self.number(input, source, other_topics);
    }

    /// Numbers the records that reach a plugin with timers, which may write them in a later call.
    pub(super) fn number_waiting(&mut self, input: &InputBatch) {
        if matches!(self.numbering.numbers, Numbers::Added | Numbers::Forked)
            && self.timers_ms.is_none()
            && self.output(input).records().any(|record| number_in(record.body).is_none())
        {
            self.number(input, Source::HeaderOrOffset, 0);
        }
    }

    /// If a record can have several outputs, the place among them follows its number.
    fn number(&mut self, input: &InputBatch, source: Source, other_topics: u64) {
        let (output, may_have_waited) = (self.output(input), source == Source::Header && self.has_timers());
        let mut counts = vec![0_u32; input.len()];
        let mut bytes = 0;
        for record in output.records() {
            counts[record.origin as usize] += 1;
            bytes += record.body.len() + USUAL_BYTES;
        }
        let (mut out, mut number) = (Transformed::default(), Vec::new());
        out.payload.reserve(bytes);
        out.outputs.reserve(input.len());
        let partition = origin_of(&input.topic, input.partition);
        let (mut previous, mut place) = (Vec::new(), 0);
        for (index, record) in (0..).zip(output.records()) {
            let origin = &input.records[record.origin as usize];
            number.clear();
            let may_have = source != Source::Nothing && (origin.may_have_headers || may_have_waited);
            if let Some(earlier) = may_have.then_some(record.body).and_then(number_in) {
                number.extend(earlier);
            } else if source == Source::HeaderOrOffset {
                number.extend(partition.as_bytes());
                write_hex(input.offset(origin).cast_unsigned(), &mut number);
            }
            let has_number = !number.is_empty() && other_topics >> record.topic & 1 == 0;
            if may_have_waited || counts[record.origin as usize] > 1 {
                place = if number == previous { place + 1 } else { 0 };
                previous.clone_from(&number);
                number.push(b'.');
                write_hex(place, &mut number);
            }
            let body = Some(put_numbered(&mut out.payload, record.body, has_number.then_some(&number)));
            let copy = OutputRecord { index, ..OutputRecord::default() };
            out.outputs
                .push(OutputRecord { body, ..output.last.map_or(copy, |last| last.outputs[index as usize]) });
        }
        self.replace_outputs(input, out);
    }

    /// Numbers the results of a state in the order in which it has made them. A place begins with the sum of the state's
    /// offsets, which ascends even across a restart. Timers have no offsets, so the node's clock orders them between two records.
    fn number_results(&mut self, input: &InputBatch, other_topics: u64) {
        let Some(state) = self.states.as_ref().and_then(|(_, states)| states.of(input.partition)) else {
            return;
        };
        let is_of_timers = self.timers_ms.is_some();
        let offsets =
            state.positions().into_iter().filter(|(topic, _)| is_of_timers || *topic != input.topic);
        let sum = offsets.map(|(_, offset)| offset.cast_unsigned()).fold(0, u64::saturating_add);
        let origin = origin_of(state.topic(), input.partition);
        let mut timer_results = self.timer_results.max(self.timers_ms.unwrap_or(0).cast_unsigned() << 16);
        let output = self.output(input);
        let (mut out, mut number, mut counts) =
            (Transformed::default(), Vec::new(), vec![0_u64; input.len()]);
        for (index, record) in (0..).zip(output.records()) {
            let at = record.origin as usize;
            let (step, count) = match is_of_timers {
                true => (0, &mut timer_results),
                false => (input.offset(&input.records[at]).cast_unsigned() * 2 + 1, &mut counts[at]),
            };
            *count += 1;
            number.clear();
            number.extend(origin.as_bytes());
            write_hex(sum.saturating_mul(2).saturating_add(step), &mut number);
            number.push(b'.');
            write_hex(*count, &mut number);
            let has_number = other_topics >> record.topic & 1 == 0;
            let body = Some(put_numbered(&mut out.payload, record.body, has_number.then_some(&number)));
            let copy = OutputRecord { index, ..OutputRecord::default() };
            out.outputs
                .push(OutputRecord { body, ..output.last.map_or(copy, |last| last.outputs[index as usize]) });
        }
        self.timer_results = timer_results;
        self.replace_outputs(input, out);
    }

    fn replace_outputs(&mut self, input: &InputBatch, out: Transformed) {
        match self.last {
            Some(last) => self.links[last].out = out,
            None => self.derived = Some(next_input(self.derived.as_ref().unwrap_or(input), &out)),
        }
    }
}

/// Includes the blank. If two topics have the same hash, each still keeps its order.
pub(super) fn origin_of(topic: &str, partition: i32) -> String {
    format!("{:02x}{partition:x} ", fnv1a(topic.as_bytes()) % 256)
}

/// Gives the outputs of a plugin the numbers that it has removed.
pub(super) fn keep(numbering: Numbering, plugin: usize, input: &InputBatch, out: &mut Transformed) {
    if numbering.keeping_plugins >> plugin & 1 == 0 {
        return;
    }
    for output in &mut out.outputs {
        let record = &input.records[output.index as usize];
        if let Some(body) = output.body.filter(|_| record.may_have_headers).map(|span| span.of(&out.payload))
            && number_in(body).is_none()
            && let Some(number) = number_in(input.body(record))
        {
            let body = body.to_vec();
            output.body = Some(put_numbered(&mut out.payload, &body, Some(number)));
        }
    }
}

/// True if a plugin has written only new records, and none can have a number.
fn is_new_without_numbers(out: &Transformed) -> bool {
    out.outputs.iter().all(|output| output.body.is_some())
        && memchr::memmem::find(&out.payload, NAME).is_none()
}

/// The number is the first header, because those of a shuffle must stay the last ones.
pub(super) fn put_numbered(payload: &mut Vec<u8>, body: &[u8], number: Option<&[u8]>) -> Span {
    let (key, value, headers) = parsed(body).fields();
    let first = number.map(|number| Header { key: NAME, value: Some(number) });
    if headers.len() == 0 {
        return put_body(payload, key, value, first.into_iter());
    }
    put_body(payload, key, value, first.into_iter().chain(headers.filter(|header| header.key != NAME)))
}

pub(super) fn number_in(body: &[u8]) -> Option<&[u8]> {
    parsed(body).fields().2.last_of(NAME)?.value?.chunks(NUMBER_BYTES_MAX).next()
}

/// Begins with a letter for the number of digits, so that the texts sort as the values do.
pub(super) fn write_hex(value: u64, text: &mut Vec<u8>) {
    let digits = (u64::BITS - value.leading_zeros()).div_ceil(4);
    text.push(b"ABCDEFGHIJKLMNOPQ"[digits as usize]);
    text.extend((0..digits).rev().map(|digit| b"0123456789abcdef"[(value >> (4 * digit)) as usize & 15]));
}
