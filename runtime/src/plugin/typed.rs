//! The typed form of a transform, which takes records one by one. Its outputs are converted to the packed form, so
//! the stage handles both forms in the same way.

use std::borrow::Cow;

use millstream_record::Header;
use wasmtime::Store;

use super::bindings::transform::{BatchOutput, HeaderParam, Message, MessageBody, Output};
use super::bindings::{Transformer, types};
use super::store::StoreData;
use crate::batch::{InputBatch, InputRecord, put_body};
use crate::outputs::{
    OutputError, OutputFault, OutputRecord, OutputRules, Transformed, Undeclared, check_partition,
    check_timestamp, cut, topic_index,
};

/// Sizes of a record and a header in a guest's memory, without their bytes.
const RECORD_BYTES: usize = 48;
const HEADER_BYTES: usize = 20;
/// Size of the additional fields of a sink's message: its topic and its partition.
const TOPIC_PARTITION_BYTES: usize = 16;
/// Smallest alignment that allocators of guests use.
const ALLOCATION_BYTES: usize = 8;

/// Returns the minimum memory that a typed record takes in the guest. The host needs about three times as much,
/// because a record can have millions of headers. So a call is not started if the guest has no room for its records.
fn guest_bytes(input: &InputBatch, record: &InputRecord) -> usize {
    let (key, value, headers) = input.fields(record).fields();
    let headers: usize =
        headers.map(|header| HEADER_BYTES + allocated(Some(header.key)) + allocated(header.value)).sum();
    RECORD_BYTES + allocated(key) + allocated(value) + headers
}

fn allocated(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(0, <[u8]>::len).next_multiple_of(ALLOCATION_BYTES)
}

/// Returns the same minimum for a message of a sink, which also has the name of its topic.
pub(crate) fn message_bytes(input: &InputBatch, record: &InputRecord) -> usize {
    guest_bytes(input, record) + TOPIC_PARTITION_BYTES + allocated(Some(input.topic.as_bytes()))
}

/// True if a guest with `memory_bytes_max` bytes of memory may have room for all records.
pub(super) fn has_room(input: &InputBatch, memory_bytes_max: u64) -> bool {
    let sizes = input.records.iter().map(|record| guest_bytes(input, record) as u64);
    sizes.sum::<u64>() <= memory_bytes_max
}

pub(super) async fn call(
    exports: &Transformer,
    store: &mut Store<StoreData>,
    input: &InputBatch,
) -> wasmtime::Result<Result<BatchOutput, types::BatchError>> {
    let info = super::call::batch_info(input);
    let keys = header_keys(input);
    let headers = headers(input, &keys);
    let messages = messages(input, &headers);
    exports.millstream_plugin_transform().call_transform(store, info, &messages).await
}

/// Returns the keys of all headers as text. Most records have no headers, and then this allocates nothing.
pub(super) fn header_keys(input: &InputBatch) -> Vec<Cow<'_, str>> {
    let bodies = input.records.iter().map(|record| input.fields(record));
    bodies.flat_map(|body| body.fields().2).map(|header| String::from_utf8_lossy(header.key)).collect()
}

pub(super) fn headers<'a>(input: &'a InputBatch, keys: &'a [Cow<'_, str>]) -> Vec<HeaderParam<'a>> {
    let values = input.records.iter().flat_map(|record| input.fields(record).fields().2);
    values.zip(keys).map(|(header, key)| HeaderParam { key, value: header.value }).collect()
}

pub(super) fn messages<'a>(input: &'a InputBatch, headers: &'a [HeaderParam<'a>]) -> Vec<Message<'a>> {
    let mut rest = headers;
    let message = |record| {
        let (key, value, own) = input.fields(record).fields();
        let (headers, others) = rest.split_at(own.len());
        rest = others;
        Message { offset: input.offset(record), timestamp: record.timestamp, key, value, headers }
    };
    input.records.iter().map(message).collect()
}

/// Checks the outputs and packs their bodies.
pub(super) fn take_outputs(
    returned: &BatchOutput,
    rules: &OutputRules<'_>,
    out: &mut Transformed,
) -> Result<(), OutputError> {
    if returned.outputs.len() > rules.outputs_max {
        return Err(OutputError::TooMany { max: rules.outputs_max });
    }
    for (number, output) in returned.outputs.iter().enumerate() {
        if let Some(topic) = undeclared_topic(output, rules) {
            out.undeclared.push(Undeclared { index: output.index, topic: cut(topic).into() });
            continue;
        }
        let taken = take_output(output, rules, &mut out.payload);
        out.outputs.push(taken.map_err(|fault| OutputError::Output { output: number, fault })?);
        if out.payload.len() > rules.output_bytes_max {
            return Err(OutputError::TooLarge { size: out.payload.len(), max: rules.output_bytes_max });
        }
    }
    Ok(())
}

/// Returns the topic of an output if it is not one of the stage's topics.
fn undeclared_topic<'a>(output: &'a Output, rules: &OutputRules<'_>) -> Option<&'a str> {
    let topic = output.topic.as_deref()?;
    let has_record = (output.index as usize) < rules.record_count;
    (has_record && topic_index(topic, rules.topics).is_none()).then_some(topic)
}

fn take_output(
    output: &Output,
    rules: &OutputRules<'_>,
    payload: &mut Vec<u8>,
) -> Result<OutputRecord, OutputFault> {
    let record_count = rules.record_count;
    if output.index as usize >= record_count {
        return Err(OutputFault::Index { index: output.index.into(), record_count });
    }
    let topic = output.topic.as_deref().and_then(|name| topic_index(name, rules.topics));
    let partition = output.partition.map(|partition| check_partition(partition.into())).transpose()?;
    let timestamp = output.timestamp.map(check_timestamp).transpose()?;
    let body = output.body.as_ref().map(|MessageBody { key, value, headers }| {
        let headers = headers.iter().map(|of| Header { key: of.key.as_bytes(), value: of.value.as_deref() });
        put_body(payload, key.as_deref(), value.as_deref(), headers)
    });
    Ok(OutputRecord { index: output.index, topic, partition, timestamp, body })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use millstream_record::{Header, RecordBody};

    use super::*;
    use crate::plugin::bindings::transform::HeaderResult;

    fn output(index: u32) -> Output {
        Output { index, topic: None, partition: None, timestamp: None, body: None }
    }

    fn body(value: &[u8]) -> Option<MessageBody> {
        let header = HeaderResult { key: "h".to_owned(), value: None };
        Some(MessageBody { key: None, value: Some(value.to_vec()), headers: vec![header] })
    }

    fn take(outputs: Vec<Output>) -> Result<Transformed, OutputError> {
        let topics: [Arc<str>; 2] = ["out".into(), "foo".into()];
        let rules = OutputRules { record_count: 3, outputs_max: 4, output_bytes_max: 100, topics: &topics };
        let mut out = Transformed::default();
        take_outputs(&BatchOutput { outputs, rejected: Vec::new() }, &rules, &mut out)?;
        Ok(out)
    }

    #[test]
    fn typed_outputs_are_converted_to_packed_ones() {
        let topic = Some("foo".to_owned());
        let changed = Output { topic, partition: Some(1), timestamp: Some(5), body: body(b"v"), ..output(1) };
        let out = take(vec![output(0), changed]).unwrap();
        assert_eq!(out.outputs[0].body, None);
        let OutputRecord { index, topic, partition, timestamp, body } = out.outputs[1];
        assert_eq!((index, topic, partition, timestamp), (1, Some(1), Some(1), Some(5)));
        let (key, value, headers) = RecordBody::parse(body.unwrap().of(&out.payload)).unwrap().fields();
        assert_eq!((key, value), (None, Some(&b"v"[..])));
        assert_eq!(headers.collect::<Vec<_>>(), [Header { key: b"h", value: None }]);
    }

    #[test]
    fn a_record_for_an_undeclared_topic_is_rejected() {
        let stray = Output { topic: Some("bar".to_owned()), ..output(1) };
        let mut out = take(vec![output(0), output(1), stray, output(2)]).unwrap();
        out.reject_undeclared(str::to_owned);
        assert_eq!(out.outputs.iter().map(|output| output.index).collect::<Vec<_>>(), [0, 2]);
        assert_eq!((out.rejected.len(), out.rejected[0].index), (1, 1));
        assert!(out.rejected[0].reason.contains("topic \"bar\""), "{:?}", out.rejected);
    }

    #[test]
    fn typed_outputs_are_checked_like_packed_ones() {
        let fault = |output: Output| match take(vec![output]) {
            Err(OutputError::Output { output: 0, fault }) => fault,
            other => panic!("{other:?}"),
        };
        assert_eq!(fault(output(3)), OutputFault::Index { index: 3, record_count: 3 });
        assert_eq!(
            fault(Output { partition: Some(u32::MAX), ..output(0) }),
            OutputFault::Partition(u32::MAX.into())
        );
        assert_eq!(fault(Output { timestamp: Some(-1), ..output(0) }), OutputFault::Timestamp(-1));
        assert!(matches!(take((0..5).map(|_| output(0)).collect()), Err(OutputError::TooMany { max: 4 })));
        let large = Output { body: body(&[0; 200]), ..output(0) };
        assert!(matches!(take(vec![large]), Err(OutputError::TooLarge { max: 100, .. })));
    }
}
