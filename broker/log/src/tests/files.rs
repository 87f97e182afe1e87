//! Tests of storage with real files.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use millstream_base::clock::SystemClock;
use redb::{ReadOnlyDatabase, ReadableDatabase, ReadableTableMetadata, TableDefinition, TableError};

use super::*;
use crate::FORMAT_VERSION;
use crate::disk::{Disk, FileDisk};
use crate::inspect::{inspect, verify};
use crate::retention::RetentionPolicy;
use crate::schema::{BLOCKS, CHECKPOINT, ENTRIES, INDEX, RANGES, SEGMENT, segment_file_name};
use crate::segment::open_read_only;
use crate::testing::misdated_batch;

fn context() -> LogDirContext {
    LogDirContext { clock: SystemClock::shared(), disk: Arc::new(FileDisk), metrics: Arc::new(NoMetrics) }
}

#[test]
fn a_log_dir_works_on_real_files() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("some/logs");
    let dir = LogDir::open(&path, small_segments(), context()).unwrap();
    let locked = LogDir::open(&path, small_segments(), context());
    assert!(matches!(locked.err(), Some(OpenError::Locked { .. })));
    let log = dir.create_log(tp(0)).unwrap();
    let mut batches = Vec::new();
    for _ in 0..100 {
        batches.push(append(&log, 1, 900, None));
        dir.flush().unwrap();
    }
    drop(log);
    dir.close().unwrap();

    let dir = LogDir::open(&path, small_segments(), context()).unwrap();
    let log = dir.log(&tp(0)).unwrap();
    log.advance_log_start_offset(Offset(50)).unwrap();
    dir.flush().unwrap();
    assert!(dir.reclaim().unwrap().removed_segments > 0);
    dir.close().unwrap();

    let disk: Arc<dyn Disk> = Arc::new(FileDisk);
    assert_eq!(verify(&path, &disk, SystemClock::shared()).unwrap().findings, []);
    let reports = inspect(&path, &disk).unwrap();
    assert_eq!(reports.last().unwrap().logs[0].end_offset, Offset(100));

    let dir = LogDir::open(&path, small_segments(), context()).unwrap();
    assert_eq!(read_all(&dir.log(&tp(0)).unwrap(), 4_000), batches[50..].concat());
}

/// Returns the number of a table's rows in all segments.
fn count_rows<K: redb::Key + 'static, V: redb::Value + 'static>(
    segments: &[ReadOnlyDatabase],
    table: TableDefinition<'_, K, V>,
) -> u64 {
    let rows = segments.iter().map(|segment| match segment.begin_read().unwrap().open_table(table) {
        Ok(table) => table.len().unwrap(),
        Err(TableError::TableDoesNotExist(_)) => 0,
        Err(error) => panic!("{error}"),
    });
    rows.sum()
}

/// Opens every table of version 0.1 with the types that this version uses. If a release of redb encodes a type in
/// another way, it refuses the tables with the old encoding.
#[test]
fn all_tables_of_version_0_1_open() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data-0.1/stopped/log-0");
    let open = |number| {
        open_read_only(&FileDisk, &dir.join(segment_file_name(number)), Arc::default()).unwrap().database
    };
    let segments = [1, 2, 65].map(open);
    let rows = [
        count_rows(&segments, SEGMENT),
        count_rows(&segments, BLOCKS),
        count_rows(&segments, ENTRIES),
        count_rows(&segments, CHECKPOINT),
        count_rows(&segments, INDEX),
        count_rows(&segments, RANGES),
    ];
    assert!(!rows.contains(&0), "{rows:?}");
}

/// Otherwise, version 0.1 would take the new rows for damaged ones, instead of refusing the newer format. Opening alone
/// changes nothing: the log dir may belong to another node.
#[test]
fn a_log_dir_of_version_0_1_continues_in_a_new_segment() {
    let home = tempfile::tempdir().unwrap();
    let original = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data-0.1/stopped/log-0");
    for entry in std::fs::read_dir(original).unwrap().map(Result::unwrap) {
        std::fs::copy(entry.path(), home.path().join(entry.file_name())).unwrap();
    }
    let disk: Arc<dyn Disk> = Arc::new(FileDisk);
    let check_versions = |expected: &[u16]| {
        let reports = inspect(home.path(), &disk).unwrap();
        let versions: Vec<u16> = reports.iter().map(|report| report.format_version).collect();
        assert_eq!(versions, expected);
    };
    LogDir::open(home.path(), small_segments(), context()).unwrap().close().unwrap();
    check_versions(&[2, 2, 2]);
    for partition in 0..2 {
        let dir = LogDir::open(home.path(), small_segments(), context()).unwrap();
        dir.create_log(tp(partition)).unwrap();
        dir.close().unwrap();
        check_versions(&[2, 2, 2, FORMAT_VERSION]);
        assert_eq!(verify(home.path(), &disk, SystemClock::shared()).unwrap().findings, []);
    }
}

/// Otherwise, retention would read a busy log again before it deletes it.
#[test]
fn segments_written_long_ago_are_deleted_unopened() {
    const HOUR: i64 = 3_600_000;
    let now = SystemClock::shared().wall_ms();
    let policy = RetentionPolicy { retention_ms: Some(HOUR), ..RetentionPolicy::default() };
    for (hours_ago, expected) in [(0, None), (2, Some(Offset(2)))] {
        let home = tempfile::tempdir().unwrap();
        let dir = LogDir::open(home.path(), small_segments(), context()).unwrap();
        let (log, other) = (dir.create_log(tp(0)).unwrap(), dir.create_log(tp(1)).unwrap());
        let batch = misdated_batch(&[0, now], 0);
        log.append(batch.clone(), vec![batch_meta(&batch, Offset::ZERO, LeaderEpoch(3))]).unwrap();
        for _ in 0..40 {
            append(&other, 1, 1_000, None);
            dir.flush().unwrap();
        }
        drop((log, other));
        dir.close().unwrap();
        let segment = File::options().write(true).open(home.path().join("0000000001.redb")).unwrap();
        let written = Duration::from_millis((now - hours_ago * HOUR) as u64);
        segment.set_modified(UNIX_EPOCH + written).unwrap();
        let dir = LogDir::open(home.path(), small_segments(), context()).unwrap();
        let log = dir.log(&tp(0)).unwrap();
        assert_eq!(log.enforce_retention(&policy, now, Offset(2), &|| false).unwrap(), expected);
    }
}

#[test]
fn a_path_that_is_a_file_is_one_clear_error() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let error = LogDir::open(file.path(), small_segments(), context()).err().unwrap();
    assert!(matches!(error, OpenError::NotWritable { .. }), "{error}");
}
