//! The outputs of one call.

mod builder;
pub(crate) mod packed;
mod typed;

pub use builder::RecordBuilder;
pub(crate) use packed::Packed;
pub(crate) use typed::{TypedBody, TypedOutput};

use std::marker::PhantomData;

use crate::Record;

/// Collects the outputs of a transform.
#[derive(Debug)]
pub struct Output<'a> {
    sink: Sink,
    /// A buffer that [`RecordBuilder::json`] uses again for each record.
    scratch: Vec<u8>,
    /// Ties an output to one call, so that a plugin can't keep it.
    call: PhantomData<&'a mut ()>,
}

/// The outputs in the two forms of the contract.
#[derive(Debug)]
pub(crate) enum Sink {
    Packed(Packed),
    Typed(Vec<TypedOutput>),
}

/// A position in the outputs to which they can be reset.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mark {
    Packed(packed::Mark),
    Typed(usize),
}

/// The parts of an output beside key, value and headers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Route<'r> {
    pub(crate) index: u32,
    pub(crate) topic: Option<&'r str>,
    pub(crate) partition: Option<u32>,
    pub(crate) timestamp: Option<i64>,
}

impl Output<'_> {
    pub(crate) fn new(sink: Sink) -> Self {
        Self { sink, scratch: Vec::new(), call: PhantomData }
    }

    /// Passes the record on as it is. The host copies it, so this costs almost nothing.
    pub fn keep(&mut self, record: &Record<'_>) {
        match &mut self.sink {
            Sink::Packed(packed) => packed.keep(record.index),
            Sink::Typed(outputs) => {
                outputs.push(TypedOutput { index: record.index, ..TypedOutput::default() })
            }
        }
    }

    /// Starts an output that is made from `record`. It has the record's key, value, headers and timestamp until they
    /// are set, and goes to the stage's output topic. Call [`emit`](RecordBuilder::emit) at the end.
    #[must_use = "a record goes nowhere until `emit()` is called"]
    pub fn record<'o, 'r>(&'o mut self, record: &'r Record<'r>) -> RecordBuilder<'o, 'r> {
        RecordBuilder::new(&mut self.sink, &mut self.scratch, record)
    }

    /// Returns about how many bytes the outputs of this call have so far. It is 0 until a record is made. A transform with
    /// very many outputs can use it to stay below its limits, and leave the rest to a timer.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match &self.sink {
            Sink::Packed(packed) => packed.bytes(),
            Sink::Typed(outputs) => {
                outputs.iter().filter_map(|output| output.body.as_ref()).map(TypedBody::bytes).sum()
            }
        }
    }

    pub(crate) fn mark(&self) -> Mark {
        match &self.sink {
            Sink::Packed(packed) => Mark::Packed(packed.mark()),
            Sink::Typed(outputs) => Mark::Typed(outputs.len()),
        }
    }

    /// Discards the outputs since `mark`.
    pub(crate) fn rewind(&mut self, mark: Mark) {
        match (&mut self.sink, mark) {
            (Sink::Packed(packed), Mark::Packed(mark)) => packed.rewind(mark),
            (Sink::Typed(outputs), Mark::Typed(length)) => outputs.truncate(length),
            _ => unreachable!("a mark is of the output that made it"),
        }
    }

    pub(crate) fn into_sink(self) -> Sink {
        self.sink
    }
}

#[cfg(test)]
mod tests;
