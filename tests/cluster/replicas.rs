//! Compares the disks of stopped brokers. Below the high watermark, all replicas must have the same bytes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use millstream_broker::clock::SystemClock;
use millstream_broker::ids::{Offset, TopicId};
use millstream_broker::log::config::LogDirConfig;
use millstream_broker::log::dir::{LogDir, LogDirContext};
use millstream_broker::log::disk::FileDisk;
use millstream_broker::log::metrics::NoMetrics;
use millstream_broker::log::partition::Log;
use millstream_broker::log::read::ReadRequest;
use millstream_record::{RecordBatch, crc32c};

use super::history::Place;

const READ_BYTES_MAX: usize = 1024 * 1024;
/// The position in a batch behind its checksum.
const CRC_END: usize = 21;

/// The batches of a replica by the position of their first record, each with its end offset and the checksum of all its
/// bytes, including the leader epoch.
pub(crate) type Batches = BTreeMap<Place, (i64, u32)>;

/// Reads the batches of a topic from the disk of a stopped broker.
pub(crate) fn read(data_dir: &Path, topic: TopicId) -> Batches {
    let mut batches = Batches::new();
    for entry in fs::read_dir(data_dir).expect("a data directory") {
        let path = entry.expect("a data directory").path();
        if !path.is_dir() || !holds_segments(&path) {
            continue;
        }
        for log in open(&path).logs().into_iter().filter(|log| log.topic_id_partition().topic_id == topic) {
            read_log(&log, &mut batches);
        }
    }
    batches
}

fn open(dir: &Path) -> LogDir {
    let context = LogDirContext {
        clock: SystemClock::shared(),
        disk: Arc::new(FileDisk),
        metrics: Arc::new(NoMetrics),
    };
    LogDir::open(dir, LogDirConfig::default(), context).expect("it was closed well")
}

/// Changes a byte in the first batch of each of these partitions, on the disk of a stopped broker.
pub(crate) fn damage(data_dir: &Path, topic: TopicId, partitions: &[i32]) {
    let mut damaged = 0;
    for entry in fs::read_dir(data_dir).expect("a data directory") {
        let dir = entry.expect("a data directory").path();
        if !dir.is_dir() || !holds_segments(&dir) {
            continue;
        }
        let log_dir = open(&dir);
        let mut firsts = Vec::new();
        for log in log_dir.logs() {
            let id = log.topic_id_partition();
            if id.topic_id == topic && partitions.contains(&id.partition.0) {
                let (from, end) = (log.log_start_offset(), log.log_end_offset());
                let request = ReadRequest { from, upper_bound: end, bytes_max: 1, min_one_batch: true };
                firsts.push(log.read_blocking(&request).expect("a log can be read").data.concat());
            }
        }
        drop(log_dir);
        for segment in fs::read_dir(&dir).expect("a log dir").filter_map(Result::ok) {
            let mut bytes = fs::read(segment.path()).expect("a file can be read");
            for first in &firsts {
                // A commit is stored in pieces, so a batch may be cut. One of these two short parts is whole, and each
                // is unique: the first ends with the checksum, and the second has a record.
                let parts = [&first[..CRC_END], &first[CRC_END..first.len().min(200)]];
                let last_byte = |part: &&[u8]| {
                    Some(bytes.windows(part.len()).position(|window| window == *part)? + part.len() - 1)
                };
                if let Some(at) = parts.iter().find_map(last_byte) {
                    bytes[at] ^= 1;
                    damaged += 1;
                }
            }
            fs::write(segment.path(), bytes).expect("a file can be written");
        }
    }
    assert_eq!(damaged, partitions.len());
}

/// Overwrites the beginning of each segment of a stopped broker, so that its log dirs can't be opened.
pub(crate) fn overwrite(data_dir: &Path) {
    for entry in fs::read_dir(data_dir).expect("a data directory") {
        let dir = entry.expect("a data directory").path();
        if !dir.is_dir() || !holds_segments(&dir) {
            continue;
        }
        for segment in fs::read_dir(&dir).expect("a log dir").filter_map(Result::ok) {
            let file = File::options().write(true).open(segment.path()).expect("a file can be written");
            file.write_all_at(&[1; 4096], 0).expect("a file can be written");
        }
    }
}

fn holds_segments(dir: &Path) -> bool {
    let mut names = fs::read_dir(dir).expect("a directory").filter_map(Result::ok);
    names.any(|entry| {
        let name = entry.file_name().into_string().unwrap_or_default();
        name.strip_suffix(".redb").is_some_and(|number| number.parse::<u32>().is_ok())
    })
}

fn read_log(log: &Log, batches: &mut Batches) {
    let (mut from, end) = (log.log_start_offset(), log.log_end_offset());
    while from < end {
        let request = ReadRequest { from, upper_bound: end, bytes_max: READ_BYTES_MAX, min_one_batch: true };
        let read = log.read_blocking(&request).expect("a log can be read");
        let bytes = read.data.concat();
        for batch in RecordBatch::batches(&bytes) {
            let batch = batch.expect("whole batches are stored");
            let partition = log.topic_id_partition().partition.0;
            let place = Place { partition, offset: batch.base_offset() };
            batches.insert(place, (batch.next_offset(), crc32c(batch.bytes())));
            from = Offset(batch.next_offset());
        }
    }
}

/// Returns the differences between replicas below the end offsets in `ends`, and the replicas that end earlier.
/// `replicas` has the batches of each broker.
pub(crate) fn differences(replicas: &BTreeMap<i32, Batches>, ends: &BTreeMap<i32, i64>) -> Vec<String> {
    let mut found = Vec::new();
    for (&partition, &end) in ends {
        let range = Place { partition, offset: 0 }..Place { partition, offset: end };
        let mut expected = None;
        for (broker, batches) in replicas {
            let batches: Vec<_> = batches.range(range.clone()).collect();
            let (first, expected) = expected.get_or_insert_with(|| (*broker, batches.clone()));
            let same =
                batches.iter().zip(expected.iter()).take_while(|(ours, theirs)| ours == theirs).count();
            let covered = batches.last().map_or(0, |(_, (end, _))| *end);
            if same < batches.len().max(expected.len()) {
                let from = same.checked_sub(1).map_or(0, |last| batches[last].1.0);
                found.push(format!(
                    "partition {partition}: brokers {first} and {broker} differ from offset {from}"
                ));
            } else if covered < end {
                found.push(format!("partition {partition}: broker {broker} ends at {covered}, not at {end}"));
            }
        }
    }
    found
}

#[test]
fn replicas_must_have_the_same_bytes_up_to_the_end() {
    let place = |offset| Place { partition: 0, offset };
    let valid = Batches::from([(place(0), (3, 17)), (place(3), (5, 18))]);
    let check = |third: &Batches, expected: &[&str]| {
        let replicas = BTreeMap::from([(1, valid.clone()), (2, valid.clone()), (3, third.clone())]);
        assert_eq!(differences(&replicas, &BTreeMap::from([(0, 5)])), expected);
    };
    check(&valid, &[]);
    // Above the high watermark, replicas may differ.
    let mut longer = valid.clone();
    longer.insert(place(5), (9, 1));
    check(&longer, &[]);
    let mut other = valid.clone();
    other.insert(place(3), (5, 19));
    check(&other, &["partition 0: brokers 1 and 3 differ from offset 3"]);
    let mut shorter = valid.clone();
    shorter.remove(&place(3));
    check(&shorter, &["partition 0: brokers 1 and 3 differ from offset 3"]);
    check(&Batches::new(), &["partition 0: brokers 1 and 3 differ from offset 0"]);
    // All replicas are equal, but all have lost records.
    let replicas = BTreeMap::from([(1, shorter)]);
    let expected = ["partition 0: broker 1 ends at 3, not at 5"];
    assert_eq!(differences(&replicas, &BTreeMap::from([(0, 5)])), expected);
}
