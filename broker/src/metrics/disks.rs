//! Metrics of the log dirs: the space on their disks, and whether they accept records.

use std::path::Path;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::NewMetric;
use crate::log::disk::Space;

/// The path of a log dir, as in DescribeLogDirs.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LogDirLabel {
    dir: String,
}

impl LogDirLabel {
    fn new(dir: &Path) -> Self {
        let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        Self { dir: absolute.display().to_string() }
    }
}

pub(super) struct DiskMetrics {
    size: Family<LogDirLabel, Gauge>,
    free: Family<LogDirLabel, Gauge>,
    writable: Family<LogDirLabel, Gauge>,
    damaged: Family<LogDirLabel, Gauge>,
    refused: Family<LogDirLabel, Counter>,
}

impl DiskMetrics {
    pub(super) fn new(log: &mut Registry) -> Self {
        Self {
            size: log.bytes("dir_disk_size", "Size of the log dir's disk"),
            free: log.bytes("dir_disk_free", "Bytes that are free on the log dir's disk"),
            writable: log.metric(
                "dir_writable",
                "1 while the log dir takes records, 0 while its disk is full or has failed",
            ),
            damaged: log.metric(
                "dir_damaged_partitions",
                "Partitions of the log dir that are known to have damaged records",
            ),
            refused: log.metric(
                "dir_refused_appends",
                "Appends that were refused because the log dir's disk was full",
            ),
        }
    }

    pub(super) fn looked(&self, dir: &Path, space: Option<Space>, is_writable: bool) {
        let dir = LogDirLabel::new(dir);
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        if let Some(space) = space {
            self.size.get_or_create(&dir).set(bytes(space.bytes));
            self.free.get_or_create(&dir).set(bytes(space.free_bytes));
        }
        self.writable.get_or_create(&dir).set(i64::from(is_writable));
    }

    pub(super) fn set_damaged(&self, dir: &Path, partitions: usize) {
        self.damaged.get_or_create(&LogDirLabel::new(dir)).set(i64::try_from(partitions).unwrap_or(i64::MAX));
    }

    pub(super) fn refused(&self, dir: &Path) {
        self.refused.get_or_create(&LogDirLabel::new(dir)).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_reported_with_its_path() {
        let mut registry = Registry::default();
        let metrics = DiskMetrics::new(&mut registry);
        metrics.looked(Path::new("/a"), Some(Space { bytes: 100, free_bytes: 90 }), true);
        metrics.looked(Path::new("/b"), Some(Space { bytes: 100, free_bytes: 3 }), false);
        metrics.refused(Path::new("/b"));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            "dir_writable{dir=\"/a\"} 1",
            "dir_writable{dir=\"/b\"} 0",
            "dir_disk_free_bytes{dir=\"/b\"} 3",
            "dir_refused_appends_total{dir=\"/b\"} 1",
        ] {
            assert!(text.contains(line), "{line} is missing in {text}");
        }
    }
}
