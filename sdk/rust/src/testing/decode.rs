//! Decodes outputs. They come from this crate, so an invalid one is an error in it.

use millstream_record::RecordBody;
use millstream_record::varint::{take_varint, take_varlong};

use super::{Emitted, Input};
use crate::output::packed::{BODY, PARTITION, RUN, TIMESTAMP, TOPIC};
use crate::output::{TypedBody, TypedOutput};

pub(super) fn packed(mut packed: &[u8]) -> Vec<TypedOutput> {
    let mut outputs = Vec::new();
    let mut last_index = -1;
    while let [flags, rest @ ..] = packed {
        packed = rest;
        let first = last_index + varint(&mut packed);
        let count = if flags & RUN == 0 { 1 } else { varint(&mut packed) };
        assert!(count >= 1, "an empty run");
        let topic = (flags & TOPIC != 0).then(|| String::from_utf8_lossy(field(&mut packed)).into_owned());
        let partition = (flags & PARTITION != 0).then(|| varint(&mut packed).cast_unsigned());
        let timestamp =
            (flags & TIMESTAMP != 0).then(|| take_varlong(&mut packed).expect("a timestamp is a varlong"));
        let body = (flags & BODY != 0).then(|| {
            let body = RecordBody::parse(field(&mut packed)).expect("a body is like a record's");
            let (key, value, headers) = body.fields();
            TypedBody::new(key, value, headers)
        });
        for index in first..first + count {
            let index = u32::try_from(index).expect("an index is not negative");
            outputs.push(TypedOutput {
                index,
                topic: topic.clone(),
                partition,
                timestamp,
                body: body.clone(),
            });
        }
        last_index = first + count - 1;
    }
    outputs
}

fn varint(packed: &mut &[u8]) -> i32 {
    take_varint(packed).expect("a number is a varint")
}

fn field<'a>(packed: &mut &'a [u8]) -> &'a [u8] {
    let length = usize::try_from(varint(packed)).expect("a length is not negative");
    let (field, rest) = packed.split_at(length);
    *packed = rest;
    field
}

/// Completes an output from its input. `first` is the number of inputs in earlier calls.
pub(super) fn emitted(output: TypedOutput, inputs: &[Input], first: usize) -> Emitted {
    let TypedOutput { index, topic, partition, timestamp, body } = output;
    let Input { key, value, headers, timestamp: of_input } = inputs[index as usize].clone();
    let unchanged = body.is_none();
    let TypedBody { key, value, headers } = body.unwrap_or(TypedBody { key, value, headers });
    let timestamp = timestamp.unwrap_or(of_input);
    Emitted { input: first + index as usize, unchanged, topic, partition, timestamp, key, value, headers }
}
