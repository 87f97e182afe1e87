//! A log dir with everything that a salvage must get right, as files that a test can damage.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use millstream_base::ids::{ProducerEpoch, ProducerId};
use millstream_record::{BatchBuilder, RecordBatch};

use crate::Writer;
use crate::compaction::CompactionPolicy;
use crate::disk::{Disk, FileDisk};
use crate::tests::transactions::end;
use crate::tests::*;

pub(super) type Files = BTreeMap<String, Vec<u8>>;

const COMPACTED: i32 = 2;

/// A log as its readers see it.
#[derive(Debug, PartialEq)]
pub(super) struct Contents {
    pub(super) start: i64,
    pub(super) end: i64,
    /// The batches that have records, by base offset.
    pub(super) batches: BTreeMap<i64, Vec<u8>>,
    /// The base offsets of the batches that a consumer of committed records gets.
    pub(super) committed: BTreeSet<i64>,
    pub(super) first_open: Option<Offset>,
}

pub(super) type Logs = BTreeMap<TopicIdPartition, Contents>;

fn contents(log: &Log) -> Result<Contents, ReadError> {
    let start = log.log_start_offset().0;
    let end = log.log_end_offset().0;
    let first_open = log.producer_states().first_open_offset();
    let mut contents =
        Contents { start, end, first_open, batches: BTreeMap::new(), committed: BTreeSet::new() };
    let mut next = start;
    while next < end {
        let (read, mut aborted) = log.read_committed_blocking(&request(next, usize::MAX), false)?;
        next = read.offsets.expect("a reader reaches the end").1.0;
        let mut aborting = BTreeSet::new();
        for batch in RecordBatch::batches(&read.in_memory().data.concat()).map(Result::unwrap) {
            batch.validate_header().unwrap();
            let begun = aborted.extract_if(.., |aborted| aborted.first_offset.0 <= batch.last_offset());
            aborting.extend(begun.map(|aborted| aborted.producer_id.0));
            if batch.records_count() == 0 {
                continue;
            }
            contents.batches.insert(batch.base_offset(), batch.bytes().to_vec());
            if crate::batch::Marker::of(&batch).is_some_and(|marker| !marker.is_commit) {
                aborting.remove(&batch.producer_id());
            } else if !batch.is_control() && !aborting.contains(&batch.producer_id()) {
                contents.committed.insert(batch.base_offset());
            }
        }
    }
    Ok(contents)
}

pub(super) fn logs_of(dir: &LogDir) -> Result<Logs, ReadError> {
    dir.logs().iter().map(|log| Ok((log.topic_id_partition(), contents(log)?))).collect()
}

pub(super) fn open_files(path: &Path) -> Result<LogDir, OpenError> {
    LogDir::open(
        path,
        LogDirConfig::default(),
        LogDirContext { disk: Arc::new(FileDisk), ..context(&FaultyDisk::new(0)) },
    )
}

fn put(log: &Arc<Log>, random: &mut SeededRandom, epoch: i32, producer: Option<ProducerBatch>) {
    let mut builder = BatchBuilder::new(1 << 20);
    if let Some(producer) = producer {
        builder =
            builder.producer(producer.id.0, producer.epoch.0, producer.base_sequence).transactional(true);
    }
    for _ in 0..=random.below(3) {
        let length = if random.chance(4) { 9_000 } else { random.below(300) };
        let value: Vec<u8> = (0..length).map(|_| random.next_u64() as u8).collect();
        builder.append(1_000, Some(&[random.below(12) as u8]), Some(&value), []).unwrap();
    }
    let batch = Bytes::from(builder.finish().unwrap());
    log.append(batch.clone(), vec![batch_meta(&batch, log.next_offset(), LeaderEpoch(epoch))]).unwrap();
}

/// Writes the queued commands. Without a writer thread, a seed always gives the same commits.
fn commit(writer: &mut Writer) {
    while !writer.is_idle() {
        let begun = writer.begin().unwrap();
        assert!(writer.finish(begun));
    }
}

/// Writes to plain, transactional, compacted, truncated and deleted logs.
fn write_rounds(dir: &LogDir, writer: &mut Writer, random: &mut SeededRandom, rounds: std::ops::Range<i32>) {
    for round in rounds {
        let [plain, transactional, compacted, truncated, deleted] = [0, 1, COMPACTED, 3, 4]
            .map(|at| dir.log(&tp(at)).unwrap_or_else(|| dir.create_log(tp(at)).unwrap()));
        for log in [&plain, &compacted, &deleted, &deleted] {
            put(log, random, 3, None);
        }
        let id = ProducerId(random.below(3) as i64);
        put(
            &transactional,
            random,
            3,
            Some(ProducerBatch { id, epoch: ProducerEpoch(0), base_sequence: round }),
        );
        if random.chance(50) {
            end(&transactional, id.0, random.chance(50));
        }
        let kept = truncated.next_offset();
        put(&truncated, random, 2 * round, None);
        commit(writer);
        truncated.truncate_to(kept).unwrap();
        put(&truncated, random, 2 * round + 1, None);
        if round % 17 == 16 {
            dir.delete_log(&tp(4)).unwrap();
            plain.advance_log_start_offset(Offset(plain.next_offset().0 / 3)).unwrap();
        }
        commit(writer);
    }
}

/// Returns the files and the logs of a log dir that was closed, or else killed when it was idle.
pub(super) fn sample(seed: u64, is_closed: bool) -> (Files, Logs) {
    let disk = FaultyDisk::new(seed);
    let mut random = SeededRandom::new(seed);
    let config = LogDirConfig { segment_bytes: 100_000, ..LogDirConfig::default() };
    let (dir, mut writer) = LogDir::open_without_thread(&dir_path(), config.clone(), context(&disk)).unwrap();
    write_rounds(&dir, &mut writer, &mut random, 0..45);
    drop((dir, writer));
    disk.restart();

    let dir = open(&disk, &config).unwrap();
    let policy = |log: &Log| -> Option<CompactionPolicy> {
        (log.topic_id_partition() == tp(COMPACTED)).then(compaction::policy)
    };
    assert_eq!(dir.compact(1_000_000, 1 << 20, policy, &|| false).unwrap().logs, 1);
    assert_eq!(dir.reclaim().unwrap().rewritten_segments, 1);
    drop(dir);

    let config = LogDirConfig::default();
    let (dir, mut writer) = LogDir::open_without_thread(&dir_path(), config.clone(), context(&disk)).unwrap();
    write_rounds(&dir, &mut writer, &mut random, 45..90);
    for _ in 0..2 {
        dir.watch_for_damage();
        commit(&mut writer);
    }
    let logs = logs_of(&dir).unwrap();
    disk.restart();
    if is_closed {
        drop(open(&disk, &config).unwrap());
    }
    let names = disk.list(&dir_path()).unwrap().into_iter();
    (names.map(|name| (name.clone(), disk.contents(&dir_path().join(name)).unwrap())).collect(), logs)
}
