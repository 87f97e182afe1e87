//! Tests of failed syncs. The page cache has data that the disk lacks, until the log dir is opened again.

use super::*;
use crate::testing::Faults;

/// Appends until the log dir fails. Returns the acknowledged batches.
fn append_until_failure(dir: &LogDir, log: &Arc<Log>) -> Vec<Bytes> {
    let mut acknowledged = Vec::new();
    for _ in 0..40 {
        let Ok(batch) = append_at(log, 1, 3_000, None, 1_000) else { break };
        if dir.flush().is_err() {
            break;
        }
        acknowledged.push(batch);
    }
    acknowledged
}

/// Regression: after a restart, a segment whose seal had not been synced was read from the page cache. After the next
/// power cut, it was damaged.
#[test]
fn after_a_failed_sync_a_restart_reads_the_disk() {
    for after in (0..600).step_by(4) {
        let disk = FaultyDisk::new(after);
        let dir = open(&disk, &small_segments()).unwrap();
        let log = dir.create_log(tp(0)).unwrap();
        dir.flush().unwrap();
        disk.set_faults(Faults { fail_syncs_after: Some(after), ..Faults::default() });
        let acknowledged = append_until_failure(&dir, &log).concat();
        drop(log);
        // Closing fails if a sync has failed.
        let _ = dir.close();

        // The process restarts without a power cut.
        disk.set_faults(Faults::default());
        let dir = open(&disk, &small_segments()).unwrap();
        let log = dir.log(&tp(0)).unwrap();
        let mut shown = read_all(&log, usize::MAX);
        assert!(shown.starts_with(&acknowledged), "after {after} operations");
        shown.extend_from_slice(&append(&log, 1, 100, None));
        dir.flush().unwrap();

        disk.restart();
        drop((log, dir));
        let dir = open(&disk, &small_segments()).unwrap();
        assert_eq!(read_all(&dir.log(&tp(0)).unwrap(), usize::MAX), shown, "after {after} operations");
    }
}
