//! One instance of a transform, and the loop over a batch. Both forms of the contract use them.

use std::rc::Rc;

use millstream_record::RecordIter;

use crate::output::{Output, Packed, Sink, TypedOutput};
use crate::record::Batch;
use crate::state::{InstanceState, Records};
use crate::{Error, Message, Record, Result, Transform, registry};

/// A transform without its type.
pub(crate) trait Instance {
    /// The fast form: takes a records section, and returns packed outputs.
    fn batch(&mut self, batch: &Batch, records: Vec<u8>) -> Transformed<u8>;

    /// The plain form.
    fn messages(&mut self, batch: &Batch, messages: Vec<Message>) -> Transformed<TypedOutput>;
}

/// A record that the transform could not process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejected {
    pub(crate) index: u32,
    pub(crate) reason: String,
}

/// The outputs of a call, and the records that it has rejected.
type Transformed<O> = Result<(Vec<O>, Vec<Rejected>)>;

/// Makes an instance from the pipeline's configuration, which is `null` if there is none.
pub(crate) fn instantiate<T: Transform>(config: &str) -> Result<Box<dyn Instance>> {
    let config = self::config(config)?;
    let (transform, state) = InstanceState::opened_by(|| T::new(config));
    Ok(Box::new(Held { transform: transform?, state, output_bytes: 0 }))
}

/// Reads the pipeline's configuration. None and an empty one are the same: a struct is read from `{}`, and `()` from
/// `null`.
pub(crate) fn config<C: serde::de::DeserializeOwned>(text: &str) -> Result<C> {
    if !matches!(text.trim(), "null" | "{}") {
        return serde_json::from_str(text).map_err(|error| {
            let is_unit = size_of::<C>() == 0 && serde_json::from_str::<C>("null").is_ok();
            if is_unit && error.is_data() {
                Error::stop("it takes no `config`: delete it")
            } else {
                Error::stop(error)
            }
        });
    }
    serde_json::from_str("{}").or_else(|error| serde_json::from_str("null").map_err(|_| Error::stop(error)))
}

struct Held<T> {
    transform: T,
    state: InstanceState,
    /// The size of the last packed outputs.
    output_bytes: usize,
}

impl<T: Transform> Instance for Held<T> {
    fn batch(&mut self, batch: &Batch, records: Vec<u8>) -> Transformed<u8> {
        let records = Rc::new(records);
        self.state.begin_call(|| Records::Packed(Rc::clone(&records)));
        let done = registry::in_batch(|| self.packed(batch, &records));
        self.state.end_call(done)
    }

    fn messages(&mut self, batch: &Batch, messages: Vec<Message>) -> Transformed<TypedOutput> {
        let messages = Rc::new(messages);
        self.state.begin_call(|| Records::Typed(Rc::clone(&messages)));
        let done = registry::in_batch(|| self.typed(batch, &messages));
        self.state.end_call(done)
    }
}

impl<T: Transform> Held<T> {
    fn packed(&mut self, batch: &Batch, records: &[u8]) -> Transformed<u8> {
        let mut out = Output::new(Sink::Packed(Packed::expecting(self.output_bytes)));
        let mut rejected = Vec::new();
        let mut position = 0;
        let all = (0..).zip(RecordIter::new(records).map_while(Result::ok));
        self.transform.begin_batch(all.map(|(index, record)| Record::from_packed(batch, index, record)));
        for (index, record) in (0..).zip(RecordIter::new(records)) {
            let record = record.map_err(|error| Error::stop(format!("malformed batch: {error}")))?;
            let length = record.raw.len();
            self.step(position, Record::from_packed(batch, index, record), &mut out, &mut rejected)?;
            position += length;
        }
        let all = (0..).zip(RecordIter::new(records).map_while(Result::ok));
        self.transform
            .end_batch(all.map(|(index, record)| Record::from_packed(batch, index, record)), &mut out)?;
        let Sink::Packed(packed) = out.into_sink() else { unreachable!("the sink stays what it was made") };
        let outputs = packed.finish();
        self.output_bytes = outputs.len();
        Ok((outputs, rejected))
    }

    fn typed(&mut self, batch: &Batch, messages: &[Message]) -> Transformed<TypedOutput> {
        let mut out = Output::new(Sink::Typed(Vec::new()));
        let mut rejected = Vec::new();
        self.transform.begin_batch(
            (0..).zip(messages).map(|(index, message)| Record::from_typed(batch, index, message)),
        );
        for ((position, index), message) in (0..).zip(0..).zip(messages) {
            self.step(position, Record::from_typed(batch, index, message), &mut out, &mut rejected)?;
        }
        let all = (0..).zip(messages).map(|(index, message)| Record::from_typed(batch, index, message));
        self.transform.end_batch(all, &mut out)?;
        let Sink::Typed(outputs) = out.into_sink() else { unreachable!("the sink stays what it was made") };
        Ok((outputs, rejected))
    }

    /// Processes one record, which has this position in the batch. If it is rejected, its outputs are discarded, and
    /// its changes of state are rolled back.
    #[inline(always)]
    fn step(
        &mut self,
        position: usize,
        record: Record<'_>,
        out: &mut Output<'_>,
        rejected: &mut Vec<Rejected>,
    ) -> Result<()> {
        let index = record.index;
        let mark = out.mark();
        self.state.begin_record(position);
        match self.transform.record(record, out) {
            Ok(()) => {}
            Err(Error::Reject(reason)) => {
                out.rewind(mark);
                self.state.undo_record();
                rejected.push(Rejected { index, reason });
            }
            Err(error @ (Error::Retry(_) | Error::Stop(_) | Error::Stopping)) => return Err(error),
        }
        self.state.end_record()
    }
}

#[cfg(test)]
mod tests {
    use super::config;
    use crate::{Error, NoConfig};

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Required {
        every: u8,
    }

    /// Symptom: a plugin with `type Config = ()` was refused. Cause: a missing configuration was read as `{}`.
    #[test]
    fn a_type_without_fields_needs_no_configuration() {
        for text in ["null", "{}"] {
            assert_eq!(config::<()>(text), Ok(()));
            assert_eq!(config::<Option<Required>>(text), Ok(None));
            assert!(config::<NoConfig>(text).is_ok());
            assert!(config::<Required>(text).unwrap_err().reason().starts_with("missing field `every`"));
        }
        assert_eq!(config::<()>(r#"{"a": 1}"#), Err(Error::stop("it takes no `config`: delete it")));
        assert!(config::<NoConfig>(r#"{"a": 1}"#).unwrap_err().reason().starts_with("unknown field `a`"));
    }
}
