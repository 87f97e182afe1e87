//! The broker's metrics. Their registry is passed as an argument.

mod bucket;
mod disks;
mod groups;
mod hooks;
mod new_metric;
mod topics;

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use millstream_wire::{ApiKey, ErrorCode};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

pub(crate) use self::bucket::BucketMetrics;
use self::disks::DiskMetrics;
use self::groups::GroupMetrics;
pub(crate) use self::groups::{GroupLag, LagTotals};
pub(crate) use self::hooks::{HookMetrics, HookOutcome};
use self::new_metric::NewMetric;
use self::topics::TopicMetrics;
use crate::ids::TopicName;
use crate::log::disk::Space;
use crate::log::metrics::{CommitStats, Compacted, LogMetrics};

/// 100 µs to 26 s, doubling.
fn durations() -> Histogram {
    Histogram::new(exponential_buckets(0.0001, 2.0, 19))
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ApiLabels {
    api: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ErrorLabels {
    api: &'static str,
    error: &'static str,
}

/// The counters of one API, resolved once.
struct ApiMetrics {
    requests: Counter,
    throttled: Counter,
    duration_seconds: Histogram,
}

pub(crate) struct BrokerMetrics {
    apis: HashMap<ApiKey, ApiMetrics>,
    errors: Family<ErrorLabels, Counter>,
    pub(crate) bytes_in: Counter,
    pub(crate) bytes_out: Counter,
    pub(crate) connections: Gauge,
    pub(crate) connections_refused: Counter,
    produced_records: Counter,
    produced_bytes: Counter,
    pub(crate) fetched_bytes: Counter,
    pub(crate) ingest: HookMetrics,
    pub(crate) views: HookMetrics,
    pub(crate) topics: TopicMetrics,
    pub(crate) groups: GroupMetrics,
    pub(crate) bucket: BucketMetrics,
    /// This and the next two count partitions of the whole cluster: each broker shows the same numbers.
    pub(crate) without_leader: Gauge,
    pub(crate) under_replicated: Gauge,
    pub(crate) under_min_isr: Gauge,
    pub(crate) fetch_sessions: Gauge,
    pub(crate) fetch_session_partitions: Gauge,
}

fn api_metrics(registry: &mut Registry) -> HashMap<ApiKey, ApiMetrics> {
    let requests: Family<_, Counter> = registry.metric("requests", "Requests answered");
    let throttled: Family<_, Counter> =
        registry.metric("requests_throttled", "Requests whose clients were over a quota, and had to wait");
    let duration = Family::<_, Histogram>::new_with_constructor(durations);
    let help = "Time from reading a request to its answer, including waits";
    registry.register_with_unit("request_duration", help, Unit::Seconds, duration.clone());
    let of_api = |&key: &ApiKey| {
        let labels = ApiLabels { api: key.name() };
        let api = ApiMetrics {
            requests: requests.get_or_create(&labels).clone(),
            throttled: throttled.get_or_create(&labels).clone(),
            duration_seconds: duration.get_or_create(&labels).clone(),
        };
        (key, api)
    };
    ApiKey::ALL.iter().map(of_api).collect()
}

impl BrokerMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        Self {
            ingest: HookMetrics::new(registry, "ingest"),
            views: HookMetrics::new(registry, "view"),
            topics: TopicMetrics::new(registry),
            groups: GroupMetrics::new(registry),
            bucket: BucketMetrics::new(registry),
            without_leader: registry.metric(
                "cluster_partitions_without_leader",
                "Partitions of the cluster that have no leader: they can't be read or written",
            ),
            under_replicated: registry.metric(
                "cluster_partitions_under_replicated",
                "Partitions of the cluster with replicas that are not in sync",
            ),
            under_min_isr: registry.metric(
                "cluster_partitions_under_min_isr",
                "Partitions of the cluster with fewer replicas in sync than min.insync.replicas: \
                 acks=all is refused",
            ),
            fetch_sessions: registry.metric(
                "fetch_sessions",
                "Fetch sessions of consumers; max.incremental.fetch.session.cache.slots limits them",
            ),
            fetch_session_partitions: registry
                .metric("fetch_session_partitions", "Partitions in these sessions"),
            apis: api_metrics(registry),
            errors: registry.metric(
                "request_errors",
                "Errors of requests, by Kafka's name; those of Produce are refused appends",
            ),
            bytes_in: registry.bytes("network_in", "Request bytes read"),
            bytes_out: registry.bytes("network_out", "Response bytes"),
            connections: registry.metric("connections", "Open client connections"),
            connections_refused: registry.metric(
                "connections_refused",
                "Connections closed at once because there were too many, of all clients or of one address",
            ),
            produced_records: registry.metric("produced_records", "Records appended"),
            produced_bytes: registry.bytes("produced", "Record batch bytes appended"),
            fetched_bytes: registry.bytes("fetched", "Record batch bytes sent to consumers"),
        }
    }

    pub(crate) fn request(&self, api: ApiKey, duration: Duration) {
        if let Some(metrics) = self.apis.get(&api) {
            metrics.requests.inc();
            metrics.duration_seconds.observe(duration.as_secs_f64());
        }
    }

    pub(crate) fn throttled(&self, api: ApiKey) {
        if let Some(metrics) = self.apis.get(&api) {
            metrics.throttled.inc();
        }
    }

    pub(crate) fn error(&self, api: ApiKey, error: ErrorCode) {
        let error = error.name().unwrap_or("UNNAMED");
        self.errors.get_or_create(&ErrorLabels { api: api.name(), error }).inc();
    }

    pub(crate) fn produced(&self, topic: &TopicName, records: i64, bytes: usize) {
        self.topics.produced(topic, records, bytes);
        self.produced_records.inc_by(records.max(0) as u64);
        self.produced_bytes.inc_by(bytes as u64);
    }
}

/// The metrics of all log dirs together.
pub(crate) struct LogDirMetrics {
    commits: Counter,
    batches: Counter,
    bytes: Counter,
    commit_duration: Histogram,
    seal_duration: Histogram,
    disk_reads: Counter,
    reclaimed: Counter,
    compacted: Counter,
    compacted_away: Counter,
    uncleanable: Counter,
    scrubbed: Counter,
    damaged: Counter,
    failed: Gauge,
    disks: DiskMetrics,
}

impl LogDirMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let log = registry.sub_registry_with_prefix("log");
        Self {
            commits: log.metric("commits", "Synced commits"),
            batches: log.metric("commit_batches", "Record batches in synced commits"),
            bytes: log.bytes("commit", "Bytes in synced commits"),
            commit_duration: log.measure(
                "commit_duration",
                "Time to lay out, write and sync a commit",
                Unit::Seconds,
                durations(),
            ),
            seal_duration: log.measure(
                "seal_duration",
                "Time to write the index of a full segment",
                Unit::Seconds,
                durations(),
            ),
            disk_reads: log.bytes("disk_read", "Bytes read from segments because no cache held them"),
            reclaimed: log.bytes("reclaimed", "Bytes given back by removing and rewriting segments"),
            compacted: log.bytes("compacted", "Bytes of record batches that compaction read"),
            compacted_away: log.bytes("compacted_away", "Bytes of record batches that compaction removed"),
            uncleanable: log.metric(
                "uncleanable_partitions",
                "Partitions that can't be read, and are not compacted until the node starts again",
            ),
            scrubbed: log.bytes("scrubbed", "Bytes of record batches that were read to check them"),
            damaged: log.metric(
                "damaged_batches",
                "Damaged record batches: the first that a read finds in a partition, and all that each scrub finds",
            ),
            failed: log.metric("dirs_failed", "Log dirs that are offline after an I/O error"),
            disks: DiskMetrics::new(log),
        }
    }
}

impl LogMetrics for LogDirMetrics {
    fn committed(&self, stats: &CommitStats) {
        self.commits.inc();
        self.batches.inc_by(stats.batches as u64);
        self.bytes.inc_by(stats.bytes);
        self.commit_duration.observe(stats.duration.as_secs_f64());
    }

    fn sealed(&self, duration: Duration) {
        self.seal_duration.observe(duration.as_secs_f64());
    }

    fn read_from_disk(&self, bytes: usize) {
        self.disk_reads.inc_by(bytes as u64);
    }

    fn reclaimed(&self, bytes: u64) {
        self.reclaimed.inc_by(bytes);
    }

    fn compacted(&self, compacted: &Compacted) {
        self.compacted.inc_by(compacted.bytes_before);
        self.compacted_away.inc_by(compacted.bytes_before.saturating_sub(compacted.bytes_after));
    }

    fn uncleanable(&self) {
        self.uncleanable.inc();
    }

    fn scrubbed(&self, bytes: u64, damaged: u64) {
        self.scrubbed.inc_by(bytes);
        self.damaged.inc_by(damaged);
    }

    fn read_failed(&self) {
        self.damaged.inc();
    }

    fn damage_checked(&self, dir: &Path, logs: usize) {
        self.disks.set_damaged(dir, logs);
    }

    fn fenced(&self) {
        self.failed.inc();
    }

    fn space_checked(&self, dir: &Path, space: Option<Space>, is_writable: bool) {
        self.disks.looked(dir, space, is_writable);
    }

    fn refused(&self, dir: &Path) {
        self.disks.refused(dir);
    }
}
