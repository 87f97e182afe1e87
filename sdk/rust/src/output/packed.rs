//! Outputs of the contract's fast form, packed as `wit/0.2/transform-batch.wit` defines.

use millstream_record::varint::{put_varint, put_varlong, varint_bytes};
use millstream_record::{Header, NewBody};

use super::Route;

pub(crate) const BODY: u8 = 0x01;
pub(crate) const TOPIC: u8 = 0x02;
pub(crate) const PARTITION: u8 = 0x04;
pub(crate) const TIMESTAMP: u8 = 0x08;
pub(crate) const RUN: u8 = 0x10;

/// Most bytes that are allocated before the first output.
const EXPECTED_BYTES_MAX: usize = 2 << 20;

/// The packed outputs of a call.
#[derive(Debug)]
pub(crate) struct Packed {
    bytes: Vec<u8>,
    /// The input record of the last output in `bytes`.
    last_index: i32,
    /// Consecutive records that were kept and are not in `bytes` yet.
    run: Run,
}

/// The position to which [`Packed::rewind`] goes back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    length: usize,
    last_index: i32,
    run: Run,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    first: i32,
    count: i32,
}

/// Converts a length. It fits, because a guest has at most 4 GiB of address space, and the host limits outputs to far
/// less than 2 GiB.
pub(crate) fn length(bytes: usize) -> i32 {
    i32::try_from(bytes).expect("an output is larger than 2 GiB")
}

impl Packed {
    pub(crate) fn new() -> Self {
        Self { bytes: Vec::new(), last_index: -1, run: Run { first: 0, count: 0 } }
    }

    /// Returns outputs with room for about so many bytes, which spares the copies of a buffer that grows.
    pub(crate) fn expecting(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity((bytes + bytes / 8).min(EXPECTED_BYTES_MAX)), ..Self::new() }
    }

    /// Returns the packed outputs.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.end_run();
        self.bytes
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn mark(&self) -> Mark {
        Mark { length: self.bytes.len(), last_index: self.last_index, run: self.run }
    }

    pub(super) fn rewind(&mut self, mark: Mark) {
        self.bytes.truncate(mark.length);
        self.last_index = mark.last_index;
        self.run = mark.run;
    }

    #[inline]
    pub(super) fn keep(&mut self, index: u32) {
        let index = index.cast_signed();
        if self.run.count > 0 && self.run.first + self.run.count == index {
            self.run.count += 1;
        } else {
            self.end_run();
            self.run = Run { first: index, count: 1 };
        }
    }

    /// Begins an output. If `body` is `BODY`, the caller appends a body to the returned bytes.
    #[inline(always)]
    pub(super) fn head(&mut self, route: &Route<'_>, body: u8) -> &mut Vec<u8> {
        self.end_run();
        self.flags_and_index(body | route.flags(), route.index.cast_signed());
        route.put(&mut self.bytes);
        &mut self.bytes
    }

    #[inline]
    fn end_run(&mut self) {
        let Run { first, count } = self.run;
        self.run.count = 0;
        match count {
            0 => {}
            1 => self.flags_and_index(0, first),
            _ => {
                self.flags_and_index(RUN, first);
                put_varint(&mut self.bytes, count);
                self.last_index = first + count - 1;
            }
        }
    }

    #[inline(always)]
    fn flags_and_index(&mut self, flags: u8, index: i32) {
        self.bytes.push(flags);
        put_varint(&mut self.bytes, index - self.last_index);
        self.last_index = index;
    }
}

impl Route<'_> {
    #[inline]
    pub(crate) fn flags(&self) -> u8 {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        flag(self.topic.is_some(), TOPIC)
            | flag(self.partition.is_some(), PARTITION)
            | flag(self.timestamp.is_some(), TIMESTAMP)
    }

    /// Appends the fields that the flags announce.
    #[inline]
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        if let Some(topic) = self.topic {
            put_varint(out, length(topic.len()));
            out.extend_from_slice(topic.as_bytes());
        }
        if let Some(partition) = self.partition {
            put_varint(out, partition.cast_signed());
        }
        if let Some(timestamp) = self.timestamp {
            put_varlong(out, timestamp);
        }
    }
}

#[inline(always)]
pub(crate) fn put_body<'h>(out: &mut Vec<u8>, body: NewBody<'_, impl Iterator<Item = Header<'h>> + Clone>) {
    out.reserve(body.bytes + varint_bytes(i32::MAX));
    put_varint(out, length(body.bytes));
    body.write(out);
}
