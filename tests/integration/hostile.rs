//! A node continues to serve other clients, in bounded memory, whatever a hostile client sends.

mod admin;
mod plugins;

use std::io::{Read, Write};
use std::net::Shutdown;

use millstream_base::testing::wait_max;
use millstream_record::{BatchBuilder, Compression, HEADER_BYTES, compress, crc32c, decompress};
use millstream_wire::api_versions_request::ApiVersionsRequest;
use millstream_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millstream_wire::metadata_request::MetadataRequest;
use millstream_wire::{ApiKey, ErrorCode, encode_request};

use crate::node::{Node, Settings};
use crate::wire_client::{ACKS_ALL, PRODUCE_BY_NAME, TIMESTAMP, WireClient, batch_of, produce_request};

/// Memory limit for the node: half of the size of a decompressed bomb. It has room for caches, frames of 50 MB, and two
/// batches at a time that are decompressed to 64 MiB at most.
const RSS_BYTES_MAX: u64 = 512 * 1024 * 1024;
const GIB: usize = 1024 * 1024 * 1024;
const TOPIC: &str = "bystander";

/// Starts a node that keeps records with old timestamps.
fn start() -> Node {
    // Records are kept whatever their timestamp.
    start_with("log.retention.ms", "-1")
}

fn start_with(key: &str, value: &str) -> Node {
    let node = Node::start_with(Settings::default().with("log.retention.ms", "-1").with(key, value));
    WireClient::new(node.connect()).create_topic(TOPIC, &[]);
    node
}

/// Checks that the node serves other clients, has not panicked, and has stayed within its memory limit.
fn assert_unharmed(node: Node) {
    assert_unharmed_within(node, RSS_BYTES_MAX);
}

fn assert_unharmed_within(mut node: Node, rss_bytes_max: u64) {
    assert!(node.is_running(), "{}", node.stderr());
    let mut client = WireClient::new(node.connect());
    let request = MetadataRequest { topics: None, ..Default::default() };
    assert!(!client.call(&request, 9).topics.is_empty());
    assert_eq!(client.produce(TOPIC, batch_of(b"unharmed")).error_code, ErrorCode::NONE);
    let rss_bytes = node.rss_bytes_peak();
    assert!(rss_bytes < rss_bytes_max, "the node took {} MiB", rss_bytes >> 20);
    let stopped = node.stop();
    let stderr = stopped.stderr();
    // Panics of plugins do not count. They appear as a line of the plugin's log, and as the reason why its stage
    // stopped.
    let is_plugins = |line: &str| line.contains("WARN plugin: ") || line.contains("the plugin trapped");
    let panicked = stderr.lines().any(|line| line.contains("panicked") && !is_plugins(line));
    assert!(!panicked, "{stderr}");
    assert_eq!(stopped.status.code(), Some(0), "{}", stopped.stderr());
}

/// Sends `bytes` and closes the sending side. Returns all that the node answers. The node must close the connection.
fn answer_to(node: &Node, bytes: &[u8]) -> Vec<u8> {
    let mut stream = node.connect();
    // The node may close the connection while this side still sends.
    let _ = stream.write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write));
    let mut answer = Vec::new();
    if let Err(error) = stream.read_to_end(&mut answer) {
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "answer to {bytes:?}");
    }
    answer
}

fn framed(body: &[u8]) -> Vec<u8> {
    let length = i32::try_from(body.len()).expect("a test's frame is short");
    [&length.to_be_bytes(), body].concat()
}

/// A repeatable source of bytes (xorshift).
struct Noise(u64);

impl Noise {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn bytes(&mut self, length: usize) -> Vec<u8> {
        (0..length).map(|_| self.next().to_le_bytes()[0]).collect()
    }
}

#[test]
fn random_bytes_close_the_connection() {
    let node = start();
    let mut noise = Noise(0x6d69_6c6c_7374_7265);
    for length in 1..200 {
        let bytes = noise.bytes(length);
        answer_to(&node, &bytes);
        answer_to(&node, &framed(&bytes));
    }
    assert_unharmed(node);
}

#[test]
fn impossible_lengths_close_the_connection() {
    let node = start();
    for length in [0, -1, i32::MIN, i32::MAX, 104_857_601] {
        let mut stream = node.connect();
        stream.write_all(&length.to_be_bytes()).unwrap();
        // This side stays open. The node must not wait for as many bytes as the length promises.
        let end = stream.read(&mut [0; 16]);
        assert_eq!(end.unwrap(), 0, "length {length}");
    }
    for length in [1, 7, 8, 9, 100_000_000] {
        let mut frame = i32::to_be_bytes(length).to_vec();
        frame.push(0);
        assert_eq!(answer_to(&node, &frame), b"", "length {length}");
    }
    assert_unharmed(node);
}

#[test]
fn a_frame_may_come_byte_by_byte() {
    let node = start();
    let mut client = WireClient::new(node.connect());
    let frame = encode_request(&ApiVersionsRequest::default(), 0, 1, None).unwrap().into_bytes();
    for byte in &frame {
        client.stream.write_all(&[*byte]).unwrap();
    }
    let response = client.receive::<ApiVersionsRequest<'_>>(1, 0);
    assert_eq!(response.api_keys.len(), ApiKey::ALL.len());
    assert_unharmed(node);
}

/// Huge counts and lengths without data after them: an `i32`, a compact length, tags, and a varint without an end.
const BOMBS: [&[u8]; 5] = [
    b"\x7f\xff\xff\xff\x7f\xff\xff\xff",
    b"\xff\xff\xff\xff\x07\xff\xff\xff\xff\x07",
    b"\xff\xff\xff\xff\x0f\xff\xff\xff\xff\x0f",
    b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff",
];

#[test]
fn a_small_frame_that_declares_billions_closes_the_connection() {
    let node = start();
    for key in ApiKey::ALL {
        for version in key.versions() {
            let mut header = i16::from(*key).to_be_bytes().to_vec();
            header.extend(version.to_be_bytes());
            header.extend([0, 0, 0, 1, 0xff, 0xff]);
            if key.is_flexible(version) {
                let tags_bomb = [&header[..], b"\xff\xff\xff\xff\x0f\x01\xff\xff\xff\xff\x0f"].concat();
                assert_eq!(answer_to(&node, &framed(&tags_bomb)), b"", "tags before {key} v{version}");
                header.push(0);
            }
            // The position of the body's first array differs. One of these paddings puts the bomb there.
            for (bomb, filling) in BOMBS.iter().flat_map(|bomb| (0..4).map(move |filling| (bomb, filling))) {
                let body = [&header[..], &vec![0; filling * 2][..], bomb].concat();
                answer_to(&node, &framed(&body));
            }
        }
    }
    assert_unharmed(node);
}

/// Returns a batch with `section` as its records. Length, codec and checksum in the header are correct.
fn batch_around(compression: Compression, section: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(1000);
    builder.append(TIMESTAMP, Some(b"key"), Some(b"value"), []).expect("the limit leaves room");
    let mut batch = builder.finish().expect("it has a record");
    batch.truncate(HEADER_BYTES);
    batch.extend_from_slice(section);
    let length = i32::try_from(batch.len() - 12).expect("a bomb is small");
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[21..23].copy_from_slice(&compression.id().to_be_bytes());
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// Returns data that decompresses to 1 GiB of zeros. It repeats a small stream, which all codecs allow.
fn bomb(compression: Compression) -> Vec<u8> {
    let part_bytes = 1024 * 1024;
    let mut part = Vec::new();
    compress(compression, &vec![0; part_bytes], &mut part).expect("memory can be written to");
    let mut expanded = Vec::new();
    decompress(compression, &part.repeat(2), 2 * part_bytes, &mut expanded).expect("two parts are valid");
    assert_eq!(expanded.len(), 2 * part_bytes, "{compression}");
    part.repeat(GIB / part_bytes)
}

const CODECS: [Compression; 4] =
    [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
const LARGE_MESSAGES: (&str, &str) = ("max.message.bytes", "100000000");

#[test]
fn a_compacted_topic_does_not_inflate_a_bomb() {
    let node = start();
    let mut client = WireClient::new(node.connect());
    client.create_topic("compacted", &[("cleanup.policy", "compact"), LARGE_MESSAGES]);
    for compression in CODECS {
        let partition = client.produce("compacted", batch_around(compression, &bomb(compression)));
        assert_eq!(partition.error_code, ErrorCode::INVALID_RECORD, "{compression}");
    }
    assert_eq!(client.produce("compacted", batch_of(b"harmless")).base_offset, 0);
    assert_unharmed(node);
}

#[test]
fn a_search_by_timestamp_does_not_inflate_a_bomb() {
    let node = start();
    let mut client = WireClient::new(node.connect());
    for compression in CODECS {
        let name = format!("bombs-{compression}");
        client.create_topic(&name, &[LARGE_MESSAGES]);
        // The broker does not decompress batches for a topic like this when it appends them.
        let partition = client.produce(&name, batch_around(compression, &bomb(compression)));
        assert_eq!(partition.error_code, ErrorCode::NONE, "{compression}");
        for timestamp in [0, TIMESTAMP, -3] {
            let partition = ListOffsetsPartition { timestamp, ..Default::default() };
            let topic = ListOffsetsTopic { name: name.clone().into(), partitions: vec![partition] };
            let request = ListOffsetsRequest { topics: vec![topic], ..Default::default() };
            let response = client.call(&request, 7);
            let partition = &response.topics[0].partitions[0];
            // This is the only offset of the batch, whether or not the broker could read its record.
            assert_eq!((partition.error_code, partition.offset), (ErrorCode::NONE, 0), "{compression}");
        }
    }
    assert_unharmed(node);
}

/// Symptom: the memory for each decompressed batch was limited, but not that for all of them together.
#[test]
fn many_bombs_are_decompressed_a_few_at_a_time() {
    let node = start();
    let mut client = WireClient::new(node.connect());
    // The batches of one partition would wait for each other anyway.
    let topics: Vec<String> = (0..16).map(|index| format!("compacted-{index}")).collect();
    for topic in &topics {
        client.create_topic(topic, &[("cleanup.policy", "compact"), LARGE_MESSAGES]);
    }
    let bombs =
        [Compression::Gzip, Compression::Zstd].map(|codec| (codec, batch_around(codec, &bomb(codec))));
    std::thread::scope(|scope| {
        for (topic, (compression, batch)) in topics.iter().zip(bombs.iter().cycle()) {
            // The last request waits for all others.
            let stream = node.connect();
            stream.set_read_timeout(Some(wait_max())).expect("a timeout can be set");
            scope.spawn(move || {
                let mut request = produce_request(topic, 0, ACKS_ALL, batch.clone());
                request.timeout_ms *= 10;
                let response = WireClient::new(stream).call(&request, PRODUCE_BY_NAME);
                let partition = &response.responses[0].partition_responses[0];
                assert_eq!(partition.error_code, ErrorCode::INVALID_RECORD, "{compression}");
            });
        }
        // Other clients are served at the same time.
        for value in 0..10_u8 {
            assert_eq!(client.produce(TOPIC, batch_of(&[value])).base_offset, i64::from(value));
        }
    });
    assert_eq!(client.produce(&topics[0], batch_of(b"harmless")).base_offset, 0);
    assert_unharmed(node);
}

#[test]
fn incomplete_frames_do_not_block_other_clients() {
    let node = start();
    let half_frames: Vec<_> = (0..500)
        .map(|index| {
            let mut stream = node.connect();
            // The lengths range from a few bytes to more than the budget of all requests.
            let length: i32 = [1_000, 1_000_000, 100_000_000][index % 3];
            stream.write_all(&length.to_be_bytes()).expect("the node reads");
            stream.write_all(&[0, 0, 0, 9, 0, 0, 0, 1]).expect("the node reads");
            stream
        })
        .collect();
    let mut client = WireClient::new(node.connect());
    // This deadline is the assertion: the client is served while the others still hang.
    client.stream.set_read_timeout(Some(std::time::Duration::from_secs(25))).unwrap();
    for value in 0..10_u8 {
        assert_eq!(client.produce(TOPIC, batch_of(&[value])).base_offset, i64::from(value));
    }
    // A large record is accepted, too.
    assert_eq!(client.produce(TOPIC, batch_of(&vec![1; 900_000])).base_offset, 10);
    drop(half_frames);
    assert_unharmed(node);
}
