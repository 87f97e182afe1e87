//! Tells copies of a log when the appends to its log dir need the machine.

use std::time::Duration;

use super::metrics::CommitStats;

/// Commits grow when appends arrive faster than they are written.
const LARGE_COMMIT_BYTES: u64 = 256 << 10;
/// The load is judged over at least this time, and the result holds for twice as long.
const WINDOW: Duration = Duration::from_millis(100);
/// After this time without a question, the copies have caught up.
const CAUGHT_UP_TIME: Duration = Duration::from_secs(60);
/// Followers keep the same records, and may have smaller disks.
const GROWTH_BYTES_MAX: u64 = 16 << 30;

/// All times are monotonic.
#[derive(Default)]
pub(crate) struct WriteLoad {
    pub(crate) last_commit_time: Duration,
    window_start: Duration,
    /// The time that large commits have taken in this window.
    busy: Duration,
    busy_until: Duration,
    asked: Duration,
    /// The most free bytes since the copies began.
    free_bytes_max: u64,
}

impl WriteLoad {
    pub(crate) fn committed(&mut self, stats: &CommitStats, now: Duration) {
        self.last_commit_time = stats.duration;
        if stats.bytes >= LARGE_COMMIT_BYTES {
            self.busy += stats.duration;
        }
        let window = now.saturating_sub(self.window_start);
        if window >= WINDOW {
            if self.busy > window / 2 {
                self.busy_until = now + 2 * window;
            }
            (self.window_start, self.busy) = (now, Duration::ZERO);
        }
    }

    /// Returns true if large commits take more than half of the time. Records stay on the disk until they are copied,
    /// so this returns false once a tenth of the free space is gone.
    pub(crate) fn has_priority(&mut self, free_bytes: u64, now: Duration) -> bool {
        let has_caught_up = now.saturating_sub(std::mem::replace(&mut self.asked, now)) > CAUGHT_UP_TIME;
        self.free_bytes_max = if has_caught_up { free_bytes } else { self.free_bytes_max.max(free_bytes) };
        now < self.busy_until
            && self.free_bytes_max - free_bytes < GROWTH_BYTES_MAX.min(self.free_bytes_max / 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commits every 10 ms for the second before `end`.
    fn write(load: &mut WriteLoad, end: Duration, bytes: u64, took_ms: u64) {
        let stats = CommitStats { batches: 1, bytes, logs: 1, duration: Duration::from_millis(took_ms) };
        (0..100).rev().for_each(|left| load.committed(&stats, end - Duration::from_millis(10 * left)));
    }

    #[test]
    fn appends_have_priority_while_they_are_heavy_and_the_disk_has_room() {
        let mut load = WriteLoad::default();
        for (second, bytes, took_ms, free_bytes, expected) in [
            (1, 1_000, 10, 1_000, false),
            (2, 1 << 20, 3, 1_000, false),
            (3, 1 << 20, 8, 950, true),
            (4, 1 << 20, 8, 890, false),
            (50, 1 << 20, 8, 890, false),
            (100, 1 << 20, 8, 890, false),
            (200, 1 << 20, 8, 890, true),
            (201, 0, 0, 890, false),
            (300, 1 << 20, 8, 1_000 << 30, true),
            (301, 1 << 20, 8, 985 << 30, true),
            (302, 1 << 20, 8, 984 << 30, false),
        ] {
            let now = Duration::from_secs(second);
            write(&mut load, now, bytes, took_ms);
            assert_eq!(load.has_priority(free_bytes, now), expected, "at {second} s");
        }
    }
}
