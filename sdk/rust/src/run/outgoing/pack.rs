//! Packs messages for `producer.send-packed`.

use millstream_record::NewBody;

use super::Outgoing;
use crate::Headers;
use crate::output::Route;
use crate::output::packed::{BODY, put_body};

impl Outgoing {
    /// Appends the message in the encoding of `producer.send-packed`.
    pub(crate) fn pack(&self, packed: &mut Vec<u8>) {
        let Self { topic, partition, timestamp, key, value, headers } = self;
        // No topic has a partition whose number is out of range.
        let partition = partition.map(|partition| partition.min(i32::MAX.cast_unsigned()));
        let route = Route { index: 0, topic: topic.as_deref(), partition, timestamp: *timestamp };
        let body = NewBody::new(key.as_deref(), value.as_deref(), Headers::of(headers));
        // Growing the buffer step by step would take longer than the rest.
        packed.reserve(body.bytes + route.topic.map_or(0, str::len) + 64);
        packed.push(BODY | route.flags());
        route.put(packed);
        put_body(packed, body);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_packed_as_the_contract_defines() {
        let mut packed = Vec::new();
        Outgoing::new("hi").pack(&mut packed);
        Outgoing::new("hi").to("foo").partition(2).timestamp(7).pack(&mut packed);
        let body = [0x0a, 0x01, 0x04, b'h', b'i', 0x00];
        let expect = [&[0x01][..], &body, &[0x0f, 0x06, b'f', b'o', b'o', 0x04, 0x0e], &body].concat();
        assert_eq!(packed, expect);
    }
}
